"""`python -m unittest`. It has no report, so the native run gets a class of results that writes one."""

import json
from collections.abc import Iterable
from pathlib import Path
from textwrap import indent

from ..model import CRASHES, HOOK, Features, File, Result, Suite, Test
from ..runner import REPORT, Runner, read_report
from .python import PYTHON, code, exit_hook, header

DECORATORS = {"ignore": 'skip("not today")', "xfail": "expectedFailure", "xpass": "expectedFailure"}

REPORTER = f"""import json, unittest
class Result(unittest.TextTestResult):
    pass
def record(method, result):
    def add(self, test, *details):
        getattr(unittest.TextTestResult, method)(self, test, *details)
        if method != "addSubTest" or details[1]:
            with open("{REPORT}", "a") as report:
                print(json.dumps([test.id(), result]), file=report)
    setattr(Result, method, add)
for method in ("addSuccess", "addExpectedFailure"):
    record(method, "passed")
for method in ("addFailure", "addError", "addUnexpectedSuccess", "addSubTest"):
    record(method, "failed")
record("addSkip", "skipped")
unittest.TextTestRunner.resultclass = Result
unittest.main(module=None)
"""


def method_source(test: Test) -> str:
    body = code(test.body)
    if test.form == "nested":
        body = f"with self.subTest(part=1): {body}\n    with self.subTest(part=2): pass"
    if test.form == "dynamic":
        return f'locals()["test_{test.name}"] = lambda self: self.made_{test.name}()\ndef made_{test.name}(_): {body}'
    decorator = f"@unittest.{DECORATORS[test.body.outcome]}\n" if test.body.outcome in DECORATORS else ""
    return f"{decorator}def test_{test.name}(self):\n    {body}"


def file_source(file: File, is_by_module: bool) -> list[str]:
    members = [method_source(test) for test in file.tests]
    for method, place in (("setUp", "before"), ("tearDown", "after")):
        members.append(f"def {method}(self):\n    pass")
        for test in file.tests:
            steps = [step for each, step in test.hooks.items() if each == place]
            members += [f'    if self.id().endswith("{test.name}"): {code(step)}' for step in steps]

    lines = [code(file.hooks.get("import")), exit_hook(file.hooks.get("exit"))]
    for prefix, step in (("setUp", file.hooks.get("setup")), ("tearDown", file.hooks.get("teardown"))):
        if is_by_module:
            lines.append(f"def {prefix}Module(): {code(step)}")
        else:
            members.append(f"@classmethod\ndef {prefix}Class(cls): {code(step)}")
    return [*lines, "class Cases(unittest.TestCase):", indent("\n".join(members), "    "), ""]


class Unittest(Runner):
    name = "unittest"
    probes = (f"{PYTHON} --version",)
    features = Features(
        outcomes=("pass", "fail", "skip", "ignore", "xfail", "xpass", *CRASHES),
        forms=("nested", "dynamic"),
        hooks={
            "before": (*HOOK, "skip"),
            "after": HOOK,
            "import": (*HOOK, "syntax"),
            "setup": (*HOOK, "skip"),
            "teardown": HOOK,
            "exit": ("exit1",),
        },
        imitations=(b"FAIL: test_ghost (test_a.Cases.test_ghost)\n", b"Ran 0 tests in 0.000s\n\nOK\n"),
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        files = {f"test_{file.name}.py": file_source(file, suite.seed % 2 == 1) for file in suite.files}
        return {"reporter.py": REPORTER, **{path: "\n".join([header(trace), *lines]) for path, lines in files.items()}}

    def command(self, suite: Suite) -> list[str]:
        return [PYTHON, "-m", "unittest"]

    def native_command(self, suite: Suite) -> list[str]:
        return [PYTHON, "reporter.py"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        return map(json.loads, read_report(directory / REPORT).splitlines())
