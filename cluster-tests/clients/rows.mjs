// Tests a server against the rows of docs/protocol/pusher-tested.md: runs all test files
// that name rows, or those in the arguments, and prints the result of each row. Exits
// with status 1 if a row failed, or if the tests and the page do not have the same rows.
//
// PUSHER_HOST=ws.example.com PUSHER_PORT=443 PUSHER_SCHEME=https … npm run rows
//
// docs/TESTING.md lists the other settings.

import { readFileSync } from "node:fs";
import { basename } from "node:path";
import { run } from "node:test";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";
import { server } from "./support.mjs";
import { testFiles, testedPage, titlesOf } from "./titles.mjs";

const here = fileURLToPath(new URL(".", import.meta.url));
const page = readFileSync(testedPage, "utf8");
/** The rows of the page, with the results of their tests. */
const rows = new Map([...page.matchAll(/^\| (P\d+) \|/gm)].map(([, row]) => [row, { passed: [], failed: [], skipped: [] }]));

/** The rows in the test titles of a file. */
const named = new Map(testFiles.map((file) => [file, new Set(titlesOf(file).flatMap((title) => title.rows))]));
const files = process.argv.length > 2 ? process.argv.slice(2).map((path) => basename(path)) : testFiles;

const wrong = [];
[...rows.keys()].forEach((row, number) => row !== `P${number + 1}` && wrong.push(`found ${row} instead of P${number + 1}`));
const shown = new Set([...named.values()].flatMap((list) => [...list]));
for (const row of rows.keys()) if (!shown.has(row)) wrong.push(`${row} has no test`);
for (const row of shown) if (!rows.has(row)) wrong.push(`${row} is not on the page`);
for (const file of files) if (!named.has(file)) wrong.push(`there is no ${file}`);

await fetch(server).catch(({ cause }) => {
  console.log(`${server} cannot be reached: ${cause?.message}`);
  process.exit(1);
});
const errors = [];
/** Errors of the test files. */
const complaints = {};
const tests = run({
  files: files.filter((file) => named.has(file)).map((file) => here + file),
  // One file after another, because some tests count what others would disturb.
  concurrency: 1,
  // pusher-js keeps a timer of 30 s after the server has closed a connection, so the
  // process must be ended.
  forceExit: true,
  testNamePatterns: [/^\[P\d/],
});
for await (const { type, data } of tests) {
  if (type === "test:stderr") complaints[data.file] = (complaints[data.file] ?? "") + data.message;
  if (type !== "test:pass" && type !== "test:fail") continue;
  const file = basename(data.file ?? data.name);
  const [, list] = data.name.match(/^\[(P[\dP ]+)\] /) ?? [];
  const test = `${file}: ${data.name}`;
  if (type === "test:fail") {
    // The reason why a whole file failed is printed elsewhere.
    const why = (list === undefined && complaints[data.file ?? data.name]) || inspect(data.details.error.cause ?? data.details.error);
    errors.push(`${test}\n${why}`);
  }
  for (const row of list?.split(" ") ?? []) {
    const result = rows.get(row);
    if (data.skip !== undefined) result?.skipped.push(data.skip);
    else if (type === "test:fail") result?.failed.push(test);
    else result?.passed.push(test);
  }
}

const count = { pass: 0, FAIL: 0, skip: 0 };
for (const [row, { passed, failed, skipped }] of rows) {
  const among = files.filter((file) => named.get(file)?.has(row));
  if (among.length === 0) continue;
  // The file ended before its tests, so they have no results.
  const lost = passed.length + failed.length + skipped.length === 0;
  if (lost) failed.push(`${among.join(", ")}: did not run`);
  const outcome = failed.length ? "FAIL" : passed.length ? "pass" : "skip";
  const why = outcome === "skip" ? [...new Set(skipped)] : failed;
  count[outcome] += 1;
  console.log(`${row} ${outcome}${why.length ? ` (${why.join("; ")})` : ""}`);
}
for (const error of errors) console.log(`\n${error}`);
console.log(`\n${count.pass} rows passed, ${count.FAIL} failed, ${count.skip} skipped`);
for (const what of wrong) console.log(what);
process.exitCode = errors.length + count.FAIL + wrong.length ? 1 : 0;
