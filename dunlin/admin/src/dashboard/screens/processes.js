// Gateways: which is crowded, which drains. Nodes: can one be restarted, drained, removed.

import { gatewayActions, nodeActions } from "../actions.js";
import { link } from "../address.js";
import { bar } from "../charts.js";
import { dim, facts, foreign, h, title } from "../dom.js";
import { count, delay, megabytes, named, percent, size } from "../format.js";
import { aged, condition, nodeMap, shardsOf } from "../map.js";
import { isCluster } from "../server.js";
import { numbers, table } from "../table.js";

/** @template T @typedef {import("../table.js").Column<T & { name: string }>} Column */

/** @type {Column<ProcessRow>} */
const STATE = ["State", (row) => (row.note || aged(row) ? condition(row) : "runs"), (row) => row.note];
/** @type {Column<ProcessRow>[]} */
const PROCESS = [
  numbers("~CPU", (row) => row.process?.cpu_percent, percent),
  numbers("~Memory", (row) => row.process?.memory_mb || undefined, megabytes),
];
/** Its connections, as a share of its limit. @param {GatewayRow} row */
const fill = (row) => (row.clients_max ? row.clients / row.clients_max : undefined);
/** @type {Column<GatewayRow>[]} */
const SERVICE = [
  ["Gateway", (row) => link(["gateways", row.name]), (row) => row.name],
  STATE,
  numbers("Clients", (row) => row.clients, count),
  ["#Of limit", (row) => percent(row.clients_max ? Math.floor(100 * (fill(row) ?? 0)) : undefined), fill],
  ["#Failed", (row) => h(row.failed ? "b.bad" : "span", {}, count(row.failed)), (row) => row.failed],
  numbers("~Refused", (row) => row.refused, count),
];
/** @type {Column<GatewayRow>[]} */
const GATEWAY = [
  ...SERVICE,
  numbers("~Delivered/s", (row) => row.delivered_per_s, count),
  numbers("~Delay, p99", (row) => row.delay_us, delay),
  ...PROCESS,
];
/** @type {import("../table.js").Column<Requests>[]} */
const REQUESTS = [
  ["App", (row) => row.app ?? dim("not known")],
  ["Request", (row) => row.operation],
  ["Outcome", (row) => h(row.verdict === "failed" ? "b.bad" : "span", {}, row.verdict)],
  ["Reason", (row) => row.reason],
  numbers("Number", (row) => row.count, count),
];
/** Most gateways on the overview. */
const SHOWN = 4;
/** @type {Column<NodeRow>[]} */
const NODE = [
  ["Node", (row) => link(["nodes", row.name]), (row) => row.name],
  STATE,
  ["Role", (row) => row.role, (row) => row.role],
  ["~Version", (row) => row.version, (row) => row.version],
  numbers("Shards", (row) => row.shards, count),
  numbers("~Published/s", (row) => row.published_per_s, count),
  numbers("~Standby, p99", (row) => row.standby_us, delay),
  ...PROCESS,
];

const KINDS = ["History", "Tombstones", "Repair", "Durable", "Keys", "Cache", "Members", "Channels"];
/** @param {NodeRow} row @param {string[]} kinds */
const used = ({ memory }, kinds) =>
  memory ? kinds.reduce((sum, kind) => sum + (memory.used_bytes[kind.toLowerCase()] ?? 0), 0) : undefined;
/** A column with a share of the budget. @param {string} heading @param {(row: NodeRow) => number | undefined} bytes @returns {Column<NodeRow>} */
const share = (heading, bytes) =>
  numbers(
    heading,
    (row) => (row.memory?.budget_bytes ? Math.round((100 * (bytes(row) ?? 0)) / row.memory.budget_bytes) : undefined),
    percent,
  );
/** @type {Column<NodeRow>[]} */
const BUDGET = [
  ["Node", (row) => row.name],
  numbers("Budget", (row) => row.memory?.budget_bytes || undefined, size),
  share("Used", (row) => used(row, KINDS)),
  share("Pinned", (row) => row.memory?.pinned_bytes),
  ["~Largest kind", (row) => row.memory && KINDS.toSorted((a, b) => (used(row, [b]) ?? 0) - (used(row, [a]) ?? 0))[0]],
];
/** @type {Column<NodeRow>[]} */
const BY_KIND = KINDS.map((kind) => numbers(kind, (/** @type {NodeRow} */ row) => used(row, [kind]), size));

/** Rows that need attention come first. @template {ProcessRow} T @param {string} caption @param {Record<string, T>} rows @param {Column<T>[]} columns */
const list = (caption, rows, columns) =>
  table(
    caption,
    named(rows).sort((a, b) => Number(!a.note) - Number(!b.note)),
    columns,
    { sortable: true, look: aged },
  );

/** The columns of one row, as facts. @template T @param {T & { name: string }} row @param {Column<T>[]} columns */
const cells = (row, columns) => columns.slice(1).map(([heading, cell]) => [heading.replace(/[#~]/g, ""), cell(row)]);

/** @param {State} state @param {string} question */
function answer(state, question) {
  const found = state.findings.answers.find((it) => it.question === question);
  if (question === "restart" && !isCluster()) return null;
  return found && h("p", {}, `${found.ask} `, h(`b.${found.state}`, {}, `${found.say}. `), found.why);
}

/** The address at which a node serves its dashboard to other machines. @param {NodeRow} node */
function ownAddress({ process, address }) {
  const [, bound, port] = /^([\d.]+|\[[\da-f:]+\]):(\d+)$/.exec(process?.admin ?? "") ?? [];
  const host = address.replace(/:\d+$/, "");
  return [host, "0.0.0.0", "[::]"].includes(bound) && `http://${host}:${port}/`;
}

/**
 * The address of a node's dashboard, if this page has come from such an address too. Through a
 * proxy or a tunnel, the browser may not reach the names of the cluster.
 * @param {NodeRow} node @param {State} state
 */
export const dashboardOf = (node, state) =>
  Object.values(state.nodes).some((other) => ownAddress(other) === `${location.origin}/`) && ownAddress(node);

/** The gateways that need attention, then the fullest ones. @param {State} state */
export function gatewaySummary(state) {
  const urgency = (/** @type {GatewayRow} */ row) => (row.failed ? 4 : 0) + (row.note ? 2 : 0) + (fill(row) ?? 0);
  const all = named(state.gateways);
  const shown = all.toSorted((a, b) => urgency(b) - urgency(a)).slice(0, SHOWN);
  if (!all.length) return h("p", {}, "No gateway is known.");
  /** @type {Column<GatewayRow>} */
  const taken = ["~Connections, of its limit", (row) => bar(row.note ? "exposed" : "l3", Math.min(1, fill(row) ?? 0))];
  return h(
    "div.gateways",
    {},
    table(
      "Gateways",
      all.filter((row) => shown.includes(row)),
      SERVICE.toSpliced(2, 0, taken),
      { look: aged },
    ),
    all.length > SHOWN &&
      h("p", {}, link(["gateways"], `All ${all.length} gateways, with ${count(state.clients.now)} clients`)),
  );
}

/** @type {View} */
export function gateways(state, [name]) {
  if (name === undefined)
    return [
      title("Gateways"),
      answer(state, "served"),
      answer(state, "slow"),
      list("Gateways", state.gateways, GATEWAY),
      h("p.dim", {}, "Failed and refused requests are counted over the last 10 seconds."),
    ];
  const row = state.gateways[name];
  return [
    h("div.top.narrow", {}, title(foreign(name)), row && gatewayActions(name)),
    row
      ? facts([
          ...cells({ ...row, name }, GATEWAY),
          ["Most clients", count(row.clients_max)],
          ["Waiting", size(row.waiting_bytes)],
          ["Slow clients in the last hour", count(row.last_hour?.slow_clients)],
          ["Over a limit in the last hour", count(row.last_hour?.limited)],
          ["Version", row.process?.version],
        ])
      : h("p", {}, "No gateway of this name is running."),
    Boolean(row?.requests.length) &&
      h("div.narrow", {}, h("h2", {}, "Requests in the last 10 seconds"), table("Requests", row.requests, REQUESTS)),
  ];
}

/** @type {View} */
export function nodes(state, [name]) {
  if (name === undefined)
    return [
      title("Nodes"),
      answer(state, "restart"),
      list("Nodes", state.nodes, NODE),
      h("h2", {}, "Memory budget"),
      table("Memory budget", named(state.nodes), BUDGET, { look: aged }),
      h("p.dim", {}, "Above 100% used, history is evicted. From 80% pinned, the largest apps are refused."),
    ];
  const row = state.nodes[name];
  const top = h("div.top.narrow", {}, title(foreign(name)), row && nodeActions(name, row));
  if (!row) return [top, h("p", {}, "The cluster has no node of this name.")];
  const href = dashboardOf(row, state);
  return [
    top,
    answer(state, "restart"),
    facts([
      ...cells({ ...row, name }, NODE),
      ...cells({ ...row, name }, [...BUDGET, ...BY_KIND]),
      ["Zone", row.zone],
      ["Address", row.address],
      ["Dashboard", href && h("a", { href }, href)],
    ]),
    nodeMap(
      { ...state, nodes: { [name]: row } },
      shardsOf(state).filter((shard) => shard.owner === name),
    ),
  ];
}
