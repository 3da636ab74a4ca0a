// The dashboard of `dunlin dev`, and the size of its files.

import assert from "node:assert/strict";
import { gzipSync } from "node:zlib";
import { open, reads, visit } from "./dashboard.mjs";
import { RawClient, publisher, server, unless, withoutBrowser } from "./support.mjs";

unless(withoutBrowser)("a newcomer follows the link and sees their own message", async (t) => {
  await publisher().trigger("logs", "message", "my first message");
  const page = await open(t, `${server.href}#logs`);
  const style = () => page.locator("body").evaluate(async (body) => {
    const { font, color, backgroundColor } = getComputedStyle(body);
    return { font, color, backgroundColor, faces: (await document.fonts.load('1rem "Dunlin UI"')).length };
  });
  const ofPlayground = await style();
  const files = [];
  page.on("response", (response) => response.url().includes("/dashboard/") && files.push(response.body()));
  await page.goto(await page.getByRole("link", { name: "dashboard" }).evaluate((a) => a.href));
  await reads(page, "article td", "my first message");
  assert.deepEqual(ofPlayground, await style());
  await page.getByRole("link", { name: "Overview" }).click();
  await reads(page, "h1", "Nothing needs attention.");
  const bytes = (await Promise.all(files)).reduce((sum, file) => sum + gzipSync(file).length, 0);
  assert.ok(bytes > 20_000 && bytes <= 150_000, `${bytes} bytes`);
  t.diagnostic(`figure: ${bytes} bytes compressed`);
});

unless(withoutBrowser)("a channel shows its members with real times, or that it has no subscriber", async (t) => {
  const channel = "presence-room";
  for (const user of ["ann", "ann", "<b>bob</b>"]) {
    const client = new RawClient(t);
    const { socket_id } = await client.established();
    client.send("pusher:subscribe", { channel, ...publisher().authorizeChannel(socket_id, channel, { user_id: user }) });
    await client.frame("pusher_internal:subscription_succeeded", channel);
  }
  const page = await open(t, `${process.env.DUNLIN_ADMIN}/#channels/app-id/${channel}`);
  await reads(page, "article h2", "2 members");
  await reads(page, ".members", "<b>bob</b>, ann");
  await reads(page, "article .say", "3 subscribers");
  await reads(page, "article tr", /\d\d:\d\d.*member joined.*<b>bob/);
  assert.doesNotMatch(await page.locator("article").innerText(), /19(69|70)-/);
  await publisher().trigger("unheard", "message", "anyone?");
  await visit(page, "#channels/app-id/unheard");
  await reads(page, "article", "No client is subscribed.");
});

unless(withoutBrowser)("a developer traces everything", async (t) => {
  const page = await open(t, `${process.env.DUNLIN_ADMIN}/#clients`);
  await page.getByRole("link", { name: "Trace everything" }).click();
  await reads(page, "main b", /^Live$/);
  const client = new RawClient(t);
  const { socket_id } = await client.established();
  await client.subscribe("traced");
  await publisher().trigger("traced", "message", "seen live");
  await reads(page, ".record tr", new RegExp(`subscribe.*${socket_id}.*traced`));
  await reads(page, ".record tr", /publication.*traced.*seen live/);
});
