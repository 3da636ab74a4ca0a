// Why is a channel hot, why is it slow.

import { shardActions } from "../actions.js";
import { link } from "../address.js";
import { MICROSECONDS, bar, trend } from "../charts.js";
import { dim, excerpt, foreign, h, section, title } from "../dom.js";
import { count, delay, size, time } from "../format.js";
import { userLinks } from "../record.js";
import { details } from "../server.js";
import { numbers, table } from "../table.js";
import { CONTENTS, channelList, tabs } from "./contents.js";
import { traceLink } from "./trace.js";

const CHANGES = { joined: "member joined", left: "member left", branched: "new epoch" };

/** @param {State} state @param {{ most?: number, beside?: string[] }} options `beside` is the channel that is open */
export function channelTable(state, { most, beside }) {
  const rows = Object.values(state.hot)
    .sort((a, b) => a.rank - b.rank)
    .slice(0, most);
  if (!rows.length)
    return h(
      "p.dim",
      {},
      "No channel is hot. The list is renewed every 10 seconds; the search field opens any channel.",
    );
  /** @type {import("../table.js").Column<ChannelRow>[]} */
  const columns = [
    [
      "Channel",
      (row) => [
        row.is_hidden ? row.channel : link(["channels", row.app, row.channel]),
        " ",
        h("span.dim.whole", {}, row.app),
      ],
      (row) => row.channel,
    ],
    numbers("Published/s", (row) => row.published_per_s, count),
    numbers("~Subscribers", (row) => row.subscribers, count),
    numbers("Delay", (row) => row.delay_us, delay),
    ["~Why", (row) => h(row.is_slow ? "span.bad" : "span", {}, row.why), (row) => row.why],
  ];
  const look = (/** @type {ChannelRow} */ row) =>
    row.app === beside?.[0] && row.channel === beside[1] ? "chosen" : "";
  return table("Hot channels", rows, beside ? columns.filter(([heading]) => !heading.includes("~")) : columns, {
    sortable: !most,
    look,
  });
}

/** @type {View} */
export function channels(state, [app, name, tab = ""]) {
  if (name === undefined)
    return [
      title("Channels"),
      channelList(state),
      section("Hot channels", h("p.dim", {}, "Hot is not bad. Slow channels come first."), channelTable(state, {})),
    ];
  /** @type {{ value?: ChannelDetails, error?: string }} */
  const { value, error } = details(state, `/admin/channel?${new URLSearchParams({ app, name })}`);
  const channel = value?.channel;
  const where =
    channel &&
    dim(
      `${app}, `,
      link(["shards", channel.shard], `shard ${channel.shard}`),
      " at ",
      link(["nodes", channel.owner.id]),
    );
  const one = h(
    "article",
    {},
    h(
      "div.top",
      {},
      title(foreign(name), " ", where),
      traceLink({ app, channel: name }),
      channel && shardActions(state, channel.shard, channel.owner.id),
    ),
    tabs(app, name, tab),
    CONTENTS.get(tab)?.(state, app, name) ??
      (error
        ? h("p.bad", {}, foreign(error))
        : value && [verdict(value), path(value), delays(value), members(value, app), publications(value)]),
  );
  return [
    h(
      "div.split",
      {},
      one,
      h("div.list", {}, h("h2", {}, "Hot channels"), channelTable(state, { beside: [app, name] })),
    ),
  ];
}

/** @param {ChannelDetails} details */
const verdict = ({ findings, channel }) =>
  channel.state
    ? h("div", {}, h(findings.is_slow ? "p.say.bad" : "p.say", {}, findings.say), h("p", {}, findings.why))
    : h("div", {}, h("p.say", {}, "Not in use"), h("p", {}, "The channel has no subscribers and no history."));

/** @param {ChannelDetails} details */
function path({ findings }) {
  const longest = Math.max(1, ...findings.path.map((stage) => stage.mean_us));
  const stages = findings.path.map((stage) =>
    h("li", {}, h("b", {}, delay(stage.mean_us)), bar("l3", stage.mean_us / longest), stage.name),
  );
  return stages.length > 0 && h("div", {}, h("h2", {}, "Where the time goes, on average"), h("ol.stages", {}, stages));
}

/** @param {ChannelDetails} details */
function delays({ findings, channel, members }) {
  if (!channel.state) return null;
  const names = members ? Object.keys(members.connections) : channel.state.followers.map(({ gateway }) => gateway.id);
  const rows = names.map((name) => ({
    name,
    subscribers: members?.connections[name] ?? findings.gateways[name]?.subscribers,
    delay_us: findings.gateways[name]?.delay_us,
  }));
  if (!rows.length) return h("div", {}, h("h2", {}, "Subscribers"), h("p", {}, "Nobody is subscribed."));
  rows.sort((a, b) => (b.subscribers ?? 0) - (a.subscribers ?? 0));
  const seconds = findings.slowest_us.length;
  return h(
    "div.pair",
    {},
    h(
      "div",
      {},
      h("h2", {}, "Subscribers at each gateway"),
      table("Subscribers at each gateway", rows, [
        ["Gateway", (row) => link(["gateways", row.name])],
        ["~Share", (row) => bar("l2", (row.subscribers ?? 0) / (rows[0].subscribers || 1))],
        ["#Subscribers", (row) => count(row.subscribers)],
        ["#Delay", (row) => delay(row.delay_us)],
      ]),
      rows.some((row) => typeof row.subscribers !== "number") &&
        h("p.dim", {}, "A gateway in this list has subscribers. It counts them when it delivers a publication."),
    ),
    seconds > 1 &&
      h(
        "div",
        {},
        h("h2", {}, `Delay in the last ${seconds} s`),
        trend(MICROSECONDS, 1, findings.median_us, findings.slowest_us),
        h("p.dim", {}, `Slowest and median gateway; at most ${delay(Math.max(0, ...findings.slowest_us))}`),
      ),
  );
}

/** @param {ChannelDetails} details @param {string} app */
function members({ members }, app) {
  if (!members?.users) return null;
  const { users, ids } = members;
  return h(
    "div",
    {},
    h("h2", {}, `${count(users)} ${users === 1 ? "member" : "members"}`),
    ids
      ? h(
          "p.members",
          {},
          userLinks({ app, users: ids }),
          users > ids.length && dim(` and ${count(users - ids.length)} more`),
        )
      : h("p.dim", {}, "Their ids need a token with the scope content:read."),
  );
}

/** @param {ChannelDetails} details */
function publications({ latest, channel: { state } }) {
  if (!state) return null;
  const hasData = latest?.some((row) => row.data !== null);
  /** @type {import("../table.js").Column<Publication>[]} */
  const columns = [
    ["Offset", (row) => h("span.whole", {}, count(row.offset))],
    ["~Time", (row) => h("span.whole", {}, row.at ? time(row.at) : "–")],
    ["Event", (row) => (row.event ? foreign(row.event) : dim(row.change ? CHANGES[row.change] : "members changed"))],
    ["#~Size", (row) => size(row.bytes)],
    ["Data", ({ data, user }) => (user ? foreign(user) : data && excerpt(data))],
  ];
  const history = `The history keeps ${count(state.kept)} of ${count(state.offset)} publications${state.ack === "owner" ? ", at the owner only" : ""}.`;
  const rows = latest ?? [];
  return h(
    "div",
    {},
    h("h2", {}, "Latest publications"),
    h("p.dim", {}, history, rows.length > 0 && !hasData && " Their data needs a token with the scope content:read."),
    rows.length > 0 && table("Latest publications", rows, hasData ? columns : columns.slice(0, -1)),
  );
}
