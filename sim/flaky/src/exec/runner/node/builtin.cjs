// The plug-in of `node --test`, in the process of one file. It is both a preloaded module and the reporter.
//
// Node has no interface that selects or orders tests by their full names, so the functions that declare them are
// wrapped. The results come from the reporter, since only Node knows of timeouts, failed hooks and stray exceptions. A
// subtest is a part of its test.
"use strict";

const { AsyncLocalStorage } = require("node:async_hooks");
const { readFileSync } = require("node:fs");
const Module = require("node:module");
const { pathToFileURL } = require("node:url");
const { isMainThread } = require("node:worker_threads");

const hooks = require("./builtin_hooks.cjs");

// Fake timers replace these.
const { queueMicrotask, setImmediate } = globalThis;

/** A worker thread inherits the flags of its process, and must not report. */
const events = isMainThread ? require("./events.cjs") : undefined;
const original = isMainThread ? require("node:test") : undefined;

/** A file, a suite or a test. */
class Entry {
  /** The tests and suites in it that the reporter has not reached, by their titles. */
  children = new Map();
  /** The declarations that wait for their order. */
  deferred = [];
  hasGate = false;
  hasBegun = false;
  hasResult = false;
  wasCancelled = false;
  subtestError = undefined;

  constructor(parent, title, isTest) {
    this.parent = parent;
    this.isTest = isTest;
    this.name = parent ? events.nameIn(parent.name, title) : title;
    /** Its name as Node has it, which may have duplicates. */
    this.fullName = parent?.parent ? parent.fullName + events.SEPARATOR + title : title;
  }

  isIn(group) {
    return this.parent === group || Boolean(this.parent?.isIn(group));
  }
}

const file = events && new Entry(undefined, events.nameOfFile(process.argv[1]), false);
/** The suite or the test whose function is running. */
const current = new AsyncLocalStorage();
/** The tests that Node has, and those of them that have not begun, by their full names. */
const tests = [];
const waiting = new Map();

let hasDeclarations = false;
let hasFailure = false;
/** Whether the reporter has got all results. Before that, only a call of `exit` or a crash ends the process. */
let hasEnded = false;
let lastError;

function append(map, key, value) {
  if (!map.has(key)) {
    map.set(key, []);
  }
  map.get(key).push(value);
}

function begin(test) {
  if (test && !test.hasBegun) {
    test.hasBegun = true;
    stopWaiting(test);
    events.report.begin(test.name);
  }
}

function stopWaiting(test) {
  const others = waiting.get(test.fullName)?.filter((other) => other !== test);
  waiting.set(test.fullName, others);
}

function conclude(test, result, error) {
  test.hasResult = true;
  stopWaiting(test);
  hasFailure ||= result === "failed";
  events.report[result](test.name, error);
}

/** Lets the reporter get the result of the last test, which a crash of the next step would lose. */
function flushResults() {
  return new Promise((resolve) => setImmediate(resolve));
}

/**
 * Runs before the hooks of each test. Before Node 20.16 it cannot identify the test, which then begins with its
 * function.
 */
async function gate(context) {
  await flushResults();
  begin(waiting.get(context.fullName)?.[0]);
}

/**
 * Makes a call that may start Node's harness. That reads the variable once: any value keeps `only` from taking effect
 * without `--test-only`, but the true one would also replace this reporter.
 */
function withOwnContext(call) {
  const context = process.env.NODE_TEST_CONTEXT;
  if (context === undefined) {
    return call();
  }

  process.env.NODE_TEST_CONTEXT = "orrery-sim";
  call();
  process.env.NODE_TEST_CONTEXT = context;
}

function addGate(group) {
  // Each Node that has `suite` passes the hooks of the file on to all suites.
  const owner = original.suite ? file : group;
  if (!owner.hasGate) {
    owner.hasGate = true;
    withOwnContext(() => original.beforeEach(gate));
  }
}

function declareDeferred(group) {
  for (const { declare } of events.arranged(group.deferred.splice(0), ({ name }) => name)) {
    declare();
  }
}

/**
 * Holds a declaration back until the others of its group are known, which is when the declaring code returns or waits.
 */
function defer(group, name, declare) {
  if (group.deferred.length === 0) {
    queueMicrotask(() => declareDeferred(group));
  }
  return new Promise((resolve) => group.deferred.push({ name, declare: () => resolve(declare()) }));
}

/** A proxy keeps the function's name, and its number of parameters, by which Node detects a callback. */
function wrapBody(body, entry) {
  function call(self, parameters) {
    if (entry.isTest) {
      begin(entry);
    }
    try {
      return Reflect.apply(body, self, parameters);
    } finally {
      declareDeferred(entry);
    }
  }
  return new Proxy(body, { apply: (_, self, parameters) => current.run(entry, call, self, parameters) });
}

/** As for Node, the options `name` and `fn` outrank the other parameters. */
function titleOf(parameters) {
  const options = parameters.find((parameter) => typeof parameter === "object");
  const body = parameters.find((parameter) => typeof parameter === "function");
  const { name, fn } = { name: parameters[0], fn: body, ...options };
  return (typeof name === "string" && name) || fn?.name || "<anonymous>";
}

function wrapParameter(given, entry) {
  if (typeof given === "function") {
    return wrapBody(given, entry);
  }
  return typeof given?.fn === "function" ? { ...given, fn: wrapBody(given.fn, entry) } : given;
}

function wrapDeclaration(declare, isTest) {
  return (...parameters) => {
    const group = current.getStore() ?? file;
    if (group.isTest) {
      return declare(...parameters);
    }

    const title = titleOf(parameters);
    const entry = new Entry(group, title, isTest);
    hasDeclarations = true;
    if (isTest) {
      events.report.listed(entry.name);
    }
    if (!(isTest ? events.isSelected(entry.name) : events.isNeeded(entry.name))) {
      return Promise.resolve();
    }

    function declareNow() {
      addGate(group);
      append(group.children, title, entry);
      if (isTest) {
        tests.push(entry);
        append(waiting, entry.fullName, entry);
      }
      return declare(...parameters.map((given) => wrapParameter(given, entry)));
    }
    return events.keepsOrder ? declareNow() : defer(group, entry.name, declareNow);
  };
}

function wrapWithVariants(declare, isTest) {
  const wrapped = Object.defineProperties(wrapDeclaration(declare, isTest), Object.getOwnPropertyDescriptors(declare));
  for (const variant of ["expectFailure", "only", "skip", "todo"].filter((name) => declare[name])) {
    wrapped[variant] = wrapDeclaration(declare[variant], isTest);
  }
  return wrapped;
}

/** A hook applies only to the suites that are declared after it, so no declaration may move across it. */
function wrapHook(declare) {
  return (...parameters) => {
    const group = current.getStore() ?? file;
    if (!group.isTest) {
      declareDeferred(group);
      addGate(group);
    }
    if (!group.isTest && (declare === original.after || (declare === original.before && group.parent))) {
      declare(flushResults);
    }
    return declare(...parameters);
  };
}

function wrapModule() {
  const wrapped = wrapWithVariants(original, true);
  for (const name of ["describe", "it", "suite", "test"].filter((name) => original[name])) {
    wrapped[name] = wrapWithVariants(original[name], name === "it" || name === "test");
  }
  for (const name of ["after", "afterEach", "before", "beforeEach"]) {
    wrapped[name] = wrapHook(original[name]);
  }
  return wrapped;
}

/** Returns whether the file may import `node:test` as an ES module, by itself or through another file. */
function mayImport() {
  try {
    return /^\s*import[\s{*"']|\bimport\(\s*["']node:test/m.test(readFileSync(process.argv[1], "utf8"));
  } catch {
    // Node reports the missing file.
    return false;
  }
}

function replaceModule(wrapped) {
  const { require: load } = Module.prototype;
  Module.prototype.require = function (name) {
    return name === "node:test" ? wrapped : load.call(this, name);
  };

  if (!mayImport()) {
    return;
  }
  const names = Object.keys(original);
  globalThis[Symbol.for(hooks.WRAPPED)] = wrapped;
  if (Module.registerHooks) {
    hooks.initialize(names);
    Module.registerHooks({ resolve: hooks.resolve });
  } else {
    Module.register?.(pathToFileURL(require.resolve("./builtin_hooks.cjs")), { data: names });
  }
}

/** Returns the error of the user's code, which Node has wrapped in one of its own. */
function causeOf(error) {
  return error?.code === "ERR_TEST_FAILURE" && error.cause !== undefined ? error.cause : error;
}

function readTestResult(test, { skip, todo }, error) {
  if (error?.failureType === "cancelledByParent" && !test.hasBegun) {
    // Either its suite reports the cause, or the search runs it again.
    test.wasCancelled = true;
  } else if ((skip ?? false) !== false || (todo ?? false) !== false) {
    conclude(test, "skipped");
  } else if (error) {
    conclude(test, "failed", (error.failureType === "subtestsFailed" && test.subtestError) || causeOf(error));
  } else {
    conclude(test, "passed");
  }
}

function readGroupFailure(group, error) {
  if (["subtestsFailed", "cancelledByParent"].includes(error.failureType)) {
    return;
  }

  const victims = tests.filter((test) => !test.hasResult && test.isIn(group));
  for (const test of victims) {
    conclude(test, "failed", causeOf(error));
  }
  if (victims.length === 0) {
    hasFailure = true;
    events.report.error(group.name, causeOf(error));
  }
}

/** Reads a result. `path` has the entries from the file to the test, with gaps for subtests. */
function readResult(path, data) {
  const entry = path[data.nesting + 1];
  const error = data.details?.error;
  const owner = path.slice(0, data.nesting + 1).find((outer) => outer?.isTest);

  if (entry?.isTest) {
    readTestResult(entry, data, error);
  } else if (error && owner) {
    owner.subtestError ??= data.todo ? undefined : causeOf(error);
  } else if (error && !data.todo) {
    readGroupFailure(entry ?? file, error);
  }
}

// eslint-disable-next-line require-yield -- It prints nothing.
module.exports = async function* reporter(source) {
  const path = [file];
  for await (const { type, data } of source) {
    if (type === "test:start") {
      path[data.nesting + 1] = path[data.nesting]?.children.get(data.name)?.shift();
    } else if (type === "test:pass" || type === "test:fail") {
      readResult(path, data);
      path.length = data.nesting + 1;
    } else if (type === "test:diagnostic" && /^(Error|Warning): /.test(data.message)) {
      lastError ??= data.message;
    }
  }

  // Newer releases do not report the tests that the user's filters exclude.
  for (const test of tests.filter((test) => !test.hasResult && !test.hasBegun && !test.wasCancelled)) {
    conclude(test, "skipped");
  }
  hasEnded = true;
};

function onExit(argument) {
  const code = Number(process.exitCode ?? argument);
  const error = lastError ?? `the process exited with code ${code}`;

  // As for Node, a file without tests is itself a test.
  if (!hasDeclarations) {
    events.report.listed(file.name);
  }
  if (!hasDeclarations && events.isSelected(file.name)) {
    begin(file);
    conclude(file, code === 0 ? "passed" : "failed", error);
    return;
  }

  const running = tests.filter((test) => test.hasBegun && !test.hasResult);
  for (const test of running) {
    conclude(test, "failed", error);
  }
  const isExplained = hasEnded ? hasFailure : running.length > 0;
  if (code !== 0 && !isExplained) {
    events.report.error(file.name, error);
  }
}

if (isMainThread) {
  // A child that a test forks inherits these flags.
  process.execArgv = process.execArgv.filter((flag) => !flag.includes(__filename));
  events.noteFile(file.name);

  if (require("./command.json").isolates) {
    process.env.NODE_TEST_CONTEXT = "child-v8";
  }

  replaceModule(wrapModule());

  // A listener of the user's may change the exit code, so ours must be the last.
  const { emit } = process;
  process.emit = function (event, ...parameters) {
    try {
      return emit.call(this, event, ...parameters);
    } finally {
      if (event === "exit") {
        onExit(parameters[0]);
      }
    }
  };
  process.on("uncaughtExceptionMonitor", (error) => {
    lastError = error;
  });

  if (events.only?.has(file.name)) {
    begin(file);
  }
}
