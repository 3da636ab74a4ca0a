// Rules, dashboards and documentation agree with each other, and name only metrics that exist.
// Needs nothing but Node.js: node --test charts/monitoring/tests

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import test from "node:test";
import { fileURLToPath } from "node:url";

const repository = fileURLToPath(new URL("../../../", import.meta.url));
const read = (path) => readFileSync(repository + path, "utf8");
const generated = "charts/monitoring/generated/";
const rules = read(`${generated}rules.yaml`);
const forms = ["dashboards", "dashboards-import"];
const dashboards = forms.flatMap((form) => readdirSync(repository + generated + form).map((name) => {
  const path = `${generated}${form}/${name}`;
  return { form, name, path, ...JSON.parse(read(path)) };
}));
const panels = (dashboard) => dashboard.panels.filter(({ type }) => type !== "row");

/** The names of all metrics that a text mentions, without the endings of histograms. */
const metrics = (text) => {
  const names = text.match(/(?<![\w:])(?:dunlin|process|redis|pg_pool)_(?!\d)[a-z0-9_]*[a-z0-9](?![a-z0-9_]*[(*…])/g) ?? [];
  return new Set(names);
};
const reference = read("docs/reference/metrics.md");
const known = new Map([...reference.matchAll(/^\| `(\w+)` \| (\w+) \| (.*?) \|/gm)].map(([, name, type, labels]) => [name, { type, labels }]));
const exists = (name) => known.has(name) || ["histogram", "summary"].includes(known.get(name.replace(/_(bucket|sum|count)$/, ""))?.type);

test("rules and dashboards name only metrics that exist", () => {
  assert.ok(known.size > 100, "the reference has metrics");
  const texts = [["rules.yaml", rules], ...dashboards.map(({ path }) => [path, read(path)])];
  const unknown = texts.flatMap(([path, text]) => [...metrics(text)].filter((name) => !exists(name)).map((name) => `${path}: ${name}`));
  assert.deepEqual(unknown, []);
});

test("pages for operators name only metrics that exist", () => {
  const folder = "docs/operating/";
  const unknown = readdirSync(repository + folder).flatMap((page) => [...metrics(read(folder + page))].filter((name) => !exists(name)).map((name) => `${page}: ${name}`));
  assert.deepEqual(unknown, []);
});

test("each alert has a section in docs/operating/alerts.md, and each section an alert", () => {
  const alerts = new Set([...rules.matchAll(/^ +- alert: (\w+)$/gm)].map(([, name]) => name));
  const page = read("docs/operating/alerts.md");
  const sections = page.split(/^#{2,3} /m).filter((section) => section.startsWith("Dunlin"));
  assert.ok(alerts.size > 20, "alerts are found");
  assert.deepEqual(sections.map((section) => section.split("\n")[0]).sort(), [...alerts].sort());
  for (const section of sections) {
    const name = section.split("\n")[0];
    assert.match(section, /\.\s+Watch .+\.\n/, `${name} needs a step, and then what to watch`);
  }
  for (const rule of rules.split("- alert: ").slice(1)) assert.match(rule, /First step: \S/);
  const links = [...rules.matchAll(/runbook: docs\/operating\/alerts\.md#(\w+)$/gm)].map(([, anchor]) => anchor);
  assert.deepEqual(new Set(links), new Set([...alerts].map((name) => name.toLowerCase())));
});

test("panels that documentation and alerts mention exist", () => {
  const titles = new Set(dashboards.flatMap((dashboard) => dashboard.panels.map(({ title }) => title.replace(/ \(.*/, "").replace(/:.*/, ""))));
  const pages = ["docs/operating/alerts.md", "docs/operating/monitoring.md"].map((page) => read(page).replaceAll(/^```.*?^```/gms, ""));
  const texts = [...pages, rules.replaceAll(/^ +expr:.*?(?=^ +(?:for|labels|- record):)/gms, "")].join("\n");
  // Quoted text that begins with a capital letter is the title of a panel or a row.
  const quoted = [...texts.matchAll(/"([A-Z][^"\n]+)"/g)].map(([, text]) => text.replace(/,$/, ""));
  assert.ok(quoted.length > 50, "titles are found");
  const missing = quoted.filter((title) => ![...titles].some((known) => known === title || known.startsWith(`${title},`)));
  assert.deepEqual(missing.filter((title) => !title.startsWith("Authorization")), []);
});

test("the configurations in docs/operating/monitoring.md are valid", (t) => {
  const page = read("docs/operating/monitoring.md");
  for (const [, alert] of page.matchAll(/\b(Dunlin[A-Z]\w+)/g)) assert.ok(rules.includes(`alert: ${alert}\n`), alert);
  const check = (name, command, ...options) => {
    const [, text] = page.match(new RegExp(`^\`\`\`yaml\\n(# ${name}\\.yml\\n.*?)^\`\`\``, "ms"));
    const folder = mkdtempSync(join(tmpdir(), "dunlin-monitoring-"));
    writeFileSync(join(folder, "config.yml"), text);
    const { error, status, stdout, stderr } = spawnSync(command, [...options, join(folder, "config.yml")], { encoding: "utf8" });
    rmSync(folder, { recursive: true });
    if (error) t.diagnostic(`${command} is not installed: the configuration of ${name} was not checked`);
    else assert.equal(status, 0, stdout + stderr);
  };
  check("prometheus", "promtool", "check", "config", "--syntax-only");
  check("alertmanager", "amtool", "check-config");
});

test("links from alerts lead to a dashboard", () => {
  const uids = new Set(dashboards.map(({ uid }) => uid));
  for (const [, uid] of rules.matchAll(/^ +dashboard: (.*)$/gm)) assert.ok(uids.has(uid), uid);
});

test("dashboards are complete, and both forms have the same panels", () => {
  assert.equal(dashboards.length, 10);
  for (const { form, name, path, ...dashboard } of dashboards) {
    assert.equal(`${dashboard.uid}.json`, name);
    const variables = new Set(dashboard.templating.list.map((variable) => variable.name));
    const used = (text) => [...text.matchAll(/\$\{?(\w+)/g)].map(([, variable]) => variable).filter((variable) => !variable.startsWith("__"));
    const inputs = new Set((dashboard.__inputs ?? []).map((input) => input.name));
    assert.equal(inputs.size, form === "dashboards" ? 0 : 3);
    for (const variable of dashboard.templating.list) {
      for (const input of used(JSON.stringify(variable.current))) assert.ok(inputs.has(input), `${path}: ${input}`);
    }
    const ids = dashboard.panels.map(({ id }) => id);
    assert.equal(new Set(ids).size, ids.length, `${path}: ids are unique`);
    const taken = new Set();
    for (const { title, gridPos: { x, y, w, h } } of dashboard.panels) {
      assert.ok(x + w <= 24, `${path}: ${title} fits`);
      for (let column = x; column < x + w; column++) {
        for (let line = y; line < y + h; line++) {
          assert.ok(!taken.has(`${column} ${line}`), `${path}: ${title} covers another panel`);
          taken.add(`${column} ${line}`);
        }
      }
    }
    for (const panel of panels(dashboard)) {
      const where = `${path}: ${panel.title}`;
      assert.ok(panel.description.length > 10, `${where} has a description`);
      assert.ok(panel.targets.length > 0, `${where} has queries`);
      assert.equal(new Set(panel.targets.map(({ refId }) => refId)).size, panel.targets.length, where);
      for (const target of panel.targets) {
        assert.equal(target.datasource.uid, "${datasource}", where);
        for (const variable of used(target.expr)) assert.ok(variables.has(variable), `${where}: $${variable}`);
      }
    }
  }
  const titles = (form) => dashboards.filter((one) => one.form === form).map((one) => one.panels.map(({ title }) => title));
  assert.deepEqual(titles("dashboards"), titles("dashboards-import"));
});
