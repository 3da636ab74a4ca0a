// Reads the test titles that begin with rows of the Pusher protocol, such as [P1 P2].

import { readFileSync, readdirSync } from "node:fs";

export const testedPage = new URL("../../docs/protocol/pusher-tested.md", import.meta.url);
export const testFiles = readdirSync(new URL(".", import.meta.url)).filter((name) => name.endsWith(".test.mjs")).sort();

/**
 * The titles in the source of a test file. The file is not run, so no server is needed.
 * @param {string} file
 * @returns {{ file: string, rows: string[], text: string }[]}
 */
export function titlesOf(file) {
  const source = readFileSync(new URL(file, import.meta.url), "utf8");
  const literals = source.matchAll(/(["'`])\[(P\d+(?: P\d+)*)\] (.*?)\1/g);
  return [...literals].map(([, , rows, text]) => ({ file, rows: rows.split(" "), text }));
}
