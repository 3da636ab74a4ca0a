// One cell by one way in. It has its own channel and its own users, and plays their backend.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { CentrifugeWire, PusherWire, hmac, http, jwt, signed } from "./wire.mjs";

const ALL = { subscribe: ["*"], publish: ["*"], client_events: ["*"] };
/** With `IS_0_2_0`, the server is that release. With `HAS_OLDER_NODES`, only its nodes are. */
export const isOlder = Boolean(process.env.IS_0_2_0);
export const isBeforeFormat3 = isOlder || Boolean(process.env.HAS_OLDER_NODES);
export const isBeforeRooms = Boolean(process.env.IS_BEFORE_0_4_0);
export const USER_PREFIX = "#server-to-user-";

export function appOf(id) {
  if (id === "app-id") return { id, key: "app-key", secret: "app-secret", apiKey: "app-secret", tokens: "token-secret", hasCentrifuge: true };
  return { id, key: `${id}-key`, secret: `${id}-secret`, apiKey: `${id}-api-key`, tokens: `the secret of the tokens of ${id}`, hasCentrifuge: ["migrated", "proxied"].includes(id) };
}

export class Attempt {
  #wires = [];
  #iat = Math.floor(Date.now() / 1000);

  constructor({ app, credential, action }, template) {
    const x = randomBytes(6).toString("hex");
    [this.action, this.state] = action.split("/");
    this.app = appOf(app);
    this.credential = credential;
    this.me = `${credential.endsWith("banned") ? "banned" : "me"}${x}`;
    this.channel = template.replace("X", x).replace("ME", this.me).replace("YOU", `you${x}`);
    /** The user whose channel it is. */
    this.owner = this.channel.startsWith(USER_PREFIX) ? this.channel.slice(USER_PREFIX.length) : undefined;
    this.isBasic = Boolean(this.owner) || /^[\w=@,.;-]+$/.test(this.channel);
    /** The data by which the attempt is judged. */
    this.marker = `marker${x}`;
  }

  #claims(sub) {
    return { sub, iat: this.#iat, exp: this.#iat + 600 };
  }

  /** Revokes the token or blocks its user, if the credential says so. */
  async prepare() {
    const change = { revoked: { issued_before: this.#iat + 1 }, blocked: { issued_before: 0, block_s: 600 } }[this.credential.replace("c-", "")];
    if (!change) return;
    const { status, text } = await signed(this.app, `/apps/${this.app.id}/users/${this.me}/revoke`, JSON.stringify(change));
    assert.equal(status, 200, text);
  }

  /** The token of the credential: for Pusher and HTTP, or for a connection of Centrifuge. */
  get token() {
    const { key, secret, tokens } = this.app;
    const claims = this.#claims(this.me);
    const ofApp = (more, by = secret) => jwt(by, { ...claims, ...ALL, ...more }, { kid: key });
    const ofIssuer = () => jwt("the secret of the identity provider", { ...claims, iss: "provider" });
    const ofUser = (more) => jwt(tokens, { ...claims, ...more });
    const all = {
      ...Object.fromEntries(["token", "c-token", "revoked", "c-revoked", "blocked", "c-blocked"].map((name) => [name, ofApp])),
      ...Object.fromEntries(["narrow", "c-narrow", "c-widened", "c-borrowed"].map((name) => [name, () => ofApp({ subscribe: ["elsewhere"], publish: [], client_events: [] })])),
      expired: () => ofApp({ exp: 1 }),
      foreign: () => ofApp({}, "the secret of another app"),
      issuer: ofIssuer,
      banned: ofIssuer,
      "c-issuer": ofIssuer,
      "c-expired": () => ofUser({ exp: 1 }),
      ...Object.fromEntries(["c-user", "c-banned", "c-granted", "c-stolen"].map((name) => [name, ofUser])),
    };
    return all[this.credential]?.();
  }

  /** A token that opens the channel for a user. */
  subscriptionToken(sub) {
    const { hasCentrifuge, tokens, key, secret } = this.app;
    return hasCentrifuge ? jwt(tokens, { sub, channel: this.channel }) : jwt(secret, { ...this.#claims(sub), ...ALL }, { kid: key });
  }

  /** Closes the wire at the end of the attempt. */
  keep(wire) {
    this.#wires.push(wire);
    return wire;
  }

  end() {
    this.#wires.forEach((wire) => wire.close());
  }

  /** Subscribes with Pusher's protocol, and signs in first for the channel of a user. `secret` signs both. */
  async pusher({ user, secret, token, ...more }) {
    const [wire, { channel }] = [this.keep(await PusherWire.open(this.app)), this];
    const auth = (...parts) => token ?? (secret && `${this.app.key}:${hmac(secret, [wire.id, ...parts].join(":"))}`);
    const user_data = JSON.stringify({ id: user });
    if (this.owner && auth()) await wire.ask("pusher:signin", { auth: auth("", "user", "", user_data), user_data });
    const member = channel.startsWith("presence-") ? [JSON.stringify({ user_id: user })] : [];
    wire.isSubscribed = await wire.ask("pusher:subscribe", { channel, auth: auth(channel, ...member), channel_data: member[0], ...more });
    return wire;
  }

  /** A subscriber with all rights, whose user is the marker unless the channel has an owner. `protocol`: which it prefers. */
  async witness(protocol = "pusher", user = this.owner ?? this.marker) {
    if (this.owner || (this.isBasic && (protocol === "pusher" || (isBeforeFormat3 && !this.app.hasCentrifuge)))) return this.pusher({ user, secret: this.app.secret });
    const wire = this.keep(await CentrifugeWire.open(this.app, "websocket", { token: this.app.hasCentrifuge ? jwt(this.app.tokens, { sub: user }) : this.subscriptionToken(user) }));
    wire.isSubscribed = await wire.ask({ subscribe: { channel: this.channel, token: this.subscriptionToken(user) } });
    return wire;
  }

  /** Publishes as the backend, if one of its APIs can. Resolves to the position. */
  async publish(text) {
    const { app, channel } = this;
    if (this.isBasic) {
      const { headers } = await signed(app, `/apps/${app.id}/events`, JSON.stringify({ name: "e", channel, data: JSON.stringify(text) }));
      const [epoch, offset] = headers["dunlin-position"].split("-");
      return { epoch, offset: Number(offset) };
    }
    const answer = await this.api("publish", { channel, data: text });
    return answer.status === 200 ? JSON.parse(answer.text).result : undefined;
  }

  history() {
    return signed(this.app, `/apps/${this.app.id}/channels/${this.channel}/history`);
  }

  /** Calls the server API, by default at the path and with the key that the app accepts. */
  api(path, body, { isById = !this.app.hasCentrifuge, key = isById ? this.app.secret : this.app.apiKey } = {}) {
    const base = isById ? `/apps/${this.app.id}` : `/app/${this.app.key}`;
    return http(`${base}/api${path && `/${path}`}`, { body: JSON.stringify(body), headers: { "x-api-key": key } });
  }
}
