// Gateways behind HAProxy, and clients that count what they receive.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as pace } from "node:timers/promises";
import { EventSource } from "eventsource";
import { resume } from "../../docs/examples/pusher-resume.js";
import { Client } from "./centrifuge/support.mjs";
import { freePort } from "./port.mjs";
import { startWith } from "./proxies.mjs";
import { app, publisher, pusherClient, server, signature } from "./support.mjs";
import { eventually } from "./wait.mjs";

/** @typedef {import("node:test").TestContext} Test */
/** @typedef {{ at: URL, admin: string }} Gateway */
/** @typedef {{ numbers: number[], troubles: string[], waitedMs?: number }} Follower */

/** @type {Gateway} The gateway that runs already. */
export const first = { at: server, admin: process.env.DUNLIN_ADMIN };

/** @returns {Promise<Gateway>} Addresses for a further gateway. */
export async function place() {
  return { at: new URL(`http://127.0.0.1:${await freePort()}`), admin: `http://127.0.0.1:${await freePort()}` };
}

/**
 * Starts a gateway, and waits until it is ready. Resolves to a function that stops it.
 * @param {Test} t
 * @param {Gateway} gateway
 */
export async function startGateway(t, { at, admin }) {
  const options = ["--name", `g${at.port}`, "--bus", process.env.TESTED_BUS, "--listen", at.host];
  options.push("--admin", new URL(admin).host, "--config", `${import.meta.dirname}/rebalance.toml`, "--drain-delay-s", "0");
  const child = spawn(process.env.DUNLIN, ["gateway", ...options], { env: {}, stdio: ["ignore", "ignore", "pipe"] });
  const ended = once(child, "exit");
  let log = "";
  child.stderr.on("data", (data) => (log += data));
  const kill = () => (child.kill("SIGKILL"), ended);
  t.after(kill);
  const isReady = async () => (await fetch(`${admin}/readyz`).catch(() => {}))?.ok;
  await eventually(() => `a gateway: ${log}`, isReady);
  return kill;
}

/**
 * Starts HAProxy with round robin, and resolves to its address. HAProxy takes each gateway for ready until its
 * first check, and answers 503 if all attempts of a client reach gateways that do not run. So this waits for the checks.
 * @param {Test} t
 * @param {Gateway[]} gateways
 * @param {string[]} more Further lines of the backend.
 */
export async function balance(t, gateways, more = []) {
  const backend = [...more, ...gateways.map(({ at }) => `server g${at.port} ${at.host}`)];
  const text = (/** @type {number} */ port) => `
defaults
    mode http
    timeout connect 5s
    timeout client 60s
    timeout server 60s
    option forwardfor

listen clients
    bind 127.0.0.1:${port}
    balance roundrobin
    option httpchk GET /ready
    option redispatch
    http-request return status 200 content-type text/plain lf-string "%[nbsrv(clients)]" if { path /checked }
    default-server check inter 1s rise 1 fall 2
    ${backend.join("\n    ")}
`;
  const at = await startWith(t, "haproxy", (port, folder) => [{ "haproxy.cfg": text(port) }, ["-db", "-f", `${folder}/haproxy.cfg`]]);
  const answers = await Promise.allSettled(gateways.map((gateway) => fetch(new URL("/ready", gateway.at))));
  const running = answers.filter(({ value }) => value?.ok).length;
  await eventually(`HAProxy to use ${running} gateways`, async () => (await (await fetch(new URL("/checked", at))).json()) === running);
  return at;
}

/**
 * For each gateway, the sum of the series that begin with this text.
 * @param {Gateway[]} gateways
 * @param {string} series
 */
export function figures(gateways, series) {
  const of = async (/** @type {Gateway} */ { admin }) => {
    const lines = (await (await fetch(`${admin}/metrics`)).text()).split("\n").filter((line) => line.startsWith(series));
    assert.notEqual(lines.length, 0, `no series ${series}`);
    return sum(lines.map((line) => Number(line.split(" ").at(-1))));
  };
  return Promise.all(gateways.map(of));
}

/** @param {number[]} numbers */
export const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

/**
 * Publishes 0, 1, 2 … to a channel. `end` stops that, and resolves to the last number.
 * @param {Test} t
 * @param {string} channel
 */
export function count(t, channel) {
  let isOver = false;
  const last = (async () => {
    for (let number = 0; ; number++) {
      await publisher().trigger(channel, "number", String(number));
      if (isOver) return number;
      await pace(200);
    }
  })();
  const end = () => ((isOver = true), last);
  t.after(end);
  return end;
}

/**
 * A pusher-js client that resumes, and can enter presence channels as this user.
 * @param {Test} t
 * @param {URL} at
 * @param {string} user
 */
export function resuming(t, at, user) {
  const channelData = JSON.stringify({ user_id: user });
  const customHandler = ({ socketId, channelName }, done) =>
    done(null, { auth: signature(socketId, channelName, { channelData }), channel_data: channelData });
  return resume(pusherClient(t, { at, channelAuthorization: { customHandler } }).client);
}

/**
 * Clients of a channel, half of them pusher-js, which also enter `room`. The others are `EventSource` and Centrifuge.
 * @param {Test} t
 * @param {{ at: URL, channel: string, clients: number, room?: string }} options
 * @returns {Follower[]}
 */
export function follow(t, { at, channel, clients, room }) {
  return Array.from({ length: clients }, (_, index) => {
    /** @type {Follower} */
    const follower = { numbers: [], troubles: [] };
    const began = performance.now();
    const take = (/** @type {unknown} */ data) => {
      follower.waitedMs ??= performance.now() - began;
      follower.numbers.push(Number(data));
    };
    if (index % 2 === 0) {
      const client = resuming(t, at, `${channel}-${index}`);
      client.subscribe(channel).bind("number", take).bind("dunlin:gap", () => follower.troubles.push("gap"));
      if (room) client.subscribe(room);
    } else if (index % 4 === 3) {
      const { sdk } = new Client(t, { at, user: null }).open(channel);
      sdk.on("publication", ({ data }) => take(data));
      sdk.on("subscribed", ({ wasRecovering, recovered }) => wasRecovering && !recovered && follower.troubles.push("gap"));
    } else {
      const source = new EventSource(new URL(`/app/${app.key}/sse?channel=${channel}`, at));
      t.after(() => source.close());
      source.addEventListener("number", ({ data }) => take(data));
      source.addEventListener("gap", () => follower.troubles.push("gap"));
      source.addEventListener("error", () => source.readyState === source.CLOSED && follower.troubles.push("refused"));
    }
    return follower;
  });
}

/**
 * Waits until each client has received a number, or this one.
 * @param {Follower[]} followers
 * @param {number} [number]
 */
export async function received(followers, number = 0) {
  const behind = () => followers.filter(({ numbers }) => !(numbers.at(-1) >= number));
  const what = () => `${behind().length} clients to receive ${number}: ${behind().flatMap(({ troubles }) => troubles)}`;
  await eventually(what, () => behind().length === 0, { ms: 30_000 });
}

/**
 * Checks that each client has received each number from its first one to the last, once.
 * @param {Follower[]} followers
 * @param {number} last
 */
export async function missedNothing(followers, last) {
  await received(followers, last);
  for (const { numbers, troubles } of followers) {
    assert.deepEqual(troubles, []);
    assert.deepEqual(numbers, Array.from({ length: last - numbers[0] + 1 }, (_, index) => numbers[0] + index));
  }
}
