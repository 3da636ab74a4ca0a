// The numbers of series that the manual states.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

/** The manual may round by a twentieth. */
export function inManual(row, series) {
  const page = readFileSync(new URL("../../../docs/operating/monitoring.md", import.meta.url), "utf8");
  const stated = Number(page.split(`| ${row} | `)[1]?.split(" ")[0]);
  assert.ok(Math.abs(stated - series) <= series / 20, `monitoring.md has ${stated} series for "${row}", and there are ${series}`);
}
