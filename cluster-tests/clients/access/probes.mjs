// The probes of behaviour.txt. Each gets a cell, and resolves to what the client of its protocol has got.

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { now } from "../tokens/support.mjs";
import { PROTOCOLS } from "./protocols.mjs";
import { api, patiently, token } from "./servers.mjs";
import { far, hmac, jwt, signed } from "./wire.mjs";

const END = "the end";
const NOWHERE = { epoch: "00000000000000ab", offset: 7 };
const range = (length) => Array.from({ length }, (_, at) => at + 1);
const served = (is) => (is ? "served" : "refused");
const limited = (count) => (count > 0 && count < 10 ? "limited" : `${count} of 10`);

/** One row in one protocol, with its own channels and users. */
export class Cell {
  wires = [];
  #id = randomBytes(4).toString("hex");

  /** `hooks`: the events of all webhooks so far. */
  constructor(row, protocol, app, hooks) {
    Object.assign(this, { row, protocol: PROTOCOLS[protocol], app, hooks, user: `ann${this.#id}` });
  }

  channel(prefix = "private-") {
    return `${prefix}row${this.row}.${this.#id}`;
  }

  /** Subscribes with a token for all channels. `claims`: its further ones, or `null` for no token. */
  async subscribe(channels, { claims, secret = this.app.secret, protocol = this.protocol, ...wish } = {}) {
    const all = { sub: this.user, iat: now(), subscribe: ["*"], client_events: ["*"], ...claims };
    const wire = await protocol.subscribe(this.app, { channels: [channels].flat(), token: claims === null ? undefined : token(all, { ...this.app, secret }), ...wish });
    this.wires.push(wire);
    return Object.assign(wire, { messages: () => wire.items.flatMap(protocol.messages) });
  }

  /** Tries wishes one after the other. */
  async tryAll(channel, ...wishes) {
    const results = [];
    for (const wish of wishes) results.push(served((await this.subscribe(wish.channel ?? channel, wish)).served));
    return results.join(" ");
  }

  /** Publishes each as the backend. Resolves to the position of the first. */
  async publish(channel, ...all) {
    const positions = [];
    for (const data of all) positions.push(await api({ at: far }, "publish", { channel, data, tags: { topic: data === END ? "m2" : data.slice(0, 2) } }, this.app));
    return positions[0];
  }

  /** What a client has got before a message that is published now. */
  async received(wire, channel) {
    await this.publish(channel, END);
    await wire.next(END, () => wire.text.includes(END));
    return wire.messages().filter((data) => data !== END).join(" ") || "nothing";
  }

  /** Publishes three messages, and then subscribes. `from` gets the position of the first. */
  async after(channel, from = () => undefined, wish) {
    const first = await this.publish(channel, "m1", "m2", "m3");
    return this.received(await this.subscribe(channel, { from: from(first), ...wish }), channel);
  }

  /** Resumes after the first of these messages, when `meanwhile` has ended. */
  async resume(all, meanwhile) {
    const channel = this.channel();
    const from = await this.publish(channel, ...all);
    await meanwhile?.(channel);
    return this.received(await this.subscribe(channel, { from }), channel);
  }

  /** Sends these as a client. Resolves to what another has got. */
  async relay(...all) {
    const channel = this.channel();
    const [witness, sender] = [await this.subscribe(channel, { protocol: PROTOCOLS.pusher }), await this.subscribe(channel)];
    for (const data of all) await this.protocol.send(sender, channel, data);
    // Pusher's events have no answer, so the backend could overtake one.
    if (!/"error"|pusher:error/.test(sender.text) || all.length > 1) await witness.next("an event", () => witness.messages().length > 0);
    return this.received(witness, channel);
  }

  async number(channel, wish) {
    await this.subscribe(channel, { protocol: PROTOCOLS.pusher, claims: { sub: "bob" } });
    const wire = await this.subscribe(channel, wish);
    await patiently(() => `two: ${wire.text}`, async () => (await this.protocol.number(wire, channel)) >= 2);
    return this.protocol.number(wire, channel);
  }

  /** A member with the id of the user. A Pusher client has only signatures, and has been another member before. */
  async member() {
    const channel = this.channel("presence-");
    if (this.protocol !== PROTOCOLS.pusher) return this.subscribe(channel);
    const wire = await this.subscribe([]);
    for (const [name, user_id] of [[`${channel}.other`, "nickname"], [channel, this.user]]) {
      const channel_data = JSON.stringify({ user_id });
      const auth = `${this.app.key}:${hmac(this.app.secret, [wire.id, name, channel_data].join(":"))}`;
      wire.served = await wire.ask("pusher:subscribe", { channel: name, auth, channel_data });
    }
    return wire;
  }

  order(method, body = {}) {
    return signed(this.app, `/apps/${this.app.id}/users/${this.user}/${method}`, JSON.stringify(body));
  }

  async block(open) {
    const wire = await open();
    await this.order("revoke", { issued_before: 0, block_s: 60 });
    return `${await closed(wire)} ${served((await open()).served)}`;
  }

  /** Lets the backend try requests one after the other. Each is a list of events. */
  async requests(...all) {
    const results = [];
    for (const events of all) results.push(await this.protocol.publish(this.app, events.map((event) => ({ channels: [this.channel()], data: 1, ...event }))));
    return results;
  }
}

const closed = async (wire) => (await wire.next("the close", () => false), wire.served ? "closed" : "never served");
const verdicts = async (results) => (await results).map(served).join(" ");
const others = (...subs) => subs.map((sub) => ({ claims: { sub } }));

/** @type {Record<string, (cell: Cell) => Promise<unknown>>} */
export const PROBES = {
  cached: (cell) => cell.after(cell.channel("cache-")),
  cachedAfterGap: (cell) => cell.after(cell.channel("private-cache-"), () => NOWHERE),
  cachedAfterResume: (cell) => cell.after(cell.channel("cache-"), (first) => first),
  cachedAndFiltered: (cell) => cell.after(cell.channel("cache-"), undefined, { filter: "m2" }),
  async cachedInRoom(cell) {
    const starts = [undefined, () => NOWHERE, (first) => first];
    return (await Promise.all(starts.map((from, at) => cell.after(cell.channel(`presence-cache-${at}`), from)))).join(", ");
  },
  async filtered(cell) {
    const wire = await cell.subscribe(cell.channel(), { filter: "m2" });
    await cell.publish(cell.channel(), "m1", "m2", "m3");
    return cell.received(wire, cell.channel());
  },
  subscriptions: async (cell) => (await cell.subscribe(range(1_020).map((number) => `${cell.channel()}.${number}`))).served,
  expiry: async (cell) => closed(await cell.subscribe(cell.channel(), { claims: { exp: now() + 4 } })),
  async toUser(cell) {
    const channel = `#server-to-user-${cell.user}`;
    const wire = await cell.subscribe(channel);
    await cell.publish(channel, "m1");
    return cell.received(wire, channel);
  },
  async joins(cell) {
    const wire = await cell.subscribe(cell.channel("presence-"));
    await cell.subscribe(cell.channel("presence-"), others("bob")[0]);
    return cell.protocol.joined(await wire.next("the join", (item) => cell.protocol.joined(item) === "bob"));
  },

  resume: (cell) => cell.resume(["m1", "m2", "m3", "m4"]),
  resumeLarge: (cell) => cell.resume(range(4).map((number) => `m${number}`.padEnd(2_000))),
  resumeLater: (cell) => cell.resume(["m1", "m2"], () => sleep(2_500)),
  async resumeWhileBusy(cell) {
    const keepBusy = async (channel) => {
      for (const _ of range(8)) await sleep(500).then(() => cell.publish(channel, "later"));
    };
    return (await cell.resume(["m1", "m2"], keepBusy)).split(" ")[0];
  },
  async last350(cell) {
    const channel = cell.channel();
    await PROTOCOLS.centrifuge.publish(cell.app, range(400).map((data) => ({ channels: [channel], data })));
    return (await cell.received(await cell.subscribe(channel, { last: 350 }), channel)).split(" ").length;
  },
  members: (cell) => cell.number(cell.channel("presence-")),
  subscribers: (cell) => cell.number(cell.channel(), { counts: true }),
  async slow(cell) {
    const wire = await cell.subscribe(cell.channel());
    wire.source.pause();
    await cell.publish(cell.channel(), ...range(40).map(() => "x".repeat(100_000)), END);
    wire.source.resume();
    await wire.next("the rest", (item) => cell.protocol.messages(item).some((data) => [END, "gap"].includes(data)));
    return wire.isClosed ? "closed" : "open";
  },

  connect: (cell) => cell.tryAll(cell.channel(), {}),
  previousSecret: (cell) => cell.tryAll(cell.channel(), { secret: "the previous secret" }),
  origins: (cell) => cell.tryAll(cell.channel(), { origin: "https://shop.example" }, { origin: "https://other.example" }),
  issuer: (cell) => cell.tryAll(cell.channel(), { token: jwt("the secret of the identity provider", { iss: "provider", sub: "ann", exp: now() + 600 }) }),
  threeUsers: (cell) => cell.tryAll(cell.channel(), ...others("ann", "bob", "cat")),
  threePages: (cell) => cell.tryAll(cell.channel(), {}, {}, {}),
  connectRate: async (cell) => limited((await Promise.all(range(10).map(() => cell.subscribe(cell.channel())))).filter((wire) => wire.served).length),
  async anonymous(cell) {
    const [user, anonymous] = [await cell.subscribe(cell.channel()), await cell.subscribe(cell.channel(""), { claims: null })];
    return `${await closed(anonymous)} ${await cell.received(user, cell.channel()).then(() => (user.isClosed ? "closed" : "open"))}`;
  },
  longName: (cell) => cell.tryAll(null, ...[40, 41].map((length) => ({ channel: cell.channel().padEnd(length, "x") }))),
  clientEvent: (cell) => cell.relay("m1"),
  clientRate: async (cell) => limited((await cell.relay(...range(10).map(String))).split(" ").length),
  clientPayload: (cell) => cell.relay("0123456789x", "0123456789"),
  async clientEventKept(cell) {
    const from = await cell.publish(cell.channel(), END);
    await cell.relay("m1");
    return cell.received(await cell.subscribe(cell.channel(), { from }), cell.channel());
  },
  capacity: (cell) => cell.tryAll(cell.channel("presence-"), ...others("ann", "bob")),
  info: (cell) => cell.tryAll(cell.channel("presence-"), ...["0123456789", "0123456789x"].map((info) => ({ claims: { info } }))),
  blocked: (cell) => cell.block(() => cell.subscribe(cell.channel())),
  memberBlocked: (cell) => cell.block(() => cell.member()),
  async memberDisconnected(cell) {
    const wire = await cell.member();
    await patiently("the close", async () => (await cell.order("terminate_connections"), wire.isClosed));
    return closed(wire);
  },
  async webhook(cell) {
    await cell.subscribe(cell.channel());
    return (await patiently("a webhook", () => cell.hooks.find(({ channel }) => channel === cell.channel()))).name;
  },

  backendPayload: (cell) => verdicts(cell.requests([{ data: "0123456789" }], [{ data: "0123456789x" }])),
  backendEvent: (cell) => verdicts(cell.requests([{ name: "0123456789" }], [{ name: "0123456789x" }])),
  backendChannels: (cell) => verdicts(cell.requests([{ channels: ["a", "b"] }], [{ channels: ["a", "b", "c"] }])),
  backendBatch: (cell) => verdicts(cell.requests([{}, {}], [{}, {}, {}])),
  backendRate: async (cell) => limited((await Promise.all(range(10).map(() => cell.requests([{}])))).flat().filter(Boolean).length),
};
