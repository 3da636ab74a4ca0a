// Tokens that carry the claims of other kinds of token. ../access/table.txt has the ordinary ones.

import assert from "node:assert/strict";
import { test } from "node:test";
import { RawClient } from "../support.mjs";
import { Bare, Client, code, inSeconds, near, shared as app, sign } from "./support.mjs";

const [OPEN, LIVE, OF_USERS, NAMED, CLOSED, ASKED, DOLLAR, LISTED, UNLISTED] = ["open.a", "live.a", "news", "closed.42", "closed.7", "asked.a", "$open.a", "open.a#42", "open.a#7"];
const [PRIVATE, OTHERS, ENCRYPTED, PRESENCE, OF_USER] = ["private-user.42", "private-user.7", "private-encrypted-a", "presence-a", "#server-to-user-42"];
const CHANNELS = [OPEN, LIVE, OF_USERS, NAMED, CLOSED, ASKED, PRIVATE, OTHERS, ENCRYPTED, PRESENCE, DOLLAR, LISTED, UNLISTED, OF_USER];

const claims = { sub: "42", exp: inSeconds(600) };
const provider = { secret: "the secret of the identity provider" };
/** All are of user 42. Each claims as much as another kind could grant. */
const TOKENS = {
  none: () => undefined,
  app: () => sign({ ...claims, subscribe: [NAMED, PRIVATE, PRESENCE], channels: [OTHERS] }, { secret: "shared-secret" }, { kid: "shared-key" }),
  issuer: (channel) => sign({ ...claims, iss: "provider", subscribe: ["*"], channel, channels: [channel] }, provider),
  connection: () => sign({ ...claims, subscribe: ["*"] }, app),
  subscription: (channel) => sign({ ...claims, channel, subscribe: ["*"] }, app),
  otherApp: (channel) => sign({ ...claims, channel }),
};

/** Resolves to the reply to the last command, or to nothing if the connection ends. */
async function centrifuge(t, ...commands) {
  const client = await new Bare(t, { path: `${app.path}/connection/websocket` }).send(...commands.map((command, index) => ({ id: index + 1, ...command })));
  client.ended.then(() => client.push({ id: commands.length }));
  return client.reply(commands.length).finally(() => client.socket.terminate());
}

async function pusher(t, channel, auth) {
  const client = new RawClient(t, `${app.path}?protocol=7`);
  await client.established();
  client.send("pusher:subscribe", { channel, auth });
  const { event } = await client.frames.when("an answer", (frames) => frames[1]);
  client.socket.terminate();
  return event.endsWith("subscription_succeeded");
}

async function get(path, token) {
  const response = await fetch(near.origin + path, { headers: token && { authorization: `Bearer ${token}` } });
  await response.body.cancel();
  assert.ok([200, 400, 401, 403].includes(response.status), `${path}: ${response.status}`);
  return response.ok;
}

const OF_CONNECTIONS = { none: [OPEN, LIVE], issuer: [OPEN, LIVE, OF_USERS, NAMED, PRIVATE, LISTED, OF_USER], connection: [OPEN, LIVE, OF_USERS, LISTED] };
const sse = (channel) => `${app.path}/sse?${new URLSearchParams({ channel })}`;

/** How to try a channel, and the channels that each credential opens. `other`: for those not named. */
const WAYS = {
  "Centrifuge's subscribe": [async (t, channel, token) => (await centrifuge(t, { connect: { token } }, { subscribe: { channel } })).subscribe, OF_CONNECTIONS],
  "Centrifuge's connect": [async (t, channel, token) => (await centrifuge(t, { connect: { token, subs: { [channel]: {} } } })).connect?.subs?.[channel], OF_CONNECTIONS],
  "a token in Centrifuge's subscribe": [
    async (t, channel, token) => (await centrifuge(t, { connect: { token: await TOKENS.connection() } }, { subscribe: { channel, token } })).subscribe,
    { none: OF_CONNECTIONS.connection, subscription: CHANNELS.filter((channel) => channel !== OF_USER) },
  ],
  "Centrifuge's history": [
    async (t, channel, token) => (await centrifuge(t, { connect: { token } }, { history: { channel, limit: 1 } })).history,
    { none: [OPEN], issuer: [OPEN, OF_USERS, NAMED, PRIVATE, LISTED], connection: [OPEN, OF_USERS, LISTED] },
  ],
  "Pusher's subscribe": [
    pusher,
    { none: [OPEN, LIVE], app: [OPEN, LIVE, NAMED, PRIVATE, PRESENCE], issuer: [OPEN, LIVE, NAMED, PRIVATE], other: [OPEN, LIVE] },
  ],
  "an event stream": [(_, channel, token) => get(sse(channel), token), { none: [OPEN, LIVE], app: [OPEN, LIVE, NAMED, PRIVATE, OF_USER], issuer: [OPEN, LIVE, NAMED, PRIVATE, OF_USER] }],
  "the history route": [(_, channel, token) => get(`/apps/shared/channels/${encodeURIComponent(channel)}/history`, token), { app: [OPEN, NAMED, PRIVATE, PRESENCE], issuer: [OPEN, NAMED, PRIVATE] }],
};

async function opened(attempt) {
  const results = await Promise.all(CHANNELS.map(attempt));
  return CHANNELS.filter((_, index) => results[index]);
}

for (const [way, [attempt, expected]] of Object.entries(WAYS)) {
  for (const [kind, token] of Object.entries(TOKENS)) {
    test(`${way} with the credential ${kind}`, async (t) => {
      assert.deepEqual(await opened(async (channel) => attempt(t, channel, await token(channel))), expected[kind] ?? expected.other ?? []);
    });
  }
}

test("a token for reading a private channel does not publish in it", async (t) => {
  const client = new Client(t, { app, user: null, token: await TOKENS.issuer() });
  await client.subscribe(PRIVATE);
  await client.subscribe("private-chat.42");
  assert.deepEqual(await Promise.all([PRIVATE, OTHERS, "private-chat.42"].map((channel) => code(client.sdk.publish(channel, {})))), [103, 103, 0]);
});

test("a token of an issuer is refreshed before it expires, and has no grace", async (t) => {
  const token = await sign({ sub: "42", iss: "provider", exp: inSeconds(4) }, provider);
  const client = await new Bare(t, { path: `${app.path}/connection/websocket` }).send({ id: 1, connect: { token } });
  assert.ok((await client.reply(1)).connect.ttl <= 3);
  assert.equal(await client.code(), 3005);
});
