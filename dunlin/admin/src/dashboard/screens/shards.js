// Where a shard is, what it waits for, and its fan-out.

import { shardActions } from "../actions.js";
import { filters, link, place } from "../address.js";
import { facts, foreign, h, section, title } from "../dom.js";
import { atLeast, count } from "../format.js";
import { nodeMap, shardsOf } from "../map.js";
import { details, isCluster } from "../server.js";
import { table } from "../table.js";
import { busiestShards, channelCell, lowerBounds } from "./fanout.js";

/** @type {[string, string, (shard: import("../map.js").Shard) => unknown][]} */
const FILTERS = [
  ["", "All", () => true],
  ["one-copy", "One copy", (shard) => shard.alone],
  ["moving", "Moving", (shard) => shard.moves],
  ["waiting", "Not served", (shard) => shard.look === "away"],
  ["pinned", "Pinned", (shard) => shard.pin],
];

/** @type {View} */
export function shards(state, [number]) {
  if (number !== undefined) return one(state, number);
  const all = shardsOf(state);
  const [, , chosen] = FILTERS.find(([only]) => only === place().query.get("only")) ?? FILTERS[0];
  const choices = FILTERS.map(([only, text, test]) => [only, `${text} (${count(all.filter(test).length)})`]);
  return [
    title("Shards"),
    isCluster() && filters("shards", Object.fromEntries(choices)),
    nodeMap(state, all.filter(chosen)),
    section("Shards with most deliveries", busiestShards(state)),
  ];
}

/** @param {ShardDetails} shard */
const channels = ({ busiest = [] }) =>
  busiest.length
    ? [
        table("Busiest channels", busiest, [
          ["Channel", channelCell],
          ["#~Published/s", (row) => count(row.publications_per_s)],
          ["#Subscribers", (row) => atLeast(row.subscribers, row.is_lower_bound)],
          ["#Deliveries/s", (row) => atLeast(row.deliveries_per_s, row.is_lower_bound)],
        ]),
        lowerBounds(busiest),
      ]
    : h("p.dim", {}, "In the last 10 seconds, none was among the 50 busiest of its node, or of a gateway.");

/** @param {State} state @param {string} number */
function one(state, number) {
  /** @type {{ value?: ShardDetails, error?: string }} */
  const { value: shard, error } = details(state, `/admin/inspect/shard?${new URLSearchParams({ number })}`);
  const top = h(
    "div.top.narrow",
    {},
    title("Shard ", foreign(number)),
    shard && shardActions(state, Number(number), shard.owner.id),
  );
  if (error || !shard) return [top, h("p.bad", {}, error)];
  return [
    top,
    facts([
      ["Owner", link(["nodes", shard.owner.id])],
      ["State", shard.state === "serves" ? "served" : `has waited ${count(shard.waits_ms)} ms for ${shard.waits_for}`],
      ["Moves to", shard.moves_to],
      ["Pinned to", state.shards.pins[Number(number)]],
      ["Channels", count(shard.channels)],
      ["Published/s", count(shard.fanout?.publications_per_s)],
      ["Deliveries/s", count(shard.fanout?.deliveries_per_s)],
      ["Recipients of each", count(shard.fanout?.recipients_per_publication)],
    ]),
    h("div.narrow", {}, h("h2", {}, "Busiest channels"), channels(shard)),
    isCluster() &&
      h(
        "div.narrow",
        {},
        shard.standbys.length
          ? table("Standbys", shard.standbys, [
              ["Standby", (standby) => link(["nodes", standby.node.id])],
              ["State", (standby) => standby.state.replace("_", " ")],
              ["#Changes behind", (standby) => count(standby.lag_records)],
            ])
          : "No other node has a copy.",
      ),
  ];
}
