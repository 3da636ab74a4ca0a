// Webhooks with the receivers of Pusher's SDKs, and their jobs in the dashboard. The tests store their own app.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { fileURLToPath } from "node:url";
import AxeBuilder from "@axe-core/playwright";
import { open, reads } from "./dashboard.mjs";
import { Inbox, RawClient, app, channelName, publisher, pusherClient, subscribe, unless, withoutBrowser } from "./support.mjs";
import { eventually } from "./wait.mjs";

const { DUNLIN, DUNLIN_ADMIN, DUNLIN_ADMIN_TOKEN } = process.env;
const missing = !(DUNLIN && DUNLIN_ADMIN) && "DUNLIN and DUNLIN_ADMIN are not set";
const tools = fileURLToPath(new URL("../../target/tools", import.meta.url));
const dunlin = (...words) => execFileSync(DUNLIN, [...words, "--admin", DUNLIN_ADMIN], { encoding: "utf8", stdio: "pipe" });

/** Reads requests as JSON, and prints the names of the events that the SDK accepts. */
const PYTHON = `
import json, sys, pusher
client = pusher.Pusher(*sys.argv[1:])
for r in json.load(sys.stdin):
    hook = client.validate_webhook(r["headers"]["x-pusher-key"], r["headers"]["x-pusher-signature"], r["rawBody"])
    for event in hook["events"] if hook else []:
        print(event["name"])`;

/** Waits until the gateway greets a new client of the app with this event. */
function greets(expected) {
  return eventually(expected, async () => {
    const { frames, socket } = new RawClient({ after() {} });
    const { event } = await frames.first("a greeting", () => true).finally(() => socket.terminate());
    return event === expected;
  });
}

/** Stores the app with these endpoints. The backend answers 401 unless Node's SDK accepts a request with its `secret`. */
async function backend(t, endpoints) {
  const state = { secret: app.secret, requests: [], events: new Inbox() };
  const server = createServer(async (request, response) => {
    const received = { url: request.url, headers: request.headers, rawHeaders: request.rawHeaders, rawBody: await text(request) };
    const webhook = publisher({ secret: state.secret }).webhook(received);
    if (!webhook.isValid()) return response.writeHead(401).end("<b>wrong signature</b>");
    state.requests.push(received);
    for (const event of webhook.getEvents()) state.events.push(event);
    response.end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const webhooks = endpoints.map((it, n) => ({ name: `e${n}`, url: `http://127.0.0.1:${server.address().port}/${n}`, ...it }));
  dunlin("apps", "add", app.id, `key=${app.key}`, `secret=${app.secret}`, "client_events=true", "subscription_count=true", `webhooks=${JSON.stringify(webhooks)}`);
  t.after(async () => {
    dunlin("apps", "remove", app.id);
    dunlin("jobs", "delete", "--all");
    server.close().closeAllConnections();
    // Otherwise the next test could take this app for its own.
    await greets("pusher:error");
  });
  await greets("pusher:connection_established");
  const customHandler = ({ socketId, channelName }, done) => done(null, publisher().authorizeChannel(socketId, channelName, { user_id: 42 }));
  return Object.assign(state, pusherClient(t, { channelAuthorization: { customHandler } }));
}

unless(missing)("the SDKs for Node and Python accept all seven events", async (t) => {
  const { client, events, requests } = await backend(t, [{ headers: { Authorization: "Bearer x" } }]);
  const [channel, cache] = [channelName("presence-"), channelName("cache-")];
  await subscribe(client, cache);
  (await subscribe(client, channel)).trigger("client-said", { text: "héllo" });
  await events.first("the client's event", ({ name }) => name === "client_event");
  client.unsubscribe(channel);
  await events.first("the end", (it) => it.name === "channel_vacated" && it.channel === channel, 20_000);
  assert.deepEqual(events.items.filter((it) => it.channel === channel), [
    { name: "channel_occupied", channel },
    { name: "member_added", channel, user_id: "42" },
    { name: "client_event", channel, event: "client-said", data: '{"text":"héllo"}', socket_id: client.connection.socket_id, user_id: "42" },
    { name: "member_removed", channel, user_id: "42" },
    { name: "channel_vacated", channel },
  ]);
  assert.deepEqual(new Set(events.items.filter((it) => it.channel === cache)), new Set([
    { name: "channel_occupied", channel: cache },
    { name: "cache_miss", channel: cache },
    { name: "subscription_count", channel: cache, subscription_count: 1 },
  ]));
  // The SDK for PHP needs this spelling.
  for (const word of ["X-Pusher-Key", "X-Pusher-Signature", "Bearer x"]) assert.ok(requests[0].rawHeaders.includes(word), word);
  const input = JSON.stringify([...requests, { ...requests[0], rawBody: `${requests[0].rawBody} ` }]);
  const options = { input, encoding: "utf8", env: { ...process.env, PYTHONPATH: `${tools}/python` } };
  const accepted = execFileSync("python3", ["-c", PYTHON, app.id, app.key, app.secret], options);
  assert.deepEqual(accepted.trim().split("\n"), events.items.map(({ name }) => name));
});

unless(missing)("each endpoint gets what passes its filters, also after the backend has changed its secret", async (t) => {
  const filters = [{ channel_prefix: "a-" }, { channel_suffix: "-z" }, { channel_pattern: "^m-\\d+$" }];
  const state = await backend(t, filters.map((it) => ({ ...it, events: ["channel_occupied"] })));
  state.secret = JSON.parse(dunlin("apps", "rotate", app.id, "--json")).secret;
  for (const name of ["m-x", "a-z", "m-1"]) await subscribe(state.client, name);
  await state.events.when("three events", ({ length }) => length === 3);
  const received = state.requests.map(({ url, rawBody }) => `${url} ${JSON.parse(rawBody).events.map((it) => it.channel)}`);
  assert.deepEqual(received.sort(), ["/0 a-z", "/1 a-z", "/2 m-1"]);
});

unless(missing || withoutBrowser)("an operator finds failed jobs, deletes one and retries the rest", async (t) => {
  const state = await backend(t, [{ events: ["channel_occupied"], channel_prefix: "job-", retry_for_s: 1 }]);
  state.secret = "another";
  for (const name of ["job-1", "job-2"]) await subscribe(state.client, name);
  const page = await open(t, `${DUNLIN_ADMIN}/#jobs`, { token: DUNLIN_ADMIN_TOKEN });
  const confirm = async (verb) => {
    await page.locator("main").getByRole("button", { name: verb }).click();
    await reads(page, "dialog", "1 webhook job will be");
    await page.locator("dialog").getByRole("button", { name: verb }).click();
  };
  await reads(page, "td", "Status 401");
  await page.getByRole("link", { name: "Failed for good" }).click();
  await reads(page, "h2", "Jobs found: 2");
  assert.deepEqual((await new AxeBuilder({ page }).analyze()).violations, []);
  if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/jobs.png` });
  await page.locator("tr", { hasText: "job-1" }).getByRole("link").click();
  await reads(page, "dd", '{"name":"channel_occupied","channel":"job-1"}');
  await reads(page, "dd", "<b>wrong signature</b>");
  await confirm("Delete");
  await reads(page, "p", "delivered or deleted");
  await page.keyboard.press("Escape");
  await page.goBack();
  await reads(page, "h2", "Jobs found: 1");
  state.secret = app.secret;
  await confirm("Retry");
  await reads(page, "td", "Well");
  assert.deepEqual(state.events.items, [{ name: "channel_occupied", channel: "job-2" }]);
});
