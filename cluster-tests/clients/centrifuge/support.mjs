// Shared by the tests of the Centrifuge protocol. They run against Dunlin with dunlin.toml, and those
// that are not marked otherwise also against Centrifugo with centrifugo.json.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { connect, createServer as createTcpServer } from "node:net";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Centrifuge } from "centrifuge";
import { Centrifuge as ProtobufCentrifuge } from "centrifuge/build/protobuf";
import { EventSource } from "eventsource";
import { SignJWT } from "jose";
import WebSocket from "ws";
import { Inbox, gateways, publisher, within } from "../support.mjs";

export const isDunlin = !process.env.IS_CENTRIFUGO;
/** A test of what Centrifugo does not do, or does differently. */
export const ofDunlin = isDunlin ? test : () => {};
export const [near, far] = [gateways[0], gateways.at(-1)];

export const main = { path: "", apiKey: "api-key", secret: "the secret of the tokens of tests" };
export const shared = { path: "/app/shared-key", apiKey: "shared-api-key", secret: "the secret of the tokens of shared" };
export const open = { path: "/app/open-key", apiKey: "open-api-key", secret: "the secret of the tokens of open" };

export const unique = (prefix = "") => prefix + randomBytes(6).toString("hex");
export const inSeconds = (seconds) => Math.ceil(Date.now() / 1000) + seconds;
export const range = (from, to) => Array.from({ length: to - from + 1 }, (_, index) => from + index);
export const sign = (claims, { secret } = main, header = {}) => new SignJWT(claims).setProtectedHeader({ alg: "HS256", ...header }).sign(Buffer.from(secret));
export const socketUrl = (at, path) => `ws://${at.host}${path}`;

/** Posts to the server API. */
export function post(method, body, { app = main, at = far, headers } = {}) {
  const options = { method: "POST", body: typeof body === "string" ? body : JSON.stringify(body), headers: { "x-api-key": app.apiKey, ...headers } };
  return fetch(`${at.origin}${app.path}/api/${method}`, options);
}

/** Calls a method of the server API, and resolves to its result. */
export async function api(method, body, options) {
  const answer = await (await post(method, body, options)).json();
  assert.equal(answer.error, undefined);
  return answer.result;
}

/** Publishes `{ n }` for each number, in order. */
export async function publish(channel, numbers, more = {}, options) {
  const commands = numbers.map((n) => ({ publish: { channel, data: { n, ...more } } }));
  const { replies } = await (await post("batch", { commands }, options)).json();
  assert.deepEqual(replies.filter(({ error }) => error), []);
  return replies.at(-1).publish;
}

/** The value of a raw field, which the SDK for Protobuf leaves as bytes. */
export const value = (data) => (data instanceof Uint8Array ? JSON.parse(Buffer.from(data)) : data);

export const FORMS = [
  { transport: "websocket" },
  { transport: "websocket", isProtobuf: true },
  { transport: "http_stream" },
  { transport: "http_stream", isProtobuf: true },
  { transport: "sse" },
];
export const numbers = ({ publications }) => publications.map(({ data }) => value(data).n);
export const code = (promise) => promise.then(() => 0, (error) => error.code);

/** Pusher's SDK for backends, in the app whose channels are shared. */
export const laravel = publisher({ appId: "shared", key: "shared-key", secret: "shared-secret" });

/** The output of `dunlin status`, whatever its verdict. */
export const status = () => new Promise((resolve) => execFile(process.env.DUNLIN, ["status", "--admin", process.env.DUNLIN_ADMIN], { env: {} }, (_, output) => resolve(output)));

/** Records the events of a client or a subscription of the SDK. */
export class Watched extends Inbox {
  constructor(sdk, types = []) {
    super();
    this.sdk = sdk;
    for (const type of types) sdk.on(type, (event) => this.push({ ...event, event: type }));
  }

  all(type) {
    return this.items.filter(({ event }) => event === type);
  }

  /** Resolves to the `count`th event of a type. */
  nth(type, count = 1, ms) {
    return this.when(`${type} ${count}`, () => this.all(type)[count - 1], ms).catch((error) => {
      throw new Error(`${error.message}: ${JSON.stringify(this.items.slice(-6))}`);
    });
  }

  /** Resolves to the numbers of all publications, when `last` has come. */
  async upTo(last, ms) {
    // This runs at each arrival. Parsing all publications again would block the other tests for seconds.
    const parsed = [];
    const numbers = () => this.all("publication").map(({ data }, at) => (parsed[at] ??= value(data).n));
    await this.when(`publication ${last}`, () => numbers().includes(last), ms);
    return numbers();
  }
}

const OF_BOTH = ["publication", "join", "leave", "subscribed", "subscribing", "unsubscribed", "error"];

export class Client extends Watched {
  /** Connects with the SDK. Commands of HTTP transports go to another gateway. */
  constructor(t, { app = main, at = near, transport = "websocket", isProtobuf = false, user = unique("u"), claims, ...options } = {}) {
    const endpoint = `${transport === "websocket" ? "ws" : "http"}://${at.host}${app.path}/connection/${transport}`;
    const sdk = new (isProtobuf ? ProtobufCentrifuge : Centrifuge)([{ transport, endpoint }], {
      websocket: WebSocket,
      eventsource: EventSource,
      emulationEndpoint: `${far.origin}${app.path}/emulation`,
      minReconnectDelay: 50,
      maxReconnectDelay: 500,
      getToken: user === null ? null : () => sign({ sub: user, ...claims }, app),
      ...options,
    });
    super(sdk, [...OF_BOTH, "connected", "connecting", "disconnected"]);
    this.user = user;
    this.raw = (data) => (isProtobuf ? Buffer.from(JSON.stringify(data)) : data);
    t.after(() => sdk.disconnect());
    sdk.connect();
  }

  open(channel, options) {
    const subscription = this.sdk.newSubscription(channel, { minResubscribeDelay: 50, maxResubscribeDelay: 500, ...options });
    const watched = new Watched(subscription, OF_BOTH);
    subscription.subscribe();
    return watched;
  }

  async subscribe(channel, options) {
    const watched = this.open(channel, options);
    await watched.nth("subscribed");
    return watched;
  }

  /** Resolves to 0 if a subscription succeeds, and otherwise to the code that has ended it or the connection. */
  async attempt(channel, options) {
    const watched = this.open(channel, options);
    const { code = 0 } = await watched.first("a result", ({ event }) => event.endsWith("subscribed") || this.sdk.state === "disconnected");
    this.sdk.removeSubscription(watched.sdk);
    return code;
  }

  /** Disconnects, and connects again when `meanwhile` is done. */
  async away(meanwhile) {
    this.sdk.disconnect();
    await meanwhile();
    this.sdk.connect();
  }
}

/** A WebSocket without an SDK. It answers pings unless it is `mute`. */
export class Bare extends Inbox {
  constructor(t, { at = near, path = "/connection/websocket", protocols, mute, ...options } = {}) {
    super();
    this.socket = new WebSocket(socketUrl(at, path), protocols, options);
    this.socket.on("message", (data, isBinary) => {
      for (const line of isBinary ? [] : data.toString().split("\n")) {
        if (line === "{}" && !mute) this.socket.send("{}");
        this.push(JSON.parse(line));
      }
    });
    this.opened = once(this.socket, "open");
    this.ended = new Promise((resolve) => this.socket.on("close", resolve));
    t.after(() => this.socket.terminate());
  }

  /** Sends commands in one message. */
  async send(...commands) {
    await this.opened;
    this.socket.send(Buffer.isBuffer(commands[0]) ? commands[0] : commands.map((command) => (typeof command === "string" ? command : JSON.stringify(command))).join("\n"));
    return this;
  }

  async connect(claims = { sub: unique("u") }) {
    await this.send({ id: 1, connect: { token: await sign(claims) } });
    await this.reply(1);
    return this;
  }

  reply(id) {
    return this.first(`reply ${id}`, (reply) => reply.id === id);
  }

  code() {
    return within("the end of the connection", this.ended);
  }
}

/** The backend. `answer(path, body)` returns JSON, or a status. */
export async function backend(t, answer) {
  const requests = new Inbox();
  const listener = createServer(async (request, response) => {
    const [path, body] = [request.url.slice(1), JSON.parse(await text(request))];
    requests.push({ path, body, headers: request.headers });
    const said = await answer(path, body);
    response.writeHead(typeof said === "number" ? said : 200, { connection: "close" }).end(JSON.stringify(said ?? {}));
  });
  const { hostname, port } = new URL(process.env.BACKEND);
  await once(listener.listen(Number(port), hostname), "listening");
  t.after(() => once(listener.close(), "close", listener.closeAllConnections()));
  return requests;
}

/** A load balancer for the gateways, which `targets` lists. While that is empty, nobody can connect. */
export async function balancer(t) {
  const open = new Set();
  let turn = 0;
  const listener = createTcpServer((client) => {
    const target = self.targets[turn++ % self.targets.length];
    if (!target) return client.destroy();
    const gateway = connect(Number(target.port), target.hostname);
    open.add(client);
    for (const [from, to] of [[client, gateway], [gateway, client]]) from.on("error", () => {}).on("close", () => to.destroy()).pipe(to);
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const self = { at: new URL(`http://127.0.0.1:${listener.address().port}`), targets: gateways, cut: () => open.forEach((client) => client.destroy()) };
  /** Cuts all connections, and lets clients in again when `meanwhile` is done. */
  self.fail = async (meanwhile) => {
    const { targets } = self;
    self.targets = [];
    self.cut();
    await meanwhile();
    self.targets = targets;
  };
  t.after(() => (self.cut(), listener.close()));
  return self;
}
