"""The result of a program, as a line, and those of all programs, as a table or as JSON."""

import dataclasses
import json
from collections.abc import Callable
from dataclasses import dataclass

from .program import Language
from .search import Search, Verdict

FEW_STALLS = 3
PUBLISHED = "published"


@dataclass
class Result:
    name: str
    language: str
    is_published: bool
    skipped: str | None = None
    """Why the program or its twin could not be built."""
    exec: Search | None = None
    native: Search | None = None
    twin: Search | None = None

    def is_found(self) -> bool:
        return self.exec is not None and self.exec.verdict is Verdict.FOUND

    def is_found_natively(self) -> bool:
        return self.native is not None and self.native.verdict is Verdict.FOUND

    def has_few_stalls(self) -> bool:
        return self.exec is not None and self.exec.stalls is not None and self.exec.stalls <= FEW_STALLS

    def names_line(self) -> bool:
        return self.exec is not None and self.exec.names_line

    def names_both_halves(self) -> bool:
        return self.exec is not None and self.exec.names_both_halves

    def has_false_alarm(self) -> bool:
        return self.twin is not None and self.twin.verdict is Verdict.FALSE_ALARM

    def row(self) -> str:
        """Published cases have a row of their own, because they were not written for this benchmark."""
        return PUBLISHED if self.is_published else self.language

    def __str__(self) -> str:
        if self.exec is None:
            return f"SKIPPED: {self.skipped}"

        parts = [describe_exec(self.exec)]
        if self.native:
            parts.append(f"native: {describe_native(self.native)}")
        if self.twin:
            parts.append(f"twin: {describe_twin(self.twin)}")
        return "; ".join(parts)


COLUMNS: dict[str, Callable[[Result], bool]] = {
    "programs": lambda result: result.skipped is None,
    "found by exec": Result.is_found,
    "found natively": Result.is_found_natively,
    f"at most {FEW_STALLS} stalls": Result.has_few_stalls,
    "line named": Result.names_line,
    "both halves": Result.names_both_halves,
    "false alarms": Result.has_false_alarm,
}


def describe_failure(search: Search) -> str:
    where = "" if search.seed is None else f" at seed {search.seed}"
    return f"{search.verdict.upper()}{where}: {search.excerpt!r}"


def describe_exec(search: Search) -> str:
    if search.verdict is Verdict.PASSED:
        return f"missed in {search.passed} seeds"
    if search.verdict is not Verdict.FOUND:
        return f"missed, {describe_failure(search)}"

    stalls = {None: "not shrunk", 0: "no stall", 1: "1 stall"}.get(search.stalls, f"{search.stalls} stalls")
    lines = "line named" if search.names_line else "no line named"
    return f"found at seed {search.seed}, {stalls}, {'both halves named' if search.names_both_halves else lines}"


def describe_native(search: Search) -> str:
    if search.verdict is Verdict.PASSED:
        return f"missed in {search.passed} runs"
    return f"found in run {search.passed + 1}" if search.verdict is Verdict.FOUND else describe_failure(search)


def describe_twin(search: Search) -> str:
    return f"passes {search.passed} seeds" if search.verdict is Verdict.PASSED else describe_failure(search)


def summarize(results: list[Result]) -> dict[str, dict[str, int]]:
    names = [language.value for language in Language] + [PUBLISHED]
    rows = {name: [result for result in results if result.row() == name] for name in names} | {"total": results}
    return {
        name: {title: sum(map(counts, members)) for title, counts in COLUMNS.items()}
        for name, members in rows.items()
        if members
    }


def to_table(results: list[Result]) -> str:
    width = len(PUBLISHED)
    lines = ["  ".join([" " * width, *COLUMNS])]
    for name, counts in summarize(results).items():
        lines.append("  ".join([f"{name:{width}}", *(f"{count:{len(title)}}" for title, count in counts.items())]))
    return "\n".join(lines)


def to_json(results: list[Result]) -> str:
    programs = [dataclasses.asdict(result) for result in results]
    return json.dumps({"programs": programs, "summary": summarize(results)}, indent=2)
