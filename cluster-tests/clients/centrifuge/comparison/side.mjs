// Performs a sequence at one server, and writes down what clients and the backend see, without the values that each
// server chooses freely.

import { createHmac } from "node:crypto";
import { once } from "node:events";
import { Centrifuge } from "centrifuge/build/protobuf";
import WebSocket from "ws";
import { within } from "../../wait.mjs";
import { CLIENT, EPOCH } from "./sequence.mjs";

export const [API_KEY, SECRET] = ["the-key-of-the-api", "a-secret-that-signs-tokens"];
const codec = new Centrifuge("ws://127.0.0.1/", { websocket: WebSocket })._codec;

/** Signs any JSON. A library would refuse the claims with flaws. */
function token(claims) {
  const signed = [{ alg: "HS256" }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${createHmac("sha256", SECRET).update(signed).digest("base64url")}`;
}

const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/** A decoded message of Protobuf, with texts for its bytes and numbers for its 64-bit integers. */
function plain(value) {
  if (value instanceof Uint8Array) return Buffer.from(value).toString();
  if (Array.isArray(value)) return value.map(plain);
  if (!isObject(value)) return value;
  const fields = Object.entries(value).map(([key, inner]) => [key, plain(inner)]);
  // The decoder gives each message its empty lists and maps.
  return value.toNumber?.() ?? Object.fromEntries(fields.filter(([key, inner]) => !["tags", "subs", "publications", "state"].includes(key) || Object.keys(inner).length > 0));
}

class Peer {
  /** The replies by their ids, and the pushes by their channels and kinds. */
  replies = new Map();
  pushes = {};
  #wake = () => {};
  #commands = new Map();
  #channels = new Set();

  constructor(origin, isProtobuf, headers) {
    this.isProtobuf = isProtobuf;
    this.socket = new WebSocket(`${origin.replace("http", "ws")}/connection/websocket`, isProtobuf ? "centrifuge-protobuf" : [], { headers });
    this.socket.on("message", (bytes) => {
      const replies = isProtobuf ? codec.decodeReplies(bytes).map(plain) : String(bytes).split("\n").filter(Boolean).map((line) => JSON.parse(line));
      for (const { id, push, ...reply } of replies) {
        if (id) this.replies.set(id, reply);
        if (this.#follow(this.#commands.get(id), reply, push)) (this.pushes[`${push.channel ?? ""} ${push.join || push.leave ? "members" : "others"}`] ??= []).push(push);
      }
      this.#wake();
    });
    // Centrifugo closes with any code that a proxy names, also with one that WebSocket forbids.
    this.socket.on("error", () => {}).on("close", (code) => ((this.closed ??= code), this.#wake()));
  }

  /** Keeps track of the subscriptions. Returns whether there is a push, except one that changes nothing. */
  #follow(command, reply, push) {
    const channel = push?.channel ?? JSON.stringify(command ?? {}).match(/"channel":"(.*?)"/i)?.[1];
    for (const name of Object.keys(reply.connect?.subs ?? {})) this.#channels.add(name);
    if ((push ?? reply).unsubscribe) return this.#channels.delete(channel) && push;
    if (!(push ?? reply).subscribe) return push;
    return !this.#channels.has(channel) && this.#channels.add(channel) && push;
  }

  /** Resolves to the reply, or to nothing if the connection ends. */
  async ask(command) {
    const id = this.#commands.size + 1;
    this.#commands.set(id, command);
    if (this.closed) return undefined;
    const withBytes = () => JSON.parse(JSON.stringify(command), (key, value) => (key === "data" ? Buffer.from(value === "" ? "" : JSON.stringify(value)) : value));
    this.socket.send(this.isProtobuf ? codec.encodeCommands([{ id, ...withBytes() }]) : JSON.stringify({ id, ...command }));
    const ended = new Promise((resolve) => (this.#wake = () => (this.replies.has(id) || this.closed) && resolve()));
    await within("a reply", ended).catch(() => this.replies.set(id, "no reply"));
    return this.replies.get(id);
  }
}

export class Side {
  /** The sides that run, by the header that their proxy requests have. */
  static all = new Map();
  static #last = 0;
  #name = String(++Side.#last);
  #epochs = new Map();
  #ids = [];
  /** The requests that the backend has got. */
  asked = [];

  static async open(origin, { seed, isProtobuf }) {
    const side = Object.assign(new Side(), { origin, seed });
    side.peers = isProtobuf.map((is) => new Peer(origin, is, { "x-side": side.#name }));
    Side.all.set(side.#name, side);
    await Promise.all(side.peers.map(({ socket }) => once(socket, "open"))).catch((cause) => {
      throw new Error(`no connection to ${origin}`, { cause });
    });
    return side;
  }

  close() {
    Side.all.delete(this.#name);
    for (const { socket } of this.peers) socket.terminate();
  }

  /** Answers a request to a proxy. */
  proxy(path, body) {
    this.#ids[this.step.client] ??= body.client;
    this.asked.push({ path, ...body });
    return this.step.answer ?? {};
  }

  async perform(step) {
    this.step = step;
    const request = await this.#filled(step.command ?? step.body);
    if (!step.command) return (this.outcome = await this.#post(step.path, request));
    for (const [key, value] of Object.entries(request)) if (step.claims && isObject(value)) request[key].token = token(step.claims);
    this.outcome = await this.peers[step.client].ask(request);
    this.#ids[step.client] ??= this.outcome?.connect?.client;
    // An SDK does not go on after a refused connect.
    if (this.outcome?.error && this.peers[step.client].replies.size === 1) this.peers[step.client].closed = "refused";
  }

  /** Forgets what has been compared. */
  forget() {
    this.asked = [];
    for (const peer of this.peers) peer.pushes = {};
  }

  /** All that is compared. */
  seen() {
    const { outcome, asked, peers } = this;
    let text = JSON.stringify({ outcome, asked, clients: peers.map(({ pushes, closed }) => ({ pushes, closed })) });
    for (const [at, id] of this.#ids.entries()) if (id) text = text.replaceAll(`"${id}"`, `"client ${at}"`);
    return JSON.parse(text, (key, value) => {
      if (["epoch", "time"].includes(key)) return Boolean(value);
      if (key === "ttl") return value > 3_600 ? "long" : value;
      if (key === "connect" && isObject(value)) return { ...value, version: undefined };
      if (key === "channels" && isObject(value)) return Object.fromEntries(Object.entries(value).filter(([name]) => name.includes(`s${this.seed}x`)));
      return key === "nodes" ? value.map((node) => Object.fromEntries(Object.keys(node).map((name) => [name, true]))) : value;
    });
  }

  async #post(path, body) {
    const response = await fetch(this.origin + path, { method: "POST", body: JSON.stringify(body), headers: { "x-api-key": API_KEY } });
    const text = await response.text();
    return response.ok ? JSON.parse(text) : { status: response.status };
  }

  /** A request with the values of this server. */
  async #filled(request) {
    let text = JSON.stringify(request).replaceAll(CLIENT, this.#ids[0] ?? "nobody");
    if (text.includes(EPOCH)) {
      const [channel] = text.match(/[$\w]*:?s\d+x[#\w]*/) ?? [];
      if (!this.#epochs.has(channel)) this.#epochs.set(channel, (await this.#post("/api/history", { channel })).result?.epoch ?? "none");
      text = text.replaceAll(EPOCH, this.#epochs.get(channel));
    }
    return JSON.parse(text);
  }
}
