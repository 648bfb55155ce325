#!/usr/bin/env python3
"""Measures the CPU time in which orrery-sim finds the published bugs of cases.toml.

The exit code is 1 if a case is skipped, has no verdict or fails in another way than its bug, or if a control fails.
A miss is a measurement, and not an error. compare.py compares the results.json of two measurements.

To run a prepared case by hand:

    cd target/known-bugs/cases/NAME    # or NAME-control
    ./env PATH/TO/orrery-sim run test.toml
"""

import argparse
import dataclasses
import json
import math
import os
import signal
import sys
import time
from pathlib import Path

from runner import measure
from runner.install import InstallError
from runner.manifest import DEFAULT_DIRECTORY, Case, load_cases
from runner.prepare import prepare
from runner.progress import log
from runner.results import CaseResult
from runner.simulator import Simulator, build, kind_of_build

SEARCH_CPU_SECONDS = 600
CONTROL_CPU_SECONDS = 300
# No search gets as far as the first seed of the next.
SEEDS_BETWEEN_STARTS = 1_000_000


class Options(argparse.Namespace):
    cases: list[str]
    simulator: Path | None
    directory: Path
    first_seed: int
    starts: int
    cpu_seconds: int | None
    seeds: int | None
    controls: bool
    scenarios: bool
    no_shrink: bool
    no_story: bool
    prepare: bool
    json: bool


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_options() -> Options:
    cases = load_cases(controls=False)
    names = list(cases)
    default_budget = f"{SEARCH_CPU_SECONDS}, or {CONTROL_CPU_SECONDS} for a control"

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("cases", nargs="*", default=names, metavar="CASE", help=f"default: all of {', '.join(names)}")
    add("--simulator", type=Path, metavar="PATH", help="the orrery-sim to measure (default: a release build)")
    add("--directory", type=Path, default=DEFAULT_DIRECTORY, metavar="DIR", help="default: target/known-bugs")
    add("--from", dest="first_seed", type=int, default=0, metavar="SEED", help="the first seed (default: 0)")
    add("--starts", type=positive, default=1, metavar="N", help=f"search N times, {SEEDS_BETWEEN_STARTS:,} seeds apart")
    add("--cpu-seconds", type=positive, metavar="N", help=f"the budget of each start (default: {default_budget})")
    add("--seeds", type=positive, metavar="N", help="bound each search by N seeds, and not by CPU time")
    add("--controls", action="store_true", help="run the controls, in which half of the requests must succeed")
    add("--scenarios", action="store_true", help="do not search, but replay the cases that have a written scenario")
    add("--no-shrink", action="store_true", help="keep failures as they were found")
    add("--no-story", action="store_true", help="neither shrink a failure nor replay it for its story")
    add("--prepare", action="store_true", help="only install the cases")
    add("--json", action="store_true", help="print the results as JSON")
    options = parser.parse_args(namespace=Options())

    if unknown := [name for name in options.cases if name not in names]:
        parser.error(f"there is no case {unknown[0]}; choose from {', '.join(names)}")
    if options.first_seed < 0:
        parser.error("--from must not be negative")
    if options.seeds and (options.cpu_seconds or options.controls):
        parser.error("--seeds cannot be combined with --cpu-seconds or --controls")
    if options.simulator and not (options.simulator.is_file() and os.access(options.simulator, os.X_OK)):
        parser.error(f"{options.simulator} is not an executable")

    if options.scenarios:
        options.cases = [name for name in options.cases if cases[name].scenario]
        if not options.cases:
            parser.error("none of these cases has a written scenario")

    options.directory = options.directory.resolve()
    return options


def run_case(case: Case, executable: Path | None, output: Path, options: Options) -> CaseResult:
    """Prepares a case, and measures it if there is an executable."""
    try:
        prepared = prepare(case, options.directory)
    except InstallError as error:
        log(f"{case.name}: SKIPPED: {error}")
        return CaseResult(case.name, skipped=str(error))

    log(f"{case.name}: prepared in {prepared.directory}")
    result = CaseResult(case.name)
    if executable is None:
        return result

    result.build = kind_of_build(executable)
    simulator = Simulator(executable, prepared, output / case.name)
    if options.scenarios and case.scenario:
        result.starts.append(measure.check_scenario(simulator, case.scenario, is_control=options.controls))
        return result

    simulator.cache_setup()
    for index in range(options.starts):
        first_seed = options.first_seed + index * SEEDS_BETWEEN_STARTS
        simulator = Simulator(executable, prepared, output / case.name / f"from-{first_seed}")

        if options.controls:
            start = measure.check_control(simulator, first_seed, options.cpu_seconds or CONTROL_CPU_SECONDS)
        elif options.seeds:
            start = measure.search(simulator, first_seed, math.inf, options.seeds)
        else:
            start = measure.search(simulator, first_seed, options.cpu_seconds or SEARCH_CPU_SECONDS)
        log(f"{case.name}: {start}")

        if not options.no_story:
            measure.keep_evidence(simulator, start, shrinks=not options.no_shrink)
        result.starts.append(start)
    return result


def to_json(results: list[CaseResult]) -> str:
    cases = [
        dataclasses.asdict(result) | {"finds": result.finds(), "median_cpu_seconds": result.median_cpu_seconds()}
        for result in results
    ]
    return json.dumps(cases, indent=2, default=str) + "\n"


def to_text(results: list[CaseResult]) -> str:
    width = max(len(result.name) for result in results)
    return "".join(f"{result.name:{width}}  {line}\n" for result in results for line in result.lines())


def to_summary(results: list[CaseResult], executable: Path) -> str:
    width = max(len(result.name) for result in results)
    rows = "".join(f"{result.name:{width}}  {result.summary()}\n" for result in results)
    return f"\n{executable} ({kind_of_build(executable)} build)\n{rows}"


def main() -> int:
    options = parse_options()
    cases = load_cases(controls=options.controls)
    output = options.directory / "results" / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"

    executable = None
    if not options.prepare:
        executable = (options.simulator or build()).resolve()
        output.mkdir(parents=True)
        log(f"results, scenarios and stories go to {output}")

    results = []
    for name in dict.fromkeys(options.cases):
        results.append(run_case(cases[name], executable, output, options))
        # An interrupted benchmark keeps the cases that it has finished.
        if not options.prepare:
            (output / "results.json").write_text(to_json(results))

    sys.stdout.write(to_json(results) if options.json else to_text(results))
    if executable and not (options.json or options.controls or options.scenarios):
        sys.stdout.write(to_summary(results, executable))
    return 0 if all(result.is_expected() for result in results) else 1


if __name__ == "__main__":
    # Without this, the simulator would outlive a terminated benchmark, and have no budget.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted")
    except json.JSONDecodeError as error:
        sys.exit(f"the simulator has not printed a verdict in JSON: {error}")
    except OSError as error:
        sys.exit(str(error))
