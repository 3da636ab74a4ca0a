// Did a user get a message: the question, the answer in one sentence, and its evidence.

import { link, parameters } from "../address.js";
import { dim, facts, foreign, h, section, title } from "../dom.js";
import { appField, field, form, go } from "../form.js";
import { time, words } from "../format.js";
import { channelLink, connectionLink, connectionTable, recordTable, userLinks } from "../record.js";
import { mayReadContent, needsContent, reply } from "../replies.js";
import { ONCE, details } from "../server.js";
import { traceLink } from "./trace.js";

/** The words and the class of each verdict. @type {Record<string, string[]>} */
const VERDICTS = {
  never_published: ["Never published", "wait"],
  not_connected: ["Not connected", "wait"],
  not_subscribed: ["Not subscribed", "wait"],
  refused: ["Refused", "bad"],
  cut_off: ["Cut off", "bad"],
  written: ["Written to the socket", "good"],
  unknown: ["Not known", "unknown"],
};
/** A time of day that is further ahead than this means yesterday. Clocks differ a little. */
const AHEAD_MS_MAX = 600_000;

/** @param {Date} date */
const dayOf = (date) => date.toLocaleDateString("en-CA");

/**
 * Reads a time in the viewer's zone. Any other text counts as a position, which the server checks.
 * @returns {Query}
 */
export function moment(text = "") {
  if (["", "last"].includes(text.trim())) return {};
  const [, day, hour, rest] = /^(?:(\d{4}-\d\d-\d\d)[ T])?(\d\d?)(:\d\d.*)$/.exec(text.trim()) ?? [];
  const date = new Date(hour ? `${day ?? dayOf(new Date())}T${hour.padStart(2, "0")}${rest}` : NaN);
  if (Number.isNaN(date.getTime())) return { position: text.trim() };
  if (!day && date.getTime() > Date.now() + AHEAD_MS_MAX) date.setDate(date.getDate() - 1);
  return { at: String(date.getTime()) };
}

/** @param {State} state @param {Query} known @param {{ isFixed?: boolean }} options `isFixed`: the screen names the client */
export function question(state, known, { isFixed } = {}) {
  const date = new Date(Number(known.at));
  const value = known.at ? `${dayOf(date)} ${date.toLocaleTimeString("en-GB")}` : known.position;
  const [label, name] = known.connection ? ["Connection", "connection"] : ["User", "user"];
  return form(
    [
      !isFixed && [appField(state, known.app), field(label, name, { value: known[name], required: true })],
      field("Channel", "channel", { value: known.channel, required: true }),
      field("Time or offset", "when", { value, placeholder: "last, 14:05 or 17" }),
    ],
    "Explain",
    ({ when, ...values }) => go(["explain"], { ...(isFixed && known), ...values, ...moment(when) }),
  );
}

/** @type {View} */
export function explain(state) {
  const query = parameters("app", "user", "connection", "channel", "position", "at");
  const { app, user, connection, channel } = query;
  const client = connection
    ? ["connection ", connectionLink(connection)]
    : user && ["user ", userLinks({ app, users: [user] })];
  const heading = title("Did ", client ?? "a user", " get the message?");
  if (!connection && !mayReadContent()) return [heading, needsContent("A question about a user")];
  return [
    h("div.top", {}, heading, client && app && traceLink(connection ? { connection } : { app, user })),
    question(state, query),
    client &&
      channel &&
      reply(details(state, `/admin/explain?${new URLSearchParams(query)}`, ONCE), (/** @type {Explanation} */ found) =>
        answer(found, query),
      ),
  ];
}

/** @param {Explanation} explanation @param {Query} query */
function answer(explanation, query) {
  const { verdict, sentence, publication, connections, events, unidentified, next } = explanation;
  const { notes = [], similar = [], others = [] } = explanation;
  const { app, channel, user } = query;
  const [name, look] = VERDICTS[verdict] ?? [words(verdict), "unknown"];
  // The sentence begins with the verdict, which is the heading here.
  const [opening, rest] = sentence.split(/: (.*)/s);
  const isPartly = opening.startsWith("Written to");
  const reason = rest.split(/(\([^()]*\))/).map((text, i) => (i % 2 ? dim(foreign(text)) : foreign(text)));
  const links = [
    unidentified && link(["connections", unidentified], "Open that connection"),
    ...similar.map((other) => link(["explain"], ["Ask about ", foreign(other)], { ...query, channel: other })),
  ];
  return [
    h(
      "div.verdict",
      { role: "status" },
      h(`h2.say.${isPartly ? "wait" : look}`, {}, `${isPartly ? opening : name}:`),
      h("p", {}, reason),
    ),
    notes.map((note) => h("p.wait.narrow", {}, foreign(note))),
    next && h("p.next.narrow", {}, h("b", {}, "Next: "), foreign(next)),
    links.some(Boolean) && h("p.filters", {}, links),
    facts([
      ["Channel", channelLink(app, channel)],
      ["Event", publication?.event && foreign(publication.event)],
      ["Published", publication?.at && time(publication.at)],
      ["Position", publication?.position],
    ]),
    h(
      "p",
      {},
      dim("Another message? "),
      link(["channels", app, channel, "history"], "Choose it from the history", user ? { user } : undefined),
    ),
    events.length > 0 && section("Evidence", recordTable("Evidence", events)),
    connections.length > 0 && section("Open connections", connectionTable(connections)),
    others.length > 0 && section("Of other clients, or of backends", recordTable("Other refusals", others)),
  ];
}
