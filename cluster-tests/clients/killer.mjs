// DUNLIN_KILLER is an address of the test harness that kills processes of its cluster on request.

import assert from "node:assert/strict";
import { within } from "./wait.mjs";

const killer = process.env.DUNLIN_KILLER;

export const withoutKiller = !killer && "DUNLIN_KILLER is not set, so no process can be killed";

/** Kills `gateway/NAME`, `owner/CHANNEL`, `nodes` or `bus`, and waits until the process has ended. */
export async function kill(what) {
  const answer = await within(`the end of ${what}`, fetch(`${killer}/${what}`, { method: "POST" }), 90_000);
  assert.equal(answer.status, 200, await answer.text());
}
