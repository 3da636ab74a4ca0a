// Shared by the tests of client libraries: the address of the server, clients that are
// closed at the end of their test, and waiting with a deadline.
//
// Start a server before the tests; any server with the Pusher protocol works.
// docs/TESTING.md lists the settings.
//
// DUNLIN_URL=http://127.0.0.1:6001 npm test

import { createHmac, randomBytes } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { createServer, connect as connectTo, isIP } from "node:net";
import { once } from "node:events";
import { test } from "node:test";
import tls from "node:tls";
import Pusher from "pusher-js";
import Publisher from "pusher";
import WebSocket from "ws";
import { DEADLINE_MS, within } from "./wait.mjs";

export { DEADLINE_MS, within };

/** The app to test with; by default that of `dunlin dev`. */
export const app = {
  id: process.env.PUSHER_APP_ID ?? "app-id",
  key: process.env.PUSHER_APP_KEY ?? "app-key",
  secret: process.env.PUSHER_APP_SECRET ?? "app-secret",
};

/** Address for clients. */
export const server = new URL(address());
/** Addresses of all gateways. */
export const gateways = (process.env.DUNLIN_URLS ?? server.href).split(",").map((url) => new URL(url));

function address() {
  const { DUNLIN_URL, PUSHER_HOST, PUSHER_PORT = "", PUSHER_SCHEME = "http" } = process.env;
  if (DUNLIN_URL) return DUNLIN_URL;
  if (PUSHER_HOST) return `${PUSHER_SCHEME}://${PUSHER_HOST}:${PUSHER_PORT}`;
  throw new Error(
    "DUNLIN_URL is not set. Start a server (dunlin dev --listen 127.0.0.1:6001), and run the tests with its address: " +
      "DUNLIN_URL=http://127.0.0.1:6001 npm test",
  );
}

/** Returns `test`, or a replacement that skips every test if `missing` is a reason. */
export const unless = (missing) => (missing ? (title) => test(title, { skip: missing }, () => {}) : test);

/**
 * The reason to skip tests that need another app, if the server lacks it. PUSHER_MORE_APPS lists
 * the apps of apps.toml that the server has.
 */
export function withoutApp(id) {
  const has = (process.env.PUSHER_MORE_APPS ?? "").split(",").includes(id);
  return !has && `PUSHER_MORE_APPS does not contain ${id}, an app of apps.toml`;
}

export const browser = process.env.CHROMIUM ?? "/usr/bin/chromium";
export const browserFlags = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
export const withoutBrowser = !existsSync(browser) && `${browser} does not exist; set CHROMIUM to the path of a browser`;

/** The examples in a language from a page of docs/protocol, with the address and app of the tested server. */
export function documented(language, name = "pusher") {
  const page = readFileSync(new URL(`../../docs/protocol/${name}.md`, import.meta.url), "utf8");
  const blocks = [...page.matchAll(/^```(\w+)\n(.*?)^```$/gms)].filter(([, of]) => of === language);
  const port = server.port || (isTls(server) ? "443" : "80");
  const there = {
    "http://127.0.0.1:6001": server.origin,
    "127.0.0.1": server.hostname,
    6001: port,
    "useTLS: false": `useTLS: ${isTls(server)}`,
    "forceTLS: false": `forceTLS: ${isTls(server)}`,
    "wssPort: 443": `wssPort: ${port}`,
    "app-id": app.id,
    'app_id="1"': `app_id="${app.id}"`,
    "app-key": app.key,
    "my-key": app.key,
    "app-secret": app.secret,
  };
  // Replaced in one pass, because a new value may look like another old one. Longer ones
  // come first.
  const names = Object.keys(there).sort((a, b) => b.length - a.length);
  const any = new RegExp(names.map((name) => name.replaceAll(".", "\\.")).join("|"), "g");
  return blocks.map(([, , code]) => code.replace(any, (name) => there[name]));
}

/** A channel name that no other test uses. */
export function channelName(prefix = "") {
  return `${prefix}test-${randomBytes(6).toString("hex")}`;
}

/** The signature of a subscription, as a backend creates it. */
export function signature(socketId, channel, { secret = app.secret, channelData } = {}) {
  const text = [socketId, channel, ...(channelData === undefined ? [] : [channelData])].join(":");
  return `${app.key}:${createHmac("sha256", secret).update(text).digest("hex")}`;
}

/** Records items in order, and wakes those who wait for them. */
export class Inbox {
  items = [];
  #waiting = new Set();

  push(item) {
    this.items.push(item);
    for (const look of [...this.#waiting]) look();
  }

  /** Resolves to the first truthy result of `look(items)`. */
  when(what, look, ms = DEADLINE_MS) {
    let check;
    const found = new Promise((resolve, reject) => {
      check = () => {
        try {
          const answer = look(this.items);
          if (answer) resolve(answer);
        } catch (error) {
          reject(error);
        }
      };
      this.#waiting.add(check);
      check();
    });
    return within(() => `${what}; arrived so far: ${this.items.length}`, found, ms).finally(() => this.#waiting.delete(check));
  }

  /** Resolves to the first matching item. */
  first(what, fits, ms) {
    return this.when(what, (items) => items.find(fits), ms);
  }
}

const isTls = ({ protocol }) => protocol === "https:";

/** The pusher-js options for a server. */
export const reach = (at) => ({
  cluster: "",
  wsHost: at.hostname,
  wsPort: Number(at.port) || 80,
  wssPort: Number(at.port) || 443,
  forceTLS: isTls(at),
  enabledTransports: ["ws"],
});

/** Creates a pusher-js client. `frames` receives all frames of the server. */
export function pusherClient(t, { key = app.key, at = server, ...options } = {}) {
  const client = new Pusher(key, { ...reach(at), ...options });
  const frames = new Inbox();
  client.connection.bind("message", (frame) => frames.push(frame));
  t.after(() => client.disconnect());
  return { client, frames };
}

/** Resolves to the arguments of a pusher-js event handler. */
export function bound(target, event, ms) {
  const came = new Promise((resolve) => {
    const handler = (data) => {
      target.unbind(event, handler);
      resolve(data);
    };
    target.bind(event, handler);
  });
  return within(event, came, ms);
}

/** Subscribes with pusher-js, and waits for the acknowledgement. */
export async function subscribe(client, name) {
  const channel = client.subscribe(name);
  await bound(channel, "pusher:subscription_succeeded");
  return channel;
}

/** Creates a client of the HTTP API with the `pusher` SDK. */
export function publisher({ at = server, ...options } = {}) {
  return new Publisher({
    appId: app.id,
    key: app.key,
    secret: app.secret,
    host: at.hostname,
    port: at.port,
    useTLS: isTls(at),
    ...options,
  });
}

/** A plain WebSocket, for frames that no library sends. */
export class RawClient {
  frames = new Inbox();
  #closed;

  constructor(t, path = `/app/${app.key}?protocol=7`, at = server, options = {}) {
    this.socket = new WebSocket(new URL(path, at.href.replace("http", "ws")), options);
    this.socket.on("message", (data, binary) => this.frames.push(binary ? data : JSON.parse(data.toString())));
    const closed = once(this.socket, "close").then(([code, reason]) => ({ code, reason: reason.toString() }));
    // A test that does not await the end must not fail because of it.
    closed.catch(() => {});
    this.#closed = closed;
    t.after(() => this.socket.terminate());
  }

  closed(ms) {
    return within("the end of the connection", this.#closed, ms);
  }

  send(event, data) {
    this.socket.send(JSON.stringify({ event, data }));
  }

  frame(event, channel) {
    const what = channel === undefined ? event : `${event} of ${channel}`;
    return this.frames.first(what, (frame) => frame.event === event && (channel === undefined || frame.channel === channel));
  }

  async established() {
    const { data } = await this.frame("pusher:connection_established");
    return JSON.parse(data);
  }

  async subscribe(channel) {
    this.send("pusher:subscribe", { channel });
    await this.frame("pusher_internal:subscription_succeeded", channel);
  }

  /** Resolves when the server has handled everything that was sent before. */
  async roundTrip() {
    const pongs = (frames) => frames.filter(({ event }) => event === "pusher:pong").length;
    const before = pongs(this.frames.items);
    this.send("pusher:ping", {});
    await this.frames.when("pusher:pong", (frames) => pongs(frames) > before);
  }
}

/** Opens a connection, and waits for the event that confirms it. */
export function dial(at) {
  const { hostname: host } = at;
  if (!isTls(at)) return [connectTo(Number(at.port) || 80, host), "connect"];
  const servername = isIP(host) ? undefined : host;
  return [tls.connect({ host, port: Number(at.port) || 443, servername }), "secureConnect"];
}

/** A proxy to the server that counts connections and can cut them. Its own port has no TLS. */
export async function gate(t) {
  const open = new Set();
  const passed = new Inbox();
  const listener = createServer((near) => {
    const [far] = dial(server);
    passed.push(near);
    open.add(near);
    // Servers behind a name-based proxy need their own host name.
    near.once("data", (head) => {
      far.write(head.toString("latin1").replace(/^(host: *)\S*/im, `$1${server.host}`), "latin1");
      near.pipe(far);
    });
    far.pipe(near);
    for (const [from, to] of [[near, far], [far, near]]) {
      from.on("error", () => to.destroy());
      from.on("close", () => to.destroy());
    }
    near.on("close", () => open.delete(near));
  });
  listener.listen(0, "127.0.0.1");
  await once(listener, "listening");
  const cut = () => open.forEach((near) => near.destroy());
  t.after(() => {
    cut();
    listener.close();
  });
  return { at: new URL(`http://127.0.0.1:${listener.address().port}`), passed, cut };
}
