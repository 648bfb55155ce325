// The plug-in of Vitest in a worker. It extends the default runner.
import { createRequire } from "node:module";

import * as vitest from "vitest";

const events = createRequire(import.meta.url)("./events.cjs");
const { report } = events;

// Vitest 4.1 has moved the class. Vite resolves a literal name even if it is never imported.
const OLD_MODULE = "vitest/runners";
const DefaultRunner = vitest.TestRunner ?? (await import(/* @vite-ignore */ OLD_MODULE)).VitestTestRunner;

/** The names of the files, the suites and the tests. */
const names = new Map();
/** The selected tests that have no result yet. */
const open = new Set();

/**
 * Names, lists, selects and orders the tests of a suite. The others are skipped, since Vitest fails a suite that is
 * empty.
 */
function prepare(suite, isSkipped) {
  for (const task of suite.tasks) {
    const name = events.nameIn(names.get(suite), task.name);
    const runs = !isSkipped && task.mode !== "skip" && task.mode !== "todo";
    names.set(task, name);
    task.concurrent &&= events.sideBySide;

    if (task.type === "suite") {
      prepare(task, !runs);
      continue;
    }
    report.listed(name);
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
  if (suite.tasks.length > 0 && suite.tasks.every((task) => task.mode === "skip")) {
    suite.mode = "skip";
  }
  suite.shuffle = false;
  suite.tasks = events.arranged(suite.tasks, (task) => names.get(task));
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

/** Reports the failure of a file's import or of a suite's hook, as that of the tests which it has kept from running. */
function concludeSuite(suite) {
  const error = suite.result?.errors?.[0];
  const victims = testsOf(suite).filter((test) => open.delete(test));
  for (const test of victims) {
    report[error ? "failed" : "skipped"](names.get(test), error);
  }

  if (error && victims.length === 0) {
    report.error(names.get(suite), error);
  }
}

export default class Runner extends DefaultRunner {
  /** The tests that have begun. One that skips itself does not reach `onAfterRunTask` in every release. */
  #begun = new Set();

  async onBeforeRunSuite(suite) {
    if (suite.filepath && !names.has(suite)) {
      // Several projects may have the same file.
      const file = events.nameOfFile(suite.filepath);
      names.set(suite, suite.projectName ? events.nameIn(file, suite.projectName) : file);
      prepare(suite, false);

      if (suite.result?.state === "fail") {
        concludeSuite(suite);
      }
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
