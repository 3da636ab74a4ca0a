// Centrifuge clients beside those of the other protocols: shared channels, limits, webhooks, metrics.

import assert from "node:assert/strict";
import { test } from "node:test";
import { EventSource } from "eventsource";
import { figures } from "../rebalance.mjs";
import { Inbox, bound, pusherClient, subscribe } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { Bare, Client, api, backend, balancer, code, far, laravel, near, publish, range, shared as app, sign, unique, value } from "./support.mjs";

const metric = async (series) => (await figures([{ admin: process.env.DUNLIN_ADMIN }], series))[0];

function pusher(t) {
  const customHandler = ({ socketId, channelName }, done) =>
    done(null, laravel.authorizeChannel(socketId, channelName, channelName.startsWith("presence-") ? { user_id: "web", user_info: { on: "desk" } } : undefined));
  return pusherClient(t, { key: "shared-key", at: far, channelAuthorization: { customHandler } });
}

test("all protocols receive what all publish, in one order", async (t) => {
  const channel = unique("open.");
  const clients = [new Client(t, { app }), new Client(t, { app, at: far, isProtobuf: true })];
  const subscriptions = await Promise.all(clients.map((client) => client.subscribe(channel)));
  const [ofPusher, ofStream] = [new Inbox(), new Inbox()];
  (await subscribe(pusher(t).client, channel)).bind_global((event, { n }) => n && ofPusher.push([event, n]));
  const stream = new EventSource(`${near.origin}${app.path}/sse?channel=${channel}&envelope=true`);
  t.after(() => stream.close());
  stream.onmessage = ({ data }) => ofStream.push([JSON.parse(data).event, JSON.parse(JSON.parse(data).data).n]);
  await eventually("the stream", () => stream.readyState === stream.OPEN);

  await Promise.all([
    ...range(1, 20).map((n) => (n % 2 ? laravel.trigger(channel, "App\\Events\\Shipped", { n }) : api("publish", { channel, data: { n }, tags: n === 2 ? { event: "named" } : {} }, { app }))),
    ...clients.map((client, index) => client.sdk.publish(channel, client.raw({ n: 21 + index }))),
  ]);
  await publish(channel, [23], {}, { app });
  for (const inbox of [ofPusher, ofStream]) await inbox.first("the last", ([, n]) => n === 23);
  assert.deepEqual(ofStream.items, ofPusher.items);
  const events = new Map(ofPusher.items.map(([event, n]) => [n, event]));
  assert.deepEqual([events.size, ...[1, 2, 4, 22].map((n) => events.get(n))], [23, "App\\Events\\Shipped", "named", "message", "client-message"]);
  for (const subscription of subscriptions) {
    assert.deepEqual(await subscription.upTo(23), ofPusher.items.map(([, n]) => n));
    assert.equal(subscription.all("publication").find(({ data }) => value(data).n === 1).tags.event, "App\\Events\\Shipped");
  }
});

test("text and bytes reach each encoding, and close nobody", async (t) => {
  const channel = unique("open.");
  const [json, binary] = await Promise.all([false, true].map((isProtobuf) => new Client(t, { app, isProtobuf }).subscribe(channel)));
  const ofPusher = bound(await subscribe(pusher(t).client, channel), "message");
  await laravel.trigger(channel, "note", "plain text");
  await api("publish", { channel, b64data: "/wA=" }, { app });
  await Promise.all([json, binary].map((each) => each.nth("publication", 2)));
  assert.deepEqual(json.all("publication").map(({ data, tags }) => [data, tags]), [["plain text", { event: "note" }], ["/wA=", { encoding: "base64" }]]);
  assert.deepEqual(binary.all("publication").map(({ data }) => Buffer.from(data).toString("latin1")), ["plain text", "\xff\0"]);
  assert.equal(await ofPusher, "/wA=");
});

test("a presence- channel has the members and the client events of both protocols", async (t) => {
  const channel = unique("presence-");
  const room = await subscribe(pusher(t).client, channel);
  const [added, said, removed] = ["pusher:member_added", "client-message", "pusher:member_removed"].map((event) => bound(room, event, 30_000));
  const phone = new Client(t, { app, claims: { info: { on: "phone" } } });
  const subscription = await phone.subscribe(channel, { token: await sign({ sub: phone.user, channel }, app) });
  assert.deepEqual(await added, { id: phone.user, info: { on: "phone" } });
  assert.deepEqual(Object.values((await subscription.sdk.presence()).clients).map(({ connInfo }) => connInfo.on).sort(), ["desk", "phone"]);
  room.trigger("client-typing", { n: 1 });
  const { tags, info } = await subscription.nth("publication");
  assert.deepEqual([tags.event, info.user], ["client-typing", "web"]);
  await subscription.sdk.publish({ n: 2 });
  assert.deepEqual(await said, { n: 2 });
  await laravel.terminateUserConnections(phone.user);
  assert.equal((await phone.nth("disconnected")).code, 3503);
  assert.equal((await removed).id, phone.user);
});

test("a member that returns later than the history of a presence- channel reaches stays connected", async (t) => {
  const [channel, client] = [unique("presence-"), new Client(t, { app })];
  const room = await client.subscribe(channel, { joinLeave: true, token: await sign({ sub: client.user, channel }, app) });
  await client.away(async () => {
    await publish(channel, [1], {}, { app });
    await api("history_remove", { channel }, { app, at: near });
  });
  const again = await room.nth("subscribed", 2);
  assert.deepEqual([again.wasRecovering, again.recovered, client.all("connected").length], [true, false, 2]);
  await publish(channel, [2], {}, { app });
  assert.deepEqual(await room.upTo(2), [2]);
});

test("webhooks report the channel, its members and their publications", async (t) => {
  const [channel, requests] = [unique("open.hooked"), await backend(t, () => ({}))];
  const client = new Client(t, { app });
  await (await client.subscribe(channel)).sdk.publish({ n: 1 });
  client.sdk.disconnect();
  const events = () => requests.items.flatMap(({ body }) => body.events);
  await requests.when("the last webhook", () => events().some(({ name }) => name === "channel_vacated"), 30_000);
  assert.deepEqual(events().map(({ name }) => name).sort(), ["channel_occupied", "channel_vacated", "client_event", "member_added", "member_removed"]);
  const { data, user_id } = events().find(({ name }) => name === "client_event");
  assert.deepEqual([data, user_id], ['{"n":1}', client.user]);
});

test("the limits of an app apply, but not to the subscriptions that come with a connect", async (t) => {
  const client = new Client(t, { app, timeout: 30_000 });
  const all = range(1, 128).map(() => client.open(unique()));
  for (const subscription of all) await subscription.nth("subscribed");
  assert.deepEqual(all.flatMap((subscription) => subscription.all("error")).filter(({ error }) => error.code === 111), []);
  assert.deepEqual(new Set(await Promise.all(range(1, 40).map(() => code(all[0].sdk.publish({}))))), new Set([0, 111]));
  const path = "/app/extended-key/connection/websocket";
  await Promise.all([new Bare(t, { path }).opened, new Bare(t, { path }).opened]);
  assert.equal(await new Bare(t, { path }).code(), 3504);
});

test("publications are compressed, and metrics count these clients", async (t) => {
  const series = ['dunlin_compression_saved_bytes_total{direction="sent"', 'dunlin_deliveries_total{result="ok"', "dunlin_auth_failures_total", 'dunlin_messages_received_total{op="subscribe"'];
  for (const isProtobuf of [false, true]) {
    const [channel, before] = [unique("chat:"), await Promise.all(series.map(metric))];
    const chat = await new Client(t, { isProtobuf }).subscribe(channel);
    await new Client(t, { user: null, token: "invalid" }).nth("disconnected");
    await publish(channel, [1], { text: "word ".repeat(2_000) });
    assert.equal(value((await chat.nth("publication")).data).text.length, 10_000);
    for (const [index, name] of series.entries()) await eventually(name, async () => (await metric(name)) > before[index]);
    assert.ok((await metric('dunlin_connected_clients{app="app-id"')) > 0);
  }
});

test("a gateway that stops sends its clients on, and they recover", async (t) => {
  const channel = unique("chat:");
  const network = await balancer(t);
  network.targets = [near];
  const clients = ["websocket", "http_stream"].map((transport) => new Client(t, { transport, at: network.at }));
  const chats = await Promise.all(clients.map((client) => client.subscribe(channel)));
  network.targets = [];
  process.kill(Number(process.env.DUNLIN_PID), "SIGTERM");
  for (const client of clients) assert.equal((await client.nth("connecting", 2, 30_000)).code, 3001);
  await publish(channel, [1, 2]);
  network.targets = [far];
  for (const chat of chats) assert.deepEqual(await chat.upTo(2), [1, 2]);
});
