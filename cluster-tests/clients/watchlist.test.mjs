// Watchlists: pusher-js notifies pages when watched users come online or go offline. If
// DUNLIN_URLS names several gateways, users use different ones.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Inbox, RawClient, gateways, publisher, pusherClient, within } from "./support.mjs";

/** The length of a fault: a connection stays away for longer than its grace period of one second. */
const ABSENCE_MS = 1_500;

const userId = (name) => `${name}-${randomBytes(6).toString("hex")}`;

/** The page of a user with a watchlist. `news` are its notifications, in order. */
async function page(t, number, id, watchlist) {
  const customHandler = ({ socketId }, callback) => callback(null, publisher().authenticateUser(socketId, { id, watchlist }));
  const { client, frames } = pusherClient(t, { at: gateways[number % gateways.length], userAuthentication: { customHandler } });
  const news = new Inbox();
  for (const name of ["online", "offline"]) client.user.watchlist.bind(name, ({ user_ids }) => news.push([name, [...user_ids].sort()]));
  client.signin();
  await within("signin", client.user.signinDonePromise);
  return { client, frames, news };
}

const is = (name, id) => ([event, ids]) => event === name && ids.includes(id);

test("[P45 P46] a watcher gets all watched users that are online in one message, and then each change", async (t) => {
  const [ann, bob, eve] = ["ann", "bob", "eve"].map(userId);
  const bobs = await page(t, 1, bob);
  const { news, frames } = await page(t, 0, ann, [bob, eve, ann]);
  await news.when("both lists", ({ length }) => length === 2);
  assert.deepEqual(news.items, [
    ["online", [ann, bob].sort()],
    ["offline", [eve]],
  ]);
  const notices = () => frames.items.filter(({ event }) => event === "pusher_internal:watchlist_events").length;
  assert.equal(notices(), 1);

  await page(t, 1, eve);
  await news.first("Eve", is("online", eve));
  bobs.client.disconnect();
  await news.first("Bob's end", is("offline", bob));
  assert.equal(news.items.length, 4, "each change is reported once");
});

test("[P46] a user is online from the first connection to the last, whatever the gateways", async (t) => {
  const [ann, bob, marker] = ["ann", "bob", "marker"].map(userId);
  const { news } = await page(t, 0, ann, [bob, marker]);
  await news.first("the lists", is("offline", bob));
  const twins = [await page(t, 0, bob), await page(t, 1, bob)];
  await news.first("Bob", is("online", bob));
  twins[0].client.disconnect();
  await sleep(ABSENCE_MS);
  // The next notification shows that the lost connection caused none.
  await page(t, 1, marker);
  await news.first("the marker", is("online", marker));
  assert.ok(!news.items.slice(1).some(is("offline", bob)));
  twins[1].client.disconnect();
  await news.when("Bob's end", (all) => all.filter(is("offline", bob)).length === 2);
});

test("[P39 P42] watchers receive no events of the user, and keep their connections when the user's are ended", async (t) => {
  const [ann, bob] = ["ann", "bob"].map(userId);
  const bobs = await page(t, 0, bob);
  const { client, frames, news } = await page(t, 1, ann, [bob]);
  await news.first("Bob", is("online", bob));
  const hello = new Promise((resolve) => bobs.client.user.bind("hello", resolve));
  await publisher().sendToUser(bob, "hello", "only you");
  await within("hello", hello);
  await publisher().terminateUserConnections(bob);
  await news.first("Bob's end", is("offline", bob));
  assert.equal(client.connection.state, "connected");
  assert.ok(!JSON.stringify(frames.items).includes("only you"));
});

test("[P47] in a watchlist that is too long, only the first hundred users are watched", async (t) => {
  const ids = Array.from({ length: 101 }, (_, number) => userId(`${number}`));
  const raw = new RawClient(t);
  const { socket_id } = await raw.established();
  raw.send("pusher:signin", publisher().authenticateUser(socket_id, { id: userId("ann"), watchlist: ids }));
  const { data } = await raw.frame("pusher:error");
  assert.equal(data.code, 4302);
  await raw.frame("pusher:signin_success");
  const notices = await raw.frame("pusher_internal:watchlist_events");
  const [offline] = JSON.parse(notices.data).events;
  assert.deepEqual([offline.name, offline.user_ids.toSorted()], ["offline", ids.slice(0, 100).toSorted()]);
});

test("[P45] a watchlist may have a hundred users", async (t) => {
  const ids = Array.from({ length: 100 }, (_, number) => userId(`${number}`));
  await page(t, 1, ids[7]);
  const { news } = await page(t, 0, userId("ann"), ids);
  await news.when("both lists", ({ length }) => length === 2);
  assert.deepEqual(news.items[0], ["online", [ids[7]]]);
  assert.equal(news.items[1][1].length, 99);
});

test("[P47] an invalid watchlist makes the sign-in fail", async (t) => {
  const raw = new RawClient(t);
  const { socket_id } = await raw.established();
  for (const [number, watchlist] of ["bob", [{}], [""], ["a\nb"]].entries()) {
    raw.send("pusher:signin", publisher().authenticateUser(socket_id, { id: "ann", watchlist }));
    await raw.frames.when("an error", (frames) => frames.filter(({ event, data }) => event === "pusher:error" && data.code === 4009).length === number + 1);
  }
});
