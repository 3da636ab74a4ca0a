// The backend of a streamed answer. It publishes the words of a model, and stores the text with
// the position of its last word. A page that loads both and subscribes from there gets each word once.

import { createHmac, randomUUID } from "node:crypto";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { text as readText } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { generate } from "./model.mjs";

const {
  DUNLIN_URL = "http://127.0.0.1:6001",
  PUSHER_APP_ID = "app-id",
  PUSHER_APP_KEY = "app-key",
  PUSHER_APP_SECRET = "app-secret",
  PORT = "8080",
} = process.env;
const dunlin = new URL(DUNLIN_URL).origin;

const QUESTION_BYTES_MAX = 2_000;
const ANSWERS_MAX = 1_000;
const ANSWER_KEPT_MS = 3_600_000;
const TOKEN_VALID_S = 600;
/** How long a publish is repeated. The server remembers its key for two minutes. */
const REPEAT_MS = 60_000;

/**
 * @typedef {object} Answer
 * @property {string} question
 * @property {string} text Everything up to `position`.
 * @property {string} position
 * @property {"writing" | "done" | "failed"} state
 * @property {string} stream The URL of its event stream.
 */

/** @type {Map<string, Answer>} */
const answers = new Map();

/** @param {string} id */
const channelOf = (id) => `private-answer-${id}`;

/**
 * A JSON Web Token for the channel of one answer.
 *
 * @param {"publish" | "subscribe"} right
 * @param {string} id
 */
function token(right, id) {
  const claims = { [right]: [channelOf(id)], exp: Math.floor(Date.now() / 1_000) + TOKEN_VALID_S };
  const parts = [{ alg: "HS256", kid: PUSHER_APP_KEY }, claims];
  const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${createHmac("sha256", PUSHER_APP_SECRET).update(signed).digest("base64url")}`;
}

/**
 * Publishes an event once, also during a failover. Returns its position.
 *
 * @param {string} id
 * @param {"word" | "state"} name
 * @param {string} value
 */
async function publish(id, name, value, repeatMs = REPEAT_MS) {
  const request = {
    method: "POST",
    headers: { authorization: `Bearer ${token("publish", id)}`, "idempotency-key": randomUUID() },
    body: JSON.stringify({ channel: channelOf(id), name, data: JSON.stringify(value) }),
  };
  const deadline = Date.now() + repeatMs;
  for (;;) {
    const signal = AbortSignal.timeout(8_000);
    const response = await fetch(`${dunlin}/apps/${PUSHER_APP_ID}/events`, { ...request, signal }).catch(() => null);
    const body = await response?.text().catch(() => null);
    const position = response?.headers.get("dunlin-position");
    if (position) return position;
    const isFinal = response && response.status < 500 && response.status !== 429;
    if (isFinal || Date.now() >= deadline) throw new Error(`could not publish at ${dunlin}: ${body ?? "no answer"}`);
    await sleep(250);
  }
}

/**
 * Writes an answer to its end, whether or not a page reads it.
 *
 * @param {string} id
 * @param {Answer} answer
 */
async function write(id, answer) {
  try {
    for await (const word of generate(answer.question)) {
      // Position and text change together. In a database, this is one transaction.
      answer.position = await publish(id, "word", word);
      answer.text += word;
    }
    answer.state = "done";
  } catch (error) {
    console.error(error);
    answer.state = "failed";
  }
  await publish(id, "state", answer.state).catch(console.error);
  setTimeout(() => answers.delete(id), ANSWER_KEPT_MS);
}

/** @typedef {[status: number, body: string | Buffer, type?: string]} Reply */

/**
 * Begins an answer. The reply has its id.
 *
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<Reply>}
 */
async function ask(request) {
  const { origin, host, "content-length": length } = request.headers;
  if (origin && !origin.endsWith(`//${host}`)) return [403, "only the page of this example may ask"];
  const question = Number(length) <= QUESTION_BYTES_MAX && (await readText(request)).trim();
  if (!question) return [400, `a question has 1 to ${QUESTION_BYTES_MAX} bytes`];
  if (answers.size >= ANSWERS_MAX) return [503, "too many answers are stored; try again later"];
  const id = randomUUID();
  const position = await publish(id, "state", "writing", 0);
  const stream = `${dunlin}/app/${PUSHER_APP_KEY}/sse?channel=${channelOf(id)}`;
  /** @type {Answer} */
  const answer = { question, text: "", position, state: "writing", stream };
  answers.set(id, answer);
  write(id, answer);
  return [200, id];
}

const FILES = new Map([
  ["/", ["index.html", "text/html"]],
  ["/style.css", ["style.css", "text/css"]],
  ["/answer.js", ["answer.js", "text/javascript"]],
  ["/sse-resume.js", ["../sse-resume.js", "text/javascript"]],
]);

/**
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<Reply>}
 */
async function route(request) {
  const [path] = (request.url ?? "").split("?");
  if (request.method === "POST" && path === "/answers") return ask(request);
  const [file, type] = FILES.get(path) ?? [];
  if (file) return [200, await readFile(new URL(file, import.meta.url)), type];
  const [, id, wantsToken] = /^\/answers\/([\w-]+)(\/token)?$/.exec(path) ?? [];
  if (!answers.has(id)) return [404, "there is no such answer"];
  return wantsToken ? [200, token("subscribe", id)] : [200, JSON.stringify(answers.get(id)), "application/json"];
}

const server = createServer(async (request, response) => {
  const [status, body, type = "text/plain"] = await route(request).catch((error) => [502, error.message]);
  response.writeHead(status, {
    "content-type": `${type}; charset=utf-8`,
    "content-security-policy": `default-src 'self'; img-src data:; connect-src 'self' ${dunlin}`,
    "cache-control": "no-store",
    "x-content-type-options": "nosniff",
  });
  response.end(body);
});
server.listen(Number(PORT), "127.0.0.1", () => {
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  console.log(`The example runs at http://127.0.0.1:${port}`);
});
