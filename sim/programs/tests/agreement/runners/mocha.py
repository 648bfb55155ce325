"""Mocha."""

import json
from collections.abc import Iterable
from pathlib import Path

from ..model import CRASHES, HOOK, Features, Result, Suite, Test
from ..runner import REPORT, read_report
from .javascript import HOOKS, JavaScript

RESULTS: dict[str, Result] = {"passes": "passed", "failures": "failed", "pending": "skipped"}


class Mocha(JavaScript):
    name = "mocha"
    version = "11.7.5"
    shared_hooks = ("before", "after")
    skip = "this.skip();"
    features = Features(
        outcomes=("pass", "fail", "skip", "ignore", *CRASHES),
        forms=("nested", "dynamic"),
        hooks={
            **HOOKS,
            "before": (*HOOK, "skip"),
            "setup": (*HOOK, "skip"),
            # Mocha loads all files first, so a fault in one stops the whole run.
            "import": ("pass",),
            "run_setup": (*HOOK, "syntax"),
            "run_teardown": HOOK,
            "exit": ("exit1",),
        },
        imitations=(b"  1) ghost\n", b"  0 passing (1ms)\n  1 failing\n"),
        has_only=True,
    )

    def test_source(self, test: Test) -> str:
        source = super().test_source(test)
        return f'before(() => {{ describe("late", () => {{ {source} }}); }});' if test.form == "dynamic" else source

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        setup = self.code(suite.hooks.get("run_setup"))
        if suite.seed % 2:
            setup = f"before(() => {{ {setup} }});"
        hooks = f"{setup}\nafter(() => {{ {self.code(suite.hooks.get('run_teardown'))} }});\n"
        return {**super().sources(suite, trace), "root.test.cjs": self.header(trace) + hooks}

    def command(self, suite: Suite) -> list[str]:
        return ["node_modules/.bin/mocha", "*.test.cjs"]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "--reporter", "json", "--reporter-option", f"output={REPORT}"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        report = json.loads(read_report(directory / REPORT) or "{}")
        return [(test["title"], result) for key, result in RESULTS.items() for test in report.get(key, [])]
