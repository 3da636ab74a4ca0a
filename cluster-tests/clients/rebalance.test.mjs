// Gateways share their load behind HAProxy. Each test needs a cluster of its own with one gateway,
// so SCENARIO names one.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as lasts } from "node:timers/promises";
import { program } from "./proxies.mjs";
import { balance, count, figures, first, follow, missedNothing, place, received, startGateway, sum } from "./rebalance.mjs";
import { RawClient, app, pusherClient, signature, subscribe } from "./support.mjs";
import { eventually, promisedMs } from "./wait.mjs";

const CLIENTS = "dunlin_connected_clients{";
const MOVED = "dunlin_clients_moved_total{";
const sentOn = (/** @type {string} */ reason) => `dunlin_clients_sent_on_total{reason="${reason}`;
const isSoak = "SOAK" in process.env;

/** @type {(name: string, title: string, run: import("node:test").TestFn) => unknown} */
const scenario = (name, title, run) =>
  name === process.env.SCENARIO && test(title, { skip: !program("haproxy") && "haproxy is not installed" }, run);

scenario("full", "no client is refused while one gateway has room", async (t) => {
  const stream = () => fetch(new URL(`/app/${app.key}/sse?channel=news`, first.at));
  const isFull = async () => {
    assert.equal((await new RawClient(t).closed()).code, 4100);
    assert.equal((await stream()).status, 503);
  };
  const end = count(t, "news");
  const followers = follow(t, { at: first.at, channel: "news", clients: 10 });
  await received(followers);
  await isFull();

  const second = await place();
  const kill = await startGateway(t, second);
  await eventually("the code 4200", async () => (await new RawClient(t).closed()).code === 4200);
  assert.match(await (await stream()).text(), /^retry: \d+\n$/);
  const late = follow(t, { at: await balance(t, [first, second]), channel: "news", clients: 100 });
  await received(late);
  await missedNothing([...followers, ...late], await end());
  assert.deepEqual(await figures([first, second], CLIENTS), [10, 100]);
  assert.ok(sum(await figures([first], sentOn("full"))) >= 25);
  const waitedMs = late.map((follower) => follower.waitedMs).toSorted((one, other) => one - other);
  console.log(`figure: 99% were subscribed after ${Math.round(waitedMs[98])} ms`);
  assert.ok(waitedMs[98] < promisedMs(5_000), `${waitedMs}`);

  await kill();
  await eventually("the answers of a full cluster", async () => (await stream()).status === 503);
  await isFull();
});

scenario("growth", "two gateways become four, and clients that resume spread without a loss", async (t) => {
  const clients = isSoak ? 2_000 : 200;
  const gateways = [first, await place(), await place(), await place()];
  await startGateway(t, gateways[1]);
  const at = await balance(t, gateways);

  // This member does not resume, so it stays.
  const channelData = JSON.stringify({ user_id: "watcher" });
  const customHandler = ({ socketId, channelName }, done) =>
    done(null, { auth: signature(socketId, channelName, { channelData }), channel_data: channelData });
  const { client: watcher } = pusherClient(t, { channelAuthorization: { customHandler } });
  const room = await subscribe(watcher, "presence-room");
  const changes = [];
  room.bind("pusher:member_removed", ({ id }) => changes.push(`${id} has left`));
  watcher.connection.bind("state_change", ({ current }) => changes.push(`the watcher is ${current}`));

  const end = count(t, "news");
  const members = follow(t, { at, channel: "news", clients: 100, room: "presence-room" });
  const followers = [...members];
  await received(members);
  while (followers.length < clients) {
    followers.push(...follow(t, { at, channel: "news", clients: 100 }));
    await received(followers);
  }
  await eventually("all members", () => room.members.count === 51);

  await Promise.all(gateways.slice(2).map((gateway) => startGateway(t, gateway)));
  const began = performance.now();
  let spread = [];
  const isEven = async () => {
    spread = await figures(gateways, CLIENTS);
    return Math.max(...spread) <= (1.25 * clients) / 4;
  };
  await eventually(() => `an even load: ${spread}`, isEven, { ms: 120_000, intervalMs: 500 });
  console.log(`figure: ${spread.join(", ")} clients after ${Math.round((performance.now() - began) / 1_000)} s`);
  if (isSoak) {
    await lasts(began + 120_000 - performance.now());
    const moved = await figures(gateways, MOVED);
    await lasts(60_000);
    assert.deepEqual(await figures(gateways, MOVED), moved);
    assert.ok(await isEven(), `${spread}`);
    console.log(`figure: ${spread.join(", ")} clients in the end, after ${sum(moved)} moves`);
  }
  await missedNothing(followers, await end());
  assert.deepEqual(changes, []);
  assert.equal(sum(await figures(gateways, `${MOVED}resumes="false"`)), 0);
});

scenario("sticky", "with sticky sessions all clients get in, and moving stops", async (t) => {
  const second = await place();
  const at = await balance(t, [first, second], ["stick-table type ip size 10", "stick on src"]);
  const end = count(t, "news");
  const followers = follow(t, { at, channel: "news", clients: 60 });
  await received(followers);
  await startGateway(t, second);

  await eventually("a new client to be sent on", async () => {
    followers.push(...follow(t, { at, channel: "news", clients: 2 }));
    await received(followers);
    return sum(await figures([first], sentOn("above_share"))) > 0;
  });
  const moved = async () => sum(await figures([first], MOVED));
  await eventually("a move", async () => (await moved()) > 0, { ms: 120_000, intervalMs: 500 });
  // Three rounds, of which at most two are probes.
  await lasts(14_000);
  assert.ok((await moved()) <= 20, `${await moved()} moves`);
  await missedNothing(followers, await end());
  assert.deepEqual(await figures([first, second], CLIENTS), [followers.length, 0]);
});
