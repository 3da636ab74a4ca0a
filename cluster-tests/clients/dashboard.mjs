// Opens dashboards in Chromium.

import assert from "node:assert/strict";
import { after } from "node:test";
import { chromium } from "playwright-core";
import { browser as executablePath, browserFlags } from "./support.mjs";

let browser;
after(() => browser?.close());

/** A page whose scripts may neither fail nor violate the content security policy. */
export async function open(t, url, { token, ...options } = {}) {
  browser ??= await chromium.launch({ executablePath, args: browserFlags });
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options });
  context.setDefaultTimeout(40_000);
  const page = await context.newPage();
  const complaints = [];
  page.on("console", (message) => message.text().includes("Content Security Policy") && complaints.push(message.text()));
  page.on("pageerror", (error) => complaints.push(error.stack));
  t.after(async () => {
    await context.close();
    assert.deepEqual(complaints, []);
  });
  await page.goto(url);
  if (token) {
    await signIn(page, token);
    await reads(page, "#clock", "live from");
  }
  return page;
}

export async function signIn(page, token) {
  await page.locator("#token").fill(token);
  await page.keyboard.press("Enter");
}

/** Waits for a text. A failure shows what the page says instead. */
export async function reads(page, selector, hasText) {
  try {
    await page.locator(selector, { hasText }).first().waitFor();
  } catch {
    assert.fail(`${selector} does not say ${hasText}:\n${await page.locator("body").innerText()}`);
  }
}

/** Goes to another screen, and waits until it is drawn. */
export const visit = (page, hash) =>
  page.evaluate(async (hash) => {
    if (location.hash === hash) return;
    location.hash = hash;
    await new Promise((done) => addEventListener("hashchange", done, { once: true }));
  }, hash);
