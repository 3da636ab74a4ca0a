// The ways to revoke and block, how clients return, and the limit of a user's connections.

import assert from "node:assert/strict";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { act, open as openPage, reads } from "../dashboard.mjs";
import { withoutBrowser } from "../support.mjs";
import { now, run, test } from "../tokens/support.mjs";
import { CONFIG, NAMES, client, post, publish, revoke, tokenOf } from "./revocable.mjs";
import { Place, SHOP, api, patiently, table, token } from "./servers.mjs";
import { FORMS } from "./ways.mjs";
import { CentrifugeWire, PusherWire, Wire, hmac, http } from "./wire.mjs";

const OTHER = { id: "other", key: "other-key", secret: "the secret of the other" };
const server = (t, config = CONFIG, role = "server") => new Place(t).single(role, { config });
const ends = async (wire) => (await wire.next("the end", () => false), wire.code);

/** The code of the refusal of a token over HTTP, or "valid". */
async function standing({ at }, bearer) {
  const { status, text } = await http(`/apps/${SHOP.id}/channels/private-room/history`, { at, headers: { authorization: `Bearer ${bearer}` } });
  return status === 200 ? "valid" : JSON.parse(text).code;
}

/** For each protocol, a function that opens a connection with a token. `isServed` says whether it has succeeded. */
const OPENERS = {
  async pusher({ at }, auth) {
    const wire = await PusherWire.open(SHOP, at);
    return Object.assign(wire, { isServed: await wire.ask("pusher:subscribe", { channel: "private-room", auth }) });
  },
  async stream({ at }, bearer) {
    const wire = new Wire(at).stream(`/app/${SHOP.key}/sse?channel=private-room&token=${bearer}`);
    wire.status = (await wire.next("the head", ({ status }) => status)).status;
    return Object.assign(wire, { isServed: wire.status === 200 });
  },
  ...Object.fromEntries(FORMS.map((form) => [form, async ({ at }, bearer) => {
    const wire = await CentrifugeWire.open(SHOP, form, { token: bearer }, at);
    return Object.assign(wire, { isServed: Boolean(wire.connected) });
  }])),
};

async function open(t, way, gateway, bearer) {
  const wire = await OPENERS[way](gateway, bearer);
  t.after(() => wire.close());
  return wire;
}

test("each library returns with a new token, without a loss and without a fast loop", async (t) => {
  const { gateways } = await new Place(t).cluster({}, { config: CONFIG }, { config: CONFIG });
  const [channels, sent, fetches] = [["private-kept", "private-lost"], [], NAMES.map(() => 0)];
  let allowed = channels;
  const clients = await Promise.all(NAMES.map((name, at) => client(t, name, gateways[at % 2], channels, () => (fetches[at]++, tokenOf("ann", allowed))).subscribed()));
  const send = async () => {
    sent.push(`kept-${sent.length}`);
    await publish(gateways[0], "private-kept", sent.at(-1));
  };
  await send();
  await Promise.all(clients.map((each) => each.has(sent[0])));
  allowed = ["private-kept"];
  await revoke(gateways[1], "ann");
  await publish(gateways[0], "private-lost", "secret");
  for (let count = 0; count < 40; count++) await send().then(() => sleep(250));
  await Promise.all(clients.map((each) => each.has(sent.at(-1))));
  for (const { name, items } of clients) assert.deepEqual(items.filter((item) => !channels.includes(item)), sent, name);
  assert.ok(fetches.every((count) => count <= 16), `${fetches}`);

  const times = [];
  for (let user = 0; user < 300; user++) {
    const start = performance.now();
    assert.equal((await post(gateways[user % 2], `/users/${user}/revoke`, {})).status, 200);
    times.push(performance.now() - start);
  }
  times.sort((left, right) => left - right);
  console.log(`figure: a revocation is answered after ${times[150].toFixed(1)} ms, p99 ${times[296].toFixed(1)} ms`);
});

test("a storm of reconnects needs no more messages on the bus than without the setting", async (t) => {
  const config = CONFIG + table(OTHER);
  const { gateways: [gateway] } = await new Place(t).cluster({}, { config });
  const requests = async () => {
    const lines = (await (await fetch(`http://${gateway.admin}/metrics`)).text()).split("\n");
    return lines.filter((line) => /^dunlin_bus_messages_published_total.*kind="request/.test(line)).reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
  };
  const storm = async (app) => {
    const before = await requests();
    for (let user = 0; user < 500; user++) {
      const wire = await CentrifugeWire.open(app, "websocket", { token: token({ sub: `${user}`, iat: now(), exp: now() + 60 }, app) }, gateway.at);
      assert.ok(wire.connected);
      t.after(() => wire.close());
    }
    return (await requests()) - before;
  };
  const [without, withIt] = [await storm(OTHER), await storm(SHOP)];
  console.log(`figure: 500 connections send ${without} requests to nodes, and ${withIt} with revocable_for_s`);
  assert.ok(without >= 400 && withIt < without * 1.5, `${withIt} and ${without}`);
});

test("a revocation and a block end the connections of all protocols, with their codes", async (t) => {
  const own = await server(t);
  for (const [user, body, codes, refusal] of [["ann", {}, [4200, 3005], "revoked_token"], ["bob", { issued_before: 0, block_s: 600 }, [4009, 3503], "blocked_user"]]) {
    const [bearer, ways] = [tokenOf(user), Object.keys(OPENERS)];
    const [wires, spared] = [await Promise.all(ways.map((way) => open(t, way, own, bearer))), await open(t, "pusher", own, tokenOf("eve"))];
    assert.ok(wires.every((wire) => wire.isServed));
    await revoke(own, user, body);
    assert.deepEqual((await Promise.all(wires.map(ends))).slice(0, 3), [codes[0], undefined, codes[1]]);
    for (const way of ways) assert.ok(!(await open(t, way, own, bearer)).isServed, way);
    assert.equal(await standing(own, bearer), refusal);
    assert.ok(await spared.ask("pusher:ping", {}));
  }
  const [signedIn, user_data] = [await PusherWire.open(SHOP, own.at), '{"id":"bob"}'];
  await signedIn.send("pusher:signin", { auth: `${SHOP.key}:${hmac(SHOP.secret, `${signedIn.id}::user::${user_data}`)}`, user_data });
  assert.equal(await ends(signedIn), 4009);
});

test("a block ends a member if members are users, and keeps it out", async (t) => {
  const own = await server(t, table(SHOP, "revocable_for_s = 600\nmembers_are_users = true"));
  const enter = async () => {
    const [wire, channel, channel_data] = [await PusherWire.open(SHOP, own.at), "presence-room", '{"user_id":"ann"}'];
    const auth = `${SHOP.key}:${hmac(SHOP.secret, [wire.id, channel, channel_data].join(":"))}`;
    return Object.assign(wire, { isServed: await wire.ask("pusher:subscribe", { channel, auth, channel_data }) });
  };
  const member = await enter();
  await revoke(own, "ann", { block_s: 60 });
  const late = await enter();
  assert.deepEqual([member.isServed, await ends(member), late.isServed, await ends(late)], [true, 4009, false, 4009]);
});

test("an operator's block ends a member like a disconnect, and says if it can return", async (t) => {
  for (const areUsers of [false, true]) {
    const own = await server(t, table(SHOP, `revocable_for_s = 600\nmembers_are_users = ${areUsers}`));
    const wire = await PusherWire.open(SHOP, own.at);
    for (const user_id of [...Array(20).keys(), "ann"]) {
      const [channel, channel_data] = [`presence-${user_id}`, JSON.stringify({ user_id })];
      assert.ok(await wire.ask("pusher:subscribe", { channel, channel_data, auth: `${SHOP.key}:${hmac(SHOP.secret, [wire.id, channel, channel_data].join(":"))}` }));
    }
    const { code, stdout, stderr } = await own.command("revoke", "ann", "--app", SHOP.id, "--block", "1h");
    assert.deepEqual([code, await ends(wire), stdout.includes("members_are_users")], [0, 4009, !areUsers], stdout + stderr);
  }
});

test("users that keep coming back against a ban or a limit are no outage", async (t) => {
  const own = await server(t, table(SHOP, "revocable_for_s = 600\nconnections_per_user_max = 1"));
  const tokens = ["revoked", "blocked", "limited"].map((user) => tokenOf(user));
  await Promise.all([revoke(own, "revoked"), revoke(own, "blocked", { block_s: 600 })]);
  assert.ok((await open(t, "stream", own, tokens[2])).isServed);
  for (let round = 0; round < 30; round++) {
    for (const way of ["pusher", "stream", "websocket"]) await Promise.all(tokens.map(async (bearer) => (await open(t, way, own, bearer)).close()));
    await sleep(500);
  }
  const { code, stdout } = await own.command("status");
  assert.match(stdout, /user_limit/);
  assert.doesNotMatch(stdout, /were refused|blocked_user|revoked_token/);
  assert.equal(code, 0, stdout);
});

test("the server API revokes, blocks and unblocks", async (t) => {
  const own = await server(t);
  const [old, young] = [tokenOf("ann", ["*"], now() - 100), tokenOf("ann")];
  const both = () => Promise.all([old, young].map((bearer) => standing(own, bearer)));
  await api(own, "invalidate_user_tokens", { user: "ann", issued_before: now() - 50 });
  assert.deepEqual(await both(), ["revoked_token", "valid"]);
  await api(own, "block_user", { user: "ann", expire_at: now() + 100 });
  assert.deepEqual(await both(), ["blocked_user", "blocked_user"]);
  await api(own, "unblock_user", { user: "ann" });
  assert.deepEqual(await both(), ["revoked_token", "valid"]);
  await api(own, "block_user", { user: "ann", expire_at: now() + 2 });
  await patiently("the end of the block", async () => (await standing(own, young)) === "valid");
  await assert.rejects(api(own, "block_user", { user: "ann" }), /expire_at/);
  await assert.rejects(api(own, "invalidate_user_tokens", { user: "ann", channel: "news" }), /all channels/);
});

test("bad requests and tokens that could not be revoked are refused with the reason", async (t) => {
  const own = await server(t);
  for (const [body, reason] of [[{ block: 5 }, /unknown field `block`/], [{ block_s: -1 }, /seconds/], [{ block_s: 1e9 }, /30 days/], [{ issued_before: Date.now() }, /seconds since 1970/]]) {
    const { status, text } = await post(own, "/users/ann/revoke", body);
    assert.equal(status, 400);
    assert.match(text, reason);
  }
  for (const claims of [{}, { iat: now(), exp: now() + 601 }, { iat: now() + 60 }, { iat: now(), exp: now() + 60, sub: 4.5 }, { iat: now(), exp: now() + 60, sub: ["ann"] }]) assert.equal(await standing(own, token({ sub: "ann", subscribe: ["*"], ...claims })), "bad_token");
  assert.equal(await standing(own, token({ subscribe: ["*"] })), "valid");
  assert.match((await post(await server(t, table(SHOP)), "/users/ann/revoke", {})).text, /set revocable_for_s/);
});

test("an operator revokes and blocks, and the console says so", async (t) => {
  const [own, bearer] = [await server(t, CONFIG, "dev"), tokenOf("ann")];
  const says = async (pattern, ...words) => {
    const { stdout, stderr } = await own.command(...words, "--app", SHOP.id);
    assert.match(stdout + stderr, pattern);
  };
  const wire = await open(t, "pusher", own, bearer);
  await says(/^not blocked; no token is revoked/, "inspect", "user", "ann");
  await says(/^blocked until .*; tokens issued before .* are revoked/, "revoke", "ann", "--block", "24h");
  assert.equal(await ends(wire), 4009);
  await publish(own, "private-room", "secret");
  await says(/^blocked until/, "inspect", "user", "ann");
  await says(/The user is blocked for another/, "explain", "--user", "ann", "--channel", "private-room");
  await says(/^not blocked; tokens issued before/, "revoke", "ann", "--unblock");
  assert.equal(await standing(own, bearer), "revoked_token");
});

test("the dashboard blocks and unblocks a user", { skip: withoutBrowser }, async (t) => {
  const place = new Place(t);
  const file = join(place.folder, "tokens");
  const { stdout } = await run(["token", "admin", "--name", "support", "--scope", "cluster:admin,content:read", "--file", file]);
  const own = await place.single("server", { config: CONFIG, flags: ["--admin-token-file", file] });
  const page = await openPage(t, `http://${own.admin}/#users/${SHOP.id}/ann`, { token: stdout.trim() });
  const old = tokenOf("ann");
  await act(page, "Block for a day", /all connections and tokens of the user are refused/);
  await reads(page, "main", /Blocked until/);
  assert.equal(await standing(own, old), "blocked_user");
  await act(page, "Unblock", /A block of the user ends/);
  await reads(page, "main button", /Block for a day/);
  await reads(page, "main", /Tokens issued before .* are revoked/);
  assert.equal(await standing(own, old), "revoked_token");
});

test("one user cannot take more than its places, in any protocol", async (t) => {
  const own = await server(t, table(SHOP, "connections_per_user_max = 3"));
  for (const way of Object.keys(OPENERS)) {
    const bearer = tokenOf(`user of ${way}`);
    const wires = await Promise.all(Array.from({ length: 8 }, () => open(t, way, own, bearer)));
    await patiently(`five refusals by ${way}`, () => wires.filter((wire) => wire.isClosed).length >= 5);
    assert.equal(wires.filter((wire) => wire.isServed && !wire.isClosed).length, 3, way);
    const refused = await Promise.all(["pusher", "websocket", "stream"].map((other) => open(t, other, own, bearer)));
    assert.deepEqual([await ends(refused[0]), await ends(refused[1]), refused[2].status], [4100, 3504, 429], way);
    assert.ok((await open(t, way, own, tokenOf(`another of ${way}`))).isServed, way);
    wires.find((wire) => !wire.isClosed).close();
    await patiently(`a free place by ${way}`, async () => (await open(t, "stream", own, bearer)).isServed);
  }
});
