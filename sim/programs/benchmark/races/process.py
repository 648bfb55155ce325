"""Runs a command until it ends, stops making progress, or exceeds a limit on real time."""

import contextlib
import math
import os
import signal
import subprocess
import time
from dataclasses import dataclass
from enum import Enum

from runner.process import descendant_seconds

from .program import Command

POLL_SECONDS = 0.25


class Killed(Enum):
    IDLE = "made no progress"
    TIMED_OUT = "did not end"


@dataclass(frozen=True)
class Completion:
    ending: int | Killed
    """An exit code, or the negated number of a signal, or why the command was killed."""
    stdout: str
    stderr: str


def run(command: Command, timeout: float, max_idle_seconds: float = math.inf) -> Completion:
    # The user's own FIXED would turn each program into its twin.
    inherited = {name: value for name, value in os.environ.items() if name != "FIXED"}

    with subprocess.Popen(
        command.words,
        cwd=command.directory,
        env=inherited | command.environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        errors="backslashreplace",
        start_new_session=True,
    ) as child:
        try:
            outcome = wait(child, timeout, max_idle_seconds)
        finally:
            if child.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(child.pid, signal.SIGKILL)
        return outcome if isinstance(outcome, Completion) else Completion(outcome, *child.communicate())


def wait(child: subprocess.Popen[str], timeout: float, max_idle_seconds: float) -> Completion | Killed:
    """Progress is the use of CPU time, so a busy machine does not make a command look deadlocked."""
    started = progressed = time.monotonic()
    cpu_seconds = 0.0

    while time.monotonic() - started < timeout:
        with contextlib.suppress(subprocess.TimeoutExpired):
            stdout, stderr = child.communicate(timeout=POLL_SECONDS)
            return Completion(child.returncode, stdout, stderr)

        if (used := descendant_seconds()) != cpu_seconds:
            cpu_seconds = used
            progressed = time.monotonic()
        elif time.monotonic() - progressed >= max_idle_seconds:
            return Killed.IDLE
    return Killed.TIMED_OUT
