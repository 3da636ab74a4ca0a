// Reads table.txt.

import { readFileSync } from "node:fs";

const lines = readFileSync(new URL("table.txt", import.meta.url), "utf8").split("\n").map((line) => line.trim().split(/\s+/));
const entries = (kind) => lines.filter(([first]) => first === kind).map(([, name, text]) => [name, text]);

/** The label and the template of each column. */
export const COLUMNS = entries("channel");
export const ALLOWED = entries("allows").map(([name]) => name);

/** One row for each app, credential and action. */
export const ROWS = [];
let apps = [];
for (const [first, second, ...cells] of lines) {
  if (first === "app") apps = second.split(",");
  if (first === ";" || cells.length === 0) continue;
  for (const app of apps) {
    for (const credential of first.split(",")) {
      for (const action of second.split(",")) ROWS.push({ app, credential, action, cells: cells.length === 1 ? COLUMNS.map(() => cells[0]) : cells });
    }
  }
}
