// docs/examples/pusher-resume.js with pusher-js, over connections that break.

import assert from "node:assert/strict";
import { test } from "node:test";
import { resume } from "../../docs/examples/pusher-resume.js";
import {
  Inbox,
  RawClient,
  app,
  bound,
  channelName,
  gate,
  publisher,
  pusherClient,
  subscribe,
} from "./support.mjs";
import { eventually } from "./wait.mjs";

/**
 * A client that resumes, behind a proxy that can cut its connection. `events` are what the
 * handlers of a channel receive.
 */
async function resuming(t, name = channelName()) {
  const { at, cut } = await gate(t);
  const { client } = pusherClient(t, { at });
  resume(client);
  const channel = await subscribe(client, name);
  const events = new Inbox();
  channel.bind_global((event, data) => {
    if (!event.startsWith("pusher:")) events.push({ event, data });
  });
  /** Publishes while the client is disconnected. Returns what the client receives after it has reconnected. */
  const miss = async (publish) => {
    client.disconnect();
    await publish();
    const back = bound(channel, "pusher:subscription_succeeded");
    client.connect();
    return await back;
  };
  return { client, channel, name, events, cut, miss };
}

/** Waits until no gateway follows the channel: until then, a gateway keeps more than the history. */
async function unfollowed(name) {
  const channel = `${process.env.DUNLIN_ADMIN}/admin/inspect/channel?app=${app.id}&name=${name}`;
  await eventually(`no gateway to follow ${name}`, async () => {
    const { state } = await (await fetch(channel)).json();
    return state.followers.length === 0;
  });
}

const data = (events) => events.items.map(({ data }) => data);

test("[P90] publications missed during a disconnect arrive once and in order", async (t) => {
  const { name, events, miss } = await resuming(t);
  await publisher().trigger(name, "e", "1");
  await events.when("1", (all) => all.length >= 1);
  const ack = await miss(async () => {
    for (const text of ["2", "3", "4"]) await publisher().trigger(name, "e", text);
  });
  assert.equal(ack.recovered, true);
  await publisher().trigger(name, "e", "5");
  await events.when("5", (all) => all.length >= 5);
  assert.deepEqual(data(events), [1, 2, 3, 4, 5], "pusher-js parses data that is JSON");
});

test("[P90] a broken connection is resumed as well", async (t) => {
  const { channel, name, events, cut } = await resuming(t);
  await publisher().trigger(name, "e", "1");
  await events.when("1", (all) => all.length >= 1);
  const back = bound(channel, "pusher:subscription_succeeded");
  cut();
  await publisher().trigger(name, "e", "2");
  assert.equal((await back).recovered, true);
  await publisher().trigger(name, "e", "3");
  await events.when("3", (all) => all.length >= 3);
  assert.deepEqual(data(events), [1, 2, 3]);
});

test("[P90] a client that missed nothing gets no duplicates", async (t) => {
  const { name, events, miss } = await resuming(t);
  await publisher().trigger(name, "e", "1");
  await events.when("1", (all) => all.length >= 1);
  const ack = await miss(async () => {});
  assert.equal(ack.recovered, true);
  await publisher().trigger(name, "e", "2");
  await events.when("2", (all) => all.length >= 2);
  assert.deepEqual(data(events), [1, 2]);
});

test("[P91] the handlers of a channel are notified of a gap", async (t) => {
  const { name, events, miss } = await resuming(t);
  await publisher().trigger(name, "e", "1");
  await events.when("1", (all) => all.length >= 1);
  const ack = await miss(async () => {
    await unfollowed(name);
    // More than the 256 publications in the history of a channel.
    for (let n = 0; n < 300; n += 10) {
      await Promise.all(Array.from({ length: 10 }, (_, i) => publisher().trigger(name, "e", `${n + i}`)));
    }
  });
  assert.equal(ack.recovered, false);
  const gap = await events.first("the gap", ({ event }) => event === "dunlin:gap");
  assert.equal(gap.data.reason, "expired");
  assert.equal(gap.data.channel, name);
  await publisher().trigger(name, "e", "after");
  await events.first("after", ({ data }) => data === "after");
  assert.equal(events.items.length, 3, "1, the gap, after");
});

test("[P90] a publisher that excluded itself does not get its own event when it resumes", async (t) => {
  const { client, name, events, miss } = await resuming(t);
  const other = new RawClient(t);
  await other.established();
  await other.subscribe(name);
  const moved = new Inbox();
  client.bind("dunlin:position", (position) => moved.push(position));
  await publisher().trigger(name, "own", "x", { socket_id: client.connection.socket_id });
  await other.frame("own", name);
  await publisher().trigger(name, "e", "1");
  await events.when("1", (all) => all.length >= 1);
  await publisher().trigger(name, "own too", "x", { socket_id: client.connection.socket_id });
  await other.frame("own too", name);
  await moved.when("its new position", (all) => all.some(({ offset }) => offset === 3));
  await miss(async () => {});
  await publisher().trigger(name, "e", "2");
  await events.when("2", (all) => all.length >= 2);
  assert.deepEqual(data(events), [1, 2]);
});

test("[P90] after an unsubscribe, a channel is not resumed", async (t) => {
  const { client, channel, name, events } = await resuming(t);
  await publisher().trigger(name, "e", "1");
  await events.when("1", (all) => all.length >= 1);
  client.unsubscribe(name);
  await publisher().trigger(name, "e", "2");
  const again = client.subscribe(name);
  const ack = await bound(again, "pusher:subscription_succeeded");
  assert.equal(ack.recovered, undefined);
  assert.equal(ack.position.offset, 2);
  assert.equal(channel.subscribed, false);
});
