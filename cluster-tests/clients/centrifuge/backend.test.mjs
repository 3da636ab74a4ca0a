// The server API, and the proxies to the backend.

import assert from "node:assert/strict";
import { test } from "node:test";
import { CentClient } from "cent.js";
import { eventually } from "../wait.mjs";
import { Bare, Client, api, backend, code, far, inSeconds, main, numbers, ofDunlin, post, publish, range, shared, status, unique } from "./support.mjs";

const cent = new CentClient({ url: `${far.origin}/api`, apiKey: main.apiKey });

test("cent.js publishes and asks", async (t) => {
  const [channel, other] = [unique("room:"), unique("chat:")];
  const client = new Client(t);
  const room = await client.subscribe(channel);
  await client.subscribe(other);
  const first = await cent.publish({ channel, data: { n: 1 } });
  const { responses } = await cent.broadcast({ channels: [channel, "nowhere:1", other], data: { n: 2 } });
  assert.deepEqual(responses.map(({ result, error }) => result?.offset ?? error.code), [first.offset + 1, 102, 1]);
  const [, stats] = await cent.pipeline([{ method: "publish", params: { channel, data: { n: 3 } } }, { method: "presence_stats", params: { channel } }]);
  assert.deepEqual(stats, { num_clients: 1, num_users: 1 });
  assert.deepEqual(await room.upTo(3), [1, 2, 3]);
  assert.deepEqual(numbers(await cent.getHistory({ channel, limit: -1, since: first })), [2, 3]);
  assert.deepEqual(await cent.getPresence({ channel: unique("room:") }), { presence: {} });
  await eventually("the channel", async () => (await cent.getChannels({ pattern: `${other}*` })).channels[other]?.num_clients === 1);
  assert.ok((await cent.getInfo()).nodes[0].uid);
  await cent.removeHistory({ channel });
  assert.deepEqual(numbers(await cent.getHistory({ channel, limit: -1 })), []);
});

test("requests need the key, and errors have their codes", async () => {
  const url = `${far.origin}/api/info`;
  const asks = [[url, {}], [url, { "x-api-key": "wrong" }], [url, { authorization: "apikey api-key" }], [`${url}?api_key=api-key`, {}]];
  const answers = await Promise.all(asks.map(([to, headers]) => fetch(to, { method: "POST", body: "{}", headers })));
  assert.deepEqual(answers.map((answer) => answer.status), [401, 401, 200, 200]);
  for (const body of ["", "{", '{"channel":1,"data":1}']) assert.equal((await post("publish", body)).status, 400, body);
  assert.equal((await post("nothing", {})).status, 404);
  const refused = [["publish", { channel: "nowhere:1", data: 1 }, 102, 404], ["publish", { channel: "chat:1" }, 107, 400], ["presence", { channel: "chat:1" }, 108, 400], ["history", { channel: "chat:1", since: { offset: 1, epoch: "x" } }, 112, 416]];
  for (const [method, body, expected, asStatus] of refused) {
    assert.equal((await (await post(method, body)).json()).error.code, expected);
    const answer = await post(method, body, { headers: { "x-centrifugo-error-mode": "transport" } });
    assert.deepEqual([answer.status, (await answer.json()).code], [asStatus, expected]);
  }
});

test("keys, versions and skip_history decide what is published and kept", async (t) => {
  const channel = unique("chat:");
  const chat = await new Client(t).subscribe(channel);
  const send = (n, options) => api("publish", { channel, data: { n }, ...options });
  assert.deepEqual(await send(1, { idempotency_key: "one key" }), await send(2, { idempotency_key: "one key" }));
  assert.deepEqual(await send(3, { version: 7 }), await send(4, { version: 7 }));
  await send(5, { version: 1, version_epoch: "next" });
  assert.deepEqual(await send(6, { skip_history: true }), {});
  await send(7);
  assert.deepEqual(await chat.upTo(7), [1, 3, 5, 6, 7]);
  assert.deepEqual(numbers(await api("history", { channel, limit: -1 })), [1, 3, 5, 7]);
});

test("a broadcast has no limit of channels", async () => {
  const { responses } = await api("broadcast", { channels: range(1, 1_200).map(() => unique("chat:")), data: {} });
  assert.equal(responses.filter(({ result }) => result?.offset === 1).length, 1_200);
});

test("the methods for users reach their connections at all gateways", async (t) => {
  const [user, channel] = [unique("u"), unique("$chat:")];
  const both = [new Client(t, { user }), new Client(t, { user, at: far, transport: "sse" })];
  const [phone, desk] = await Promise.all(both.map(async (client) => (await client.nth("connected")).client));
  await cent.subscribe({ user, channel, data: { hello: 1 } });
  for (const client of both) assert.deepEqual((await client.nth("subscribed", 2)).data, { hello: 1 });
  await publish(channel, [1]);
  for (const client of both) await client.upTo(1);
  await cent.unsubscribe({ user, channel, client: phone });
  assert.equal((await both[0].nth("unsubscribed")).channel, channel);
  await cent.disconnect({ user, whitelist: [desk], disconnect: { code: 4501, reason: "banned" } });
  assert.deepEqual(await both[0].nth("disconnected"), { event: "disconnected", code: 4501, reason: "banned" });
  await publish(channel, [2]);
  assert.deepEqual(await both[1].upTo(2), [1, 2]);

  const bare = await new Bare(t).connect({ sub: user });
  await cent.refresh({ user, expire_at: inSeconds(100) });
  assert.equal((await bare.first("the refresh", ({ push }) => push?.refresh)).push.refresh.expires, true);
  await cent.refresh({ user, expired: true });
  assert.equal(await bare.code(), 3005);
});

test("the connect proxy admits or refuses, and rpc knows the connection", async (t) => {
  const channel = unique("$chat:");
  const refusals = { status: 403, error: { error: { code: 1000, message: "no" } }, end: { disconnect: { code: 4500, reason: "no" } }, broken: 500 };
  const requests = await backend(t, (path, { data, user, meta, method }) => {
    if (path === "rpc") return { result: { data: { data, user, meta, method } } };
    return refusals[data] ?? { result: { user: "42", data: { hello: 1 }, meta: { plan: "free" }, channels: [channel] } };
  });
  const client = await new Bare(t, { headers: { cookie: "id=7", "x-other": "1" } }).send({ id: 1, connect: { name: "app", headers: { "X-Device": "phone", cookie: "id=1" } } });
  const { connect } = await client.reply(1);
  assert.deepEqual([connect.data, Object.keys(connect.subs).sort()], [{ hello: 1 }, [channel, "user:#42"]]);
  const [{ body, headers }] = requests.items;
  assert.deepEqual(body, { client: connect.client, transport: "websocket", protocol: "json", encoding: "json", name: "app" });
  assert.deepEqual([headers.cookie, headers["x-device"], headers["x-from"], headers["x-other"]], ["id=7", "phone", "server", undefined]);
  await client.send({ id: 2, rpc: { method: "sum", data: [1] } }, { id: 3, rpc: { method: "other:sum", data: 1 } });
  assert.deepEqual((await client.reply(2)).rpc.data, { data: [1], user: "42", meta: { plan: "free" }, method: "sum" });
  assert.equal((await client.reply(3)).error.code, 104);

  for (const [data, expected] of [["status", 4503], ["error", 1000], ["end", 4500]]) assert.equal((await new Client(t, { user: null, data }).nth("disconnected")).code, expected);
  const { error } = await new Client(t, { user: null, data: "broken" }).nth("error");
  assert.deepEqual([error.code, error.temporary], [100, true]);
});

test("proxies decide about subscriptions, their ends, and publications", async (t) => {
  let refreshes = 0;
  await backend(t, (path, { data }) => {
    if (data === "no") return { error: { code: 403, message: "no" } };
    if (path === "subscribe") return { result: { data: "welcome", expire_at: data === "short" ? inSeconds(3) : 0 } };
    if (path === "sub_refresh") return { result: ++refreshes === 1 ? { expire_at: inSeconds(2) } : { expired: true } };
    return { result: data.n === 1 ? {} : { data: { n: data.n * 10 } } };
  });
  const client = new Client(t);
  assert.equal(await client.attempt(unique("asked:"), { data: "no" }), 403);
  const asked = await client.subscribe(unique("asked:"));
  assert.equal((await asked.nth("subscribed")).data, "welcome");
  assert.deepEqual(await Promise.all([{ n: 1 }, "no", { n: 2 }].map((data) => code(asked.sdk.publish(data)))), [0, 403, 0]);
  assert.deepEqual(await asked.upTo(20), [1, 20]);
  const short = await client.subscribe(unique("asked:"), { data: "short" });
  assert.deepEqual([(await short.nth("subscribing", 2, 30_000)).code, refreshes], [2501, 2]);
  // Otherwise this request could reach the backend of the next test.
  await short.nth("subscribed", 2, 30_000);
});

ofDunlin("the refresh proxy extends a connection until it says that it has expired", async (t) => {
  const requests = await backend(t, () => ({ result: requests.items.length < 3 ? { user: "42", expire_at: inSeconds(3) } : { expired: true } }));
  const client = await new Bare(t, { path: "/app/extended-key/connection/websocket" }).send({ id: 1, connect: {} });
  assert.equal((await client.reply(1)).connect.expires, undefined);
  await requests.when("the first refresh", (items) => items[1]);
  assert.equal(await client.code(), 3005);
  assert.deepEqual(requests.items.map(({ path }) => path), ["connect", "refresh", "refresh"]);
});

ofDunlin("cookies go to the backend only from listed origins", async (t) => {
  const client = new Bare(t, { path: "/app/extended-key/connection/websocket", origin: "https://example.com", headers: { cookie: "id=7" } });
  await assert.rejects(client.opened, /403/);
});

ofDunlin("a backend that hangs gets few requests, delays no other client, and shows in the status", async (t) => {
  const requests = await backend(t, (_, { method }) => (method === "hang" ? new Promise(() => {}) : { result: { data: 1 } }));
  const [stuck, other] = [new Client(t, { app: shared, timeout: 30_000 }), new Client(t)];
  await Promise.all([stuck, other].map((client) => client.nth("connected")));
  const calls = range(1, 20).map(() => code(stuck.sdk.rpc("hang", {})));
  await requests.when("a request", (items) => items[0]);
  assert.equal((await other.sdk.rpc("quick", {})).data, 1);
  await stuck.subscribe(unique());
  assert.deepEqual(new Set(await Promise.all(calls)), new Set([100, 111]));
  // One was under way, and the others waited for it in vain.
  assert.ok(requests.items.filter(({ body }) => body.method === "hang").length <= 2);
  await eventually("the condition", async () => /shared\/narrow/.test(await status()), { intervalMs: 500 });
});

ofDunlin("what Dunlin refuses has its reason", async (t) => {
  const error = async (...request) => (await (await post(...request)).json()).error;
  assert.match((await error("disconnect", { user: "" })).message, /every gateway/);
  assert.match((await error("publish", { channel: "a", data: "x".repeat(5_000) }, { app: shared })).message, /payload_bytes_max/);
  const client = await (await new Bare(t).connect()).send({ id: 2, subscribe: { channel: "chat:1", type: 1 } });
  assert.deepEqual((await client.reply(2)).error, { code: 108, message: "not available: Dunlin has no map or shared-poll subscriptions" });
  assert.equal((await new Client(t, { user: "x".repeat(129) }).nth("disconnected")).code, 107);
});
