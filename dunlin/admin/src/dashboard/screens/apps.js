// Apps: their use against their limits, their errors, and their secrets.

import { button, openAction, quoted } from "../actions.js";
import { link, parameters } from "../address.js";
import { bar } from "../charts.js";
import { dim, facts, foreign, h, section, title } from "../dom.js";
import { field, form, go } from "../form.js";
import { amount, count, size } from "../format.js";
import { pages, reply } from "../replies.js";
import { SELDOM_MS, details, isCluster } from "../server.js";
import { table } from "../table.js";
import { accessFacts, howToConnect } from "./connecting.js";
import { errorTable, recentErrors } from "./errors.js";

/** @param {State} state @param {Query} query @returns {Asked<AppPage>} */
const usage = (state, query) => details(state, `/admin/apps/usage?${new URLSearchParams(query)}`, SELDOM_MS);

/** @param {{ key: string, secret: string | null, overridden: unknown }} changed */
const credentials = ({ key, secret, overridden }) => [
  secret && [
    facts([
      ["Key", h("code.selectable", {}, foreign(key))],
      ["Secret", h("code.selectable", {}, secret)],
    ]),
    h("p", {}, h("b", {}, "Copy the secret now."), " It is not shown again."),
  ],
  Boolean(overridden) && h("p.wait", {}, "An app of an earlier source has this id or key, and wins."),
];

/** @param {string} id @param {string} route @param {string} command */
const change = (id, route, command = route) => ({
  path: () => `/admin/apps/${encodeURIComponent(id)}/${route}`,
  command: () => `dunlin apps ${command} ${quoted(id)}`,
  result: credentials,
});

/** @param {AppUsage} app */
const rotation = ({ id, two_secrets }) =>
  two_secrets
    ? button(
        { verb: "Finish", object: `the rotation of ${id}`, ...change(id, "finish-rotation", "rotate --finish") },
        "Finish the rotation",
      )
    : button({ verb: "Rotate", object: `the secret of ${id}`, ...change(id, "rotate") }, "Rotate the secret");

/** @param {AppUsage} app */
function condition({ enabled, two_secrets, differs }) {
  const notes = [
    !enabled && "disabled",
    two_secrets && "two secrets are valid",
    differs && "settings differ between gateways",
  ].filter(Boolean);
  return notes.length ? h("span.wait", {}, notes.join(", ")) : "enabled";
}

/** The connections that count against the limit. @param {AppUsage} app */
function fill({ limits, connections, connections_at_fullest }) {
  const most = Number(limits.connections_max);
  if (!most) return dim("no limit");
  const [used, where] =
    limits.connections_scope === "cluster" ? [connections, ""] : [connections_at_fullest, " at the fullest gateway"];
  return h(
    "div.meter",
    {},
    h(used >= most ? "b.bad" : "span", {}, `${count(used)} of ${count(most)}`),
    dim(where),
    bar("l3", Math.min(1, used / most)),
  );
}

/** @param {AppUsage} app */
function errorCount({ errors }) {
  const sum = errors.reduce((total, row) => total + row.count, 0);
  return h(sum ? "b.bad" : "span", {}, count(sum));
}

/** @type {View} */
export function apps(state, [id]) {
  if (id) return one(state, id);
  const query = parameters("prefix", "after");
  const show = (/** @type {AppPage} */ page) => [
    page.apps.length
      ? table(
          "Apps",
          page.apps,
          [
            ["App", (app) => link(["apps", app.id], h("b", {}, foreign(app.id)))],
            ["State", condition],
            ["~Source", (app) => app.source],
            ["Connection limit", fill],
            ["#Connections", (app) => count(app.connections)],
            ["#Publishes/min", (app) => count(app.last_minute.publishes)],
            ["#Errors/min", errorCount],
          ],
          { stacks: true },
        )
      : h("p.dim", {}, "No app was found."),
    pages("after", page.next),
  ];
  return [
    title("Apps"),
    form([field("Id begins with", "prefix", { value: query.prefix })], "List", (values) => go(["apps"], values)),
    reply(usage(state, query), show),
    section(
      "Add an app",
      form([field("Id of the new app", "app", { required: true })], "Add…", ({ app }) =>
        openAction({ verb: "Add", object: `app ${app}`, ...change(app, "add") }),
      ),
    ),
  ];
}

/** @param {State} state @param {string} id */
function one(state, id) {
  const asked = usage(state, { prefix: id });
  const app = asked.value?.apps.find((found) => found.id === id);
  return [
    h("div.top", {}, title(foreign(id), " ", dim("app")), app?.source === "cluster" && rotation(app)),
    reply(asked, () => (app ? describe(app) : h("p", {}, "No gateway reports an app with this id."))),
    app && howToConnect(app),
    app && section("Recent errors", reply(recentErrors(state, { app: id }), errorTable)),
    app &&
      section(
        "Limits",
        h("p.dim", {}, "Rates count at each gateway."),
        h("div.stack.limits", {}, facts(Object.entries(app.limits).map(limit))),
      ),
  ];
}

/** @param {[string, number | string]} limit */
function limit([name, value]) {
  if (typeof value !== "number") return [name, String(value)];
  return [name, value ? (name.includes("bytes") ? size : count)(value) : dim("no limit")];
}

/** @param {AppUsage} app */
const describe = (app) =>
  h(
    "div.pair",
    {},
    h(
      "div",
      {},
      h("h2", {}, "Use"),
      facts([
        ["Connections", count(app.connections)],
        ["Connection limit", fill(app)],
        ["Connects/min", count(app.last_minute.connects)],
        ["Subscribes/min", count(app.last_minute.subscribes)],
        ["Publishes/min", count(app.last_minute.publishes)],
        ["Errors/min", errorCount(app)],
        ["Channels", link(["channels"], "List them", { app: app.id })],
      ]),
    ),
    h(
      "div",
      {},
      h("h2", {}, "Settings"),
      facts([
        ["State", condition(app)],
        ["Key", foreign(app.key)],
        ...accessFacts(app.access),
        ["Source", [app.source, app.source !== "cluster" && dim("; change the app and its secret there")]],
        ["Served by", isCluster() && amount(app.gateways, "gateway")],
        ["Webhooks", app.webhooks ? link(["jobs"], amount(app.webhooks, "endpoint"), { app: app.id }) : "none"],
      ]),
    ),
  );
