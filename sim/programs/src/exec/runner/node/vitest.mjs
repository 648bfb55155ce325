// The plug-in of Vitest in its main process. It is a reporter, since no flag can add a runner or a sequencer to the
// user's configuration.
import { fileURLToPath } from "node:url";
import { createRequire } from "node:module";

// Vite would transform a module that is imported.
const events = createRequire(import.meta.url)("./events.cjs");

class Sequencer {
  sort(files) {
    return events.arrangedFiles(files, (file) => file.moduleId ?? file[1]);
  }
}

export default class Reporter {
  #hasEnded = false;

  onInit(vitest) {
    const runner = fileURLToPath(new URL("vitest_runner.mjs", import.meta.url));
    for (const { config } of [vitest, ...vitest.projects]) {
      Object.assign(config, { bail: 0, runner });
      Object.assign(config.sequence, { sequencer: Sequencer, shuffle: false });
    }
  }

  /** Vitest 3 has both this and its successor. */
  onFinished(_files, errors) {
    this.onTestRunEnd([], errors);
  }

  onTestRunEnd(_modules, errors = []) {
    if (!this.#hasEnded && errors.length > 0) {
      events.report.error("unhandled error", errors[0]);
    }
    this.#hasEnded = true;
  }
}
