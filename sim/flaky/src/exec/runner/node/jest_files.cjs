// The sequencer of Jest, which selects and orders the files. It is the part of the plug-in in the main process.
"use strict";

const { createRequire } = require("node:module");

const { arrangedFiles, nameOfFile, report } = require("./events.cjs");
const workers = require("./jest_workers.cjs");

// A package manager may show a package only to those that depend on it, as jest-config does on jest-circus.
const configuration = Object.keys(require.cache).find((path) => path.includes("/jest-config/build/"));
const requireThere = createRequire(configuration ?? require.main.filename);

function findCircus() {
  try {
    return requireThere.resolve("jest-circus/runner");
  } catch {
    // That is no failure of the tests, so it is not reported as one.
    console.error("only jest-circus reports each test; install jest-circus in the version of Jest, or Jest 27");
    return process.exit(1);
  }
}

/** Reports the files that fail outside jest-circus, as in their environment, their `setupFiles` or their import. */
function followFiles() {
  const exported = requireThere("jest-runner");
  const { prototype } = exported.default ?? exported;
  const { runTests } = prototype;

  prototype.runTests = async function (...parameters) {
    // The error of a worker has lost its class, and the message must not depend on the process.
    this.on?.("test-file-failure", ([{ path }, error]) =>
      report.error(nameOfFile(path), error?.message ?? error, error?.stack),
    );
    this.on?.("test-file-success", ([{ path }, result]) => {
      if (result.testResults.length === 0 && !result.testExecError) {
        report.error(nameOfFile(path), "Your test suite must contain at least one test.");
      }
    });

    await workers.begin();
    return runTests.apply(this, parameters);
  };
}

/** Jest only prints the error of its `globalTeardown`, and beside a failed test its exit code does not show that. */
function followTeardown() {
  const print = console.error;
  console.error = (...parameters) => {
    const [, reason] = String(parameters[0]).match(/Got error running globalTeardown - .*?, reason: (.*)/) ?? [];
    if (reason !== undefined) {
      report.error("globalTeardown", reason);
    }
    print(...parameters);
  };
}

process.env.ORRERY_SIM_JEST_CIRCUS = findCircus();
followFiles();

module.exports = class Sequencer {
  #fileCount = 0;

  sort(files) {
    this.#fileCount = files.length;
    return arrangedFiles(files, (file) => file.path);
  }

  allFailedTests(files) {
    return files;
  }

  /** Jest calls this after the last file, and before its `globalTeardown`. */
  cacheResults() {
    workers.end(this.#fileCount);
    followTeardown();
  }
};
