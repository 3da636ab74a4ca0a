// Follows the pages for new users: their commands run in shells, and their examples with the real libraries.
// The pages start the servers, at the free addresses DUNLIN_URL and ADMIN_ADDRESS.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { chromium } from "playwright-core";
import { Inbox, browser as executablePath, browserFlags, documented, publisher, server, unless, withoutBrowser } from "./support.mjs";

const { DUNLIN, ADMIN_ADDRESS, PATH } = process.env;
const withoutBinary = !(DUNLIN && ADMIN_ADDRESS) && "DUNLIN and ADMIN_ADDRESS are not set";

/** The terminals of a reader, in an empty folder. */
function terminals(t) {
  const folder = mkdtempSync(join(tmpdir(), "dunlin-tutorial-"));
  symlinkSync(DUNLIN, join(folder, "dunlin"));
  const env = { PATH: `${folder}:${PATH}`, DUNLIN_URL: server.origin, DUNLIN_LISTEN: server.host, DUNLIN_ADMIN: ADMIN_ADDRESS, DUNLIN_ADMIN_URL: ADMIN_ADDRESS };
  const shells = new Map();
  const output = new Inbox();
  t.after(async () => {
    const closed = [...shells.values()].map((shell) => once(shell, "close"));
    for (const shell of shells.values()) process.kill(-shell.pid, "SIGKILL");
    await Promise.all(closed);
    rmSync(folder, { recursive: true });
  });
  const open = (name) => {
    const shell = spawn("sh", { cwd: folder, env, detached: true });
    shell.stdout.setEncoding("utf8").on("data", (text) => output.push({ name, text }));
    shell.stdin.write("exec 2>&1; trap : INT\n");
    return shells.set(name, shell).get(name);
  };
  const printed = (name) => output.items.map((item) => (item.name === name ? item.text : "")).join("");
  return {
    folder,
    /** Types a block into the terminal that its first line names. */
    type(block) {
      const [, name, interrupts] = block.match(/^# Terminal (\d)(, after Ctrl-C)?\n/);
      const shell = shells.get(name) ?? open(name);
      output.items = [];
      if (interrupts) process.kill(-shell.pid, "SIGINT");
      shell.stdin.write(block);
    },
    /** Waits until a terminal has printed these lines since the last command. `…` is any text. */
    async shows(text) {
      const lines = new RegExp(`^ *${text.trim().replace(/[^\w\s…]/g, "\\$&").replaceAll("…", ".*")}$`, "m");
      const isPrinted = () => [...shells.keys()].some((name) => lines.test(printed(name)));
      await output.when(text, isPrinted).catch(() => assert.fail(`expected ${text}but got ${[...shells.keys()].map(printed).join("\n")}`));
    },
  };
}

/** Publishes until the message is seen, because nothing shows when an example is subscribed. */
async function publishUntil(isSeen) {
  for (let tries = 0; !(await isSeen()); tries++) {
    assert.ok(tries < 600, "the message did not arrive");
    await publisher().trigger("news", "message", "hello");
    await pause(100);
  }
}

async function startDev(t) {
  const reader = terminals(t);
  reader.type("# Terminal 1\ndunlin dev\n");
  await reader.shows("Dunlin … is running.");
  return reader;
}

for (const page of ["getting-started", "concepts"]) {
  unless(withoutBinary)(`each command of ${page} prints what the page says`, async (t) => {
    const [commands, outputs, files] = ["sh", "text", "toml"].map((language) => documented(language, `../${page}`));
    assert.ok(commands.length > 1);
    assert.equal(outputs.length, commands.length);
    const reader = terminals(t);
    for (const file of files) writeFileSync(join(reader.folder, "dunlin.toml"), file);
    for (const [step, command] of commands.entries()) {
      reader.type(command);
      await reader.shows(outputs[step]);
    }
  });
}

unless(withoutBinary)("the example of each protocol prints a message", async (t) => {
  await startDev(t);
  const examples = documented("js", "README");
  assert.equal(examples.length, 3);
  // Browsers have these two; Node.js needs packages.
  const globals = 'import { EventSource } from "eventsource"; import WebSocket from "ws"; globalThis.WebSocket = WebSocket;\n';
  for (const example of examples) {
    const program = spawn("node", ["--input-type=module", "--eval", globals + example], { cwd: import.meta.dirname, stdio: ["ignore", "pipe", "inherit"] });
    t.after(() => program.kill());
    let printed = "";
    program.stdout.on("data", (text) => (printed += text));
    await publishUntil(() => printed.startsWith("hello\n"));
  }
});

unless(withoutBinary || withoutBrowser)("the web page shows a message", async (t) => {
  const file = join((await startDev(t)).folder, "news.html");
  const [example, ...more] = documented("html", "../getting-started");
  assert.deepEqual(more, []);
  writeFileSync(file, example);
  const chrome = await chromium.launch({ executablePath, args: browserFlags });
  t.after(() => chrome.close());
  const page = await chrome.newPage();
  // Serves the file that the URL of the page names, without the network.
  const [, path] = example.match(/src="https:\/\/cdn\.jsdelivr\.net\/npm\/pusher-js@8\/(.*?)"/);
  const library = readFileSync(new URL(`node_modules/pusher-js/${path}`, import.meta.url), "utf8");
  await page.route(/^https?:/, (route) => route.fulfill({ contentType: "text/javascript", body: library }));
  await page.goto(pathToFileURL(file).href);
  await publishUntil(() => page.getByText("hello").count());
});
