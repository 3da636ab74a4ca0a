// Where a shard is, and what it waits for.

import { shardActions } from "../actions.js";
import { filters, link, place } from "../address.js";
import { facts, foreign, h, title } from "../dom.js";
import { count } from "../format.js";
import { nodeMap, shardsOf } from "../map.js";
import { details } from "../server.js";
import { table } from "../table.js";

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
  return [title("Shards"), filters("shards", Object.fromEntries(choices)), nodeMap(state, all.filter(chosen))];
}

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
      ["Lease", shard.node_lease_ms !== null && `${count(shard.node_lease_ms)} ms left`],
    ]),
    h(
      "div.narrow",
      {},
      shard.standbys.length
        ? table("Standbys", shard.standbys, [
            ["Standby", (standby) => link(["nodes", standby.node.id])],
            ["State", (standby) => standby.state.replace("_", " ")],
            ["#Changes behind", (standby) => count(standby.lag_records)],
            ["#~Lease left", (standby) => `${count(standby.lease_ms)} ms`],
          ])
        : "No other node has a copy.",
    ),
  ];
}
