// Tests the Compose files and the Dockerfile without a container engine.

import assert from "node:assert/strict";
import { execFile, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { validate } from "dockerfile-utils";
import { temporary } from "./chart.mjs";
import { Project, configuration, repository, withoutCompose } from "./compose.mjs";
import { eventually } from "./wait.mjs";

const run = async (program, ...words) => (await promisify(execFile)(program, words, { cwd: repository })).stdout;
const variables = { APP_SECRET: "0a1b2c3d4e5f", DUNLIN_ADMIN_TOKEN: "5f4e3d2c1b0a5f4e3d2c1b0a" };
const APP = `1:my-key:${variables.APP_SECRET}`;
const withoutBalancer = withoutCompose || (spawnSync("haproxy", ["-v"], { env: { PATH: `${process.env.PATH}:/usr/sbin` } }).error && "haproxy is not installed");
const verify = (urls, app) => run(process.env.DUNLIN, "verify", "--url", urls.join(","), "--app", app, "--duration", "1s");

/** The page loads, and the token, but nothing else, opens the console. */
async function showsDashboard(url) {
  const whoami = () => fetch(`${url}/admin/whoami`, { headers: { authorization: `Bearer ${variables.DUNLIN_ADMIN_TOKEN}` } }).then((answer) => answer.json());
  const { scopes } = await eventually("the dashboard", () => whoami().catch(() => {}));
  assert.ok(scopes.includes("content:read") && scopes.includes("cluster:admin"), scopes);
  assert.deepEqual([(await fetch(url)).status, (await fetch(`${url}/admin/status`)).status], [200, 401]);
}

test("one server delivers what the app beside it publishes", { skip: withoutCompose }, async (t) => {
  await assert.rejects(configuration("docker-compose.server.yml", { APP_SECRET: "a" }), /DUNLIN_ADMIN_TOKEN.*set it in \.env/);
  const project = await Project.of(t, "docker-compose.server.yml", variables);
  await project.up();
  const subscriber = spawn(process.env.DUNLIN, ["sub", "clock", "--url", project.published(6001), "--app", APP], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => subscriber.kill());
  const [line] = await once(subscriber.stdout, "data", { signal: AbortSignal.timeout(20_000) });
  assert.match(String(line), /"time":/);
  await showsDashboard(project.published(9601));
  await project.kill("dunlin");
  assert.equal(await project.isHealthy("dunlin"), false);
});

test("a cluster serves at one address, also without a gateway and a node", { skip: withoutBalancer }, async (t) => {
  const project = await Project.of(t, "docker-compose.yml", variables);
  await project.up();
  const [clients, dashboard] = [project.published(6001), project.published(9611)];
  await showsDashboard(dashboard);
  await verify([clients, project.published(6002)], APP);
  assert.equal(await project.exec("n1", ["dunlin", "status", "--admin", "9611", "--can-restart", "--wait-s=60"]), 0);

  const authority = () => readFileSync(join(project.volume("certs"), "ca.crt"), "utf8");
  const first = authority();
  assert.deepEqual(await once(project.start("certs"), "exit"), [0, null]);
  assert.equal(authority(), first, "a later start keeps the certificates");

  await Promise.all([project.kill("g1"), project.kill("n1")]);
  await showsDashboard(dashboard);
  await verify([clients], APP);
  await project.kill("nats");
  await eventually("g2 to be unhealthy without NATS", async () => !(await project.isHealthy("g2")));
});

test("the cluster also starts with nothing but DUNLIN_APPS", { skip: withoutBalancer }, async (t) => {
  const project = await Project.of(t, "docker-compose.yml", { DUNLIN_APPS: "7:k:s" });
  await project.up();
  await eventually("the load balancer", () => fetch(`${project.published(6001)}/ready`).then(({ ok }) => ok, () => {}));
  await verify([project.published(6001), project.published(6002)], "7:k:s");
});

test("both Compose files build the image that their services use", { skip: withoutCompose }, async () => {
  for (const file of ["docker-compose.server.yml", "docker-compose.yml"]) {
    const own = Object.values((await configuration(file, variables)).services).filter(({ image }) => image.startsWith("dunlin:"));
    assert.deepEqual(own.flatMap(({ build }) => (build ? [join(build.context, "/")] : [])), [join(repository, "/")], file);
    assert.ok(own.every(({ build, pull_policy: policy }) => (build ? policy === "missing" : policy === "never")), file);
  }
});

const dockerfile = readFileSync(join(repository, "Dockerfile"), "utf8");

test("the Dockerfile has no problems, and uses the toolchain of the repository", () => {
  assert.deepEqual(validate(dockerfile).map(({ message }) => message), []);
  assert.equal(validate(dockerfile.replace("USER", "USR")).length, 1, "a misspelt instruction is found");
  assert.doesNotMatch(dockerfile, /^(RUN --|COPY --link|# *syntax=)|<</m, "the builder without buildx knows all instructions");
  const [, toolchain] = readFileSync(join(repository, "rust-toolchain.toml"), "utf8").match(/channel = "(.*)"/);
  assert.ok(dockerfile.includes(`FROM rust:${toolchain}-`));
});

test("the instructions of the Dockerfile give the files and settings of `make image`", async (t) => {
  const folder = temporary(t);
  // A small program, because the contents of an image do not depend on what it does.
  const program = join(folder, "dunlin");
  await run("cp", "/bin/true", program);
  const archive = join(repository, `target/images/compared-${process.pid}.tar`);
  t.after(() => rmSync(archive, { force: true }));
  await run("scripts/image", program, `compared:${process.pid}`);
  await run("tar", "--extract", "--file", archive, "--directory", folder);
  const json = (file) => JSON.parse(readFileSync(join(folder, file), "utf8"));
  const [{ Config: config, Layers: [layer] }] = json("manifest.json");
  /** Mode, owner, size and name of each file. */
  const list = async (file) => (await run("tar", "--list", "--verbose", "--numeric-owner", "--file", file))
    .trim().split("\n").map((line) => line.split(/ +/).toSpliced(3, 2).join(" ")).filter((line) => !line.endsWith(" ./"));

  const [, script, output] = dockerfile.match(/^RUN (scripts\/image --folder) (\S+)$/m);
  mkdirSync(join(folder, output));
  await run(...script.split(" "), join(folder, output), program);
  const stage = dockerfile.slice(dockerfile.indexOf("FROM scratch"));
  const copied = [];
  for (const [, user = 0, group = 0, source] of stage.matchAll(/^COPY --from=build (?:--chown=(\d+):(\d+) )?(\S+) \/$/gm)) {
    const file = join(folder, "copied.tar");
    await run("tar", "--create", "--file", file, `--owner=${user}`, `--group=${group}`, "--directory", join(folder, source), ".");
    copied.push(...(await list(file)));
  }
  assert.deepEqual(copied.sort(), (await list(join(folder, layer))).sort());
  const instruction = (name) => stage.match(new RegExp(`^${name} (.*)`, "m"))[1];
  assert.deepEqual({ User: instruction("USER"), Env: [instruction("ENV")], Entrypoint: JSON.parse(instruction("ENTRYPOINT")) }, json(config).config);
});
