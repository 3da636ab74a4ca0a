// The state of the cluster, from the event stream of this process.

import { Refused, openSession, request } from "./server.js";

/** Pauses before the next attempts, in seconds. */
const PAUSES = [1, 2, 5];
/** A connection without data for longer is given up, in milliseconds. */
const SILENT_MS = 3_000;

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
    try {
      await openSession();
      await read((state) => {
        failures = 0;
        on.state(state);
      });
    } catch (error) {
      if (document.hidden) continue;
      on.lost(error);
      // Only a new token helps.
      if (error instanceof Refused && error.needsToken) return;
    }
    await new Promise((done) => setTimeout(done, 1_000 * PAUSES[Math.min(failures, PAUSES.length - 1)]));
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
    silence = setTimeout(() => stop.abort(new Error("no data")), SILENT_MS);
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
  } finally {
    clearTimeout(silence);
    document.removeEventListener("visibilitychange", hide);
  }
}
