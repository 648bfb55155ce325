// The plug-in of Mocha. It is a reporter, which gets the tree of the tests before the first one runs. A hook or a test
// may declare further ones. Their names start with that of the declaring suite, so a selection shows which hooks
// it needs.
"use strict";

const events = require("./events.cjs");

const { report } = events;

/** The names of the tests and the suites. */
const names = new Map();

/** Mocha does not record the file of a hook outside all suites. */
function fileOf(item) {
  return item.file ? events.nameOfFile(item.file) : "(root)";
}

function groupOf(item) {
  return item.parent && !item.parent.root ? names.get(item.parent) : fileOf(item);
}

function isOfSuite(hook) {
  return /^"(before|after) all"/.test(hook.title);
}

function isSetUp(runnable) {
  return runnable.type === "hook" && runnable.title.startsWith('"before all"');
}

/** Returns the selected tests of a suite that are known so far, in their order. */
function testsOf(suite) {
  return [...suite.tests.filter((test) => names.has(test)), ...suite.suites.flatMap(testsOf)];
}

/** Names, lists, selects and orders the tests. Mocha does not enter a suite that is left without one. */
class Planner {
  #isWanted;
  /** The files of `--file`, which the project has declared to run first, and in this order. */
  #firstFiles;
  #lastOfFirstFiles;
  /** The suites that run a hook before their tests under the user's command. That hook may declare tests. */
  #declaring = new Set();
  /** The hooks and the tests that have declared a suite, by that. */
  #declarers = new Map();

  constructor(runner, { file, grep, invert }) {
    this.#isWanted = (test) => !grep || (test.fullTitle().search(grep) >= 0) !== Boolean(invert);
    this.#firstFiles = new Set([file ?? []].flat().map(events.nameOfFile));

    const { grepTotal, runSuite, runTests, suite: root } = runner;
    runner.grepTotal = (suite) => grepTotal.call(runner, suite) || Number(this.#mayDeclare(suite));
    runner.runSuite = (suite, next) => {
      if (!names.has(suite)) {
        const declarer = this.#declarers.get(suite) ?? suite;
        names.set(suite, events.nameIn(groupOf(declarer), suite.title));
        this.#prepare(suite, declarer.type === "test" ? names.get(declarer) : undefined);
      }
      return runSuite.call(runner, suite, next);
    };
    runner.runTests = (suite, next) => {
      this.#prepareTests(suite);
      return runTests.call(runner, suite, next);
    };

    runner.on("start", () => {
      names.set(root, "");
      this.#prepare(root);
    });
    runner.on("end", () => events.onlyLists && process.exit(0));
    for (const event of ["fail", "hook end", "test end"]) {
      runner.on(event, (runnable) => this.#noteDeclarer(root, runnable));
    }
  }

  #name(item) {
    names.set(item, events.nameIn(groupOf(item), item.title));
  }

  #mayDeclare(suite) {
    return this.#declaring.has(suite) && (suite.root || events.isNeeded(names.get(suite)));
  }

  /** A suite that is declared while the tests run joins the end of the root. */
  #noteDeclarer({ suites }, runnable) {
    for (let index = suites.length - 1; index >= 0 && !names.has(suites[index]); index--) {
      if (!this.#declarers.has(suites[index])) {
        this.#declarers.set(suites[index], runnable);
      }
    }
  }

  /** Returns whether the user's command runs a test of the suite. */
  #prepare(suite, declarer) {
    suite.bail(false);
    if (events.onlyLists) {
      // A teardown declares nothing, and its crash would cut the list short.
      suite._afterAll = [];
    }
    let hasTests = this.#prepareTests(suite, declarer);

    for (const inner of suite.suites) {
      this.#name(inner);
    }
    for (const inner of suite.suites) {
      hasTests = this.#prepare(inner, declarer) || hasTests;
    }
    suite.suites = this.#arranged(suite.suites);

    if (hasTests && (suite._beforeAll.length > 0 || suite.suites.some((inner) => this.#declaring.has(inner)))) {
      this.#declaring.add(suite);
    }
    return hasTests;
  }

  /** Prepares the tests of a suite that are new, and returns whether the user's command runs any of them. */
  #prepareTests(suite, declarer) {
    const earlier = suite.tests.filter((test) => names.has(test));
    const added = suite.tests.filter((test) => !names.has(test));
    for (const test of added) {
      this.#name(test);
    }

    const wanted = added.filter(this.#isWanted);
    for (const test of wanted) {
      this.#list(test, declarer);
      // A test may set its retries while it runs.
      test.retries = () => 0;
    }

    suite.tests = [...earlier, ...this.#arranged(wanted.filter((test) => events.isSelected(names.get(test))))];
    return wanted.length > 0;
  }

  #list(test, declarer) {
    const name = names.get(test);
    report.listed(name);

    for (const predecessor of [declarer, this.#lastOfFirstFiles].filter(Boolean)) {
      report.follows(name, predecessor);
    }
    if (this.#firstFiles.has(fileOf(test))) {
      this.#lastOfFirstFiles = name;
    }
  }

  #arranged(items) {
    const first = items.filter((item) => this.#firstFiles.has(fileOf(item)));
    const others = items.filter((item) => !this.#firstFiles.has(fileOf(item)));
    const byName = events.arranged(others, (item) => names.get(item));
    if (!others[0]?.parent.root) {
      return [...first, ...byName];
    }

    // The root has the suites of all files.
    const byFile = new Map(others.map((item) => [fileOf(item), []]));
    for (const item of byName) {
      byFile.get(fileOf(item)).push(item);
    }
    return [...first, ...events.arranged([...byFile], ([file]) => file).flatMap(([, members]) => members)];
  }
}

module.exports = class Reporter {
  /** The test that has begun. Its result is held back until its `afterEach` hooks have run. */
  #running;
  /** The name of the test whose set-up has begun, until that test or another begins. */
  #prepared;
  /** The teardown of a suite that is running. */
  #teardown;

  constructor(runner, options) {
    new Planner(runner, options);

    runner.on("test", (test) => this.#begin(test));
    runner.on("pending", (test) => this.#skip(test));
    runner.on("fail", (runnable, error) => this.#fail(runnable, error));

    runner.on("hook", (hook) => isOfSuite(hook) && this.#beginHook(hook));
    for (const event of ["suite", "suite end", "end"]) {
      runner.on(event, () => this.#conclude());
    }

    // Beside a failed test, the exit code would not show that a teardown has ended the process.
    process.on("exit", (code) => {
      if (this.#teardown && code !== 0) {
        report.error(groupOf(this.#teardown), `a teardown has ended the process with code ${code}`);
      }
    });
  }

  /** A set-up is a part of its first test. So it gets disturbances, and the search can go on after its crash. */
  #beginHook(hook) {
    this.#conclude();
    if (!isSetUp(hook)) {
      this.#teardown = hook;
      return;
    }

    const tests = testsOf(hook.parent);
    const first = tests.find((test) => !test.isPending()) ?? tests[0];
    if (first) {
      this.#beginInPlaceOfPrepared(names.get(first));
      this.#prepared = names.get(first);
    }
  }

  /** The set-up of an outer suite may have begun another test, which must not be blamed for a crash of this one. */
  #beginInPlaceOfPrepared(name) {
    if (this.#prepared !== undefined && this.#prepared !== name) {
      report.end(this.#prepared);
    }
    this.#prepared = undefined;
    report.begin(name);
  }

  #begin(test) {
    this.#conclude();
    if (names.has(test)) {
      this.#running = { test, result: "passed" };
      this.#beginInPlaceOfPrepared(names.get(test));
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
    } else if (names.has(runnable)) {
      // It has failed after its end, or is pending in spite of `--forbid-pending`.
      report.failed(names.get(runnable), error);
    } else if (isSetUp(runnable) && testsOf(runnable.parent).length > 0) {
      for (const test of testsOf(runnable.parent)) {
        report[test.isPending() ? "skipped" : "failed"](names.get(test), error);
      }
    } else {
      // The title of a hook names the last test, which depends on the order.
      report.error(runnable.type === "hook" ? groupOf(runnable) : runnable.title, error);
    }
  }

  #conclude() {
    this.#teardown = undefined;
    if (this.#running) {
      const { test, result, error } = this.#running;
      this.#running = undefined;
      report[result](names.get(test), error);
    }
  }
};
