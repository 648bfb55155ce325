// Gives a run in Jest's main process the ending that the user's workers would have.
//
// Jest ends a worker in which a test has left a server or a timer, whereas its main process waits for those forever.
// Most of our runs have no workers, since they have one file or one test at a time. So the handles that the tests leave
// are released, if the user's own command has workers. Those of `globalSetup` keep the process alive in either case.
"use strict";

const { createHook } = require("node:async_hooks");
const { execFileSync } = require("node:child_process");
const os = require("node:os");

/** The number of handles at which the closed ones are first dropped. */
const MIN_COMPACTED = 1000;

let handles = [];
let compactionLength = MIN_COMPACTED;

function isOpen(handle) {
  return !handle._destroyed && handle.hasRef?.();
}

const tracker = createHook({
  init(_id, type, _trigger, resource) {
    if (type === "PROMISE" || typeof resource.hasRef !== "function") {
      return;
    }

    if (handles.length >= compactionLength) {
      handles = handles.filter(isOpen);
      compactionLength = Math.max(MIN_COMPACTED, 2 * handles.length);
    }
    handles.push(resource);
  },
});

/** Applies the rule of Jest for an empty cache. Only a second Jest can show the options that ours have replaced. */
function usesWorkers(fileCount) {
  const { arguments: given, cores } = require("./command.json");
  const command = ["--require", __filename, ...process.execArgv, process.argv[1], "--showConfig", ...given];
  const output = execFileSync(process.execPath, command, {
    encoding: "utf8",
    env: { ...process.env, ORRERY_SIM_CORES: cores },
    maxBuffer: Infinity,
  });

  // A configuration may print something as it loads.
  const json = output.slice(output.search(/^\{\n {2}"configs"/m), output.lastIndexOf("\n}") + 2);
  const { detectOpenHandles, maxWorkers, runInBand, workerIdleMemoryLimit } = JSON.parse(json).globalConfig;
  return !runInBand && !detectOpenHandles && (Boolean(workerIdleMemoryLimit) || (maxWorkers > 1 && fileCount > 1));
}

exports.begin = async () => {
  // A server of `globalSetup` opens its handle only in the next tick.
  await new Promise((resolve) => setImmediate(resolve));

  // Node opens the outputs at their first use, and they are not handles of a test.
  void [process.stdout, process.stderr];
  tracker.enable();
};

exports.end = (fileCount) => {
  tracker.disable();
  const open = handles.filter((handle) => isOpen(handle) && handle.constructor.name !== "Immediate");
  if (open.length > 0 && usesWorkers(fileCount)) {
    for (const handle of open) {
      handle.unref();
    }
  }
};

// The second Jest must derive its workers from the cores of the user's machine, and not from those of one run.
if (process.env.ORRERY_SIM_CORES) {
  const cores = Number(process.env.ORRERY_SIM_CORES);
  os.availableParallelism = () => cores;
  os.cpus = () => Array(cores).fill({});
}
