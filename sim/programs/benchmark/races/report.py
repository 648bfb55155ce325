"""The report that `exec` prints on the standard error after a sweep has failed."""

import re
from dataclasses import dataclass

FAILED = re.compile(r"orrery-sim: seed (\d+) failed: .*")
STALLS = re.compile(r"orrery-sim: the failure needs (no|\d+) stalls?")
NUMBERED = re.compile(r"(orrery-sim:)?\s*\d+\. ")
PLACE = re.compile(r"[\w.+-]+:\d+")


@dataclass(frozen=True)
class Report:
    seed: int
    stalls: int | None
    """The number that shrinking has left, or None if the report has none."""
    places: frozenset[str]
    """The lines that it blames, as `FILE:LINE` without a directory."""


def parse_report(stderr: str) -> Report | None:
    failed = FAILED.search(stderr)
    if failed is None:
        return None

    rest = stderr[failed.end() :]
    stalls = None
    if needs := STALLS.search(rest):
        stalls = 0 if needs[1] == "no" else int(needs[1])

    lines = [line for line in rest.splitlines() if stalls == 0 or NUMBERED.match(line)]
    return Report(int(failed[1]), stalls, frozenset(PLACE.findall("\n".join(lines))))
