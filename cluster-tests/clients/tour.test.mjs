// Follows docs/tour.md step by step, at the ports from CLUSTER_PORTS on, which is a multiple of ten.
// With SCREENSHOTS, it waits until the load is even, and takes the pictures of the manual.

import assert from "node:assert/strict";
import { cpSync, readFileSync, readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { find, objects, parse, withoutHelm } from "./chart.mjs";
import { open, picture, reads, visit } from "./dashboard.mjs";
import { unless, withoutBrowser } from "./support.mjs";
import { terminals } from "./terminals.mjs";
import { eventually } from "./wait.mjs";

const { CLUSTER_PORTS, DUNLIN, LOGS, NATS_SERVER, PATH, SCREENSHOTS } = process.env;
const STEP_MS = 90_000;
const base = Number(CLUSTER_PORTS);
const repository = fileURLToPath(new URL("../..", import.meta.url));
const tour = readFileSync(join(repository, "docs/tour.md"), "utf8")
  .replace(/(?<=127\.0\.0\.1:)600(\d)/g, (_, gateway) => base + Number(gateway))
  .replaceAll("127.0.0.1:9601", `127.0.0.1:${base + 6}`)
  .replaceAll("127.0.0.1:961$", () => `127.0.0.1:${base / 10 + 1}$`);
const blocks = (language) => [...tour.matchAll(/^```(\w+)\n(.*?)^```$/gms)].filter(([, of]) => of === language).map(([, , text]) => text);

/** A reader in a clone whose build is the tested program. `next` follows the next step, whose command must contain this text. */
function reader(t) {
  let clone;
  t.after(() => {
    const cluster = readdirSync(clone.folder).find((name) => name.startsWith("dunlin-cluster."));
    if (LOGS && cluster) cpSync(join(clone.folder, cluster), LOGS, { recursive: true, filter: (file) => file.endsWith(cluster) || file.endsWith(".log") });
  });
  clone = terminals(t, (TMPDIR) => ({ PATH, TMPDIR, NATS_SERVER, CLUSTER_PORTS, CLUSTER_BINARY: DUNLIN, DUNLIN_ADMIN_URL: `127.0.0.1:${base + 6}` }));
  for (const name of ["Makefile", "scripts"]) symlinkSync(join(repository, name), join(clone.folder, name));
  const [commands, outputs] = [blocks("sh"), blocks("text")];
  assert.equal(commands.length, outputs.length);
  return {
    left: commands,
    run(command, output) {
      clone.type(command);
      return clone.shows(output, STEP_MS);
    },
    next(part) {
      assert.ok(commands[0].includes(part), commands[0]);
      return this.run(commands.shift(), outputs.shift());
    },
  };
}

const counter = (printed, name) => Number(printed.match(new RegExp(`^dunlin_shard_${name}_total\\S* \\+?(\\d+)$`, "m"))[1]);
const ownerIn = (printed) => printed.match(/^(?:owner +)?(n\d)\b/m)[1];

/** Waits until the dashboard shows about 2,000 subscribers at exactly these gateways, each with a share in this range. */
async function isSplit(page, gateways, least, most) {
  let rows;
  const isSo = async () => {
    rows = (await page.locator(".shares tbody tr").allInnerTexts()).map((row) => row.replaceAll(",", "").split(/\s+/));
    const shares = rows.map(([, subscribers]) => Number(subscribers));
    const total = shares.reduce((sum, share) => sum + share, 0);
    const names = rows.map(([name]) => name).sort();
    return String(names) === String(gateways) && total > 1_900 && total < 2_100 && shares.every((share) => share >= least && share <= most);
  };
  await eventually(() => `a split across ${gateways}: ${rows.join("; ")}`, isSo, { ms: 2 * STEP_MS, intervalMs: 500 });
}

unless(withoutBrowser)("each step of the tour shows what the page says", async (t) => {
  const steps = reader(t);
  await steps.next("make cluster");
  await steps.next("dunlin sub");
  await steps.next("dunlin pub");
  assert.match(await steps.next("dunlin verify"), new RegExp(`skipping http://127.0.0.1:${base + 3} until it answers`));

  const [, dashboard, channel] = tour.match(/<(http:[^#>]+)(#.*?)>/);
  const page = await open(t, dashboard + channel);
  await isSplit(page, ["g1", "g2"], 850, 1_150);
  const owner = ownerIn(await steps.next("OWNER="));
  await reads(page, "main", `${owner} orders this channel`);
  const direct = await steps.next("counters()");
  // The owner may be between the copies of one publication.
  assert.ok(Math.abs(counter(direct, "copies") - 2 * counter(direct, "publications")) <= 2 && counter(direct, "copies") > 0, direct);

  await steps.next("start g3 g4");
  await isSplit(page, ["g1", "g2", "g3", "g4"], ...(SCREENSHOTS ? [470, 530] : [200, 800]));
  await reads(page, ".heat", /Hot: many subscribers.*4 gateways over the shared link/);
  await picture(page, "tour-split");
  const shared = await steps.next("sleep 5; counters");
  const published = counter(shared, "publications");
  assert.ok(published > 0 && Math.abs(counter(shared, "copies") - published) <= 1, shared);
  assert.ok(counter(shared, "deliveries") > 500 * published, shared);

  await visit(page, "#");
  await reads(page, "main", /Can I restart a node\?\s*Yes/);
  await steps.next('kill "$OWNER"');
  await reads(page, ".events", `${owner} failed.`);
  assert.notEqual(ownerIn(await steps.next("dunlin inspect channel")), owner);
  await picture(page, "tour-failover", { fullPage: true });
  await visit(page, channel);
  await steps.next("kill g2");
  await isSplit(page, ["g1", "g3", "g4"], 200, 1_300);
  const report = await steps.next("after Ctrl-C");
  const [, disconnected] = report.match(/(\d+) after a lost connection/);
  assert.ok(disconnected > 200 && disconnected < 800, `only the clients of g2 have lost their connection: ${report}`);
  assert.match(await steps.run('# Terminal 2\necho "exit code $?"\n', "exit code …"), /exit code 0/);

  const [, restart] = tour.match(/`(scripts\/cluster start .*?)` brings/);
  await steps.run(`# Terminal 3\n${restart}\n`, `${owner} is running.`);
  assert.deepEqual(steps.left, []);
});

unless(withoutHelm)("the values of the tour scale gateways in each of its ways", async () => {
  const [[shortest]] = blocks("yaml").map(parse);
  const rows = [...tour.matchAll(/^\| (?:CPU|connections, from).*? \| (.*?) \|/gm)];
  const scalers = rows.map(async ([, added]) => {
    const [more] = parse(`{ ${added.replaceAll("`", "").replace("nothing", "")} }`);
    const all = await objects({ values: { gateway: { autoscaling: { ...shortest.gateway.autoscaling, ...more } } } });
    const { kind, spec } = find(all, "HorizontalPodAutoscaler", "gateway") ?? find(all, "ScaledObject", "gateway");
    return [kind, spec.minReplicas ?? spec.minReplicaCount, spec.maxReplicas ?? spec.maxReplicaCount, ...(spec.metrics ?? spec.triggers).map(({ type }) => type)];
  });
  assert.deepEqual(await Promise.all(scalers), [
    ["HorizontalPodAutoscaler", 3, 20, "Resource"],
    ["ScaledObject", 3, 20, "metrics-api"],
    ["HorizontalPodAutoscaler", 3, 20, "Pods"],
  ]);
});
