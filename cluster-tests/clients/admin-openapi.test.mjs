// Compares docs/reference/admin-openapi.json with a cluster. Every operation must succeed once, and a
// response may have no member that is not described. DUNLIN_CLUSTER has the admin addresses, and the
// tokens of node n1. The last tests take the cluster apart.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { checkDescription, description, faults, ofText } from "./openapi.mjs";
import { RawClient, app, publisher } from "./support.mjs";
import { eventually } from "./wait.mjs";

const { admins, tokens } = JSON.parse(process.env.DUNLIN_CLUSTER);
const { api, operations } = description("admin-openapi.json");
const PATIENT = { ms: 60_000, intervalMs: 200 };

// The description allows more members, for later versions. This version must not have any.
function closeObjects(part) {
  if (typeof part !== "object" || part === null) return;
  if (part.properties) part.additionalProperties ??= false;
  Object.values(part).forEach(closeObjects);
}
closeObjects(api);

/** "ID STATUS" of each response, and "ID NAME" of each parameter that was sent. */
const seen = new Set();

/** The data of the first event of a stream. */
async function firstEvent(response) {
  let text = "";
  for await (const chunk of response.body.pipeThrough(new TextDecoderStream())) {
    text += chunk;
    if (/^data:.*\n/m.test(text)) break;
  }
  return /^data:(.*)/m.exec(text)[1];
}

/** Sends a request, and checks the response. If the request is served, it must match the description too. */
async function send(id, { body, ...values } = {}, { at = "n1", token = tokens.support, header = "Authorization" } = {}) {
  const { path, method, parameters, requestBody, responses } = operations.find((operation) => operation.id === id);
  const query = new URLSearchParams(Object.entries(values).filter(([name]) => !path.includes(`{${name}}`)));
  const url = `http://${admins[at]}${path.replaceAll(/{(\w+)}/g, (_, name) => values[name] ?? "absent")}?${query}`;
  const headers = token ? { [header]: `Bearer ${token}` } : {};
  const response = await fetch(url, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(PATIENT.ms) });
  const { status, ok } = response;
  const [type] = response.headers.get("content-type").split(";");
  const text = await (type === "text/event-stream" ? firstEvent(response) : response.text());
  const context = `${id} ${status} ${type} ${text.slice(0, 1_000)}`;
  const described = responses[status] ?? responses.default;
  assert.ok(described?.content[type], `not described: ${context}`);
  const value = type === "application/json" ? JSON.parse(text) : text;
  const check = (...what) => assert.ok(!faults(...what), `${faults(...what)}: ${context}`);
  check(described.content[type].schema ?? true, value);
  for (const [name, { schema }] of Object.entries(described.headers ?? {})) check(schema, response.headers.get(name) ?? undefined, ofText);
  if (ok) {
    const properties = Object.fromEntries(parameters.map(({ name, schema }) => [name, schema]));
    const required = parameters.filter((parameter) => parameter.required).map(({ name }) => name);
    check({ properties, required, additionalProperties: false }, values);
    if (body || requestBody?.required) check(requestBody.content["application/json"].schema, body);
  }
  for (const part of [status, ...Object.keys(values)]) seen.add(`${id} ${part}`);
  return { status, ok, value, context };
}

/** Repeats a request until it is served with a body that satisfies `holds`, and returns that body. */
async function served(id, values, { holds = () => true, ...options } = {}) {
  let last;
  await eventually(() => `another response than ${last?.context}`, async () => {
    last = await send(id, values, options);
    assert.ok(last.ok || [404, 409, 503].includes(last.status), last.context);
    return last.ok && holds(last.value);
  }, PATIENT);
  return last.value;
}

async function refused(status, ...request) {
  const response = await send(...request);
  assert.equal(response.status, status, response.context);
  return response.value;
}

/** Asks for the plan of a change, then makes the change. */
async function change(id, values = {}, options = {}) {
  assert.ok((await served(id, { ...values, body: { ...values.body, plan: true } }, options)).says, id);
  return served(id, values, options);
}

test("the description is valid OpenAPI", () => checkDescription("admin-openapi.json"));

test("every path has the methods that are described", async () => {
  // `/ready` belongs to the address of --metrics-listen.
  assert.equal((await fetch(`http://${admins.n2}/ready`)).status, 404);
  for (const [path, methods] of Object.entries(api.paths)) {
    const file = path.includes("screens") ? "apps.js" : "main.js";
    const { headers } = await fetch(`http://${admins.n2}${path.replace("{file}", file)}`, { method: "OPTIONS" });
    const allowed = headers.get("allow").toLowerCase().split(",").filter((method) => method !== "head");
    assert.deepEqual(new Set(allowed), new Set(Object.keys(methods)), path);
  }
});

test("each operation needs the scope that is described", async () => {
  const holders = { "metrics:read": tokens.scraper, "cluster:read": tokens.wall };
  for (const { id, security: [{ bearer: [scope] = [] }] } of operations) {
    assert.equal((await send(id, {}, { token: null })).status === 401, scope !== undefined, id);
    if (!scope) continue;
    await refused(403, id, {}, { token: "unknown", header: api.components.securitySchemes.behindProxy.name });
    for (const [held, token] of Object.entries(holders)) {
      assert.equal((await send(id, {}, { token })).value.cause === "scope", held !== scope, `${id} with ${held}`);
    }
  }
});

test("channels and clients are described, with and without their contents", async (t) => {
  const [name, user] = ["presence-room", "zoe"];
  const key = { app: app.id, name };
  const client = new RawClient(t);
  const { socket_id: connection } = await client.established();
  client.send("pusher:signin", publisher().authenticateUser(connection, { id: user }));
  await client.frame("pusher:signin_success");
  client.send("pusher:subscribe", { channel: name, ...publisher().authorizeChannel(connection, name, { user_id: user, user_info: { age: 7 } }) });
  await client.frame("pusher_internal:subscription_succeeded");
  client.send("pusher:subscribe", { channel: "private-room" });
  await client.frame("pusher:subscription_error");
  const about = { app: app.id, channel: name };
  const { cursor } = await served("trace", about);
  const body = { ...key, event: "said", data: "hello" };
  await change("publish", { body });
  const { position } = await served("publish", { body });

  // Each row has the list that must not be empty, and whether the request needs `content:read`.
  for (const [id, values, list, needsContent = false] of [
    ["trace", { ...about, cursor }],
    ["trace", { connection }],
    ["trace", { app: app.id, user }, undefined, true],
    ["listChannels", { app: app.id, prefix: "presence-", after: "", limit: 10 }, "channels"],
    ["inspectChannel", key],
    ["channel", key, "latest"],
    ["members", { ...key, after: "a", limit: 1 }, "members", true],
    ["history", { ...key, event: "said", before: position, limit: 1 }, "messages"],
    ["history", { ...key, search: "hello" }, "messages", true],
    ["inspectUser", { app: app.id, id: user }, "connections", true],
    ["inspectConnection", { id: connection }, "events"],
    ["inspectClients", { app: app.id }, "connections"],
    ["inspectSubscribers", about, "connections"],
    ["inspectLagging", { app: app.id }],
    ["inspectLargest", { app: app.id }],
    ["inspectErrors", { app: app.id }, "groups"],
    ["explain", { ...about, user, position }, undefined, true],
    ["explain", { ...about, connection, at: Date.now(), within_s: 600 }],
    ["usage", { prefix: app.id, after: "0" }, "apps"],
    ["inspectBusiest", { node: "n1" }],
    ["inspectBusiest", { by: "deliveries", shard: 0 }, "largest"],
    ["inspectShard", { number: 0 }],
  ]) {
    await served(id, values, { holds: (value) => !list || value[list]?.length > 0 });
    assert.equal((await send(id, values, { token: tokens.wall })).status === 403, needsContent, id);
    for (const { name: absent, required } of operations.find((operation) => operation.id === id).parameters) {
      if (required) await refused(400, id, Object.fromEntries(Object.entries(values).filter(([other]) => other !== absent)));
    }
  }
  await refused(403, "trace", { all: true });
  await refused(404, "listChannels", { app: "absent" });
  await change("disconnectUser", { body: { app: app.id, user } });
});

test("stored apps and their webhook jobs are described", async (t) => {
  const endpoint = createServer((_, response) => response.writeHead(500).end("broken")).listen(0, "127.0.0.1");
  t.after(() => endpoint.close());
  await once(endpoint, "listening");
  const id = "shop";
  const webhooks = [{ name: "backend", url: `http://127.0.0.1:${endpoint.address().port}/` }];
  const { key } = await change("addApp", { body: { id, webhooks } });
  await refused(409, "addApp", { body: { id } });
  await served("listApps", {}, { at: "g1", holds: ({ apps }) => apps.some((listed) => listed.id === id) });
  const client = new RawClient(t, `/app/${key}?protocol=7`);
  await client.established();
  await client.subscribe("orders");
  const filter = { app: id, endpoint: "backend", channel: "orders", state: "retrying" };
  const { jobs: [job] } = await served("listJobs", filter, { holds: ({ jobs }) => jobs.length > 0 });
  await served("listJobs", { id: job.id }, { token: tokens.wall });
  await refused(400, "listJobs", { state: "absent" });
  for (const action of ["retryJobs", "deleteJobs"]) await change(action, { body: { filter } });
  assert.ok((await refused(409, "changeApp", { id, verb: "remove", body: { expect: "stale" } })).plan);
  await change("changeApp", { id, verb: "set", body: { client_events: true, revocable_for_s: 600 } });
  await eventually("a revocable app", async () => (await send("revokeUser", { body: { app: id, user: "42", plan: true } })).ok, PATIENT);
  assert.ok((await change("revokeUser", { body: { app: id, user: "42", block_s: 60 } })).blocked_until);
  await served("inspectUser", { app: id, id: "42" }, { holds: ({ restrictions }) => restrictions.blocked_until });
  await refused(400, "revokeUser", { body: { app: app.id, user: "42" } });
  for (const verb of ["rotate", "finish-rotation", "disable", "enable", "remove", "add"]) await change("changeApp", { id, verb });
});

test("the state of the cluster is described, at a node and at a gateway", async () => {
  for (const { id, method, parameters, security, description: text = "" } of operations) {
    if (method !== "GET" || id === "trace" || parameters.some(({ required }) => required)) continue;
    await served(id, {}, { token: security[0].bearer?.includes("metrics:read") ? tokens.scraper : tokens.wall });
    await (/^(Only at nodes|Not at gateways)/.test(text) ? refused(404, id, {}, { at: "g1" }) : served(id, {}, { at: "g1" }));
  }
  assert.equal(faults(api.components.schemas.Overview, JSON.parse(await served("watch"))), "");
  for (const file of ["main.js", "style.css", "sans.woff2", "icon.svg"]) await served("dashboardFile", { file });
  await served("dashboardScreen", { file: "apps.js" });
});

test("changes of the cluster are described", async () => {
  await served("ready", { protected: "" });
  await served("finishUpgrade");
  const { shards } = await served("listShards");
  const place = { number: shards.find(({ owner }) => owner !== "n2").shard, node: "n2" };
  await change("moveShard", place);
  await change("pinShard", place);
  await change("unpinShard", { number: place.number });
  await change("drainGateway", { name: "g3" });
  await change("drain", {}, { at: "g2" });
  await change("drainNode", { name: "n3" });
  await change("removeNode", { name: "n3" });
  await served("overview", {}, { holds: ({ events }) => events.length > 0 });
});

test("every success and every parameter of the description has occurred", () => {
  const described = operations.flatMap(({ id, responses, parameters }) =>
    [...Object.keys(responses).filter((status) => status < 300), ...parameters.map(({ name }) => name)].map((part) => `${id} ${part}`));
  assert.deepEqual(described.filter((name) => !seen.has(name)), []);
});
