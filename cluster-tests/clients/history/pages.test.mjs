// Positions, pages and clearing, with Pusher's server SDK and with tokens.

import assert from "node:assert/strict";
import { test } from "node:test";
import { app, channelName, server } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { OTHER_EPOCH, backend, clear, numbers, pages, publish, range, read, refusal, socket, stream, withOffset, withToken } from "./support.mjs";

test("a publish answers {}, with the position of a single publication in a header", async () => {
  const name = channelName();
  const { position } = await read(name, { limit: 0 });
  const one = await backend.trigger(name, "e", "x");
  assert.deepEqual([await one.json(), one.headers.get("dunlin-position")], [{}, withOffset(position, 1)]);
  const two = await backend.trigger([name, channelName()], "e", "x");
  assert.deepEqual([await two.json(), two.headers.get("dunlin-position")], [{}, null]);
});

test("info=position names the position of each channel and each event of a batch", async () => {
  const names = range(1, 8).map(() => channelName());
  const { channels } = await (await backend.trigger([names[3], ...names], "e", "x", { info: "position" })).json();
  for (const name of names) assert.deepEqual(channels[name], { position: (await read(name)).position });

  const event = (channel, info) => ({ channel, name: "e", data: "x", info, idempotency_key: channelName() });
  const events = [event(names[0]), event(names[1], "position"), event(names[0], "position")];
  const at = (name, offset) => ({ position: withOffset(channels[name].position, offset) });
  for (const attempt of ["first", "repeated"]) {
    assert.deepEqual(await (await backend.triggerBatch(events)).json(), { batch: [{}, at(names[1], 2), at(names[0], 3)] }, attempt);
  }
});

test("a page that publishes with a token can read the position", async () => {
  const channel = channelName();
  const body = JSON.stringify({ channel, name: "e", data: "x", info: "position" });
  const answer = await withToken({ publish: [channel] }, "events", { method: "POST", body });
  assert.match(answer.headers.get("access-control-expose-headers"), /dunlin-position/);
  assert.equal((await answer.json()).channels[channel].position, (await read(channel)).position);
});

test("pages have each publication once, in both directions", async () => {
  const name = channelName();
  const positions = await publish(name, range(1, 105));
  assert.deepEqual(numbers(await read(name)), range(6, 105));
  const forwards = await pages(name, "after", { after: "start", limit: 35 });
  const backwards = await pages(name, "before", { limit: 50 });
  assert.deepEqual(forwards.map(numbers), [range(1, 35), range(36, 70), range(71, 105)]);
  assert.deepEqual(backwards.map(numbers), [range(56, 105), range(6, 55), range(1, 5)]);
  assert.deepEqual(forwards.flatMap((page) => page.publications.map(({ position }) => position)), positions);
  for (const { position, gap } of [...forwards, ...backwards]) assert.deepEqual([position, gap], [positions.at(-1), null]);
});

test("a page that lacks something has a gap", async () => {
  const name = channelName();
  // The history keeps 5 to 260.
  const [first] = await publish(name, range(1, 260));
  const at = (offset) => withOffset(first, offset);
  for (const [params, expected, reason] of [
    [{ after: "start" }, [5, 6]],
    [{ after: at(4) }, [5, 6]],
    [{ after: at(260) }, []],
    [{ after: at(3) }, [5, 6], "expired"],
    [{ after: at(261) }, [5, 6], "ahead"],
    [{ after: at(2n ** 64n - 1n) }, [5, 6], "ahead"],
    [{ after: OTHER_EPOCH }, [5, 6], "epoch"],
    [{ before: at(8) }, [6, 7]],
    [{ before: at(0) }, []],
    [{ before: at(6) }, [5], "expired"],
    [{ before: at(3) }, [], "expired"],
    [{ before: at(300) }, [], "ahead"],
    [{ before: OTHER_EPOCH }, [], "epoch"],
  ]) {
    const page = await read(name, { ...params, limit: 2 });
    assert.deepEqual([numbers(page), page.gap?.reason], [expected, reason], JSON.stringify(params));
  }
});

test("a page has the events of members and their users, but no joins", async (t) => {
  const [name, text, began] = [channelName("presence-"), '"<żółw>\n\\ \ud83d', Date.now()];
  await publish(name, [text]);
  const member = socket(t, name);
  await member.opened();
  member.channel.trigger("client-said", { a: 1 });
  await eventually("the client event", async () => (await read(name)).publications.length === 2);
  const { position, publications } = await read(name, { limit: 2 });
  const times = publications.map(({ time_ms }) => time_ms);
  assert.deepEqual(publications, [
    { position: withOffset(position, 1), event: "e", data: text, time_ms: times[0] },
    { position: withOffset(position, 3), event: "client-said", data: '{"a":1}', time_ms: times[1], ...member.user },
  ]);
  assert.ok(times.every((time) => began <= time && time <= Date.now()), `${times}`);
});

test("a token reads public channels and those that it may subscribe to", async () => {
  for (const name of [channelName(), channelName("private-"), channelName("presence-")]) {
    await publish(name, [1]);
    const allowed = await withToken({ subscribe: [name] }, `channels/${name}/history`);
    assert.ok(allowed.headers.has("access-control-allow-origin"));
    assert.deepEqual(numbers(await allowed.json()), [1]);
    const other = await withToken({ subscribe: ["private-other"], publish: ["*"] }, `channels/${name}/history`);
    assert.deepEqual(await refusal(other), name.startsWith("test-") ? [200, undefined] : [403, "forbidden_channel"]);
  }
  const all = { subscribe: ["*"], publish: ["*"] };
  assert.equal((await withToken(all, "channels/%23server-to-user-1/history")).status, 403);
  assert.equal((await withToken(all, "channels/a/clear_history", { method: "POST" })).status, 401);
  assert.equal((await fetch(new URL(`/apps/${app.id}/channels/a/history`, server))).status, 401);
});

test("a bad request is explained", async () => {
  for (const [params, body] of [
    ...[1001, -1, 1.5, "", "many"].map((limit) => [{ limit }, /limit.*0 to 1000/]),
    ...["", "7", "ab-7", `${OTHER_EPOCH}x`, withOffset(OTHER_EPOCH, 2n ** 64n)].map((after) => [{ after }, /after: /]),
    [{ before: "start" }, /before: /],
    [{ before: OTHER_EPOCH, after: "start" }, /one of before and after/],
  ]) {
    await assert.rejects(read("a", params), { status: 400, body }, JSON.stringify(params));
  }
  for (const request of [read, clear]) await assert.rejects(request("x".repeat(300)), { status: 400 });
  await assert.rejects(backend.get({ path: "/channels/a/clear_history" }), { status: 405 });
  await assert.rejects(backend.get({ path: "/channels/a", params: { info: "position" } }), { status: 400, body: /limit=0/ });
});

for (const subscribe of [socket, stream]) {
  test(`${subscribe.name}: clearing removes the past, and a subscriber misses nothing`, async (t) => {
    const name = channelName();
    const live = subscribe(t, name);
    await live.opened();
    const [first, second] = await publish(name, [1, 2]);
    const { position } = await clear(name);
    assert.deepEqual(await read(name), { position, next: null, gap: { reason: "expired" }, publications: [] });
    assert.deepEqual(await publish(name, [3]), [withOffset(first, 4)]);
    await live.receives([1, 2, 3]);
    // The window of this gateway had the publications too.
    await subscribe(t, name, first).receives(["gap expired"]);
    for (const start of [second, position, { rewind: 9 }]) await subscribe(t, name, start).receives([3]);
  });
}

for (const prefix of ["cache-", "presence-cache-"]) {
  test(`clearing a ${prefix}channel removes its event from a gateway that follows it`, async (t) => {
    const name = channelName(prefix);
    await publish(name, [1]);
    await socket(t, name).receives([1]);
    await clear(name);
    await eventually("a miss", async () => (await socket(t, name).first("an event", Boolean)) === "miss");
    for (const _ of range(1, 4)) await socket(t, name).receives(["miss"]);
  });
}
