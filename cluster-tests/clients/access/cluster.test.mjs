// Namespaces that only the nodes have, rolling changes of them, and gateways that differ.

import assert from "node:assert/strict";
import { test } from "../tokens/support.mjs";
import { Place, SHOP, api, connect, patiently, table, token } from "./servers.mjs";
import { PusherWire, http } from "./wire.mjs";

const ALL = { sub: "42", subscribe: ["*"] };
const STRICT = '[[namespaces]]\nmatch = "room*"\nclient_history = "none"\npresence = "count"\nhistory_publications = 500\n';
const ONE_APP = { config: table(SHOP) };

/** Whether a client can read the past at a gateway. */
async function showsPast({ at }) {
  const { status } = await http(`/apps/${SHOP.id}/channels/private-room/history`, { at, headers: { authorization: `Bearer ${token(ALL)}` } });
  return { 200: true, 403: false }[status];
}

test("a rolling change restricts with the first node, and relaxes with the last", async (t) => {
  const { nodes, gateways } = await new Place(t).cluster({}, ONE_APP, ONE_APP);
  const allShow = async (expected) => (await Promise.all(gateways.map(showsPast))).every((shows) => shows === expected);
  await api(gateways[0], "publish", { channel: "private-room", data: "past" });
  assert.ok(await allShow(true));
  const [member, reader] = [await connect(t, gateways[0], ALL), await connect(t, gateways[0], ALL)];
  assert.ok((await member.ask({ subscribe: { channel: "presence-room" } })) && (await reader.ask({ subscribe: { channel: "private-room" } })));

  await nodes[0].restart({ config: STRICT });
  await patiently("the restriction", () => allShow(false), 10_000);
  await patiently("the member to be sent away", () => member.isClosed);
  assert.ok(member.code >= 3000 && member.code < 3500, `SDKs do not return after ${member.code}`);
  const counted = await PusherWire.open(SHOP, gateways[1].at);
  t.after(() => counted.close());
  assert.ok(await counted.ask("pusher:subscribe", { channel: "presence-room", auth: token(ALL) }));
  assert.ok(!(await (await connect(t, gateways[1], ALL)).ask({ subscribe: { channel: "presence-room" } }, { presence: { channel: "presence-room" } })), "members are only counted");

  let [isRolling, leaks] = [true, 0];
  const watching = (async () => {
    for (let round = 0; isRolling && round < 1e6; round++) leaks += (await Promise.all(gateways.map(showsPast))).filter(Boolean).length;
  })();
  for (const node of nodes.slice(1)) await node.restart({ config: STRICT });
  const { stdout } = await gateways[1].command("inspect", "channel", "private-room");
  assert.match(stdout, /History for clients: none.*match = "room\*" in the nodes' file/);
  assert.match(stdout, /History: .*500.*match = "room\*" in the owner's file/);
  assert.match(stdout, /Slow clients: .*\(default\)/);
  for (const node of nodes.slice(1)) await node.restart({ config: "" });
  isRolling = false;
  await watching;
  assert.equal(leaks, 0);
  await nodes[0].restart({ config: "" });
  await patiently("the history to be open again", () => allShow(true), 10_000);
  assert.ok(!reader.isClosed, "other clients stay");
});

test("status names a setting without effect, and each part in which gateways differ", async (t) => {
  const app = (id, changes, more) => table({ id, key: `${id}-key`, secret: `the secret of ${id}`, ...changes }, more);
  const first = ["same", "secret", "key", "events", "renamed", "alone"].map((id) => app(id)).join("");
  const second = app("same", {}, "connections_max = 7") + app("secret", { secret: "an old secret" }) + app("key", { key: "new-key" }) + app("events", {}, "client_events = true") + app("renamed", { id: "typo" });
  const { nodes, gateways } = await new Place(t).cluster({ config: `${STRICT}${["alone", "shpo"].map((id) => `[[namespaces]]\nmatch = "a"\napp = "${id}"\n`).join("")}` }, { config: first + STRICT }, { config: `${second}[[namespaces]]\nmatch = "pay-*"\nack = "disk"\nclient_history = "none"\n` });
  const began = performance.now();
  const ignored = async () => (await nodes[0].condition("namespace_ignored")) ?? "";
  await patiently("namespace_ignored", async () => /ack = "disk".*pay-\*.*nodes' file/.test(await ignored()), 10_000);
  const lines = await patiently("apps_differ", () => nodes[1].condition("apps_differ"), 55_000);
  t.diagnostic(`figure: gateways that differ were named after ${Math.round((performance.now() - began) / 1000)} s`);
  for (const part of [/secret.*the secrets differ between \(g1\) and \(g2\)/, /key.*the key differs/, /events.*the access settings differ/, /the id renamed at g1, but the id typo at g2/]) assert.match(lines, part);
  assert.doesNotMatch(lines, /same|alone|old secret|the secret of/);
  assert.match(await ignored(), /shpo.*no gateway has this app/);
  assert.doesNotMatch(await ignored(), /room|g1|alone/);
  const rules = (await nodes[0].command("inspect", "channel", "pay-1", "--app", "same")).stdout;
  for (const line of [/History for clients: none.*, at g2/, /History for clients: all.*, at g1/]) assert.match(rules, line);
  await gateways[1].restart({ config: first + app("shpo") });
  await patiently("both to end", async () => !(await nodes[0].condition("apps_differ")) && !(await ignored()));
});
