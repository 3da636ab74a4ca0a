// Runs the services of a Compose file as processes. Each has its own ports on loopback in place of an
// address, and folders in place of its volumes.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { freePort } from "./port.mjs";
import { eventually } from "./wait.mjs";

export const repository = fileURLToPath(new URL("../..", import.meta.url));
const compose = join(repository, "target/tools/docker-compose");
export const withoutCompose = !existsSync(compose) && "docker-compose is not installed; run scripts/prerequisites";
const PORTS = [4222, 6001, 7601, 9601, 9611];

/** What `docker compose config` makes of a file of `packaging` with these variables. It must not warn. */
export async function configuration(file, variables) {
  const words = ["--file", join(repository, "packaging", file), "--env-file", "/dev/null", "config", "--format", "json"];
  const { stdout, stderr } = await promisify(execFile)(compose, words, { env: variables });
  assert.equal(stderr, "");
  return JSON.parse(stdout);
}

export class Project {
  #folder = mkdtempSync(join(tmpdir(), "dunlin-compose-"));
  #configuration;
  #ports = new Map();
  #running = new Map();

  /** A project that is stopped after the test. */
  static async of(t, file, variables) {
    const project = new Project();
    t.after(() => project.#stop());
    project.#configuration = await configuration(file, variables);
    for (const name of Object.keys(project.services)) {
      for (const port of PORTS) project.#ports.set(`${name}:${port}`, await freePort());
    }
    return project;
  }

  get services() {
    return this.#configuration.services;
  }

  /** The folder of a named volume. */
  volume(name) {
    return join(this.#folder, name);
  }

  /** The URL for a port of the host, which must be published on loopback only. */
  published(port) {
    const all = Object.entries(this.services).flatMap(([name, { ports = [] }]) => ports.map((entry) => ({ name, ...entry })));
    const { name, target, host_ip: ip } = all.find((entry) => entry.published === String(port));
    assert.equal(ip, "127.0.0.1");
    return `http://${this.#address(name, target)}`;
  }

  /** Starts all services in the order of their dependencies, and waits until they are healthy. */
  async up() {
    const started = new Map();
    const start = async (name) => {
      for (const [other, { condition }] of Object.entries(this.services[name].depends_on ?? {})) {
        if (!started.has(other)) await start(other);
        if (condition === "service_healthy") await this.#becomesHealthy(other);
        if (condition === "service_completed_successfully") assert.deepEqual(await started.get(other), [0, null], other);
      }
      started.set(name, once(this.start(name), "exit"));
    };
    for (const name of Object.keys(this.services)) if (!started.has(name)) await start(name);
    for (const [name, { healthcheck }] of Object.entries(this.services)) if (healthcheck) await this.#becomesHealthy(name);
  }

  start(name) {
    const { image, command } = this.services[name];
    const entrypoints = { dunlin: ["dunlin"], nats: ["nats-server", "--addr=127.0.0.1", `--port=${this.#ports.get("nats:4222")}`] };
    const child = this.#spawn(name, [...(entrypoints[image.split(":")[0]] ?? []), ...(command ?? [])], "inherit");
    this.#running.set(name, child);
    return child;
  }

  async kill(name) {
    const child = this.#running.get(name);
    if (child.exitCode === null && child.signalCode === null && child.kill("SIGKILL")) await once(child, "exit");
  }

  /** The exit code of a command in a service. */
  async exec(name, words) {
    const [code] = await once(this.#spawn(name, words, "ignore"), "exit");
    return code;
  }

  async isHealthy(name) {
    const [kind, ...words] = this.services[name].healthcheck.test;
    assert.equal(kind, "CMD", "the image has no shell");
    return (await this.exec(name, words)) === 0;
  }

  #becomesHealthy(name) {
    return eventually(`${name} to be healthy`, () => this.isHealthy(name), { ms: 60_000, intervalMs: 250 });
  }

  #address(name, port) {
    return `127.0.0.1:${this.#ports.get(`${name}:${port}`)}`;
  }

  #spawn(name, [program, ...words], stdio) {
    const { environment = {}, volumes = [], configs = [] } = this.services[name];
    const located = (text) => text
      .replaceAll(/([\w.]+):(\d{4})\b/g, (_, host, port) => this.#address(host === "0.0.0.0" ? name : host, port))
      .replace(/^96[01]1$/, (port) => this.#address(name, port));
    const mounts = volumes.map(({ type, source, target }) => [target, type === "bind" ? source : this.volume(source)]);
    for (const { source, target } of configs) {
      writeFileSync(this.volume(source), located(this.#configuration.configs[source].content));
      mounts.push([target, this.volume(source)]);
    }
    const here = (text) => {
      const [inside, outside] = mounts.find(([target]) => `${text}/`.startsWith(`${target}/`)) ?? [];
      return inside ? text.replace(inside, outside) : located(text);
    };
    // Where Dunlin would use its default ports.
    const admin = this.#address(name, this.services[name].command?.[0] === "node" ? 9611 : 9601);
    const env = { PATH: `${process.env.PATH}:/usr/sbin`, DUNLIN_LISTEN: this.#address(name, 6001), DUNLIN_ADMIN: admin, DUNLIN_ADMIN_URL: this.#address(name, 9601) };
    for (const [key, value] of Object.entries(environment)) env[key] = here(value) || (env[key] ?? "");
    // A token has an effect only on an address that is not loopback.
    if (environment.DUNLIN_ADMIN) env.DUNLIN_ADMIN = env.DUNLIN_ADMIN.replace("127.0.0.1", environment.DUNLIN_ADMIN.split(":")[0]);
    const programs = { dunlin: process.env.DUNLIN, "nats-server": process.env.NATS_SERVER };
    return spawn(programs[program] ?? program, words.map(here), { env, stdio });
  }

  async #stop() {
    for (const name of this.#running.keys()) await this.kill(name);
    rmSync(this.#folder, { recursive: true, maxRetries: 5 });
  }
}
