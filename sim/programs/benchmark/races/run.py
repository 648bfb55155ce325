#!/usr/bin/env python3
"""Measures how many races within one program `orrery-sim exec` finds, and how many a native loop finds.

The programs are those of programs/, which are model-written, and the published races of cases.toml.

A find counts only if its seed then fails twice more, with identical output. A program's twin is free of the race, and
gets a third of the budget. Java gets four times the budget. Python programs run on the interpreter of this script.

The exit code is 1 if a twin fails, or if a program cannot be built. A miss is a measurement, and not an error.

To run a built program by hand:

    cd target/races/NAME
    PATH/TO/orrery-sim exec --seeds 100 -- ./NAME
"""

import argparse
import math
import os
import signal
import sys
from pathlib import Path

# This directory is a package, and shares `runner` with the benchmark above it.
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from runner.install import InstallError
from runner.simulator import build

from races import cases, sources
from races.program import Language, Program
from races.results import Result, to_json, to_table
from races.search import Simulator, loop_natively

# Most of a JVM's run is its start.
JAVA_BUDGET_FACTOR = 4
TWIN_BUDGET_SHARE = 1 / 3


class Options(argparse.Namespace):
    prefixes: list[str]
    simulator: Path | None
    seconds: float
    first_seed: int
    directory: Path | None
    no_native: bool
    no_twins: bool
    json: bool


def parse_options() -> tuple[Options, list[Program]]:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("prefixes", nargs="*", metavar="NAME_OR_PREFIX", help="such as gap_seats, deadlock or published (default: all)")
    add("--simulator", type=Path, metavar="PATH", help="the orrery-sim to measure (default: a release build)")
    add("--seconds", type=float, default=5, metavar="N", help="the CPU time of each search (default: 5)")
    add("--from", dest="first_seed", type=int, default=0, metavar="SEED", help="the first seed (default: 0)")
    add("--dir", dest="directory", type=Path, metavar="DIR", help="measure the programs of this directory instead")
    add("--no-native", action="store_true", help="skip the native loops")
    add("--no-twins", action="store_true", help="skip the twins")
    add("--json", action="store_true", help="print the results as JSON, and the lines on the standard error")
    options = parser.parse_args(namespace=Options())

    if not 0 < options.seconds < math.inf:
        parser.error("--seconds must be a positive number")
    if options.first_seed < 0:
        parser.error("--from must not be negative")
    if options.simulator and not (options.simulator.is_file() and os.access(options.simulator, os.X_OK)):
        parser.error(f"{options.simulator} is not an executable")
    if options.directory and not options.directory.is_dir():
        parser.error(f"{options.directory} is not a directory")

    if options.directory:
        programs = sources.load_programs(options.directory)
    else:
        programs = sources.load_programs(sources.DEFAULT_DIRECTORY) + cases.load_cases()
    if not programs:
        parser.error(f"{options.directory} has no programs")
    for prefix in options.prefixes:
        if not any(program.name.startswith(prefix) for program in programs):
            parser.error(f"no name begins with {prefix}; choose from {', '.join(each.name for each in programs)}")

    prefixes = tuple(options.prefixes or [""])
    return options, [program for program in programs if program.name.startswith(prefixes)]


def measure(program: Program, simulator: Simulator, options: Options) -> Result:
    result = Result(program.name, program.language.value, program.is_published)
    try:
        command = program.build()
        twin = program.build_twin() if program.build_twin and not options.no_twins else None
    except InstallError as error:
        result.skipped = str(error)
        return result

    budget = options.seconds * (JAVA_BUDGET_FACTOR if program.language is Language.JAVA else 1)
    result.exec = simulator.search(program, command, budget)
    if not options.no_native:
        result.native = loop_natively(program, command, budget)
    if twin:
        result.twin = simulator.check_twin(twin, budget * TWIN_BUDGET_SHARE)
    return result


def main() -> int:
    options, programs = parse_options()
    simulator = Simulator((options.simulator or build()).resolve(), options.first_seed)
    width = max(len(program.name) for program in programs)

    results = []
    for program in programs:
        result = measure(program, simulator, options)
        line = f"{result.name:{width}}  {result.language:6}  {result}"
        print(line, file=sys.stderr if options.json else sys.stdout, flush=True)
        results.append(result)

    print(to_json(results) if options.json else f"\n{to_table(results)}")
    return 1 if any(result.skipped or result.has_false_alarm() for result in results) else 0


if __name__ == "__main__":
    # Without this, the current command would outlive a terminated benchmark.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted")
