// What Rails does for a streaming server, and plain clients of one. The database has tests/protocols/mastodon/schema.sql.

import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";
import { after } from "node:test";
import Redis from "ioredis";
import pg from "pg";
import WebSocket from "ws";
import { Inbox, server, unless, within } from "./support.mjs";
import { eventually } from "./wait.mjs";

const { TEST_REDIS, TEST_DATABASE } = process.env;
export const test = unless(!TEST_REDIS && "TEST_REDIS and TEST_DATABASE are not set");
export const redis = new Redis(TEST_REDIS, { lazyConnect: true });
const pool = new pg.Pool({ connectionString: TEST_DATABASE });
after(() => (redis.disconnect(), pool.end()));
export const sql = (query) => pool.query(query);
export const API = "/api/v1/streaming";

let accounts = 100;

/** An account that no other test uses. The values are assignments in SQL. */
export async function user({ token, row, account } = {}) {
  const id = ++accounts;
  if (token) await sql(`UPDATE oauth_access_tokens SET ${token} WHERE token = 'bench-${id}'`);
  if (row) await sql(`UPDATE users SET ${row} WHERE account_id = ${id}`);
  if (account) await sql(`UPDATE accounts SET ${account} WHERE id = ${id}`);
  return { id, token: `bench-${id}`, tokenId: id + 200_000 };
}

export const until = (what, holds) => eventually(what, holds, { ms: 20_000, intervalMs: 5 });

export const listened = (timeline) => until(`a subscriber of ${timeline}`, async () => (await redis.pubsub("NUMSUB", `timeline:${timeline}`))[1] > 0);

/** Publishes as Rails does, which escapes angle brackets. */
export async function publish(timeline, event, payload) {
  await listened(timeline);
  await redis.publish(`timeline:${timeline}`, JSON.stringify({ event, payload, queued_at: 1 }).replaceAll("<", "\\u003c"));
}

export const status = (id, { author = 1, acct = "writer", ...more } = {}) => ({
  id, created_at: "2026-01-01T00:00:00.000Z", in_reply_to_id: null, sensitive: false, spoiler_text: "", visibility: "public", language: "en",
  uri: `https://social.example/statuses/${id}`, replies_count: 0, reblogs_count: 0, favourites_count: 0, edited_at: null, content: "<p>Héllo \u2028 “world”</p>", reblog: null,
  account: { id: `${author}`, username: "writer", acct, display_name: "", locked: false, bot: false, note: "<p></p>", followers_count: 3, emojis: [], fields: [] },
  media_attachments: [], mentions: [], tags: [], emojis: [], card: null, poll: null, ...more,
});

/** Resolves to the response as soon as its head has arrived. */
function begin(path, options) {
  const request = http.request(new URL(path, server), { agent: false, ...options }).end();
  const upgraded = once(request, "upgrade").then(([response, socket]) => (socket.destroy(), response));
  return within(path, Promise.race([once(request, "response").then(([response]) => response), upgraded]));
}

export async function request(path, options) {
  const response = await begin(path, options);
  const streams = response.statusCode === 101 || response.headers["content-type"]?.startsWith("text/event-stream");
  return { status: response.statusCode, headers: response.headers, body: streams ? void response.destroy() : await text(response) };
}

export async function metric(series) {
  const line = (await request("/metrics")).body.split("\n").find((it) => it.startsWith(`${series} `));
  return Number(line?.split(" ")[1]);
}

export async function eventStream(t, { token }, path) {
  const [response, pieces] = [await begin(`${API}/${path}`, { headers: { authorization: `Bearer ${token}` } }), new Inbox()];
  response.setEncoding("utf8").on("data", (piece) => pieces.push(piece));
  t.after(() => response.destroy());
  return { response, upTo: (end, ms) => pieces.when(end, (all) => all.join("").endsWith(end) && all.join(""), ms) };
}

export async function socket(t, { token }, query = "") {
  const [ws, frames] = [new WebSocket(new URL(`${API}/?${query}`, server), token), new Inbox()];
  ws.on("message", (data) => frames.push(`${data}`));
  const closed = new Promise((done) => ws.on("close", (code, reason) => done(`${code} ${reason}`.trim())));
  t.after(() => ws.terminate());
  await once(ws, "open");
  const next = async () => (await frames.when("a frame", ({ length }) => length), frames.items.shift());
  return {
    ws, frames, next,
    closed: () => within("the end", closed),
    send: (type, stream, more) => ws.send(JSON.stringify({ type, stream, ...more })),
    /** Success is silent, so this repeats an event until it arrives, and drops all frames up to a last one. */
    async receives(timeline) {
      await until(timeline, async () => (await publish(timeline, "probe", "1"), frames.items.some((it) => it.includes('"probe"'))));
      await this.rest(timeline);
      return this;
    },
    /** All events that were published until now. */
    async rest(timeline) {
      const [mark, events] = [`${Math.random()}`, []];
      await publish(timeline, "probe", mark);
      for (let frame; !(frame = await next()).includes(mark); ) events.push(frame);
      return events.filter((it) => !it.includes('"probe"'));
    },
  };
}
