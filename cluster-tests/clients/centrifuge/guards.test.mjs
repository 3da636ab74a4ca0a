// Input and settings with which a client could get another's messages, or harm the server.

import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../wait.mjs";
import { Bare, Client, FORMS, api, backend, code, far, main, numbers, open, post, publish, range, sign, unique } from "./support.mjs";

const inOpen = { app: open };
const admin = async (path) => (await fetch(process.env.DUNLIN_ADMIN + path)).text();

test("a length that ends inside a character of a text frame causes no panic", async (t) => {
  const token = Buffer.from(await sign({ sub: "42" }));
  const field = (tag, bytes) => Buffer.concat([Buffer.of(tag, bytes.length), bytes]);
  const connect = Buffer.concat([Buffer.of(8, 1), field(0x22, field(0x0a, token))]);
  const client = await new Bare(t, { protocols: "centrifuge-protobuf" }).send(Buffer.concat([Buffer.of(connect.length), connect]));
  client.socket.send("\x0a\x08\x02\x3a\x06\x0a\x01a\x12\x01é");
  assert.equal(await client.code(), 3501);
  assert.match(await admin("/metrics"), /dunlin_errors_total\{kind="panic"\S* 0\n/);
});

test("a command with two requests is refused, and a subscription that waits gives no right", async (t) => {
  const channel = unique("$room:");
  await api("publish", { channel, data: "confidential" });
  const requests = { history: { channel, limit: 9 }, publish: { channel, data: 1 }, presence_stats: { channel } };
  for (const [name, request] of Object.entries(requests)) {
    for (const other of [{ presence: { channel: "room:lobby" } }, { sub_refresh: { channel: "room:lobby", token: "x" } }, { ping: {} }, {}]) {
      const client = await (await new Bare(t).connect()).send({ id: 2, subscribe: { channel, token: "no token" } }, { id: 3, [name]: request, ...other });
      const outcome = Object.keys(other).length ? await client.code() : (await client.reply(3)).error.code;
      assert.equal(outcome, Object.keys(other).length ? 3501 : 103);
      assert.doesNotMatch(JSON.stringify(client.items), /confidential/);
    }
  }
});

test("a personal channel is closed to others, whatever its namespace allows", async (t) => {
  const part = unique("u");
  for (const user of [`${part}1`, `live.com#${part}`, `cn=ann,${part}`, `f:9b:${part}`]) {
    const [owner, channel] = [new Client(t, { ...inOpen, user }), `#${user}`];
    assert.equal((await owner.nth("subscribed")).channel, channel);
    await publish(channel, [1], {}, inOpen);
    await owner.upTo(1);
    assert.deepEqual(numbers(await owner.sdk.history(channel, { limit: 9 })), [1]);
    for (const other of [new Client(t, { ...inOpen, user: part }), new Client(t, { ...inOpen, user: null })]) {
      assert.equal(await other.attempt(channel), 103);
      const asked = [other.sdk.history(channel, { limit: 9 }), other.sdk.presence(channel), other.sdk.publish(channel, {})];
      assert.deepEqual(await Promise.all(asked.map(code)), [103, 103, 103]);
    }
    const wishing = await new Bare(t, { path: `${open.path}/connection/websocket` }).send({ id: 1, connect: { subs: { [channel]: {} } } });
    assert.equal((await wishing.reply(1)).connect.subs, undefined);
    const invited = new Client(t, { ...inOpen, user: part });
    assert.equal(await invited.attempt(channel, { token: await sign({ sub: part, channel }, open) }), 0);
  }
});

test("the id of a personal channel is no list of users", async (t) => {
  const [user, other] = [unique("u"), unique("u")];
  assert.equal(await new Client(t, { user: other }).attempt(`user:#${user},${other}`), 103);
  assert.equal(await new Client(t, { user: other }).attempt(`user:dialog#${user},${other}`), 0);
});

test("a user whose id fits into no name connects without a personal channel", async (t) => {
  for (const user of ["jürgen", "server-to-user-42"]) {
    const client = new Client(t, { ...inOpen, user });
    await client.subscribe(unique());
    assert.deepEqual(client.all("subscribed"), []);
  }
  await eventually("the record", async () => (await admin("/metrics")).match(/dunlin_channel_subscribes_total\{\S*"refused"\S* [1-9]/));
});

test("a $ channel hides its history like the channel without the $", async (t) => {
  const client = new Client(t, inOpen);
  for (const [channel, expected] of [[unique("support:"), 103], [unique("$support:"), 103], [unique("$news:"), 0]]) {
    const { epoch } = await publish(channel, [1], {}, inOpen);
    const subscription = await client.subscribe(channel, { token: await sign({ sub: client.user, channel }, open), since: { epoch, offset: 0 }, recoverable: true });
    assert.equal(await code(subscription.sdk.history({ limit: 9 })), expected);
    assert.equal((await subscription.nth("subscribed")).recovered, expected === 0);
  }
});

test("the answers of proxies count with capitals too", async (t) => {
  const channel = unique("$chat:Room");
  await backend(t, (path, { data }) => {
    if (data === "no") return { Result: null, Error: { Code: 403, Message: "no" } };
    if (data === "end") return { DISCONNECT: { Code: 4500, Reason: "end" } };
    return { Result: path === "connect" ? { User: "Ann", Subs: { [channel]: { Data: { Hello: 1 } } } } : { Data: { From: path } } };
  });
  const client = new Client(t, { user: null });
  await client.nth("subscribed", 2);
  assert.deepEqual(client.all("subscribed").map((it) => [it.channel, it.data]).sort(), [[channel, { Hello: 1 }], ["user:#Ann", undefined]]);
  assert.equal(await client.attempt(unique("asked:"), { data: "no" }), 403);
  const asked = await client.subscribe(unique("asked:"));
  assert.deepEqual(await Promise.all([asked.sdk.publish("no"), client.sdk.rpc("m", "no")].map(code)), [403, 403]);
  await asked.sdk.publish("yes");
  assert.deepEqual((await asked.nth("publication")).data, { From: "publish" });
  client.open(unique("asked:"), { data: "end" });
  assert.equal((await client.nth("disconnected")).code, 4500);
  assert.equal((await new Client(t, { user: null, data: "no" }).nth("disconnected")).code, 403);
});

test("the server API reads capitals, and leaves data and tags alone", async (t) => {
  const [channel, client] = [unique("chat:A"), new Client(t, { at: far })];
  const chat = await client.subscribe(channel);
  const request = (n) => ({ Channel: channel, Data: { n, Title: "A" }, Tags: { Lang: "De" } });
  const older = (command) => fetch(`${far.origin}/api`, { method: "POST", body: JSON.stringify(command), headers: { "x-api-key": main.apiKey } });
  const { offset, epoch } = await api("publish", request(1));
  await older({ Method: "Publish", Params: request(2) });
  assert.ok((await (await post("batch", { Commands: [{ Publish: request(3) }] })).json()).replies[0].publish);
  assert.deepEqual(await chat.upTo(3), [1, 2, 3]);
  for (const { data, tags } of chat.all("publication")) assert.deepEqual([data.Title, tags], ["A", { Lang: "De" }]);
  assert.deepEqual(numbers(await api("history", { Channel: channel, Limit: 9, Since: { Offset: offset, Epoch: epoch } })), [2, 3]);
  await older({ method: "disconnect", params: { user: client.user, Disconnect: { Code: 4000, Reason: "again" }, ClientWhitelist: null } });
  assert.equal((await client.nth("connecting", 2)).code, 4000);
});

test("the list of the busiest channels names no user and no session", async (t) => {
  const client = new Client(t, { transport: "http_stream" });
  await client.nth("connected");
  const listed = await eventually("a session among the busiest", async () => {
    await Promise.all([api("refresh", { user: client.user }), ...range(1, 5).map(() => code(client.sdk.presence("chat:none")))]);
    const { channels } = JSON.parse(await admin("/admin/inspect/busiest"));
    const names = channels.map(({ channel }) => channel).filter((name) => name.startsWith("#server"));
    return names.length > 1 && names;
  }, { ms: 40_000, intervalMs: 200 });
  assert.deepEqual([...new Set(listed)], ["#server-to-user-"]);
});

for (const form of FORMS) {
  test(`empty values reach the SDK over ${JSON.stringify(form)}`, async (t) => {
    const [channel, client] = [unique(), new Client(t, { ...inOpen, ...form, emulationEndpoint: `${far.origin}${open.path}/emulation` })];
    assert.equal((await client.nth("subscribed")).channel, `#${client.user}`);
    const { publications, offset, epoch } = await client.sdk.history(channel, { limit: 9 });
    assert.deepEqual([publications, Number(offset), typeof epoch], [[], 0, "string"]);
    assert.deepEqual(await client.sdk.presence(channel), { clients: {} });
    assert.deepEqual(await client.sdk.presenceStats(channel), { numClients: 0, numUsers: 0 });
    await new Client(t, { ...inOpen, user: null }).subscribe(channel);
    assert.deepEqual(Object.values((await client.sdk.presence(channel)).clients).map(({ user }) => user), [""]);
    await api("publish", { channel: `#${client.user}`, data: 1, tags: { empty: "" } }, inOpen);
    assert.deepEqual((await client.nth("publication")).tags, { empty: "" });
  });
}
