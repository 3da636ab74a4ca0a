// Which version of HTTP Chromium uses. HTTP2 is the setting `http2` of a server with TLS.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";
import { Inbox, app, browser as executablePath, browserFlags, channelName, publisher, server, unless, withoutBrowser } from "./support.mjs";

/** A WebSocket begins with the status 101 over HTTP/1.1, and with 200 over HTTP/2. */
const EXPECTED = {
  all: { request: "h2", websocket: 200 },
  requests: { request: "h2", websocket: 101 },
  off: { request: "http/1.1", websocket: 101 },
}[process.env.HTTP2];

const test = unless(withoutBrowser || (!EXPECTED && "HTTP2 is not set"));

test("a WebSocket after a request uses the version that the setting allows", async (t) => {
  const browser = await chromium.launch({ executablePath, args: [...browserFlags, "--ignore-certificate-errors"] });
  t.after(() => browser.close());
  const page = await browser.newPage();
  const [frames, handshakes, protocols] = [new Inbox(), new Inbox(), new Inbox()];
  await page.exposeFunction("received", (text) => frames.push(JSON.parse(text)));
  await page.goto(new URL("/up", server).href);
  const tools = await page.context().newCDPSession(page);
  tools.on("Network.responseReceived", ({ type, response }) => type === "Fetch" && protocols.push(response.protocol));
  tools.on("Network.webSocketHandshakeResponseReceived", ({ response }) => handshakes.push(response.status));
  await tools.send("Network.enable");

  const channel = channelName();
  await page.evaluate(async ([host, key, name]) => {
    await fetch("/up");
    const socket = new WebSocket(`wss://${host}/app/${key}?protocol=7`);
    socket.addEventListener("open", () => socket.send(JSON.stringify({ event: "pusher:subscribe", data: { channel: name } })));
    socket.addEventListener("message", ({ data }) => globalThis.received(data));
  }, [server.host, app.key, channel]);
  await frames.first("the subscription", ({ event }) => event === "pusher_internal:subscription_succeeded");
  const text = "x".repeat(50_000);
  await publisher().trigger(channel, "e", text);
  assert.equal((await frames.first("the event", ({ event }) => event === "e")).data, text);
  const request = await protocols.first("the request", Boolean);
  assert.deepEqual({ request, websocket: await handshakes.first("the handshake", Boolean) }, EXPECTED);
});
