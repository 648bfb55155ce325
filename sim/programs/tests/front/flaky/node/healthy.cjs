// The tests of the sample suite that never fail. A dozen of them use threads, processes, timers, clocks or randomness.
"use strict";

const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const crypto = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs/promises");
const { tmpdir } = require("node:os");
const { join } = require("node:path");
const { describe, it } = require("node:test");
const { setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");
const { Worker } = require("node:worker_threads");
const zlib = require("node:zlib");

const shop = require("./shop.cjs");

for (let cents = 1; cents <= 18; cents++) {
  describe(`an item of ${cents} cents`, () => {
    for (let count = 1; count <= 10; count++) {
      it(`is added ${count} times`, () => assert.equal(shop.total(cents, count), cents * count));
    }
  });
}

describe("threads and processes", () => {
  it("receives a worker's message", async () => {
    const worker = new Worker("require('node:worker_threads').parentPort.postMessage(6 * 7)", { eval: true });
    const [[answer]] = await Promise.all([once(worker, "message"), once(worker, "exit")]);
    assert.equal(answer, 42);
  });

  it("reads a child's output", async () => {
    const { stdout } = await promisify(execFile)("echo", ["paid"]);
    assert.equal(stdout, "paid\n");
  });

  it("writes files side by side", async () => {
    const directory = await fs.mkdtemp(join(tmpdir(), "shop-"));
    await Promise.all(["a", "b", "c"].map((name) => shop.saveReceipt(join(directory, name), name)));
    assert.deepEqual((await fs.readdir(directory)).sort(), ["a", "b", "c"]);
  });

  it("compresses in the background", async () => {
    const packed = await promisify(zlib.gzip)("receipt");
    assert.equal(zlib.gunzipSync(packed).toString(), "receipt");
  });
});

describe("timers", () => {
  it("fires equal timers in order", async () => {
    const fired = [];
    await Promise.all([1, 2].map((number) => sleep(10).then(() => fired.push(number))));
    assert.deepEqual(fired, [1, 2]);
  });

  it("polls until the work is done", async () => {
    let isDone = false;
    setTimeout(() => (isDone = true), 30);
    while (!isDone) {
      await sleep(5);
    }
  });

  it("cancels a timer", async () => {
    const controller = new AbortController();
    const sleeping = sleep(60000, undefined, { signal: controller.signal });
    controller.abort();
    await assert.rejects(sleeping, { name: "AbortError" });
  });
});

describe("clocks", () => {
  it("never goes back", async () => {
    const start = performance.now();
    await sleep(5);
    assert.ok(performance.now() >= start);
  });

  it("parses its own date", () => {
    const now = new Date();
    assert.equal(Date.parse(now.toISOString()), now.getTime());
  });

  it("bills later than today", () => {
    const today = new Date();
    assert.ok(shop.addMonth(today) > today);
  });
});

describe("randomness", () => {
  it("makes distinct identifiers", () => {
    assert.notEqual(crypto.randomUUID(), crypto.randomUUID());
  });

  it("keeps a coupon in range", () => {
    assert.ok(Number(shop.couponCode()) < 10000);
  });
});
