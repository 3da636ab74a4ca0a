// Each way in which a protocol refuses has its own app here, and reaches status, metrics and the console.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import WebSocket from "ws";
import { dunlin, test } from "../tokens/support.mjs";
import { eventually } from "../wait.mjs";
import { jwt } from "./wire.mjs";

const CENTRIFUGE = `[apps.centrifuge]\napi_key = "api-key"\ntokens.secret = "the secret of tokens"\n`;
const claims = { sub: "42", exp: Math.floor(Date.now() / 1000) + 600 };
const [right, wrong] = ["the secret of tokens", "an old secret"].map((secret) => jwt(secret, claims));
const pusher = (event, data) => ({ socket: "?protocol=7", frames: [{ event, data }] });
const centrifuge = (connect, ...more) => ({ socket: "/connection/websocket", frames: [{ connect }, ...more].map((command, at) => ({ id: at + 1, ...command })) });

/** The settings of an app, and an attempt that it refuses. */
const REFUSED = {
  signature: ["", pusher("pusher:subscribe", { channel: "private-a", auth: "signature:00" })],
  name: ["", pusher("pusher:subscribe", { channel: "no name" })],
  signin: ["", pusher("pusher:signin", { auth: "signin:00", user_data: '{"id":"42"}' })],
  event: ["", { socket: "?protocol=7", frames: [{ event: "client-a", channel: "private-a", data: {} }] }],
  origin: ['allowed_origins = ["https://shop.example"]', { ...pusher("pusher:ping", {}), origin: "https://other.example" }],
  disabled: ["enabled = false", pusher("pusher:ping", {})],
  stream: ["", { path: `/app/APP/sse?channel=private-a&token=${wrong}` }],
  history: ["", { path: "/apps/APP/channels/private-a/history", headers: { authorization: `Bearer ${wrong}` } }],
  publish: ["", { path: "/apps/APP/events", body: "{}" }],
  off: ["centrifuge = false", centrifuge({ token: right })],
  token: [CENTRIFUGE, centrifuge({ token: wrong })],
  anonymous: [CENTRIFUGE, centrifuge({})],
  unidirectional: [CENTRIFUGE, { path: "/app/APP/connection/uni_http_stream", body: JSON.stringify({ token: wrong }) }],
  proxy: [`${CENTRIFUGE}connect_proxy = "dead"\nproxies.dead.url = "http://127.0.0.1:1/"`, centrifuge({})],
  namespace: [CENTRIFUGE, centrifuge({ token: right }, { subscribe: { channel: "unknown:a" } })],
  personal: [`${CENTRIFUGE}personal_channel = true\n[[apps.centrifuge.namespaces]]\nname = ""`, centrifuge({ token: right }, { subscribe: { channel: "a" } })],
  wish: [CENTRIFUGE, centrifuge({ token: right, subs: { a: {} } })],
  silent: ["user_authentication_timeout_s = 1", { ...pusher("pusher:ping", {}), lasts: 4000 }],
  api: [CENTRIFUGE, { path: "/app/APP/api/publish", body: "{}", headers: { "x-api-key": "an old key" } }],
};

const app = (id, settings = "") => `[[apps]]\nid = "${id}"\nkey = "${id}"\nsecret = "the secret of ${id}"\n${settings}\n`;

function attempt({ at }, id, { socket, frames, origin, path, body, headers, lasts = 2000 }) {
  if (path) return fetch(new URL(path.replace("APP", id), at), { method: body ? "POST" : "GET", body, headers }).then((response) => response.text());
  const client = new WebSocket(`ws://${at.host}/app/${id}${socket}`, { origin });
  client.on("open", () => frames.forEach((frame) => client.send(JSON.stringify(frame)))).on("error", () => {});
  return sleep(lasts).then(() => client.terminate());
}

/** 20 times in 8 s. */
async function repeat(action) {
  const all = [];
  for (let round = 0; round < 20; round++) all.push(action(), await sleep(400));
  await Promise.all(all.flat());
}

test("status names each app whose attempts are all refused, within 15 s", async (t) => {
  const server = await dunlin(t, Object.entries(REFUSED).map(([id, [settings]]) => app(id, settings)).join(""));
  const began = performance.now();
  await repeat(() => Object.entries(REFUSED).map(([id, [, refused]]) => attempt(server, id, refused)));
  let missing;
  const isNamed = async () => {
    const { code, stdout } = await server.command("status", "--json");
    const lines = JSON.parse(stdout).conditions.find(({ name }) => name === "requests_all_refused")?.lines ?? [];
    missing = Object.keys(REFUSED).filter((id) => !lines.some((line) => line.startsWith(`${id},`)));
    return code === 1 && missing.length === 0;
  };
  await eventually(() => `status to name ${missing}`, isNamed, { ms: 15_000, intervalMs: 250 });
  t.diagnostic(`figure: status named all apps ${Math.round(performance.now() - began)} ms after the first of 20 attempts`);
  const metrics = await server.metrics();
  for (const id of Object.keys(REFUSED)) {
    assert.ok(JSON.parse((await server.command("inspect", "errors", "--app", id, "--json")).stdout).groups.length > 0, `the console knows ${id}`);
    }
  for (const name of ["connects", "channel_subscribes"]) assert.match(metrics, new RegExp(`dunlin_${name}_total\\S*"refused"\\S* [1-9]\\d+\n`));
});

test("strangers beside served users raise no alarm", async (t) => {
  const server = await dunlin(t, app("shop", CENTRIFUGE), { DUNLIN_WORKERS: "2" });
  await repeat(() => [
    attempt(server, "unknown", pusher("pusher:ping", {})),
    attempt(server, "shop", centrifuge({ token: wrong })),
    ...[1, 2, 3].map(() => attempt(server, "shop", centrifuge({ token: right }))),
  ]);
  const stranger = pusher("pusher:subscribe", { channel: "private-a", auth: "shop:00" });
  const users = Array.from({ length: 30 }, () => attempt(server, "shop", { ...pusher("pusher:ping", {}), lasts: 4000 }));
  await sleep(1000);
  await Promise.all([...users, attempt(server, "shop", { ...stranger, frames: Array(30).fill(stranger.frames[0]) })]);
  const { code, stdout } = await server.command("status");
  assert.equal(code, 0, stdout);
});

test("the console says that a token has lost its user", async (t) => {
  const server = await dunlin(t, app("shop"));
  const token = jwt("the secret of shop", { ...claims, sub: "u".repeat(129), subscribe: ["*"] }, { kid: "shop" });
  assert.equal((await fetch(new URL("/apps/shop/channels/private-a/history", server.at), { headers: { authorization: `Bearer ${token}` } })).status, 200);
  assert.match((await server.command("inspect", "errors")).stdout, /sign_in +invalid_user/);
});
