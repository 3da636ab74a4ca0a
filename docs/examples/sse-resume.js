// An event stream that survives a restart of the server behind a proxy. A browser's
// EventSource gives up for good at any status but 200, such as the proxy's 502.
// Copy this file; it has no dependencies.
//
//   import { resume } from "./sse-resume.js";
//   const stream = resume("https://ws.example.com/app/KEY/sse?channel=room");
//   stream.addEventListener("message", ({ data }) => console.log(data));
//   stream.addEventListener("gap", () => reload());
//
// For private channels: resume(url, { token: () => fetchTokenFromBackend() }).
//
// It uses fetch, because an EventSource does not show why it was refused.

/** The server sends a comment every 25 s, so a longer silence is a lost connection. */
const SILENCE_MS = 60_000;

/**
 * Opens a stream, and resumes it until `close()`. The events are those of an EventSource.
 * `refused` has the answer of the server in `data`, and ends the stream.
 *
 * @param {string | URL | (() => string | URL | Promise<string | URL>)} url A function is called for each connection.
 * @param {{ token?: () => string | Promise<string> }} [options] `token` is called at the start, and
 *   when the server no longer accepts the last token. Other reconnects cost the backend nothing.
 *   An error of `token` with the `status` 401 or 403 is a refusal too.
 */
export function resume(url, { token: newToken } = {}) {
  const stream = Object.assign(new EventTarget(), {
    close() {
      isClosed = true;
      request.abort();
    },
  });
  let lastEventId = "", token = "", attempt = 0, isClosed = false, wasOpen = false;
  /** @type {AbortController} */
  let request;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let silence;
  /** @type {(type: string, data?: string) => boolean} */
  const emit = (type, data) => isClosed || stream.dispatchEvent(new MessageEvent(type, { data, lastEventId }));

  /** @param {string} block */
  function take(block) {
    /** @param {string} name */
    const values = (name) => block.split("\n").filter((line) => line.startsWith(`${name}:`)).map((line) => line.replace(/^\w+: ?/, ""));
    lastEventId = values("id")[0] ?? lastEventId;
    if (values("data").length > 0) emit(values("event")[0] ?? "message", values("data").join("\n"));
  }

  function expectData() {
    clearTimeout(silence);
    silence = setTimeout(() => request.abort(), SILENCE_MS);
  }

  /** @returns {Promise<void>} */
  async function read() {
    request = new AbortController();
    expectData();
    // The backend may never answer.
    const { signal } = request;
    /** @type {Promise<never>} */
    const aborted = new Promise((_, reject) => signal.addEventListener("abort", reject));
    const target = new URL(await Promise.race([typeof url === "function" ? url() : url, aborted]), globalThis.location?.href);
    if (lastEventId) target.searchParams.set("last_event_id", lastEventId);
    const isReused = Boolean(token);
    if (newToken) token ||= await Promise.race([newToken(), aborted]);
    const headers = token ? { authorization: `Bearer ${token}` } : undefined;
    const response = await fetch(target, { headers, signal, cache: "no-store" });
    if (response.status === 401 && isReused) {
      token = "";
      request.abort();
      return read();
    }
    // A proxy without a route answers 404 too, but not in JSON.
    const isUnknownApp = response.status === 404 && response.headers.get("content-type")?.startsWith("application/json");
    if (isUnknownApp || [400, 401, 403, 409].includes(response.status)) {
      const answer = await response.text();
      // A provider may return its stored token, and after a revocation new ones are refused for some seconds.
      // But a backend whose first five tokens have all expired makes them wrongly.
      const isTooOld = answer.includes('"expired_token"') && (wasOpen || attempt < 4);
      const hasNext = newToken || typeof url === "function";
      if (hasNext && (isTooOld || /"revoked_token"|not valid yet/.test(answer))) return void (token = "");
      emit("refused", answer);
      return stream.close();
    }
    if (!response.body || !response.headers.get("content-type")?.startsWith("text/event-stream")) return request.abort();
    attempt = 0;
    wasOpen = true;
    emit("open");
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", piece; !(piece = await reader.read()).done; expectData()) {
      const blocks = (rest + piece.value).split("\n\n");
      rest = blocks.pop() ?? "";
      blocks.forEach(take);
    }
  }

  (async () => {
    while (!isClosed) {
      await read().catch((error) => {
        if (![401, 403].includes(error?.status)) return;
        emit("refused", error.message);
        stream.close();
      });
      clearTimeout(silence);
      emit("error");
      // At random, so that clients do not all return at once.
      const pause = Math.min(500 * 2 ** attempt++, 5_000) * (0.5 + Math.random() / 2);
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  })();
  return stream;
}
