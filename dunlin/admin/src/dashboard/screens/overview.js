// What is wrong, is it over, may I go on.

import { link } from "../address.js";
import { MICROSECONDS, counted, trend } from "../charts.js";
import { dim, foreign, h, title } from "../dom.js";
import { count, delay, length } from "../format.js";
import { nodeMap, shardsOf } from "../map.js";
import { channelTable } from "./channels.js";
import { eventList } from "./events.js";
import { gatewaySummary } from "./processes.js";

/** Seconds between two values of a trend. */
const STEP_S = 10;
/** @type {Record<string, import("../charts.js").Scale>} */
const SCALES = {
  served: counted("/s"),
  restart: counted(" shard", " shards"),
  missed: counted(` in ${STEP_S} s`),
  slow: MICROSECONDS,
};
/** Lines of a condition that are shown until it is opened. */
const LINES = 3;
/** The conditions whose lines are all shown. @type {Set<string>} */
const opened = new Set();

/** The screen with the details of a condition, if there is one. @param {Problem} problem */
const screenOf = ({ name }) => (name.startsWith("webhook") && "jobs") || (name.startsWith("requests") && "gateways");

/** @param {Problem} problem */
function condition(problem) {
  const screen = screenOf(problem);
  const lines = opened.has(problem.name) ? problem.lines : problem.lines.slice(0, LINES);
  const look = { outage: "bad", loss: "bad" }[problem.impact] ?? "wait";
  return h(
    "li",
    {},
    h(
      "p",
      {},
      h(`b.${look}`, {}, screen ? link([screen], problem.summary) : problem.summary),
      dim(` for ${length(problem.lasted_s)}. `),
      problem.step,
    ),
    lines.map((line) => h("p.dim", {}, foreign(line))),
    lines.length < problem.lines.length && h("button", { onclick: () => opened.add(problem.name) }, "Show all"),
  );
}

/** It has the colour of a cluster that does not serve, and leads to the details. @param {State} state */
function headline({ findings }) {
  const problem = findings.conditions.find((found) => found.headline === findings.headline);
  const screen = problem && screenOf(problem);
  const text = h(`span.${findings.answers[0].state.replace("good", "")}`, {}, foreign(findings.headline));
  return title(screen ? link([screen], text) : text);
}

/** @type {View} */
export function overview(state) {
  /** For each question: the screen that explains it, and its evidence. @type {Record<string, [string, Figure, typeof count, string]>} */
  const about = {
    served: ["shards", state.published_per_s, count, "published a second"],
    restart: ["nodes", state.one_copy, count, "shards with one copy"],
    missed: ["events", state.missed, count, "gaps and cut-off clients in an hour"],
    slow: [
      Object.values(state.hot).some((row) => row.is_slow) ? "channels" : "gateways",
      state.delay_us,
      delay,
      "delay, p99",
    ],
  };
  const answers = state.findings.answers
    .filter((answer) => about[answer.question])
    .map((answer) => {
      const [screen, figure, format, unit] = about[answer.question];
      return h(
        "div",
        {},
        h("h2", {}, link([screen], answer.ask)),
        h(`p.say.${answer.state}`, {}, answer.say),
        h("p.why", {}, foreign(answer.why)),
        trend(
          SCALES[answer.question],
          STEP_S,
          figure === state.missed ? figure.trend : figure.trend.concat(figure.now ?? []),
        ),
        h("p", {}, format(figure.now), " ", dim(unit)),
      );
    });
  return [
    headline(state),
    h("div.answers", {}, answers),
    state.findings.conditions.length > 0 && h("ol.conditions", {}, state.findings.conditions.map(condition)),
    gatewaySummary(state),
    nodeMap(state, shardsOf(state)),
    h(
      "div.two",
      {},
      h("div", {}, h("h2", {}, "Hot channels"), channelTable(state, { most: 8 })),
      h("div", {}, h("h2", {}, "What happened"), eventList(state.events.slice(0, 6))),
    ),
  ];
}
