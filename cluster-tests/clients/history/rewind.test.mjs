// Subscriptions that begin in the past, with pusher-resume.js and sse-resume.js.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { RawClient, bound, channelName, gate } from "../support.mjs";
import { KINDS, OTHER_EPOCH, backend, publish, range, read, refusal, socket, stream, streamUrl, token } from "./support.mjs";

for (const { subscribe, prefix, title } of KINDS) {
  test(`${title}: earlier publications come first, then new ones`, async (t) => {
    const name = channelName(prefix);
    const { position: unused } = await read(name, { limit: 0 });
    const cases = [[subscribe(t, name, { rewind: 5 }), range(1, 5)]];
    await cases[0][0].opened();
    const positions = await publish(name, range(1, 5));
    await cases[0][0].receives(range(1, 5));
    for (const [start, expected] of [
      [{ rewind: 2 }, [4, 5]],
      [{ rewind: 1000 }, range(1, 5)],
      [{ rewind: "1h" }, range(1, 5)],
      [unused, range(1, 5)],
      [positions[2], [4, 5]],
      [positions[4], []],
      [OTHER_EPOCH, ["gap epoch"]],
    ]) {
      cases.push([subscribe(t, name, start), expected]);
    }
    for (const [subscriber] of cases) await subscriber.opened();
    await publish(name, [6]);
    for (const [subscriber, expected] of cases) await subscriber.receives([...expected, 6]);
  });

  test(`${title}: a reconnect resumes, and does not rewind again`, async (t) => {
    const [name, { at, cut }] = [channelName(prefix), await gate(t)];
    await publish(name, range(1, 3));
    const subscriber = subscribe(t, name, { rewind: 2 }, { at });
    await subscriber.receives([2, 3]);
    cut();
    await publish(name, [4]);
    await subscriber.opened(2);
    await publish(name, [5]);
    await subscriber.receives(range(2, 5));
  });
}

test("a member that rewinds gets the present members, and the cached event once", async (t) => {
  const name = channelName("presence-cache-");
  await publish(name, [1, 2]);
  await socket(t, name).opened();
  const member = socket(t, name, { rewind: 2 });
  member.channel.bind("pusher:member_added", () => member.push("added"));
  await member.opened();
  await publish(name, [3]);
  await member.receives([1, 2, 3]);
  assert.equal(member.channel.members.count, 2);
});

test("visits of members do not push messages out of the history", async (t) => {
  const name = channelName("presence-");
  await publish(name, [1, 2]);
  // More joins and leaves than the history has room for messages.
  for (let round = 0; round < 15; round++) {
    const visitors = range(1, 10).map(() => socket(t, name));
    for (const visitor of visitors) await visitor.opened();
    for (const visitor of visitors) visitor.client.unsubscribe(name);
  }
  const member = socket(t, name, { rewind: 5 });
  await member.receives([1, 2]);
  assert.equal(member.isTruncated, false);
  assert.equal((await read(name)).publications.length, 2);
});

test("an age leaves out older publications", async (t) => {
  const name = channelName();
  await publish(name, [1]);
  await sleep(1_500);
  const subscribers = [socket, stream].map((subscribe) => subscribe(t, name, { rewind: "1s" }));
  for (const subscriber of subscribers) await subscriber.opened();
  await publish(name, [2]);
  for (const subscriber of subscribers) await subscriber.receives([2]);
});

test("a stream rewinds only its channels without a position", async (t) => {
  const names = [channelName("a-"), channelName("b-")];
  const [first] = await publish(names[0], [1, 2, 3]);
  await publish(names[1], [4, 5, 6]);
  const subscriber = stream(t, names, { rewind: 1, last_event_id: `${first},-` });
  await subscriber.when("both channels", (all) => all.includes(3) && all.includes(6));
  assert.deepEqual(subscriber.items.toSorted(), [2, 3, 6]);
});

test("recover takes a position as text, and wins over rewind", async (t) => {
  const [channel, client] = [channelName(), new RawClient(t)];
  await client.established();
  const [recover] = await publish(channel, [1, 2, 3]);
  client.send("pusher:subscribe", { channel, recover, rewind: 1 });
  assert.equal((await client.frame("e")).data, "2");
  client.send("pusher:subscribe", { channel, recover: "7" });
  assert.match(JSON.stringify(await client.frame("pusher:error")), /EPOCH-OFFSET/);
});

test("a bad rewind is refused", async (t) => {
  for (const rewind of [0, -1, 1001, 1.5, true, "", "0s", "1d", "9999999h"]) {
    await socket(t, "a", { rewind }).receives(["refused 400"]);
    assert.deepEqual(await refusal(await fetch(streamUrl({ channel: "a", rewind }))), [400, "bad_request"]);
  }
  const client = new RawClient(t);
  client.send("pusher:signin", backend.authenticateUser((await client.established()).socket_id, { id: "1" }));
  await client.frame("pusher:signin_success");
  client.send("pusher:subscribe", { channel: "#server-to-user-1", rewind: 1 });
  assert.match(JSON.stringify(await client.frame("pusher:subscription_error")), /cannot be rewound/);
});

test("subscribeFrom takes another start only after an unsubscribe, also without a connection", async (t) => {
  const name = channelName();
  await publish(name, [1, 2]);
  const subscriber = socket(t, name, { rewind: 1 });
  await subscriber.receives([2]);
  const { client } = subscriber;
  for (const start of [undefined, null, 50, "50", {}]) assert.throws(() => client.subscribeFrom("a", start), TypeError);
  assert.throws(() => client.subscribeFrom(name, { rewind: 2 }), /another start/);
  client.disconnect();
  client.unsubscribe(name);
  const first = bound(client.subscribeFrom(name, { rewind: 2 }), "e");
  client.connect();
  assert.equal(await first, 1);
});

test("sse-resume.js asks for a token only when the last one has expired", async (t) => {
  const [name, { at, cut }] = [channelName("private-"), await gate(t)];
  let calls = 0;
  const newToken = async () => {
    calls += 1;
    if (calls === 2) throw new Error("the backend is away");
    if (calls === 3) await publish(name, [1]);
    return token({ subscribe: [name] }, calls === 1 ? "4s" : "5m");
  };
  const subscriber = stream(t, name, undefined, { at, token: newToken });
  await subscriber.receives([1], 30_000);
  cut();
  await publish(name, [2]);
  await subscriber.receives([1, 2]);
  assert.equal(calls, 3);
});

test("sse-resume.js gives up if a new token is refused", async (t) => {
  await stream(t, "private-a", undefined, { token: () => token({}, 1) }).receives(["refused expired_token"]);
});
