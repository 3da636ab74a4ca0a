// Sends signals to processes that a test has started.

import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { DEADLINE_MS } from "./wait.mjs";

function hasStopped(pid) {
  return readdirSync(`/proc/${pid}/task`).every((thread) => {
    try {
      return /^State:\s+[TZX]/m.test(readFileSync(`/proc/${pid}/task/${thread}/status`, "utf8"));
    } catch {
      // A thread can end meanwhile.
      return true;
    }
  });
}

/**
 * After SIGSTOP it returns only when the process has stopped: the signal wakes one thread, and the others go on until
 * that one gets a core.
 */
export function send(pid, signal) {
  process.kill(pid, signal);
  if (signal !== "SIGSTOP") return;
  const [deadline, never] = [performance.now() + DEADLINE_MS, new Int32Array(new SharedArrayBuffer(4))];
  while (!hasStopped(pid)) {
    assert.ok(performance.now() < deadline, `process ${pid} does not stop`);
    Atomics.wait(never, 0, 0, 1);
  }
}
