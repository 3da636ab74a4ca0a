// Tests docs/examples/answer in a browser. SCREENSHOTS is a folder for a picture of it.

import assert from "node:assert/strict";
import { once } from "node:events";
import { cp, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { createInterface } from "node:readline";
import { after, before } from "node:test";
import { Worker } from "node:worker_threads";
import { chromium } from "playwright-core";
import { generate } from "../../../docs/examples/answer/model.mjs";
import { kill, withoutKiller } from "../killer.mjs";
import { browser as executablePath, browserFlags, server, unless, within, withoutBrowser } from "../support.mjs";
import { eventually } from "../wait.mjs";
import { clear, range } from "./support.mjs";

const test = unless(withoutBrowser);
const WAIT_TIMEOUT = { ms: 90_000, intervalMs: 200 };
const QUESTION = "How do <b>these words</b> reach me?";
/** A model that yields the words of the test, so that the answer cannot end before a step. */
const DICTATED = `
  import { on } from "node:events";
  import { parentPort } from "node:worker_threads";
  export async function* generate() {
    for await (const [words] of on(parentPort, "message")) yield* words;
  }`;

let browser;
if (!withoutBrowser) before(async () => (browser = await chromium.launch({ executablePath, args: browserFlags })));
after(() => browser?.close());

/** Starts a copy of the example, and asks a question. */
async function ask(t, model) {
  const copy = await mkdtemp(join(tmpdir(), "answer-"));
  const filter = (path) => basename(path) !== "chat";
  await cp(new URL("../../../docs/examples", import.meta.url), copy, { recursive: true, filter });
  if (model) await writeFile(join(copy, "answer/model.mjs"), model);
  const env = { ...process.env, DUNLIN_URL: server.href, PORT: "0" };
  const worker = new Worker(join(copy, "answer/server.mjs"), { env, stdout: true });
  const [line] = await within("the backend", once(createInterface(worker.stdout), "line"));
  const [page, errors] = [await browser.newPage({ viewport: { width: 900, height: 680 } }), []];
  page.setDefaultTimeout(WAIT_TIMEOUT.ms);
  page.on("pageerror", (error) => errors.push(error));
  t.after(async () => {
    await Promise.all([page.close(), worker.terminate(), rm(copy, { recursive: true })]);
    assert.deepEqual(errors, []);
  });
  await page.goto(line.match(/http:\S+/)[0]);
  await page.fill("#question", QUESTION);
  await page.click("button");
  await page.waitForURL(/answer=/);
  const id = new URL(page.url()).searchParams.get("answer");

  let text = "";
  return {
    page,
    channel: `private-answer-${id}`,
    dictate(first, last) {
      const words = range(first, last).map((number) => `word${number}${number % 20 ? " " : "\n\n"}`);
      text += words.join("");
      worker.postMessage(words);
    },
    async isStored() {
      const stored = async () => (await (await fetch(new URL(`answers/${id}`, page.url()))).json()).text;
      await eventually("the stored text", async () => (await stored()) === text, WAIT_TIMEOUT);
    },
    async isShown() {
      await eventually("the last word", async () => (await page.textContent("#answer")).endsWith(text.slice(-9)), WAIT_TIMEOUT);
      assert.equal(await page.textContent("#answer"), text);
    },
  };
}

/** Reloads the page, and runs `meanwhile` after it has loaded the text and before it subscribes. */
async function reload(page, meanwhile) {
  let hold;
  const held = new Promise((resolve) => (hold = resolve));
  await page.route("**/token", hold, { times: 1 });
  await page.reload();
  const request = await within("the request for a token", held, WAIT_TIMEOUT.ms);
  await meanwhile();
  await request.continue();
}

test("the page shows the whole answer as text, and explains what the backend refuses", async (t) => {
  const { page } = await ask(t);
  let expected = "";
  for await (const word of generate(QUESTION)) expected += word;
  await page.waitForSelector("[data-state=done]");
  assert.deepEqual([await page.textContent("#asked"), await page.textContent("#answer")], [QUESTION, expected]);
  if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, "answer.png") });

  await page.fill("#question", " ");
  await page.click("button");
  await page.getByText("a question has 1 to 2000 bytes").waitFor();
  await page.goto(`${page.url()}0`);
  await page.getByText("there is no such answer").waitFor();
});

test("an answer that is longer than the history continues after a reload, and after a gap", async (t) => {
  const { page, channel, dictate, isStored, isShown } = await ask(t, DICTATED);
  dictate(1, 270);
  await isShown();
  await reload(page, async () => {
    dictate(271, 280);
    await isStored();
  });
  dictate(281, 290);
  await isShown();
  await reload(page, async () => {
    dictate(291, 300);
    await isStored();
    await clear(channel);
  });
  await isShown();
  dictate(301, 310);
  await isShown();
});

test("an answer continues after the death of a node, without loading the text again", { skip: withoutKiller }, async (t) => {
  const { page, channel, dictate, isShown } = await ask(t, DICTATED);
  dictate(1, 10);
  await isShown();
  await page.route("**/answers/*", (request) => request.abort());
  dictate(11, 150);
  await kill(`owner/${channel}`);
  dictate(151, 200);
  await isShown();
});
