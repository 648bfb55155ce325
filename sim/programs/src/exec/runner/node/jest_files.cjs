// The sequencer of Jest, which selects and orders the files.
"use strict";

const { createRequire } = require("node:module");

const { arrangedFiles } = require("./events.cjs");

// A package manager may show a package only to those that depend on it, as jest-config does on jest-circus.
const configuration = Object.keys(require.cache).find((path) => path.includes("/jest-config/build/"));
const requireThere = createRequire(configuration ?? require.main.filename);
process.env.ORRERY_SIM_JEST_CIRCUS = requireThere.resolve("jest-circus/runner");

module.exports = class Sequencer {
  sort(files) {
    return arrangedFiles(files, (file) => file.path);
  }

  allFailedTests(files) {
    return files;
  }

  cacheResults() {}
};
