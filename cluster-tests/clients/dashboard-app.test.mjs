// The dashboard of one server, first without clients, and then with Pusher, Centrifuge and an event stream.

import assert from "node:assert/strict";
import { after } from "node:test";
import { Centrifuge } from "centrifuge";
import { EventSource } from "eventsource";
import { SignJWT } from "jose";
import Pusher from "pusher-js";
import WebSocket from "ws";
import { isAccessibleInBothSchemes, open, reads, visit } from "./dashboard.mjs";
import { Inbox, publisher, unless, withoutBrowser } from "./support.mjs";

const test = unless(withoutBrowser);
const suite = { endings: [], after: (end) => suite.endings.push(end) };
after(() => Promise.all(suite.endings.map((end) => end())));
const received = new Inbox();
let page;

/** Runs the example that the page shows for a library. */
async function runExample(library, names) {
  const code = await page.locator(`.examples dt:text-is("${library}") + dd`).textContent();
  return new Function(...Object.keys(names), `return ${code}`)(...Object.values(names));
}

test("an empty server leads to its app, and has no red answer", async () => {
  page = await open(suite, process.env.DUNLIN_ADMIN);
  await reads(page, "h1", "Nothing needs attention.");
  await reads(page, ".figures > div", /^Connections0/);
  assert.equal(await page.locator("main .bad").count(), 0);
  assert.doesNotMatch(await page.locator("main").innerText(), /restart a node|standby/);
  await isAccessibleInBothSchemes(page, "empty-overview");
  await page.getByRole("link", { name: "How to connect to app-id" }).click();
  await reads(page, "dl", "Pusher, event streams, Centrifuge");
  await isAccessibleInBothSchemes(page, "one-app");
});

test("the examples of the app connect real clients", async () => {
  const channel = await runExample("pusher-js", { Pusher });
  channel.bind("score", () => received.push("pusher"));
  suite.after(() => channel.pusher.disconnect());

  const source = await runExample("EventSource", { EventSource });
  source.addEventListener("score", () => received.push("sse"));
  suite.after(() => source.close());

  const token = await new SignJWT({ sub: "ada" }).setProtectedHeader({ alg: "HS256" }).sign(Buffer.from("token-secret"));
  class WithToken extends Centrifuge {
    constructor(url) {
      super(url, { token, websocket: WebSocket });
    }
  }
  const centrifuge = await runExample("centrifuge-js", { Centrifuge: WithToken });
  centrifuge.newSubscription("news").on("publication", () => received.push("centrifuge")).subscribe();
  centrifuge.connect();
  suite.after(() => centrifuge.disconnect());

  await visit(page, "#channels/app-id/news");
  await reads(page, "article .say", "3 subscribers");
  await publisher().trigger("news", "score", { home: 2 });
  await received.when("all three", (all) => all.length === 3);
  await reads(page, "article td", '"home":2');
  for (const protocol of ["pusher", "sse", "centrifuge"]) await reads(page, "article td", new RegExp(`^${protocol}$`));
  await reads(page, "article dl", /History/);
  await isAccessibleInBothSchemes(page, "one-channel");
});

test("clients and channels are listed at once", async () => {
  await visit(page, "#clients");
  for (const protocol of ["pusher", "sse", "centrifuge"]) await reads(page, "section:has-text('Some connections') td", new RegExp(`^${protocol}`));
  await isAccessibleInBothSchemes(page, "one-clients");

  await visit(page, "#channels?app=app-id");
  await reads(page, ".stack tr", /^news3/);
  await reads(page, "section:has-text('Largest fan-outs') tbody tr", /^news app-id[\d:]+3/);
  await isAccessibleInBothSchemes(page, "one-channels");

  await visit(page, "#overview");
  await reads(page, ".figures > div", /^Connections3/);
  await isAccessibleInBothSchemes(page, "one-overview");
});
