// The channels of an app by prefix, and what one channel contains: its history and its members.

import { command, lacksToken, offerCopy, openAction, quoted, restriction } from "../actions.js";
import { href, link, parameters, place } from "../address.js";
import { EXCERPT_MAX, dim, excerpt, foreign, formatted, h } from "../dom.js";
import { appField, field, form, go, usualApp } from "../form.js";
import { amount, count, size, time, words } from "../format.js";
import { channelLink, connectionLink, offset, userLinks } from "../record.js";
import { mayReadContent, needsContent, pages, reply } from "../replies.js";
import { ONCE, SELDOM_MS, details } from "../server.js";
import { table } from "../table.js";

/** @typedef {(state: State, app: string, name: string) => unknown[]} Tab */

const TABS = { "": "Summary", history: "History", members: "Members", test: "Test event" };

/** @param {string} app @param {string} name @param {string} chosen */
export const tabs = (app, name, chosen) =>
  h(
    "p.filters.tabs",
    {},
    Object.entries(TABS).map(([tab, text]) =>
      h(
        "a",
        { href: href(["channels", app, name, ...(tab ? [tab] : [])]), "aria-current": tab === chosen && "true" },
        text,
      ),
    ),
  );

/** @param {{ complete: boolean }} page */
const incomplete = ({ complete }) =>
  !complete && h("p.wait", {}, "An owner has just changed, so this list may be incomplete.");

/** Channels on one page of the list. Pages follow the order of shards, so only each page can be sorted. */
const PAGE = "1000";
/** Those that are shown at first. */
const SHOWN = 25;

/** A list asks all owners, so it is renewed only at the viewer's request. @param {State} state */
export function channelList(state) {
  /** @type {Query} */
  const query = { app: usualApp(state), limit: PAGE, ...parameters("app", "prefix", "after") };
  const shown = parameters("all").all ? Infinity : SHOWN;
  const largest = (/** @type {ChannelPage} */ page) =>
    page.channels
      .toSorted((a, b) => (b.subscribers ?? 0) - (a.subscribers ?? 0) || a.name.localeCompare(b.name))
      .slice(0, shown);
  const show = (/** @type {ChannelPage} */ page) => [
    incomplete(page),
    page.channels.length
      ? table("Channels with subscribers", largest(page), [
          ["Channel", (row) => channelLink(query.app, row.name)],
          ["#Subscribers", (row) => (row.subscribers === null ? dim("not known") : count(row.subscribers))],
          ["#Members", (row) => count(row.users || null)],
        ])
      : h(
          "p.dim",
          {},
          page.next
            ? "None on this page."
            : `No ${query.prefix ? "such " : ""}channel of ${query.app} has subscribers.`,
        ),
    page.channels.length > shown &&
      h(
        "p",
        {},
        link(["channels"], `Show all ${count(page.channels.length)}`, {
          ...parameters("app", "prefix", "after"),
          all: "1",
        }),
      ),
    page.next && h("p.dim", {}, "Further pages may have larger channels."),
    pages("after", page.next),
  ];
  return h(
    "div.stack",
    {},
    form([appField(state, query.app), field("Name begins with", "prefix", { value: query.prefix })], "List", (values) =>
      go(["channels"], values),
    ),
    query.app && reply(details(state, `/admin/channels?${new URLSearchParams(query)}`, ONCE), show),
  );
}

/** @param {string} app @param {StoredMessage} message */
const content = (app, { data, is_base64, user, tags }) => [
  is_base64 && dim("base64 "),
  data && excerpt(data),
  data &&
    formatted(data).length > EXCERPT_MAX && [
      " ",
      h("button", { onclick: () => offerCopy(formatted(data)) }, "Show all"),
    ],
  user && h("p.dim", {}, "from ", userLinks({ app, users: [user] })),
  Object.entries(tags ?? {}).map(([key, value]) => h("p.dim", {}, foreign(key), ": ", foreign(value))),
];

/** @type {Tab} */
function history(state, app, name) {
  const query = parameters("search", "event", "before");
  const client = parameters("user");
  /** @type {import("../table.js").Column<StoredMessage>[]} */
  const columns = [
    ["Offset", (row) => offset(row.position)],
    ["Time", (row) => h("span.whole", {}, time(row.at))],
    ["Event", (row) => foreign(row.event)],
    ["#~Size", (row) => size(row.bytes)],
    ["Data", (row) => content(app, row)],
    ["#Delivery", ({ position }) => link(["explain"], "Explain", { app, ...client, channel: name, position })],
  ];
  const show = (/** @type {HistoryPage} */ { messages, searched, next, gap }) => [
    h(
      "p.dim",
      {},
      amount(messages.length, "message"),
      (query.search || query.event) && ` found among ${count(searched)}`,
      messages.length > 1 && ", newest first",
      ".",
      gap && ` Older ones are gone (${words(gap)}).`,
      !mayReadContent() && " Their data, and a search in it, need a token with the scope content:read.",
    ),
    messages.length > 0 &&
      h(
        "div.history",
        {},
        table("History", messages, mayReadContent() ? columns : columns.slice(0, -2), { stacks: true }),
      ),
    pages("before", next, ["Newest messages", "Older messages"]),
  ];
  return [
    form(
      [
        mayReadContent() && field("Contains", "search", { value: query.search }),
        field("Event", "event", { value: query.event }),
      ],
      "Search",
      (values) => go(place().path, { ...client, ...values }),
    ),
    reply(details(state, `/admin/channel/history?${new URLSearchParams({ app, name, ...query })}`, ONCE), show),
  ];
}

/** @type {Tab} */
function members(state, app, name) {
  if (!mayReadContent()) return [needsContent("The list of members")];
  const show = (/** @type {MemberPage} */ page) => [
    incomplete(page),
    h("p.dim", {}, `${amount(page.count, "member")}.`),
    page.members.length > 0 &&
      table(
        "Members",
        page.members,
        [
          [
            "User",
            ({ user, connection }) => [
              user ? userLinks({ app, users: [user] }) : dim("anonymous"),
              connection && dim(" ", connectionLink(connection)),
            ],
          ],
          ["Info", ({ info }) => info && excerpt(info)],
        ],
        { stacks: true },
      ),
    pages("after", page.next),
  ];
  const query = new URLSearchParams({ app, name, ...parameters("after") });
  return [reply(details(state, `/admin/channel/members?${query}`, SELDOM_MS), show)];
}

/** @type {Tab} */
function test(_, app, name) {
  /** @param {Query} values @returns {import("../actions.js").Action} */
  const action = ({ event, data = "{}" }) => ({
    verb: "Publish",
    object: `${event} to ${name}`,
    path: () => "/admin/channel/publish",
    command: () =>
      `dunlin test-event ${quoted(name)} --app ${quoted(app)} --event=${quoted(event)} --data=${quoted(data)}`,
    body: { app, name, event, data },
    result: ({ position }) =>
      h(
        "p",
        {},
        "It has the offset ",
        offset(position),
        ". ",
        link(["channels", app, name, "history"], "Open the history"),
      ),
  });
  const warning = h("p.dim", {}, "A test event is a real publication: every subscriber of the channel gets it.");
  const restricted = !lacksToken() && restriction();
  if (restricted)
    return [warning, h("p", {}, restricted), h("code", {}, foreign(command(action({ event: "test" }), "")))];
  return [
    warning,
    form(
      [
        field("Event", "event", { value: "test", required: true }),
        field("Data", "data", { rows: 5, placeholder: "{}" }, "textarea"),
      ],
      "Publish…",
      (values) => openAction(action(values)),
    ),
  ];
}

export const CONTENTS = new Map(Object.entries({ history, members, test }));
