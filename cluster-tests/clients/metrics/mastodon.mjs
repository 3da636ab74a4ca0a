// Clients of Mastodon, beside what Redis and PostgreSQL count.

import assert from "node:assert/strict";
import { test } from "node:test";
import pg from "pg";
import { Wire } from "../access/wire.mjs";
import { API, listened, redis, sql, status, until, user } from "../mastodon.mjs";
import { Client, balanced, count, message, received, restart, tally } from "./ledger.mjs";
import { Page, agree } from "./pages.mjs";
import { urlOf } from "./protocols.mjs";

const TRANSPORTS = ["websocket", "eventsource"];

/** A client of the stream `hashtag` or `list`. */
async function follow(type, { token }, stream, name) {
  const [wire, query] = [new Wire(urlOf("m")), `access_token=${token}&${stream === "list" ? "list" : "tag"}=${name}`];
  if (type === "websocket") wire.websocket(`${API}?stream=${stream}&${query}`).socket.once("open", () => wire.push({ status: 200 }));
  else wire.stream(`${API}/${stream}?${query}`);
  const { status: code } = await wire.next("the head", (item) => item.status);
  return new Client(wire, type, "m").connected({ 200: "ok", 500: "failed" }[code] ?? "refused");
}

async function followTag(type, tag, account) {
  const client = await follow(type, account ?? (await user()), "hashtag", tag);
  client.subscribed(tag);
  await listened(`hashtag:${tag}`);
  await balanced();
  return client;
}

/** Resolves to the number of nodes that have received it. */
const send = (tag, text) => redis.publish(`timeline:hashtag:${tag}`, text);
/** Without the channels in which the nodes talk to each other. */
const timelines = async () => (await redis.pubsub("CHANNELS", "timeline:*")).filter((name) => !name.startsWith("timeline:dunlin:"));
const update = (payload) => JSON.stringify({ event: "update", payload });

/** The connections of the gateway, and those with a query, as PostgreSQL sees them. */
async function pool() {
  const { rows } = await sql("SELECT state FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name = 'gateway'");
  return [rows.length, rows.filter(({ state }) => state === "idle").length];
}

const poolAgrees = (waiting) =>
  agree(async (page) => ({
    pool: [["total", "idle"].map((kind) => page.sum(`pg_pool_${kind}_connections`)), await pool()],
    waiting: [page.sum("pg_pool_waiting_queries"), waiting],
  }));

test("statuses reach clients of Mastodon, until Redis ends its connections", async () => {
  const [before, all] = [await Page.read(), []];
  for (const type of [...TRANSPORTS, ...TRANSPORTS]) all.push(await followTag(type, "birds"));
  let heard = 0;
  for (let id = 1; id <= 10; id++) {
    heard += await send("birds", update(status(`${id}`, { content: message().mark })));
    await Promise.all(all.map((client) => client.wire.when("the status", () => received(client) === id)));
  }
  await poolAgrees(0);
  heard += (await send("birds", "{")) + (await send("birds", update({ id: "no author" })));
  await agree(async (page) => ({
    clients: [page.by("connected_clients", ["type"]), tally(all, ({ type }) => type)],
    streams: [page.by("connected_channels", ["channel"]), { hashtag: all.length, system: 2 * all.length }],
    sent: [page.by("messages_sent_total", ["type"]), tally(all, ({ type }) => type, received)],
    heard: [page.sum("redis_messages_received_total"), heard],
    listened: [page.sum("redis_subscriptions"), (await timelines()).length],
    dropped: [page.by("dunlin_redis_dropped_total", ["reason"]), { malformed: 1 }],
    withheld: [page.by("dunlin_mastodon_withheld_total", ["reason"]), { malformed: 1 }],
  }), before);
  await balanced();

  const channels = await timelines();
  await redis.client("KILL", "TYPE", "pubsub");
  await Promise.all(all.map((client) => client.isEnded("going_away")));
  await agree((page) => ({
    reloads: [page.sum("dunlin_mastodon_reloads_total"), all.length],
    gaps: [page.sum("dunlin_redis_gaps_total"), channels.length],
  }), before);
  // A client leaves at its first gap, so the gateway may not announce those of its other channels.
  await restart();
});

test("a stream is refused in both transports", async () => {
  for (const type of TRANSPORTS) {
    const client = await follow(type, await user(), "list", 999);
    client.subscribed("list", false);
    await balanced();
    if (client.result === "ok") client.close();
    assert.equal((await follow(type, { token: "guessed" }, "hashtag", "birds")).result, "refused");
    count("auth_failures_total");
    await balanced();
  }
});

test("queries wait for a locked table, and fail without it", async () => {
  const [client, before] = [await followTag("websocket", "birds"), await Page.read()];
  const locker = new pg.Client(process.env.TEST_DATABASE);
  await locker.connect();
  await locker.query("BEGIN; LOCK lists");
  // The pool has two connections.
  for (const list of ["1", "2"]) await client.wire.write(JSON.stringify({ type: "subscribe", stream: "list", list }));
  await until("two queries", async () => `${await pool()}` === "2,0");
  await agree((page) => ({ pool: [["total", "idle"].map((kind) => page.sum(`pg_pool_${kind}_connections`)), [2, 0]] }));
  await locker.query("ALTER TABLE lists RENAME TO lost; COMMIT");
  await locker.end();
  await client.wire.when("two refusals", (frames) => frames.filter(({ error }) => error).length === 2);
  count("channel_subscribes_total", "refused", 2);
  await sql("ALTER TABLE lost RENAME TO lists");
  await client.wire.write(JSON.stringify({ type: "subscribe", stream: "list", list: "4" }));
  await client.wire.when("one more refusal", (frames) => frames.filter(({ error }) => error).length === 3);
  client.subscribed("list", false);
  await agree((page) => ({ queries: [page.by("dunlin_mastodon_queries_total", ["result"]), { failed: 2, ok: 1 }] }), before);
  client.close();
  await balanced();
});

test("new clients wait for PostgreSQL, which then fails", async () => {
  const [locker, account] = [new pg.Client(process.env.TEST_DATABASE), await user()];
  await locker.connect();
  await locker.query("BEGIN; LOCK oauth_access_tokens");
  const connect = () => follow("eventsource", account, "hashtag", "birds");
  const first = connect();
  await until("the query", async () => (await sql("SELECT FROM pg_locks WHERE NOT granted")).rowCount > 0);
  const others = [connect(), connect(), connect()];
  await poolAgrees(others.length);
  await locker.query("ALTER TABLE oauth_access_tokens RENAME TO lost; COMMIT");
  for (const client of await Promise.all([first, ...others])) assert.equal(client.result, "failed");
  await locker.query("ALTER TABLE lost RENAME TO oauth_access_tokens");
  await locker.end();
  await balanced();
});

test("a token is revoked without a message", async () => {
  const [account, before] = [await user(), await Page.read()];
  const client = await followTag("websocket", "birds", account);
  await sql(`UPDATE oauth_access_tokens SET revoked_at = now() WHERE id = ${account.tokenId}`);
  await client.isEnded("terminated");
  await agree((page) => ({
    revoked: [page.sum("dunlin_mastodon_revoked_total"), 1],
    rechecks: [Object.keys(page.by("dunlin_mastodon_rechecks_total", ["result"])), ["ok"]],
  }), before);
  await balanced();
});
