"""Jest, without transforms."""

import json
from collections.abc import Iterable
from pathlib import Path

from ..model import CRASHES, Features, Result, Suite
from ..runner import REPORT
from .javascript import HOOKS, JavaScript, jest_results


class Jest(JavaScript):
    name = "jest"
    version = "29.7.0"
    extension = "js"
    modifiers = {"parallel": ".concurrent", "xfail": ".failing", "xpass": ".failing"}
    features = Features(
        outcomes=("pass", "fail", "ignore", "xfail", "xpass", *CRASHES),
        forms=("nested", "parallel"),
        hooks={**HOOKS, "run_setup": ("pass", "fail"), "run_teardown": ("pass", "fail"), "run_exit": ("exit1",)},
        imitations=(b"FAIL ./ghost.test.js\n", b"Tests:       1 failed, 1 total\n"),
        has_only=True,
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        config: dict[str, object] = {"transform": {}, "watchman": False, "cacheDirectory": "<rootDir>/cache"}
        sources = super().sources(suite, trace)
        hooks = {
            "globalSetup": self.exit_hook(suite.hooks.get("run_exit")) + self.code(suite.hooks.get("run_setup")),
            "globalTeardown": self.code(suite.hooks.get("run_teardown")),
        }
        for key, code in hooks.items():
            if code:
                config[key] = f"./{key}.js"
                sources[f"{key}.js"] = f"{self.header(trace)}module.exports = async () => {{ {code} }};\n"
        return {**sources, "jest.config.json": json.dumps(config)}

    def command(self, suite: Suite) -> list[str]:
        # Each worker costs as much as the rest of the run, so few suites have them.
        return ["node_modules/.bin/jest", "--maxWorkers=2" if suite.seed % 8 == 7 else "--runInBand"]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "--json", f"--outputFile={REPORT}"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        return jest_results(directory, {"passed": "passed", "failed": "failed", "pending": "skipped"})
