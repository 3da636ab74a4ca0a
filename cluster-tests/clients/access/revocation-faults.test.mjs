// The promise of a revocation while nodes die, a gateway is frozen, or a server is killed.

import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { test } from "../tokens/support.mjs";
import { CONFIG, NAMES, client, post, publish, revoke, tokenOf } from "./revocable.mjs";
import { Place, SHOP, patiently } from "./servers.mjs";
import { PusherWire, Wire, http } from "./wire.mjs";

const [ROUNDS, KILLS, LANES] = ["SOAK" in process.env ? 1000 : 150, 3, 12];
const cluster = (t) => new Place(t).cluster({}, { config: CONFIG }, { config: CONFIG });
const read = async ({ at }, token) => (await http(`/apps/${SHOP.id}/channels/private-room/history`, { at, headers: { authorization: `Bearer ${token}` } })).status;

test("no revoked client gets what is published right after the answer, while nodes are killed", async (t) => {
  const { nodes, gateways } = await cluster(t);
  const leaks = [];
  let [rounds, kills] = [0, 0];
  const goesOn = () => rounds < ROUNDS || kills < KILLS;
  const kill = async () => {
    for (; goesOn(); kills++) {
      const node = nodes[kills % nodes.length];
      await sleep(1000);
      // On busy cores, an owner can have dropped a slow standby meanwhile. The kill would then take the last copy.
      await Promise.all(nodes.map((each) => each.ready("?protected")));
      await node.stop("SIGKILL");
      await sleep(kills % 2 ? 4000 : 200);
      node.start();
      await Promise.all(nodes.map((each) => each.ready("?protected")));
    }
  };
  const lane = async (_, number) => {
    const channel = `private-lane-${number}`;
    const witnesses = await Promise.all(gateways.map((gateway) => client(t, "pusher-js", gateway, [channel], () => tokenOf("witness")).subscribed()));
    while (goesOn()) {
      const round = rounds++;
      const [token, secret, gateway] = [tokenOf(`user-${round}`), `secret-${round}`, (shift) => gateways[(round >> shift) % 2]];
      const clients = await Promise.all(NAMES.slice(0, 3).map((name, at) => client(null, name, gateway(at), [channel], () => token).subscribed()));
      await revoke(gateway(3), `user-${round}`);
      await publish(gateway(4), channel, secret);
      await Promise.all(witnesses.map((witness) => witness.has(secret)));
      witnesses.forEach((witness) => (witness.items.length = 0));
      // Every tenth stays until it has tried to recover.
      sleep(round % 10 ? 100 : 4000).then(() => clients.forEach(({ name, items, close }) => (close(), items.includes(secret) && leaks.push(`${name}: ${secret}`))));
      if (rounds > ROUNDS) await sleep(200);
    }
  };
  await Promise.all([kill(), ...Array.from({ length: LANES }, lane)]);
  await sleep(4500);
  assert.deepEqual([leaks, await nodes[0].condition("standings_lost")], [[], undefined]);
  console.log(`figure: ${rounds} rounds of revoking and publishing, with ${kills} killed nodes`);
});

test("a frozen gateway delays the answer, and then gives a revoked client nothing", async (t) => {
  const { gateways: [frozen, other] } = await cluster(t);
  const connect = (user, token = tokenOf(user)) => Promise.all(NAMES.map((name) => client(t, name, frozen, ["private-room"], () => token).subscribed()));
  const [revoked, spared] = [await connect("ann"), await connect("bob")];
  frozen.signal("SIGSTOP");
  assert.equal((await post(other, "/users/ann/revoke", {})).status, 200);
  await publish(other, "private-room", "secret");
  frozen.signal("SIGCONT");
  await Promise.all(spared.map((each) => each.has("secret")));
  await sleep(4000);
  for (const { name, items } of revoked) assert.deepEqual(items, ["private-room"], name);
});

test("without a majority, tokens get 503, a revocation says that it has failed, status says why, and clients stay", async (t) => {
  const { nodes, gateways: [gateway] } = await cluster(t);
  const token = tokenOf("ann");
  const waiting = await Promise.all(NAMES.map((name) => client(t, name, gateway, ["private-room"], () => token).subscribed()));
  const stream = new Wire(gateway.at).stream(`/app/${SHOP.key}/sse?channel=private-room&token=${token}`);
  const pusher = await PusherWire.open(SHOP, gateway.at);
  t.after(() => (stream.close(), pusher.close()));
  assert.ok(await pusher.ask("pusher:subscribe", { channel: "private-room", auth: token }));
  const pausedAt = Date.now();
  nodes.forEach((node) => node.signal("SIGSTOP"));
  await sleep(3500);
  const [answer, status] = await Promise.all([post(gateway, "/users/bob/revoke", {}), read(gateway, token)]);
  assert.deepEqual([answer.status, status], [503, 503]);
  assert.match(answer.text, /may still have access; repeat/);
  await patiently("the condition", async () => /standings_unknown"[^\n]* 1\n/.test(await (await fetch(`http://${gateway.admin}/metrics`)).text()));
  await pusher.send("pusher:unsubscribe", { channel: "other" });
  assert.ok(await pusher.ask("pusher:ping", {}), "a ping overtakes the command that waits");
  stream.text = "";
  // Centrifuge pings after 25 s, and expects the pong within 8 s.
  await sleep(pausedAt + 37_000 - Date.now());
  assert.match(stream.text, /^(:\nevent: dunlin:ping\n\n)+$/);
  nodes.forEach((node) => node.signal("SIGCONT"));
  await publish(gateway, "private-room", "again");
  await Promise.all(waiting.map((each) => each.has("again")));
  for (const { name, items } of waiting) assert.deepEqual([...new Set(items.slice(1))], ["again"], `${name} has subscribed once`);
});

test("status says so if all nodes have crashed and lost their logs", async (t) => {
  const place = new Place(t);
  const { nodes, gateways: [gateway] } = await place.cluster({}, { config: CONFIG });
  await revoke(gateway, "ann", { block_s: 600 });
  await Promise.all(nodes.map((node) => node.stop("SIGKILL")));
  for (const name of ["n1", "n2", "n3"]) rmSync(join(place.folder, name, "log"), { recursive: true });
  nodes.forEach((node) => node.start());
  await Promise.all(nodes.map((node) => node.ready()));
  await patiently("the loss", async () => /users since its start: 1/.test(await nodes[0].condition("standings_lost")));
  assert.ok(await nodes[0].condition("standings_may_be_lost"), "the nodes know it without a gateway");
});

for (const [signal, flags] of [["SIGKILL", ["--durable"]], ["SIGKILL", []], ["SIGTERM", []]]) {
  test(`a token stays refused after ${signal} for dunlin server ${flags}`, async (t) => {
    const server = await new Place(t).single("server", { config: CONFIG, flags });
    const tokens = ["ann", "bob", "eve"].map((user) => tokenOf(user));
    await revoke(server, "ann");
    await revoke(server, "bob", { issued_before: 0, block_s: 600 });
    for (let restart = 0; restart < 2; restart++) {
      await server.stop(signal);
      server.start();
      await server.ready();
      assert.deepEqual(await Promise.all(tokens.map((token) => read(server, token))), [401, 403, 200]);
    }
  });
}
