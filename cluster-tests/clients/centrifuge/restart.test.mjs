// A durable server restarts. Each channel from before then begins a new epoch.

import assert from "node:assert/strict";
import { dunlin, test } from "../tokens/support.mjs";
import { Bare, Client, main, publish, sign } from "./support.mjs";

const CONFIG = `
durable = true
[[namespaces]]
match = "plain:*"
history_publications = 0
[[apps]]
id = "app-id"
key = "app-key"
secret = "app-secret"
[apps.centrifuge]
api_key = "${main.apiKey}"
tokens = { secret = "${main.secret}" }
expiry_grace_s = 1
namespaces = [
  { name = "kept", allow_subscribe_for_client = true },
  { name = "live", allow_subscribe_for_client = true, force_recovery = false },
  { name = "plain", allow_subscribe_for_client = true },
  { name = "positioned", allow_subscribe_for_client = true, force_recovery = false, force_positioning = true },
  { name = "latest", allow_subscribe_for_client = true, force_recovery_mode = "cache" },
]`;
const NAMESPACES = ["kept", "live", "plain", "positioned", "latest"];

for (const signal of ["SIGTERM", "SIGKILL"]) {
  test(`subscriptions that begin after a ${signal} get every publication, and last`, async (t) => {
    const server = await dunlin(t, CONFIG);
    const { at } = server;
    const [ofClient, ofServer] = ["client", "server"].map((name) => NAMESPACES.map((namespace) => `${namespace}:${name}`));
    const all = [...ofClient, ...ofServer, "kept:resumed"];
    const before = await Promise.all(all.map((channel) => publish(channel, [1], {}, { at })));
    await server.stop(signal);
    await server.start();

    const client = new Client(t, { at, claims: { channels: ofServer } });
    const subscriptions = await Promise.all([...ofClient.map((channel) => client.subscribe(channel)), client.subscribe("kept:resumed", { since: before.at(-1) })]);
    assert.equal((await subscriptions.at(-1).nth("subscribed")).recovered, true);
    for (const channel of all) await publish(channel, [2, 3], {}, { at });
    for (const subscription of subscriptions) {
      assert.deepEqual(await subscription.upTo(3), [2, 3]);
      assert.equal(subscription.all("subscribing").length, 1, subscription.sdk.channel);
    }
    await client.nth("publication", 2 * ofServer.length);
    assert.equal(client.all("connected").length, 1);

    await client.away(() => publish(ofClient[0], [4], {}, { at }));
    assert.deepEqual(await subscriptions[0].upTo(4), [2, 3, 4]);
  });
}

test("Dart is disconnected where other SDKs are asked to subscribe again", async (t) => {
  const { at } = await dunlin(t, CONFIG);
  const subscribe = async (name) => {
    const [channel, exp] = ["kept:a", Math.ceil(Date.now() / 1000) + 2];
    return new Bare(t, { at }).send({ id: 1, connect: { name, token: await sign({ sub: "42" }) } }, { id: 2, subscribe: { channel, token: await sign({ sub: "42", channel, exp }) } });
  };
  const [dart, js] = await Promise.all(["dart", "js"].map(subscribe));
  assert.equal((await js.first("the push", ({ push }) => push?.unsubscribe)).push.unsubscribe.code, 2501);
  assert.equal(await dart.code(), 3006);
});
