// What do the apps do, what is wrong, may I go on.

import { link } from "../address.js";
import { MICROSECONDS, NUMBERS, trend } from "../charts.js";
import { dim, foreign, h, title } from "../dom.js";
import { count, delay, length } from "../format.js";
import { nodeMap, shardsOf } from "../map.js";
import { isCluster, session } from "../server.js";
import { eventList } from "./events.js";
import { hotChannels } from "./fanout.js";
import { gatewaySummary } from "./processes.js";

/** Seconds between two values of a trend. */
const STEP_S = 10;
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

/** @param {Figure} figure */
const untilNow = (figure) => figure.trend.concat(figure.now ?? []);

/** What the apps do. @param {State} state */
function traffic(state) {
  /** @type {[string, string, Figure, boolean?][]} */
  const figures = [
    ["Connections", "clients", state.clients],
    ["Publications a second", "channels", state.published_per_s],
    ["Deliveries a second", "channels", state.delivered_per_s],
    ["Delivery delay, p99", "gateways", state.delay_us, true],
  ];
  return h(
    "div.figures",
    {},
    figures.map(([name, screen, figure, isDelay]) =>
      h(
        "div",
        {},
        h("h2", {}, link([screen], name)),
        h("p.figure", {}, (isDelay ? delay : count)(figure.now)),
        trend(isDelay ? MICROSECONDS : NUMBERS, STEP_S, untilNow(figure)),
      ),
    ),
  );
}

/** The course of a trouble, if there was any. @param {Figure} figure @param {string} unit @param {Figure["trend"]} [course] */
const trouble = (figure, unit, course = figure.trend) =>
  Boolean(figure.now || figure.trend.some(Boolean)) && [
    trend(NUMBERS, STEP_S, course),
    h("p", {}, count(figure.now), " ", dim(unit)),
  ];

/** @param {State} state */
function answers(state) {
  /** For each question: the screen that explains it, and its evidence. @type {Record<string, [string, unknown?] | false>} */
  const about = {
    served: [isCluster() ? "shards" : "gateways"],
    restart: isCluster() && ["nodes", trouble(state.one_copy, "shards with one copy", untilNow(state.one_copy))],
    missed: [
      "events",
      [
        trouble(state.missed, "in the last hour, counting gaps and cut-off clients"),
        Boolean(state.missed.now) && h("p", {}, link(["errors"], "Which clients?")),
      ],
    ],
    slow: [Object.values(state.hot).some((row) => row.is_slow) ? "channels" : "gateways"],
  };
  const answer = (/** @type {Answer} */ { question, ask, state: look, say, why }) =>
    about[question] &&
    h(
      "div",
      {},
      h("h2", {}, link([about[question][0]], ask)),
      h(`p.say.${look}`, {}, say),
      h("p.why", {}, foreign(why)),
      about[question][1],
    );
  return h("div.answers", {}, state.findings.answers.map(answer));
}

/** For a server that has had no client yet. @param {State} state */
const firstStep = ({ clients, apps: [app] }) =>
  clients.now === 0 &&
  !clients.trend.some(Boolean) &&
  app &&
  session.mode !== "mastodon" &&
  h("p", {}, "No client is connected. ", link(["apps", app], ["How to connect to ", foreign(app)]));

/** @type {View} */
export const overview = (state) => [
  headline(state),
  traffic(state),
  firstStep(state),
  answers(state),
  state.findings.conditions.length > 0 && h("ol.conditions", {}, state.findings.conditions.map(condition)),
  h(
    "div.two",
    {},
    h("div", {}, h("h2", {}, link(["channels"], "Hot channels")), hotChannels(state, 5)),
    h("div", {}, h("h2", {}, "What happened"), eventList(state.events.slice(0, 5))),
  ),
  isCluster() && [gatewaySummary(state), nodeMap(state, shardsOf(state))],
];
