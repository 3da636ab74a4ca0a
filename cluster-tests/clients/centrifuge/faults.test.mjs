// All SDKs in one channel, while processes die.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pace } from "node:timers/promises";
import { kill } from "../killer.mjs";
import { eventually } from "../wait.mjs";
import { SDKS, subscriber } from "./subscribers.mjs";
import { Client, FORMS, api, balancer, far, near, post, range, unique } from "./support.mjs";

const ms = 60_000;

test("nothing is lost, repeated or reordered, and no member is a ghost", async (t) => {
  const [channel, network] = [unique("room:"), await balancer(t)];
  network.targets = [near];
  const followers = await Promise.all(SDKS.map((sdk) => subscriber(t, sdk, { at: network.at, channel })));
  for (const form of FORMS) {
    const client = new Client(t, { ...form, at: network.at });
    followers.push(Object.assign(await client.subscribe(channel), { user: client.user }));
  }
  const watcher = await new Client(t, { at: far, user: "watcher" }).subscribe(channel, { joinLeave: true });
  // It knows only the gateway that dies.
  await new Client(t, { user: "stranded" }).subscribe(channel);

  let [last, isOver] = [0, false];
  t.after(() => (isOver = true));
  const publishing = (async () => {
    while (!isOver && last < 4_000) {
      const request = { channel, data: { n: last + 1 }, idempotency_key: `n${last}` };
      await eventually("an acknowledgement", async () => (await (await post("publish", request)).json()).result, { ms });
      last++;
      await pace(50);
    }
  })();
  const allReceive = () => Promise.all([watcher, ...followers].map((follower) => follower.upTo(last + 10, ms)));

  await allReceive();
  network.targets = [far];
  await kill("gateway/c1");
  await allReceive();
  await watcher.first("the leave", ({ event, info }) => event === "leave" && info.user === "stranded", ms);
  await kill(`owner/${channel}`);
  // Clients also recover from the new owner.
  await network.fail(() => watcher.upTo(last + 10, ms));
  await allReceive();
  await kill("bus");
  await allReceive();
  isOver = true;
  await publishing;

  for (const follower of [watcher, ...followers]) {
    assert.deepEqual(await follower.upTo(last, ms), range(1, last), follower.user);
    assert.deepEqual(follower.all("subscribed").slice(1).filter(({ recovered }) => !recovered), [], follower.user);
  }
  const expected = ["watcher", ...followers.map(({ user }) => user)].sort().join();
  let members;
  const areRight = async () => (members = Object.values((await api("presence", { channel })).presence).map(({ user }) => user).sort().join()) === expected;
  await eventually(() => `the members ${expected}, not ${members}`, areRight, { ms });
  const left = watcher.all("leave").map(({ info }) => info.client);
  assert.deepEqual(left, [...new Set(left)]);
});
