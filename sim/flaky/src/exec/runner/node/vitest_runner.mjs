// The plug-in of Vitest in a worker. It extends the default runner.
import { createRequire } from "node:module";

import * as vitest from "vitest";

const events = createRequire(import.meta.url)("./events.cjs");
const { report } = events;

// Vitest 4.1 has moved these. Vite resolves a literal name even if it is never imported.
const importOld = (name) => import(/* @vite-ignore */ `vitest/${name}`);
const DefaultRunner = vitest.TestRunner ?? (await importOld("runners")).VitestTestRunner;
const { getCurrentSuite } = vitest.TestRunner ?? (await importOld("suite"));

/** The names of the files, the suites and the tests. */
const names = new Map();
/** The selected tests that have no result yet. */
const open = new Set();
/** The tests of the suites that the project has declared as `sequential`, or with `shuffle: false`. */
const ordered = new WeakSet();

function isOrdered(suite) {
  return !suite.filepath && testsOf(suite).every((test) => ordered.has(test));
}

/**
 * Names, lists, selects and orders the tests of a suite. The others are skipped, since Vitest fails a suite that is
 * empty. `chain` has the last test of the declared order that the suite is a part of.
 */
function prepare(suite, isSkipped, outerChain) {
  const chain = outerChain ?? (isOrdered(suite) ? {} : undefined);
  for (const task of suite.tasks) {
    const name = events.nameIn(names.get(suite), task.name);
    const runs = !isSkipped && task.mode !== "skip" && task.mode !== "todo";
    names.set(task, name);
    task.concurrent &&= events.sideBySide;

    if (task.type === "suite") {
      prepare(task, !runs, chain);
      continue;
    }

    report.listed(name);
    if (chain && runs) {
      if (chain.last) {
        report.follows(name, chain.last);
      }
      chain.last = name;
    }

    if (!events.isSelected(name)) {
      task.mode = "skip";
    } else if (runs) {
      task.retry = 0;
      open.add(task);
    } else {
      report.skipped(name);
    }
  }

  // A suite that is skipped runs no hooks.
  const isEmpty = suite.tasks.length === 0;
  if (isEmpty ? !events.isNeeded(names.get(suite)) : suite.tasks.every((task) => task.mode === "skip")) {
    suite.mode = "skip";
  }
  suite.shuffle = false;
  if (!chain) {
    suite.tasks = events.arranged(suite.tasks, (task) => names.get(task));
  }
}

function testsOf(task) {
  return task.type === "suite" ? task.tasks.flatMap(testsOf) : [task];
}

function conclude(test) {
  const { state, errors } = test.result ?? {};
  if (!open.delete(test)) {
    return;
  }

  if (state === "fail") {
    report.failed(names.get(test), errors?.[0]);
  } else {
    report[state === "pass" ? "passed" : "skipped"](names.get(test));
  }
}

/** Reports the first failure of a suite as that of the tests which it has kept from running, if there are any. */
function concludeSuite(suite) {
  // A test can fail without a run, as one with a forbidden `only` does.
  for (const test of testsOf(suite).filter((test) => test.result?.state === "fail")) {
    conclude(test);
  }

  const errors = suite.result?.errors ?? [];
  const victims = testsOf(suite).filter((test) => open.delete(test));
  for (const test of victims) {
    report[errors.length > 0 ? "failed" : "skipped"](names.get(test), errors[0]);
  }
  for (const error of errors.slice(victims.length > 0 ? 1 : 0)) {
    report.error(names.get(suite), error);
  }
}

export default class Runner extends DefaultRunner {
  /** The tests that have begun. One that skips itself does not reach `onAfterRunTask` in every release. */
  #begun = new Set();

  async onCollectStart(file) {
    events.noteFile(events.nameOfFile(file.filepath));
    await super.onCollectStart?.(file);
  }

  async onAfterRunFiles(...parameters) {
    events.noteFile(undefined);
    await super.onAfterRunFiles?.(...parameters);
  }

  /** Vitest calls this as a test is declared. Only then are the options of its suite known. */
  extendTaskContext(context) {
    const { sequential, shuffle } = getCurrentSuite?.().options ?? {};
    if (shuffle === false || (sequential && !shuffle)) {
      ordered.add(context.task);
    }
    return super.extendTaskContext(context);
  }

  async onBeforeRunSuite(suite) {
    if (suite.filepath && !names.has(suite)) {
      // Several projects may have the same file.
      const file = events.nameOfFile(suite.filepath);
      names.set(suite, suite.projectName ? events.nameIn(file, suite.projectName) : file);
      prepare(suite, false);
    }

    // A suite that has failed in the collection does not reach `onAfterRunSuite`.
    if (suite.result?.state === "fail") {
      concludeSuite(suite);
    }
    await super.onBeforeRunSuite?.(suite);
  }

  async onBeforeRunTask(test) {
    this.#concludeSkipped();
    await super.onBeforeRunTask?.(test);

    if (open.has(test)) {
      this.#begun.add(test);
      report.begin(names.get(test));
    }
  }

  async onAfterRunTask(test) {
    this.#begun.delete(test);
    conclude(test);
    await super.onAfterRunTask?.(test);
  }

  async onAfterRunSuite(suite) {
    this.#concludeSkipped();
    concludeSuite(suite);
    await super.onAfterRunSuite?.(suite);
  }

  #concludeSkipped() {
    for (const test of [...this.#begun].filter((test) => test.result?.state === "skip")) {
      this.#begun.delete(test);
      conclude(test);
    }
  }
}
