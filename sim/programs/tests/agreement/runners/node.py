"""`node --test`. The native run has a reporter that writes its events."""

import json
from collections.abc import Iterable
from pathlib import Path

from ..model import CRASHES, Features, Result, Suite, Test
from ..runner import REPORT, read_report
from .javascript import HOOKS, JavaScript

REPORTER = """module.exports = async function* (events) {
  for await (const { type, data } of events) {
    const result = { "test:pass": data.skip ? "skipped" : "passed", "test:fail": "failed" }[type];
    // A file has an event too, under its path.
    if (result && !data.name.includes("/")) yield JSON.stringify([data.name, result]) + "\\n";
  }
};
"""


class Node(JavaScript):
    name = "node"
    probes = ("node --version",)
    imports = (
        JavaScript.imports + '\nconst { describe, it, before, after, beforeEach, afterEach } = require("node:test");'
    )
    shared_hooks = ("before", "after")
    skip = "context.skip();"
    features = Features(
        outcomes=("pass", "fail", "skip", "ignore", *CRASHES),
        forms=("nested", "parallel", "dynamic"),
        hooks={**HOOKS, "exit": ("exit1",)},
        imitations=(b"not ok 1 - ghost\n", b"# Subtest: ghost\n", b"1..0\n"),
        has_only=True,
    )

    def test_source(self, test: Test) -> str:
        if test.form not in ("parallel", "dynamic"):
            return super().test_source(test)
        subtests = f't.test("one", () => {{ {self.code(test.body)} }}), t.test("two", () => {{}})'
        options = json.dumps({"concurrency": test.form == "parallel"})
        return f'it("{test.name}", {options}, async (t) => {{ await Promise.all([{subtests}]); }});'

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        return {**super().sources(suite, trace), "reporter.cjs": REPORTER}

    def is_file(self, title: str) -> bool:
        return title.endswith(".test.cjs")

    def command(self, suite: Suite) -> list[str]:
        return ["node", "--test"]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "--test-reporter=./reporter.cjs", f"--test-reporter-destination={REPORT}"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        return map(json.loads, read_report(directory / REPORT).splitlines())
