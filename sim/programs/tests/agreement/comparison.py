"""The comparison of a search with the native run. The tests, their results and the exit code must agree.

These are the only differences that it allows:

1. After a crash, we run the tests that the native runner has never reached, or whose results it has lost. They must
   have the results that the model gives them. The test that has crashed fails, even if its `exit(0)` has made the
   native runner end with 0 in the middle of the suite. A test that is declared at run time may stay unknown to both.
2. A failure of shared set-up or teardown may be an entry of `errors` or the test `(outside any test)`, where the native
   runner blames or skips single tests. It must be reported, and a test that it has kept from running must not pass.

A hook that only makes the exit code 1 cannot show beside a failing test, in either run.

A test that a native report omits without a crash, as Mocha's does under `only`, has not run. We may call it skipped.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass

from .model import CRASHES, FAULTS, NAME, SET_UP, Result, Suite, Test
from .runner import Runner

OUTSIDE = "(outside any test)"
SEVERITY: tuple[Result, ...] = ("skipped", "passed", "failed")
NOT_RUN: set[Result | None] = {None, "skipped"}


@dataclass(frozen=True)
class Native:
    code: int
    results: dict[str, Result]
    # The names of the steps that have begun.
    trace: set[str]
    is_built: bool


@dataclass(frozen=True)
class Search:
    code: int
    # The JSON, or an error if there is none.
    text: str
    has_report: bool
    results: dict[str, Result]
    # The failures outside all tests.
    errors: list[str]
    # The tests that the suite does not have.
    ghosts: list[str]


def by_step(results: Iterable[tuple[str, Result]]) -> dict[str, Result]:
    """Keys results by the step that their titles name. Of several, as for a test and its teardown, the worst counts."""
    merged: dict[str, Result] = {}
    for title, result in results:
        if name := NAME.search(title):
            merged[name[0]] = max(result, merged.get(name[0], result), key=SEVERITY.index)
    return merged


def read_search(runner: Runner, code: int, stdout: str, stderr: str) -> Search:
    if not stdout.startswith("{"):
        return Search(code, stderr.strip()[-300:], False, {}, [], [])

    report = json.loads(stdout)
    results: list[tuple[str, Result]] = []
    errors: list[str] = report["errors"]
    ghosts = []
    for test in report["tests"]:
        name, rate = test["name"], test["rate"]
        if OUTSIDE in name or runner.is_file(name):
            errors += [name] if rate["failures"] else []
        elif not NAME.search(name):
            ghosts.append(name)
        elif rate["runs"]:
            results.append((name, "failed" if rate["failures"] else "passed"))
        elif test["verdict"] == "skipped":
            results.append((name, "skipped"))
    return Search(code, stdout, True, by_step(results), errors, ghosts)


def differences(suite: Suite, native: Native, search: Search, is_disturbed: bool) -> list[str]:
    found = []
    codes = _allowed_codes(suite, native, is_disturbed)
    if search.code not in codes:
        remark = " from within a test" if native.code == 0 and not has_passed(suite, native) else ""
        expected = " or ".join(map(str, codes))
        found.append(f"exit code {search.code}; natively {native.code}{remark}; expected {expected}")

    if not search.has_report:
        if not _has_nothing_to_run(suite, native):
            found.append(f"no report: {search.text!r}")
        return found

    tests = {test.name: test for test in suite.tests()}
    for name in sorted({*tests, *native.results, *search.results}):
        ours, theirs = search.results.get(name), native.results.get(name)
        # The fixtures of ctest are hooks in the model, but tests in its report.
        allowed = _allowed_results(suite, native, tests[name]) if name in tests else {theirs}
        if ours not in allowed:
            about = f" ({tests[name].form}, {tests[name].body.outcome})" if name in tests else ""
            expected = " or ".join(sorted(result or "absent" for result in allowed))
            found.append(f"{name}{about} is {ours or 'absent'}; natively {theirs or 'absent'}; expected {expected}")

    found += [f"the suite has no test {name!r}" for name in search.ghosts]
    return found + _differences_outside_tests(suite, native, search)


def has_passed(suite: Suite, native: Native) -> bool:
    is_cut_short = any(
        test.body.outcome == "exit0" and test.name in native.trace and test.name not in native.results
        for test in suite.tests()
    )
    return native.code == 0 and not is_cut_short


def _has_nothing_to_run(suite: Suite, native: Native) -> bool:
    has_begun = any(step.name in native.trace for test in suite.tests() for step in test.steps())
    return native.code != 0 and not (native.is_built and (native.results or has_begun))


def _allowed_codes(suite: Suite, native: Native, is_disturbed: bool) -> list[int]:
    if has_passed(suite, native):
        return [0] if is_disturbed else [0, 2]
    return [1, 2] if _has_nothing_to_run(suite, native) else [1]


def _allowed_results(suite: Suite, native: Native, test: Test) -> set[Result | None]:
    theirs = native.results.get(test.name)
    has_run = test.name in native.trace
    has_crashed = any(step.outcome in CRASHES and step.name in native.trace for step in suite.steps())
    hooks = [(place, step.outcome) for place, step, tests in suite.shared_hooks() if test in tests]
    faults = [place for place, outcome in hooks if outcome in FAULTS]

    has_skipping_hook = any(outcome == "skip" for _, outcome in hooks)
    if not has_run and any(place in SET_UP or has_skipping_hook for place in faults):
        return NOT_RUN | {"failed"}
    if theirs is not None:
        return {theirs, test.own_result()} if faults and theirs == "failed" else {theirs}
    # Jest writes no report after a failed teardown of the run.
    if not has_crashed and not (has_run and "run_teardown" in faults and not native.results):
        return NOT_RUN

    is_skipped = has_skipping_hook or test.own_result() == "skipped"
    expected: set[Result | None] = NOT_RUN if is_skipped else {test.own_result()}
    if test.form == "dynamic":
        expected = expected | {None}
    # The native report is lost, so it may have blamed this test for the teardown.
    return expected | {"failed"} if faults else expected


def _differences_outside_tests(suite: Suite, native: Native, search: Search) -> list[str]:
    faults = [(place, step, tests) for place, step, tests in suite.shared_hooks() if step.outcome in FAULTS]
    if has_passed(suite, native) or not faults:
        return [f"an error that the native run lacks: {error[:200]!r}" for error in search.errors]

    found = []
    for place, step, tests in faults:
        has_happened = step.name in native.trace or step.outcome == "syntax"
        blames_test = any(
            search.results.get(test.name) == "failed" and (test.own_result() != "failed" or place in SET_UP)
            for test in tests
        )
        is_named = f"boom {step.name}" in search.text or search.results.get(step.name) == "failed"
        sets_exit_code = place == "run_exit" or (place, step.outcome) == ("exit", "exit1")
        is_hidden = sets_exit_code and "failed" in search.results.values()
        if has_happened and not (search.errors or blames_test or is_named or is_hidden):
            found.append(f"{step.name} ({place}, {step.outcome}) is not reported")
    return found
