// The page of a streamed answer: it loads the text so far, and subscribes from its position.
// The id of the answer is in the address, so a reload needs no code of its own.

import { resume } from "../sse-resume.js";

/** The pause after a gap, in which the backend gets a newer position. */
const RELOAD_MS = 1_000;
const STATES = {
  writing: "Writing…",
  reconnecting: "Connecting again…",
  done: "Done",
  failed: "The answer broke off.",
};

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {keyof STATES} state */
function showState(state, text = STATES[state]) {
  document.body.dataset.state = state;
  byId("state").textContent = text;
}

/** @param {unknown} error */
const fail = (error) => showState("failed", String(error));

/**
 * @param {string} path
 * @param {RequestInit} [options]
 */
async function fromBackend(path, options) {
  const response = await fetch(path, options);
  if (!response.ok) throw new Error(await response.text());
  return response.text();
}

/** @param {string} path The path of an answer at the backend. */
async function follow(path) {
  /** @type {import("./server.mjs").Answer} */
  const answer = JSON.parse(await fromBackend(path));
  byId("asked").textContent = answer.question;
  byId("answer").textContent = answer.text;
  showState(answer.state);
  if (answer.state !== "writing") return;

  const token = () => fromBackend(`${path}/token`);
  const stream = resume(`${answer.stream}&last_event_id=${answer.position}`, { token });
  /** @type {(name: string, handler: (data: string) => void) => void} */
  const on = (name, handler) => stream.addEventListener(name, (event) => handler(/** @type {MessageEvent} */ (event).data));
  on("word", (data) => byId("answer").append(JSON.parse(data)));
  on("state", (data) => {
    stream.close();
    showState(JSON.parse(data));
  });
  on("gap", () => {
    stream.close();
    setTimeout(() => follow(path).catch(fail), RELOAD_MS);
  });
  on("open", () => showState("writing"));
  on("error", () => showState("reconnecting"));
  on("refused", fail);
}

byId("ask").addEventListener("submit", (event) => {
  event.preventDefault();
  const body = /** @type {HTMLInputElement} */ (byId("question")).value;
  fromBackend("answers", { method: "POST", body }).then((id) => location.assign(`?answer=${id}`), fail);
});

const id = new URLSearchParams(location.search).get("answer");
if (id) follow(`answers/${encodeURIComponent(id)}`).catch(fail);
