// What happened, and one incident step by step.

import { offerCopy } from "../actions.js";
import { filters, link, place } from "../address.js";
import { bar } from "../charts.js";
import { dim, foreign, h, title } from "../dom.js";
import { time } from "../format.js";

const seconds = (/** @type {number} */ ms) => `${(ms / 1_000).toFixed(ms < 10_000 ? 2 : 0)} s`;

/** @param {Incident[]} incidents @param {Incident} [chosen] */
export function eventList(incidents, chosen) {
  const item = (/** @type {Incident} */ it) =>
    h(
      it === chosen ? "li.chosen" : "li",
      {},
      h("time.dim", {}, time(it.at)),
      h("span", {}, link(["events", it.id], foreign(it.text)), " ", dim(it.more)),
    );
  return incidents.length ? h("ol.events", {}, incidents.map(item)) : h("p.dim", {}, "Nothing so far.");
}

/** @type {View} */
export function events(state, [id]) {
  const only = place().query.get("only");
  const listed = state.events.filter((incident) => !only || incident.kind === only);
  const chosen = id
    ? state.events.find((incident) => incident.id === id)
    : (listed.find((it) => it.kind === "failure") ?? listed[0]);
  const missing = id
    ? `${state.seen_by} does not have this event. Each node keeps its own list.`
    : "Failures, moves of shards and actions of operators appear here.";
  return [
    h(
      "div.split",
      {},
      h("article", {}, chosen ? incident(state, chosen) : [title("Events"), h("p", {}, missing)]),
      h(
        "div.list",
        {},
        h("h2", {}, "All events"),
        filters("events", { "": "All", failure: "Failures", action: "Actions", change: "Changes" }),
        eventList(listed, chosen),
      ),
    ),
  ];
}

/** @param {State} state @param {Incident} it */
function incident(state, it) {
  const lines = it.steps.map((step) => `+${seconds(step.after_ms)}  ${step.text}`);
  const text = [
    `${new Date(it.at).toISOString()}  ${it.text} ${it.more}`,
    ...lines,
    `Recorded by ${state.seen_by}.`,
  ].join("\n");
  return [
    h(
      "div.top",
      {},
      title(foreign(it.text), " ", dim(time(it.at))),
      h("button", { onclick: () => offerCopy(text) }, "Copy as text"),
    ),
    h("p", {}, it.more),
    tracks(it),
    h(
      "div",
      {},
      h("h2", {}, "Step by step"),
      h(
        "ol.events.steps",
        {},
        it.steps.map((step) => h("li", {}, dim(`+${seconds(step.after_ms)}`), foreign(step.text))),
      ),
    ),
  ];
}

/** For how long shards were not served, and had one copy. @param {Incident} incident */
function tracks({ served_after_ms: served, protected_after_ms: safe }) {
  if (served === null) return null;
  const turn = served / Math.max(1, safe ?? 4 * served);
  return h(
    "div.tracks",
    {},
    h("p", {}, h("b", {}, seconds(served)), " until its shards had new owners"),
    bar("away", turn),
    h(
      "p",
      {},
      safe === null
        ? "Second copies are not complete yet"
        : [h("b", {}, seconds(safe - served)), " more until every shard had two copies"],
    ),
    bar("exposed", 1, turn),
  );
}
