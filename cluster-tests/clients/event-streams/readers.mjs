// Runs the recipes of docs/protocol/sse.md with the real libraries. Only the URL of the stream is changed.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";
import { browser as executablePath, browserFlags } from "../support.mjs";

const here = (path) => fileURLToPath(new URL(path, import.meta.url));
const read = (path) => readFileSync(here(path), "utf8");
const installed = (path) => read(`../node_modules/${path}`);

/** The first block of code under a heading of the page, for a stream at this URL. */
function recipe(heading, url) {
  const section = read("../../../docs/protocol/sse.md").split(/^#+ /m).find((text) => text.startsWith(`${heading}\n`));
  const [, code] = /^```\w+\n(.*?)^```$/ms.exec(section);
  const documented = "http://127.0.0.1:6001/app/app-key/sse?channel=room";
  assert.ok(code.includes(documented), heading);
  return code.replace(documented, url);
}

const IMPORTS = { "@microsoft/fetch-event-source": "/fetch-event-source/index", "event-source-polyfill": "/polyfill.js" };
const inModule = (code) => `<script type="importmap">${JSON.stringify({ imports: IMPORTS })}</script><script type="module">${code}</script>`;
const node = (imports) => (url) => [process.execPath, "--input-type=module", "-e", recipe("eventsource", url).replace('{ EventSource } from "eventsource"', imports)];
const python = (heading) => (url) => ["python3", "-u", "-X", "utf8", "-c", recipe(heading, url)];

/** Each has a `page` for Chromium, or a `command`. A browser opens only six connections to a server. */
export const LIBRARIES = [
  { name: "EventSource", page: (url) => recipe("Server-sent events", url) },
  { name: "fetch-event-source", page: (url) => inModule(recipe("fetch-event-source", url)) },
  { name: "event-source-polyfill", page: (url) => inModule(recipe("event-source-polyfill", url)) },
  { name: "event-source-polyfill with a start in its URL", page: (url, start) => inModule(recipe("event-source-polyfill", `${url}&last_event_id=${start}`)) },
  { name: "htmx 2", page: (url) => recipe("htmx 2", url).replace("/htmx.js", "/htmx2.js") },
  { name: "htmx 4", page: (url) => recipe("htmx 4", url) },
  { name: "eventsource 2", command: node('EventSource from "eventsource2"') },
  { name: "eventsource 3", command: node('{ EventSource } from "eventsource3"') },
  { name: "eventsource 4", command: node('{ EventSource } from "eventsource"') },
  { name: "eventsource 5", command: node('{ EventSource } from "eventsource5"') },
  { name: "httpx-sse", command: python("httpx-sse") },
  { name: "sseclient-py", command: python("sseclient-py") },
  { name: "requests", command: python("requests") },
  { name: "curl", command: (url) => ["bash", "-c", recipe("curl", url)], printsFields: true },
];

/** The files that the pages load. The wrapper does what a bundler does for a CommonJS module. */
const FILES = {
  "/htmx.js": () => installed("htmx4/dist/htmx.js"),
  "/hx-sse.js": () => installed("htmx4/dist/ext/hx-sse.js"),
  "/htmx2.js": () => installed("htmx.org/dist/htmx.js"),
  "/sse.js": () => installed("htmx-ext-sse/sse.js"),
  "/sse-resume.js": () => read("../../../docs/examples/sse-resume.js"),
  "/polyfill.js": () => `const exports = {}, module = { exports };\n${installed("event-source-polyfill/src/eventsource.js")}\nexport const { EventSourcePolyfill } = exports;`,
  ...Object.fromEntries(["index", "fetch", "parse"].map((name) => [`/fetch-event-source/${name}`, () => installed(`@microsoft/fetch-event-source/lib/esm/${name}.js`)])),
};

/** Reports what a page prints, and what it adds to its list. */
const watching = (number) => `<!doctype html><meta charset="utf-8"><script>
  console.log = (text) => top.report(${number}, text);
  const added = (changes) => changes.filter(({ target }) => target.id === "news").flatMap(({ addedNodes }) => [...addedNodes]);
  new MutationObserver((changes) => added(changes).forEach((node) => console.log(node.textContent))).observe(document, { childList: true, subtree: true });
</script><body>`;

/** Opens the pages of these readers in one tab. */
async function openPages(t, readers, start) {
  const pages = Object.fromEntries(readers.map(({ number, library, url, channels }) => [`/${number}`, watching(number) + library.page(url, channels === 2 ? `${start},-` : start)]));
  pages["/"] = readers.map(({ number }) => `<iframe src="/${number}"></iframe>`).join("");
  pages["/news"] = "gap";
  const site = http.createServer(({ url }, response) => response.setHeader("content-type", url in pages ? "text/html" : "text/javascript").end(pages[url] ?? FILES[url]?.()));
  await once(site.listen(0, "127.0.0.1"), "listening");
  t.after(() => site.close().closeAllConnections());
  const browser = await chromium.launch({ executablePath, args: browserFlags });
  t.after(() => browser.close());
  const tab = await browser.newPage();
  await tab.exposeFunction("report", (number, text) => void readers.find((reader) => reader.number === number).received.push(text));
  await tab.goto(`http://127.0.0.1:${site.address().port}/`, { waitUntil: "commit" });
}

function run(t, reader) {
  const [program, ...options] = reader.library.command(reader.url);
  const env = { PATH: process.env.PATH, PYTHONPATH: here("../../../target/tools/sse-python") };
  // In a group of its own, so that curl ends with its shell.
  const child = spawn(program, options, { cwd: here(".."), env, detached: true, stdio: ["ignore", "pipe", "pipe"] });
  t.after(() => child.exitCode === null && process.kill(-child.pid, "SIGKILL"));
  child.stderr.on("data", (data) => (reader.errors += data));
  let event;
  createInterface(child.stdout).on("line", (line) => {
    if (!reader.library.printsFields) reader.received.push(line);
    else if (line === "" || line.startsWith("event: ")) event = line.slice("event: ".length);
    else if (line.startsWith("data: ") && event !== "dunlin:position") reader.received.push(event || line.slice("data: ".length));
  });
}

/** Starts each library for each route, which is a name and the URL of a stream. `start` is a position in `room`. */
export async function startReaders(t, routes, start) {
  const readers = Object.entries(routes)
    .flatMap(([route, url]) => LIBRARIES.map((library) => ({ name: `${library.name}, ${route}`, library, url, channels: new URL(url).searchParams.getAll("channel").length })))
    .map((reader, number) => ({ ...reader, number, url: `${reader.url}&reader=${number}`, received: [], errors: "" }));
  for (const reader of readers.filter(({ library }) => library.command)) run(t, reader);
  await openPages(t, readers.filter(({ library }) => library.page), start);
  return readers;
}
