// Opens the pages that main.rs wrote, and uses them as a reader would. Arguments: the browser's path, the hostile key.

import assert from "node:assert/strict";
import { pathToFileURL } from "node:url";
import { chromium } from "playwright-core";

const [executablePath, hostile] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath });
const page = await browser.newPage({ viewport: { width: 1400, height: 900 } });
page.setDefaultTimeout(120000);

/** @type {string[]} */
const problems = [];
page.on("pageerror", (error) => problems.push(error.stack ?? error.message));
page.on("console", (message) => problems.push(`console: ${message.text()}`));
page.on("request", (request) => request.isNavigationRequest() || problems.push(`request: ${request.url()}`));
page.on("dialog", (dialog) => {
  problems.push("a script opened a dialog");
  dialog.dismiss();
});

const open = (/** @type {string} */ name) => page.goto(pathToFileURL(`${name}.html`).href);
const text = (/** @type {string} */ selector) => page.innerText(selector);
const rows = async () => (await page.locator(".row span").allTextContents()).join("\n");
const contentHeight = () => page.locator("#content").evaluate((element) => element.clientHeight);

/** Counts the canvas pixels that have the color of the violation. */
function markedPixels() {
  return page.evaluate(() => {
    const canvas = /** @type {HTMLCanvasElement} */ (document.querySelector("canvas"));
    const wanted = parseInt(getComputedStyle(canvas).getPropertyValue("--marked").slice(1), 16);
    const data = canvas.getContext("2d")?.getImageData(0, 0, canvas.width, canvas.height).data ?? [];
    let count = 0;
    for (let at = 0; at < data.length; at += 4) count += Number((data[at] << 16) + (data[at + 1] << 8) + data[at + 2] === wanted);
    return count;
  });
}

async function violationIsExplainedAndDrawn() {
  await open("small");
  assert.match(await text("h1"), /FAILED Durability op 2 did not find what op 1 wrote/);
  assert.match(await text("#evidence"), /op 1 .*Put\("a", 7\)[^]*op 2 .*ok None[^]*crash of all/);
  assert.match(await rows(), /appends #2[^]*DROPPED[^]*DUPLICATE[^]*n1 stops; 1 journal entry[^]*FAILED/);
  assert.ok((await markedPixels()) > 500);
  await page.click("#show-story");
  assert.match(await text("#story"), /FAILED Durability/);
}

async function zoomAndAxisChangeTheScale() {
  await open("small");
  const before = await contentHeight();
  await page.click("#zoom-in");
  await page.click("#zoom-in");
  assert.ok((await contentHeight()) > 1.5 * before);
  await page.click("#focus");
  assert.equal(await contentHeight(), before);
  const legible = await page.locator(".row").count();
  await page.selectOption("#axis", "time");
  assert.ok((await page.locator(".row").count()) < legible, "to scale, events a millisecond apart share a line");
}

async function filtersHideAndRestoreRows() {
  await open("small");
  assert.doesNotMatch(await rows(), /op 0/);
  await page.selectOption("#key", "b");
  await page.click("#fit");
  assert.match(await rows(), /op 0/);
  assert.doesNotMatch(await rows(), /op 1 {2}/);
  await open("small");
  assert.match(await rows(), /Gossip/);
  await page.selectOption("#show", "none");
  assert.doesNotMatch(await rows(), /Gossip|Forward/);
  await page.click("#lanes button:has-text('n2')");
  assert.match(await rows(), /n2 stops/);
  assert.doesNotMatch(await rows(), /n3 stop/);
  await page.fill("#nodes", "");
  await page.fill("#text", "APPENDS");
  assert.match(await rows(), /appends #2[^]*n2, n3 stop/);
  assert.doesNotMatch(await rows(), /returns/);
}

async function clicksShowDetails() {
  await open("small");
  await page.click(".row span:has-text('appends #2')");
  assert.match(await text("#details"), /appends #2[^]*crashes before the fsync/);
  await page.keyboard.press("Escape");
  assert.ok(await page.isHidden("#details"));
  const lane = await page.locator("#lanes button:has-text('c1')").boundingBox();
  const row = await page.locator(".row:has-text('op 2  c1')").boundingBox();
  assert.ok(lane && row);
  await page.mouse.click(lane.x + 14, row.y + 20);
  assert.match(await text("#details"), /c1 → n3[^]*returns ok None/);
}

async function hostileTextStaysText() {
  await open("hostile");
  await page.click("#evidence button");
  for (const selector of ["h1", "#evidence", "#details", "#key"]) assert.ok((await text(selector)).includes(hostile), selector);
  assert.ok((await rows()).includes(hostile));
  assert.equal(await page.locator("img").count(), 0);
}

async function hundredNodesFitAndTheLimitIsStated() {
  await open("large");
  assert.match(await text("#notice"), /shows 20000 items and omits \d+/);
  assert.equal(await page.locator("#lanes b:has-text('n')").count(), 100);
  assert.match(await rows(), /FAILED/);
  await page.selectOption("#show", "all");
  await page.click("#fit");
  assert.ok((await page.locator(".row").count()) < 100, "only the rows in view exist");
  await page.fill("#nodes", "n77");
  assert.deepEqual(await page.locator("#lanes b").allTextContents(), ["n1", "n77"]);
}

async function namesLabelLanesAndFilterThem() {
  await open("roles");
  assert.deepEqual(await page.locator("#lanes b").allTextContents(), ["c1", "bucket", "broker1", "broker2", "client1"]);
  assert.match(await rows(), /script: pauses broker1[^]*admin: broker2 is removed[^]*broker1, broker2 stop/);
  await page.click(".row span:has-text('client1 → bucket')");
  for (const selector of ["#summary", "#diagram"]) assert.doesNotMatch(await text(selector), /(?<!")\bn\d/);

  await page.click("#lanes button:has-text('client1')");
  assert.equal(await page.inputValue("#nodes"), "client1");
  assert.match(await rows(), /op 0 {2}client1: Put/);
  assert.doesNotMatch(await rows(), /op 1/);
}

/** Returns each arrow of the ring as the boxes that lie behind and ahead of it on the screen, with its label. */
function drawnEdges() {
  return page.locator(".ring .edge").evaluateAll((edges) => edges.map((edge) => {
    const { x, y, width, height } = edge.getBoundingClientRect();
    const sign = (/** @type {string} */ plus, /** @type {string} */ minus) => Number(edge.matches(plus)) - Number(edge.matches(minus));
    const boxAt = (/** @type {number} */ side) => {
      const left = x + width / 2 + side * sign(".right", ".left") * (width / 2 + 5);
      const top = y + height / 2 + side * sign(".down", ".up") * (height / 2 + 5);
      return document.elementFromPoint(left, top)?.closest(".vertex")?.querySelector("b")?.textContent;
    };
    return `${boxAt(-1)} ${edge.textContent} ${boxAt(1)}`;
  }));
}

async function cycleIsDrawnAndLinksToItsOperations() {
  const kinds = ["ww", "rw", "realtime", "wr"];
  for (const size of [2, 7, 12, 3]) {
    await open(`cycle-${size}`);
    const expected = Array.from({ length: size }, (_, at) => `op ${at} ${kinds[at % 4]} op ${(at + 1) % size}`);
    assert.deepEqual(await drawnEdges(), expected);
  }
  assert.ok((await text("#cycle")).includes(hostile));
  assert.equal(await page.locator("img").count(), 0);
  assert.equal(await text("#explanation"), "op 0 precedes op 1, on broker1\nand so on");

  await page.click(".vertex:has-text('op 1')");
  assert.match(await text("#details"), /op 1 {2}client1: Put/);

  await open("cycle-130");
  assert.equal(await page.locator(".chain .edge").count(), 100);
  assert.match(await text("figcaption"), /100 of 130 edges/);
}

async function otherRunsAndTheDarkThemeRender() {
  await open("passing");
  assert.match(await text("h1"), /All properties held/);
  assert.equal(await markedPixels(), 0);
  await open("empty");
  assert.match(await text("#notice"), /keep_text/);
  await page.emulateMedia({ colorScheme: "dark" });
  await open("small");
  assert.equal(await page.evaluate(() => getComputedStyle(document.body).backgroundColor), "rgb(18, 22, 28)");
  assert.ok((await markedPixels()) > 500);
}

try {
  await violationIsExplainedAndDrawn();
  await zoomAndAxisChangeTheScale();
  await filtersHideAndRestoreRows();
  await clicksShowDetails();
  await hostileTextStaysText();
  await hundredNodesFitAndTheLimitIsStated();
  await namesLabelLanesAndFilterThem();
  await cycleIsDrawnAndLinksToItsOperations();
  await otherRunsAndTheDarkThemeRender();
} finally {
  await browser.close();
  assert.deepEqual(problems, []);
}
