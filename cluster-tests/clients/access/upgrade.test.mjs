// What changes for clients at the end of an upgrade from 0.2.0. OLDER_DUNLIN is that release.

import assert from "node:assert/strict";
import { test } from "../tokens/support.mjs";
import { Place, SHOP, connect, patiently, table, token } from "./servers.mjs";
import { http } from "./wire.mjs";

const ALL = { sub: "42", subscribe: ["*"] };

test("`dunlin upgrade` lists what takes effect, and nothing does before", async (t) => {
  const [older, newer] = [{ program: process.env.OLDER_DUNLIN }, { program: process.env.DUNLIN }];
  const config = '[[namespaces]]\nmatch = "room*"\nclient_history = "none"\n';
  const { nodes, gateways: [gateway] } = await new Place(t).cluster({ ...older, config }, { ...older, config: table(SHOP) });
  const inForce = async () => {
    const { status } = await http(`/apps/${SHOP.id}/channels/private-room/history`, { at: gateway.at, headers: { authorization: `Bearer ${token(ALL)}` } });
    return [status, Boolean((await connect(t, gateway, ALL)).connected)].join();
  };
  for (const each of [...nodes, gateway]) await each.restart(newer);
  assert.equal(await inForce(), "200,false");
  const isListed = async () => /takes effect:\n.*client_history = "none".*room\*.*\n.*Centrifuge protocol for 1 app/.test((await nodes[0].command("upgrade")).stdout);
  await patiently("the list", isListed);
  assert.match(nodes[0].log, /the gateways' file needs these keys.*client_history/);
  await gateway.restart(older);
  assert.equal(await inForce(), "200,false");
  await gateway.restart(newer);
  const { code, stderr } = await nodes[0].command("upgrade", "--finish", "--yes", "--wait-s", "60");
  assert.equal(code, 0, stderr);
  await patiently("both to take effect", async () => (await inForce()) === "403,true", 10_000);
  assert.doesNotMatch((await nodes[0].command("upgrade")).stdout, /takes effect/);
});

test("a table that is too large for the bus is named, and keeps the upgrade from being finished", async (t) => {
  const config = Array.from({ length: 2400 }, (_, number) => `[[namespaces]]\nmatch = "${`${number}-`.padEnd(190, "x")}"\n`).join("");
  const { nodes } = await new Place(t).cluster({ program: process.env.OLDER_DUNLIN });
  for (const node of nodes) await node.restart({ program: process.env.DUNLIN, config });
  assert.match(await patiently("the condition", () => nodes[0].condition("namespace_ignored")), /bytes on the bus/);
  const { code, stderr } = await nodes[0].command("upgrade", "--finish", "--yes");
  assert.deepEqual([code > 0, /fewer or shorter patterns/.test(stderr)], [true, true], stderr);
});
