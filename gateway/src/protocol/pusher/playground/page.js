// The script of the playground. The server appends it to index.html.
"use strict";

/**
 * @typedef {{ epoch: string, offset: number }} Position
 * @typedef {{ event?: string, channel?: string, data?: unknown, position?: Position }} Frame
 * @typedef {{ socket_id: string, activity_timeout: number }} Established
 * @typedef {{ position?: Position, presence?: { ids: string[] } }} Subscribed
 * @typedef {{ user_id: string }} Member
 * @typedef {{ reason: string, latest: string }} Gap
 * @typedef {{ text: string, sentAt: number, from?: unknown }} Timed A publication of this page.
 * @typedef {Error & { status?: number }} Failure An error of the server has its `status`.
 * @typedef {Record<"channel" | "event" | "text", HTMLInputElement>
 *   & Record<"copy" | "cut", HTMLButtonElement>
 *   & Record<"commands" | "dashboard" | "kind" | "kinds" | "panels" | "publish" | "result" | "snippets", HTMLElement>
 *   & Record<"panel", HTMLTemplateElement>} Elements The elements of index.html, by id.
 */

const LOG_MAX = 100;
const CUT_S = 10;
/** @type {Record<string, string>} What each prefix of a channel name means. */
const KINDS = {
  "presence-": "Members see each other. Open a second window to join as another user.",
  "private-": "Subscribers need a signature from your backend. Here the server signs for its own page.",
  "": "Everyone with the app's key can subscribe.",
};
/** @param {string} name */
const kindOf = (name) => Object.keys(KINDS).find((prefix) => name.startsWith(prefix)) ?? "";
/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const PONG_TIMEOUT_MS = 30_000;
const BACKOFF_MS = { first: 500, most: 10_000 };
const me = Math.random().toString(16).slice(2, 6).padEnd(4, "0");
/** @template {keyof Elements} Id @param {Id} id */
const byId = (id) => /** @type {Elements[Id]} */ (document.getElementById(id));
/** @param {number} attempt */
const backoff = (attempt) => Math.min(BACKOFF_MS.first * 2 ** attempt, BACKOFF_MS.most) * (0.5 + Math.random() / 2);

/** Milliseconds since 1970, with decimals. performance.now() may stop while the machine sleeps, so it is corrected with Date.now(). */
let origin = performance.timeOrigin;
function now() {
  if (Math.abs(origin + performance.now() - Date.now()) > 5) origin = Date.now() - performance.now();
  return origin + performance.now();
}

/** @param {unknown} json @returns {unknown} */
function parse(json) { try { return JSON.parse(String(json)); } catch { return undefined; } }

/** @param {unknown} data @returns {data is Timed} */
function isTimed(data) {
  const { text, sentAt } = /** @type {Partial<Timed>} */ (data ?? {});
  return typeof text === "string" && Number.isFinite(sentAt);
}

/**
 * Asks the server to do what a backend does. Throws a `Failure`.
 * @param {string} path @param {object} body @returns {Promise<Record<string, string>>}
 */
async function post(path, body) {
  const response = await fetch(path, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
  const answer = await response.json().catch(() => ({}));
  if (response.ok) return answer;
  throw Object.assign(new Error(`${response.status} ${answer.error ?? response.statusText}`), { status: response.status });
}

/**
 * The part of the page that shows one connection.
 * @template Cursor
 */
class Panel {
  #root; #count = 0;
  /** @type {number[]} */
  #latencies = [];
  /** @type {Cursor | undefined} Where to resume. */
  cursor;
  /** When the present connection was begun. */
  connectedAt = 0;

  /** @param {string} id @param {string} title @param {"polite" | "off"} live */
  constructor(id, title, live) {
    this.#root = /** @type {HTMLElement} */ (byId("panel").content.children[0].cloneNode(true));
    this.#root.id = id;
    this.#find("h2").textContent = title;
    this.#part("log").setAttribute("aria-label", `Messages over ${title}`);
    // Both logs show the same messages; a screen reader should read them only once.
    this.#part("log").setAttribute("aria-live", live);
    byId("panels").append(this.#root);
  }

  /** @param {string} selector */
  #find(selector) { return /** @type {HTMLElement} */ (this.#root.querySelector(selector)); }

  /** @param {string} role */
  #part(role) { return this.#find(`[data-role=${role}]`); }

  clear() {
    this.cursor = undefined;
    this.#latencies = [];
    this.#part("count").textContent = String(this.#count = 0);
    this.#part("last").textContent = this.#part("median").textContent = "–";
    this.#part("log").replaceChildren();
  }

  /** @param {string} state */
  state(state, reason = "") {
    this.#root.dataset.state = state;
    this.#part("state").textContent = state;
    this.#part("reason").textContent = reason;
  }

  /**
   * Shows a publication. Those of this page contain the time of publishing; others are shown without a latency.
   * @param {string} event @param {string} data @param {string | number} offset
   */
  message(event, data, offset) {
    const ours = parse(data);
    const timed = isTimed(ours);
    const isMissed = timed && ours.sentAt < this.connectedAt;
    let latency = isMissed ? "recovered" : "";
    if (timed && !isMissed) {
      this.#latencies = [...this.#latencies, Math.max(0, now() - ours.sentAt)].slice(-LOG_MAX);
      const sorted = this.#latencies.toSorted((a, b) => a - b);
      latency = this.#latencies[this.#latencies.length - 1].toFixed(1);
      this.#part("last").textContent = latency;
      this.#part("median").textContent = sorted[sorted.length >> 1].toFixed(1);
    }
    this.#part("count").textContent = String(++this.#count);
    const from = timed && ours.from === me ? "you" : timed ? String(ours.from) : "";
    this.#append(isMissed ? "missed" : "message", `#${offset}`, from ? `${event} · ${from}` : event, timed ? ours.text : data, latency);
  }

  /** @param {unknown} data */
  gap(data) {
    const gap = /** @type {Partial<Gap>} */ (parse(data) ?? {});
    this.#append("gap", "", "gap", `Messages were lost (${gap.reason}); the latest is ${gap.latest}.`, "");
  }

  /** @param {string} kind @param {string} offset @param {string} event @param {string} text @param {string} latency */
  #append(kind, offset, event, text, latency) {
    const item = document.createElement("li");
    item.dataset.kind = kind;
    for (const [role, content] of Object.entries({ offset, event, text, latency })) {
      const span = document.createElement("span");
      span.dataset.role = role;
      span.textContent = content;
      item.append(span);
    }
    const log = this.#part("log");
    const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 40;
    log.append(item);
    if (log.childElementCount > LOG_MAX) log.children[0].remove();
    if (atEnd) log.scrollTop = log.scrollHeight;
  }
}

/**
 * Connects by the Pusher protocol, version 7. Returns a function that closes the connection.
 * @param {string} key @param {string} channel @param {Panel<Position>} panel
 */
function openWebSocket(key, channel, panel) {
  /** @type {WebSocket | undefined} */
  let socket;
  /** @type {number | undefined} */
  let timer;
  let attempt = 0, ended = false;

  function connect() {
    let problem = "", activityTimeout = 120;
    /** @type {Set<string>} */
    let members = new Set();
    panel.connectedAt = now();
    panel.state(attempt === 0 ? "connecting" : "reconnecting");
    const server = location.origin.replace(/^http/, "ws");
    const current = socket = new WebSocket(`${server}/app/${encodeURIComponent(key)}?protocol=7&client=playground`);
    /** @param {string} event @param {object} data */
    const send = (event, data) => current.send(JSON.stringify({ event, data }));

    const live = () => panel.state("live", members.size ? `Members: ${[...members].map((id) => (id === me ? "you" : id)).join(", ")}` : "");

    /** @param {string} socket_id */
    async function subscribe(socket_id) {
      const channel_data = kindOf(channel) === "presence-" ? JSON.stringify({ user_id: me }) : undefined;
      const { auth } = kindOf(channel) ? await post("/dev/sign", { channel, socket_id, channel_data }) : {};
      if (!ended) send("pusher:subscribe", { channel, auth, channel_data, recover: panel.cursor ?? true });
    }

    /** Restarts the timer. After a long silence the page sends a ping; without an answer, the connection is lost. */
    function restartTimer() {
      clearTimeout(timer);
      timer = setTimeout(() => {
        send("pusher:ping", {});
        timer = setTimeout(() => lost(1006, "no answer to a ping"), PONG_TIMEOUT_MS);
      }, activityTimeout * 1000);
    }

    /** @param {number} code @param {string} reason */
    function lost(code, reason) {
      if (ended || current !== socket) return;
      clearTimeout(timer);
      socket = undefined;
      current.close();
      const why = `${code} ${problem || reason || "connection lost"}`;
      if (code >= 4000 && code <= 4099) return panel.state("refused", why);
      panel.state("reconnecting", why);
      const atOnce = code >= 4200 && code <= 4299 && attempt === 0;
      timer = setTimeout(connect, atOnce ? 0 : backoff(attempt));
      attempt += 1;
    }

    current.onclose = ({ code, reason }) => lost(code, reason);
    current.onmessage = (frame) => {
      if (current !== socket) return;
      restartTimer();
      const { event, channel: of, data, position } = /** @type {Frame} */ (parse(frame.data) ?? {});
      panel.cursor = position ?? panel.cursor;
      switch (event) {
        case "pusher:connection_established": {
          const established = /** @type {Established} */ (parse(data));
          activityTimeout = established.activity_timeout;
          restartTimer();
          subscribe(established.socket_id).catch((/** @type {Failure} */ error) => ended || panel.state("refused", error.message));
          break;
        }
        case "pusher_internal:subscription_succeeded": {
          const subscribed = /** @type {Subscribed} */ (parse(data));
          attempt = 0;
          panel.cursor = subscribed.position ?? panel.cursor;
          members = new Set(subscribed.presence?.ids);
          live();
          break;
        }
        case "pusher_internal:member_added": members.add(/** @type {Member} */ (parse(data)).user_id); live(); break;
        case "pusher_internal:member_removed": members.delete(/** @type {Member} */ (parse(data)).user_id); live(); break;
        case "dunlin:position": break;
        case "pusher:subscription_error": {
          const { status, error } = /** @type {{ status: number, error: string }} */ (data);
          panel.state("refused", `${status} ${error}`);
          break;
        }
        case "pusher:error": problem = /** @type {{ message: string }} */ (data).message; break;
        case "pusher:ping": send("pusher:pong", {}); break;
        case "dunlin:gap": {
          const [epoch, offset] = /** @type {Gap} */ (parse(data)).latest.split("-");
          panel.cursor = { epoch, offset: Number(offset) };
          panel.gap(data);
          break;
        }
        default: if (of === channel && position) panel.message(/** @type {string} */ (event), /** @type {string} */ (data), position.offset);
      }
    };
  }

  connect();
  return () => { ended = true; clearTimeout(timer); socket?.close(); };
}

/**
 * Connects by server-sent events. It reads the stream itself, because EventSource shows no errors.
 * @param {string} key @param {string} channel @param {Panel<string>} panel
 */
function openEventStream(key, channel, panel) {
  const request = new AbortController();

  /** @param {string} block */
  function take(block) {
    /** @type {Record<string, string>} */
    const fields = Object.fromEntries(block.split("\n").map((line) => line.split(/: (.*)/s)));
    panel.cursor = fields.id ?? panel.cursor;
    if (fields.event === "gap") return panel.gap(fields.data);
    const { event, data } = /** @type {{ event?: string, data: string }} */ (parse(fields.data) ?? {});
    if (event) panel.message(event, data, panel.cursor.split("-")[1]);
  }

  /** @param {() => void} opened */
  async function read(opened) {
    panel.connectedAt = now();
    const query = new URLSearchParams({ channel, envelope: "true", ...(kindOf(channel) && await post("/dev/sign", { channel })) });
    if (panel.cursor) query.set("last_event_id", panel.cursor);
    const response = await fetch(`/app/${encodeURIComponent(key)}/sse?${query}`, { signal: request.signal, cache: "no-store" });
    const { status } = response;
    if (!response.ok) throw Object.assign(new Error(`${status} ${(await response.json()).error}`), { status });
    const reader = /** @type {ReadableStream<BufferSource>} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", piece; !(piece = await reader.read()).done; opened()) {
      const blocks = (rest + piece.value).split("\n\n");
      rest = blocks.pop() ?? "";
      blocks.forEach(take);
    }
  }

  async function run() {
    panel.state("connecting");
    for (let attempt = 0; ; attempt += 1) {
      const error = await read(() => { attempt = 0; panel.state("live"); }).catch((/** @type {Failure} */ error) => error);
      if (request.signal.aborted) return;
      if (error?.status !== undefined && error.status < 500) return panel.state("refused", error.message);
      panel.state("reconnecting", "connection lost");
      await sleep(backoff(attempt));
    }
  }

  if (kindOf(channel) === "presence-") panel.state("unused", "Presence channels need a WebSocket.");
  else run();
  return () => request.abort();
}

/**
 * Code for a channel, by the value of its button.
 * @param {string} name @returns {Record<string, string>}
 */
function snippets(name) {
  // A link can put any text into the hash. It is shown only if it is safe to paste into a shell.
  const word = /^\w[\w=@,.-]*$/.test(name) ? name : "demo";
  const url = location.port === "6001" ? "" : ` --url ${location.origin}`;
  const isTls = location.protocol === "https:";
  const port = location.port || (isTls ? 443 : 80);
  const signer = kindOf(word) && '\n  channelAuthorization: { endpoint: "/pusher/auth" }, // at your backend';
  const secret = key === "app-key" ? "app-secret" : "SECRET";
  /** @param {string} options */
  const client = (options) => `const pusher = new Pusher(${JSON.stringify(key)}, {
  cluster: "", wsHost: "${location.hostname}", ${isTls ? "wssPort" : "wsPort"}: ${port},
  forceTLS: ${isTls}, enabledTransports: ["ws"],${options}
});`;
  const subscription = `pusher.subscribe("${word}").bind("message", (data) => console.log(data));`;
  /** @param {string} query */
  const stream = (query) => kindOf(word) === "presence-" ? "// Presence channels need a WebSocket."
    : `const stream = new EventSource("${location.origin}/app/${encodeURIComponent(key)}/sse?channel=${word}${query}${kindOf(word) && "&token=TOKEN"}");
stream.onmessage = ({ data }) => console.log(data);`;
  const backend = `import Pusher from "pusher";

const pusher = new Pusher({
  appId: "${appId}", key: ${JSON.stringify(key)}, secret: "${secret}",
  host: "${location.hostname}", port: ${port}, useTLS: ${isTls},
});`;
  return {
    terminal: `dunlin sub ${word}${url}\necho hello | dunlin pub ${word}${url}\ndunlin history ${word}${url}`,
    pusher: `import Pusher from "pusher-js";\n\n${client(signer)}\n${subscription}`,
    stream: stream(""),
    centrifuge: centrifugeSnippet(word),
    backend: `${backend}\nawait pusher.trigger("${word}", "message", "hello");`,
    history: `${backend}
const answer = await pusher.get({ path: "/channels/${word}/history", params: { limit: 50 } });
for (const { position, data } of (await answer.json()).publications) console.log(position, data);`,
    rewind: `// The last 50 messages, and then the new ones. An age works too: rewind=90s.\n${stream("&rewind=50")}`,
    token: `import { SignJWT } from "jose";
import Pusher from "pusher-js";

// At your backend. One token can cover many channels, such as "private-team.7.*".
const auth = await new SignJWT({ sub: "42", subscribe: ["${word}"] })
  .setProtectedHeader({ alg: "HS256", kid: ${JSON.stringify(key)} }).setExpirationTime("1h")
  .sign(new TextEncoder().encode("${secret}"));

// In the page. A reconnect needs no request to the backend.
const customHandler = (_, done) => done(null, { auth });
${client("\n  channelAuthorization: { customHandler }, userAuthentication: { customHandler },")}
pusher.signin();
${subscription}`,
  };
}

/** @param {string} name */
function centrifugeSnippet(name) {
  if (!hasCentrifuge) return "// This app has centrifuge = false in its configuration.";
  const [claims, header] = hasAppTokens ? [`subscribe: ["${name}"]`, `, kid: ${JSON.stringify(key)}`] : ["...claims", ""];
  const signer = kindOf(name) && `import { SignJWT } from "jose";

// At your backend.
const sign = (${hasAppTokens ? "" : "claims"}) => new SignJWT({ sub: "42", ${claims} })
  .setProtectedHeader({ alg: "HS256"${header} }).setExpirationTime("1h")
  .sign(new TextEncoder().encode("${hasAppTokens && key === "app-key" ? "app-secret" : "SECRET"}"));
`;
  const url = `${location.origin.replace(/^http/, "ws")}/app/${encodeURIComponent(key)}/connection/websocket`;
  return `import { Centrifuge } from "centrifuge";
${signer}
// After a reconnect, the SDK fetches the missed messages by itself.
const client = new Centrifuge("${url}"${signer && ", { getToken: sign }"});
client.newSubscription("${name}"${signer && !hasAppTokens ? ", { getToken: sign }" : ""})
  .on("publication", ({ data }) => console.log(data))
  .subscribe();
client.connect();`;
}

/**
 * The key and id of the app, and the address of the dashboard.
 * @returns {Promise<{ key: string, id: string, dashboard: string | null, centrifuge: boolean, app_tokens: boolean }>}
 */
async function served() {
  for (let attempt = 0; ; attempt += 1) {
    try {
      const response = await fetch("/dev/app");
      if (response.ok) return await response.json();
    } catch { /* The server is down. */ }
    for (const panel of [ws, sse]) panel.state("reconnecting", "the server cannot be reached");
    await sleep(backoff(attempt));
  }
}

/** @type {Panel<Position>} */
const ws = new Panel("ws", "WebSocket", "polite");
/** @type {Panel<string>} */
const sse = new Panel("sse", "Server-sent events", "off");
/** These are set when the server has answered. */
let /** @type {string} */ channel, /** @type {string} */ key, /** @type {string} */ appId, /** @type {string} */ inspector;
let hasCentrifuge = false, hasAppTokens = false, snippet = "terminal";
/** @type {(() => void)[]} */
let open = [];
/** @param {keyof Elements} id @returns {NodeListOf<HTMLButtonElement>} */
const choices = (id) => byId(id).querySelectorAll("button[value]");

function disconnect() {
  for (const end of open.splice(0)) end();
}

function connect() {
  disconnect();
  open = [openWebSocket(key, channel, ws), openEventStream(key, channel, sse)];
}

function showChoices() {
  for (const [id, value] of /** @type {const} */ ([["kinds", kindOf(channel)], ["snippets", snippet]])) {
    for (const button of choices(id)) button.setAttribute("aria-pressed", String(button.value === value));
  }
  byId("kind").textContent = KINDS[kindOf(channel)];
  byId("commands").textContent = snippets(channel)[snippet];
  byId("copy").textContent = "Copy";
}

/** @param {string} name */
function follow(name) {
  if (name === channel) return;
  channel = name;
  byId("channel").value = name;
  Object.assign(byId("dashboard"), { href: inspector + encodeURIComponent(name), hidden: false });
  showChoices();
  for (const panel of [ws, sse]) panel.clear();
  connect();
}

function channelInHash() {
  try { return decodeURIComponent(location.hash.slice(1)) || "demo"; } catch { return "demo"; }
}

byId("channel").addEventListener("change", () => {
  location.hash = encodeURIComponent(byId("channel").value || "demo");
  if (key) follow(channelInHash());
});

/** @param {string} text */
async function publish(text) {
  const result = byId("result");
  try {
    const data = JSON.stringify({ text, sentAt: now(), from: me });
    await post("/dev/publish", { channel: channelInHash(), name: byId("event").value, data });
    [result.dataset.result, result.textContent] = ["ok", "Published."];
  } catch (error) {
    [result.dataset.result, result.textContent] = ["error", `Not published: ${/** @type {Failure} */ (error).message}`];
  }
}

byId("publish").addEventListener("submit", (submitted) => {
  submitted.preventDefault();
  publish(byId("text").value);
});
byId("cut").addEventListener("click", async () => {
  byId("cut").disabled = true;
  disconnect();
  // Choosing another channel connects again, and ends the cut.
  for (let second = 1; second <= CUT_S && open.length === 0; second += 1) {
    for (const panel of [ws, sse]) panel.state("cut", `Back in ${CUT_S + 1 - second} s.`);
    await Promise.all([publish(`${second} of ${CUT_S}`), sleep(1_000)]);
  }
  if (open.length === 0) connect();
  byId("cut").disabled = false;
});
for (const button of choices("kinds")) {
  button.addEventListener("click", () => (location.hash = encodeURIComponent(button.value + channel.slice(kindOf(channel).length))));
}
for (const button of choices("snippets")) {
  button.addEventListener("click", () => { snippet = button.value; showChoices(); });
}
byId("copy").addEventListener("click", async () => {
  try {
    await navigator.clipboard.writeText(byId("commands").textContent);
    byId("copy").textContent = "Copied";
  } catch {
    // Only secure origins have a clipboard.
    getSelection()?.selectAllChildren(byId("commands"));
  }
});

for (const panel of [ws, sse]) panel.state("connecting");
served().then((found) => {
  [key, appId, hasCentrifuge, hasAppTokens] = [found.key, found.id, found.centrifuge, found.app_tokens];
  inspector = `${found.dashboard}#channels/${found.id}/`;
  window.addEventListener("hashchange", () => follow(channelInHash()));
  follow(channelInHash());
});
