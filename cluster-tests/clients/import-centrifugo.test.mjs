// `dunlin server` with what `dunlin import centrifugo` prints, and the SDK. The tests start the server at DUNLIN_URL.
// If CENTRIFUGO names that program, it gets the settings of version 6 itself, and must answer the same.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import WebSocket from "ws";
import { stringify } from "yaml";
import { Client, api, backend, main, post, publish, range, sign } from "./centrifuge/support.mjs";
import { temporary } from "./chart.mjs";
import { server } from "./support.mjs";
import { eventually } from "./wait.mjs";

const { DUNLIN, CENTRIFUGO, BACKEND } = process.env;
const history = { history_size: 20, history_ttl: "5m" };
const namespaces = [
  { name: "chat", ...history, force_recovery: true, presence: true, allow_subscribe_for_client: true, allow_publish_for_subscriber: true },
  { name: "live", ...history, allow_subscribe_for_client: true },
];
const asked = { name: "asked", allow_subscribe_for_client: true };
const six = {
  http_server: { address: server.hostname, port: Number(server.port) },
  usage_stats: { disabled: true },
  http_stream: { enabled: true },
  http_api: { key: main.apiKey },
  client: { token: { hmac_secret_key: main.secret } },
  rpc: { proxy: { endpoint: `${BACKEND}/rpc`, timeout: "4s" }, namespaces: [{ name: "shop", proxy_enabled: true }] },
  channel: { proxy: { subscribe: { endpoint: `${BACKEND}/subscribe`, timeout: "4s" } }, namespaces: [...namespaces, { ...asked, subscribe_proxy_enabled: true }] },
};
const five = {
  CENTRIFUGO_ADDRESS: server.hostname,
  CENTRIFUGO_PORT: server.port,
  CENTRIFUGO_API_KEY: main.apiKey,
  CENTRIFUGO_TOKEN_HMAC_SECRET_KEY: main.secret,
  CENTRIFUGO_PROXY_RPC_ENDPOINT: `${BACKEND}/rpc`,
  CENTRIFUGO_PROXY_RPC_TIMEOUT: "4s",
  CENTRIFUGO_PROXY_SUBSCRIBE_ENDPOINT: `${BACKEND}/subscribe`,
  CENTRIFUGO_PROXY_SUBSCRIBE_TIMEOUT: "4s",
  CENTRIFUGO_NAMESPACES: JSON.stringify([...namespaces, { ...asked, proxy_subscribe: true }]),
};

function saved(t, name, text) {
  const path = join(temporary(t), name);
  writeFileSync(path, text);
  return path;
}

const imported = (source, env = {}) => execFileSync(DUNLIN, ["import", "centrifugo", source], { env, encoding: "utf8", stdio: "pipe" });

/** Runs a server during `body`. */
async function during(program, words, body) {
  const child = spawn(program, words, { env: {}, stdio: ["ignore", "ignore", "inherit"] });
  const ended = once(child, "exit");
  try {
    await eventually("the server", () => api("publish", { channel: "start", data: 1 }).catch(() => {}), { ms: 60_000 });
    await body();
  } finally {
    child.kill("SIGKILL");
    await ended;
  }
}

async function behavesAsConfigured(t) {
  await backend(t, (path, { channel }) => (channel === "asked:no" ? { error: { code: 403, message: "no" } } : { result: { data: path } }));
  const client = new Client(t);
  const [chat, live] = [await client.subscribe("chat:1"), await client.subscribe("live:1")];
  await chat.sdk.publish({ n: 1 });
  await chat.upTo(1);
  // More bytes than a history has by default.
  await client.away(() => publish("chat:1", range(2, 20), { padding: "x".repeat(20_000) }));
  assert.deepEqual(await chat.upTo(20), range(1, 20));
  assert.equal((await live.nth("subscribed", 2)).recoverable, false);
  assert.equal((await api("presence_stats", { channel: "chat:1" })).num_users, 1);
  await publish("$chat:1", range(1, 25));
  assert.equal((await api("history", { channel: "$chat:1", limit: -1 })).publications.length, 20);
  assert.equal((await client.sdk.rpc("shop:buy", {})).data, "rpc");

  for (const [channel, code] of Object.entries({ "asked:yes": 0, "asked:no": 403, "$chat:1": 103, news: 103, "other:1": 102 })) {
    assert.equal(await client.attempt(channel), code, channel);
  }
  assert.equal(await client.attempt("news", { token: await sign({ sub: client.user, channel: "news" }) }), 0);
  for (const request of [() => live.sdk.publish({}), () => chat.sdk.history({ limit: 1 }), () => chat.sdk.presence()]) await assert.rejects(request, { code: 103 });
  assert.equal(await new Client(t, { user: "", transport: "http_stream" }).attempt("chat:1"), 103);
  assert.equal((await new Client(t, { user: null }).nth("disconnected")).code, 3501);
  assert.equal((await post("info", {}, { headers: { "x-api-key": "" } })).status, 401);
  await assert.rejects(once(new WebSocket(`ws://${server.host}/connection/websocket`, { origin: "https://example.com" }), "open"), /403/);
  await api("disconnect", { user: client.user });
  assert.equal((await client.nth("disconnected", 2)).code, 3503);
}

function serves(t, config) {
  const words = ["server", "--config", saved(t, "dunlin.toml", config), "--data", temporary(t), "--admin", "127.0.0.1:0"];
  return during(DUNLIN, words, async () => {
    await behavesAsConfigured(t);
    const [, key] = config.match(/^key = "(\w+)"/m);
    assert.equal((await fetch(new URL(`/app/${key}/sse?channel=news`, server))).status, 403);
  });
}

test("a file of version 6", (t) => serves(t, imported(saved(t, "config.yaml", stringify(six)))));

test("the variables of version 5", (t) => serves(t, imported("--env", five)));

if (CENTRIFUGO) test("Centrifugo itself", (t) => during(CENTRIFUGO, ["-c", saved(t, "config.yaml", stringify(six))], () => behavesAsConfigured(t)));

test("each import has another key and secret, and is otherwise the same", (t) => {
  const file = saved(t, "config.json", readFileSync(new URL("centrifuge/centrifugo.json", import.meta.url)));
  const [first, second] = [imported(file), imported(file)].map((text) => text.split("\n"));
  assert.deepEqual(first.filter((line, at) => line !== second[at]).map((line) => line.split(" ")[0]), ["key", "secret"]);
});
