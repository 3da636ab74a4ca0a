// What is wrong, is it over, may I go on.

import { link } from "../address.js";
import { trend } from "../charts.js";
import { dim, h, title } from "../dom.js";
import { count, delay } from "../format.js";
import { nodeMap, shardsOf } from "../map.js";
import { channelTable } from "./channels.js";
import { eventList } from "./events.js";

/** @type {View} */
export function overview(state) {
  /** For each question: the screen that explains it, and its evidence. @type {Record<string, [string, Figure, typeof count, string]>} */
  const about = {
    served: ["shards", state.published_per_s, count, "published a second"],
    restart: ["nodes", state.one_copy, count, "shards with one copy"],
    missed: ["events", state.clients, count, state.clients.now === 1 ? "client connected" : "clients connected"],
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
        h("p.why", {}, answer.why),
        trend(figure.trend.concat(figure.now ?? [])),
        h("p", {}, format(figure.now), " ", dim(unit)),
      );
    });
  return [
    title(state.findings.headline),
    h("div.answers", {}, answers),
    nodeMap(state, shardsOf(state)),
    h(
      "div.two",
      {},
      h("div", {}, h("h2", {}, "Hot channels"), channelTable(state, { most: 8 })),
      h("div", {}, h("h2", {}, "What happened"), eventList(state.events.slice(0, 6))),
    ),
  ];
}
