"""A directory of programs that are one file each, such as `programs`.

A trailing comment `race` marks each line that is part of a program's race. With the variable FIXED=1, the program is
its own twin, which is correct under every schedule.
"""

import dataclasses
import re
from pathlib import Path

from .build import build_file
from .program import SUFFIXES, Program

DEFAULT_DIRECTORY = Path(__file__).resolve().parent / "programs"
RACE_COMMENT = re.compile(r"(//|#) race\s*$")

REPORTS = ["RACE: "]
DEADLOCKS = ["waits forever", "may wait forever", "all goroutines are asleep"]
# The signals are SIGABRT, SIGBUS and SIGSEGV.
CRASHES = [r"ended by signal (6|7|11)\b", "^panic: ", "^fatal error: ", "panicked at "]
SYMPTOM = re.compile("|".join(REPORTS + DEADLOCKS + CRASHES), re.MULTILINE)


def load_program(source: Path) -> Program:
    lines = enumerate(source.read_text().splitlines(), start=1)
    return Program(
        name=source.stem,
        language=SUFFIXES[source.suffix],
        symptom=SYMPTOM,
        race_lines=frozenset(f"{source.name}:{number}" for number, line in lines if RACE_COMMENT.search(line)),
        build=lambda: build_file(source),
        build_twin=lambda: dataclasses.replace(build_file(source), environment={"FIXED": "1"}),
    )


def load_programs(directory: Path) -> list[Program]:
    return [load_program(path) for path in sorted(directory.resolve().iterdir()) if path.suffix in SUFFIXES]
