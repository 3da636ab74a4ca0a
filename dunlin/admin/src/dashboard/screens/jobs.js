// Webhook deliveries that wait or have failed. An endpoint is one line; its jobs are a click away.

import { jobActions } from "../actions.js";
import { href, link, place } from "../address.js";
import { dim, facts, foreign, h, title } from "../dom.js";
import { count, time } from "../format.js";
import { details, session } from "../server.js";
import { table } from "../table.js";

/**
 * @typedef {{ status: number | null, text: string } | null} LastAnswer
 * @typedef {{ app: string, name: string, waiting: number, failed: number, unreachable: boolean, response: LastAnswer }} Endpoint
 * @typedef {object} Job
 * @property {string} id @property {string} state @property {string} app @property {string} endpoint
 * @property {string} event @property {string} channel @property {number} age_ms @property {number} attempts
 * @property {number | null} next_attempt_ms @property {LastAnswer} response @property {string | null} body
 */

const STATES = { "": "All", waiting: "Waiting", retrying: "Retrying", failed: "Failed for good" };

/** @param {LastAnswer} answer */
const brief = (answer) => answer && (answer.status ? `Status ${answer.status}` : foreign(answer.text));
/** @param {Job} job */
const next = (job) => job.next_attempt_ms !== null && `in ${count(job.next_attempt_ms / 1_000)} s`;

/** @type {View} */
export function jobs(state, [id]) {
  if (session.mode === "gateway")
    return [title("Jobs"), h("p", {}, "Nodes send the webhooks. Open the dashboard of a node.")];
  const chosen = [...place().query].filter(
    ([key, value]) => value && ["state", "app", "endpoint", "channel"].includes(key),
  );
  const filter = id ? { id } : Object.fromEntries(chosen);
  /** @type {{ value?: { found: number, jobs: Job[], endpoints: Endpoint[], silent: string[] }, error?: string }} */
  const { value, error } = details(state, `/admin/jobs?${new URLSearchParams(filter)}`);
  const top = [
    h("div.top", {}, id ? title("Job ", foreign(id)) : title("Jobs"), Boolean(value?.found) && jobActions(filter)),
    error && h("p.bad", {}, error),
    value?.silent.map((node) => h("p.bad", {}, `${node} does not answer, so its jobs are missing.`)),
  ];
  if (!value) return top;
  if (id) return [top, value.jobs[0] ? one(state, value.jobs[0]) : h("p", {}, "This job was delivered or deleted.")];
  if (value.endpoints.length === 0) return [top, h("p", {}, "No app has webhooks.")];
  const states = Object.entries(STATES).map(([name, text]) =>
    h(
      "a",
      {
        href: href(["jobs"], { ...filter, state: name }),
        "aria-current": name === (place().query.get("state") ?? "") && "true",
      },
      text,
    ),
  );
  const endpoint = place().query.get("endpoint");
  return [
    top,
    h("p.filters", {}, states),
    table(
      "Endpoints",
      value.endpoints.filter((it) => !endpoint || it.name === endpoint),
      [
        ["Endpoint", (it) => h("a", { href: href(["jobs"], { app: it.app, endpoint: it.name }) }, foreign(it.name))],
        ["~App", (it) => it.app],
        [
          "State",
          (it) => (it.response ? h("span.bad", {}, it.unreachable ? "Unreachable" : brief(it.response)) : "Well"),
        ],
        ["#Waiting", (it) => count(it.waiting)],
        ["#Failed", (it) => count(it.failed)],
      ],
    ),
    chosen.length > 0 &&
      h(
        "h2",
        {},
        `Jobs found: ${count(value.found)}`,
        value.found > value.jobs.length && dim(` (the oldest ${value.jobs.length})`),
      ),
    chosen.length > 0 &&
      value.found > 0 &&
      table("Jobs", value.jobs, [
        ["Job", (job) => link(["jobs", job.id])],
        ["State", (job) => job.state],
        ["~Event", (job) => job.event],
        ["Channel", (job) => foreign(job.channel)],
        ["~Since", (job) => time(state.at - job.age_ms)],
        ["#~Attempts", (job) => count(job.attempts)],
        ["~Next attempt", next],
        ["~Last answer", (job) => brief(job.response)],
      ]),
  ];
}

/** @param {State} state @param {Job} job */
const one = (state, job) =>
  facts([
    ["State", job.state],
    ["Endpoint", foreign(job.endpoint)],
    ["Event", job.event],
    ["Channel", link(["channels", job.app, job.channel], foreign(job.channel))],
    ["Since", time(state.at - job.age_ms)],
    ["Attempts", count(job.attempts)],
    ["Next attempt", next(job)],
    ["Last answer", job.response && [brief(job.response), " ", job.response.status && foreign(job.response.text)]],
    ["Body", job.body ? foreign(job.body) : dim("This needs a token with the scope content:read.")],
  ]);
