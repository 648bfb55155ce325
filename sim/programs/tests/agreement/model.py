"""A suite, in terms that no runner owns, and how it is drawn from a seed.

The body of each test and each hook is a *step*, with a unique name such as `k07`. A step appends that name to the
file `trace`, prints its noise, and then has its outcome. So the trace shows how far the native run has come, even if
a crash has destroyed the report. Nothing is random at run time.
"""

import random
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Literal

Result = Literal["passed", "failed", "skipped"]

# `skip` is decided at run time, and `ignore` is declared. `xfail` and `xpass` are declared to fail, and only the first
# does. `syntax` does not compile.
Outcome = Literal["pass", "fail", "abort", "exit0", "exit1", "skip", "ignore", "xfail", "xpass", "syntax"]

# A `nested` or `parallel` test has its step in a subtest, and a `dynamic` one is declared at run time.
Form = Literal["plain", "nested", "parallel", "dynamic", "doc"]

# `before` and `after` belong to one test, those with `run` to the suite, and the others to a file. `exit` changes the
# exit code when all tests have ended.
Place = Literal["before", "after", "import", "setup", "teardown", "exit", "run_setup", "run_teardown", "run_exit"]

CRASHES: tuple[Outcome, ...] = ("abort", "exit0", "exit1")
FAULTS: tuple[Outcome, ...] = ("fail", "xpass", "syntax", *CRASHES)
# The outcomes of a hook in most runners.
HOOK: tuple[Outcome, ...] = ("pass", "fail", "abort", "exit1")

SET_UP: tuple[Place, ...] = ("import", "setup", "run_setup")
NAME = re.compile(r"k\d\d")

NOISE = (
    b"no final newline",
    b"tree\n    leaf",
    b"    indented\n\tand a tab\n",
    b"INFO | status: [queued]\n",
    b"--- FAIL: TestGhost (0.00s)\n",
    b"not \xff\xfe UTF-8 \xc3\n",
    b"\x1b[31mred\x1b[0m\r\n",
)


@dataclass(frozen=True)
class Features:
    """What a runner can express."""

    outcomes: tuple[Outcome, ...]
    forms: tuple[Form, ...]
    hooks: Mapping[Place, tuple[Outcome, ...]]
    # Lines that look like those of its report.
    imitations: tuple[bytes, ...]
    has_only: bool = False


@dataclass
class Step:
    name: str
    outcome: Outcome
    noise: bytes


@dataclass
class Test:
    body: Step
    form: Form
    hooks: dict[Place, Step] = field(default_factory=dict)
    is_only: bool = False

    @property
    def name(self) -> str:
        return self.body.name

    def steps(self) -> list[Step]:
        return [self.body, *self.hooks.values()]

    def own_result(self) -> Result:
        """Returns its result if it is reached, and if no shared hook interferes."""
        outcomes = [step.outcome for step in self.steps()]
        if any(outcome in FAULTS for outcome in outcomes):
            return "failed"
        return "skipped" if "skip" in outcomes or "ignore" in outcomes else "passed"


@dataclass
class File:
    name: str
    tests: list[Test]
    hooks: dict[Place, Step] = field(default_factory=dict)


@dataclass
class Suite:
    seed: int
    files: list[File]
    hooks: dict[Place, Step] = field(default_factory=dict)

    def tests(self) -> list[Test]:
        return [test for file in self.files for test in file.tests]

    def shared_hooks(self) -> Iterator[tuple[Place, Step, list[Test]]]:
        """Yields each hook of a file or of the run, with the tests that share it."""
        for place, step in self.hooks.items():
            yield place, step, self.tests()
        for file in self.files:
            for place, step in file.hooks.items():
                yield place, step, file.tests

    def steps(self) -> list[Step]:
        return [step for test in self.tests() for step in test.steps()] + [step for _, step, _ in self.shared_hooks()]


def draw(runner: str, features: Features, seed: int) -> Suite:
    """Returns a healthy suite, into which two of three seeds put one to three faults."""
    dice = _Dice(f"{runner} {seed}", features)
    suite = Suite(seed, [dice.file(name) for name in "abc"[: dice.choice((1, 1, 2, 2, 3))]])

    # A suite that skips everything has no verdict, so no harmless change touches this test or skips its file.
    anchor = suite.files[0].tests[0]
    for test in suite.tests():
        if test is not anchor and test.form == "plain" and dice.random() < 0.3:
            test.body.outcome = dice.choice([each for each in features.outcomes if each not in FAULTS])
    for _ in range(dice.randint(0, 2)):
        dice.add_hook(suite, is_fault=False)

    for _ in range(dice.choice((0, 0, 1, 1, 2, 3))):
        if dice.random() < 0.5:
            dice.add_hook(suite, is_fault=True)
        else:
            dice.break_test(dice.choice(suite.tests()))

    # After a crash, the model must supply the results, and it does not know which tests `only` hides in each runner.
    has_crash = any(step.outcome in CRASHES for step in suite.steps())
    anchor.is_only = features.has_only and not has_crash and dice.random() < 0.25
    return suite


class _Dice(random.Random):
    def __init__(self, seed: str, features: Features) -> None:
        super().__init__(seed)
        self.features = features
        self.numbers = count()

    def step(self, outcome: Outcome) -> Step:
        noise = self.choice(NOISE + self.features.imitations) if self.random() < 0.4 else b""
        return Step(f"k{next(self.numbers):02}", outcome, noise)

    def file(self, name: str) -> File:
        others = self.choices(("plain", "plain", *self.features.forms), k=self.randint(1, 3))
        return File(name, [Test(self.step("pass"), "plain"), *(Test(self.step("pass"), form) for form in others)])

    def break_test(self, test: Test) -> None:
        if test.hooks:
            return
        # A crash beside other running tests has no single culprit.
        if test.form in ("parallel", "doc") or self.random() < 0.4:
            test.body.outcome = "fail"
        else:
            faults = [each for each in self.features.outcomes if each in FAULTS]
            test.body.outcome = self.choice([each for each in faults if each != "xpass" or test.form == "plain"])

    def add_hook(self, suite: Suite, is_fault: bool) -> None:
        choices = [
            (place, outcome)
            for place, outcomes in self.features.hooks.items()
            for outcome in outcomes
            if (outcome in FAULTS) == is_fault
        ]
        place, outcome = self.choice(choices)
        file = self.choice(suite.files)
        test = self.choice(file.tests)
        if outcome == "skip" and file is suite.files[0]:
            return

        if place.startswith("run_"):
            suite.hooks[place] = self.step(outcome)
        elif place not in ("before", "after"):
            file.hooks[place] = self.step(outcome)
        elif test.form == "plain" and test.body.outcome == "pass" and not test.hooks:
            test.hooks[place] = self.step(outcome)
