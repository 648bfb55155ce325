"""ctest. Each step is a shell script, and each hook a fixture, which ctest reports as a test."""

import re
from collections.abc import Iterable
from pathlib import Path

from ..model import CRASHES, HOOK, Features, Result, Step, Suite
from ..runner import REPORT, Runner, read_report

SKIP_CODE = 77
ENDINGS = {
    "fail": "exit 3",
    "xfail": "exit 3",
    "abort": "kill -ABRT $$",
    "exit1": "exit 1",
    "skip": f"exit {SKIP_CODE}",
}
PROPERTIES = {"ignore": "DISABLED TRUE", "xfail": "WILL_FAIL TRUE", "xpass": "WILL_FAIL TRUE"}

# Its XML has the noise as it is, and so is not well-formed.
CASE = re.compile(r'<testcase name="(\w+)"[^>]* status="(\w+)"[^>]*>\s*(?:<skipped message="([^"]*)")?')


def script(step: Step, trace: Path) -> str:
    noise = "".join(f"\\{byte:03o}" for byte in step.noise)
    return f"echo {step.name} >> '{trace}'\nprintf '{noise}'\n{ENDINGS.get(step.outcome, 'exit 0')}\n"


def declaration(step: Step, fixtures: str) -> str:
    properties = f"SKIP_RETURN_CODE {SKIP_CODE} {PROPERTIES.get(step.outcome, '')} {fixtures}"
    return f"add_test({step.name} /bin/sh {step.name}.sh)\nset_tests_properties({step.name} PROPERTIES {properties})\n"


class Ctest(Runner):
    name = "ctest"
    probes = ("ctest --version",)
    features = Features(
        outcomes=("pass", "fail", "skip", "ignore", "xfail", "xpass", *CRASHES),
        forms=(),
        hooks={"setup": HOOK, "teardown": HOOK, "run_setup": HOOK, "run_teardown": HOOK},
        imitations=(b"1/1 Test #1: ghost ......***Failed    0.00 sec\n", b"    Start 9: ghost\n"),
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        text = ""
        for fixture, hooks in (("run", suite.hooks), *((file.name, file.hooks) for file in suite.files)):
            for place, step in hooks.items():
                text += declaration(step, f"FIXTURES_{'SETUP' if place.endswith('setup') else 'CLEANUP'} {fixture}")
        for file in suite.files:
            text += "".join(declaration(test.body, f'FIXTURES_REQUIRED "run;{file.name}"') for test in file.tests)
        return {"CTestTestfile.cmake": text, **{f"{step.name}.sh": script(step, trace) for step in suite.steps()}}

    def command(self, suite: Suite) -> list[str]:
        return ["ctest", *(["-j", "2"] if suite.seed % 2 else [])]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), "--output-junit", REPORT]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        for title, status, reason in CASE.findall(read_report(directory / REPORT)):
            if status == "disabled" or reason.startswith("SKIP_RETURN_CODE"):
                yield title, "skipped"
            else:
                yield title, "passed" if status == "run" else "failed"
