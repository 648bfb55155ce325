"""Vitest."""

import json
from collections.abc import Iterable
from pathlib import Path

from ..model import CRASHES, Features, Result, Suite
from ..runner import REPORT
from .javascript import HOOKS, JavaScript, jest_results


class Vitest(JavaScript):
    name = "vitest"
    version = "3.2.4"
    extension = "mjs"
    imports = 'import fs from "node:fs";'
    skip = "context.skip();"
    modifiers = {"parallel": ".concurrent", "xfail": ".fails", "xpass": ".fails"}
    features = Features(
        outcomes=("pass", "fail", "skip", "ignore", "xfail", "xpass", *CRASHES),
        forms=("nested", "parallel"),
        hooks={**HOOKS, "run_setup": ("pass", "fail"), "run_teardown": ("pass", "fail"), "run_exit": ("exit1",)},
        imitations=(b" FAIL  ghost.test.mjs > ghost\n", b"      Tests  1 failed (1)\n"),
        has_only=True,
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        sources = super().sources(suite, trace)
        # A configuration costs a start of esbuild, so only a suite with hooks of the run has one.
        if suite.hooks:
            setup = self.exit_hook(suite.hooks.get("run_exit")) + self.code(suite.hooks.get("run_setup"))
            teardown = self.code(suite.hooks.get("run_teardown"))
            functions = f"export function setup() {{ {setup} }}\nexport function teardown() {{ {teardown} }}\n"
            sources["global.mjs"] = self.header(trace) + functions
            sources["vitest.config.mjs"] = f"export default {json.dumps({'test': {'globalSetup': './global.mjs'}})};\n"
        return sources

    def command(self, suite: Suite) -> list[str]:
        return ["node_modules/.bin/vitest", "run", "--globals", "--allowOnly", "--no-cache", "--maxWorkers=1"]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "--reporter=json", f"--outputFile={REPORT}"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        # A test that a crash has left unfinished is `pending`.
        return jest_results(directory, {"passed": "passed", "failed": "failed", "skipped": "skipped"})
