// Subscriber counts, in an app that has them turned on: pusher-js passes them to pages,
// and the HTTP API to backends.

import assert from "node:assert/strict";
import { eventually } from "./wait.mjs";

process.env.PUSHER_APP_ID = "counted";
process.env.PUSHER_APP_KEY = "counted-key";
process.env.PUSHER_APP_SECRET = "counted-secret";
const { Inbox, bound, channelName, gateways, publisher, pusherClient, signature, unless, withoutApp } = await import("./support.mjs");

const test = unless(withoutApp("counted") || withoutApp("strict"));

/** A page that subscribes. `counts` are the numbers that it receives. */
function subscriber(t, number, name) {
  const customHandler = ({ socketId, channelName: channel }, done) => {
    const channelData = channel.startsWith("presence-") ? `{"user_id":"${number}"}` : undefined;
    done(null, { auth: signature(socketId, channel, { channelData }), channel_data: channelData });
  };
  const { client, frames } = pusherClient(t, { at: gateways[number % gateways.length], channelAuthorization: { customHandler } });
  const counts = new Inbox();
  const channel = client.subscribe(name);
  channel.bind("pusher:subscription_count", ({ subscription_count: count }) => counts.push(count));
  const subscribed = bound(channel, "pusher:subscription_succeeded");
  return { client, frames, channel, counts, subscribed };
}

const ask = async (path, params) => {
  const answer = await publisher().get({ path, params }).catch((error) => error);
  return [answer.status, answer.status === 200 ? await answer.json() : answer.body];
};

/** Waits until the HTTP API returns this number. */
async function waitForCount(name, count) {
  let answer;
  const isReached = async () => {
    [, answer] = await ask(`/channels/${name}`, { info: "subscription_count" });
    return answer.subscription_count === count;
  };
  await eventually(() => `${count} subscribers of ${name}: ${JSON.stringify(answer)}`, isReached);
}

test("[P48 P50] all subscribers get the count when it changes, whatever their gateway", async (t) => {
  for (const prefix of ["", "private-"]) {
    const name = channelName(prefix);
    const all = [0, 1, 0].map((number) => subscriber(t, number, name));
    for (const { counts } of all) await counts.first("all three", (count) => count === 3);
    await waitForCount(name, 3);
    all[0].client.unsubscribe(name);
    all[1].client.disconnect();
    await all[2].counts.when("one", (counts) => counts.at(-1) === 1);
    await waitForCount(name, 1);
  }
});

test("[P48] a new subscriber gets the count at once, even if it has not changed, and the others when one leaves", async (t) => {
  const name = channelName();
  const stays = subscriber(t, 0, name);
  await stays.counts.first("itself", (count) => count === 1);
  const comes = subscriber(t, 0, name);
  await comes.subscribed;
  await comes.counts.first("some count", () => true);
  await comes.counts.first("both", (count) => count === 2);
  comes.client.unsubscribe(name);
  await stays.counts.when("itself again", (counts) => counts.at(-1) === 1);
});

test("[P49 P50] members of presence channels get the users, and backends the number of connections", async (t) => {
  const name = channelName("presence-");
  const all = [0, 0].map((number) => subscriber(t, number, name));
  for (const { subscribed } of all) await subscribed;
  await waitForCount(name, 2);
  const [, { user_count }] = await ask(`/channels/${name}`, { info: "user_count,subscription_count" });
  assert.equal(user_count, 1);
  assert.deepEqual(all.map(({ counts }) => counts.items), [[], []]);
});

test("[P50] channel lists and answers to publishes contain the count", async (t) => {
  const name = channelName("listed-");
  const { subscribed } = subscriber(t, 1, name);
  await subscribed;
  await waitForCount(name, 1);
  const [, { channels }] = await ask("/channels", { info: "subscription_count", filter_by_prefix: name });
  assert.deepEqual(channels, { [name]: { subscription_count: 1 } });
  const answer = await publisher().trigger(name, "e", "x", { info: "subscription_count" });
  assert.deepEqual(await answer.json(), { channels: { [name]: { subscription_count: 1 } } });
});

test("[P50] the error for an app without counts says how to turn them on", async () => {
  const other = publisher({ appId: "strict", key: "strict-key", secret: "strict-secret" });
  const refused = await other.get({ path: `/channels/${channelName()}`, params: { info: "subscription_count" } }).catch((error) => error);
  assert.equal(refused.status, 400);
  assert.match(refused.body, /subscription_count/);
});
