// A live trace. The page polls, and the gateways end a trace that nobody asks for.

import { offerCopy } from "../actions.js";
import { filters, href, parameters } from "../address.js";
import { dim, foreign, h, title } from "../dom.js";
import { amount, length } from "../format.js";
import { channelLink, connectionLink, recordTable, userLinks } from "../record.js";
import { mayReadContent, needsContent, unanswered } from "../replies.js";
import { Refused, json, redraw } from "../server.js";

const POLL_MS = 500;
/** Most events that the page keeps of messages, and of all other kinds. So messages do not push out a refusal. */
const KEPT_MAX = 200;
const FILTERS = { "": "All", messages: "Messages", others: "Everything else" };

/**
 * @typedef {object} Trace
 * @property {Query} target
 * @property {boolean} isRunning
 * @property {RecordedEvent[]} events newest first
 * @property {number} leftOut by the gateways
 * @property {number} dropped by this page
 * @property {Set<string>} notes
 * @property {TracePage} [latest]
 * @property {string} [error]
 */

/** @type {Trace | undefined} */
let current;

const wanted = () => parameters("app", "user", "connection", "channel", "all");
const isMessage = (/** @type {RecordedEvent} */ event) => ["publication", "delivery"].includes(event.kind);

/** @param {Query} target */
export const traceLink = (target, text = "Trace live") => h("a.button", { href: href(["trace"], target) }, text);

addEventListener("hashchange", () => {
  const [screen] = location.hash.split("?");
  if (screen !== "#trace" || href([], wanted()) !== href([], current?.target)) current = undefined;
});

function start() {
  current = { target: wanted(), isRunning: true, events: [], leftOut: 0, dropped: 0, notes: new Set() };
  void poll(current);
  return current;
}

/** @param {Trace} trace */
async function poll(trace) {
  if (trace !== current || !trace.isRunning) return;
  const query = new URLSearchParams({ ...trace.target, ...(trace.latest && { cursor: trace.latest.cursor }) });
  const page = await json(`/admin/trace?${query}`).catch((error) => error);
  if (!trace.isRunning) return;
  if (page instanceof Error) [trace.error, trace.isRunning] = [page.message, !(page instanceof Refused)];
  else append(trace, page);
  redraw();
  setTimeout(poll, POLL_MS, trace);
}

/** @param {Trace} trace @param {TracePage} page */
function append(trace, page) {
  const all = [...page.events.toReversed(), ...trace.events].sort((a, b) => b.at - a.at);
  const kept = [0, 0];
  trace.events = all.filter((event) => kept[Number(isMessage(event))]++ < KEPT_MAX);
  trace.dropped += all.length - trace.events.length;
  trace.leftOut += page.left_out;
  for (const note of page.notes) trace.notes.add(note);
  [trace.latest, trace.error, trace.isRunning] = [page, undefined, !page.ended];
}

/** @param {Query} target */
function subject({ app, user, connection, channel }) {
  if (user) return ["user ", userLinks({ app, users: [user] })];
  if (connection) return ["connection ", connectionLink(connection)];
  return channel ? channelLink(app, channel) : "everything";
}

/** @param {Trace} trace */
function progress({ isRunning, latest, error }) {
  if (error) return h("span.bad", {}, foreign(error), isRunning && ". The page keeps trying.");
  if (!isRunning) return h("b", {}, latest?.ended ? "The trace has reached its time limit." : "Stopped.");
  return latest ? [h("b", {}, "Live"), dim(`, newest first. Ends in ${length(latest.ends_in_s)}.`)] : dim("Starting…");
}

/** @type {View} */
export function trace() {
  const heading = title("Trace of ", subject(wanted()));
  if (wanted().user && !mayReadContent()) return [heading, needsContent("The trace of a user")];
  const shown = current ?? start();
  const { only = "" } = parameters("only");
  const events = shown.events.filter((event) => !only || isMessage(event) === (only === "messages"));
  const toggle = () => {
    if (shown.isRunning) shown.isRunning = false;
    else start();
    redraw();
  };
  const copy = () =>
    offerCopy(
      events
        .toReversed()
        .map((event) => JSON.stringify(event))
        .join("\n"),
    );
  return [
    h(
      "div.top",
      {},
      heading,
      h("button", { onclick: copy, disabled: !events.length }, "Copy as text"),
      h("button", { onclick: toggle }, shown.isRunning ? "Stop" : "Start again"),
    ),
    h(
      "div",
      {},
      h("p", {}, progress(shown)),
      unanswered(shown.latest?.unanswered),
      shown.leftOut > 0 && h("p.wait", {}, `Left out, over the rate of a trace: ${amount(shown.leftOut, "event")}.`),
      shown.dropped > 0 && h("p.dim", {}, `This page has dropped ${amount(shown.dropped, "older event")}.`),
      [...shown.notes].map((note) => h("p.dim", {}, foreign(note))),
      !mayReadContent() && h("p.dim", {}, "Users and data need a token with the scope content:read."),
    ),
    filters("trace", FILTERS, shown.target),
    events.length ? recordTable("Trace", events) : h("p.dim", {}, "Nothing so far."),
  ];
}
