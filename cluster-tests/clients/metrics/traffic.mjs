// Clients and backends of apps: each action in each protocol, and the ledger after it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { http, signed } from "../access/wire.mjs";
import { balanced, clients, count, message, open, received, restart } from "./ledger.mjs";
import { Page, agree, near, seconds } from "./pages.mjs";
import { APIS, PROTOCOLS, TWO_WAY, answered, main, small } from "./protocols.mjs";

let numbers = 0;
export const fresh = (prefix) => `${prefix}${++numbers}`;
export const publish = (channel, padding) => APIS.Pusher({ channels: [channel], data: message(padding) });
const receives = (client, messages) => client.wire.when(`${messages} messages`, () => received(client) >= messages);
const LARGE = "x".repeat(6000);

/** One test for each entry of a table. Its clients leave, and the ledger must agree before and after that. */
function each(table, title, act) {
  for (const [name, entry] of Object.entries(table)) {
    test(`${title}: ${name}`, async () => {
      const first = clients.length;
      await act(entry, name);
      await balanced();
      for (const client of clients.slice(first).filter((one) => open().includes(one))) client.close();
      // A WebSocket has its place until the close is complete.
      await Promise.all(clients.slice(first).map(({ wire }) => wire.when("the end", () => wire.isClosed)));
      await balanced();
    });
  }
}

each(PROTOCOLS, "clients at all workers share channels", async (connect) => {
  const [shared, user, all] = [fresh("news"), fresh("user"), []];
  for (const at of ["g1", "g1", "g1", "g1", "g1", "g2", "g2"]) all.push(await connect({ at, user, channels: [shared, fresh("private-own")] }));
  await balanced();
  await publish(shared);
  await Promise.all(all.map((client) => receives(client, 1)));
  await all[0].unsubscribe?.(shared);
  all[1].vanish();
});

each(PROTOCOLS, "a subscription is refused", async (connect) => {
  const client = await connect({ user: "ann", channels: ["closed.door"] });
  assert.equal(client.channels.size, 0);
});

each(PROTOCOLS, "a client is refused", async (connect, name) => {
  assert.equal((await connect({ user: "ann", secret: "guessed" })).result, "refused");
  // A Pusher client connects with only a key.
  if (name !== "Pusher") count("auth_failures_total");
});

each(PROTOCOLS, "no app has the key", async (connect) => {
  assert.equal((await connect({ app: { key: "unknown" }, user: "ann" })).result, "refused");
});

each(PROTOCOLS, "an app has no more room, and the gateway has", async (connect) => {
  assert.equal((await connect({ app: small, user: "ann" })).result, "ok");
  assert.equal((await connect({ app: small, user: "bob" })).result, "rate_limited");
  count("rate_limit_triggered_total", "connections");
});

test("a full gateway refuses clients", async () => {
  const room = (await Page.read()).sum("dunlin_connections_max", { process: "g2" });
  for (let place = 0; place < room; place++) assert.equal((await PROTOCOLS.Pusher({ at: "g2", user: "ann" })).result, "ok");
  for (const connect of Object.values(PROTOCOLS)) {
    assert.equal((await connect({ at: "g2", user: "bob" })).result, "overload");
    count("rate_limit_triggered_total", "connections");
  }
  await balanced();
  for (const client of open()) client.close();
  await balanced();
});

each(PROTOCOLS, "clients resume", async (connect) => {
  const channel = fresh("news");
  const { position: cursor } = await publish(channel);
  let latest;
  for (let missed = 0; missed < 20; missed++) ({ position: latest } = await publish(channel));
  const resume = (options) => connect({ user: "ann", channels: [channel], ...options });
  await receives(await resume({ cursor, missed: true }), 20);
  assert.equal((await resume({ cursor: latest })).isRecovered, true);
  assert.equal((await resume({ cursor: "0000000000000001-1" })).isRecovered, false);
  count("gaps_announced_total", "epoch");
});

each({ Pusher: "cache-news", "event streams": "cache-news", Centrifuge: "latest.news" }, "a subscriber gets the latest message", async (prefix, name) => {
  const channel = fresh(prefix);
  await publish(channel);
  await receives(await PROTOCOLS[name]({ user: "ann", channels: [channel] }), 1);
});

each({ Pusher: "presence-room", Centrifuge: "room." }, "joins and leaves are no messages", async (prefix, name) => {
  const [channels, members] = [[fresh(prefix)], []];
  await agree((page) => ({ members: [page.by("dunlin_presence_members", []), {}] }));
  for (const user of ["ann", "bob", "eve"]) members.push(await PROTOCOLS[name]({ user, channels }));
  await members[0].wire.when("the last member", () => members[0].wire.text.includes("eve"));
  await agree((page) => ({ members: [page.by("dunlin_presence_members", ["app"]), { main: members.length }] }));
  await publish(channels[0]);
  await Promise.all(members.map((member) => receives(member, 1)));
});

each(PROTOCOLS, "the backend ends a user's connections", async (connect) => {
  const user = fresh("user");
  const client = await connect({ user, channels: ["lobby"] });
  answered(await signed(main, `/apps/main/users/${user}/terminate_connections`, "{}"));
  await client.isEnded("terminated");
});

each({ Pusher: TWO_WAY.Pusher, Centrifuge: TWO_WAY.Centrifuge }, "a client sends no JSON", async (connect, name) => {
  const client = await connect({ user: "ann" });
  await client.wire.write("{");
  count("websocket_errors_total", "malformed");
  if (name === "Centrifuge") await client.isEnded("protocol_error");
});

each(TWO_WAY, "a client publishes", async (connect) => {
  const channels = [fresh("private-chat")];
  const reader = await PROTOCOLS["event streams"]({ user: "bob", channels });
  const writer = await connect({ user: "ann", channels });
  assert.equal(await writer.publish(channels[0], message()), "ok");
  assert.equal(await writer.publish("closed.door", message()), "refused");
  assert.equal(await writer.publish(channels[0], message(LARGE)), "refused");
  count("rate_limit_triggered_total", "message_size");
  let accepted = 1;
  while ((await writer.publish(channels[0], message())) === "ok") assert.ok(++accepted < 1000, "there is a limit");
  count("rate_limit_triggered_total", "client_events");
  await receives(reader, accepted);
});

each({ Pusher: TWO_WAY.Pusher, Centrifuge: TWO_WAY.Centrifuge }, "a client publishes and leaves at once", async (connect, name) => {
  const channels = [fresh("private-chat")];
  const reader = await PROTOCOLS["event streams"]({ user: "bob", channels });
  for (let round = 1; round <= 10; round++) {
    const [writer, channel, data] = [await connect({ user: "ann", channels }), channels[0], message()];
    await writer.wire.write(JSON.stringify(name === "Pusher" ? { event: "client-said", channel, data } : { id: 2, publish: { channel, data } }));
    writer.close();
    await receives(reader, round);
    count("publishes_total", "client ok");
  }
});

test("the backend ends a subscription, and a client has the position of another server", async () => {
  const [user, channel] = [fresh("user"), fresh("news")];
  const client = await TWO_WAY.Centrifuge({ user, channels: [channel], cursor: "abcd-1" });
  assert.equal(client.isRecovered, false);
  answered(await http(`/app/${main.key}/api/unsubscribe`, { body: JSON.stringify({ user, channel }), headers: { "x-api-key": main.apiKey } }));
  await client.wire.next("the push", ({ push }) => push?.unsubscribe);
  client.unsubscribed(channel, "server");
  await balanced();
  client.close();
});

each(APIS, "a backend publishes", async (send) => {
  const channels = [fresh("news"), fresh("news")];
  const [one, reader] = [channels.slice(0, 1), await PROTOCOLS.Pusher({ user: "ann", channels })];
  const repeated = { channels: one, data: message(), key: fresh("key") };
  for (const [request, result, ...counted] of [
    [{ channels: one, data: message() }, "ok"],
    [{ channels, data: message() }, "ok"],
    [{ batch: channels.map((channel) => [channel, message()]) }, "ok"],
    [repeated, "ok"],
    [repeated, "ok", "idempotent_repeats_total"],
    [{ channels: [""], data: message() }, "refused"],
    [{ channels: one, data: message(LARGE) }, "refused", "rate_limit_triggered_total", "message_size"],
    [{ channels: one, data: message(LARGE.repeat(400)) }, "refused", "rate_limit_triggered_total", "message_size"],
    [{ batch: channels.map((channel) => [channel, message(LARGE)]) }, "refused", "rate_limit_triggered_total", "message_size"],
    [{ channels: one, data: message(), isForged: true }, "refused", "auth_failures_total"],
  ]) {
    assert.equal((await send(request)).result, result, JSON.stringify(request).slice(0, 200));
    if (counted.length > 0) count(...counted);
    await balanced();
  }
  await receives(reader, 6);
  for (let sent = 0; (await send({ app: small, channels: one, data: message() })).result !== "rate_limited"; sent++) assert.ok(sent < 1000, "there is a limit");
  count("rate_limit_triggered_total", "publish");
});

test("a key that is used again for other data is no failure", async () => {
  const send = () => APIS.Pusher({ channels: ["lobby"], data: message(), key: "reused" });
  assert.deepEqual([(await send()).result, (await send()).result], ["ok", "refused"]);
  await balanced();
});

test("connections last as long as their clients say", async () => {
  const page = await Page.read();
  near("seconds of all connections", page.sum("dunlin_connection_duration_seconds_sum"), clients.reduce((sum, { lasted = 0 }) => sum + lasted, 0));
});

test("owners count what is published, and its way to the clients", async () => {
  const [channel, ROUNDS] = [fresh("news"), 50];
  const began = await agree((page) => ({ "channels of earlier steps": [page.sum("dunlin_shard_interest"), 0] }));
  const [readers, connecting] = [[], seconds()];
  // Workers take turns, so the one worker of g2 has two of them, and each of g1 at most one.
  for (const at of ["g1", "g1", "g1", "g2", "g2"]) readers.push(await PROTOCOLS["event streams"]({ at, user: "ann", channels: [channel] }));
  const [handshakes, sweeps] = [seconds() - connecting, 4 * ROUNDS];
  const before = await agree((page) => ({ handshakes: [page.sum("dunlin_handshake_duration_seconds_count"), readers.length] }), began);
  assert.ok(before.sum("dunlin_handshake_duration_seconds_sum") < handshakes);
  let [bytes, waited] = [0, 0];
  const copies = {};
  for (let round = 1; round <= ROUNDS; round++) {
    const [data, sentAt] = [message("x".repeat(4000)), seconds()];
    const answer = await APIS.Pusher({ channels: [channel], data });
    await Promise.all(readers.map((reader) => receives(reader, round)));
    [bytes, waited, copies[answer.copies]] = [bytes + JSON.stringify(data).length, waited + seconds() - sentAt, (copies[answer.copies] ?? 0) + 1];
  }
  const counts = {
    dunlin_shard_publications_total: ROUNDS,
    dunlin_shard_bytes_total: bytes,
    dunlin_shard_fanout_messages_total: 2 * ROUNDS,
    dunlin_shard_copies_total: 2 * ROUNDS,
    dunlin_shard_deliveries_total: readers.length * ROUNDS,
    dunlin_fanout_recipients_sum: readers.length * ROUNDS,
    dunlin_fanout_duration_seconds_count: sweeps,
    dunlin_fanout_batches_total: sweeps,
    dunlin_e2e_latency_seconds_count: sweeps,
    dunlin_shard_e2e_latency_seconds_count: sweeps,
    dunlin_shard_fanout_seconds_count: sweeps,
    // No other client is connected, so each sweep reaches all clients of its worker.
    dunlin_fanout_share_ratio_sum: sweeps,
    dunlin_shard_fanout_share_ratio_sum: sweeps,
  };
  const page = await agree((since) => ({
    ...Object.fromEntries(Object.entries(counts).map(([name, counted]) => [name, [since.sum(name), counted]])),
    acks: [since.by("dunlin_acks_total", ["copies"]), copies],
    "batches sent": [since.sum("dunlin_bus_messages_published_total", { kind: "batch" }), 2 * ROUNDS],
    "batches received": [since.sum("dunlin_bus_messages_received_total", { kind: "batch" }), 2 * ROUNDS],
    "history at owner and standby": [since.sum("dunlin_memory_used_bytes", { kind: "history" }) >= 2 * bytes, true],
  }), before);
  near("bytes of history", page.sum("dunlin_memory_used_bytes", { kind: "history" }), 2 * bytes);
  for (const name of ["fanout_duration", "shard_fanout", "e2e_latency", "shard_e2e_latency"]) {
    const mean = page.mean(`dunlin_${name}_seconds`);
    assert.ok(mean > 0 && mean < waited / ROUNDS, `${name}: ${mean} s of ${waited / ROUNDS}`);
  }
  for (const reader of readers) reader.close();
  await balanced();
});

test("a client stops reading", async () => {
  const [channel, before] = [fresh("news"), await Page.read()];
  const client = await PROTOCOLS.Pusher({ user: "ann", channels: [channel] });
  client.wire.socket.pause();
  let sent = 0;
  const send = async (messages) => {
    for (let more = 0; more < messages; more++) assert.ok((await publish(channel, "x".repeat(4000))) && ++sent < 5000, "its socket is full");
    // The gauge is set once a second.
    await sleep(1100);
    return (await Page.read()).sum("dunlin_outbox_bytes");
  };
  let waiting = 0;
  while (waiting === 0) waiting = await send(10);
  near("bytes that wait for a slow client", (await send(4)) - waiting, 4 * 4000);
  await send(20);
  client.wire.socket.resume();
  await client.isEnded("slow_consumer");
  assert.ok(received(client) < sent);
  await agree((page) => ({ slow: [page.by("dunlin_slow_consumers_total", ["action"]), { disconnected: 1 }], waiting: [page.sum("dunlin_outbox_bytes"), 0] }), before);
  // Messages that were queued count as sent.
  await restart();
});
