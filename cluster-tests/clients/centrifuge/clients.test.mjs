// The SDK for JavaScript: transports, tokens, permissions, recovery and presence.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { eventually } from "../wait.mjs";
import { Bare, Client, FORMS, api, code, far, inSeconds, isDunlin, near, numbers, ofDunlin, publish, range, sign, unique, value } from "./support.mjs";

describe("the SDK", { concurrency: 4 }, () => {
  for (const form of FORMS) {
    test(`${form.transport} in ${form.isProtobuf ? "Protobuf" : "JSON"} publishes, reads, recovers and sees members`, async (t) => {
      const channel = unique("room:");
      const client = new Client(t, { ...form, claims: { info: { name: "Żaneta" } } });
      const room = await client.subscribe(channel, { joinLeave: true });
      const { client: id } = await client.nth("connected");
      assert.equal((await room.nth("join")).info.client, id);

      await api("publish", `{"channel":"${channel}","data":{\n"n":1,"text":"a\\nż🐦"},"tags":{"kind":"first"}}`);
      const first = await room.nth("publication");
      assert.deepEqual([value(first.data), { ...first.tags }], [{ n: 1, text: "a\nż🐦" }, { kind: "first" }]);
      await room.sdk.publish(client.raw({ n: 2 }));
      const { info } = await room.nth("publication", 2);
      assert.deepEqual([info.user, info.client, value(info.connInfo)], [client.user, id, { name: "Żaneta" }]);
      assert.deepEqual(numbers(await room.sdk.history({ limit: -1 })), [1, 2]);

      const other = new Client(t, { at: far });
      await other.subscribe(channel);
      assert.equal((await room.nth("join", 2)).info.user, other.user);
      const { clients } = await room.sdk.presence();
      assert.deepEqual(Object.values(clients).map(({ user }) => user).sort(), [client.user, other.user].sort());
      assert.deepEqual(await room.sdk.presenceStats(), { numClients: 2, numUsers: 2 });
      other.sdk.disconnect();
      assert.equal((await room.nth("leave")).info.user, other.user);

      await client.away(() => publish(channel, [3, 4]));
      assert.equal((await room.nth("subscribed", 2)).recovered, true);
      await publish(channel, [5]);
      assert.deepEqual(await room.upTo(5), range(1, 5));
    });

    test(`${form.transport} in ${form.isProtobuf ? "Protobuf" : "JSON"} refreshes tokens and answers pings`, async (t) => {
      const [channel, user] = [unique("$chat:"), unique("u")];
      const signed = { connection: 0, subscription: 0 };
      const tokens = (kind, claims) => () => sign({ sub: user, exp: inSeconds(++signed[kind] < 3 ? 3 : 600), ...claims });
      const client = new Client(t, { ...form, getToken: tokens("connection") });
      const chat = await client.subscribe(channel, { getToken: tokens("subscription", { channel }) });
      await eventually("the third tokens", () => signed.connection >= 3 && signed.subscription >= 3, { ms: 20_000 });
      await publish(channel, [1]);
      await chat.upTo(1);
      assert.deepEqual([client.all("connected").length, chat.all("subscribed").length], [1, 1]);
    });
  }

  test("connection tokens are checked", async (t) => {
    const end = async (token) => (await new Client(t, { user: null, token: await token }).nth("disconnected")).code;
    assert.equal(await end(sign({ sub: "1" }, { secret: "another secret" })), 3500);
    assert.equal(await end(sign({ sub: 1 })), 3500);
    assert.equal(await end(sign({ sub: "1", channel: "chat:1" })), 3500);
    assert.equal(await end("no token"), 3500);
    const renewed = new Client(t, { token: await sign({ sub: "1", exp: inSeconds(-10) }) });
    await renewed.nth("connected");
    assert.equal((await renewed.nth("error")).error.code, 109);
    for (const alg of ["HS384", "HS512"]) await new Client(t, { token: await sign({ sub: "1" }, undefined, { alg }), user: null }).nth("connected");
  });

  test("what is not refreshed ends", async (t) => {
    const [channel, sub] = [unique("$chat:"), unique("u")];
    const [expiring, staying] = [await new Bare(t).connect({ sub, exp: inSeconds(2) }), await new Bare(t).connect({ sub })];
    await staying.send({ id: 2, subscribe: { channel, token: await sign({ sub, channel, exp: inSeconds(2) }) } });
    assert.equal((await staying.reply(2)).subscribe.expires, true);
    assert.equal(await expiring.code(), 3005);
    assert.equal((await staying.first("the end", ({ push }) => push?.unsubscribe)).push.unsubscribe.code, 2501);
  });

  test("a refresh cannot change the user", async (t) => {
    const client = await new Bare(t).connect({ sub: unique("u"), exp: inSeconds(100) });
    await client.send({ id: 2, refresh: { token: await sign({ sub: "another", exp: inSeconds(100) }) } });
    assert.equal(await client.code(), 3500);
  });

  test("the namespace or a token allows a subscription", async (t) => {
    const [client, anonymous] = [new Client(t), new Client(t, { user: "" })];
    const token = (channel, sub = client.user, app) => sign({ sub, channel }, app);
    const expected = { "chat:1": 0, "$chat:1": 103, "nowhere:1": 102, bare: 103, "plain:ok": 0, "plain:NO": 107, "chat:ż": 107, [`user:talk#1,${client.user}`]: 0, "user:talk#1,2": 103, "user:talk": 103 };
    for (const [channel, result] of Object.entries(expected)) assert.equal(await client.attempt(channel), result, channel);
    assert.equal(await client.attempt("$chat:1", { token: await token("$chat:1") }), 0);
    assert.equal(await client.attempt("$chat:1", { token: await token("$chat:1", client.user, { secret: "another" }) }), 103);
    assert.equal(await client.attempt("$chat:1", { token: await sign({ sub: client.user }) }), 103);
    assert.deepEqual([await anonymous.attempt("chat:1"), await anonymous.attempt(unique("room:"))], [103, 0]);
    for (const [channel, sub] of [["$chat:2", "me"], ["$chat:1", "another"]]) {
      const thief = new Client(t, { user: "me" });
      thief.open("$chat:1", { token: await token(channel, sub) });
      assert.equal((await thief.nth("disconnected")).code, 3500);
    }
  });

  test("publishing, history and presence need their rights", async (t) => {
    const [client, channel] = [new Client(t), unique("chat:")];
    const codes = async (name) => [await code(client.sdk.publish(name, {})), await code(client.sdk.history(name)), await code(client.sdk.presence(name))];
    assert.deepEqual(await codes(channel), [103, 103, 108]);
    await client.subscribe(channel);
    assert.deepEqual(await codes(channel), [0, 0, 108]);
    assert.deepEqual(await codes("plain:a"), [103, 108, 108]);
    assert.deepEqual(await codes("short:a"), [103, 103, 103]);
  });

  test("the number of channels is limited, and a channel has one subscription", async (t) => {
    const client = await new Bare(t).connect({ sub: "" });
    for (const id of range(2, 10)) await (await client.send({ id, subscribe: { channel: `room:${id}` } })).reply(id);
    assert.deepEqual([(await client.reply(9)).error, (await client.reply(10)).error.code], [undefined, 106]);
    await client.send({ id: 11, unsubscribe: { channel: "room:3" } }, { id: 12, subscribe: { channel: "room:2" } });
    assert.deepEqual([await client.reply(11), (await client.reply(12)).error.code], [{ id: 11, unsubscribe: {} }, 105]);
  });

  test("commands in one message take effect in their order", async (t) => {
    const [channel, client] = [unique("room:"), new Bare(t)];
    const [subscribe, unsubscribe] = [{ subscribe: { channel } }, { unsubscribe: { channel } }];
    const commands = [{ connect: { token: await sign({ sub: "1" }) } }, subscribe, unsubscribe, subscribe, { publish: { channel, data: { n: 1 } } }];
    await client.send(...commands.map((command, index) => ({ id: index + 1, ...command })));
    for (const id of range(1, 5)) assert.equal((await client.reply(id)).error, undefined);
    await client.first("the publication", ({ push }) => push?.pub);
    assert.deepEqual(await api("presence_stats", { channel }), { num_clients: 1, num_users: 1 });
  });

  test("history is read in both directions", async (t) => {
    const channel = unique("chat:");
    const top = await publish(channel, range(1, 320));
    const { sdk } = await new Client(t).subscribe(channel);
    assert.deepEqual(await sdk.history({}), { publications: [], ...top });
    assert.deepEqual(numbers(await sdk.history({ limit: -1 })), range(1, 300));
    assert.deepEqual(numbers(await sdk.history({ limit: 2, reverse: true })), [320, 319]);
    const since = { epoch: top.epoch, offset: 5 };
    assert.deepEqual(numbers(await sdk.history({ limit: 2, since })), [6, 7]);
    assert.deepEqual(numbers(await sdk.history({ limit: 9, since, reverse: true })), [4, 3, 2, 1]);
    assert.deepEqual(numbers(await sdk.history({ limit: 1, since: { offset: 5, epoch: "" } })), [6]);
    assert.equal(await code(sdk.history({ limit: 1, since: { offset: 5, epoch: "other" } })), 112);
  });

  test("a client starts at a position of its own, and learns when that is lost", async (t) => {
    const [channel, client] = [unique("short:"), new Client(t)];
    const since = await publish(channel, [1]);
    await publish(channel, [2, 3]);
    const short = await client.subscribe(channel, { since });
    assert.deepEqual(await short.upTo(3), [2, 3]);
    await client.away(async () => {
      const neighbour = await new Client(t).subscribe(channel);
      await publish(channel, range(4, 7));
      await api("history_remove", { channel });
      await publish(channel, [8]);
      await neighbour.upTo(8);
    });
    const again = await short.nth("subscribed", 2);
    assert.deepEqual([again.wasRecovering, again.recovered], [true, false]);
    await publish(channel, [9]);
    assert.deepEqual(await short.upTo(9), [2, 3, 9]);
    const foreign = await new Client(t).subscribe(channel, { since: { offset: 8, epoch: "Xq" } });
    assert.equal((await foreign.nth("subscribed")).recovered, false);
    const strict = await new Bare(t).connect();
    await strict.send({ id: 2, subscribe: { channel, recover: true, flag: 2, ...since } });
    assert.equal((await strict.reply(2)).error.code, 112);
  });

  test("joins and leaves do not count against the history", async (t) => {
    const [channel, client] = [unique("short:"), new Client(t)];
    const short = await client.subscribe(channel);
    await client.away(async () => {
      await publish(channel, [1, 2]);
      const visitor = new Client(t, { at: far });
      for (const _ of range(1, 6)) await visitor.attempt(channel);
      await publish(channel, [3]);
    });
    assert.equal((await short.nth("subscribed", 2)).recovered, true);
    assert.deepEqual(await short.upTo(3), [1, 2, 3]);
    assert.deepEqual(numbers(await api("history", { channel, limit: -1 })), [1, 2, 3]);
  });

  for (const form of FORMS.slice(0, 3)) {
    ofDunlin(`recovery goes beyond 300 publications and one message, by ${JSON.stringify(form)}`, async (t) => {
      const [channel, client] = [unique("chat:"), new Client(t, form)];
      const chat = await client.subscribe(channel);
      await client.away(() => publish(channel, range(1, 400), { text: "x".repeat(4000) }));
      assert.equal((await chat.nth("subscribed", 2)).recovered, true);
      await publish(channel, [401]);
      assert.deepEqual(await chat.upTo(401), range(1, 401));
    });
  }

  test("cache mode recovers only the latest publication", async (t) => {
    const [channel, client] = [unique("latest:"), new Client(t)];
    const empty = await new Client(t).subscribe(channel, { since: {} });
    assert.equal((await empty.nth("subscribed")).recovered, false);
    await publish(channel, [1, 2]);
    const latest = await client.subscribe(channel, { since: {} });
    await latest.upTo(2);
    await client.away(() => publish(channel, [3, 4]));
    await latest.upTo(4);
    await client.away(() => {});
    assert.equal((await latest.nth("subscribed", 3)).recovered, true);
    await publish(channel, [5]);
    assert.deepEqual(await latest.upTo(5), [2, 4, 5]);
  });

  test("a channel without a history has no positions", async (t) => {
    const channel = unique("plain:");
    const plain = await new Client(t).subscribe(channel, { delta: "fossil" });
    assert.equal((await plain.nth("subscribed")).recoverable, false);
    assert.deepEqual(await publish(channel, [1]), {});
    const { data, offset } = await plain.nth("publication");
    assert.deepEqual([data, offset], [{ n: 1 }, undefined]);
  });

  test("tags filter live and recovered publications", async (t) => {
    const [channel, client] = [unique("chat:"), new Client(t)];
    const tagsFilter = { op: "and", nodes: [{ key: "price", cmp: "gte", val: "9.5" }, { op: "not", nodes: [{ key: "kind", cmp: "in", vals: ["test"] }] }] };
    const chat = await client.subscribe(channel, { tagsFilter });
    const send = async (first) => {
      for (const [index, tags] of [{ price: "9" }, { price: "10", kind: "test" }, {}, { price: "10" }].entries()) await api("publish", { channel, data: { n: first + index }, tags });
    };
    await send(1);
    await chat.upTo(4);
    await client.away(() => send(5));
    assert.deepEqual(await chat.upTo(8), [4, 8]);
    assert.equal(await client.attempt("plain:a", { tagsFilter }), 107);
    assert.equal(await client.attempt("chat:a", { tagsFilter: { key: "a", cmp: "like", val: "b" } }), 107);
  });

  test("each connection is a member with its own info", async (t) => {
    const [channel, user] = [unique("room:"), unique("u")];
    const watcher = await new Client(t).subscribe(channel, { joinLeave: true });
    const phone = new Client(t, { user, claims: { info: "phone" } });
    await phone.subscribe(channel, { token: await sign({ sub: user, channel, info: { role: "host" } }) });
    await new Client(t, { user, at: far, claims: { info: "desk" } }).subscribe(channel);
    await new Client(t, { user: "" }).subscribe(channel);
    assert.deepEqual(await api("presence_stats", { channel }), { num_clients: 4, num_users: 3 });
    const members = Object.values((await api("presence", { channel })).presence).filter((member) => member.user === user);
    assert.deepEqual(members.map((member) => [member.conn_info, member.chan_info]).sort(), [["desk", undefined], ["phone", { role: "host" }]]);
    await watcher.nth("join", 4);
    phone.sdk.disconnect();
    const { info } = await watcher.nth("leave");
    assert.deepEqual([info.user, info.connInfo, info.chanInfo], [user, "phone", { role: "host" }]);
  });

  test("the token and the personal channel subscribe a client, which recovers them", async (t) => {
    const [one, two] = [unique("$chat:"), unique("room:")];
    const client = new Client(t, { claims: { channels: ["chat:replaced"], subs: { [one]: {}, [two]: { data: { hello: 1 } } } } });
    await client.nth("subscribed", 3);
    const personal = `user:#${client.user}`;
    assert.deepEqual(client.all("subscribed").map(({ channel }) => channel).sort(), [one, two, personal]);
    assert.deepEqual(client.all("subscribed").find(({ channel }) => channel === two).data, { hello: 1 });
    await publish(personal, [1]);
    await client.upTo(1);
    await client.away(() => publish(one, [2, 3]));
    assert.deepEqual(await client.upTo(3), [1, 2, 3]);
    assert.equal((await new Client(t, { claims: { channels: ["nowhere:1"] } }).nth("disconnected")).code, 102);
  });

  test("unidirectional clients get pushes, and recover", async (t) => {
    const [channel, sub] = [unique("chat:"), unique("u")];
    const since = await publish(channel, [1]);
    await publish(channel, [2]);
    const connect = JSON.stringify({ token: await sign({ sub }), subs: { [channel]: { recover: true, ...since } } });
    const socket = await new Bare(t, { path: "/connection/uni_websocket", mute: true }).send(connect);
    const streams = await Promise.all([
      fetch(`${near.origin}/connection/uni_sse?${new URLSearchParams({ cf_connect: connect })}`),
      fetch(`${near.origin}/connection/uni_http_stream`, { method: "POST", body: connect }),
    ]);
    const texts = ["", ""];
    const ends = streams.map(async ({ body }, index) => {
      for await (const part of body) texts[index] += Buffer.from(part);
    });
    const all = () => [socket.items, ...texts.map((text) => [...text.matchAll(/^(?:data: )?(\{.+\})\n/gm)].map(([, json]) => JSON.parse(json)))];
    await eventually("the connects", () => all().every(([first]) => first));
    await publish(channel, [3]);
    await eventually("the publication", () => all().every((pushes) => pushes.some(({ pub }) => pub)));
    await api("disconnect", { user: sub });
    await Promise.all([...ends, socket.code()]);
    for (const pushes of all()) {
      assert.deepEqual(numbers(pushes[0].connect.subs[channel]), [2]);
      assert.deepEqual(pushes.filter(({ pub }) => pub).map((push) => [push.channel, push.pub.data]), [[channel, { n: 3 }]]);
      assert.equal(pushes.at(-1).disconnect.code, 3503);
    }
  });

  test("a client that breaks the protocol is closed, and harms no other", async (t) => {
    const channel = unique("chat:");
    const bystander = await new Client(t).subscribe(channel);
    const connect = { id: 1, connect: { token: await sign({ sub: "1" }) } };
    for (const first of ["", "no JSON", "[1]", '{"id":1,"connect":', { id: 1, subscribe: { channel } }, { id: "one", connect: {} }, Buffer.from([255, 254])]) {
      assert.equal(await (await new Bare(t).send(first)).code(), 3501, JSON.stringify(first));
    }
    const later = [[{ ...connect, id: 2 }, 3501], [{ id: 2, other: {} }, 3501], [{ id: 2, subscribe: {} }, 3501], [{}, 3501], [{ send: { data: 1 } }, 3508], ["x".repeat(isDunlin ? 600_000 : 70_000), 1009]];
    for (const [command, expected] of later) {
      assert.equal(await (await (await new Bare(t).connect()).send(command)).code(), expected, JSON.stringify(command).slice(0, 50));
    }
    const binary = await new Bare(t, { protocols: "centrifuge-protobuf" }).send(Buffer.from([9, 8, 1]));
    assert.deepEqual([binary.socket.protocol, await binary.code()], ["centrifuge-protobuf", 3501]);
    await publish(channel, [1]);
    await bystander.upTo(1);
  });

  test("silent clients are closed", async (t) => {
    const [stale, mute] = [new Bare(t), await new Bare(t, { mute: true }).connect()];
    assert.deepEqual([await stale.code(), await mute.code()], [3502, 3012]);
  });

  test("only pages of allowed origins connect", async (t) => {
    await assert.rejects(new Bare(t, { origin: "https://example.com" }).opened, /403/);
    const origin = "http://127.0.0.1:3000";
    await new Bare(t, { origin }).connect();
    for (const path of ["connection/http_stream", "emulation"]) {
      const { headers, status } = await fetch(`${near.origin}/${path}`, { method: "OPTIONS", headers: { origin, "access-control-request-method": "POST", "access-control-request-headers": "content-type" } });
      assert.deepEqual([status, headers.get("access-control-allow-origin"), headers.get("access-control-allow-credentials")], [204, origin, "true"]);
    }
  });
});
