// One user with a connection in each protocol, and each way to disconnect that user.

import assert from "node:assert/strict";
import { test } from "node:test";
import { run } from "../tokens/support.mjs";
import { eventually } from "../wait.mjs";
import { Attempt } from "./attempt.mjs";
import { FORMS } from "./ways.mjs";
import { CentrifugeWire, Wire, jwt, signed } from "./wire.mjs";

/** The connections of a user, by name. Each is subscribed to the attempt's channel or to a presence channel. */
async function connect(t, attempt, user) {
  const { app, channel } = attempt;
  const claims = { sub: user, exp: Math.floor(Date.now() / 1000) + 600, subscribe: ["*"] };
  const token = jwt(app.secret, claims, { kid: app.key });
  const as = (name) => Object.assign(Object.create(attempt), { keep: (wire) => attempt.keep(wire), channel: name, owner: name.startsWith("#") ? user : undefined });
  const signedIn = await as(`#server-to-user-${user}`).pusher({ user, secret: app.secret });
  assert.ok(await signedIn.ask("pusher:subscribe", { channel, auth: token }));
  const stream = attempt.keep(new Wire().stream(`/app/${app.key}/sse?channel=${channel}&token=${token}`));
  assert.equal((await stream.next("the head", ({ status }) => status)).status, 200);
  const wires = { signedIn, stream, token: await attempt.pusher({ token }), member: await as(`presence-${user}`).pusher({ user, secret: app.secret }) };
  for (const form of app.hasCentrifuge ? FORMS : []) {
    wires[form] = attempt.keep(await CentrifugeWire.open(app, form, { token: jwt(app.tokens, { sub: user, channels: [channel] }) }));
    assert.ok(wires[form].connected, form);
  }
  t.after(() => attempt.end());
  return wires;
}

const WAYS = {
  terminate_connections: ({ app, me }) => signed(app, `/apps/${app.id}/users/${me}/terminate_connections`, "{}"),
  "the server API": (attempt) => attempt.api("disconnect", { user: attempt.me }),
  async "dunlin disconnect"({ app, me }) {
    const { code, stdout, stderr } = await run(["disconnect", me, "--app", app.id, "--admin", process.env.DUNLIN_ADMIN]);
    assert.equal(code, 0, stderr);
    assert.equal(stdout, `closed ${app.hasCentrifuge ? 12 : 4} connections\n`);
  },
};

/** Resolves to the names of the connections that have ended, when the others have received a later message. */
async function ended(attempt, wires, expected) {
  await eventually("the ends", () => expected.every((name) => wires[name].isClosed)).catch(() => {});
  await attempt.publish(attempt.marker);
  for (const [name, wire] of Object.entries(wires)) {
    if (name === "member") await (wire.isClosed || wire.ask("pusher:ping", {}));
    else await wire.next("a later message", () => wire.text.includes(attempt.marker));
    assert.ok(!wire.isClosed || !wire.text.includes(attempt.marker), name);
  }
  return Object.keys(wires).filter((name) => wires[name].isClosed);
}

// The app `events` has members_are_users.
for (const [app, way] of [...Object.keys(WAYS).map((way) => ["migrated", way]), ["events", "terminate_connections"], ["plain", "dunlin disconnect"]]) {
  test(`${way} ends all connections of one user of the app ${app}`, async (t) => {
    const attempt = new Attempt({ app, credential: "token", action: "" }, "private-X");
    const [mine, others] = [await connect(t, attempt, attempt.me), await connect(t, attempt, `other-${attempt.me}`)];
    await WAYS[way](attempt);
    const expected = Object.keys(mine).filter((name) => name !== "member" || app === "events" || way === "dunlin disconnect");
    assert.deepEqual(await ended(attempt, mine, expected), expected);
    assert.deepEqual([mine.signedIn.code, mine.token.code], [4009, 4009]);
    assert.deepEqual(await ended(attempt, others, []), []);
  });
}

test("a code after which Centrifuge reconnects lets Pusher's clients reconnect too", async (t) => {
  const attempt = new Attempt({ app: "migrated", credential: "token", action: "" }, "private-X");
  const wires = await connect(t, attempt, attempt.me);
  await attempt.api("disconnect", { user: attempt.me, disconnect: { code: 4000, reason: "again" } });
  await eventually("the ends", () => wires.signedIn.isClosed && wires.websocket.isClosed && wires.stream.isClosed);
  assert.deepEqual([wires.signedIn.code, wires.websocket.code], [4200, 4000]);
});

test("an order for one client spares the user's other connections", async (t) => {
  const attempt = new Attempt({ app: "migrated", credential: "token", action: "" }, "private-X");
  const wires = await connect(t, attempt, attempt.me);
  await attempt.api("disconnect", { user: attempt.me, client: wires.sse.connected.client });
  assert.deepEqual(await ended(attempt, wires, ["sse"]), ["sse"]);
  for (const { text } of [wires.signedIn, wires.token, wires.stream]) assert.doesNotMatch(text, /disconnect|client"/);
});

test("`dunlin disconnect` fails for an app that no gateway has", async () => {
  const { code, stderr } = await run(["disconnect", "42", "--app", "absent", "--admin", process.env.DUNLIN_ADMIN]);
  assert.notEqual(code, 0);
  assert.match(stderr, /no app has the id absent/);
});
