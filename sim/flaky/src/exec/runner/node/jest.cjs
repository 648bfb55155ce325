// The plug-in of Jest. It is a `testRunner` that follows the events of jest-circus, the default one. It runs outside
// the sandbox of the tests, where no mock reaches it.
"use strict";

const events = require("./events.cjs");

const { report } = events;

/** Loads the jest-circus of the Jest that is running. The sequencer has found it, since a worker process cannot. */
function loadCircus() {
  const circus = require(process.env.ORRERY_SIM_JEST_CIRCUS);
  return circus.default ?? circus;
}

/** Names, lists, selects and orders the tests of a block. The others are skipped, since Jest fails an empty file. */
function prepare(block, group, names) {
  for (const child of block.children) {
    const name = events.nameIn(group, child.name);
    names.set(child, name);
    if (child.type === "describeBlock") {
      prepare(child, name, names);
      continue;
    }

    report.listed(name);
    child.concurrent &&= events.sideBySide;
    if (!events.isSelected(name)) {
      child.mode = "skip";
    }
  }
  block.children = events.arranged(block.children, (child) => names.get(child));
}

/** Circus records an error with a second one, whose stack is that of the test's declaration. */
function errorOf(recorded) {
  const [error, declaration] = Array.isArray(recorded) ? recorded : [recorded];
  return typeof error === "string" ? { message: error, stack: declaration?.stack } : (error ?? declaration);
}

/** Returns the first test of a block that circus will run. */
function firstTest(block, state, titles) {
  for (const child of block.children.filter(({ mode }) => mode !== "skip" && mode !== "todo")) {
    const path = [...titles, child.name];
    const isFocused = !state.hasFocusedTests || child.mode === "only";
    const runs = isFocused && state.testNamePattern?.test(path.join(" ")) !== false;
    const first = child.type === "describeBlock" ? firstTest(child, state, path) : runs && child;
    if (first) {
      return first;
    }
  }
  return undefined;
}

function titlesOf(block) {
  return block.parent ? [...titlesOf(block.parent), block.name] : [];
}

function reportTest({ name: kind, test }, name) {
  if (kind === "test_start") {
    report.begin(name);
  } else if (kind === "test_skip" || kind === "test_todo") {
    report.skipped(name);
  } else if (kind === "test_done" && test.errors.length > 0) {
    report.failed(name, errorOf(test.errors[0]));
  } else if (kind === "test_done") {
    report.passed(name);
  }
}

function follow(environment, group) {
  const names = new Map();
  const handleEvent = environment.handleTestEvent?.bind(environment);
  let errorCount = 0;

  environment.handleTestEvent = (event, state) => {
    const name = names.get(event.test);
    if (event.name === "run_start") {
      environment.global[Symbol.for("RETRY_TIMES")] = 0;
      prepare(state.rootDescribeBlock, group, names);
    } else if (event.name === "hook_start" && event.hook.type === "beforeAll") {
      // A set-up is a part of its first test. So it gets disturbances, and the search can go on after its crash.
      const first = firstTest(event.hook.parent, state, titlesOf(event.hook.parent));
      if (first) {
        report.begin(names.get(first));
      }
    } else if (name && events.isSelected(name)) {
      reportTest(event, name);
    }

    // Circus has seen the event first. It collects the errors that belong to no test, such as those of `afterAll`.
    for (const error of state.unhandledErrors.slice(errorCount)) {
      report.error(names.get(event.hook?.parent) ?? group, errorOf(error));
    }
    errorCount = state.unhandledErrors.length;
    return handleEvent?.(event, state);
  };
}

module.exports = function runFile(globalConfig, config, environment, runtime, path, ...others) {
  // Several projects may have the same file.
  const file = events.nameOfFile(path);
  follow(environment, config.displayName ? events.nameIn(file, config.displayName.name) : file);

  return loadCircus()({ ...globalConfig, randomize: false }, config, environment, runtime, path, ...others);
};
