// The dashboard of `dunlin dev`, and the size of its files.

import assert from "node:assert/strict";
import { gzipSync } from "node:zlib";
import { open, reads } from "./dashboard.mjs";
import { publisher, server, unless, withoutBrowser } from "./support.mjs";

unless(withoutBrowser)("a newcomer follows the link and sees their own message", async (t) => {
  await publisher().trigger("logs", "message", "my first message");
  const page = await open(t, `${server.href}#logs`);
  const files = [];
  page.on("response", (response) => response.url().includes("/dashboard/") && files.push(response.body()));
  await page.goto(await page.getByRole("link", { name: "dashboard" }).evaluate((a) => a.href));
  await reads(page, "article td", "my first message");
  await page.getByRole("link", { name: "Overview" }).click();
  await reads(page, "h1", "Nothing needs attention.");
  const bytes = (await Promise.all(files)).reduce((sum, file) => sum + gzipSync(file).length, 0);
  assert.ok(bytes > 20_000 && bytes <= 150_000, `${bytes} bytes`);
  t.diagnostic(`figure: ${bytes} bytes compressed`);
});
