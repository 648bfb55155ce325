// The plug-in of Mocha. It is a reporter, which gets the tree of all tests before the first one runs.
"use strict";

const events = require("./events.cjs");

const { report } = events;

/** The names of the tests and the suites. */
const names = new Map();

function fileOf(item) {
  return events.nameOfFile(item.file ?? "unknown");
}

function arranged(items) {
  const byName = events.arranged(items, (item) => names.get(item));
  if (!items[0]?.parent.root) {
    return byName;
  }

  // The root has the suites of all files.
  const byFile = new Map(items.map((item) => [fileOf(item), []]));
  for (const item of byName) {
    byFile.get(fileOf(item)).push(item);
  }
  return events.arranged([...byFile], ([file]) => file).flatMap(([, members]) => members);
}

/** Names, lists, selects and orders the tests of a suite. Mocha does not enter one that is left without a test. */
function prepare(suite, isWanted) {
  suite.bail(false);
  for (const item of [...suite.tests, ...suite.suites]) {
    names.set(item, events.nameIn(suite.root ? fileOf(item) : names.get(suite), item.title));
  }

  const wanted = suite.tests.filter(isWanted);
  for (const test of wanted) {
    report.listed(names.get(test));
    // A test may set its retries while it runs.
    test.retries = () => 0;
  }
  suite.tests = arranged(wanted.filter((test) => events.isSelected(names.get(test))));

  for (const inner of suite.suites) {
    prepare(inner, isWanted);
  }
  suite.suites = arranged(suite.suites);
}

module.exports = class Reporter {
  /** The test that has begun. Its result is held back until its `afterEach` hooks have run. */
  #running;

  constructor(runner, { grep, invert }) {
    const isWanted = (test) => !grep || (test.fullTitle().search(grep) >= 0) !== Boolean(invert);
    runner.on("start", () => prepare(runner.suite, isWanted));

    runner.on("test", (test) => this.#begin(test));
    runner.on("pending", (test) => this.#skip(test));
    runner.on("fail", (runnable, error) => this.#fail(runnable, error));

    runner.on("hook", (hook) => isOfSuite(hook) && this.#conclude());
    for (const event of ["suite", "suite end", "end"]) {
      runner.on(event, () => this.#conclude());
    }
  }

  #begin(test) {
    this.#conclude();
    if (names.has(test)) {
      this.#running = { test, result: "passed" };
      report.begin(names.get(test));
    }
  }

  #skip(test) {
    if (this.#running?.test === test) {
      this.#running.result = "skipped";
    } else if (names.has(test)) {
      this.#conclude();
      report.skipped(names.get(test));
    }
  }

  #fail(runnable, error) {
    const running = this.#running;
    if (running && (runnable === running.test || runnable.type === "hook")) {
      if (running.result !== "failed") {
        Object.assign(running, { result: "failed", error });
      }
    } else if (runnable.type === "hook" && runnable.title.startsWith('"before all"')) {
      runnable.parent.eachTest((test) => report.failed(names.get(test), error));
    } else {
      report.error(names.get(runnable) ?? runnable.title, error);
    }
  }

  #conclude() {
    if (this.#running) {
      const { test, result, error } = this.#running;
      this.#running = undefined;
      report[result](names.get(test), error);
    }
  }
};

function isOfSuite(hook) {
  return /^"(before|after) all"/.test(hook.title);
}
