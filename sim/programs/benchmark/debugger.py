#!/usr/bin/env python3
"""Measures the waits in a session of `--gdb`, for a small C program and for three nodes of etcd.

It needs gdb, cc, nm, and on the PATH an etcd with debug information, such as that of conda-forge.
All times are those of the wall clock.
"""

import argparse
import os
import re
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

ETCD_TEST = Path(__file__).parent.parent / "examples" / "etcd.toml"
PROMPT = b"(gdb) "
REVERSE_STEPS = 10
ETCD_WRITES = 200

PROGRAM = """#include <pthread.h>
#include <unistd.h>

long total, first_total;
pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

long sum_below(long end) {
    long sum = 0;
    for (long term = 0; term < end; term++) sum += term;
    return sum;
}

void *work(void *unused) {
    for (int round = 0; round < 1000; round++) {
        long sum = sum_below(20000);
        pthread_mutex_lock(&lock);
        total += sum;
        if (!first_total) first_total = total;
        pthread_mutex_unlock(&lock);
        usleep(100);
    }
    return unused;
}

void finish(void) {}

int main(void) {
    pthread_t other;
    pthread_create(&other, NULL, work, NULL);
    work(NULL);
    pthread_join(other, NULL);
    long mean = total / 2000;
    long parent = getppid();
    long check = sum_below(20000);
    pthread_mutex_lock(&lock);
    total -= check;
    pthread_mutex_unlock(&lock);
    usleep(100);
    mean += parent;
    total += mean;
    finish();
}
"""

# Its only reads are the final ones, so the first read of a node is a late breakpoint.
ETCD_SCENARIO = """(
    version: 2,
    scenario: (
        version: 1,
        seed: 0,
        cluster: (
            nodes: 3,
            roles: [(name: "etcd", nodes: 3, spares: 0)],
            warm_up_ms: 5000,
            revision: 3,
            ordered_disks: true,
            settled_disks: true,
            sync_us: (100, 100),
            client_timeout_us: 1000000,
        ),
        network: (usual: (latency_us: (100, 100), loss: 0, duplicate: 0, reorder: 0), links: []),
        operations: [OPERATIONS],
        faults: [],
        heal_at_ms: 10000,
        converge_within_ms: 41000,
    ),
    extension: (faults: []),
)
"""


@dataclass
class Case:
    # The arguments of the simulator before its flags for a debugger, and after them.
    command: list[str]
    program: list[str]
    # The commands of gdb that set a breakpoint near the end of the run, and a trap that is last met long before that.
    late_breakpoint: str
    early_trap: str


def prepare_small(directory: Path) -> Case:
    (directory / "program.c").write_text(PROGRAM)
    subprocess.run(["cc", "-g", "-pthread", "program.c", "-o", "program"], cwd=directory, check=True)
    return Case(["exec"], ["--", "./program"], "break finish", "watch first_total")


def prepare_etcd(directory: Path) -> Case:
    writes = [
        f'(client: 0, after_us: {5_000_000 + 20_000 * index}, node: {1 + index % 3}, action: Put("a", {index}))'
        for index in range(ETCD_WRITES)
    ]
    (directory / "scenario.ron").write_text(ETCD_SCENARIO.replace("OPERATIONS", ", ".join(writes)))
    (directory / "test.toml").write_text(ETCD_TEST.read_text())

    etcd = shutil.which("etcd")
    if not etcd:
        raise SystemExit("etcd is not on the PATH")
    symbols = subprocess.run(["nm", etcd], capture_output=True, text=True, check=False).stdout

    def breakpoint_in(method: str) -> str:
        # The path of the package differs between releases.
        symbol = re.search(rf"^(\w+) T \S+/etcdserver\.\(\*EtcdServer\)\.{method}$", symbols, re.MULTILINE)
        if not symbol:
            raise SystemExit(f"{etcd} has no symbols; use the build of conda-forge")
        return f"break *0x{symbol[1]}"

    return Case(["replay", "test.toml", "scenario.ron"], [], breakpoint_in("Range"), breakpoint_in("Put"))


CASES: dict[str, Callable[[Path], Case]] = {"small": prepare_small, "etcd": prepare_etcd}


class Session:
    """The simulator and its gdb, which reads commands from a pipe."""

    def __init__(self, command: list[str], directory: Path) -> None:
        began = time.monotonic()
        self.process = subprocess.Popen(
            command, cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        self.read_reply()
        self.start_seconds = time.monotonic() - began
        self.run("set confirm off")

    def read_reply(self) -> str:
        assert self.process.stdout
        reply = b""
        while not reply.endswith(PROMPT):
            part = os.read(self.process.stdout.fileno(), 1 << 16)
            if not part:
                raise SystemExit(f"the session has ended:\n{reply.decode()}")
            reply += part
        return reply.decode()

    def run(self, command: str, expected: str = "") -> float:
        """Returns the seconds that a command takes. Its reply must contain a text."""
        assert self.process.stdin
        began = time.monotonic()
        os.write(self.process.stdin.fileno(), f"{command}\n".encode())
        reply = self.read_reply()
        seconds = time.monotonic() - began

        if expected not in reply or "orrery-sim: error" in reply or "No more reverse-execution history" in reply:
            raise SystemExit(f"`{command}` has not reached its goal:\n{reply}")
        return seconds

    def close(self) -> None:
        self.process.communicate(b"quit\n")


def plain_seconds(command: list[str], directory: Path) -> float:
    began = time.monotonic()
    result = subprocess.run(
        command, cwd=directory, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        raise SystemExit(f"`{' '.join(command)}` has not passed:\n{result.stdout}{result.stderr}")
    return time.monotonic() - began


def measure(simulator: str, name: str, directory: Path) -> None:
    case = CASES[name](directory)

    def command(*flags: str) -> list[str]:
        return [simulator, *case.command, *flags, *case.program]

    def report(label: str, seconds: float, remark: str = "") -> None:
        print(f"{name:6}{label:38}{seconds:7.2f} s{remark}", flush=True)

    # The first run fills the cache of analyzed executables.
    plain_seconds(command(), directory)
    plain = statistics.median(plain_seconds(command(), directory) for _ in range(3))
    report("plain run", plain)

    session = Session(command("--gdb"), directory)
    report("until the prompt, at the end", session.start_seconds)
    session.close()

    session = Session(command("--gdb", "--stop-at", "0"), directory)
    report("until the prompt, at the start", session.start_seconds)
    session.run(case.late_breakpoint, "Breakpoint 1")
    seconds = session.run("continue", "Breakpoint 1,")
    report("continue to a late breakpoint", seconds, f", {seconds / plain:.2f} times the plain run")

    session.run("delete")
    steps = [session.run("reverse-next") for _ in range(REVERSE_STEPS)]
    report(f"reverse-next, median of {REVERSE_STEPS}", statistics.median(steps), f", at most {max(steps):.2f} s")

    session.run(case.early_trap, "point 2")
    report("reverse-continue to an earlier trap", session.run("reverse-continue", "point 2"))
    session.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--simulator", type=Path, required=True, metavar="PATH", help="a release build of orrery-sim")
    parser.add_argument("--case", choices=CASES, help="measure only this one")
    arguments = parser.parse_args()

    for name in [arguments.case] if arguments.case else CASES:
        with tempfile.TemporaryDirectory() as top:
            os.environ["ORRERY_SIM_CACHE"] = str(Path(top, "cache"))
            directory = Path(top, "work")
            directory.mkdir()
            measure(str(arguments.simulator.resolve()), name, directory)


if __name__ == "__main__":
    main()
