"""Takes the place of `python -m unittest`, to carry out a selection and to report each test."""

from __future__ import annotations

import sys
import traceback
import unittest
from collections.abc import Iterator
from importlib.util import find_spec
from typing import Any, NamedTuple

from orrery_sim_events import Run, leave_search_path

RUN = Run()


class Outcome(NamedTuple):
    event: str
    message: str = ""
    place: str | None = None


class Result(unittest.TextTestResult):
    """Keeps the outcome of the current test, its subtests and its fixtures."""

    outcome: Outcome | None = None
    # Whether a class or a module is being torn down. A failure of that belongs to none of its tests.
    is_between_tests = False

    def record(self, outcome: Outcome) -> None:
        # The first failure outranks all else, and a pass outranks a skipped subtest.
        if self.outcome is None or self.outcome.event != "failed":
            self.outcome = outcome

    def record_exception(self, test: Any, error: Any) -> None:
        kind, value, frames = error
        # A syntax error has its indented source before its message.
        lines = [line for line in traceback.format_exception_only(kind, value) if not line.startswith(" ")]
        first_line = "".join(lines).partition("\n")[0]
        place = RUN.place_in(frames)
        details = "".join(traceback.format_exception(kind, value, frames))
        if self.is_between_tests:
            RUN.error(f"{test}: {first_line}\n{details}")
        else:
            self.record(Outcome("failed", f"{first_line}\n{details}", place))

    def addSuccess(self, test: Any) -> None:
        self.record(Outcome("passed"))
        super().addSuccess(test)

    def addExpectedFailure(self, test: Any, err: Any) -> None:
        self.record(Outcome("passed"))
        super().addExpectedFailure(test, err)

    def addUnexpectedSuccess(self, test: Any) -> None:
        self.record(Outcome("failed", "unexpected success"))
        super().addUnexpectedSuccess(test)

    def addSkip(self, test: Any, reason: str) -> None:
        self.outcome = self.outcome or Outcome("skipped")
        super().addSkip(test, reason)

    def addFailure(self, test: Any, err: Any) -> None:
        self.record_exception(test, err)
        super().addFailure(test, err)

    def addError(self, test: Any, err: Any) -> None:
        self.record_exception(test, err)
        super().addError(test, err)

    def addSubTest(self, test: Any, subtest: Any, err: Any) -> None:
        if err is None:
            self.record(Outcome("passed"))
        else:
            self.record_exception(test, err)
        super().addSubTest(test, subtest, err)


class Runner(unittest.TextTestRunner):
    resultclass: Any = Result


class Case(NamedTuple):
    name: str
    test: Any

    def levels(self) -> list[str]:
        kind = type(self.test)
        return [kind.__module__, kind.__qualname__, self.name]


def leaves_of(test: Any) -> Iterator[Any]:
    """Flattens a suite. One with a `run` of its own may set its tests up, so it stays intact and counts as one test."""
    if isinstance(test, unittest.TestSuite) and type(test).run is unittest.TestSuite.run:
        for child in test:
            yield from leaves_of(child)
    else:
        yield test


def cases_of(suite: Any) -> Iterator[Case]:
    for test in leaves_of(suite):
        kind = type(test)
        if kind.__module__ == "unittest.loader" and kind.__name__ == "_FailedTest":
            # The loader wraps the error of an import in a test.
            details = str(test._exception).strip()
            cause = details.rpartition("\n")[2]
            RUN.error(f"cannot load {test._testMethodName}: {cause}\n{details}")
        else:
            name = test.id() if hasattr(test, "id") else f"{kind.__module__}.{kind.__qualname__}"
            yield Case(RUN.unique_name(name), test)


def tear_down(result: Any, test: Any, following: Any) -> None:
    """Ends the fixtures that the following test does not share. unittest would do that as a part of that test."""
    if type(following) is type(test):
        return
    suite: Any = unittest.TestSuite()
    suite._tearDownPreviousClass(None, result)

    module = type(test).__module__
    if following is not None and type(following).__module__ == module:
        # A class without fixtures keeps the module set up.
        result._previousTestClass = type("Finished", (), {"__module__": module})
    else:
        suite._handleModuleTearDown(result)
        result._previousTestClass = None


def run_cases(cases: list[Case], result: Any) -> None:
    # With this, a suite leaves its fixtures set up when it ends.
    result._testRunEntered = True
    of_fixture = Outcome("skipped")

    # A test that has run is dropped, as unittest does, because it may hold resources.
    cases.reverse()
    while cases:
        name, test = cases.pop()
        result.outcome = None
        started = result.testsRun

        RUN.begin(name)
        unittest.TestSuite([test]).run(result)
        if result.testsRun == started:
            # A class or a module fails to set up only once, and then none of its tests starts.
            of_fixture = result.outcome = result.outcome or of_fixture
        RUN.end(name, *(result.outcome or Outcome("skipped")))

        result.is_between_tests = True
        tear_down(result, test, cases[-1].test if cases else None)
        result.is_between_tests = False


class Program(unittest.TestProgram):
    test: Any

    def runTests(self) -> None:
        cases = list(cases_of(self.test))
        for name, _ in cases:
            RUN.write("listed", test=name)
        cases = RUN.arranged([case for case in cases if RUN.selects(case.name)], Case.levels)

        self.failfast = False
        self.test = lambda result: run_cases(cases, result)
        super().runTests()


if __name__ == "__main__":
    leave_search_path()
    # A child of multiprocessing imports the main module again, unless that is the `__main__` of a package.
    sys.modules[__name__].__spec__ = find_spec("unittest.__main__")
    sys.argv[0] = "python -m unittest"
    Program(module=None, testRunner=Runner)
