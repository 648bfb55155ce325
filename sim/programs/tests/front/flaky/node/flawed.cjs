// One flaky test for each cause, and one that always fails. `repaired.cjs` has the same tests without their flaws.
"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { tmpdir } = require("node:os");
const { join } = require("node:path");
const { describe, it } = require("node:test");
const { setTimeout: sleep } = require("node:timers/promises");

const shop = require("./shop.cjs");

describe("files", () => {
  it("reads all parts", async () => {
    const directory = fs.mkdtempSync(join(tmpdir(), "shop-"));
    const paths = [join(directory, "head"), join(directory, "body")];
    fs.writeFileSync(paths[0], "head");
    fs.writeFileSync(paths[1], "body");

    assert.deepEqual(await shop.readAll(paths), ["head", "body"]);
  });

  it("saves a receipt", async () => {
    const path = join(fs.mkdtempSync(join(tmpdir(), "shop-")), "receipt");
    shop.saveReceipt(path, "paid");
    await sleep(200);

    assert.ok(fs.existsSync(path) && fs.readFileSync(path, "utf8") === "paid", "the receipt is missing");
  });
});

describe("prices", () => {
  it("starts empty", () => {
    assert.equal(shop.prices.size, 0);
  });

  it("keeps a price", () => {
    shop.prices.set("tea", 250);
    assert.equal(shop.prices.get("tea"), 250);
  });

  it("applies a discount", () => {
    assert.equal(shop.total(250, 2, 10), 400);
  });
});

it("bills in the next month", () => {
  const today = new Date();
  assert.equal(shop.addMonth(today).getMonth(), (today.getMonth() + 1) % 12);
});

it("makes a coupon code", () => {
  assert.match(shop.couponCode(), /^\d{4}$/);
});
