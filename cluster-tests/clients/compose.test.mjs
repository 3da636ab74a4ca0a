// Runs the services of packaging/docker-compose.yml as processes, with their commands and variables.
// Host names become loopback ports, and volumes become folders.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { parse } from "yaml";
import { freePort } from "./port.mjs";
import { eventually } from "./wait.mjs";

test("messages pass between the gateways", async (t) => {
  const { services } = parse(readFileSync(new URL("../../packaging/docker-compose.yml", import.meta.url), "utf8"), { merge: true });
  const folder = mkdtempSync(join(tmpdir(), "dunlin-compose-"));
  const at = { nats: process.env.NATS_ADDRESS };
  for (const name of Object.keys(services)) at[name] ??= `127.0.0.1:${await freePort()}`;
  const running = [];
  t.after(() => {
    for (const child of running) child.kill("SIGKILL");
    rmSync(folder, { recursive: true, maxRetries: 5 });
  });
  const run = (words, env) => running[running.push(spawn(process.env.DUNLIN, words, { env, stdio: "inherit" })) - 1];
  const start = (name) => {
    const { command, environment = {}, volumes = [] } = services[name];
    const mounts = Object.fromEntries(volumes.map((it) => it.split(":")).map(([volume, path]) => [path, join(folder, volume)]));
    const here = (text) => mounts[text] ?? text.replace(/([\w.]+):(4222|7601)/g, (_, host) => at[host === "0.0.0.0" ? name : host]).replace(/^\$\{.*/, "1:k:s");
    const env = Object.fromEntries(Object.entries(environment).map(([key, value]) => [key, here(value)]));
    return run(command.split(" ").map(here), { ...env, DUNLIN_ADMIN: "127.0.0.1:0", DUNLIN_LISTEN: at[name] });
  };
  const authorities = new Set();
  for (const round of ["the first start", "a later one"]) {
    assert.deepEqual(await once(start("certs"), "exit"), [0, null], round);
    authorities.add(readFileSync(join(folder, "certs/ca.crt"), "utf8"));
  }
  assert.equal(authorities.size, 1);
  ["n1", "n2", "n3", "g1", "g2"].forEach(start);
  const urls = [at.g1, at.g2].map((address) => `http://${address}`);
  await eventually("both gateways", () => Promise.all(urls.map((url) => fetch(url))).catch(() => {}), { ms: 60_000 });
  assert.deepEqual(await once(run(["verify", "--url", urls.join(","), "--app", "1:k:s", "--duration", "1s"], {}), "exit"), [0, null]);
});
