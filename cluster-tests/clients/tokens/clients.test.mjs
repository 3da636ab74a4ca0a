// Pusher clients and event streams with tokens of the app, at all gateways of DUNLIN_URLS.

import assert from "node:assert/strict";
import { describe } from "node:test";
import Echo from "laravel-echo";
import Pusher from "pusher-js";
import { Inbox, app, bound, channelName, documented, gateways, publisher, pusherClient, reach, signature, subscribe, within } from "../support.mjs";
import { WAIT_TIMEOUT_MS, appToken, config, connect, dunlin, listen, now, test, tokenOptions } from "./support.mjs";

const [near, far] = [gateways[0], gateways.at(-1)];
const backend = publisher({ at: far });
const ofUser = (sub, claims) => appToken({ sub, info: { name: sub }, subscribe: ["*"], ...claims });

function echoClient(t, at, token) {
  const echo = new Echo({ broadcaster: "pusher", Pusher, key: app.key, ...reach(at), ...tokenOptions(token) });
  t.after(() => echo.disconnect());
  echo.connector.signin();
  return echo;
}

test("pusher-js and Echo sign in, and meet in private and presence channels", async (t) => {
  const [room, one, two] = [channelName(), channelName("é|"), channelName()];
  const { client } = pusherClient(t, tokenOptions(() => ofUser(one)));
  client.signin();
  const [secret, presence] = await Promise.all([subscribe(client, `private-${room}`), subscribe(client, `presence-${room}`)]);
  assert.deepEqual(presence.members.me, { id: one, info: { name: one } });

  const added = bound(presence, "pusher:member_added");
  const echo = echoClient(t, far, () => ofUser(two, { client_events: ["private-*"] }));
  const opened = bound(echo.private(room).subscription, "pusher:subscription_succeeded");
  const here = await within("the members", new Promise((resolve) => echo.join(room).here(resolve)));
  assert.deepEqual(here.map(({ name }) => name).sort(), [one, two].sort());
  assert.equal((await added).id, two);
  await opened;

  const received = [bound(secret, "client-typing"), bound(echo.private(room).subscription, "e"), bound(client.user, "e")];
  echo.private(room).whisper("typing", { n: 1 });
  await Promise.all([backend.trigger(secret.name, "e", { n: 2 }), backend.sendToUser(one, "e", { n: 3 })]);
  assert.deepEqual(await Promise.all(received), [{ n: 1 }, { n: 2 }, { n: 3 }]);
});

test("pusher-js opens 100 channels at once with a large token", async (t) => {
  const token = ofUser(channelName(), { padding: "x".repeat(1500) });
  const { client, frames } = pusherClient(t, tokenOptions(() => token));
  for (let count = 0; count < 100; count++) client.subscribe(channelName("private-"));
  await frames.when("all answers", (all) => all.length >= 100 || all.some(({ event }) => event.endsWith("error")), WAIT_TIMEOUT_MS);
  assert.deepEqual(frames.items.filter(({ event }) => !event.endsWith("succeeded")), []);
});

test("the user comes from the token alone, and a connection has one", async (t) => {
  const [client, user, channel] = [await connect(t), channelName(), channelName("presence-")];
  const [auth, forged] = [await ofUser(user), JSON.stringify({ id: "admin", user_id: "admin", user_info: 1 })];
  assert.equal(await client.join(channel, await ofUser(undefined), { channel_data: forged }), 400);
  const { presence } = await client.ask("pusher:subscribe", { channel, auth, channel_data: forged });
  assert.deepEqual(presence.hash, { [user]: { name: user } });

  const other = await ofUser("admin");
  assert.equal(await client.join("private-a", other), 403);
  assert.equal(await client.join("#server-to-user-admin", auth), 401);
  assert.equal((await client.ask("pusher:signin", { auth: other })).code, 4009);
  assert.match((await client.ask("pusher:signin", backend.authenticateUser(client.id, { id: "admin" }))).message, /another user/);
  const { user_data } = await client.ask("pusher:signin", { auth, user_data: forged });
  assert.deepEqual(JSON.parse(user_data), { id: user, user_info: { name: user } });
});

test("a new token extends only what it could open", async (t) => {
  const [client, user, exp] = [await connect(t), channelName(), now() + 300];
  const refresh = async (sub, claims) => client.ask("dunlin:token", { token: await ofUser(sub, { exp: exp + 100, ...claims }) });
  assert.equal(await client.join(channelName("presence-"), await ofUser(user, { exp })), 200);
  assert.equal((await refresh("another")).code, 4009);
  assert.equal((await refresh(user, { subscribe: ["private-*"] })).exp, exp);
  assert.equal((await refresh(undefined)).exp, exp);
  assert.equal((await refresh(user)).exp, exp + 100);
});

test("the latest token decides about client events", async (t) => {
  const [client, reader, channel] = [await connect(t), await connect(t, far), channelName("private-")];
  const token = await ofUser(channelName());
  await reader.join(channel, token);
  assert.equal((await reader.ask("client-e", "no", channel)).code, 4301);
  await client.join(channel, await ofUser(undefined, { client_events: [channel] }));
  client.socket.send(JSON.stringify({ event: "client-e", channel, data: "yes" }));
  assert.equal((await reader.frame("client-e")).data, "yes");
  await client.ask("dunlin:token", { token });
  assert.equal((await client.ask("client-e", "no", channel)).code, 4301);
});

test("terminate_connections closes all that has shown a token of the user, and the token stays valid", async (t) => {
  const [user, channel] = [channelName("auth0|"), channelName("private-")];
  const token = await ofUser(user);
  const [shown, signedIn, bystander] = await Promise.all([near, far, near].map((at) => connect(t, at)));
  await Promise.all([shown.join(channel, token), signedIn.join(channel, token)]);
  await bystander.join(channel, await ofUser(channelName()));
  await signedIn.ask("pusher:signin", { auth: token });
  shown.send("pusher:unsubscribe", { channel: `#server-to-user-${user}` });
  await shown.roundTrip();
  const streams = await Promise.all([[near, ""], [far, "&channel=second"]].map(([at, more]) => fetch(`${at}app/${app.key}/sse?channel=${channel}${more}&token=${token}`)));

  await backend.sendToUser(user, "personal", "x");
  await signedIn.frame("personal");
  await backend.terminateUserConnections(user);
  for (const client of [shown, signedIn]) assert.equal((await client.closed()).code, 4009);
  assert.doesNotMatch(JSON.stringify(shown.frames.items), /personal|server-to-user/);
  for (const stream of streams) {
    assert.equal(stream.status, 200);
    assert.doesNotMatch(await within("the end of the stream", stream.text()), /data: (?!{}\n)/);
  }

  const returned = await connect(t);
  assert.equal(await returned.join(channel, token), 200);
  await backend.trigger(channel, "later", "x");
  await Promise.all([bystander.frame("later"), returned.frame("later")]);
});

describe("over time", { concurrency: true }, () => {
  test("an expiry closes with 4200, unless the client has refreshed or has a signature", async (t) => {
    const [user, channel] = [channelName(), channelName("private-")];
    const [subscriber, signedIn, signed, clock] = await Promise.all([1, 2, 3, 4].map(() => connect(t)));
    const exp = now() + 14;
    let token = await ofUser(user, { exp });
    const [refreshing, returning] = [1, 2].map(() => pusherClient(t, tokenOptions(async () => token)).client);
    new Function("pusher", "token", documented("js", "tokens")[1])(refreshing, () => ofUser(user));
    refreshing.signin();
    await Promise.all([subscribe(refreshing, channel), subscribe(returning, channel), subscriber.join(channel, token), signedIn.ask("pusher:signin", { auth: token })]);
    await signed.join(channel, signature(signed.id, channel));
    assert.equal((await signed.ask("dunlin:token", { token })).exp, null);
    await clock.join(channel, await ofUser(user, { exp: exp + 3 }));
    token = await ofUser(user);
    const [id, returned] = [refreshing.connection.socket_id, bound(returning.channel(channel), "pusher:subscription_succeeded", WAIT_TIMEOUT_MS)];

    for (const client of [subscriber, signedIn]) {
      assert.equal((await client.closed(WAIT_TIMEOUT_MS)).code, 4200);
      assert.ok(Date.now() > exp * 1000 - 500, "closed early");
      // The second warning is for libraries that return their stored token until shortly before its end.
      assert.deepEqual(client.frames.items.filter(({ event }) => event === "dunlin:token_expiring").map(({ data }) => JSON.parse(data)), [{ exp }, { exp }]);
    }
    await Promise.all([returned, clock.closed()]);
    await Promise.all([bound(refreshing, "e"), bound(returning, "e"), signed.frame("e"), backend.trigger(channel, "e", "x")]);
    assert.equal(refreshing.connection.socket_id, id);
  });

  test("a restart of the gateway causes no request to the backend", async (t) => {
    const server = await dunlin(t, config());
    let requests = 0;
    const site = await listen(t, async (_, response) => response.end(await ofUser(`user-${++requests}`)));
    const stored = (token) => () => (token ??= fetch(site).then((answer) => answer.text()));
    const { client } = pusherClient(t, { at: server.at, ...tokenOptions(stored()) });
    client.signin();
    const [echo, opened] = [echoClient(t, server.at, stored()), new Inbox()];
    const channels = [client.subscribe("private-a"), client.subscribe("presence-a"), echo.private("a").subscription, echo.join("a").subscription];
    for (const channel of channels) channel.bind("pusher:subscription_succeeded", () => opened.push(channel));
    await opened.when("the subscriptions", ({ length }) => length === 4);
    await server.stop();
    await server.start();
    await opened.when("their return", ({ length }) => length === 8, WAIT_TIMEOUT_MS);
    await Promise.all([...channels.map((channel) => bound(channel, "e")), publisher({ at: server.at }).trigger(["private-a", "presence-a"], "e", "x")]);
    assert.equal(requests, 2, "one for each page, before the restart");
    assert.equal((await server.metrics()).match(/^dunlin_token_checks_total\S* (\d+)/m)[1], "2", "one for each connection");
  });
});
