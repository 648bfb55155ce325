"""Runs one module of CPython's tests, and marks the start and the end of each test on the standard error.

Usage: runner.py MODULE TEXT. It runs the tests whose names contain TEXT, except those that the file `done` lists.
"""

from __future__ import annotations

import fcntl
import importlib
import json
import os
import sys
import unittest
from collections.abc import Iterator
from pathlib import Path

MARK = "@@cpython "
# Some tests replace the standard error, and others count on the low descriptors.
FIRST_DESCRIPTOR = 200
MAX_DETAIL = 1500
# A network namespace does not confine the sockets of a virtual machine, or a change of the host's name.
UNCONFINED = ("VSOCK", "sethostname")
# The manual lists these as missing. Only some kernels have them, so their tests would tie the verdict to the host.
UNSUPPORTED = ("UDPLITE",)


def is_left_out(name: str) -> bool:
    return any(part in name for part in UNCONFINED + UNSUPPORTED)


def is_disabled(test: unittest.TestCase) -> bool:
    """Returns whether a decorator has skipped a test when its module was imported."""
    method = getattr(test, test.id().rpartition(".")[2], None)
    return any(getattr(item, "__unittest_skip__", False) for item in (test, method))


class Reporter(unittest.TestResult):
    def __init__(self) -> None:
        super().__init__()
        self.descriptor = fcntl.fcntl(2, fcntl.F_DUPFD_CLOEXEC, FIRST_DESCRIPTOR)
        self.process = os.getpid()

    def mark(self, event: str, name: str = "", detail: str = "") -> None:
        # The child of a test that has gone wrong must not run the other tests too.
        if os.getpid() != self.process:
            os._exit(1)
        os.write(self.descriptor, f"\n{MARK}{json.dumps([event, name, detail[-MAX_DETAIL:]])}\n".encode())

    def mark_fixtures(self) -> None:
        """Reports what has failed between two tests, such as `setUpClass`."""
        for fixture, detail in self.errors + self.skipped:
            self.mark("fixture", fixture.id(), detail)
        self.clear()

    def clear(self) -> None:
        for results in (self.errors, self.failures, self.skipped, self.unexpectedSuccesses):
            results.clear()

    def startTest(self, test: unittest.TestCase) -> None:
        self.mark_fixtures()
        self.mark("started", test.id())

    def stopTest(self, test: unittest.TestCase) -> None:
        if problems := self.errors + self.failures:
            self.mark("failed", test.id(), problems[0][1])
        elif self.unexpectedSuccesses:
            self.mark("failed", test.id(), "unexpected success")
        elif self.skipped:
            self.mark("disabled" if is_disabled(test) else "skipped", test.id(), self.skipped[0][1])
        else:
            self.mark("passed", test.id())
        self.clear()


def flatten(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from flatten(test)
        elif not is_left_out(test.id()):
            yield test


def main(module: str, text: str) -> None:
    done = set(Path("done").read_text().splitlines())
    reporter = Reporter()

    # As in CPython's own runner, no test may use the internet or another costly resource.
    vars(importlib.import_module("test.support")).update(use_resources=[], verbose=0)
    suite = unittest.defaultTestLoader.loadTestsFromModule(importlib.import_module(f"test.test_{module}"))
    reporter.mark("loaded")

    unittest.TestSuite(test for test in flatten(suite) if text in test.id() and test.id() not in done).run(reporter)
    reporter.mark_fixtures()
    reporter.mark("finished")

    # A failed test may have left a thread that never ends.
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
