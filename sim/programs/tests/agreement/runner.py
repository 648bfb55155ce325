"""What the comparison needs of a runner, and the helpers that several of them share."""

import os
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from xml.etree import ElementTree

from .model import Features, Result, Suite

# The file in a suite's directory to which a native runner writes its report.
REPORT = "native-report"
# A suite takes seconds. This leaves room for an installation or a busy machine.
TIMEOUT_SECONDS = 300


class Unavailable(Exception):
    """A tool is missing, or cannot be installed."""


class Runner(ABC):
    name: str
    features: Features
    # Commands that succeed if its tools exist.
    probes: tuple[str, ...]
    # Whether it compiles each file into a test program of its own.
    is_compiled = False
    # The variables that its native report needs.
    report_variables: Mapping[str, str] = {}

    @abstractmethod
    def sources(self, suite: Suite, trace: Path) -> dict[str, str]:
        """Returns the files of the suite, by their paths."""

    def prepare(self, directories: Sequence[Path], tools: Path) -> None:
        """Does the work that the suites in these directories can share, after their files are written."""
        return

    def is_file(self, title: str) -> bool:
        """Returns whether the native report, too, has a file of this title as a test, for failures outside tests."""
        return False

    @abstractmethod
    def command(self, suite: Suite) -> list[str]:
        """Returns the command as a user would type it."""

    @abstractmethod
    def native_command(self, suite: Suite) -> list[str]:
        """Returns that command with the flags for a machine-readable report."""

    @abstractmethod
    def results(self, directory: Path, stdout: str) -> Iterable[tuple[str, Result]]:
        """Reads the title and the result of each test from that report."""


def run(
    command: Sequence[str], directory: Path, variables: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """Runs a command. `timeout` ends a hung one with its children, and exits with 124."""
    return subprocess.run(
        ["timeout", "--kill-after", "10", str(TIMEOUT_SECONDS), *command],
        cwd=directory,
        env={**os.environ, **(variables or {})},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        errors="replace",
    )


def read_report(path: Path) -> str:
    """Returns nothing if a crash has prevented the report."""
    return path.read_text(errors="replace") if path.exists() else ""


def junit_cases(path: Path) -> Iterator[ElementTree.Element]:
    if text := read_report(path):
        yield from ElementTree.fromstring(text).iter("testcase")


def junit_result(case: ElementTree.Element) -> tuple[str, Result]:
    tags = {child.tag for child in case}
    title = case.get("name", "")
    if tags & {"failure", "error"}:
        return title, "failed"
    return title, "skipped" if "skipped" in tags else "passed"


def hex_escaped(noise: bytes) -> str:
    return "".join(f"\\x{byte:02x}" for byte in noise)
