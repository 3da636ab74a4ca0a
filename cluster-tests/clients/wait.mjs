// Waiting with a deadline. This file needs no server and no packages.

import { setTimeout as sleep } from "node:timers/promises";

export const DEADLINE_MS = 10_000;

/** The limit for a time that the manual promises, by the rule of `promised` in src/bar.rs. */
export const promisedMs = (ms) => ("SOAK" in process.env ? ms : 3 * ms);

/** Awaits a promise, and fails after `ms`. The error contains `what`, a text or a function that returns one. */
export async function within(what, promise, ms = DEADLINE_MS) {
  let timer;
  // Created here, so that its stack shows the caller.
  const error = new Error();
  const deadline = new Promise((_, reject) => {
    timer = setTimeout(() => {
      error.message = `waited ${ms} ms for ${typeof what === "function" ? what() : what}`;
      reject(error);
    }, ms);
  });
  try {
    return await Promise.race([promise, deadline]);
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Polls a condition that no event announces. Resolves to the first truthy result of `look()`, and
 * fails if `look` throws or the deadline passes. `what` is the same as for `within`.
 */
export async function eventually(what, look, { ms = DEADLINE_MS, intervalMs = 50 } = {}) {
  let isOver = false;
  const poll = async () => {
    while (!isOver) {
      const answer = await look();
      if (answer) return answer;
      await sleep(intervalMs);
    }
  };
  try {
    return await within(what, poll(), ms);
  } finally {
    isOver = true;
  }
}
