// The playground in Chromium. The page works, and pages of other origins cannot publish
// through it.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import http from "node:http";
import { after, before } from "node:test";
import { chromium } from "playwright-core";
import { Client, api } from "./centrifuge/support.mjs";
import { Inbox, RawClient, browser as executablePath, browserFlags, channelName, publisher, server, unless, withoutBrowser } from "./support.mjs";

const PANELS = ["ws", "sse"];

const root = await (await fetch(server)).text();
const missing = withoutBrowser || (!root.includes("Dunlin playground") && "the server has no playground; only `dunlin dev` does");
const test = unless(missing);

let browser;
if (!missing) before(async () => {
  browser = await chromium.launch({ executablePath, args: browserFlags });
});
after(() => browser?.close());

/** Opens a page in its own browser context. `complaints` are errors, which must not occur. */
async function open(t, url) {
  const context = await browser.newContext();
  t.after(() => context.close());
  context.setDefaultTimeout(10_000);
  const page = await context.newPage();
  const complaints = [];
  page.on("console", (message) => message.type() === "error" && complaints.push(message.text()));
  page.on("pageerror", (error) => complaints.push(String(error)));
  await page.exposeFunction("complain", (text) => complaints.push(text));
  await page.addInitScript(() => {
    document.addEventListener("securitypolicyviolation", (violation) => window.complain(`CSP: ${violation.violatedDirective} ${violation.blockedURI}`));
  });
  await page.goto(url.href);
  return { page, complaints };
}

async function openPlayground(t, channel) {
  const opened = await open(t, new URL(`/#${channel}`, server));
  await Promise.all(PANELS.map((panel) => opened.page.waitForSelector(`#${panel}[data-state=live]`)));
  return opened;
}

/** The last message in a panel, once the panel has this many. */
async function shown(page, panel, count) {
  await page.waitForFunction(([id, n]) => document.querySelector(`#${id} [data-role=count]`).textContent === String(n), [panel, count]);
  return page.locator(`#${panel} li`).last().evaluate((item) => {
    const part = (role) => item.querySelector(`[data-role=${role}]`).textContent;
    return { kind: item.dataset.kind, event: part("event"), text: part("text"), latency: part("latency") };
  });
}

test("[P11 P79] a message of one page appears in both pages, over both protocols", async (t) => {
  const channel = channelName();
  const pages = [await openPlayground(t, channel), await openPlayground(t, channel)];
  const [{ page: first }] = pages;
  const text = "hello <b>there</b> \u{1F426}";
  await first.fill("#text", text);
  await first.click("#send");
  await first.waitForSelector("#result[data-result=ok]");
  for (const { page, complaints } of pages) {
    for (const panel of PANELS) {
      const message = await shown(page, panel, 1);
      assert.equal(message.kind, "message");
      assert.equal(message.text, text);
      assert.match(message.latency, /^\d+\.\d$/);
      for (const figure of ["last", "median"]) {
        assert.match(await page.textContent(`#${panel} [data-role=${figure}]`), /^\d+\.\d$/);
      }
    }
    assert.deepEqual(complaints, []);
  }
});

test("[P79] messages of other publishers are shown unchanged, without a latency", async (t) => {
  const channel = channelName();
  const { page, complaints } = await openPlayground(t, channel);
  await publisher().trigger(channel, "log", "plain text");
  for (const panel of PANELS) {
    assert.deepEqual(await shown(page, panel, 1), { kind: "message", event: "log", text: "plain text", latency: "" });
    assert.equal(await page.textContent(`#${panel} [data-role=last]`), "–");
  }
  assert.deepEqual(complaints, []);
});

test("[P11] the channel can be changed, and is part of the address", async (t) => {
  const [before, next] = [channelName(), channelName()];
  const { page } = await openPlayground(t, before);
  await page.fill("#channel", next);
  await page.press("#channel", "Tab");
  await page.waitForURL((url) => url.hash === `#${next}`);
  await Promise.all(PANELS.map((panel) => page.waitForSelector(`#${panel}[data-state=live]`)));
  await publisher().trigger(before, "e", "old");
  await publisher().trigger(next, "e", "new");
  for (const panel of PANELS) assert.equal((await shown(page, panel, 1)).text, "new");
});

test("after a cut, the missed messages arrive with their offsets, also on a phone", async (t) => {
  const { page, complaints } = await openPlayground(t, channelName());
  await page.clock.install();
  await page.click("#cut");
  for (let left = 10; left > 0; left -= 1) {
    await page.waitForFunction((n) => !(document.querySelector("#ws [data-role=reason]").textContent.match(/\d+/)?.[0] > n), left);
    if (left === 10) assert.equal(await page.locator("li").count(), 0);
    await page.clock.fastForward(1_000);
  }
  const numbers = Array.from({ length: 10 }, (_, n) => n + 1);
  for (const panel of PANELS) {
    await shown(page, panel, 10);
    const column = (role) => page.locator(`#${panel} [data-kind=missed] [data-role=${role}]`).allTextContents();
    assert.deepEqual(await column("offset"), numbers.map((n) => `#${n}`));
    assert.deepEqual(await column("text"), numbers.map((n) => `${n} of 10`));
  }
  await page.click("button[value=token]");
  for (const width of [1_200, 360]) {
    await page.setViewportSize({ width, height: 1900 });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/playground-${width}.png`, fullPage: true });
  }
  assert.deepEqual(complaints, []);
});

test("private and presence channels can be tried", async (t) => {
  const name = channelName();
  const { page, complaints } = await openPlayground(t, `private-${name}`);
  await page.click("#send");
  for (const panel of PANELS) assert.equal((await shown(page, panel, 1)).text, "hello");
  await page.getByRole("button", { name: "Presence" }).click();
  await page.getByText(/^Members: you$/).waitFor();
  const other = await open(t, new URL(`/#presence-${name}`, server));
  await page.getByText(/^Members: you, \w{4}$/).waitFor();
  await other.page.close();
  await page.getByText(/^Members: you$/).waitFor();
  assert.deepEqual(complaints, []);
  const signed = await fetch(new URL("/dev/sign", server), { method: "POST", body: JSON.stringify({ channel: "private-a" }) });
  assert.equal(signed.status, 403, "only the page gets signatures");
});

/** What browsers have, and Node.js lacks. */
const GLOBALS = 'import { EventSource } from "eventsource"; import ws from "ws"; globalThis.WebSocket = ws;';

for (const [kind, subscribers, readers] of [
  ["", ["pusher", "stream", "centrifuge"], ["history", "rewind"]],
  ["private-", ["token", "centrifuge"], []],
  ["presence-", ["token", "centrifuge"], []],
]) {
  test(`the snippets for a ${kind}channel work as they are`, async (t) => {
    const { page } = await open(t, new URL(`/#${channelName(kind)}`, server));
    await page.waitForSelector("#ws[data-state=live]");
    const printed = new Inbox();
    const run = async (name) => {
      await page.click(`button[value=${name}]`);
      const code = GLOBALS + (await page.textContent("#commands"));
      const node = spawn("node", ["--input-type=module", "-e", code], { cwd: import.meta.dirname });
      t.after(() => node.kill());
      node.stdout.on("data", (text) => String(text).includes("hello") && printed.push(name));
      return node;
    };
    for (const name of subscribers) await run(name);
    // Nothing shows when the clients are subscribed.
    for (let round = 0; round < 30 && new Set(printed.items).size < subscribers.length; round += 1) {
      assert.deepEqual(await once(await run("backend"), "exit"), [0, null]);
    }
    assert.deepEqual(new Set(printed.items), new Set(subscribers));
    for (const name of readers) {
      await run(name);
      await printed.first(`an earlier message in ${name}`, (other) => other === name, 30_000);
    }
  });
}

test("Centrifuge clients need no setup: bare paths, no token, any namespace", async (t) => {
  const [channel, app] = [channelName("any:"), { path: "", apiKey: "app-secret" }];
  const subscription = await new Client(t, { app, user: null }).subscribe(channel);
  await subscription.sdk.publish({ n: 1 });
  await api("publish", { channel, data: { n: 2 } }, { app });
  assert.deepEqual(await subscription.upTo(2), [1, 2]);
  assert.equal((await subscription.sdk.history({ limit: -1 })).publications.length, 2);
  assert.equal((await subscription.sdk.presenceStats()).numClients, 1);
});

unless(!process.env.DUNLIN && "DUNLIN is not set")("the banner has the addresses of the Centrifuge protocol that production has too", async (t) => {
  const banner = async (...flags) => {
    const dev = spawn(process.env.DUNLIN, ["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", ...flags], { env: {} });
    t.after(() => dev.kill("SIGKILL"));
    const printed = new Inbox();
    dev.stdout.on("data", (text) => printed.push(text));
    return printed.when("the banner", (parts) => parts.join("").includes("Ctrl-C") && parts.join(""), 30_000);
  };
  assert.match(await banner(), /ws:\/\/127.0.0.1:\d+\/app\/app-key\/connection\/websocket.*\/apps\/app-id\/api/s);
  assert.match(await banner("--app", "a:b:c"), /\/app\/b\/connection\/websocket.*\/apps\/a\/api/s);
});

test("the links lead to the manual", async (t) => {
  const { page } = await open(t, server);
  const links = await page.locator("footer a").evaluateAll((all) => all.map(({ href }) => href));
  assert.equal(links.length, 8);
  for (const link of links) assert.match(await (await fetch(link)).text(), /^# /);
});

test("a refusal shows the reason", async (t) => {
  const { page } = await open(t, new URL("/#no!name", server));
  for (const [panel, status] of [["ws", /^4\d+ ./], ["sse", /^400 ./]]) {
    await page.waitForSelector(`#${panel}[data-state=refused]`);
    assert.match(await page.textContent(`#${panel} [data-role=reason]`), status);
  }
  await page.fill("#channel", channelName());
  await page.fill("#event", "pusher:x");
  await page.click("#send");
  await page.waitForSelector("#result[data-result=error]");
  assert.match(await page.textContent("#result"), /400 .*reserved/);
});

test("a page of another origin may not publish", async (t) => {
  const elsewhere = http.createServer((_, response) => response.setHeader("content-type", "text/html").end("<title>elsewhere</title>"));
  elsewhere.listen(0, "127.0.0.1");
  await once(elsewhere, "listening");
  t.after(() => {
    elsewhere.close();
    elsewhere.closeAllConnections();
  });
  const channel = channelName();
  const raw = new RawClient(t);
  await raw.established();
  await raw.subscribe(channel);

  const { page } = await open(t, new URL(`http://127.0.0.1:${elsewhere.address().port}/`));
  const target = new URL("/dev/publish", server).href;
  const answered = page.waitForResponse(target);
  // A request that the browser sends to other origins without a CORS preflight.
  await page.evaluate(
    ([url, body]) => fetch(url, { method: "POST", mode: "no-cors", body }),
    [target, JSON.stringify({ channel, name: "e", data: "x" })],
  );
  assert.equal((await answered).status(), 403);
  await publisher().trigger(channel, "marker", "x");
  await raw.frame("marker", channel);
  assert.deepEqual(raw.frames.items.filter(({ event }) => event === "e"), []);
});
