// Lets pusher-js resume: after a lost connection, a channel first receives the
// publications that it missed, from any gateway, or an event about the gap.
// Copy this file; it has no dependencies.
//
//   import Pusher from "pusher-js"; // not in a page whose <script> has defined Pusher
//   import { resume } from "./pusher-resume.js";
//   const pusher = resume(new Pusher(key, options));
//   pusher.subscribe("room").bind("dunlin:gap", (gap) => reload(gap));
//   pusher.subscribeFrom("chat", { rewind: 50 });
//   pusher.subscribeFrom("orders", "0f3c2a9be1d47788-42");
//
// Call it before the first subscribe. A channel's `dunlin:gap` handlers get
// { channel, reason, earliest, latest } where something is missing. Its
// `dunlin:truncated` handlers are called before a rewind that lacks its beginning.
// A subscription or sign-in that fails is repeated with pauses, unless the refusal is final.
//
// It uses internals of pusher-js, because pusher-js removes fields that it does
// not know from frames, and `position` is one of them. Tested with 8.6.

/** @typedef {{ epoch: string, offset: number }} Position */
/** @typedef {string | { rewind: number | string }} Start A position, or a number or an age such as "90s". */
/** @typedef {import("pusher-js").Channel} Channel */
/** @typedef {{ status?: number, error?: string }} Failure */

/** How long the backend may take for a signature or a token. */
const BACKEND_MS = 15_000;

/**
 * Makes a Pusher client resume its subscriptions. Returns it, with the method `subscribeFrom`.
 *
 * @param {import("pusher-js").default} pusher
 */
export function resume(pusher) {
  /**
   * The position of the last publication that was handled. After an unsubscribe, pusher-js
   * creates another Channel, which has none.
   *
   * @type {WeakMap<Channel, Position>}
   */
  const positions = new WeakMap();
  /** @type {WeakMap<Channel, ReturnType<typeof parseStart>>} */
  const starts = new WeakMap();

  const send = pusher.send_event.bind(pusher);
  pusher.send_event = (name, data, channelName) => {
    if (name === "pusher:unsubscribe") positions.delete(pusher.channel(data.channel));
    if (name !== "pusher:subscribe") return send(name, data, channelName);
    const channel = pusher.channel(data.channel);
    const past = positions.has(channel) ? { recover: positions.get(channel) } : starts.get(channel);
    return send(name, { ...data, recover: true, ...past }, channelName);
  };

  /**
   * Subscribes to a channel, which first receives earlier publications.
   *
   * @param {string} name
   * @param {Start} start
   */
  function subscribeFrom(name, start) {
    const past = parseStart(start);
    const existing = pusher.channel(name);
    if (existing && JSON.stringify(starts.get(existing)) !== JSON.stringify(past)) {
      throw new Error(`${name} already has a subscription with another start`);
    }
    starts.set(pusher.channels.add(name, pusher), past);
    return pusher.subscribe(name);
  }

  repeatFailures(pusher);

  /**
   * Runs after pusher-js has called the handlers of the application.
   *
   * @param {{ data: string }} message
   */
  function take(message) {
    const frame = JSON.parse(message.data);
    const inner = () => (typeof frame.data === "string" ? JSON.parse(frame.data) : frame.data);
    if (frame.position) {
      move(frame.channel, frame.position);
    } else if (frame.event === "pusher_internal:subscription_succeeded") {
      const [channel, { position, truncated }] = [pusher.channel(frame.channel), inner()];
      if (channel && position) positions.set(channel, position);
      if (truncated) channel?.emit("dunlin:truncated", { channel: frame.channel });
    } else if (frame.event === "dunlin:position") {
      const { channel, epoch, offset } = inner();
      move(channel, { epoch, offset });
    } else if (frame.event === "dunlin:gap") {
      const gap = inner();
      move(gap.channel, parsePosition(gap.latest));
      pusher.channel(gap.channel)?.emit("dunlin:gap", gap);
    }
  }

  /**
   * Frames before the acknowledgement belong to an earlier subscription, and move nothing.
   *
   * @param {string} name
   * @param {Position} position
   */
  function move(name, position) {
    const channel = pusher.channel(name);
    if (positions.has(channel)) positions.set(channel, position);
  }

  // Each connection has its own transport, which emits the unchanged frames.
  const listen = () => pusher.connection.connection.transport.bind("message", take);
  pusher.connection.bind("connected", listen);
  if (pusher.connection.state === "connected") listen();
  return Object.assign(pusher, { subscribeFrom });
}

/**
 * pusher-js asks once for each connection. So a backend that is away at a reconnect would leave the page deaf.
 *
 * @param {import("pusher-js").default} pusher
 */
function repeatFailures(pusher) {
  /** @type {Set<Channel | "sign-in">} */
  const failed = new Set();
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  let attempt = 0, failedAt = 0;

  /** @param {Channel | "sign-in"} what @param {Failure} failure */
  function repeatLater(what, failure) {
    if (isFinal(failure) || pusher.connection.state !== "connected") return;
    if (Date.now() - failedAt > 30_000) attempt = 0;
    failedAt = Date.now();
    failed.add(what);
    // At random, so that clients do not all return at once.
    timer ??= setTimeout(repeat, Math.min(1_000 * 2 ** attempt++, 5_000) * (0.75 + Math.random() / 4));
  }

  function repeat() {
    const all = forget();
    // A presence channel may need the user.
    if (all.includes("sign-in")) {
      pusher.user.signin_requested = false;
      pusher.signin();
    }
    for (const channel of all) {
      if (channel !== "sign-in" && pusher.channel(channel.name) === channel && !channel.subscriptionPending) channel.subscribe();
    }
  }

  function forget() {
    const all = [...failed];
    clearTimeout(timer);
    timer = undefined;
    failed.clear();
    return all;
  }

  // A new connection repeats everything by itself.
  pusher.connection.bind("state_change", () => pusher.connection.state === "connected" || forget());
  pusher.connection.bind("error", (/** @type {{ data?: { message?: string } }} */ { data }) => {
    if (data?.message?.startsWith("signing in:")) repeatLater("sign-in", { status: 401, error: data.message });
  });

  const authenticate = withDeadline(pusher.config.userAuthenticator);
  pusher.config.userAuthenticator = (request, done) =>
    authenticate(request, (error, data) => {
      if (error) repeatLater("sign-in", /** @type {Failure} */ (error));
      done(error, data);
    });

  /** @type {number | undefined} That of the handler's error, which pusher-js leaves out of its event. */
  let status;
  const authorize = withDeadline(pusher.config.channelAuthorizer);
  pusher.config.channelAuthorizer = (request, done) =>
    authorize(request, (error, data) => {
      status = /** @type {Failure | null} */ (error)?.status;
      done(error, data);
      status = undefined;
    });

  // Not by `bind`, which the application can undo with `unbind`.
  const add = pusher.channels.add.bind(pusher.channels);
  pusher.channels.add = (name, owner) => {
    if (pusher.channel(name)) return add(name, owner);
    const channel = add(name, owner);
    const emit = channel.emit.bind(channel);
    channel.emit = (event, data, metadata) => {
      if (event === "pusher:subscription_error") {
        channel.subscriptionPending = false;
        if (channel.subscriptionCancelled) pusher.unsubscribe(name);
        else repeatLater(channel, { status, ...data });
      }
      return emit(event, data, metadata);
    };
    return channel;
  };
}

/**
 * Turns a request that the backend never answers into a failure.
 *
 * @template Request, Data
 * @param {(request: Request, done: (error: Error | null, data: Data | null) => void) => void} ask
 * @returns {(request: Request, done: (error: Error | null, data: Data | null) => void) => void}
 */
function withDeadline(ask) {
  return (request, done) => {
    const timer = setTimeout(() => {
      done(new Error("the backend has not answered in time"), null);
      done = () => {};
    }, BACKEND_MS);
    ask(request, (error, data) => {
      clearTimeout(timer);
      done(error, data);
    });
  };
}

/**
 * A refusal is final if the server or the backend has given it a status from 400 to 499. A token that is too
 * old is not, because the next one can be valid. Nor is the 404 of a proxy that lacks a route during a
 * deployment. Your own handler can set `status` on its error.
 *
 * @param {Failure} failure
 */
function isFinal({ status = 0, error = "" } = {}) {
  const isTemporary = [404, 408, 429].includes(status) || /has expired|is revoked|not valid yet|try again/.test(error);
  return status >= 400 && status < 500 && !isTemporary;
}

/**
 * The members of `pusher:subscribe` that ask for a start.
 *
 * @param {Start} start
 */
function parseStart(start) {
  if (typeof start === "string") return { recover: parsePosition(start) };
  if (start?.rewind == null) throw new TypeError("subscribeFrom needs a position, or { rewind }");
  return { rewind: start.rewind };
}

/** @param {string} text */
function parsePosition(text) {
  const [, epoch, offset] = /^([0-9a-f]{16})-(\d+)$/.exec(text) ?? [];
  if (!epoch) throw new TypeError(`"${text}" is not a position such as 0f3c2a9be1d47788-42`);
  return { epoch, offset: Number(offset) };
}
