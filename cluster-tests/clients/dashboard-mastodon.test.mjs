// The dashboard of `dunlin mastodon`.

import assert from "node:assert/strict";
import { isAccessibleInBothSchemes, open, reads, visit } from "./dashboard.mjs";
import { eventStream, publish, status, user } from "./mastodon.mjs";
import { unless, withoutBrowser } from "./support.mjs";

unless(withoutBrowser)("readers and timelines are listed, without the ids of accounts", async (t) => {
  const reader = await user();
  for (const path of ["user", "public", "public"]) await eventStream(t, reader, path);
  for (const timeline of [reader.id, "public"]) await publish(timeline, "update", status("1"));
  const page = await open(t, process.env.DUNLIN_ADMIN);
  await reads(page, ".figures > div", /^Connections3/);
  await publish("public", "update", status("2"));
  await reads(page, ".figures > div", /^Publications a second[1-9]/);
  await isAccessibleInBothSchemes(page, "mastodon-overview");
  await visit(page, "#clients");
  await reads(page, "section:has-text('Some connections') td", /^mastodon/);
  await visit(page, "#channels");
  await reads(page, ".stack", "the scope content:read");
  const names = "section:has-text('Largest fan-outs') td:first-child";
  await page.locator(names).nth(1).waitFor();
  const [shared, own] = await page.locator(names).allTextContents();
  assert.match(shared, /public/);
  assert.doesNotMatch(own, new RegExp(reader.id));
  await isAccessibleInBothSchemes(page, "mastodon-channels");
});
