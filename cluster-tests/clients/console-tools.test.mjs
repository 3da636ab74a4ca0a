// Channels, apps, the support bundle and scopes. Later tests look at what earlier ones have caused.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { MARKUP, PATIENT, SPELLED, admins, areAccessible, backend, click, clients, connect, find, inBothSchemes, page, start, test, tokens, type } from "./console.mjs";
import { act, open, reads, visit } from "./dashboard.mjs";
import { gateways, publisher } from "./support.mjs";
import { eventually } from "./wait.mjs";

async function join(client, channel, user_id, name) {
  client.send("pusher:subscribe", { channel, ...backend.authorizeChannel(client.id, channel, { user_id, user_info: { name } }) });
  await client.frame("pusher_internal:subscription_succeeded", channel);
}

test("channels are listed by prefix, and a test event reaches subscribers", async () => {
  await start();
  await connect("42", 2, "orders", "offers");
  await find("off", "channels that begin with");
  await reads(page, ".stack td", "offers");
  assert.deepEqual(await page.locator(".stack td a").allTextContents(), ["offers"]);
  await click("offers");
  await click("Test event");
  await page.locator("main textarea").pressSequentially("it's 1/2?");
  await act(page, "Publish", "offers", () => reads(page, "dialog code", `--data='it'\\''s 1/2?'`));
  assert.equal((await clients[42].frame("test", "offers")).data, "it's 1/2?");
  await visit(page, "#events");
  await reads(page, ".list", "support published a test event");
});

test("the whole history is paged and searched", async () => {
  for (let batch = 0; batch < 11; batch++)
    await backend.triggerBatch(Array.from({ length: 10 }, (_, n) => ({ channel: "ledger", name: "booked", data: `entry ${10 * batch + n}.` })));
  await find("ledger", "channel ledger");
  await click("History");
  await click("Older messages");
  await reads(page, ".history", "entry 0.");
  await type("Contains", "ENTRY 3.");
  await click("Search", "button");
  await reads(page, "article", "1 message found among 110");
  await click("Explain");
  await type("User", "42");
  await click("Explain", "button");
  await reads(page, "dd", /-4$/);
});

test("text of clients stays text", async () => {
  await backend.trigger("orders", "shipped", { order: 1007, carrier: "post" });
  await backend.trigger("orders", "packed", MARKUP);
  const client = await connect(MARKUP, 1);
  await join(client, "presence-room", MARKUP, "<img src=y>");
  await join(clients[42], "presence-room", "42", "Support desk");
  client.send("pusher:subscribe", { channel: MARKUP });
  await client.roundTrip();
  const text = encodeURIComponent(MARKUP);
  for (const screen of [
    `users/app-id/${text}`, `connections/${client.id}`, "errors", "channels/app-id/presence-room/members", "channels/app-id/orders/history",
    `explain?app=app-id&user=${text}&channel=orders`,
  ]) {
    await visit(page, `#${screen}`);
    await reads(page, "main :is(td, .verdict)", SPELLED);
    assert.equal(await page.locator("img").count(), 0, screen);
    assert.doesNotMatch(await page.locator("main").innerText(), /\u202e/, screen);
  }
});

test("an app is added, and its secret rotated, each after a plan", async () => {
  const confirmed = async (button) => {
    await click(button, "button");
    await reads(page, "dialog [role=status]", "shop");
    await page.locator("dialog button.main").click();
    await reads(page, "dialog", "Copy the secret now.");
    const [key, secret] = await page.locator("dialog dd").allTextContents();
    if (button === "Add…") await inBothSchemes("secret");
    await page.keyboard.press("Escape");
    await page.getByText(secret).waitFor({ state: "detached" });
    return publisher({ appId: "shop", key, secret, at: gateways[2] });
  };
  const gets = (sender, status) => eventually(`status ${status}`, async () => (await sender.trigger("news", "e", "1").catch((error) => error)).status === status, PATIENT);
  await visit(page, "#apps");
  await type("Id of the new app", "shop");
  const first = await confirmed("Add…");
  await gets(first, 200);
  await click("shop");
  const second = await confirmed("Rotate the secret…");
  await gets(second, 200);
  await gets(first, 200);
  await act(page, "Finish", "shop");
  await gets(first, 401);
  await reads(page, "section tr", /refused.*shop/);
  await reads(page, "dl", /Publishes\/min[1-9]/);
});

test("the support bundle is downloaded", async () => {
  await page.getByRole("link", { name: "Support bundle" }).click();
  const [download] = await Promise.all([page.waitForEvent("download"), click("Download", "button")]);
  const names = execFileSync("tar", ["-tzf", await download.path()], { encoding: "utf8" });
  for (const name of Object.keys(admins)) assert.match(names, new RegExp(`/${name}/metrics.txt`));
});

test("without content:read, each screen names the scope and shows no content", async (t) => {
  const reader = await open(t, `http://${admins.n1}/`, { token: tokens.wall });
  for (const screen of [
    "clients", `connections/${clients[MARKUP].id}`, "explain?app=app-id&user=42&channel=orders", "trace?app=app-id&user=42",
    "channels/app-id/presence-room/members", "channels/app-id/orders/history", "users/app-id/42",
  ]) {
    await visit(reader, `#${screen}`);
    await reads(reader, "main", "the scope content:read");
    assert.doesNotMatch(await reader.locator("main").innerText(), /carrier|127\.0\.0\.1|Support desk|user.<img/, screen);
    assert.equal(await reader.locator("main :is([role=alert], a[href^='#users/app-id/%3C'])").count(), 0, screen);
  }
  await reads(reader, "main", "Signed in at g2.");
  await inBothSchemes("without-scope", reader);
});

test("every screen is accessible and fits, in light and dark", async () => {
  await areAccessible([
    ["channels", "channels?app=app-id&prefix=o", "offers"],
    ["history", "channels/app-id/orders/history", "carrier"],
    ["members", "channels/app-id/presence-room/members", "Support desk"],
    ["test-event", "channels/app-id/orders/test", "real publication"],
    ["apps", "apps", "shop"],
    ["app", "apps/app-id", "How often"],
    ["support", "support", "Leaves out"],
  ]);
});
