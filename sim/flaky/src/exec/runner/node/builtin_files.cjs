// Takes the place of the main process of `node --test`, which can neither select nor order its files. It finds them by
// the rules of Node's manual, and starts a process for each.
"use strict";

const { spawn } = require("node:child_process");
const fs = require("node:fs");
const { basename, join } = require("node:path");

const { flags, paths, processes } = require("./command.json");
const { arrangedFiles, lastStateOf, nameOfFile, report, sideBySide } = require("./events.cjs");

/** From Node 21 on, the arguments are patterns, and a directory is not searched. */
const takesPatterns = Number.parseInt(process.versions.node) >= 21 && fs.globSync !== undefined;
const EXTENSION = process.features.typescript ? /\.[cm]?[jt]s$/ : /\.[cm]?js$/;
const TEST_STEM = /^test$|^test-.|.[._-]test$/;

/** Returns the test files below a directory. Any script counts if it is below a directory named `test`. */
function filesBelow(directory, takesAll) {
  return fs.readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const path = join(directory, entry.name);
    if (entry.name === "node_modules" || (takesPatterns && entry.name.startsWith("."))) {
      return [];
    }
    if (entry.isDirectory()) {
      return filesBelow(path, takesAll || entry.name === "test");
    }

    const isTest = takesAll || TEST_STEM.test(entry.name.replace(EXTENSION, ""));
    return isTest && EXTENSION.test(entry.name) ? [path] : [];
  });
}

function filesOf(path) {
  if (!fs.existsSync(path)) {
    if (takesPatterns && /[*?[{(]/.test(path)) {
      return fs.globSync(path, { exclude: (name) => name === "node_modules" });
    }
    report.error(path, "could not find this file of tests");
    process.exit(1);
  }

  const isSearched = !takesPatterns && fs.statSync(path).isDirectory();
  return isSearched ? filesBelow(path, basename(path) === "test") : [path];
}

function allFiles() {
  const found = paths.length > 0 ? paths.flatMap(filesOf) : filesBelow(".", false);
  return [...new Set(found.map(nameOfFile))];
}

function run(file) {
  const child = spawn(process.execPath, [...flags, "--", file], { stdio: ["ignore", "inherit", "inherit"] });
  return new Promise((resolve) => child.on("exit", (code, signal) => resolve({ code, signal, pid: child.pid })));
}

async function main() {
  const waiting = arrangedFiles(allFiles(), (file) => file);
  let crash;

  // The crash of a test ends the run, since the search takes its description from the way in which this process ends.
  async function work() {
    while (waiting.length > 0 && !crash) {
      const file = waiting.shift();
      const { code, signal, pid } = await run(file);
      process.exitCode ||= code ?? 1;

      if (signal && lastStateOf(pid).running.length > 0) {
        crash ??= signal;
      } else if (signal) {
        report.error(file, `its process was killed by ${signal}`);
      }
    }
  }
  await Promise.all(Array.from({ length: sideBySide ? processes : 1 }, work));

  if (crash) {
    process.kill(process.pid, crash);
  }
}

main();
