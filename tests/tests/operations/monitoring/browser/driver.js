// A headless Chromium with one page, and assertions that wait for the page's next polls. The scripts that import it
// take the browser's path as their first argument.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

const TIMEOUT_MS = 60_000;

const browser = await chromium.launch({ executablePath: process.argv[2] });
export const page = await browser.newPage({ viewport: { width: 1360, height: 640 } });
page.setDefaultTimeout(TIMEOUT_MS);

/** @type {string[]} */
const problems = [];
page.on("pageerror", (error) => problems.push(error.stack ?? error.message));
// The console reports violations of the content security policy. Polls of a dead node are expected to fail.
page.on("console", (message) => message.location().url.endsWith("/status.json") || problems.push(message.text()));
page.on("request", (request) => {
  const isOwn = request.isNavigationRequest() || new URL(request.url()).origin === new URL(page.url()).origin;
  if (!isOwn) problems.push(`request: ${request.url()}`);
});

export const row = (/** @type {string} */ id) => `tr[data-member="${id}"]`;
export const arc = (/** @type {string} */ id) => `path[data-member="${id}"]`;

/** Waits until the text of the visible matches of a selector fits a pattern. @param {string} selector @param {RegExp} pattern */
export async function shows(selector, pattern) {
  const read = async () => (await page.locator(selector).filter({ visible: true }).allInnerTexts()).join(" ").replace(/\s+/g, " ");
  const deadline = Date.now() + TIMEOUT_MS;
  let text = await read();
  while (!pattern.test(text) && Date.now() < deadline) text = await sleep(50).then(read);
  assert.match(text, pattern, `${selector} shows "${text}", not ${pattern}`);
}

/** Repeats a check until it passes, or throws its last error. @param {() => Promise<void>} check */
export async function eventually(check) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() >= deadline) throw error;
      await sleep(50);
    }
  }
}

/** @param {string} selector */
export function hides(selector) {
  return page.locator(selector).waitFor({ state: "hidden" });
}

/** Saves the window in `screenshots/`, and checks that the page needs no horizontal scrolling. @param {string} name */
export async function screenshot(name) {
  await page.screenshot({ path: `screenshots/${name}.png` });
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
}

/** Runs checks, closes the browser, and fails if the page misbehaved meanwhile. @param {() => Promise<void>} checks */
export async function run(checks) {
  try {
    await checks();
  } catch (error) {
    console.error(problems, await page.innerText("body"));
    throw error;
  } finally {
    await browser.close();
  }
  assert.deepEqual(problems, []);
}
