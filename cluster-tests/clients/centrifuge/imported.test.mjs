// Settings of Centrifugo are imported, and the server then answers as Centrifugo does.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { temporary } from "../chart.mjs";
import { freePort } from "../port.mjs";
import { dunlin, listen, test } from "../tokens/support.mjs";
import { eventually, within } from "../wait.mjs";
import { Bare, api, inSeconds, main, numbers, post, publish, range, sign } from "./support.mjs";

const history = { history_size: 1000, history_ttl: "300s", force_recovery: true, allow_subscribe_for_client: true, allow_publish_for_client: true };
const NAMESPACES = [{ name: "chat", ...history }, { name: "latest", ...history, force_recovery_mode: "cache" }];

/** Imports settings, and starts a server with the result. */
async function imported(t, { client, ...more } = {}, { edit = (toml) => toml, variables } = {}) {
  const file = join(temporary(t), "config.json");
  const settings = { http_api: { key: main.apiKey }, client: { token: { hmac_secret_key: main.secret }, ...client }, channel: { namespaces: NAMESPACES }, ...more };
  writeFileSync(file, JSON.stringify(settings));
  const { status, stdout, stderr } = spawnSync(process.env.DUNLIN, ["import", "centrifugo", file], { env: {}, encoding: "utf8" });
  assert.equal(status, 0, stderr);
  return Object.assign(await dunlin(t, edit(stdout), variables), { report: stderr });
}

/** Sends one command, and resolves to its reply. */
async function ask(client, command) {
  const id = 100 + client.items.length;
  return (await client.send({ id, ...command })).reply(id);
}

test("the server API has an address of its own, and paths their prefixes", async (t) => {
  const port = await freePort();
  const http_server = { internal_address: "127.0.0.1", internal_port: String(port) };
  const { at, report } = await imported(t, { http_server, http_api: { insecure: true, handler_prefix: "/in/api" }, websocket: { handler_prefix: "/ws" } });
  assert.match(report, /warning.*server API/i);
  const client = await new Bare(t, { at, path: "/ws" }).connect();
  assert.ok(Math.abs(client.items[0].connect.time - Date.now()) < 60_000);
  await ask(client, { subscribe: { channel: "chat:a" } });
  const status = async (origin, path) => (await fetch(origin + path, { method: "POST", body: '{"channel":"chat:a","data":7}' })).status;
  for (const path of ["/in/api/publish", "/api/publish"]) assert.equal(await status(at.origin, path), 404);
  assert.equal(await status(`http://127.0.0.1:${port}`, "/in/api/publish"), 200);
  assert.equal((await client.first("the publication", ({ push }) => push)).push.pub.data, 7);
  await assert.rejects(new Bare(t, { at: new URL(`http://127.0.0.1:${port}`), path: "/ws" }).opened, /404/);
});

test("insecure clients need no token", async (t) => {
  const { at, report } = await imported(t, { client: { insecure: true } });
  assert.match(report, /EVERY CLIENT/);
  const client = new Bare(t, { at });
  for (const command of [{ connect: {} }, { subscribe: { channel: "a" } }, { publish: { channel: "a", data: 1 } }]) assert.equal((await ask(client, command)).error, undefined);
});

test("channels and info count every subscriber", async (t) => {
  const { at } = await imported(t);
  const clients = await Promise.all(["a", "a", "b"].map((sub) => new Bare(t, { at }).connect({ sub, channels: ["chat:a"] })));
  const becomes = (count) => eventually(`${count} clients`, async () => (await api("channels", {}, { at })).channels["chat:a"]?.num_clients === count);
  await becomes(3);
  await eventually("two users", async () => (await api("info", {}, { at })).nodes[0].num_users === 2);
  clients[0].socket.close();
  await becomes(2);
});

test("the older route takes what older libraries send", async (t) => {
  const { at } = await imported(t);
  const line = async (body) => (await fetch(`${at.origin}/api`, { method: "POST", body: JSON.stringify(body), headers: { "x-api-key": main.apiKey } })).json();
  assert.equal((await line({ method: "info", params: [] })).result.nodes.length, 1);
  assert.equal((await line({ params: { channel: "chat:a", data: 1 } })).result.offset, 1);
  assert.equal((await line({ method: 6, params: { channel: "chat:a" } })).result.offset, 1);
  assert.deepEqual((await line({ method: "nothing" })).error, { code: 104, message: "not found" });
  const { responses } = await api("broadcast", { channels: ["chat:a", null], data: 2, tags: { a: null } }, { at });
  assert.deepEqual([responses[0].result.offset, responses[1].error.code], [2, 107]);
  assert.deepEqual(await (await post("disconnect", { user: "a", whitelist: [null] }, { at })).json(), { result: {} });
});

test("commands and claims may have capitals, and lists may have holes", async (t) => {
  const { at } = await imported(t);
  const connect = async (claims) => ask(new Bare(t, { at }), { Connect: { Token: await sign(claims) } });
  assert.equal((await connect({ sub: "a", Exp: 1_000_000 })).error.code, 109);
  const { connect: listed } = await connect({ Sub: "a", EXP: inSeconds(600), Channels: ["chat:a", null, ""] });
  assert.deepEqual([listed.expires, Object.keys(listed.subs)], [true, ["chat:a"]]);
  assert.deepEqual(Object.keys((await connect({ sub: "a", subs: { "chat:A": null } })).connect.subs), ["chat:A"]);
});

test("a publication that no history keeps has no part in versions, and an empty cache recovers nothing", async (t) => {
  const { at } = await imported(t);
  const client = await new Bare(t, { at }).connect({ sub: "a", channels: ["chat:a"] });
  for (const [data, version, skip_history] of [[1, 5, true], [2, 2, false], [3, 1, true], [4, 2, false], [5, 3, false]]) await api("publish", { channel: "chat:a", data, version, skip_history }, { at });
  await client.first("the last", ({ push }) => push?.pub.data === 5);
  assert.deepEqual(client.items.slice(1).map(({ push }) => push.pub.data), [1, 2, 3, 5]);
  const { epoch } = await api("history", { channel: "latest:a" }, { at });
  assert.equal((await ask(client, { subscribe: { channel: "latest:a", recover: true, epoch } })).subscribe.recovered, undefined);
  assert.equal((await ask(client, { publish: { channel: "chat:a" } })).error.code, 107);
});

test("a history ages from its latest publication, also across a crash", async (t) => {
  const channel = { without_namespace: { history_size: 10, history_ttl: "12s" } };
  const server = await imported(t, { channel }, { edit: (toml) => `durable = true\n${toml}` });
  const { at } = server;
  for (const n of range(1, 4)) await sleep(n > 1 ? 4_500 : 0).then(() => publish("a", [n], {}, { at }));
  await server.stop();
  await server.start();
  assert.deepEqual(numbers(await api("history", { channel: "a", limit: -1 }, { at })), range(1, 4));
});

test("the SDK for C# gets its whole recovery in the reply", async (t) => {
  const { at } = await imported(t);
  const { epoch } = await publish("chat:a", range(1, 200), { text: "x".repeat(4_000) }, { at });
  const client = new Bare(t, { at });
  await ask(client, { connect: { name: "csharp", token: await sign({ sub: "a" }) } });
  const { subscribe } = await ask(client, { subscribe: { channel: "chat:a", recover: true, epoch } });
  assert.deepEqual([subscribe.recovered, numbers(subscribe)], [true, range(1, 200)]);
});

test("a client can ask for pings as frames", async (t) => {
  const { at } = await imported(t, { client: { ping_interval: "2s", pong_timeout: "1s" } });
  const client = await new Bare(t, { at, path: "/connection/websocket?cf_ws_frame_ping_pong=true", mute: true }).connect();
  for (const count of range(1, 3)) await within(`ping ${count}`, once(client.socket, "ping"));
  assert.equal(client.items.length, 1);
});

test("a full gateway refuses the upgrade", async (t) => {
  const { at } = await imported(t, { client: { connection_limit: 1 } });
  await new Bare(t, { at }).connect();
  await assert.rejects(new Bare(t, { at }).opened, /503/);
});

test("a proxy is followed within its origin, and gets the user of its address", async (t) => {
  const elsewhere = [];
  const other = await listen(t, (request, response) => (elsewhere.push(request.url), response.end("{}")));
  const backend = await listen(t, ({ url, headers }, response) => {
    if (url === "/connect/") return response.end(JSON.stringify({ result: { user: "a", data: headers.authorization } }));
    response.writeHead(307, { location: url === "/connect" ? "/connect/" : other }).end();
  });
  const client = { proxy: { connect: { enabled: true, endpoint: `${backend.replace("//", "//u:p@")}/connect` } } };
  const { at } = await imported(t, { client, rpc: { proxy: { endpoint: `${backend}/rpc` }, without_namespace: { proxy_enabled: true } } }, { variables: { HTTP_PROXY: other } });
  const bare = new Bare(t, { at });
  assert.equal((await ask(bare, { connect: {} })).connect.data, `Basic ${btoa("u:p")}`);
  assert.equal((await ask(bare, { rpc: { data: 1 } })).error.code, 100);
  assert.deepEqual(elsewhere, []);
});

test("any page may send its cookies only if the backend checks its origin", async (t) => {
  const endpoint = await listen(t, (_, response) => response.end('{"result":{"user":"a"}}'));
  const client = { allowed_origins: ["*"], proxy: { connect: { enabled: true, endpoint, http_headers: ["Cookie", "Origin"] } } };
  const page = ({ at }) => new Bare(t, { at, headers: { cookie: "a=1", origin: "http://127.0.0.1:1" } });
  const plain = await imported(t, { client });
  for (const text of [plain.report, plain.log]) assert.match(text, /backend_checks_origin/);
  await assert.rejects(page(plain).opened, /403/);
  const checked = await imported(t, { client }, { edit: (toml) => toml.replace("[apps.centrifuge]\n", "$&backend_checks_origin = true\n") });
  assert.ok((await ask(page(checked), { connect: {} })).connect);
});
