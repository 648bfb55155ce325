"""The searches for a failure, with `exec` and in a native loop, within a budget of CPU time.

The budget is checked between batches of seeds, which are sized to fit into it. A batch is never cut short, so the time
in which `exec` shrinks a failure does not count against the find.
"""

from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from runner.process import reaped_seconds

from . import process
from .process import Completion, Killed
from .program import Command, Program
from .report import parse_report

MIN_BATCH = 2
MAX_BATCH_GROWTH = 4
NATIVE_IDLE_SECONDS = 2
EXCERPT_CHARACTERS = 300


class Verdict(StrEnum):
    PASSED = "passed"
    FOUND = "found"
    FAILS_OTHERWISE = "fails otherwise"
    DOES_NOT_REPEAT = "does not repeat"
    FALSE_ALARM = "false alarm"


@dataclass(frozen=True)
class Search:
    verdict: Verdict
    passed: int
    """The number of seeds or native runs that have passed."""
    seed: int | None = None
    """The seed that has failed, if `exec` has named one."""
    stalls: int | None = None
    names_line: bool = False
    names_both_halves: bool = False
    """Whether a line of the race is also named for another thread."""
    explanation: str | None = None
    excerpt: str | None = None
    """The end of the output of a failure that is not a find."""


def timeout(budget: float) -> float:
    """Returns the real time after which a command counts as hung. It allows for a busy machine, and for shrinking."""
    return 300 + 20 * budget


def excerpt(failure: Completion) -> str:
    output = (failure.stdout + failure.stderr).strip()[-EXCERPT_CHARACTERS:]
    if isinstance(failure.ending, Killed):
        return f"{failure.ending.value}: {output}"
    return output or f"exit code {failure.ending}"


def shows_bug(program: Program, failure: Completion) -> bool:
    if isinstance(failure.ending, Killed) or failure.ending == 0:
        return False

    # A native run has only a status for its fatal signal, so it gets the words of `exec`.
    fatal_signal = f"ended by signal {-failure.ending}" if failure.ending < 0 else ""
    return any(map(program.symptom.search, [failure.stdout, failure.stderr, fatal_signal]))


@dataclass(frozen=True)
class Simulator:
    executable: Path
    first_seed: int

    def run(self, command: Command, flags: list[str], budget: float) -> Completion:
        variables = [f"--env={name}={value}" for name, value in command.environment.items()]
        words = [str(self.executable), "exec", *flags, *variables, "--", *command.words]
        return process.run(Command(command.directory, words), timeout(budget))

    def sweep(self, command: Command, budget: float) -> tuple[int, Completion | None]:
        """Returns the number of seeds in the batches that have passed, and the batch that has failed, if any."""
        baseline = reaped_seconds()
        passed = 0
        batch = MIN_BATCH

        while True:
            completion = self.run(command, ["--seed", str(self.first_seed + passed), "--seeds", str(batch)], budget)
            if completion.ending != 0:
                return passed, completion

            passed += batch
            used = max(reaped_seconds() - baseline, 0.001)
            if used >= budget:
                return passed, None
            affordable = int((budget - used) * passed / used)
            batch = max(MIN_BATCH, min(MAX_BATCH_GROWTH * passed, affordable))

    def search(self, program: Program, command: Command, budget: float) -> Search:
        passed, failure = self.sweep(command, budget)
        if failure is None:
            return Search(Verdict.PASSED, passed)

        report = parse_report(failure.stderr)
        if report is None:
            return Search(Verdict.FAILS_OTHERWISE, passed, excerpt=excerpt(failure))

        passed = report.seed - self.first_seed
        if not shows_bug(program, failure):
            return Search(Verdict.FAILS_OTHERWISE, passed, report.seed, excerpt=excerpt(failure))

        first, second = (self.run(command, ["--verbose", "--seed", str(report.seed)], budget) for _ in range(2))
        if first != second or not shows_bug(program, first):
            return Search(Verdict.DOES_NOT_REPEAT, passed, report.seed, excerpt=excerpt(second))

        names_line = not program.race_lines.isdisjoint(report.places)
        names_both_halves = names_line and not program.race_lines.isdisjoint(report.other_places)
        return Search(Verdict.FOUND, passed, report.seed, report.stalls, names_line, names_both_halves, report.text)

    def check_twin(self, command: Command, budget: float) -> Search:
        passed, failure = self.sweep(command, budget)
        if failure is None:
            return Search(Verdict.PASSED, passed)

        if report := parse_report(failure.stderr):
            return Search(Verdict.FALSE_ALARM, report.seed - self.first_seed, report.seed, excerpt=excerpt(failure))
        return Search(Verdict.FALSE_ALARM, passed, excerpt=excerpt(failure))


def loop_natively(program: Program, command: Command, budget: float) -> Search:
    baseline = reaped_seconds()
    passed = 0

    while reaped_seconds() - baseline < budget:
        completion = process.run(command, timeout(budget), NATIVE_IDLE_SECONDS)
        if completion.ending is Killed.IDLE or shows_bug(program, completion):
            return Search(Verdict.FOUND, passed)
        if completion.ending != 0:
            return Search(Verdict.FAILS_OTHERWISE, passed, excerpt=excerpt(completion))
        passed += 1
    return Search(Verdict.PASSED, passed)
