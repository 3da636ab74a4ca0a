// Some clients, those that lag, one user, and one connection.

import { revokeActions, userActions } from "../actions.js";
import { link } from "../address.js";
import { dim, facts, foreign, h, section, title } from "../dom.js";
import { amount, time } from "../format.js";
import {
  age,
  channelLink,
  connectionLink,
  connectionTable,
  listed,
  offset,
  queue,
  recordTable,
  userLinks,
} from "../record.js";
import { leftOut, mayReadContent, needsContent, reply } from "../replies.js";
import { SELDOM_MS, details, session } from "../server.js";
import { table } from "../table.js";
import { question } from "./explain.js";
import { traceLink } from "./trace.js";

/** @param {State} state @param {string} what @param {Query} query @returns {Asked<ClientList>} */
const inspect = (state, what, query) =>
  details(state, `/admin/inspect/${what}?${new URLSearchParams(query)}`, SELDOM_MS);

/** @param {string[]} names */
const gatewayLinks = (names) => listed([...new Set(names)].sort().map((name) => link(["gateways", name])));

/** @type {View} */
export const clients = (state) => [
  h(
    "div.top",
    {},
    title("Clients ", state.clients.now !== undefined && dim(amount(state.clients.now, "connection"))),
    session.mode === "dev" && traceLink({ all: "true" }, "Trace everything"),
  ),
  section(
    "Did a user get a message?",
    mayReadContent() ? question(state, {}) : needsContent("A question about a user"),
  ),
  section(
    "Clients that lag",
    reply(inspect(state, "lagging", {}), ({ connections, left_out }) =>
      connections.length
        ? [
            h(
              "p.dim",
              {},
              "They read more slowly than their messages arrive. A client is cut off when its queue is full or too old.",
            ),
            connectionTable(connections),
            leftOut(left_out, "connection"),
          ]
        : h("p.dim", {}, "No gateway reports a client that lags."),
    ),
  ),
  section(
    "Some connections",
    reply(inspect(state, "clients", {}), ({ connections }) =>
      connections.length
        ? [h("p.dim", {}, "To open any other user or connection, search for its id."), connectionTable(connections)]
        : h("p.dim", {}, "No client is connected. ", link(["apps"], "Each app shows how to connect.")),
    ),
  ),
];

/** @type {View} */
export function users(state, [app = "", user = ""]) {
  const heading = title(foreign(user), " ", dim("user of app ", link(["apps", app], foreign(app))));
  if (!mayReadContent()) return signIns(state, heading, app, user);
  const asked = inspect(state, "user", { app, id: user });
  const mayBeConnected = Boolean(asked.value?.connections.length || asked.value?.unanswered.length);
  const restrictions = asked.value?.restrictions;
  return [
    h(
      "div.top",
      {},
      heading,
      traceLink({ app, user }),
      mayBeConnected && userActions(app, user),
      restrictions && revokeActions(app, user, restrictions),
    ),
    reply(asked, whereabouts),
    restrictions && restricted(restrictions),
    section("Did this user get a message?", question(state, { app, user }, { isFixed: true })),
    asked.value?.connections.map((connection) =>
      section(["Connection ", connectionLink(connection.id)], describe(connection, { app, user })),
    ),
    asked.value && recent(asked.value),
  ];
}

/**
 * Without `content:read`, only the followers of the user's own channel are known.
 * @param {State} state @param {Element} heading @param {string} app @param {string} user
 */
function signIns(state, heading, app, user) {
  /** @type {Asked<ChannelState>} */
  const { value } = details(
    state,
    `/admin/inspect/channel?${new URLSearchParams({ app, name: `#server-to-user-${user}` })}`,
  );
  const names = (value?.state?.followers ?? []).map(({ gateway }) => gateway.id);
  return [
    h("div.top", {}, heading, names.length > 0 && userActions(app, user)),
    value &&
      h("p.say", {}, names.length ? ["Signed in at ", gatewayLinks(names), "."] : "Not signed in at any gateway."),
    needsContent("The list of a user's connections"),
  ];
}

/** @type {View} */
export function connections(state, [id = ""]) {
  const asked = inspect(state, "connection", { id });
  const open = asked.value?.connections[0];
  const app = open?.app ?? asked.value?.events[0]?.app;
  return [
    h(
      "div.top",
      {},
      title(foreign(id), " ", dim("connection", app && [" of app ", link(["apps", app])])),
      open && traceLink({ connection: id }),
    ),
    reply(asked, (found) => [whereabouts(found), open && describe(open, { app: open.app, connection: id })]),
    app && section("Did this connection get a message?", question(state, { app, connection: id }, { isFixed: true })),
    asked.value && recent(asked.value),
  ];
}

/** @param {ClientList} found */
function whereabouts({ connections, unanswered }) {
  if (!connections.length)
    return h("p.say", {}, unanswered.length ? "Not connected at the gateways that answered." : "Not connected.");
  const lagging = connections.filter((connection) => connection.is_lagging).length;
  return h(
    "p.say",
    {},
    "Connected at ",
    gatewayLinks(connections.map(({ gateway }) => gateway)),
    ". ",
    lagging > 0 && h("span.wait", {}, amount(lagging, "connection lags.", "connections lag.")),
  );
}

/** @param {Restrictions} restrictions */
const restricted = ({ issued_before, blocked_until, members_can_return }) => [
  blocked_until !== null && h("p.bad", {}, `Blocked until ${time(blocked_until * 1_000)}.`),
  members_can_return &&
    h("p", {}, "A client that has this id only as a member can return, because the app lacks members_are_users."),
  issued_before !== null && h("p", {}, `Tokens issued before ${time(issued_before * 1_000)} are revoked.`),
];

/** @param {Connection} connection @param {Query} client whom the links ask about */
const describe = (connection, client) =>
  h(
    "div.beside",
    {},
    facts([
      ["Gateway", link(["gateways", connection.gateway])],
      ["User", !client.user && connection.users.length && userLinks(connection)],
      ["Protocol", `${connection.protocol}, ${connection.transport}`],
      ["Library", connection.library ? foreign(connection.library) : dim("not named")],
      mayReadContent() ? ["Address", connection.address] : ["User, address", dim("need the scope content:read")],
      ["Age", [age(connection), dim(`, since ${time(connection.opened_at)}`)]],
      ["Queue", queue(connection)],
      ["Can resume", connection.can_resume ? "yes" : ["no", dim(", it misses messages while it is away")]],
    ]),
    h(
      "div",
      {},
      connection.channels.length
        ? table(
            "Channels, with offsets",
            connection.channels,
            [
              ["Channel", (row) => channelLink(connection.app, row.name)],
              [
                "State",
                (row) => [
                  h(row.state === "live" ? "span" : "b.wait", {}, row.state),
                  row.is_filtered && ", filtered",
                  row.can_resume && dim(", can resume"),
                ],
              ],
              ["#Began after", (row) => offset(row.from)],
              ["#Written up to", (row) => offset(row.written)],
              ["#Queued up to", (row) => offset(row.queued)],
              ["#Last message", (row) => link(["explain"], "Explain", { ...client, channel: row.name })],
            ],
            { stacks: true },
          )
        : h("p.dim", {}, "No subscriptions."),
      leftOut(connection.channels_left_out, "channel"),
    ),
  );

/** @param {ClientList} found */
const recent = ({ events, left_out }) =>
  section(
    "What just happened",
    events.length ? recordTable("Recent events", events) : h("p.dim", {}, "No refusal, gap or close is on record."),
    leftOut(left_out, "connection or event", "connections or events"),
  );
