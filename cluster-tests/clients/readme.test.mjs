// Runs the examples of README.md unchanged, with the real libraries.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { delimiter, dirname, join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { chromium } from "playwright-core";
import { Inbox, browser as executablePath, browserFlags, documented, publisher, server, unless, within, withoutBrowser } from "./support.mjs";

const CHANNEL = "logs";
const page = (language) => documented(language, "../../README");

/** Runs a program until the test ends. `lines` receives its output. */
function run(t, command, args, input) {
  const env = { ...process.env, DUNLIN_URL: server.origin };
  if (process.env.DUNLIN) env.PATH = dirname(process.env.DUNLIN) + delimiter + env.PATH;
  const program = spawn(command, args, { cwd: import.meta.dirname, env, stdio: ["pipe", "pipe", "pipe"] });
  t.after(() => program.kill());
  const lines = new Inbox();
  for (const stream of [program.stdout, program.stderr]) {
    stream.setEncoding("utf8").on("data", (text) => text.split("\n").filter(Boolean).forEach((line) => lines.push(line)));
  }
  program.stdin.end(input);
  return { program, lines };
}

/** Publishes again and again until the event arrives, because nothing shows when the example is subscribed. */
async function until(seen, name, data) {
  let isSeen = false;
  const waiting = seen.finally(() => (isSeen = true));
  const publishing = (async () => {
    while (!isSeen) {
      await publisher().trigger(CHANNEL, name, data);
      await Promise.race([waiting.catch(() => {}), new Promise((resolve) => setTimeout(resolve, 100))]);
    }
  })();
  await waiting;
  await publishing;
}

test("the pusher-js module prints events", async (t) => {
  const [example] = page("js");
  assert.match(example, /from "pusher-js"/);
  const { lines } = run(t, "node", ["--input-type=module"], example);
  await until(lines.first("the message", (line) => line === "by module"), "message", "by module");
});

test("the event stream has events with any name", async (t) => {
  const [, example, ...more] = page("js");
  assert.deepEqual(more, []);
  // Browsers have EventSource; Node.js needs the package.
  const builtIn = 'import { EventSource } from "eventsource"; globalThis.EventSource = EventSource;\n';
  const { lines } = run(t, "node", ["--input-type=module"], builtIn + example);
  const seen = lines.first("the event", (line) => line.includes("event: 'news'") && line.includes("data: 'by stream'"));
  await until(seen, "news", "by stream");
});

unless(withoutBrowser)("the page shows events", async (t) => {
  const [example, ...more] = page("html");
  assert.deepEqual(more, []);
  const folder = await mkdtemp(join(tmpdir(), "dunlin-readme-"));
  t.after(() => rm(folder, { recursive: true }));
  const file = join(folder, "page.html");
  await writeFile(file, example);
  const chrome = await chromium.launch({ executablePath, args: browserFlags });
  t.after(() => chrome.close());
  const opened = await chrome.newPage();
  // Serves the file that the URL of the page names, without the network.
  const [, path] = example.match(/src="https:\/\/cdn\.jsdelivr\.net\/npm\/pusher-js@8\/(.*?)"/);
  const library = await readFile(new URL(`node_modules/pusher-js/${path}`, import.meta.url), "utf8");
  await opened.route(/^https?:/, (route) => route.fulfill({ contentType: "text/javascript", body: library }));
  await opened.goto(pathToFileURL(file).href);
  await until(opened.getByText("by page").first().waitFor(), "message", "by page");
});

unless(!process.env.DUNLIN && "DUNLIN is not set to the path of the binary")("`sub` prints what is piped into `pub`", async (t) => {
  const commands = page("sh").map((block) => block.trim());
  const [sub] = commands.filter((command) => command.startsWith("dunlin sub"));
  const [pub] = commands.filter((command) => command.includes("dunlin pub"));
  const { lines } = run(t, "sh", ["-c", `exec ${sub}`]);
  await lines.first("the subscription", (line) => line.includes("subscribed at"));
  const { program } = run(t, "sh", ["-c", pub]);
  const status = await within("pub", new Promise((resolve) => program.on("exit", resolve)));
  assert.equal(status, 0);
  await lines.first("the line", (line) => line === "hello");
});
