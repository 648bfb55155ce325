// The part that the plug-ins of all JavaScript runners share: the selection, the names and the order of tests, and the
// events.
"use strict";

// Tests replace functions of these modules, so the originals are taken before any test file is loaded.
const { openSync, readFileSync, writeSync } = require("node:fs");
const { join, relative, resolve } = require("node:path");
const { fileURLToPath } = require("node:url");
const { inspect, stripVTControlCharacters } = require("node:util");
const { stringify } = JSON;

/** A character takes at most three bytes, so a message stays below 16 KiB. */
const MAX_MESSAGE_CHARACTERS = 5000;
const MAX_TITLE_CHARACTERS = 300;
/** It joins the file, the suites and the title in a test's name. */
const SEPARATOR = " > ";

const project = process.cwd();
const selection = JSON.parse(readFileSync(join(__dirname, "selection.json"), "utf8"));
const descriptor = openSync(selection.events, "a");

const only = selection.tests.only && new Set(selection.tests.only);
const except = new Set(selection.tests.except);
/** The files and the suites that contain a test of `only`. */
const selectedGroups = new Set(selection.tests.only?.flatMap(groupsOf));

function groupsOf(name) {
  const parts = name.split(SEPARATOR);
  return parts.map((_, index) => parts.slice(0, index + 1).join(SEPARATOR));
}

function isSelected(name) {
  return only ? only.has(name) : selection.tests !== "list" && !except.has(name);
}

/** Returns whether a file or a suite may contain a selected test. */
function isNeeded(group) {
  return !only || selectedGroups.has(group);
}

function nameOfFile(path) {
  return relative(project, resolve(project, path));
}

const takenNames = new Set();
const lastNumbers = new Map();

/** Returns the name of a test or a suite. Call it once for each, in the given order, since it numbers duplicates. */
function nameIn(group, title) {
  // A cut must not leave half of a surrogate pair, which is not valid in JSON.
  const plain = group + SEPARATOR + wellFormed(String(title).slice(0, MAX_TITLE_CHARACTERS)).replace(/\s/g, " ");

  let name = plain;
  while (takenNames.has(name)) {
    lastNumbers.set(plain, (lastNumbers.get(plain) ?? 1) + 1);
    name = `${plain} #${lastNumbers.get(plain)}`;
  }
  takenNames.add(name);
  return name;
}

function wellFormed(text) {
  return text.replace(/\p{Surrogate}/gu, "\ufffd");
}

/** This is FNV-1a, followed by the finalizer of MurmurHash3, without which similar names would stay neighbors. */
function hash(text) {
  let state = 0x811c9dc5;
  for (let index = 0; index < text.length; index++) {
    state = Math.imul(state ^ text.charCodeAt(index), 0x01000193);
  }

  state = Math.imul(state ^ (state >>> 16), 0x85ebca6b);
  state = Math.imul(state ^ (state >>> 13), 0xc2b2ae35);
  return (state ^ (state >>> 16)) >>> 0;
}

const keepsOrder = selection.order === "given";

/** Returns the items of one level in the selected order. Any subset has the same relative order. */
function arranged(items, nameOf) {
  if (keepsOrder) {
    return [...items];
  }
  if (selection.order === "reversed") {
    return [...items].reverse();
  }

  const keyed = items.map((item) => ({ item, key: hash(`${selection.order.shuffled} ${nameOf(item)}`) }));
  return keyed.sort((left, right) => left.key - right.key).map(({ item }) => item);
}

/** Returns the items whose files are needed. Their given order is that of the names, whatever a runner has cached. */
function arrangedFiles(items, pathOf) {
  const files = items.map((item) => ({ item, name: nameOfFile(pathOf(item)) })).filter(({ name }) => isNeeded(name));
  files.sort((left, right) => Number(left.name > right.name) - Number(left.name < right.name));
  return arranged(files, ({ name }) => name).map(({ item }) => item);
}

/** Returns the innermost frame of a stack that is in the project's own code. */
function placeIn(stack) {
  for (const line of stack.split("\n")) {
    const frame = /^\s+at (?:async )?(?:.*? \()?((?:file:\/\/)?\/.*?|[^\s:()]+\.\w+)(?:\?.*)?:(\d+):\d+\)?$/.exec(line);
    if (!frame || frame[1].includes("node_modules/") || frame[1].includes(__dirname)) {
      continue;
    }

    const path = frame[1].startsWith("file:") ? fileURLToPath(frame[1]) : frame[1];
    return `${nameOfFile(path)}:${frame[2]}`;
  }
  return undefined;
}

/** Returns the message and the place of anything that a test has thrown. */
function describe(error) {
  let text = typeof error === "string" ? error : undefined;
  if (typeof error?.message === "string") {
    text = `${error.name ?? "Error"}: ${error.message}`;
  }
  text = stripVTControlCharacters((text ?? inspect(error)).slice(0, MAX_MESSAGE_CHARACTERS)).trim();

  const stack = typeof error?.stack === "string" ? stripVTControlCharacters(error.stack) : text;
  return { message: wellFormed(text), place: placeIn(stack) };
}

/** What this process is doing. If it keeps that in a file, its parent can name the culprit of a crash, and go on. */
const state = { descriptor: undefined, file: undefined, running: new Set() };

function pathOfState(pid) {
  return join(__dirname, `state-${pid}`);
}

function saveState() {
  // Only the first line counts, so the rest of a longer state may stay.
  writeSync(state.descriptor, stringify({ file: state.file, running: [...state.running] }) + "\n", 0);
}

/** Notes the file of tests that this process runs from now on, or that it has none. */
function noteFile(file) {
  state.descriptor ??= openSync(pathOfState(process.pid), "w");
  state.file = file;
  saveState();
}

/** Returns the file and the running tests with which a child has ended. */
function lastStateOf(pid) {
  try {
    return JSON.parse(readFileSync(pathOfState(pid), "utf8").split("\n")[0]);
  } catch {
    // It has not reached a file of tests.
    return { running: [] };
  }
}

function write(event) {
  if (state.file && event.event === "begin") {
    state.running.add(event.test);
    saveState();
  } else if (state.running.delete(event.test)) {
    saveState();
  }
  writeSync(descriptor, stringify(event) + "\n");
}

const report = {
  listed: (test) => write({ event: "listed", test }),
  follows: (test, predecessor) => write({ event: "follows", test, predecessor }),
  begin: (test) => write({ event: "begin", test }),
  passed: (test) => write({ event: "passed", test }),
  skipped: (test) => write({ event: "skipped", test }),
  failed: (test, error) => write({ event: "failed", test, ...describe(error) }),
  crashed: (test, message) => write({ event: "crashed", test, message }),
  end: (test) => write({ event: "end", test }),

  /** Reports a failure of a file or a suite that belongs to none of its tests. Its first line identifies it. */
  error(group, error, stack) {
    const { message, place = placeIn(stack ?? "") } = describe(error);
    write({ event: "error", message: `${group}: ${message}${place ? `\nat ${place}` : ""}` });
  },
};

module.exports = {
  SEPARATOR,
  arranged,
  arrangedFiles,
  isNeeded,
  isSelected,
  keepsOrder,
  lastStateOf,
  nameIn,
  nameOfFile,
  noteFile,
  only,
  onlyLists: selection.tests === "list",
  report,
  sideBySide: selection.side_by_side,
};
