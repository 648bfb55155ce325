"""pytest. Each hook is a fixture."""

from collections.abc import Iterable
from pathlib import Path

from ..model import CRASHES, HOOK, Features, File, Result, Step, Suite, Test
from ..runner import REPORT, Runner, junit_cases, junit_result
from .python import PYTHON, code, exit_hook, header

MARKS = {"ignore": "skip", "xfail": "xfail(strict=True)", "xpass": "xfail(strict=True)"}


def fixture(name: str, options: str, setup: Step | None, teardown: Step | None) -> str:
    return f"@pytest.fixture({options})\ndef {name}():\n    {code(setup)}\n    yield\n    {code(teardown)}"


def test_source(test: Test) -> str:
    name, body = test.name, code(test.body)
    if test.form == "nested":
        return f"class Test_{name}:\n    class TestInner:\n        def test_{name}(self): {body}"
    if test.form == "dynamic":
        return f'def made(value): {body}\nglobals()["test_{name}"] = pytest.mark.parametrize("value", ["a b"])(made)'
    if test.hooks:
        around = fixture(f"around_{name}", "", test.hooks.get("before"), test.hooks.get("after"))
        return f"{around}\ndef test_{name}(around_{name}): {body}"
    mark = f"@pytest.mark.{MARKS[test.body.outcome]}\n" if test.body.outcome in MARKS else ""
    return f"{mark}def test_{name}(): {body}"


def file_source(file: File) -> list[str]:
    shared = fixture("of_file", 'scope="module", autouse=True', file.hooks.get("setup"), file.hooks.get("teardown"))
    return [code(file.hooks.get("import")), exit_hook(file.hooks.get("exit")), shared, *map(test_source, file.tests)]


class Pytest(Runner):
    name = "pytest"
    probes = (f"{PYTHON} -m pytest --version",)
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
            "run_setup": ("pass", "fail"),
            "run_teardown": ("pass", "fail"),
            "run_exit": ("fail",),
        },
        imitations=(b"FAILED test_a.py::test_ghost - assert 0\n", b"=== 1 failed in 0.01s ===\n"),
    )

    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        options = 'scope="session", autouse=True'
        shared = [fixture("of_run", options, suite.hooks.get("run_setup"), suite.hooks.get("run_teardown"))]
        if hook := suite.hooks.get("run_exit"):
            shared.append(f'def pytest_sessionfinish(session): step("{hook.name}", b""); session.exitstatus = 1')

        files = {"conftest.py": shared, **{f"test_{file.name}.py": file_source(file) for file in suite.files}}
        sources = {path: "\n".join([header(trace), "import pytest", *lines, ""]) for path, lines in files.items()}
        return {"pytest.ini": "[pytest]\naddopts = --assert=plain --tb=short -p no:cacheprovider\n", **sources}

    def command(self, suite: Suite) -> list[str]:
        return [PYTHON, "-m", "pytest", "--continue-on-collection-errors", *(["-s"] if suite.seed % 2 else [])]

    def native_command(self, suite: Suite) -> list[str]:
        return [*self.command(suite), f"--junitxml={REPORT}"]

    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        for case in junit_cases(directory / REPORT):
            title, result = junit_result(case)
            is_expected = result == "skipped" and case.find("skipped[@type='pytest.xfail']") is not None
            yield title, "passed" if is_expected else result
