"""Runs this interpreter's tests of the system interface natively and under `orrery-sim exec`, and lists differences.

Of the tests that pass natively, 97% must pass, and each of the others must have made a call that is reported.
Exits with 0 if so, with 1 if not, and with 77 if this machine cannot run the comparison.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib.util
import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from runner import MARK, is_left_out

MODULES = "os posix socket select signal threading subprocess mmap fcntl shutil time".split()
MIN_PERCENT = 97
UNAVAILABLE = 77
# The real time for one test, in seconds.
TIMEOUT = 180
REPORT = "orrery-sim: not checked here: "
DISK_LIMIT = "orrery-sim: the command fills its disk"
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin", "LANG": "C.UTF-8", "TZ": "UTC"}
# A network with loopback alone, and then a user without privileges, as on a node.
NATIVE = [
    *["unshare", "--map-root-user", "--net", "--ipc"],
    *["sh", "-c", 'ip link set lo up && exec "$@"', "sh"],
    *["unshare", "--map-user=1000", "--map-group=1000"],
]


@dataclass
class Result:
    outcome: str
    detail: str = ""
    reports: set[str] = field(default_factory=set)


@dataclass
class ModuleRun:
    tests: dict[str, Result] = field(default_factory=dict)
    # What was reported while the module was imported.
    import_reports: set[str] = field(default_factory=set)
    # What has failed outside any test.
    errors: list[str] = field(default_factory=list)


def lines_of(command: list[str], directory: str) -> Iterator[str]:
    """Yields a command's output, until it ends or one test times out. Then ends its process group."""
    with subprocess.Popen(
        command,
        cwd=directory,
        env={**ENVIRONMENT, "HOME": directory},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    ) as child:
        assert child.stdin and child.stdout
        child.stdin.close()
        rest = b""
        deadline = time.monotonic() + TIMEOUT

        try:
            while time.monotonic() < deadline:
                # A process that a test has left may hold the pipe open.
                has_ended = child.poll() is not None
                if not select.select([child.stdout], [], [], 1)[0]:
                    if has_ended:
                        return
                    continue
                if not (chunk := os.read(child.stdout.fileno(), 1 << 16)):
                    return

                *lines, rest = (rest + chunk).split(b"\n")
                if any(line.startswith(MARK.encode()) for line in lines):
                    deadline = time.monotonic() + TIMEOUT
                yield from (line.decode(errors="replace") for line in lines)
            yield f"no progress in {TIMEOUT} s of real time"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)


def read_results(lines: Iterator[str], run: ModuleRun) -> bool:
    """Adds the results of one process. Returns whether it has ended early, so that another must run the rest."""
    count_before = len(run.tests)
    reports: set[str] = set()
    output: list[str] = []
    event = name = ""

    for line in lines:
        if REPORT in line:
            reports.add(line.partition(REPORT)[2])
        elif line.startswith(DISK_LIMIT):
            reports.add(line)
        elif line.startswith(MARK):
            event, name, detail = json.loads(line[len(MARK) :])
            if event == "loaded":
                run.import_reports |= reports
            elif event == "fixture":
                run.errors.append(f"{name}: {detail}")
            elif event in ("passed", "failed", "skipped", "disabled"):
                run.tests[name] = Result(event, detail, reports)
            reports = set()
            output = []
        elif line and not line.startswith("orrery-sim: not checked"):
            output = [*output[-9:], line]

    if event == "started":
        run.tests[name] = Result("did not end", "\n".join(output), reports)
    elif event != "finished":
        run.errors.extend(output)
    return event != "finished" and len(run.tests) > count_before


def run_module(launcher: list[str], module: str, text: str, skipped: list[str]) -> ModuleRun:
    run = ModuleRun()
    while True:
        with tempfile.TemporaryDirectory(prefix="cpython-") as directory:
            shutil.copy(Path(__file__).with_name("runner.py"), directory)
            Path(directory, "done").write_text("\n".join([*skipped, *run.tests]))
            if not read_results(lines_of([*launcher, sys.executable, "-B", "runner.py", module, text], directory), run):
                return run


def native_outcomes(module: str, text: str, cache: Path | None) -> dict[str, str]:
    """Returns the outcome of each selected test. A cache holds those of the entire module."""
    file = cache / f"{module}-{sys.hexversion:x}.json" if cache else None
    if file and file.exists():
        cached = json.loads(file.read_text())
        return {name: outcome for name, outcome in cached.items() if text in name and not is_left_out(name)}

    run = run_module(NATIVE, module, text, [])
    outcomes = {name: result.outcome for name, result in run.tests.items()}
    if not text and "passed" not in outcomes.values():
        sys.exit("\n".join([f"no test of {module} passes natively", *run.errors]))

    if file and not text:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(outcomes))
    return outcomes


def startup_reports(launcher: list[str]) -> set[str]:
    """Returns what every start of the interpreter reports, and which therefore explains no difference."""
    with tempfile.TemporaryDirectory(prefix="cpython-") as directory:
        lines = lines_of([*launcher, sys.executable, "-Bc", "import test.support"], directory)
        return {line.partition(REPORT)[2] for line in lines if REPORT in line}


def differences(run: ModuleRun, expected: list[str], noise: set[str]) -> dict[str, Result]:
    """Returns the expected tests that have not passed, each with the reports that can explain that."""

    def relevant(reports: set[str]) -> set[str]:
        return {report for report in reports - noise if "__pycache__" not in report}

    differing = {}
    for name in expected:
        result = run.tests.get(name, Result("did not run"))
        reports = relevant(result.reports)

        # A module probes for features when it is imported, and skips the tests of those that are refused.
        if result.outcome == "disabled" and not reports:
            reports = {f"at import: {report}" for report in relevant(run.import_reports)}
        if result.outcome != "passed":
            differing[name] = Result(result.outcome, result.detail, reports)
    return differing


def missing_prerequisite() -> str | None:
    if not importlib.util.find_spec("test") or not importlib.util.find_spec("test.test_os"):
        return f"{sys.executable} lacks CPython's tests; put one that has them first on the PATH"

    probe = subprocess.run(["env", *NATIVE, "true"], env=ENVIRONMENT, capture_output=True, text=True)
    return f"CPython's tests need a network namespace: {probe.stderr.strip()}" if probe.returncode else None


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("simulator", help="the path of orrery-sim")
    parser.add_argument("modules", nargs="*", default=MODULES, help=f"default: {' '.join(MODULES)}")
    parser.add_argument("--match", default="", metavar="TEXT", help="run only the tests whose names contain this")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--cache", type=Path, metavar="DIR", help="keep the native outcomes here, and reuse them")

    arguments = parser.parse_args()
    if not shutil.which(os.path.abspath(arguments.simulator)):
        parser.error(f"{arguments.simulator} is not an executable file")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    if reason := missing_prerequisite():
        print(reason)
        return UNAVAILABLE

    launcher = [os.path.abspath(arguments.simulator), "exec", "--verbose", f"--seed={arguments.seed}", "--"]
    noise = startup_reports(launcher)
    total = passed = silent = 0

    for module in arguments.modules:
        native = native_outcomes(module, arguments.match, arguments.cache)
        expected = [name for name, outcome in native.items() if outcome == "passed"]
        run = run_module(launcher, module, arguments.match, [name for name in native if native[name] != "passed"])
        differing = differences(run, expected, noise)

        for name, result in differing.items():
            print(f"{'reported' if result.reports else 'SILENT'} {name}: {result.outcome}")
            reports = [f"not checked: {report}" for report in sorted(result.reports)]
            print(textwrap.indent("\n".join([result.detail.strip(), *reports]), "    "))
        if any(name not in run.tests for name in expected):
            print("outside any test:", *run.errors, sep="\n")
        print(f"{module}: {len(expected) - len(differing)} of {len(expected)} pass", flush=True)

        total += len(expected)
        passed += len(expected) - len(differing)
        silent += sum(not result.reports for result in differing.values())

    percent = 100 * passed / max(total, 1)
    print(f"CPython {sys.version.split()[0]}: {passed} of {total} pass ({percent:.1f}%), and {silent} differ silently")
    return int(percent < MIN_PERCENT or silent > 0)


if __name__ == "__main__":
    sys.exit(main())
