// Connections without an SDK. They keep every byte that arrives, so that no library can hide a leak.

import { createHash } from "node:crypto";
import { Agent, request } from "node:http";
import { text } from "node:stream/consumers";
import { Centrifuge } from "centrifuge/build/protobuf";
import WebSocket from "ws";
import { hmac, jwt } from "../jwt.mjs";
import { Inbox, gateways } from "../support.mjs";

/** Clients use the first gateway. Backends and emulation use the last. */
export const [near, far] = [gateways[0], gateways.at(-1)];
const agent = new Agent({ keepAlive: true });
const protobuf = new Centrifuge("ws://127.0.0.1", { websocket: WebSocket })._codec;

export { hmac, jwt };

/** Resolves to the status, the headers and the text of a response. */
export function http(path, { body, headers, at = far } = {}) {
  return new Promise((resolve, reject) => {
    const answered = async (response) => resolve({ status: response.statusCode, headers: response.headers, text: await text(response) });
    request(at.origin + path, { method: body === undefined ? "GET" : "POST", headers, agent }, (response) => answered(response).catch(reject)).on("error", reject).end(body);
  });
}

/** A request to Pusher's API, signed with a secret. */
export function signed({ key, secret }, path, body, headers) {
  const md5 = body === undefined ? "" : `&body_md5=${createHash("md5").update(body).digest("hex")}`;
  const query = `auth_key=${key}&auth_timestamp=${Math.floor(Date.now() / 1000)}&auth_version=1.0${md5}`;
  return http(`${path}?${query}&auth_signature=${hmac(secret, [body === undefined ? "GET" : "POST", path, query].join("\n"))}`, { body, headers });
}

/** `items` are the decoded messages, and `text` has all bytes. A slow client pauses its `source`. */
export class Wire extends Inbox {
  text = "";
  isClosed = false;
  #rest = "";

  /** `at`: the address of a gateway. It may have `headers` for a WebSocket. */
  constructor(at = near) {
    super();
    this.at = at;
  }

  /** `decode` turns the bytes of a frame, or of a part of a stream, into messages. */
  take(bytes, decode) {
    this.text += bytes.toString("latin1");
    for (const message of [...decode(bytes), {}]) this.push(message);
  }

  ended(code) {
    Object.assign(this, { isClosed: true, code });
    this.push({});
  }

  /** Resolves to the first message that fits, or to `{}` at the end of the connection. */
  next(what, fits, from = 0) {
    return this.when(what, (items) => items.slice(from).find(fits) ?? (this.isClosed && {}));
  }

  /** The messages in lines of JSON, with or without the prefix of an event stream. */
  lines(bytes) {
    const lines = (this.#rest + bytes).split("\n");
    this.#rest = lines.pop();
    return lines.map((line) => line.replace(/^data: ?/, "")).filter((line) => line.startsWith("{")).map((line) => JSON.parse(line));
  }

  websocket(path, protocols) {
    const socket = (this.source = this.socket = new WebSocket(`ws://${this.at.host}${path}`, protocols, { perMessageDeflate: false, headers: this.at.headers }));
    socket.on("message", (data, isBinary) => this.take(data, isBinary ? (bytes) => protobuf.decodeReplies(bytes) : (bytes) => this.lines(`${bytes}\n`)));
    socket.on("close", (code) => this.ended(code)).on("error", () => {});
    // A full gateway refuses the upgrade, and the body says why.
    socket.on("unexpected-response", (_, response) => {
      if (response.statusCode !== 503) return socket.terminate();
      response.on("data", (data) => this.take(data, () => [])).on("end", () => socket.terminate());
    });
    const opened = new Promise((resolve) => socket.once("open", resolve));
    this.write = (data) => opened.then(() => socket.send(data));
    this.close = () => socket.terminate();
    return this;
  }

  stream(path, { body, headers, decode = (bytes) => this.lines(bytes) } = {}) {
    const sent = request(this.at.origin + path, { method: body === undefined ? "GET" : "POST", headers, agent: false }, (response) => {
      response.on("data", (data) => this.take(data, response.statusCode === 200 ? decode : (bytes) => this.lines(bytes))).on("close", () => this.ended()).on("error", () => {});
      this.source = response;
      this.push({ status: response.statusCode });
    });
    sent.on("error", () => this.ended()).end(body);
    this.close = () => sent.destroy();
    return this;
  }
}

export class PusherWire extends Wire {
  static async open(app, at) {
    const wire = new PusherWire(at).websocket(`/app/${app.key}?protocol=7`);
    wire.id = JSON.parse((await wire.next("a greeting", ({ event }) => event)).data).socket_id;
    return wire;
  }

  send(event, data, channel) {
    return this.write(JSON.stringify({ event, data, channel }));
  }

  /** Resolves to whether a command has succeeded. */
  async ask(name, data) {
    const answer = this.next(`the answer to ${name}`, ({ event }) => /error|succe|pong/.test(event), this.items.length);
    await this.send(name, data);
    return /succe|pong/.test((await answer).event);
  }
}

const OCTETS = { "content-type": "application/octet-stream" };

export class CentrifugeWire extends Wire {
  #lastId = 1;

  /** `form`: the name of a transport, perhaps with `+protobuf`. `connected` is the result of the connect, if it has one. */
  static async open(app, form, connect, at) {
    const [wire, [transport, isProtobuf]] = [new CentrifugeWire(at), form.split("+")];
    const [base, isUni] = [`/app/${app.key}`, transport.startsWith("uni_")];
    const encode = (commands) => (isProtobuf ? protobuf.encodeCommands(commands) : commands.map((command) => JSON.stringify(command)).join("\n"));
    const [path, first] = [`${base}/connection/${transport}`, isUni ? JSON.stringify(connect) : encode([{ id: 1, connect }])];
    if (transport.endsWith("websocket")) wire.websocket(path, isProtobuf && "centrifuge-protobuf").write(first);
    else if (transport.endsWith("sse")) wire.stream(`${path}?cf_connect=${encodeURIComponent(first)}`);
    else wire.stream(path, { body: first, ...(isProtobuf && { headers: OCTETS, decode: delimited() }) });
    wire.connected = (await wire.next("the connect", (reply) => reply.id === 1 || reply.connect)).connect;
    const { session, node } = wire.connected ?? {};
    const emulate = (data) => http(`${base}/emulation`, { at, ...(isProtobuf ? { body: protobuf.encodeEmulationRequest({ session, node, data }), headers: OCTETS } : { body: JSON.stringify({ session, node, data }) }) });
    wire.send = (commands) => (wire.write ?? emulate)(encode(commands));
    wire.raw = (data) => (isProtobuf ? Buffer.from(JSON.stringify(data)) : data);
    return wire;
  }

  /** Sends commands together. Resolves to whether the last has succeeded. */
  async ask(...commands) {
    if (!this.connected) return false;
    const numbered = commands.map((command) => ({ id: ++this.#lastId, ...command }));
    await this.send(numbered);
    const { id, error } = await this.next("a reply", (reply) => reply.id === numbered.at(-1).id);
    return Boolean(id) && !error;
  }
}

/** Decodes a stream of Protobuf, whose parts can end anywhere. */
function delimited() {
  let rest = Buffer.alloc(0);
  return (bytes) => {
    const replies = [];
    rest = Buffer.concat([rest, bytes]);
    for (let first = protobuf.decodeReply(rest); first.ok; first = protobuf.decodeReply(rest)) {
      replies.push(...protobuf.decodeReplies(rest.subarray(0, first.pos)));
      rest = rest.subarray(first.pos);
    }
    return replies;
  };
}
