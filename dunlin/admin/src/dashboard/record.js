// Tables of what gateways know about clients: connections, subscriptions and recorded events.

import { href, link } from "./address.js";
import { dim, excerpt, foreign, h } from "./dom.js";
import { amount, count, instant, length, size, words } from "./format.js";
import { table } from "./table.js";

/** The name of a channel whose users the viewer may not see. */
const HIDDEN_CHANNEL = /#(server-to-user-)?$/;
const ORDINARY_CLOSES = ["client_closed", "client_gone", "rebalanced", "shutdown"];
/** Most last positions in the row of an event. */
const POSITIONS_MAX = 5;

/** @param {unknown[]} items */
export const listed = (items) => items.flatMap((item, i) => [i > 0 && ", ", item]);

/** @param {string | null} app @param {string} name */
export const channelLink = (app, name) =>
  app && !HIDDEN_CHANNEL.test(name)
    ? link(["channels", app, name], foreign(name))
    : name.startsWith("#")
      ? dim("the channel of a user")
      : foreign(name);

/** @param {{ app: string | null, users: string[] }} client */
export const userLinks = ({ app, users }) =>
  listed(users.map((user) => (app ? link(["users", app, user], foreign(user)) : foreign(user))));

/** @param {string} id */
export const connectionLink = (id) => h("a.id", { href: href(["connections", id]), title: id }, foreign(id));

/** The offset of a position. The epoch rarely matters, and is in the tooltip. @param {string | null} position */
export const offset = (position) => h("span.whole", { title: position }, position?.split("-").at(-1) ?? "–");

/** @param {Connection} connection */
export const queue = ({ is_lagging, queued_bytes, queue_bytes_max }) =>
  is_lagging || queued_bytes
    ? h(is_lagging ? "b.wait" : "span", {}, `${size(queued_bytes)} of ${size(queue_bytes_max)}`)
    : "empty";

/** @param {Connection} connection */
export const age = ({ age_ms }) => length(Math.floor(age_ms / 1_000));

/** The first channel of a connection, and the number of others. @param {Connection} connection */
function subscriptions({ app, channels, channels_left_out }) {
  const [first, ...rest] = channels.toSorted((a, b) => Number(a.name.startsWith("#")) - Number(b.name.startsWith("#")));
  const more = rest.length + channels_left_out;
  return first ? [channelLink(app, first.name), more > 0 && dim(` and ${count(more)} more`)] : "–";
}

/** @param {Connection[]} connections */
export const connectionTable = (connections) =>
  table(
    "Connections",
    connections,
    [
      ["Connection", (row) => connectionLink(row.id)],
      ["User", (row) => (row.users.length ? userLinks(row) : "–")],
      ["App", (row) => row.app],
      ["Gateway", (row) => link(["gateways", row.gateway])],
      ["Channels", subscriptions],
      ["Library", (row) => [row.protocol, " ", row.library && foreign(row.library)]],
      ["Can resume", (row) => (row.can_resume ? "yes" : "no")],
      ["#Age", age],
      ["#Queue", queue],
    ],
    { stacks: true },
  );

/** @param {RecordedEvent} event */
function outcome({ kind, operation, reason }) {
  const isBad =
    kind === "refusal" ||
    ["failed", "revoked"].includes(reason ?? "") ||
    (kind === "close" && !ORDINARY_CLOSES.includes(reason ?? ""));
  const look = isBad ? "b.bad" : kind === "gap" || reason === "left_out" ? "b.wait" : "b";
  return [
    h(look, {}, kind === "refusal" ? `${words(operation ?? "request")} refused` : kind),
    reason && dim(" ", foreign(words(reason))),
  ];
}

/** @param {RecordedEvent} event */
function particulars(event) {
  const shown = event.channels.slice(0, POSITIONS_MAX);
  const more = event.channels.length - shown.length + event.channels_left_out;
  const summary = [
    event.position &&
      h("span", {}, event.kind === "close" ? "dropped from offset " : "offset ", offset(event.position)),
    event.event && foreign(event.event),
    typeof event.count === "number" && amount(event.count, "recipient"),
    event.message && foreign(event.message),
    (event.kind === "connect" || !event.connection) && event.address && `from ${event.address}`,
  ].filter(Boolean);
  return [
    listed(summary),
    event.data && h("p.dim", {}, excerpt(event.data)),
    shown.map(({ name, written }) =>
      h(
        "p.dim",
        {},
        channelLink(event.app, name),
        written ? [" written up to offset ", offset(written)] : " with no certain write",
      ),
    ),
    more > 0 && h("p.dim", {}, `and ${amount(more, "more channel")}`),
  ];
}

/** @param {string} caption @param {RecordedEvent[]} events */
export const recordTable = (caption, events) =>
  h(
    "div.record",
    {},
    table(
      caption,
      events,
      [
        ["Time", (row) => [instant(row.at), " ", dim(row.process)]],
        ["What", outcome],
        ["User", userLinks],
        ["Connection", (row) => row.connection && connectionLink(row.connection)],
        ["Channel", (row) => row.channel && channelLink(row.app, row.channel)],
        ["Details", particulars],
      ],
      { stacks: true },
    ),
  );
