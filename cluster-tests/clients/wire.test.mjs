// Real clients over TLS 1.2 and 1.3, at a server with compression and at one without. A relay between
// client and server reads the version of TLS and counts the bytes, so that no result rests on what either reports.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { X509Certificate, createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { createInterface } from "node:readline";
import { after } from "node:test";
import tls from "node:tls";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";
import { Inbox, RawClient, app, browser as executablePath, browserFlags, channelName, publisher, pusherClient, reach, server, signature, unless, withoutBrowser } from "./support.mjs";

const { DUNLIN_COMPRESSING_URL, NODE_EXTRA_CA_CERTS: certificate } = process.env;
const missing = !DUNLIN_COMPRESSING_URL && "DUNLIN_COMPRESSING_URL is not set";

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const PYTHONPATH = process.env.DUNLIN_PYTHONPATH ?? here("../../target/tools/python");
const TEXT = Array.from({ length: 150 }, (_, number) => `żółw ${number} has arrived, as expected`).join("; ");
const SIZE = Buffer.byteLength(TEXT);
const socketUrl = (at) => `wss://${at.host}/app/${app.key}?protocol=7`;

/** Passes bytes between clients and a server unchanged. */
async function relay(t, to) {
  const wire = { up: 0, down: 0, versions: new Set() };
  const listener = createServer((near) => {
    const far = connect(Number(to.port), "127.0.0.1");
    near.on("data", ({ length }) => (wire.up += length));
    far.on("data", ({ length }) => (wire.down += length));
    // The cipher suite follows the session id in the ServerHello. Only those of TLS 1.3 begin with 0x13.
    far.once("data", (hello) => wire.versions.add(hello[44 + hello[43]] === 0x13 ? "TLSv1.3" : "TLSv1.2"));
    for (const [from, onto] of [[near, far], [far, near]]) {
      from.on("error", () => onto.destroy()).pipe(onto);
      t.after(() => from.destroy());
    }
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => listener.close());
  return { wire, at: new URL(`https://localhost:${listener.address().port}`) };
}

/** Starts a program. `lines` receives its output. */
function program(t, command, args) {
  const child = spawn(command, args, { stdio: ["pipe", "pipe", "inherit"], env: { ...process.env, PYTHONPATH } });
  t.after(() => child.kill("SIGKILL"));
  return { input: child.stdin, lines: createInterface(child.stdout) };
}

/** Subscribes on a plain WebSocket. Returns what all clients have: the events that arrive, and a way to send one. */
async function speakPusher(channel, frames, send) {
  const frame = (event) => frames.first(event, (arrived) => arrived.event === event);
  const { socket_id } = JSON.parse((await frame("pusher:connection_established")).data);
  await send(JSON.stringify({ event: "pusher:subscribe", data: { channel, auth: signature(socket_id, channel) } }));
  await frame("pusher_internal:subscription_succeeded");
  return { frames, trigger: (event, data) => send(JSON.stringify({ event, channel, data })) };
}

function throughProgram(t, channel, command, args) {
  const [{ input, lines }, frames] = [program(t, command, args), new Inbox()];
  lines.on("line", (line) => frames.push(JSON.parse(line)));
  return speakPusher(channel, frames, (text) => input.write(`${text}\n`));
}

function ws(t, { at, version, channel }) {
  const client = new RawClient(t, undefined, at, { maxVersion: version });
  return speakPusher(channel, client.frames, (text) => client.socket.send(text));
}

const builtIn = (t, { at, version, channel }) =>
  throughProgram(t, channel, process.execPath, ["--no-warnings", "--experimental-websocket", `--tls-max-${version.slice(3)}`, here("websocket-pipe.mjs"), socketUrl(at)]);

const python = (t, { at, version, channel }) => throughProgram(t, channel, "python3", [here("websocket-pipe.py"), socketUrl(at), version]);

async function pusherInNode(t, { at, version, channel }) {
  // The library has no option for this.
  tls.DEFAULT_MAX_VERSION = version;
  t.after(() => (tls.DEFAULT_MAX_VERSION = "TLSv1.3"));
  const customHandler = ({ socketId }, done) => done(null, { auth: signature(socketId, channel) });
  const { client, frames } = pusherClient(t, { at, channelAuthorization: { customHandler } });
  const subscription = client.subscribe(channel);
  await frames.first("the subscription", ({ event }) => event === "pusher_internal:subscription_succeeded");
  return { frames, trigger: (event, data) => subscription.trigger(event, data) };
}

/** One browser for each version of TLS. */
const browsers = {};
after(() => Promise.all(Object.values(browsers).map(async (browser) => (await browser).close())));

/** Opens a page of `origin`. `statuses` receives the HTTP status of each WebSocket handshake. */
async function openPage(t, origin, version) {
  const key = new X509Certificate(readFileSync(certificate)).publicKey.export({ type: "spki", format: "der" });
  const trust = `--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`;
  browsers[version] ??= chromium.launch({ executablePath, args: [...browserFlags, trust, `--ssl-version-max=tls${version.slice(4)}`] });
  const page = await (await browsers[version]).newPage();
  t.after(() => page.close());
  const [frames, statuses] = [new Inbox(), new Inbox()];
  const tools = await page.context().newCDPSession(page);
  tools.on("Network.webSocketHandshakeResponseReceived", ({ response }) => statuses.push(response.status));
  await tools.send("Network.enable");
  await page.exposeFunction("arrive", (frame) => frames.push(frame));
  await page.goto(new URL("/up", origin).href);
  return { page, frames, statuses };
}

/** Chromium uses HTTP/2 for a WebSocket only if it has such a connection to the origin already. */
const browserSocket = (isHttp2) => async (t, { at, direct, version, channel }) => {
  const { page, frames, statuses } = await openPage(t, isHttp2 ? at : direct, version);
  await page.evaluate((url) => {
    globalThis.socket = new globalThis.WebSocket(url);
    globalThis.socket.addEventListener("message", ({ data }) => globalThis.arrive(JSON.parse(data)));
  }, socketUrl(at));
  assert.equal(await statuses.first("the handshake", Boolean), isHttp2 ? 200 : 101);
  return speakPusher(channel, frames, (text) => page.evaluate((message) => globalThis.socket.send(message), text));
};

async function pusherInBrowser(t, { at, direct, version, channel }) {
  const { page, frames } = await openPage(t, direct, version);
  await page.exposeFunction("sign", (socketId) => signature(socketId, channel));
  await page.addScriptTag({ path: here("node_modules/pusher-js/dist/web/pusher.js") });
  await page.evaluate(([key, options, name]) => {
    const customHandler = async ({ socketId }, done) => done(null, { auth: await globalThis.sign(socketId) });
    const client = new globalThis.Pusher(key, { ...options, channelAuthorization: { customHandler } });
    client.connection.bind("message", (frame) => globalThis.arrive(frame));
    globalThis.subscription = client.subscribe(name);
  }, [app.key, reach(at), channel]);
  await frames.first("the subscription", ({ event }) => event === "pusher_internal:subscription_succeeded");
  return { frames, trigger: (...event) => page.evaluate((args) => globalThis.subscription.trigger(...args), event) };
}

const curl = (http) => async (t, { at, version, channel }) => {
  const url = `${at.origin}/app/${app.key}/sse?channel=${channel}`;
  const options = ["--silent", "--show-error", "--no-buffer", "--include", "--compressed", "--noproxy", "*", `--http${http}`];
  const { lines } = program(t, "curl", [...options, "--cacert", certificate, "--tls-max", version.slice(4), url]);
  const [all, frames] = [new Inbox(), new Inbox()];
  lines.on("line", (line) => {
    if (line.startsWith("data: ") && all.items.at(-1) !== "event: dunlin:position") frames.push({ event: all.items.at(-1).replace("event: ", ""), data: line.slice(6) });
    all.push(line);
  });
  await all.first("the first position", (line) => line.startsWith("id: "));
  assert.ok(all.items[0].startsWith(`HTTP/${http} 200`), all.items[0]);
  return { frames };
};

/** `inflates`, `deflates`: whether the client can receive and send compressed messages. */
const CLIENTS = [
  { name: "Chromium", open: browserSocket(false), inflates: true, deflates: true, skip: withoutBrowser },
  { name: "Chromium over HTTP/2", open: browserSocket(true), inflates: true, deflates: true, skip: withoutBrowser },
  { name: "pusher-js in Chromium", open: pusherInBrowser, inflates: true, deflates: true, skip: withoutBrowser },
  { name: "pusher-js in Node.js", open: pusherInNode },
  { name: "ws", open: ws, inflates: true, deflates: true },
  { name: "the WebSocket of Node.js", open: builtIn, inflates: true },
  { name: "websockets for Python", open: python, inflates: true, deflates: true },
  { name: "an event stream in curl", open: curl("1.1"), prefix: "" },
  { name: "an event stream in curl over HTTP/2", open: curl("2"), prefix: "" },
];

function assertSize(what, bytes, isCompressed) {
  assert.ok(isCompressed ? bytes < SIZE / 2 : bytes > SIZE, `${what} of ${SIZE} bytes took ${bytes}`);
}

async function exchange(t, { open, inflates, deflates, prefix = "private-" }, version, compresses) {
  const direct = compresses ? new URL(DUNLIN_COMPRESSING_URL) : server;
  const [{ wire, at }, channel] = [await relay(t, direct), channelName(prefix)];
  const client = await open(t, { at, direct, version, channel });
  const arrives = async ({ frames }, name, data) => assert.equal((await frames.first(name, ({ event }) => event === name)).data, data);
  const peer = client.trigger && (await ws(t, { at: direct, channel }));
  // A client that kept a context between messages would fail in the second round.
  for (const round of ["first", "second"]) {
    const { down } = wire;
    await publisher({ at: direct }).triggerBatch([{ channel, name: "small", data: "x" }, { channel, name: round, data: TEXT }]);
    await arrives(client, "small", "x");
    await arrives(client, round, TEXT);
    assertSize("a publication", wire.down - down, compresses && inflates);
    if (!peer) continue;
    const { up } = wire;
    await client.trigger(`client-${round}`, TEXT);
    await arrives(peer, `client-${round}`, TEXT);
    assertSize("a client event", wire.up - up, compresses && deflates);
  }
  assert.deepEqual([...wire.versions], [version]);
}

for (const client of CLIENTS) {
  for (const version of ["TLSv1.2", "TLSv1.3"]) {
    for (const compresses of [true, false]) {
      const title = `${client.name}, ${version}, compression ${compresses ? "on" : "off"}`;
      unless(missing || client.skip)(title, (t) => exchange(t, client, version, compresses));
    }
  }
}
