// The dashboard acts: at once in `dunlin dev`, and elsewhere after it has asked for a token.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import WebSocket from "ws";
import { jwt } from "./jwt.mjs";
import { act, confirm, isAccessible, open, reads, visit } from "./dashboard.mjs";
import { freePort } from "./port.mjs";
import { eventually } from "./wait.mjs";

const SIZES = [[390, 844], [1440, 900]];
const ORDER = '{"id":12345678901234567890,"note":"a, {b}: \\"c\\"","items":[{"name":"tea"}],"tags":[]}';

async function start(t, ...words) {
  const [clients, admin] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const server = spawn(process.env.DUNLIN, [...words, `--listen=${clients}`, `--admin=${admin}`, "--app=1:key:secret"], { stdio: "ignore" });
  t.after(() => server.kill("SIGKILL"));
  await eventually("the server", () => fetch(`http://${clients}/ready`).then(({ ok }) => ok, () => false));
  /** A Centrifuge client of a user, with all that it has received. */
  const user = async (sub, ...channels) => {
    const socket = new WebSocket(`ws://${clients}/app/key/connection/websocket`).on("error", () => {});
    const client = { socket, text: "" };
    socket.on("message", (data) => (client.text += data));
    await once(socket, "open");
    const token = jwt("secret", { sub, exp: Math.floor(Date.now() / 1000) + 600 }, { kid: "key" });
    const commands = [{ connect: { token } }, ...channels.map((channel) => ({ subscribe: { channel } }))];
    commands.forEach((command, at) => socket.send(JSON.stringify({ id: at + 1, ...command })));
    await eventually("its subscriptions", () => client.text.split('"subscribe"').length > channels.length);
    return client;
  };
  return { admin: `http://${admin}`, user };
}

async function askToPublish(page, data) {
  await visit(page, "#channels/1/orders/test");
  await page.locator("textarea").fill(data);
  await page.getByRole("button", { name: "Publish…" }).click();
}

test("in dunlin dev, the page publishes and disconnects, and other pages cannot", async (t) => {
  const { admin, user } = await start(t, "dev");
  const [client] = await Promise.all([user("42", "orders", "a", "z"), user("43", "orders", "z"), user("44", "orders")]);
  const page = await open(t, `${admin}/#channels`);
  await reads(page, "section:has-text('Channels with subscribers') tbody", /^orders3.z2.a1/);
  await isAccessible(page, "sorted-channels", SIZES);

  await askToPublish(page, ORDER);
  await reads(page, "dialog", "All subscribers of orders");
  await page.locator("dialog button.main:enabled").click();
  await reads(page, "dialog", "It has the offset 1");
  await eventually("the event", () => client.text.includes("12345678901234567890"));
  await visit(page, "#channels/1/orders");
  await reads(page, ".json", "tea");
  const lines = ["{", '  "id": 12345678901234567890,', '  "note": "a, {b}: \\"c\\"",', '  "items": [', "    {", '      "name": "tea"', "    }", "  ],", '  "tags": []', "}"];
  assert.equal(await page.locator(".json").textContent(), lines.join("\n"));
  await user("45", "orders");
  await reads(page, ".say", "4 subscribers");
  assert.match(await page.locator(".enlarges .line").getAttribute("d"), /^M0.0 25.0L.*100.0 0.0$/, "the chart rises from 3 to 4");
  await isAccessible(page, "channel-with-json", SIZES);
  const small = await page.locator(".enlarges .trend").boundingBox();
  await page.getByRole("button", { name: "Enlarge the chart" }).click();
  assert.ok((await page.locator("dialog .trend").boundingBox()).height > 3 * small.height);
  await isAccessible(page, "large-chart", SIZES);

  const body = JSON.stringify({ app: "1", user: "42" });
  for (const origin of ["http://127.0.0.1:1", "https://example.com", "null", admin.replace("http", "https")]) {
    assert.equal((await fetch(`${admin}/admin/users/disconnect`, { method: "POST", body, headers: { origin } })).status, 401, origin);
  }
  await visit(page, "#users/1/42");
  await act(page, "Disconnect", "42");
  await eventually("the end of the connection", () => client.socket.readyState === WebSocket.CLOSED);
});

test("a button that needs another token asks for it", async (t) => {
  const folder = mkdtempSync(join(tmpdir(), "dunlin-buttons-"));
  t.after(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
  const file = join(folder, "tokens");
  const token = (scope) => String(execFileSync(process.env.DUNLIN, ["token", "admin", `--name=${scope}`, `--scope=cluster:${scope}`, `--file=${file}`], { stdio: "pipe" })).trim();
  const [reader, operator] = [token("read"), token("admin")];
  const { admin, user } = await start(t, "server", `--data=${folder}/data`, `--admin-token-file=${file}`);
  const client = await user("42", "orders");
  const page = await open(t, `${admin}/#clients`, { token: reader });
  await reads(page, "td", /^orders( and 1 more)?$/);
  await visit(page, "#apps");
  await reads(page, "td", "no limit");
  await isAccessible(page, "apps-of-a-server", SIZES);
  await visit(page, "#channels/1/orders");
  await reads(page, "article label", "Token with the scope content:read");

  await askToPublish(page, "{}");
  for (const [typed, answer] of [["wrong", "does not know the token"], [reader, "does not have the scope"], [operator, "All subscribers of orders"]]) {
    await page.locator("#admin-token").fill(typed);
    if (typed === "wrong") await isAccessible(page, "token-for-an-action", SIZES);
    await page.locator("#admin-token").press("Enter");
    await reads(page, "dialog", answer);
  }
  await confirm(page, () => page.locator("dialog button.main").click());
  await eventually("the event", () => client.text.includes('"pub"'));
});
