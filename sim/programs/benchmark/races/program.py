"""What the benchmark knows about a program, wherever it comes from."""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path


class Language(Enum):
    C = "C"
    CPP = "C++"
    RUST = "Rust"
    GO = "Go"
    JAVA = "Java"
    PYTHON = "Python"


SUFFIXES = {
    ".c": Language.C,
    ".cc": Language.CPP,
    ".cpp": Language.CPP,
    ".rs": Language.RUST,
    ".go": Language.GO,
    ".java": Language.JAVA,
    ".py": Language.PYTHON,
}


@dataclass(frozen=True)
class Command:
    directory: Path
    words: list[str]
    environment: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Program:
    name: str
    language: Language
    symptom: re.Pattern[str]
    """Matches the output of a run that fails through the bug, and not in another way."""
    race_lines: frozenset[str]
    """The lines that are part of the race, as `FILE:LINE` without a directory."""
    build: Callable[[], Command]
    build_twin: Callable[[], Command] | None
    is_published: bool = False
