#!/usr/bin/env python3
"""Times `orrery-sim check` on histories at its size limit, and on a tenth of their operations, under a cap of 1 GB.

Five operations overlap, and keys rotate. The exit code is 1 if a history does not pass, or a ratio exceeds 15.
"""

import argparse
import os
import resource
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

MAX_BYTES = 64 << 20
MEMORY_CAP = 1_000_000_000
MAX_RATIO = 15
CLIENTS = 5


@dataclass(frozen=True)
class Operation:
    function: str
    request: object
    result: object


def numbers(start: int, end: int) -> str:
    return "[" + " ".join(map(str, range(start, end))) + "]"


def register(n: int) -> Operation:
    return Operation("read", "nil", n - 1) if n % 2 else Operation("write", n, n)


def key_value(n: int) -> Operation:
    pair = f'["k{n // 100}" "v{n // 2}"]'
    return Operation("read" if n % 2 else "write", pair, pair)


def counter(n: int) -> Operation:
    return Operation("read", "nil", n // 2 + 1) if n % 2 else Operation("add", 1, 1)


def growing_set(n: int) -> Operation:
    if n & (n + 1):
        return Operation("add", n, n)
    return Operation("read", "nil", [element for element in range(n) if element & (element + 1)])


def log(n: int) -> Operation:
    if n % 2:
        return Operation("read", "nil", [[offset, offset] for offset in range(max(0, n - 9), n, 2)])
    return Operation("append", n, [n, n])


def list_append(n: int) -> Operation:
    steps = f"[[:r {n // 10} %s] [:append {n // 10} {n % 10}]]"
    return Operation("txn", steps % "nil", steps % numbers(0, n % 10))


def register_transaction(n: int) -> Operation:
    steps = f"[[:r {n // 10} %s] [:w {n // 10} {n % 10 + 1}]]"
    return Operation("txn", steps % "nil", steps % (n % 10 or "nil"))


WORKLOADS: dict[str, Callable[[int], Operation]] = {
    "register": register,
    "key-value": key_value,
    "counter": counter,
    "lock": lambda n: Operation("release" if n % 2 else "acquire", "nil", "nil"),
    "set": growing_set,
    "log": log,
    "transactions": list_append,
    "register-transactions": register_transaction,
    "bank": lambda n: Operation("read", "nil", [n % 50, 50 - n % 50, 25, 25]),
    "unique-ids": lambda n: Operation("generate", "nil", f'"id-{n}"'),
}


def write_history(path: Path, generate: Callable[[int], Operation], max_operations: int) -> int:
    """Writes as many operations as fit, and returns their number."""
    size = count = 0
    with path.open("w") as file:
        while count < max_operations:
            batch = list(enumerate(map(generate, range(count, count + CLIENTS))))
            lines = [f"{{:process {p} :type :invoke :f :{op.function} :value {op.request}}}\n" for p, op in batch]
            lines += [f"{{:process {p} :type :ok :f :{op.function} :value {op.result}}}\n" for p, op in batch]

            size += sum(map(len, lines))
            if size > MAX_BYTES:
                break
            file.writelines(lines)
            count += CLIENTS
    return count


def check(simulator: str, path: Path, workload: str) -> resource.struct_rusage:
    process = subprocess.Popen([simulator, "check", path, "--workload", workload], stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        sys.exit(f"{workload}: the exit code is {os.waitstatus_to_exitcode(status)}")
    return usage


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("simulator", help="the orrery-sim to measure")
    simulator = parser.parse_args().simulator
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_CAP, MEMORY_CAP))

    ratios = []
    print(f"{'workload':22}{'operations':>11}{'CPU s':>7}{'MiB':>6}{'ratio':>7}")
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "history.edn")
        for workload, generate in WORKLOADS.items():
            count = write_history(path, generate, sys.maxsize)
            large = check(simulator, path, workload)
            write_history(path, generate, count // 10)
            small = check(simulator, path, workload)

            seconds = large.ru_utime + large.ru_stime
            ratios.append(seconds / (small.ru_utime + small.ru_stime))
            print(f"{workload:22}{count:11}{seconds:7.1f}{large.ru_maxrss >> 10:6}{ratios[-1]:7.1f}", flush=True)
    return int(max(ratios) > MAX_RATIO)


if __name__ == "__main__":
    sys.exit(main())
