// docs/operating/one-server.md: its promises about restarts, behind proxies and with pusher-js in a browser.
// The tests start the server themselves, at DUNLIN_URL.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import { chromium } from "playwright-core";
import { program, start as startProxy } from "./proxies.mjs";
import { restartable } from "./restartable.mjs";
import { app, bound, browser as executablePath, browserFlags, documented, publisher, pusherClient, reach, server, unless, within, withoutBrowser } from "./support.mjs";

const withoutBinary = !process.env.DUNLIN && "DUNLIN is not set to the path of the binary";
/** Well below the 15 s that pusher-js waits after it has found a closed port. */
const SOON_MS = 8_000;

/** A site with the manual's example of handling a gap. It records what its two connections receive. */
async function site(t, at, order) {
  const read = (path) => readFileSync(new URL(path, import.meta.url));
  const files = {
    "/pusher.js": () => read("node_modules/pusher-js/dist/web/pusher.min.js"),
    "/pusher-resume.js": () => read("../../docs/examples/pusher-resume.js"),
    "/sse-resume.js": () => read("../../docs/examples/sse-resume.js"),
    "/api/orders/42": () => JSON.stringify(order),
    "/": () => `<p id="status"></p><script src="/pusher.js"></script><script type="module">
      import { resume } from "/pusher-resume.js";
      import { resume as open } from "/sse-resume.js";
      window.seen = { ws: [], sse: [] };
      window.pusher = resume(new Pusher("${app.key}", ${JSON.stringify(reach(at))}));
      ${documented("js", "history").at(-1)}
      channel.bind("n", (n) => seen.ws.push(String(n))).bind("dunlin:gap", () => seen.ws.push("gap"));
      const stream = open("${at}app/${app.key}/sse?channel=order-42");
      stream.addEventListener("open", () => (window.isOpen = true));
      stream.addEventListener("n", ({ data }) => seen.sse.push(data));
      stream.addEventListener("gap", () => seen.sse.push("gap"));
    </script>`,
  };
  const listener = http.createServer(({ url }, response) => response.setHeader("content-type", url === "/" ? "text/html" : "text/javascript").end(files[url]?.()));
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => listener.close().closeAllConnections());
  return `http://127.0.0.1:${listener.address().port}/`;
}

unless(withoutBinary || withoutBrowser || (!program("nginx") && "nginx is not installed"))("a page behind nginx misses nothing, or fetches its state again", async (t) => {
  const { start, stop } = restartable(t, "server");
  await start();
  const at = await startProxy(t, "nginx", 60_000);
  const browser = await chromium.launch({ executablePath, args: browserFlags });
  t.after(() => browser.close());
  const page = await browser.newPage();
  const order = { version: 1, status: "paid" };
  await page.goto(await site(t, at, order));
  await page.getByText("paid").waitFor();
  await page.waitForFunction(() => window.isOpen);
  const expected = [];
  const receives = async (text, timeout) => {
    expected.push(text);
    if (text !== "gap") await publisher().trigger("order-42", "n", text);
    await page.waitForFunction((n) => window.seen.ws.length >= n && window.seen.sse.length >= n, expected.length, { timeout });
    assert.deepEqual(await page.evaluate(() => window.seen), { ws: expected, sse: expected });
  };

  const began = Date.now();
  await stop("SIGTERM");
  await start();
  await receives("after a clean stop", SOON_MS);
  t.diagnostic(`both connections have resumed ${Date.now() - began} ms after SIGTERM`);

  await stop("SIGKILL");
  Object.assign(order, { version: 2, status: "shipped" });
  await start("--durable");
  await receives("gap");
  await page.getByText("shipped").waitFor();

  await stop("SIGKILL");
  const session = await page.context().newCDPSession(page);
  await session.send("Network.enable");
  await within("a 502", new Promise((resolve) => session.on("Network.responseReceivedExtraInfo", ({ statusCode }) => statusCode === 502 && resolve())));
  await start("--durable");
  await receives("after a crash");
});

for (const [mode, proxy] of [["server", "caddy"], ["dev"]]) {
  unless(withoutBinary || (proxy && !program(proxy) && "caddy is not installed"))(`pusher-js is back soon after a restart of dunlin ${mode}`, async (t) => {
    const { start, stop } = restartable(t, mode);
    await start();
    const { client } = pusherClient(t, { at: proxy ? await startProxy(t, proxy, 60_000) : server });
    await bound(client.connection, "connected");
    const [began, back] = [Date.now(), bound(client.connection, "connected", SOON_MS)];
    await stop("SIGTERM");
    await start();
    await back;
    t.diagnostic(`connected ${Date.now() - began} ms after SIGTERM`);
  });
}

unless(withoutBinary)("sse-resume.js reports an unknown key", async (t) => {
  await restartable(t, "dev").start();
  const source = readFileSync(new URL("../../docs/examples/sse-resume.js", import.meta.url));
  const { resume } = await import(`data:text/javascript;base64,${source.toString("base64")}`);
  const stream = resume(new URL("/app/unknown/sse?channel=a", server).href);
  t.after(() => stream.close());
  const [{ data }] = await within("the refusal", once(stream, "refused"));
  assert.equal(JSON.parse(data).code, "unknown_app");
});
