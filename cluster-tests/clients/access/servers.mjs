// Starts `dunlin dev`, `dunlin server` and clusters for one test, and speaks to a plain app.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createWriteStream, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { freePort } from "../port.mjs";
import { send } from "../signals.mjs";
import { WAIT_TIMEOUT_MS, now, run } from "../tokens/support.mjs";
import { eventually } from "../wait.mjs";
import { CentrifugeWire, http, jwt } from "./wire.mjs";

export const SHOP = { id: "shop", key: "shop-key", secret: "the secret of the shop" };
export const argument = ({ id, key, secret }) => `${id}:${key}:${secret}`;
export const table = ({ id, key, secret }, more = "") => `[[apps]]\nid = "${id}"\nkey = "${key}"\nsecret = "${secret}"\n${more}\n`;
export const token = (claims, { key, secret } = SHOP) => jwt(secret, { exp: now() + 600, ...claims }, { kid: key });
export const patiently = (what, look, ms = WAIT_TIMEOUT_MS) => eventually(what, look, { ms, intervalMs: 200 });
const address = async () => `127.0.0.1:${await freePort()}`;

/** Calls the server API with the secret. Resolves to the result. */
export async function api({ at }, method, request, { id, secret } = SHOP) {
  const { status, text } = await http(`/apps/${id}/api/${method}`, { at, body: JSON.stringify(request), headers: { "x-api-key": secret } });
  assert.equal(status, 200, text);
  return JSON.parse(text).result ?? assert.fail(text);
}

/** A Centrifuge client until the end of the test. A WebSocket answers pings. */
export async function connect(t, { at }, claims, { app = SHOP, form = "websocket" } = {}) {
  const wire = await CentrifugeWire.open(app, form, claims ? { token: token(claims, app) } : {}, at);
  wire.socket?.on("message", (data) => String(data) === "{}" && wire.socket.send("{}"));
  t.after(() => wire.close());
  return wire;
}

/** The processes of one test, with a folder for their files. */
export class Place {
  folder = mkdtempSync(join(tmpdir(), "dunlin-access-"));
  #children = [];

  constructor(t) {
    t.after(async () => {
      for (const child of this.#children.reverse()) await end(child, "SIGKILL");
      rmSync(this.folder, { recursive: true });
    });
  }

  /** Starts a role. `config` is its file; `start` and `configure` can give it another. */
  async add(role, name, { flags = [], config = "", program = process.env.DUNLIN, env = {} } = {}) {
    const [listen, admin, file] = [await address(), await address(), join(this.folder, `${name}.toml`)];
    const words = [role, "--config", file, "--admin", admin, ...flags];
    if (role !== "node") words.push("--listen", listen);
    if (["node", "server"].includes(role)) words.push("--data", join(this.folder, name));
    let child;
    const self = {
      at: new URL(`http://${listen}`),
      admin,
      log: "",
      configure(text) {
        writeFileSync(`${file}.new`, text);
        renameSync(`${file}.new`, file);
      },
      start: (changes = {}) => {
        ({ config = config, program = program } = changes);
        self.configure(config);
        this.#children.push((child = spawn(program, words, { env, stdio: ["ignore", "ignore", "pipe"] })));
        child.stderr.on("data", (data) => (self.log += data));
        if (process.env.LOGS) child.stderr.pipe(createWriteStream(join(process.env.LOGS, `${name}-${child.pid}.log`)));
      },
      ready: (query = "") =>
        patiently(() => `${name} to be ready: ${self.log}`, async () => {
          assert.equal(child.exitCode, null, self.log);
          return (await fetch(`http://${admin}/readyz${query}`).catch(() => {}))?.ok;
        }),
      stop: (signal = "SIGTERM") => end(child, signal),
      signal: (name) => send(child.pid, name),
      async restart(changes) {
        await self.stop();
        self.start(changes);
        await self.ready(role === "node" ? "?protected" : "");
      },
      command: (...more) => run([...more, "--admin", admin]),
      /** The lines of a condition in status, as one text. */
      async condition(wanted) {
        const { conditions } = JSON.parse((await self.command("status", "--json")).stdout);
        return conditions.find((condition) => condition.name === wanted)?.lines.join("\n");
      },
    };
    self.start();
    return self;
  }

  /** Starts `dunlin dev` or `dunlin server`, and waits for it. */
  async single(role, options) {
    const server = await this.add(role, role, options);
    await server.ready();
    return server;
  }

  /** Starts NATS, three nodes with the same options, and a gateway for each further argument. */
  async cluster(ofNodes, ...ofGateways) {
    const [nats, certs, names] = [await address(), join(this.folder, "certs"), ["n1", "n2", "n3"]];
    this.#children.push(spawn(process.env.NATS_SERVER, ["--addr", "127.0.0.1", "--port", nats.split(":")[1]], { stdio: "ignore" }));
    for (const words of [["init", certs], ...names.map((name) => ["node", certs, name])]) assert.equal((await run(["certs", ...words])).code, 0);
    const quic = await Promise.all(names.map(address));
    const add = (role, name, { flags = [], ...options }, ...more) => this.add(role, name, { ...options, flags: ["--name", name, "--bus", `nats://${nats}`, ...flags, ...more] });
    const nodes = await Promise.all(names.map((name, at) => add("node", name, ofNodes, "--quic", quic[at], "--join", quic.join(","), "--certs", certs, "--bootstrap-expect", "3")));
    const gateways = await Promise.all(ofGateways.map((options, at) => add("gateway", `g${at + 1}`, options)));
    await Promise.all([...nodes.map((node) => node.ready("?protected")), ...gateways.map((gateway) => gateway.ready())]);
    return { nodes, gateways };
  }
}

async function end(child, signal) {
  if (child.exitCode === null && child.signalCode === null && child.kill(signal)) await once(child, "exit");
}
