"""Compares `orrery-sim flaky` with native runners. Exits with 1 for a difference, and with 2 if a tool is missing."""

import argparse
import os
import resource
import shlex
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from .comparison import Native, by_step, differences, has_passed, read_search
from .model import Suite, draw
from .runner import Runner, Unavailable, read_report, run
from .runners import RUNNERS


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 -m agreement", description=__doc__)
    parser.add_argument("program", type=absolute, help="the path of orrery-sim")
    parser.add_argument("runners", nargs="+", choices=["all", *RUNNERS])
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=10, help="the number of seeds for each runner")
    parser.add_argument("--jobs", type=int, default=1, help="the suites at once")
    parser.add_argument("--disturb", action="store_true", help="make further runs for all seeds, not every tenth")
    parser.add_argument("--keep", type=absolute, metavar="DIR", help="keep suites and outputs in DIR/RUNNER-SEED")
    parser.add_argument(
        "--tools",
        type=absolute,
        metavar="DIR",
        default=Path(__file__).resolve().parents[4] / "target/tmp/agreement",
        help="where Mocha, Jest and Vitest are installed once",
    )
    arguments = parser.parse_args()
    if arguments.count < 1 or arguments.jobs < 1:
        parser.error("--count and --jobs must be at least 1")
    return arguments


def absolute(path: str) -> Path:
    return Path(path).resolve()


def write_suite(runner: Runner, suite: Suite, root: Path) -> Path:
    directory = root / f"{runner.name}-{suite.seed}"
    shutil.rmtree(directory, ignore_errors=True)
    for name, text in runner.sources(suite, directory / "trace").items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory


def compare(arguments: argparse.Namespace, runner: Runner, suite: Suite, directory: Path) -> tuple[bool, list[str]]:
    """Returns whether the suite passes natively, and the differences."""
    native_command = runner.native_command(suite)
    theirs = run(native_command, directory, runner.report_variables)
    native = Native(
        code=theirs.returncode,
        results=by_step(runner.results(directory, theirs.stdout)),
        trace=set(read_report(directory / "trace").split()),
        is_built=not (runner.is_compiled and any(step.outcome == "syntax" for step in suite.steps())),
    )

    is_disturbed = arguments.disturb or suite.seed % 10 == 0
    # Cargo has one more program than files, for the library.
    programs = len(suite.files) + 1 if runner.is_compiled else 1
    seeds = ["--seeds", str(programs), "--causes", "random"] if is_disturbed else ["--seeds", "0"]
    command = [str(arguments.program), "flaky", "--json", "--jobs", "1", *seeds, "--shrink-time", "1ms"]
    command += ["--", *runner.command(suite)]
    ours = run(command, directory)

    for log, words, done in (("native.log", native_command, theirs), ("flaky.log", command, ours)):
        (directory / log).write_text(f"$ {shlex.join(words)}\n{done.stdout}{done.stderr}\nexit {done.returncode}\n")
    search = read_search(runner, ours.returncode, ours.stdout, ours.stderr)
    return has_passed(suite, native), differences(suite, native, search, is_disturbed)


def repeat_command(arguments: argparse.Namespace, runner: Runner, seed: int) -> str:
    keep = arguments.keep or arguments.tools / "kept"
    words = ["python3", "-B", "-m", "agreement", arguments.program, runner.name, "--seed", seed, "--count", 1]
    words += ["--tools", arguments.tools, "--keep", keep, *(["--disturb"] if arguments.disturb else [])]
    return f"(cd {shlex.quote(str(Path(__file__).resolve().parents[1]))} && {shlex.join(map(str, words))})"


def cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def check_runner(arguments: argparse.Namespace, runner: Runner, root: Path) -> bool:
    """Compares all suites of a runner, and returns whether they agree."""
    start = cpu_seconds()
    seeds = range(arguments.seed, arguments.seed + arguments.count)
    suites = [draw(runner.name, runner.features, seed) for seed in seeds]
    directories = [write_suite(runner, suite, root) for suite in suites]
    runner.prepare(directories, arguments.tools)

    passing = differing = 0
    with ThreadPoolExecutor(arguments.jobs) as pool:
        comparisons = pool.map(partial(compare, arguments, runner), suites, directories)
        for done, (seed, (is_pass, found)) in enumerate(zip(seeds, comparisons, strict=True), start=1):
            passing += is_pass
            if found:
                differing += 1
                lines = [f"{runner.name}, seed {seed}:", *found, f"repeat: {repeat_command(arguments, runner, seed)}"]
                print("\n  ".join(lines), flush=True)
            if done % 10 == 0 and done < len(seeds):
                print(f"{runner.name}: {done} of {len(seeds)}", file=sys.stderr)

    cost = (cpu_seconds() - start) / len(seeds)
    summary = f"{differing} of {len(seeds)} suites differ; {passing} pass natively; {cost:.2f} CPU seconds each"
    print(f"{runner.name}: {summary}", flush=True)
    return differing == 0


def main() -> int:
    arguments = parse_arguments()
    runners = [RUNNERS[name] for name in (RUNNERS if "all" in arguments.runners else arguments.runners)]
    # Many suites abort, and core dumps are slow.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

    probes = [[str(arguments.program), "--version"], *(probe.split() for each in runners for probe in each.probes)]
    try:
        for probe in probes:
            if run(probe, Path.cwd()).returncode != 0:
                raise Unavailable(f"`{shlex.join(probe)}` fails, so a tool is missing")
        with tempfile.TemporaryDirectory(prefix="agreement-") as scratch:
            agreements = [check_runner(arguments, runner, arguments.keep or Path(scratch)) for runner in runners]
    except Unavailable as error:
        print(error, file=sys.stderr)
        return 2
    return 0 if all(agreements) else 1


if __name__ == "__main__":
    sys.exit(main())
