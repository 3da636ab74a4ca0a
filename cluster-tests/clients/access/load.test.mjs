// Clients and a backend of one app send valid commands that are drawn from SEED, in every protocol, and some
// never read. Another app and the app's own backend must be served. The caller checks the memory.

import assert from "node:assert/strict";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { appOf } from "./attempt.mjs";
import { FORMS } from "./ways.mjs";
import { CentrifugeWire, PusherWire, Wire, hmac, http, jwt, near, signed } from "./wire.mjs";

const [app, neighbour] = [appOf("migrated"), appOf("plain")];
const seed = Number(process.env.SEED ?? randomInt(1, 2 ** 31));
const LARGE = ["large-1", "large-2", "large-3"];
/** The load lasts until each app has had this many publications, also on a slow machine. */
const PUBLICATIONS_MIN = 25;

/** The draws of one actor. */
function random(number) {
  let state = (seed + number * 7919) % 2147483646 || 1;
  const below = (most) => (state = (state * 48271) % 2147483647) % most;
  const pick = (list) => list[below(list.length)];
  const many = (most, make) => Array.from({ length: 1 + below(most) }, make);
  return { below, pick, many, name: () => `n${below(2 ** 30)}${"x".repeat(pick([0, 0, 150]))}`, text: () => "x".repeat(pick([10, 1000, 9000])) };
}

const claims = (sub) => ({ sub, exp: Math.floor(Date.now() / 1000) + 3600, subscribe: ["*"], publish: ["*"] });
const publish = (to, channel, data) => signed(to, `/apps/${to.id}/events`, JSON.stringify({ name: "e", channel, data }));

/** Drops what arrives from now on. A deaf client reads nothing. */
function ignore(wire, isDeaf) {
  wire.take = () => {};
  if (isDeaf) wire.socket?.pause();
  return wire;
}

/** A request whose answer is dropped or never read. */
function fire(path, { body, headers }, isDeaf) {
  const sent = request(near.origin + path, { method: body ? "POST" : "GET", headers, agent: false }, (response) => response.on("error", () => {})[isDeaf ? "pause" : "resume"]());
  sent.on("error", () => {}).end(body);
  return { close: () => sent.destroy() };
}

/** Each opens a connection, sends a burst, and resolves to what must be closed. */
const ACTORS = [
  async function centrifuge({ below, pick, many, name, text }) {
    const wire = await CentrifugeWire.open(app, pick(FORMS.slice(0, 5)), { token: jwt(app.tokens, { ...claims(name().slice(0, 9)), info: text().slice(0, 900) }) });
    if (!wire.connected) return wire;
    ignore(wire, below(3) === 0);
    const commands = [
      () => ({ history: { channel: pick(LARGE), limit: 300 } }),
      () => ({ subscribe: { channel: name() } }),
      () => ({ subscribe: { channel: name(), tf: { key: "k", cmp: "in", vals: many(20, () => text().slice(0, 200)) } } }),
      () => ({ subscribe: { channel: pick(LARGE), recover: true, recoverable: true, offset: 0 } }),
      () => ({ unsubscribe: { channel: pick(LARGE) } }),
      () => ({ presence: { channel: pick(LARGE) } }),
      () => ({ publish: { channel: name(), data: wire.raw(text()) } }),
      () => ({ rpc: { method: "m", data: wire.raw(text()) } }),
    ];
    const kinds = many(3, () => pick(commands));
    for (const _ of many(8, () => 0)) {
      const frame = [];
      for (let id = 2, bytes = 0; id < 250 && bytes < 45_000; id++) bytes += JSON.stringify(frame[frame.push({ id, ...pick(kinds)() }) - 1].publish ?? frame.at(-1)).length;
      await wire.send(frame);
    }
    return wire;
  },
  async function pusher({ below, pick, many, name, text }) {
    const wire = ignore(await PusherWire.open(app), below(3) === 0);
    const auth = (...parts) => `${app.key}:${hmac(app.secret, [wire.id, ...parts].join(":"))}`;
    const channel_data = JSON.stringify({ user_id: name().slice(0, 9), user_info: text().slice(0, 900) });
    const commands = [
      () => wire.send("pusher:subscribe", { channel: name() }),
      () => wire.send("pusher:subscribe", { channel: pick(LARGE), rewind: 100 }),
      () => wire.send("pusher:unsubscribe", { channel: pick(LARGE) }),
      (channel = `presence-${name()}`) => wire.send("pusher:subscribe", { channel, channel_data, auth: auth(channel, channel_data) }),
      (channel = `private-${name()}`) => [wire.send("pusher:subscribe", { channel, auth: auth(channel) }), wire.send("client-e", text(), channel)],
    ];
    const kinds = many(3, () => pick(commands));
    many(600, () => pick(kinds)());
    return wire;
  },
  ({ below, pick, many, name }) => fire(`/app/${app.key}/sse?rewind=100&${[pick(LARGE), ...many(20, name)].map((channel) => `channel=${channel}`).join("&")}`, {}, below(2) === 0),
  function token({ below, pick, many, name, text }) {
    const headers = { authorization: `Bearer ${jwt(app.secret, claims("42"), { kid: app.key })}` };
    const calls = many(20, () =>
      below(2) ? fire(`/apps/${app.id}/channels/${pick(LARGE)}/history`, { headers }, below(2) === 0) : fire(`/apps/${app.id}/events`, { headers, body: JSON.stringify({ name: "e", channels: many(5, name), data: text().slice(0, 1000) }) }),
    );
    return { close: () => calls.forEach((call) => call.close()) };
  },
  function serverApi({ below, pick, many, name }) {
    const commands = [() => ({ history: { channel: pick(LARGE), limit: -1 } }), () => ({ presence: { channel: pick(LARGE) } }), () => ({ channels: {} }), () => ({ presence_stats: { channel: name() } })];
    const kind = pick(commands);
    return fire(`/app/${app.key}/api/batch`, { body: JSON.stringify({ commands: many(2000, kind) }), headers: { "x-api-key": app.apiKey } }, below(2) === 0);
  },
];

test(`random commands with SEED=${seed}`, async (t) => {
  const proxy = createServer((_, response) => setTimeout(() => response.end('{"result":{}}'), 1000));
  await once(proxy.listen(Number(new URL(process.env.BACKEND).port), "127.0.0.1"), "listening");
  t.after(() => proxy.close().closeAllConnections());
  for (const channel of LARGE) for (let n = 0; n < 300; n++) assert.equal((await publish(app, channel, "x".repeat(10_000))).status, 200);
  const listeners = [neighbour, app].map((of) => new Wire().stream(`/app/${of.key}/sse?channel=quiet`));
  await Promise.all(listeners.map((wire) => wire.next("the head", ({ status }) => status)));
  t.after(() => listeners.forEach((wire) => wire.close()));

  const end = Date.now() + 1000 * Number(process.env.SECONDS);
  const delays = [];
  const continues = () => !t.signal.aborted && (Date.now() < end || delays.length < PUBLICATIONS_MIN);
  const act = async (_, number) => {
    const draws = random(number);
    while (continues()) {
      // The gateway may refuse or close any of them.
      const opened = await Promise.resolve((number < 3 ? ACTORS.at(-1) : draws.pick([ACTORS[0], ...ACTORS.slice(0, -1)]))(draws)).catch(() => {});
      await sleep(500 + draws.below(6000));
      opened?.close();
    }
  };
  const actors = Promise.all(Array.from({ length: 60 }, act));
  for (let n = 0; continues(); n++, await sleep(50)) {
    for (const [at, to] of [neighbour, app].entries()) {
      const [began, text] = [performance.now(), `number ${n}.`];
      const answer = await publish(to, "quiet", text);
      assert.equal(answer.status, 200, `${to.id}: ${answer.text}`);
      await listeners[at].next(text, () => listeners[at].text.includes(text));
      assert.ok(!listeners[at].isClosed, to.id);
      if (to === neighbour) delays.push(performance.now() - began);
    }
  }
  await actors;
  const metrics = (await http("/metrics", { at: new URL(`http://${process.env.DUNLIN_ADMIN}`) })).text;
  assert.match(metrics, /dunlin_errors_total\{kind="panic"\S* 0\n/);
  t.diagnostic(`figure: p99 of the other app, of ${delays.length}: ${Math.round(delays.sort((a, b) => a - b)[Math.floor(delays.length * 0.99)])} ms`);
});
