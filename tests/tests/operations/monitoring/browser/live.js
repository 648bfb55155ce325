// Keeps one status page open while page.rs changes a real cluster. Reads the name of a stage from each line of standard
// input, waits until the page shows that stage, and prints the name. Second argument: the page's URL.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { arc, hides, page, row, run, screenshot, shows } from "./driver.js";

/** @type {Record<string, () => Promise<void>>} */
const STAGES = {
  async healthy() {
    await page.goto(process.argv[3]);
    await shows("header", /Orrery n1 ready cluster \S+ · version \d/);
    for (const id of ["n1", "n2", "n3", "n4", "n5"]) {
      await shows(row(id), /127.0.0.1:\d+ Active ok [\d.]+% [\d,]+ 1,\d{3} [\d.]+ [KM]iB \/ 256 MiB/);
      await page.locator(arc(id)).waitFor();
    }
    await shows(".banner, #change", /^$/);
  },
  async failed() {
    await shows(row("n5"), /Active down [\d.]+% – – –/);
    await shows("#up", /3 of 5/);
    await page.locator(`${arc("n5")}.down`).waitFor();
  },
  async joining() {
    await shows("#change", /n6 joining [1-9][\d,]* of 8,\d{3} slots moved \(\d\d?%\)/);
    await shows(row("n6"), /Joining [\d,]+ to pull/);
    await page.locator(`${arc("n6")}.joining`).waitFor();
    await shows("#blocked", /Down: n4 n5.*orrery evict n4 n5/);
    assert.ok(await page.isVisible("progress"));
  },
  async joined() {
    await shows("tbody .state, tbody .health", /^(Active ok ?){6}$/);
    await hides("#change");
    await hides("#blocked");
  },
  async silent() {
    await shows("#offline", /not answering. The page shows its state at/);
    await shows("#readiness", /no data/);
  },
};

await run(async () => {
  for await (const stage of createInterface({ input: process.stdin })) {
    await STAGES[stage]();
    await screenshot(`live-${stage}`);
    console.log(stage);
  }
});
