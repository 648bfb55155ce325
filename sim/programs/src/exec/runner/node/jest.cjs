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

/**
 * Names, lists, selects and orders the tests of a block. Returns whether any is left, since an empty block must have no
 * hooks.
 */
function prepare(block, group, names, titles, pattern) {
  const kept = block.children.filter((child) => {
    const name = events.nameIn(group, child.name);
    const path = [...titles, child.name];
    names.set(child, name);
    if (child.type === "describeBlock") {
      return prepare(child, name, names, path, pattern);
    }
    if (pattern && !pattern.test(path.join(" "))) {
      return false;
    }

    report.listed(name);
    child.concurrent &&= events.sideBySide;
    return events.isSelected(name);
  });

  block.children = events.arranged(kept, (child) => names.get(child));
  return kept.length > 0;
}

/** Circus records an error with a second one, whose stack is that of the test's declaration. */
function errorOf(recorded) {
  const [error, declaration] = Array.isArray(recorded) ? recorded : [recorded];
  return typeof error === "string" ? { message: error, stack: declaration?.stack } : (error ?? declaration);
}

function follow(environment, group) {
  const names = new Map();
  const handleEvent = environment.handleTestEvent?.bind(environment);

  environment.handleTestEvent = (event, state) => {
    const name = names.get(event.test);
    if (event.name === "run_start") {
      environment.global[Symbol.for("RETRY_TIMES")] = 0;
      prepare(state.rootDescribeBlock, group, names, [], state.testNamePattern);
    } else if (event.name === "test_start") {
      report.begin(name);
    } else if (event.name === "test_skip" || event.name === "test_todo") {
      report.skipped(name);
    } else if (event.name === "test_done" && event.test.errors.length > 0) {
      report.failed(name, errorOf(event.test.errors[0]));
    } else if (event.name === "test_done") {
      report.passed(name);
    }
    return handleEvent?.(event, state);
  };
}

module.exports = async function runFile(globalConfig, config, environment, runtime, path, ...others) {
  // Several projects may have the same file.
  const file = events.nameOfFile(path);
  const group = config.displayName ? events.nameIn(file, config.displayName.name) : file;
  follow(environment, group);

  try {
    const unshuffled = { ...globalConfig, randomize: false };
    const result = await loadCircus()(unshuffled, config, environment, runtime, path, ...others);
    if (result.testExecError) {
      report.error(file, result.testExecError.message || result.testExecError.stack);
    }
    return result;
  } catch (error) {
    report.error(file, error);
    throw error;
  }
};
