// The plug-in of Vitest in its main process. It is a reporter, since no flag can add a runner or a sequencer to the
// user's configuration.
import { subscribe } from "node:diagnostics_channel";
import { createRequire } from "node:module";
import { dirname } from "node:path";
import { fileURLToPath } from "node:url";

// Vite would transform a module that is imported.
const events = createRequire(import.meta.url)("./events.cjs");

class Sequencer {
  sort(files) {
    return events.arrangedFiles(files, (file) => file.moduleId ?? file[1]);
  }
}

let hasCrash = false;

/** Reports a worker that has ended in the middle of a file. Vitest names neither its test nor that file. */
function readExit(pid, code, signal) {
  const { file, running } = events.lastStateOf(pid);
  if (!file) {
    return;
  }

  hasCrash = true;
  const message = signal ? `its process was killed by ${signal}` : `its process has exited with code ${code}`;
  if (running.length === 1) {
    return events.report.crashed(running[0], message);
  }
  for (const test of running) {
    events.report.end(test);
  }
  events.report.error(file, message);
}

subscribe("child_process", ({ process: child }) => {
  child.on("exit", (code, signal) => readExit(child.pid, code, signal));

  // Vitest 3 sends a message to a worker that has crashed, and would end with the error before the other files.
  child.once("disconnect", () => {
    child.send = () => false;
  });
});

/** Beside a failed test, the exit code would not show that the teardown of `globalSetup` has failed. */
function followTeardown(project) {
  const teardown = project._teardownGlobalSetup;
  project._teardownGlobalSetup = async function () {
    try {
      await teardown.call(this);
    } catch (error) {
      events.report.error("globalSetup", error);
      throw error;
    }
  };
}

export default class Reporter {
  #hasEnded = false;
  #ignoresErrors = false;

  onInit(vitest) {
    const runner = fileURLToPath(new URL("vitest_runner.mjs", import.meta.url));
    for (const project of [vitest, ...vitest.projects]) {
      Object.assign(project.config, { bail: 0, runner });
      // With no default, a suite that forbids a shuffle can be told from the others.
      Object.assign(project.config.sequence, { sequencer: Sequencer, shuffle: undefined });

      // An environment with a DOM loads the runner as a browser would, and so only from the allowed directories.
      (project.vite ?? project.server).config.server.fs.allow.push(dirname(runner));
    }
    for (const project of new Set([vitest.getRootProject(), ...vitest.projects])) {
      followTeardown(project);
    }
    this.#ignoresErrors = vitest.config.dangerouslyIgnoreUnhandledErrors;
  }

  /** Vitest 3 has both this and its successor. */
  onFinished(_files, errors) {
    this.onTestRunEnd([], errors);
  }

  onTestRunEnd(_modules, errors = []) {
    for (const error of this.#hasEnded || this.#ignoresErrors ? [] : errors) {
      const file = error?.VITEST_TEST_PATH;
      // A crash has a report of its own, which may come after the failed write to its worker.
      if (file || !(hasCrash || error?.code === "EPIPE")) {
        events.report.error(file ? events.nameOfFile(file) : "unhandled error", error);
      }
    }
    this.#hasEnded = true;
  }
}
