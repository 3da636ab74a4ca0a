// Where the deliveries go: hot channels, the largest fan-outs, and the shards with most deliveries.

import { link } from "../address.js";
import { foreign, h } from "../dom.js";
import { atLeast, count, delay, share, time } from "../format.js";
import { isCluster } from "../server.js";
import { numbers, table } from "../table.js";

/** @param {ChannelName} name */
export const channelCell = ({ app, channel, is_hidden }) => [
  is_hidden ? foreign(channel) : link(["channels", app, channel], foreign(channel)),
  " ",
  h("span.dim.whole", {}, app),
];

/** @param {{ is_lower_bound: boolean }[]} rows */
export const lowerBounds = (rows) =>
  rows.some((row) => row.is_lower_bound) &&
  h("p.dim", {}, "+ means at least: not every gateway has listed the channel.");

/** @param {State} state @param {number} [most] for a short table beside others */
export function hotChannels(state, most) {
  const rows = Object.values(state.hot)
    .sort((a, b) => a.rank - b.rank)
    .slice(0, most);
  const notes = state.hot_notes.map((note) => h("p.dim", {}, note));
  if (!rows.length) return [h("p.dim", {}, "No channel is hot. The list covers the last 10 seconds."), notes];
  return [
    table(
      "Hot channels",
      rows,
      [
        ["Channel", channelCell, (row) => row.channel],
        numbers("~Published/s", (row) => row.published_per_s, count),
        ["#Subscribers", (row) => atLeast(row.subscribers, row.is_lower_bound), (row) => row.subscribers],
        !most && isCluster() && numbers("~Gateways", (row) => row.gateways, count),
        !most && numbers("~Of all clients", (row) => row.reach, share),
        ["#Deliveries/s", (row) => atLeast(row.deliveries_per_s, row.is_lower_bound), (row) => row.deliveries_per_s],
        numbers("~Delay", (row) => row.delay_us, delay),
        ["~Why", (row) => h(row.is_slow ? "span.bad" : "span", {}, row.why), (row) => row.why],
      ],
      { sortable: !most },
    ),
    lowerBounds(rows),
    notes,
  ];
}

/** @param {State} state */
export const largestFanouts = ({ largest }) =>
  largest.length
    ? [
        h("p.dim", {}, "The publication of each channel that had most recipients in the last 15 minutes."),
        table("Largest fan-outs", largest, [
          ["Channel", channelCell],
          ["Time", (row) => h("span.whole", {}, time(row.at))],
          ["#Recipients", (row) => atLeast(row.recipients, row.is_lower_bound)],
          ["#~Last write after", (row) => delay(row.lasted_us)],
        ]),
        lowerBounds(largest),
      ]
    : h("p.dim", {}, "No message was delivered in the last 15 minutes. Joins and leaves do not count.");

/** @param {State} state */
export const busiestShards = ({ top_shards }) =>
  top_shards.length
    ? [
        h("p.dim", {}, "In the last minute. Prometheus has the same figures, as dunlin_shard_deliveries_total."),
        table("Shards with most deliveries", top_shards, [
          ["Shard", (row) => link(["shards", row.shard])],
          isCluster() && ["~Owner", (row) => link(["nodes", row.node])],
          ["#~Published/s", (row) => count(row.publications_per_s)],
          ["#Deliveries/s", (row) => count(row.deliveries_per_s)],
          ["#~Recipients of each", (row) => count(row.recipients_per_publication)],
          ["Busiest channel", (row) => (row.busiest ? channelCell(row.busiest) : "–")],
        ]),
      ]
    : h("p.dim", {}, "No shard has had a publication in the last minute.");
