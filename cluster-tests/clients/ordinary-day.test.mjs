// An ordinary day of a cluster with the file of `dunlin init`: users in all protocols, the noise of the internet, and
// planned work. Status, the events and the shipped alerts must stay calm.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Centrifuge } from "centrifuge";
import { EventSource } from "eventsource";
import Pusher from "pusher-js";
import WebSocket from "ws";
import { resume } from "../../docs/examples/pusher-resume.js";
import { jwt } from "./jwt.mjs";
import { freePort } from "./port.mjs";
import { eventually } from "./wait.mjs";

/** All durations in the rules are so many times as short. */
const SPEED = 10;
const CALM = /^(Nothing needs attention|n\d (restarts|hands over its shards|has restarted|may be stopping)|[\d,]+ shards? (is|are) moving|.*making the second one)/;
const folder = mkdtempSync(join(tmpdir(), "dunlin-day-"));
const run = async (program, ...words) => (await promisify(execFile)(program, words, { cwd: folder, maxBuffer: 1 << 24 })).stdout;
const ports = (count) => Promise.all(Array.from({ length: count }, freePort));
const local = (port) => `127.0.0.1:${port}`;
const get = (port, path) => fetch(`http://${local(port)}${path}`, { signal: AbortSignal.timeout(5000) });
const isReady = (port, query = "") => get(port, `/readyz${query}`).then(({ ok }) => ok, () => false);

const processes = new Map();
function start(name, program, words) {
  const log = openSync(join(process.env.LOGS ?? folder, `${name}.log`), "a");
  processes.set(name, spawn(program, words, { cwd: folder, stdio: ["ignore", log, log], env: { ...process.env, DUNLIN_DRAIN_DELAY_S: "1", PATH: `${process.env.PATH}:/usr/sbin` } }));
}
async function stop(name, signal = "SIGTERM") {
  processes.get(name).kill(signal);
  await once(processes.get(name), "exit");
}

class Installation {
  nodes = {};
  gateways = {};
  /** The gateways to which the load balancer sends clients. */
  ready = [];

  async start() {
    await run(process.env.DUNLIN, "init");
    const file = `${readFileSync(join(folder, "dunlin.toml"), "utf8")}\nrevocable_for_s = 3600\n`;
    writeFileSync(join(folder, "dunlin.toml"), file);
    [this.key, this.secret] = ["key", "secret"].map((name) => file.match(new RegExp(`^${name} = "(.*)"`, "m"))[1]);
    [this.bus, this.routes, this.quic] = [await ports(3), await ports(3), await ports(3)];
    for (const n of [0, 1, 2]) this.startNats(n);
    await run(process.env.DUNLIN, "certs", "cluster", "certs", "n0", "n1", "n2");
    await Promise.all([0, 1, 2].map((n) => this.startNode(n)));
    await Promise.all(["g0", "g1"].map((name) => this.startGateway(name)));
    let turn = 0;
    this.balancer = createServer((client) => {
      const gateway = connect(this.gateways[this.ready[turn++ % this.ready.length]].clients, "127.0.0.1");
      for (const [from, to] of [[client, gateway], [gateway, client]]) from.on("error", () => to.destroy()).pipe(to);
    }).listen(0, "127.0.0.1");
    await once(this.balancer, "listening");
    this.port = this.balancer.address().port;
  }

  startNats(n) {
    const routes = this.routes.map((port) => `"nats://${local(port)}"`);
    const cluster = `cluster { name: day, listen: "${local(this.routes[n])}", routes: [${routes}] }`;
    writeFileSync(join(folder, `nats${n}.conf`), `listen: "${local(this.bus[n])}"\nlame_duck_grace_period: "5s"\nlame_duck_duration: "30s"\n${cluster}\n`);
    start(`nats${n}`, process.env.NATS_SERVER, ["-c", `nats${n}.conf`]);
  }

  #start(role, name, admin, ...words) {
    const bus = this.bus.map((port) => `nats://${local(port)}`).join();
    start(name, process.env.DUNLIN, [role, "--config=dunlin.toml", `--name=${name}`, `--bus=${bus}`, `--admin=${admin}`, ...words]);
  }

  async startNode(n) {
    const admin = (this.nodes[`n${n}`] ??= await freePort());
    this.#start("node", `n${n}`, admin, `--data=n${n}`, "--certs=certs", `--zone=z${n}`, `--quic=${local(this.quic[n])}`, "--bootstrap-expect=3", `--join=${this.quic.map(local)}`);
    await eventually(`n${n} to be ready`, () => isReady(admin, "?protected"), { ms: 60_000 });
  }

  async startGateway(name) {
    const [clients, admin] = await ports(2);
    this.#start("gateway", name, admin, `--listen=${local(clients)}`, "--drain-window-s=2");
    await eventually(`${name} to be ready`, () => isReady(admin), { ms: 60_000 });
    this.gateways[name] = { clients, admin };
    this.ready.push(name);
    this.writeTargets();
  }

  async stopGateway(name) {
    this.ready = this.ready.filter((other) => other !== name);
    await stop(name);
    delete this.gateways[name];
    this.writeTargets();
  }

  writeTargets() {
    const targets = (job, admins) => ({ labels: { job, cluster: "day" }, targets: admins.map(local) });
    const gateways = Object.values(this.gateways).map(({ admin }) => admin);
    writeFileSync(join(folder, "targets.json"), JSON.stringify([targets("dunlin-node", Object.values(this.nodes)), targets("dunlin-gateway", gateways)]));
  }

  token(user, age = 0, secret = this.secret) {
    const iat = Math.floor(Date.now() / 1000) - age;
    return jwt(secret, { sub: user, iat, exp: iat + 3000, subscribe: ["*"] }, { kid: this.key });
  }
}

async function startPrometheus() {
  const rules = fileURLToPath(new URL("../../charts/monitoring/rules.jsonnet", import.meta.url));
  writeFileSync(join(folder, "rules.yaml"), await run("jsonnet", "--string", "--tla-code", `speed=${SPEED}`, rules));
  const scrapes = [{ job_name: "dunlin", file_sd_configs: [{ files: ["targets.json"] }] }];
  writeFileSync(join(folder, "prometheus.yml"), JSON.stringify({ global: { scrape_interval: "2s", evaluation_interval: "2s" }, rule_files: ["rules.yaml"], scrape_configs: scrapes }));
  const port = await freePort();
  start("prometheus", "prometheus", ["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus", `--web.listen-address=${local(port)}`]);
  return async (query) => (await (await get(port, `/api/v1/query?query=${encodeURIComponent(query)}`)).json()).data.result;
}

/** Returns what each user has received. */
function connectUsers(it) {
  const path = `${local(it.port)}/app/${it.key}`;
  const kinds = [
    (token, receive) => {
      const client = new Centrifuge(`ws://${path}/connection/websocket`, { websocket: WebSocket, token });
      client.newSubscription("private-news").on("publication", ({ data }) => receive(data)).subscribe();
      client.connect();
    },
    (auth, receive) => {
      const channelAuthorization = { customHandler: (_, done) => done(null, { auth }) };
      const client = new Pusher(it.key, { wsHost: "127.0.0.1", wsPort: it.port, forceTLS: false, cluster: "", enabledTransports: ["ws"], channelAuthorization });
      resume(client).subscribe("private-news").bind("message", receive);
    },
    (token, receive) => new EventSource(`http://${path}/sse?channel=private-news&token=${token}`).addEventListener("message", ({ data }) => receive(data)),
  ];
  return Array.from({ length: 60 }, (_, n) => {
    const received = [];
    kinds[n % kinds.length](it.token(`user-${n}`), (data) => received.push(Number(data)));
    return received;
  });
}

/** Each sender tries once a second. */
function noise(it) {
  const path = `/app/${it.key}`;
  const http = (address) => get(it.port, address).then((response) => response.body?.cancel(), () => {});
  const socket = (address, frame) => {
    const client = new WebSocket(`ws://${local(it.port)}${address}`).on("error", () => {}).on("open", () => frame && client.send(frame));
    setTimeout(() => client.terminate(), 300);
  };
  const [expired, forged] = [it.token("stale", 7200), it.token("stranger", 0, "another secret")];
  return [
    () => http("/wp-login.php"),
    () => socket(`/app/guess-${Math.random()}?protocol=7`),
    () => socket(`${path}/connection/websocket`, "GET / HTTP/1.1"),
    () => http(`${path}/connection/websocket`),
    () => http(`${path}/sse`),
    () => http(`${path}/sse?channel=private-news`),
    () => http(`${path}/sse?channel=private-news&token=${it.token("script", Math.floor(Math.random() * 600), "another secret")}`),
    () => socket(path),
    () => http(`${path}/sse?channel=private-news&token=${expired}`),
    () => socket(`${path}/connection/websocket`, JSON.stringify({ id: 1, connect: { token: expired } })),
    () => socket(`${path}/connection/websocket`, JSON.stringify({ id: 1, connect: { token: forged } })),
    () => socket(`${path}/connection/websocket`),
  ].map((send) => setInterval(send, 1000));
}

test("noise and planned work raise no alarm", async (t) => {
  t.after(() => {
    for (const child of processes.values()) child.kill("SIGKILL");
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  });
  const it = new Installation();
  await it.start();
  const query = await startPrometheus();
  const users = connectUsers(it);
  let [step, asked, published, isOver] = ["the noise", "n0", 0, false];
  const admin = async (path) => (await get(it.nodes[asked], `/admin/${path}`)).json();
  const settled = () => eventually("a node may restart", async () => (await admin("findings")).answers[1].state === "good", { ms: 60_000, intervalMs: 250 });
  await settled();
  await eventually("all users to subscribe", async () => (await admin("inspect/subscribers?app=1&channel=private-news")).subscribers === users.length);

  const alarms = new Set();
  const repeat = async (ms, action) => {
    while (!isOver) await Promise.all([action().catch((error) => alarms.add(`${step}: ${error}`)), sleep(ms)]);
  };
  const publishing = repeat(500, async () => {
    const body = JSON.stringify({ channel: "private-news", data: ++published });
    const response = await fetch(`http://${local(it.port)}/apps/1/api/publish`, { method: "POST", body, headers: { "x-api-key": it.secret, connection: "close" } });
    assert.equal((await response.json()).error, undefined);
  });
  const watching = repeat(250, async () => {
    const { headline, answers, conditions } = await admin("findings");
    const problems = answers.filter(({ question, state }) => state !== "good" && !(question === "restart" && state === "wait"));
    for (const text of [...problems.map(({ why }) => why), ...conditions.flatMap(({ name, lines }) => `${name} ${lines}`)]) alarms.add(`${step}: ${text}`);
    if (!CALM.test(headline)) alarms.add(`${step}: headline: ${headline}`);
  });
  const timers = noise(it);
  await sleep(22_000);

  step = "scaling and replacing gateways";
  await it.startGateway("g2");
  await it.stopGateway("g0");
  await it.startGateway("g3");
  await it.stopGateway("g1");
  for (const n of [0, 1, 2]) {
    [step, asked] = [`the restart of n${n}`, `n${(n + 1) % 3}`];
    await settled();
    await stop(`n${n}`);
    await it.startNode(n);
  }
  await settled();
  for (const n of [0, 1, 2]) {
    step = `the lame duck mode of NATS ${n}`;
    await stop(`nats${n}`, "SIGUSR2");
    it.startNats(n);
    await sleep(2000);
  }
  isOver = true;
  timers.forEach(clearInterval);
  await Promise.all([publishing, watching]);

  for (const { kind, text } of Object.values((await admin("overview")).events)) if (kind === "failure") alarms.add(`event: ${text}`);
  for (const { reason } of (await admin("inspect/errors")).groups) if (["rebalanced", "shutdown"].includes(reason)) alarms.add(`error: ${reason}`);
  assert.ok((await query("dunlin_build_info")).length >= 5, "Prometheus scrapes all processes");
  for (const { metric } of await query('count_over_time(ALERTS{alertstate="firing"}[10m])')) alarms.add(`alert: ${JSON.stringify(metric)}`);
  assert.deepEqual([...alarms], []);
  await eventually("all users to have all messages", () => users.every((received) => received.at(-1) === published), { ms: 30_000 });
  for (const received of users) assert.deepEqual(received, Array.from({ length: published }, (_, n) => n + 1));
});
