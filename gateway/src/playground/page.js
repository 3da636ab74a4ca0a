// The script of the playground. The server appends it to index.html.
"use strict";

const LOG_MAX = 100;
const CUT_S = 10;
/** What each prefix of a channel name means. */
const KINDS = {
  "presence-": "Members see each other. Open a second window to join as another user.",
  "private-": "Subscribers need a signature from your backend. Here the server signs for its own page.",
  "": "Everyone with the app's key can subscribe.",
};
const kindOf = (name) => Object.keys(KINDS).find((prefix) => name.startsWith(prefix));
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const PONG_TIMEOUT_MS = 30_000;
const BACKOFF_MS = { first: 500, most: 10_000 };
const me = Math.random().toString(16).slice(2, 6).padEnd(4, "0");
const byId = (id) => document.getElementById(id);
const backoff = (attempt) => Math.min(BACKOFF_MS.first * 2 ** attempt, BACKOFF_MS.most) * (0.5 + Math.random() / 2);

/** Milliseconds since 1970, with decimals. performance.now() may stop while the machine sleeps, so it is corrected with Date.now(). */
let origin = performance.timeOrigin;
function now() {
  if (Math.abs(origin + performance.now() - Date.now()) > 5) origin = Date.now() - performance.now();
  return origin + performance.now();
}

function parse(json) { try { return JSON.parse(json); } catch { return undefined; } }

/** Asks the server to do what a backend does. An error of the server has its `status`. */
async function post(path, body) {
  const response = await fetch(path, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
  const answer = await response.json().catch(() => ({}));
  if (response.ok) return answer;
  throw Object.assign(new Error(`${response.status} ${answer.error ?? response.statusText}`), { status: response.status });
}

/** The part of the page that shows one connection. */
class Panel {
  #root; #latencies = []; #count = 0;
  /** Where to resume, and when the present connection was begun. */
  cursor; connectedAt = 0;
  constructor(id, title, live) {
    this.#root = byId("panel").content.cloneNode(true).firstElementChild;
    this.#root.id = id;
    this.#root.querySelector("h2").textContent = title;
    this.#part("log").setAttribute("aria-label", `Messages over ${title}`);
    // Both logs show the same messages; a screen reader should read them only once.
    this.#part("log").setAttribute("aria-live", live);
    byId("panels").append(this.#root);
  }

  #part(role) { return this.#root.querySelector(`[data-role=${role}]`); }

  clear() {
    this.cursor = undefined;
    this.#latencies = [];
    this.#part("count").textContent = String(this.#count = 0);
    this.#part("last").textContent = this.#part("median").textContent = "–";
    this.#part("log").replaceChildren();
  }

  state(state, reason = "") {
    this.#root.dataset.state = state;
    this.#part("state").textContent = state;
    this.#part("reason").textContent = reason;
  }

  /** Shows a publication. Those of this page contain the time of publishing; others are shown without a latency. */
  message(event, data, offset) {
    const ours = parse(data);
    const timed = typeof ours?.text === "string" && Number.isFinite(ours.sentAt);
    const isMissed = timed && ours.sentAt < this.connectedAt;
    let latency = isMissed ? "recovered" : "";
    if (timed && !isMissed) {
      this.#latencies = [...this.#latencies, Math.max(0, now() - ours.sentAt)].slice(-LOG_MAX);
      const sorted = this.#latencies.toSorted((a, b) => a - b);
      latency = this.#latencies.at(-1).toFixed(1);
      this.#part("last").textContent = latency;
      this.#part("median").textContent = sorted[sorted.length >> 1].toFixed(1);
    }
    this.#part("count").textContent = String(++this.#count);
    const from = timed && ours.from === me ? "you" : timed ? String(ours.from) : "";
    this.#append(isMissed ? "missed" : "message", `#${offset}`, from ? `${event} · ${from}` : event, timed ? ours.text : data, latency);
  }

  gap(data) {
    const gap = parse(data) ?? {};
    this.#append("gap", "", "gap", `Messages were lost (${gap.reason}); the latest is ${gap.latest}.`, "");
  }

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
    if (log.childElementCount > LOG_MAX) log.firstElementChild.remove();
    if (atEnd) log.scrollTop = log.scrollHeight;
  }
}

/** Connects by the Pusher protocol, version 7. Returns a function that closes the connection. */
function openWebSocket(key, channel, panel) {
  let socket, timer, attempt = 0, ended = false;

  function connect() {
    let problem = "", activityTimeout = 120, members = new Set();
    panel.connectedAt = now();
    panel.state(attempt === 0 ? "connecting" : "reconnecting");
    const server = location.origin.replace(/^http/, "ws");
    const current = socket = new WebSocket(`${server}/app/${encodeURIComponent(key)}?protocol=7&client=playground`);
    const send = (event, data) => current.send(JSON.stringify({ event, data }));

    const live = () => panel.state("live", members.size ? `Members: ${[...members].map((id) => (id === me ? "you" : id)).join(", ")}` : "");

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
      const { event, channel: of, data, position } = parse(frame.data) ?? {};
      panel.cursor = position ?? panel.cursor;
      switch (event) {
        case "pusher:connection_established":
          activityTimeout = parse(data).activity_timeout;
          restartTimer();
          subscribe(parse(data).socket_id).catch((error) => ended || panel.state("refused", error.message));
          break;
        case "pusher_internal:subscription_succeeded":
          attempt = 0;
          panel.cursor = parse(data).position ?? panel.cursor;
          members = new Set(parse(data).presence?.ids);
          live();
          break;
        case "pusher_internal:member_added": members.add(parse(data).user_id); live(); break;
        case "pusher_internal:member_removed": members.delete(parse(data).user_id); live(); break;
        case "dunlin:position": break;
        case "pusher:subscription_error": panel.state("refused", `${data.status} ${data.error}`); break;
        case "pusher:error": problem = data.message; break;
        case "pusher:ping": send("pusher:pong", {}); break;
        case "dunlin:gap": {
          const [epoch, offset] = parse(data).latest.split("-");
          panel.cursor = { epoch, offset: Number(offset) };
          panel.gap(data);
          break;
        }
        default: if (of === channel && position) panel.message(event, data, position.offset);
      }
    };
  }

  connect();
  return () => { ended = true; clearTimeout(timer); socket?.close(); };
}

/** Connects by server-sent events. It reads the stream itself, because EventSource shows neither errors nor the first id. */
function openEventStream(key, channel, panel) {
  const request = new AbortController();

  function take(block) {
    const fields = Object.fromEntries(block.split("\n").map((line) => line.split(/: (.*)/s)));
    panel.cursor = fields.id ?? panel.cursor;
    if (fields.event === "gap") return panel.gap(fields.data);
    const { event, data } = parse(fields.data) ?? {};
    if (event) panel.message(event, data, panel.cursor.split("-")[1]);
  }

  async function read(opened) {
    panel.connectedAt = now();
    const query = new URLSearchParams({ channel, envelope: true, ...(kindOf(channel) && await post("/dev/sign", { channel })) });
    if (panel.cursor) query.set("last_event_id", panel.cursor);
    const response = await fetch(`/app/${encodeURIComponent(key)}/sse?${query}`, { signal: request.signal, cache: "no-store" });
    const { status } = response;
    if (!response.ok) throw Object.assign(new Error(`${status} ${(await response.json()).error}`), { status });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", piece; !(piece = await reader.read()).done; opened()) {
      const blocks = (rest + piece.value).split("\n\n");
      rest = blocks.pop();
      blocks.forEach(take);
    }
  }

  async function run() {
    panel.state("connecting");
    for (let attempt = 0; ; attempt += 1) {
      const error = await read(() => { attempt = 0; panel.state("live"); }).catch((error) => error);
      if (request.signal.aborted) return;
      if (error?.status < 500) return panel.state("refused", error.message);
      panel.state("reconnecting", "connection lost");
      await sleep(backoff(attempt));
    }
  }

  if (kindOf(channel) === "presence-") panel.state("unused", "Presence channels need a WebSocket.");
  else run();
  return () => request.abort();
}

/** Code for a channel, by the value of its button. */
function snippets(name) {
  // A link can put any text into the hash. It is shown only if it is safe to paste into a shell.
  const word = /^\w[\w=@,.-]*$/.test(name) ? name : "demo";
  const url = location.port === "6001" ? "" : ` --url ${location.origin}`;
  const isTls = location.protocol === "https:";
  const port = location.port || (isTls ? 443 : 80);
  const signer = kindOf(word) && '\n  channelAuthorization: { endpoint: "/pusher/auth" }, // at your backend';
  return {
    terminal: `dunlin sub ${word}${url}\necho hello | dunlin pub ${word}${url}`,
    pusher: `import Pusher from "pusher-js";

const pusher = new Pusher(${JSON.stringify(key)}, {
  cluster: "", wsHost: "${location.hostname}", ${isTls ? "wssPort" : "wsPort"}: ${port},
  forceTLS: ${isTls}, enabledTransports: ["ws"],${signer}
});
pusher.subscribe("${word}").bind("message", (data) => console.log(data));`,
    stream: kindOf(word) === "presence-" ? "// Presence channels need a WebSocket."
      : `const stream = new EventSource("${location.origin}/app/${encodeURIComponent(key)}/sse?channel=${word}${kindOf(word) && "&token=TOKEN"}");
stream.onmessage = ({ data }) => console.log(data);`,
    backend: `import Pusher from "pusher";

const pusher = new Pusher({
  appId: "${appId}", key: ${JSON.stringify(key)}, secret: "${key === "app-key" ? "app-secret" : "SECRET"}",
  host: "${location.hostname}", port: ${port}, useTLS: ${isTls},
});
await pusher.trigger("${word}", "message", "hello");`,
  };
}

/** The key and id of the app, and the address of the dashboard. */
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

const ws = new Panel("ws", "WebSocket", "polite");
const sse = new Panel("sse", "Server-sent events", "off");
let channel, key, appId, inspector, snippet = "terminal", open = [];
const choices = (id) => byId(id).querySelectorAll("button[value]");

function disconnect() {
  for (const end of open.splice(0)) end();
}

function connect() {
  disconnect();
  open = [openWebSocket(key, channel, ws), openEventStream(key, channel, sse)];
}

function showChoices() {
  for (const [id, value] of [["kinds", kindOf(channel)], ["snippets", snippet]]) {
    for (const button of choices(id)) button.setAttribute("aria-pressed", button.value === value);
  }
  byId("kind").textContent = KINDS[kindOf(channel)];
  byId("commands").textContent = snippets(channel)[snippet];
  byId("copy").textContent = "Copy";
}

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

byId("channel").addEventListener("change", ({ target }) => {
  location.hash = encodeURIComponent(target.value || "demo");
  if (key) follow(channelInHash());
});

async function publish(text) {
  const result = byId("result");
  try {
    const data = JSON.stringify({ text, sentAt: now(), from: me });
    await post("/dev/publish", { channel: channelInHash(), name: byId("event").value, data });
    [result.dataset.result, result.textContent] = ["ok", "Published."];
  } catch (error) {
    [result.dataset.result, result.textContent] = ["error", `Not published: ${error.message}`];
  }
}

byId("publish").addEventListener("submit", (submitted) => {
  submitted.preventDefault();
  publish(byId("text").value);
});
byId("cut").addEventListener("click", async ({ target }) => {
  target.disabled = true;
  disconnect();
  // Choosing another channel connects again, and ends the cut.
  for (let second = 1; second <= CUT_S && open.length === 0; second += 1) {
    for (const panel of [ws, sse]) panel.state("cut", `Back in ${CUT_S + 1 - second} s.`);
    await Promise.all([publish(`${second} of ${CUT_S}`), sleep(1_000)]);
  }
  if (open.length === 0) connect();
  target.disabled = false;
});
for (const button of choices("kinds")) {
  button.addEventListener("click", () => (location.hash = encodeURIComponent(button.value + channel.slice(kindOf(channel).length))));
}
for (const button of choices("snippets")) {
  button.addEventListener("click", () => { snippet = button.value; showChoices(); });
}
byId("copy").addEventListener("click", async ({ target }) => {
  try {
    await navigator.clipboard.writeText(byId("commands").textContent);
    target.textContent = "Copied";
  } catch {
    // Only secure origins have a clipboard.
    getSelection().selectAllChildren(byId("commands"));
  }
});

for (const panel of [ws, sse]) panel.state("connecting");
served().then((found) => {
  [key, appId] = [found.key, found.id];
  inspector = `${found.dashboard}#channels/${found.id}/`;
  window.addEventListener("hashchange", () => follow(channelInHash()));
  follow(channelInHash());
});
