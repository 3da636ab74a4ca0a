// The seven answers, users, errors and traces. Later tests look at what earlier ones have caused.

import assert from "node:assert/strict";
import { gzipSync } from "node:zlib";
import { MARKUP, PATIENT, admins, areAccessible, backend, click, clients, connect, find, gatewayPids, inBothSchemes, page, start, test, tokens, type } from "./console.mjs";
import { reads, visit } from "./dashboard.mjs";
import { send } from "./signals.mjs";
import { app, signature } from "./support.mjs";
import { eventually } from "./wait.mjs";

async function subscribeWithWrongSecret(client, channel) {
  client.send("pusher:subscribe", { channel, auth: signature(client.id, channel, { secret: "wrong" }) });
  await client.frames.first("the refusal", ({ event }) => event.endsWith("error"));
}

/** Publishes large messages until the user's connections are as wanted. */
const floodUntil = (user, channel, isReached) =>
  eventually(`the queue of ${user}`, async () => {
    await backend.trigger(channel, "frame", "x".repeat(60_000));
    const response = await fetch(`http://${admins.n1}/admin/inspect/user?app=${app.id}&id=${user}`, { headers: { authorization: `Bearer ${tokens.support}` } });
    const { connections, unanswered } = await response.json();
    return !unanswered.length && isReached(connections);
  }, PATIENT);

/** Two clicks from the search field: the user, and "Explain". */
async function explains([user, channel, when = ""], verdict, sentence) {
  await find(user, `user ${user}`);
  await type("Channel", channel);
  await type("Time or offset", when);
  await click("Explain", "button");
  await reads(page, ".verdict", "");
  const shown = await page.locator(".verdict").innerText();
  assert.equal(shown.split("\n")[0], `${verdict}:`, shown);
  assert.match(await page.locator(".verdict p").innerText(), sentence);
}

test("the page takes less than 150 KB compressed", async (t) => {
  await start();
  const loaded = await page.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name));
  let bytes = 0;
  for (const url of [page.url(), ...loaded.filter((name) => name.includes("/dashboard/"))]) bytes += gzipSync(await (await fetch(url)).arrayBuffer()).length;
  assert.ok(bytes > 50_000 && bytes < 150_000, `${bytes} bytes`);
  t.diagnostic(`figure: ${bytes} bytes compressed`);
});

test("written to the socket", async () => {
  const client = await connect("42", 2, "orders", "offers");
  await backend.trigger("orders", "shipped", { order: 1007, carrier: "post" });
  await client.frame("shipped");
  const now = new Date().toLocaleTimeString("en-GB", { timeZone: "Asia/Tokyo" });
  await explains(["42", "orders", now], "Written to the socket", /g2/);
  await reads(page, "dd", "shipped");
});

test("never published", async () => {
  await explains(["42", "orders", "99"], "Never published", /orders/);
});

test("not connected", async () => {
  await connect("43", 3, "orders");
  await explains(["43", "orders", "1"], "Not connected", /connect/);
});

test("not subscribed", async () => {
  await backend.trigger("invoices", "paid", { invoice: 77 });
  await explains(["42", "invoices"], "Not subscribed", /invoices/);
});

test("refused, and why", async () => {
  await subscribeWithWrongSecret(clients[42], "private-orders.42");
  await backend.trigger("private-orders.42", "shipped", { order: 1008 });
  await explains(["42", "private-orders.42"], "Refused", /signature/);
  await find("42 private-orders.42 1", "Did 42 get message 1");
  await reads(page, ".verdict h2", "Refused");
  await visit(page, "#errors");
  await page.locator("tr", { hasText: "private-orders.42" }).getByRole("link").first().click();
  await reads(page, ".record tr", new RegExp(`g2subscribe refused.*42${clients[42].id}private-orders.42`));
});

test("a client that lags is listed, and then: cut off, and why", async () => {
  const client = await connect("44", 3, "video");
  client.socket.pause();
  await floodUntil("44", "video", ([connection]) => connection.is_lagging);
  await visit(page, "#clients");
  await reads(page, "tr", new RegExp(`${client.id}44.*g3.*B of 1 MiB`));
  await inBothSchemes("lagging");
  await floodUntil("44", "video", (connections) => !connections.length);
  await explains(["44", "video"], "Cut off", /slow/);
});

test("not known any more", async () => {
  // The flood has pushed the first message out of the history.
  await explains(["45", "video", "1"], "Not known", /history/);
});

test("a user and a connection show where they are, and what was written", async () => {
  await connect("42", 1, "offers");
  await find("42", "user 42");
  await reads(page, ".say", "Connected at g1, g2.");
  await reads(page, ".beside tr", /^orderslive011/);
  await find(clients[42].id, "connection");
  await reads(page, "dl", /g1.*42.*js 8\.6\.0.*127\.0\.0\.1.*empty.*Can resumeno/);
});

test("a trace follows a user from connect to close", async () => {
  await find("46", "user 46");
  await click("Trace live");
  await reads(page, "main b", /^Live$/);
  const client = await connect("46", 3, "orders");
  await subscribeWithWrongSecret(client, "private-orders.46");
  await backend.trigger("orders", "packed", MARKUP);
  await client.frame("packed");
  client.socket.close();
  for (const row of [/g3subscribe46.*orders/, /refused.*private-orders.46/, /delivery written.*offset 2/, /close.*orders written up to offset 2/]) await reads(page, ".record tr", row);
  await click("Stop", "button");
  await reads(page, "main", "Stopped.");
  await inBothSchemes("trace");
  await click("Everything else");
  await page.locator(".record tr", { hasText: "delivery" }).waitFor({ state: "detached" });
  await reads(page, ".record tr", "refused");
});

test("every screen is accessible and fits, in light and dark", async () => {
  await areAccessible([
    ["user", "users/app-id/42", "Written up to"],
    ["connection", `connections/${clients[44].id}`, "written up to"],
    ["answer", "explain?app=app-id&user=42&channel=private-orders.42", "Evidence"],
    ["errors", "errors", "How often"],
  ]);
});

test("a gateway that does not answer is named", async (t) => {
  await visit(page, "#users/app-id/43");
  await reads(page, ".say", "Connected at g3.");
  send(gatewayPids[2], "SIGSTOP");
  t.after(() => process.kill(gatewayPids[2], "SIGCONT"));
  await reads(page, "main", /g3 is missing from this answer.*Not connected at the gateways that answered/);
});
