// Webhooks and a key set, beside what their server has received.

import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../wait.mjs";
import { balanced, tally } from "./ledger.mjs";
import { inManual } from "./manual.mjs";
import { Page, agree, near, scrape, seconds } from "./pages.mjs";
import { PROTOCOLS } from "./protocols.mjs";

const app = { key: "hooks-key" };
/** The status of each endpoint. `unreachable` breaks the connection, and `patient` is tried again for a day. */
const ENDPOINTS = { working: 200, unauthorized: 401, gone: 410, server_error: 500, unavailable: 503, unreachable: 0, patient: 503 };
const [ANSWER_MS, BATCH_MS] = [400, 600];

test("webhooks are delivered, or given up with their cause", async (t) => {
  const keys = [generateKeyPairSync("ec", { namedCurve: "P-256" }).publicKey.export({ format: "jwk" })];
  const [requests, fetches] = [[], []];
  const server = createServer(async (request, response) => {
    const [name, arrived] = [request.url.slice(1), seconds()];
    if (name === "keys") return fetches.push(arrived) && response.end(JSON.stringify({ keys }));
    requests.push({ name, arrived, events: (await json(request)).events.length });
    await sleep(ANSWER_MS);
    if (ENDPOINTS[name]) response.writeHead(ENDPOINTS[name]).end();
    else response.destroy();
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  const origin = `http://127.0.0.1:${server.address().port}`;
  const endpoint = (name) => `{ name = "${name}", url = "${origin}/${name}", events = ["channel_occupied"], batch_ms = ${BATCH_MS}, retry_for_s = ${name === "patient" ? 86400 : 2} }`;
  appendFileSync(process.env.APPS_FILE, `
    [[apps]]
    id = "hooks"
    key = "${app.key}"
    secret = "hooks-secret"
    issuers = [{ issuer = "provider", secret = "the secret of the identity provider", user = "{sub}" }, { issuer = "other", audience = "a", user = "other-{sub}", jwks_url = "${origin}/keys" }]
    webhooks = [${Object.keys(ENDPOINTS).map(endpoint)}]
  `);
  const series = async () => (await scrape("n1")).filter(({ labels }) => labels.endpoint === "working").length;
  inManual("each webhook endpoint, at a node", await eventually("the endpoints", series, { ms: 30_000 }));
  await eventually("the keys of both gateways", () => fetches.length >= 2, { ms: 30_000 });

  const [before, channels, subscribedAt] = [await Page.read(), ["one", "two", "three"], seconds()];
  const client = await PROTOCOLS["event streams"]({ app, user: "ann", channels });
  const failing = ["unauthorized", "gone", "server_error", "unavailable", "unreachable"];
  const jobsOf = (names) => Object.fromEntries(names.map((name) => [name, channels.length]));
  const sent = (fits) => tally(requests.filter(fits), ({ name }) => name, ({ events }) => events);
  const page = await agree((since) => ({
    processed: [since.by("dunlin_jobs_processed_total", ["endpoint"]), jobsOf(["working"])],
    received: [sent(({ name }) => name === "working"), jobsOf(["working"])],
    failed: [since.by("dunlin_jobs_failed_total", ["endpoint"]), sent(({ name }) => name !== "working")],
    requests: [since.sum("dunlin_job_duration_seconds_count"), requests.length],
    waiting: [since.by("dunlin_jobs_waiting", ["endpoint"]), jobsOf(["patient"])],
    dead: [since.by("dunlin_jobs_dead", ["endpoint"]), jobsOf(failing)],
    final: [since.by("dunlin_jobs_final_failures_total", ["endpoint"], { reason: "expired" }), jobsOf(failing)],
    answers: [since.by("dunlin_jobs_given_up_total", ["endpoint", "answer"]), jobsOf(failing.map((name) => `${name} ${name}`))],
  }), before);
  near("seconds of a webhook request", page.mean("dunlin_job_duration_seconds"), ANSWER_MS / 1000);
  near("seconds of a webhook in its queue", page.mean("dunlin_job_latency_seconds"), BATCH_MS / 1000, requests.findLast(({ name }) => name === "working").arrived - subscribedAt);
  // Both ages have whole seconds, and are set only from time to time.
  const isAge = (ages, since) => Math.abs(Math.max(...Object.values(ages)) - (seconds() - since)) < 2 && seconds() - since > 5;
  await agree((now) => ({
    "age of the oldest job": [isAge(now.by("dunlin_jobs_oldest_age_seconds", ["process"]), subscribedAt), true],
    "age of the keys": [isAge(now.by("dunlin_jwks_age_seconds", ["process"]), fetches[0]), true],
  }));
  client.close();
  await balanced();
});
