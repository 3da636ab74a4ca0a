// Drawn sequences get the same answers from Dunlin as from the Centrifugo that CENTRIFUGO names, except for the listed
// differences. Dunlin runs with what the import makes of Centrifugo's settings. SEEDS sets the number of sequences, and
// FROM the first seed.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { temporary } from "../chart.mjs";
import { freePort } from "../port.mjs";
import { dunlin, listen, test } from "../tokens/support.mjs";
import { eventually } from "../wait.mjs";
import { FINAL, HARMLESS } from "./comparison/excuses.mjs";
import { NAMESPACES, sequence } from "./comparison/sequence.mjs";
import { API_KEY, SECRET, Side } from "./comparison/side.mjs";

const { DUNLIN, CENTRIFUGO, SEEDS = 5000, FROM = 1 } = process.env;
/** Sequences that run at once, and how long pushes and counts may follow their step. */
const [TOGETHER, WAIT_TIMEOUT_MS] = [24, 3000];
const read = (path) => readFileSync(new URL(`../../../${path}`, import.meta.url), "utf8");
const listed = new Map(read("dunlin/config/core/src/import/differences/centrifugo.txt").trim().split("\n").map((line) => line.match(/^(\S+) \S+ (.*)/).slice(1)));

function settings(port, backend) {
  const proxy = (name) => ({ endpoint: `${backend}/${name}`, timeout: "10s", http_headers: ["X-Side"], include_connection_meta: true });
  return {
    http_server: { address: "127.0.0.1", port },
    http_api: { key: API_KEY },
    usage_stats: { disabled: true },
    client: { token: { hmac_secret_key: SECRET }, ping_interval: "600s", stale_close_delay: "600s", connect_include_server_time: true, proxy: { connect: { enabled: true, ...proxy("connect") } } },
    rpc: { proxy: proxy("rpc"), without_namespace: { proxy_enabled: true } },
    channel: { proxy: { subscribe: proxy("subscribe"), publish: proxy("publish") }, namespaces: Object.entries(NAMESPACES).map(([name, options]) => ({ name, ...options })) },
  };
}

/** The places at which two values differ. */
function differing(ours, theirs, path = "") {
  if (Object(ours) !== ours || Object(theirs) !== theirs) return ours === theirs ? [] : [{ path, ours, theirs }];
  return Object.keys({ ...ours, ...theirs }).flatMap((key) => differing(ours[key], theirs[key], `${path}.${key}`));
}

/** Runs a sequence until the servers part. Resolves to what has no excuse, if anything. */
async function compare(seed, origins, count) {
  const drawn = sequence(seed);
  const sides = await Promise.all(origins.map((origin) => Side.open(origin, drawn)));
  try {
    for (const [at, step] of drawn.steps.entries()) {
      await Promise.all(sides.map((side) => side.perform(step)));
      // Pushes and closes can follow a reply. Those that both servers lack so far are compared after the next step.
      await sleep(at + 1 < drawn.steps.length ? 15 : 200);
      for (const deadline = Date.now() + WAIT_TIMEOUT_MS; ; await sleep(30)) {
        const [ours, theirs] = sides.map((side) => side.seen());
        const facts = { step, earlier: drawn.steps.slice(0, at), isProtobuf: drawn.isProtobuf, ours, theirs, isOverdue: Date.now() > deadline };
        const excuse = (excuses, more) => Object.keys(excuses).find((name) => excuses[name]({ ...facts, ...more }));
        const all = differing(ours, theirs).map((place) => ({ ...place, name: excuse(HARMLESS, { place }) }));
        const left = all.filter(({ name }) => !name);
        const final = left.length > 0 && excuse(FINAL, { places: left });
        if (left.length === 0 || final) {
          count("steps", ...new Set(all.map(({ name }) => name ?? final)));
          if (final) return undefined;
          for (const side of sides) side.forget();
          break;
        }
        if (facts.isOverdue) return { seed, at, step, isProtobuf: drawn.isProtobuf[step.client], places: left };
        if (step.method === "channels") await Promise.all(sides.map((side) => side.perform(step)));
      }
    }
    count("whole sequences");
  } finally {
    for (const side of sides) side.close();
  }
}

test("each excuse is a listed difference, and the manual has the same list", () => {
  assert.deepEqual(Object.keys({ ...HARMLESS, ...FINAL }).filter((name) => !listed.has(name)), []);
  const [, section] = read("docs/protocol/centrifuge.md").split("## What differs from Centrifugo");
  const items = section.split("\n").filter((line) => line.startsWith("- "));
  assert.deepEqual(items.map((item) => item.slice(2).replace(/\[(.*?)\]\(.*?\)|`/g, "$1")), [...listed.values()]);
});

if (CENTRIFUGO) {
  test("drawn sequences get the answers of Centrifugo", async (t) => {
    const backend = await listen(t, async (request, response) => {
      const body = JSON.parse(await text(request));
      // Centrifugo fails a call if an idle connection closes just then.
      response.setHeader("connection", "close").end(JSON.stringify(Side.all.get(request.headers["x-side"])?.proxy(request.url, body) ?? {}));
    });
    const [port, file] = [await freePort(), join(temporary(t), "config.json")];
    writeFileSync(file, JSON.stringify(settings(port, backend)));
    const { at } = await dunlin(t, execFileSync(DUNLIN, ["import", "centrifugo", file], { env: {}, encoding: "utf8", stdio: "pipe" }));
    const centrifugo = spawn(CENTRIFUGO, ["-c", file], { env: {}, stdio: "ignore" });
    t.after(() => centrifugo.kill("SIGKILL"));
    const origins = [at.origin, `http://127.0.0.1:${port}`];
    t.diagnostic(`Dunlin is at ${origins[0]}, and Centrifugo at ${origins[1]}`);
    await eventually("Centrifugo", () => fetch(origins[1]).catch(() => {}));

    const [counts, found] = [{}, []];
    const count = (...names) => names.forEach((name) => (counts[name] = (counts[name] ?? 0) + 1));
    const seeds = Array.from({ length: Number(SEEDS) }, (_, index) => Number(FROM) + index).values();
    const run = async () => {
      for (const seed of seeds) {
        const difference = await compare(seed, origins, count);
        if (!difference) continue;
        console.log(JSON.stringify(difference));
        found.push(seed);
      }
    };
    await Promise.all(Array.from({ length: TOGETHER }, run));
    t.diagnostic(`figure: ${SEEDS} sequences; ${JSON.stringify(counts)}`);
    assert.deepEqual(found, []);
  });
}
