// All nodes of a durable cluster die and start again. The gateways and their WebSockets stay.

import assert from "node:assert/strict";
import { test } from "node:test";
import { kill } from "../killer.mjs";
import { Client, FORMS, open, publish, sign, unique, value } from "./support.mjs";

test("a new epoch costs no publication, and clients recover with it", async (t) => {
  const [live, ofClient, ofServer] = [unique("live"), unique("chat:"), unique("chat:")];
  const signedIn = FORMS.map((form) => new Client(t, { ...form, claims: { channels: [ofServer] } }));
  const subscriptions = await Promise.all(signedIn.map((client) => client.subscribe(ofClient)));
  // This one has a subscription that would miss publications while it connects again.
  const dart = new Client(t, { app: open, name: "dart", claims: { subs: { [live]: { override: { force_recovery: { value: false } } } } } });
  const token = await sign({ sub: dart.user, channel: "$kept", override: { force_recovery: { value: true } } }, open);
  const ofDart = await dart.subscribe("$kept", { token });
  assert.equal((await ofDart.nth("subscribed")).recoverable, true);
  // This one can recover all its subscriptions, so it is disconnected to learn the epoch.
  const recovering = new Client(t, { name: "dart" });
  subscriptions.push(await recovering.subscribe(ofClient));

  const publishAll = async (...numbers) => {
    for (const channel of [ofClient, ofServer, ...signedIn.map(({ user }) => `user:#${user}`)]) await publish(channel, numbers);
    for (const channel of ["$kept", live]) await publish(channel, numbers, {}, { app: open });
  };
  const received = async (client, count) => {
    await client.nth("publication", 2 * count);
    return [ofServer, `user:#${client.user}`].map((name) => client.all("publication").filter(({ channel }) => channel === name).map(({ data }) => value(data).n));
  };
  await publishAll(1);
  await kill("nodes");
  await publishAll(2, 3);
  for (const watched of [...subscriptions, ofDart, dart]) assert.deepEqual(await watched.upTo(3), [1, 2, 3]);
  for (const client of signedIn) assert.deepEqual(await received(client, 3), [[1, 2, 3], [1, 2, 3]]);
  // The commands of an emulated session reach no disk, so some may be lost.
  const isEmulated = (at) => ["http_stream", "sse"].includes(FORMS[at].transport);
  for (const [at, client] of signedIn.entries()) if (isEmulated(at)) await client.nth("connected", 2);
  for (const [at, client] of signedIn.entries()) assert.equal(client.all("connected").length, isEmulated(at) ? 2 : 1);
  assert.equal(dart.all("connected").length, 1);
  assert.equal((await recovering.nth("connecting", 2)).code, 3010);

  for (const { sdk } of signedIn) sdk.disconnect();
  await publishAll(4);
  for (const { sdk } of signedIn) sdk.connect();
  for (const subscription of subscriptions) assert.deepEqual(await subscription.upTo(4), [1, 2, 3, 4]);
  for (const client of signedIn) assert.deepEqual(await received(client, 4), [[1, 2, 3, 4], [1, 2, 3, 4]]);
});
