// The folder, the terminals and the browser of a reader of the guides.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isDeepStrictEqual, promisify } from "node:util";
import { chromium } from "playwright-core";
import { freePort } from "../port.mjs";
import { browser as executablePath, browserFlags, server, withoutBrowser } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { blocks } from "./code.mjs";

const MODULES = join(import.meta.dirname, "../node_modules");
const PYTHON = join(import.meta.dirname, "../../../target/tools/guides-python");
/** centrifuge-js pauses for up to 20 s between attempts. */
const WAIT = { ms: 40_000 };

const { DUNLIN, ADMIN_ADDRESS } = process.env;
export const withoutOwnServer = withoutBrowser || (!(DUNLIN && ADMIN_ADDRESS) && "DUNLIN and ADMIN_ADDRESS are not set");

export async function reader(t, variables) {
  const folder = mkdtempSync(join(tmpdir(), "dunlin-guides-"));
  mkdirSync(join(folder, "public"));
  symlinkSync(MODULES, join(folder, "node_modules"));
  symlinkSync(DUNLIN, join(folder, "dunlin"));
  const env = { PATH: `${folder}:${PYTHON}/bin:${process.env.PATH}`, PYTHONPATH: PYTHON, ...variables };
  const browser = await chromium.launch({ executablePath, args: browserFlags });
  const running = new Map();
  const errors = [];
  const stop = (name, signal = "SIGTERM") => running.get(name)?.(signal);
  t.after(async () => {
    await Promise.all([browser.close(), ...[...running.keys()].map((name) => stop(name, "SIGKILL"))]);
    rmSync(folder, { recursive: true });
    assert.deepEqual(errors, []);
  });

  /** Starts or restarts a server, and waits until it answers at `url`. */
  async function start(name, line, url, more) {
    await stop(name);
    const child = spawn("sh", ["-c", `exec ${line} 2>&1`], { cwd: folder, env: { ...env, ...more } });
    const ended = once(child, "exit");
    let log = "";
    child.stdout.on("data", (text) => (log += text));
    running.set(name, (signal) => (child.kill(signal), ended));
    await eventually(() => `${line}\n${log}`, () => fetch(url).then(({ ok }) => ok, () => false), WAIT);
  }

  return {
    env,
    folder,
    start,
    stop,
    run: async (script) => (await promisify(execFile)("sh", ["-ec", script], { cwd: folder, env, timeout: 60_000 })).stdout,
    write: (files) => Object.entries(files).forEach(([name, text]) => writeFileSync(join(folder, name), text)),

    /** Starts a backend with the guide's command, and returns its address. */
    async backend(program, more) {
      const PORT = more?.PORT ?? String(await freePort());
      const line = blocks("login", "sh").join("").split("\n").find((line) => line.startsWith(`${program} `));
      await start(program, line.replace("8080", PORT), `http://127.0.0.1:${PORT}`, { PORT, ...more });
      return `http://127.0.0.1:${PORT}`;
    },

    /** Logs in, in a window with its own cookies. */
    async logIn(site, name, state) {
      const page = await browser.newPage();
      page.on("pageerror", (error) => errors.push(`${name}: ${error.stack}`));
      // Serves the file that the import map names, without the network.
      await page.route(/^https:/, (route) => {
        const body = readFileSync(join(MODULES, "centrifuge", route.request().url().split("/centrifuge@5/")[1]));
        return route.fulfill({ body, contentType: "text/javascript", headers: { "access-control-allow-origin": "*" } });
      });
      await page.goto(site);
      await logInAt(page, name, state);
      return page;
    },

    closeWindows: () => Promise.all(browser.contexts().map((context) => context.close())),
  };
}

/** A reader who has started Dunlin, at the free addresses DUNLIN_URL and ADMIN_ADDRESS. */
export async function begin(t) {
  const me = await reader(t, { DUNLIN_URL: server.origin, DUNLIN_LISTEN: server.host, DUNLIN_ADMIN: ADMIN_ADDRESS, DUNLIN_ADMIN_URL: ADMIN_ADDRESS });
  const [init, serve] = blocks("login", "sh")[0].split("\n");
  me.env.DUNLIN_APP = (await me.run(init)).match(/^export DUNLIN_APP=(.*)\n$/)[1];
  const restart = () => me.start("dunlin", serve, `http://${ADMIN_ADDRESS}/readyz`);
  await restart();
  return { ...me, restart };
}

/** Logs in on a page that is open. */
export async function logInAt(page, name, state = `Connected as ${name}`) {
  await page.fill("#login input", name);
  await page.click("#login button");
  await shows(page, "#state", state);
}

/** Waits until the elements of a selector have exactly these texts. */
export async function shows(page, selector, ...texts) {
  let shown;
  const look = async () => isDeepStrictEqual((shown = await page.locator(selector).allTextContents()), texts);
  await eventually(() => `${JSON.stringify(texts)} in ${selector}, which has ${JSON.stringify(shown)}`, look, WAIT);
}

/** Sends a form, and waits until the backend has accepted it. */
export async function submit(page, form, text) {
  await page.fill(`#${form} input`, text);
  await page.click(`#${form} button`);
  await eventually(`the answer to ${form} ${text}`, async () => (await page.inputValue(`#${form} input`)) === "", WAIT);
}
