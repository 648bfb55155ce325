// Opens the status page against a mock node, for the states that real processes reach only at great cost.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { arc, eventually, hides, page, row, run, screenshot, shows } from "./driver.js";

const POLICY = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:";
const FILES = new Map([
  ["/", ["index.html", "text/html"]],
  ["/status.css", ["status.css", "text/css"]],
  ["/status.js", ["status.js", "text/javascript"]],
]);
const HOSTILE = `"><img src=x onerror=alert(1)></td><script>alert(2)</script>&amp;${"w".repeat(300)}`;
const SLOTS = 16384;

/** The body of status.json, or the HTTP status with which it fails. @type {object | number} */
let answer = 503;
const server = createServer((request, response) => {
  const [file, type] = FILES.get(request.url ?? "") ?? [];
  if (file) response.writeHead(200, { "content-type": type, "content-security-policy": POLICY }).end(readFileSync(`page/${file}`));
  else if (typeof answer === "number") response.writeHead(answer).end();
  else response.end(JSON.stringify(answer));
});
await once(server.listen(0, "127.0.0.1").unref(), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());

/** @param {number} n @param {number} size */
function member(n, size) {
  const load = { commands_per_second: 41_000 + 137 * n, records: 2_400_000 + 911 * n, dataset_bytes: (600 + n) * 2 ** 20 };
  const lag = { records_behind: 0, peers_to_compare: 0, hints: 0, slots_to_pull: 0, slots_to_hand_over: 0 };
  return {
    ...{ id: `n${n}`, address: `10.0.0.${n}:17001`, client: `10.0.0.${n}:7001`, state: "Active", seems: "alive", health: "ok" },
    ...{ clock_offset_us: ((n * 733) % 4000) - 2000, slots: Math.round((Math.min(3, size) * SLOTS) / size), share: 1 / size },
    vitals: { ...load, ...lag, max_memory: 2 ** 30 },
  };
}

/** Returns the status of a healthy cluster. @param {number} size @param {number} ranges */
function cluster(size, ranges) {
  const members = Array.from({ length: size }, (_, index) => member(index + 1, size));
  const owner = (/** @type {number} */ index) => `n${1 + ((index * 37 + Math.floor(index / size) ** 2) % size)}`;
  const ring = {
    ...{ cluster: "5f3a9c1e7b2d4086", node: "n1", epoch: 2 * size, replication: 3, size: SLOTS, change: null, blocked: null, members },
    ranges: Array.from({ length: ranges }, (_, index) => [Math.floor((index * SLOTS) / ranges), owner(index)]),
  };
  return { version: "0.1.0", uptime_seconds: 400_000, health: "ok", ready: true, not_ready: null, ring };
}

/** @param {object} status */
async function open(status) {
  answer = status;
  // A link with credentials must work too.
  await page.goto(`http://user:password@127.0.0.1:${port}/`);
  await shows("#about", /version 0.1.0 · up 4 days/);
}

/** Returns the members whose arcs cover a point of the ring. @param {number} turns @param {number} radius */
function ownersAt(turns, radius) {
  const point = { x: radius * Math.sin(2 * Math.PI * turns), y: -radius * Math.cos(2 * Math.PI * turns) };
  return page.evaluate(({ x, y }) => {
    const covering = [...document.querySelectorAll("path")].filter((path) => path.isPointInFill(new DOMPoint(x, y)));
    return covering.map((path) => path.dataset.member).join();
  }, point);
}

async function singleMemberOwnsTheFullCircle() {
  await open(cluster(1, 1));
  await shows(row("n1"), /n1 this node 10.0.0.1:7001 Active ok 100.0% 41,137 2,400,911 601 MiB \/ 1 GiB 0 0 −1.3 ms/);
  for (const turns of [0.01, 0.4, 0.99]) assert.equal(await ownersAt(turns, 80), "n1");
  assert.equal(await ownersAt(0.4, 30), "");
  await screenshot("mock-1");
}

async function downAndJoiningArcsDifferInShape() {
  const status = cluster(3, 3);
  Object.assign(status.ring, { ranges: [[0, "n1"], [4096, "n2"], [8192, "n3"]] });
  Object.assign(status.ring.members[1], { seems: "down", health: "unreachable", vitals: null, clock_offset_us: null });
  Object.assign(status.ring.members[2], { state: "Joining" });
  await open(status);
  const across = (/** @type {number} */ turns) => Promise.all([62, 80, 98].map((radius) => ownersAt(turns, radius)));
  assert.deepEqual(await across(0.24), ["", "n1", ""]);
  assert.deepEqual(await across(0.26), ["n2", "", ""]);
  assert.deepEqual(await across(0.51), ["", "n3", "n3"]);
  await shows(row("n2"), /Active down 33.3% – – – – – –/);
}

/** Returns a cluster of 100 members, five of which need attention. */
function troubledCluster() {
  const status = cluster(100, 3200);
  const { members } = status.ring;
  Object.assign(members[86], { seems: "down", health: "unreachable", vitals: null, clock_offset_us: null });
  Object.assign(members[41], { health: "clock_skew", clock_offset_us: 1_250_000 });
  Object.assign(members[99], { state: "Joining", health: "loading" });
  Object.assign(members[99].vitals, { slots_to_pull: 123, commands_per_second: 0 });
  Object.assign(members[16].vitals, { dataset_bytes: 0.95 * 2 ** 30, hints: 1820, records_behind: 5400, peers_to_compare: 2 });
  Object.assign(members[59], { seems: "suspect" });
  Object.assign(status.ring, { change: { slots_total: 492, slots_remaining: 123 } });
  return status;
}

async function hundredMembersListProblemsFirstInBothThemes() {
  await page.setViewportSize({ width: 1360, height: 800 });
  await open(troubledCluster());
  await shows("tbody .id", /^n87 n42 n100 n17 n60 n1 n2 .* n99$/);
  await shows("#change", /n100 joining 369 of 492 slots moved \(75%\)/);
  assert.equal(await page.getAttribute("progress", "value"), "0.75");
  await shows("#up", /99 of 100/);
  await shows(row("n17"), /973 MiB \/ 1 GiB ≥ 5,400 1,820/);
  await screenshot("mock-100-light");
  await page.emulateMedia({ colorScheme: "dark" });
  assert.equal(await page.evaluate(() => getComputedStyle(document.body).backgroundColor), "rgb(18, 22, 28)");
  await page.hover(row("n17"));
  await screenshot("mock-100-dark");
  await page.emulateMedia({ colorScheme: "light" });
}

async function highlightFollowsPointerAndFocusAcrossPolls() {
  const opacity = (/** @type {string} */ id) => page.locator(arc(id)).evaluate((path) => Number(getComputedStyle(path).opacity));
  // On a busy machine a poll can time out, and its notice then moves another row under the pointer.
  await eventually(async () => {
    await page.hover(row("n17"));
    assert.deepEqual([await opacity("n17"), await opacity("n2")], [1, 0.13]);
  });
  await page.mouse.move(0, 0);
  assert.equal(await opacity("n2"), 1);
  await page.focus(row("n1"));
  await page.keyboard.press("Tab");
  assert.deepEqual([await opacity("n17"), await opacity("n2")], [0.13, 1]);
  const status = cluster(99, 3200);
  Object.assign(status.ring.members[1], { health: "disk_stalled" });
  answer = status;
  await shows("tbody .id", /^n2 n1 n3 .* n99$/);
  assert.match((await page.textContent("#ring")) ?? "", /n2\s+Active, disk stalled/);
  assert.equal(await page.locator(arc("n100")).count(), 0);
}

async function hostileTextStaysTextAtEveryWidth() {
  const status = cluster(3, 48);
  Object.assign(status.ring.members[1], { address: HOSTILE, client: HOSTILE });
  Object.assign(status.ring, { blocked: { message: HOSTILE } });
  await open({ ...status, ready: false, not_ready: HOSTILE });
  for (const selector of [`${row("n2")} .address`, "#blocked", "#notice"]) assert.ok((await page.innerText(selector)).includes(HOSTILE), selector);
  assert.equal(await page.locator("img, body script").count(), 0);
  for (const width of [1360, 800, 360]) {
    await page.setViewportSize({ width, height: width < 400 ? 1500 : 900 });
    await screenshot(`mock-hostile-${width}`);
  }
}

async function zonesAndWeightsShowWhatIsSurvived() {
  const status = cluster(6, 96);
  const zones = ["eu-west-1a", "eu-west-1b", HOSTILE];
  status.ring.members.forEach((member, index) => Object.assign(member, { zone: zones[index % 3], weight: 1 + (index % 2) }));
  Object.assign(status.ring, { survives_zone_loss: true, zone_summary: "survives the loss of any one zone" });
  await page.setViewportSize({ width: 1360, height: 900 });
  await open(status);
  await shows(`${row("n2")} .placement`, /^zone eu-west-1b · weight 2$/);
  await shows("#zones", /^survived$/);
  await hides("#zone-risk");
  assert.equal(await page.locator("img, body script").count(), 0);
  Object.assign(status.ring, { survives_zone_loss: false, zone_summary: "may NOT survive the loss of a zone" });
  Object.assign(status.ring, { rebalancing: true, change: { slots_total: 9000, slots_remaining: 3000 } });
  await shows("#zone-risk", /The cluster may NOT survive the loss of a zone/);
  await shows("#change-title", /^Rebalance$/);
  await screenshot("mock-zones");
}

async function bannersComeAndGo() {
  await open({ ...cluster(1, 1), health: "loading", ready: false, not_ready: "replaying the journal", ring: null });
  await shows("#notice", /not in a ring yet.*replaying the journal/);
  await hides("main");
  answer = 403;
  await shows("#offline", /HTTP 403. Log in as a user with \+info and \+ring/);
  answer = cluster(3, 48);
  await shows("#up", /3 of 3/);
  await shows(".banner", /^$/);
}

await run(async () => {
  await singleMemberOwnsTheFullCircle();
  await downAndJoiningArcsDifferInShape();
  await hundredMembersListProblemsFirstInBothThemes();
  await highlightFollowsPointerAndFocusAcrossPolls();
  await hostileTextStaysTextAtEveryWidth();
  await zonesAndWeightsShowWhatIsSurvived();
  await bannersComeAndGo();
});
