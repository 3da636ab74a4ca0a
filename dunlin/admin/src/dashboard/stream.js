// The state of the cluster, from the event stream of this process. If a proxy holds the stream back,
// the state is requested each second.

import { Refused, hasToken, openSession, request } from "./server.js";

/** Pauses before the next attempts, in seconds. */
const PAUSES = [1, 2, 5];
/** A connection without data for longer is given up, in milliseconds. */
const SILENT_MS = 3_000;
/** Time between two requests for the state, in milliseconds. */
const POLL_MS = 1_000;
const SILENCE = new Error("no data");

/** @param {number} ms */
const pause = (ms) => new Promise((done) => setTimeout(done, ms));

/**
 * Applies a JSON merge patch. Objects have no prototype, because a process may have any name.
 * @param {any} state @param {any} patch
 */
function merge(state, patch) {
  if (typeof patch !== "object" || Array.isArray(patch)) return patch;
  const merged = Object.assign(Object.create(null), state);
  for (const [name, value] of Object.entries(patch)) {
    if (value === null) delete merged[name];
    else merged[name] = merge(merged[name], value);
  }
  return merged;
}

/**
 * Reads the stream while the page is visible, and connects again after a break.
 * @param {{ state: (state: State) => void, lost: (error: unknown) => void }} on
 */
export async function follow(on) {
  for (let failures = 0; ; failures++) {
    while (document.hidden)
      await new Promise((visible) => document.addEventListener("visibilitychange", visible, { once: true }));
    const show = (/** @type {State} */ state) => {
      failures = 0;
      on.state(state);
    };
    try {
      await openSession();
      await read(show).catch((error) => (error === SILENCE ? poll(show) : Promise.reject(error)));
    } catch (error) {
      if (document.hidden) continue;
      on.lost(error);
      // A token that one node does not know yet may be accepted at the next attempt.
      if (error instanceof Refused && error.needsToken && !hasToken()) return;
    }
    await pause(1_000 * PAUSES[Math.min(failures, PAUSES.length - 1)]);
  }
}

/** Requests the state until a request fails or the page is hidden. @param {(state: State) => void} show */
async function poll(show) {
  while (!document.hidden) {
    const response = await request("/admin/overview", { signal: AbortSignal.timeout(SILENT_MS) });
    show(merge(null, await response.json()));
    await pause(POLL_MS);
  }
}

/** Reads one stream until it breaks or the page is hidden. @param {(state: State) => void} show */
async function read(show) {
  const stop = new AbortController();
  const hide = () => document.hidden && stop.abort();
  document.addEventListener("visibilitychange", hide);
  let silence = 0;
  const wait = () => {
    clearTimeout(silence);
    silence = setTimeout(() => stop.abort(SILENCE), SILENT_MS);
  };
  try {
    wait();
    const response = await request("/admin/watch", { signal: stop.signal });
    const reader = /** @type {ReadableStream<Uint8Array>} */ (response.body).getReader();
    const decoder = new TextDecoder();
    /** @type {State | undefined} */
    let state;
    for (let rest = ""; ;) {
      const { value, done } = await reader.read();
      if (done) throw new Error("the stream has ended");
      wait();
      const blocks = (rest + decoder.decode(value, { stream: true })).split("\n\n");
      rest = /** @type {string} */ (blocks.pop());
      for (const block of blocks) {
        const data = block.split("\n").find((line) => line.startsWith("data: "));
        if (!data) continue;
        state = merge(block.startsWith("event: whole") ? null : state, JSON.parse(data.slice(6)));
      }
      if (state) show(state);
    }
  } catch (error) {
    // Not every browser throws the reason of an abort.
    throw stop.signal.reason ?? error;
  } finally {
    clearTimeout(silence);
    document.removeEventListener("visibilitychange", hide);
  }
}
