"""The report that `exec` prints on the standard error after a sweep has failed."""

import re
from dataclasses import dataclass

FAILED = re.compile(r"orrery-sim: seed (\d+) failed: .*")
STALLS = re.compile(r"orrery-sim: the failure needs (no|\d+) stalls?")
NUMBERED = re.compile(r"(orrery-sim:)?\s*\d+\. ")
MEANWHILE = re.compile(r"\s*meanwhile ")
PLACE = re.compile(r"[\w.+-]+:\d+")


@dataclass(frozen=True)
class Report:
    seed: int
    text: str
    stalls: int | None
    """The number that shrinking has left, or None if the report has none."""
    places: frozenset[str]
    """The lines that it blames, as `FILE:LINE` without a directory."""
    other_places: frozenset[str]
    """The lines at which other threads use the same data during a stall, or wait."""


def find_places(lines: list[str]) -> frozenset[str]:
    return frozenset(PLACE.findall("\n".join(lines)))


def parse_report(stderr: str) -> Report | None:
    failed = FAILED.search(stderr)
    if failed is None:
        return None

    rest = stderr[failed.end() :]
    stalls = None
    if needs := STALLS.search(rest):
        stalls = 0 if needs[1] == "no" else int(needs[1])

    lines = [line for line in rest.splitlines() if stalls == 0 or NUMBERED.match(line)]
    other_lines = [line for line in rest.splitlines() if MEANWHILE.match(line)]
    return Report(int(failed[1]), rest.strip(), stalls, find_places(lines), find_places(other_lines))
