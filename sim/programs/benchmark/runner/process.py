"""Runs a command within a budget for the CPU time of its process tree.

Linux adds the time of a process to that of the parent that reaps it. This process adopts and reaps the orphans, so the
total is the time of its reaped children plus that of its remaining descendants. Only one command may run at a time.
"""

import ctypes
import math
import os
import resource
import subprocess
import tempfile
import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from .progress import log

PR_SET_CHILD_SUBREAPER = 36
POLL_SECONDS = 0.5
PROGRESS_CPU_SECONDS = 30

# Fields of /proc/PID/stat, counted after the name. The times are utime, stime, cutime and cstime.
PARENT_FIELD = 1
TIME_FIELDS = slice(11, 15)


@dataclass(frozen=True)
class Completion:
    code: int | None
    """None if the command was killed at the end of its budget."""
    stdout: str
    stderr: str
    cpu_seconds: float


def run(command: list[str], directory: Path, budget: float = math.inf) -> Completion:
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "cannot adopt orphans, whose CPU time would be missed")

    baseline = reaped_seconds()
    with tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
        child = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
        try:
            code = wait(child, baseline, budget)
        finally:
            # The simulator's tracees die with it.
            child.kill()
            child.wait()
            reap(child, options=0)

        stdout.seek(0)
        stderr.seek(0)
        return Completion(code, stdout.read(), stderr.read(), reaped_seconds() - baseline)


def wait(child: subprocess.Popen[bytes], baseline: float, budget: float) -> int | None:
    next_progress = PROGRESS_CPU_SECONDS
    while child.returncode is None:
        spent = reaped_seconds() + descendant_seconds() - baseline
        if spent >= budget:
            return None
        if spent >= next_progress:
            log(f"  {spent:.0f} CPU seconds")
            next_progress += PROGRESS_CPU_SECONDS

        time.sleep(POLL_SECONDS)
        reap(child, os.WNOHANG)
    return child.returncode


def reap(child: subprocess.Popen[bytes], options: int) -> None:
    """Reaps the command and the orphans: all of them, or with WNOHANG those that have ended."""
    while True:
        try:
            pid, status = os.waitpid(-1, options)
        except ChildProcessError:
            return

        if pid == 0:
            return
        if pid == child.pid:
            child.returncode = os.waitstatus_to_exitcode(status)


def reaped_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def descendant_seconds() -> float:
    children: dict[str, list[str]] = defaultdict(list)
    ticks = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            fields = Path("/proc", pid, "stat").read_text(errors="replace").rpartition(")")[2].split()
        except OSError:
            continue  # It has ended since the listing.
        children[fields[PARENT_FIELD]].append(pid)
        ticks[pid] = sum(map(int, fields[TIME_FIELDS]))

    total = 0
    pending = children[str(os.getpid())]
    while pending:
        pid = pending.pop()
        total += ticks[pid]
        pending += children[pid]
    return total / os.sysconf("SC_CLK_TCK")
