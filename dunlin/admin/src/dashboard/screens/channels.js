// The lists of channels, and one channel: its subscribers, its rules, its delays and its messages.

import { link } from "../address.js";
import { MICROSECONDS, NUMBERS, bar, trend } from "../charts.js";
import { dim, excerpt, facts, foreign, h, section, title } from "../dom.js";
import { amount, count, delay, size, time } from "../format.js";
import { age, connectionLink, queue, userLinks } from "../record.js";
import { leftOut, mayReadContent, needsContent, reply } from "../replies.js";
import { SELDOM_MS, details, isCluster } from "../server.js";
import { table } from "../table.js";
import { CONTENTS, channelList, tabs } from "./contents.js";
import { hotChannels, largestFanouts } from "./fanout.js";
import { traceLink } from "./trace.js";

const CHANGES = { joined: "member joined", left: "member left", branched: "new epoch" };

/** @type {View} */
export function channels(state, [app, name, tab = ""]) {
  if (name === undefined)
    return [
      title("Channels"),
      section("Hot channels", hotChannels(state)),
      h(
        "div.pair",
        {},
        section("Channels with subscribers", channelList(state)),
        section("Largest fan-outs", largestFanouts(state)),
      ),
    ];
  /** @type {Asked<ChannelDetails>} */
  const asked = details(state, `/admin/channel?${new URLSearchParams({ app, name })}`);
  const channel = asked.value?.channel;
  const where = channel &&
    isCluster() && [
      ", ",
      link(["shards", channel.shard], `shard ${channel.shard}`),
      " at ",
      link(["nodes", channel.owner.id]),
    ];
  return [
    h(
      "article",
      {},
      h(
        "div.top",
        {},
        title(foreign(name), " ", dim("channel of app ", link(["apps", app], foreign(app)), where)),
        traceLink({ app, channel: name }),
      ),
      tabs(app, name, tab),
      CONTENTS.get(tab)?.(state, app, name) ?? reply(asked, (value) => summary(state, app, name, value)),
    ),
  ];
}

/** @param {State} state @param {string} app @param {string} name @param {ChannelDetails} value */
function summary(state, app, name, value) {
  /** @type {Asked<Subscribers>} */
  const asked = details(state, `/admin/inspect/subscribers?${new URLSearchParams({ app, channel: name })}`, SELDOM_MS);
  const { findings } = value;
  const show = (/** @type {Subscribers} */ all) =>
    h(
      "div.pair",
      {},
      h(
        "div",
        {},
        h("p.say", {}, amount(all.subscribers, "subscriber"), all.unanswered.length > 0 && " or more"),
        h("p", {}, foreign(all.split)),
        subscriberTrend(all),
        (findings.is_slow || findings.is_hot) &&
          h("p.heat", {}, h(findings.is_slow ? "b.bad" : "b", {}, `${findings.say}. `), findings.why),
      ),
      h(
        "div",
        {},
        h("h2", {}, "Rules"),
        facts(
          all.rules.map((rule) => [rule.name, h("span", {}, rule.text, " ", rule.source && dim(`(${rule.source})`))]),
        ),
      ),
    );
  return [
    reply(asked, show),
    path(value),
    asked.value && delays(value, asked.value),
    members(value, app),
    h("div.pair", {}, publications(value), asked.value && connections(asked.value)),
    !mayReadContent() && needsContent("The content of a channel"),
  ];
}

/** The answers about the open channel, for 15 minutes. No server keeps them. @type {Subscribers[]} */
let answers = [];
addEventListener("hashchange", () => (answers = []));

/** @param {Subscribers} all */
function subscriberTrend(all) {
  if (answers.at(-1) !== all) answers = [...answers, all].slice(-900_000 / SELDOM_MS);
  const values = answers.map(({ subscribers }) => subscribers);
  return h(
    "div",
    {},
    h("h2.dim", {}, "Subscribers since this page was opened"),
    trend(NUMBERS, SELDOM_MS / 1_000, values),
  );
}

/** @param {Subscribers} all */
const connections = ({ connections, subscribers }) =>
  connections.length > 0 &&
  section(
    "Connections",
    table("Connections", connections, [
      ["Connection", (row) => connectionLink(row.id)],
      ["User", (row) => (row.users.length ? userLinks(row) : "–")],
      isCluster() && ["~Gateway", (row) => link(["gateways", row.gateway])],
      ["Protocol", (row) => row.protocol],
      ["#~Age", age],
      ["#~Queue", queue],
    ]),
    leftOut(subscribers - connections.length, "connection"),
  );

/** @param {ChannelDetails} details */
function path({ findings }) {
  const longest = Math.max(1, ...findings.path.map((stage) => stage.mean_us));
  const stages = findings.path.map((stage) =>
    h("li", {}, h("b", {}, delay(stage.mean_us)), bar("l3", stage.mean_us / longest), stage.name),
  );
  return stages.length > 0 && h("div", {}, h("h2", {}, "Where the time goes, on average"), h("ol.stages", {}, stages));
}

/** @param {ChannelDetails} details @param {Subscribers} all */
function delays({ findings, channel }, all) {
  // The owner also knows the gateways that have not answered.
  const silent = (channel.state?.followers ?? [])
    .map(({ gateway }) => gateway.id)
    .filter((id) => all.unanswered.some(({ name }) => name === id));
  const rows = [...Object.keys(all.gateways), ...silent].map((name) => ({
    name,
    subscribers: all.gateways[name] ?? findings.gateways[name]?.subscribers,
    delay_us: findings.gateways[name]?.delay_us,
  }));
  if (!rows.length || !isCluster()) return null;
  rows.sort((a, b) => (b.subscribers ?? 0) - (a.subscribers ?? 0));
  const seconds = findings.slowest_us.length;
  return h(
    "div.pair.shares",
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
  if (!members?.users && !members?.counted) return null;
  const { users, ids, counted } = members;
  const listed = `${count(users)} ${users === 1 ? "member" : "members"}`;
  return h(
    "div",
    {},
    h("h2", {}, counted ? `${listed} listed, ${count(counted)} more counted` : listed),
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
  const hasData = latest?.some((row) => row.data !== null);
  /** @type {import("../table.js").Column<Publication>[]} */
  const columns = [
    ["Offset", (row) => h("span.whole", {}, count(row.offset))],
    ["~Time", (row) => h("span.whole", {}, row.at ? time(row.at) : "–")],
    ["Event", (row) => (row.event ? foreign(row.event) : dim(row.change ? CHANGES[row.change] : "members changed"))],
    ["#~Size", (row) => size(row.bytes)],
    ["Data", ({ data, user }) => (user ? foreign(user) : data && excerpt(data))],
  ];
  const rows = latest ?? [];
  return section(
    "Latest messages",
    h(
      "p.dim",
      {},
      state?.offset ? `The latest offset is ${count(state.offset)}.` : "The channel has no history.",
      rows.some((row) => !row.event) && " Joins and leaves take offsets too.",
      rows.length > 0 && !hasData && " Their data needs a token with the scope content:read.",
    ),
    rows.length > 0 && table("Latest messages", rows, hasData ? columns : columns.slice(0, -1)),
  );
}
