"""`cargo nextest run`, with the sources of `cargo test`."""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from ..model import HOOK, Result, Suite
from ..runner import REPORT, junit_cases, junit_result
from .cargo import Cargo


class Nextest(Cargo):
    name = "nextest"
    probes = ("cargo nextest --version",)
    report_variables = {}
    # It runs no doc test, and a hook at the exit of a program would only fail its list of tests.
    features = replace(
        Cargo.features,
        forms=("nested", "parallel"),
        hooks={"before": HOOK, "after": HOOK, "import": ("abort", "syntax")},
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        config = f'[profile.report.junit]\npath = "{trace.parent / REPORT}"\n'
        return {**super().sources(suite, trace), ".config/nextest.toml": config}

    def command(self, suite: Suite) -> list[str]:
        return ["cargo", "nextest", "run", "--offline", "--no-fail-fast"]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "--profile", "report"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        return map(junit_result, junit_cases(directory / REPORT))
