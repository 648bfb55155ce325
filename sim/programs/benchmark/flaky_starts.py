#!/usr/bin/env python3
"""flaky_starts.py ORRERY_SIM BASELINE [RUNNER...]: compares the runs for a CPU second of one test with threads.

ORRERY_SIM searches it with `flaky`, and BASELINE, an older release, with `exec`. All processes count, and so does the
first run. The runners are pytest and junit. Exits with 1 if a ratio is below its target.
"""

import json
import resource
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

LAUNCHER = "/usr/share/java/junit-platform-console-standalone.jar"
# Each run of the baseline starts cold, so these suffice for its mean. They have each kind of seed.
BASELINE_SEEDS = 16

PYTHON_TEST = """import threading

def test_counter():
    lock = threading.Lock()
    counts = [0]

    def add():
        for _ in range(10):
            with lock:
                counts[0] += 1

    threads = [threading.Thread(target=add) for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert counts[0] == 20
"""
JAVA_TEST = """import org.junit.jupiter.api.*;

class CounterTest {
    private int count;

    private void add() {
        for (int round = 0; round < 10; round++) {
            synchronized (this) {
                count++;
            }
        }
    }

    @Test
    void counts() throws InterruptedException {
        Thread[] threads = {new Thread(this::add), new Thread(this::add)};
        for (Thread thread : threads) thread.start();
        for (Thread thread : threads) thread.join();
        Assertions.assertEquals(20, count);
    }
}
"""


def prepare_pytest(project: Path) -> list[str]:
    (project / "test_counter.py").write_text(PYTHON_TEST)
    return ["pytest", "test_counter.py"]


def prepare_junit(project: Path) -> list[str]:
    (project / "CounterTest.java").write_text(JAVA_TEST)
    subprocess.run(["javac", "-cp", LAUNCHER, "-d", "out", "CounterTest.java"], cwd=project, check=True)
    return ["java", "-jar", LAUNCHER, "-cp", "out", "--select-class", "CounterTest"]


class Runner(NamedTuple):
    prepare: Callable[[Path], list[str]]
    # About the runs of a search of the default length, on one core.
    seeds: int
    min_ratio: float


RUNNERS = {"pytest": Runner(prepare_pytest, 1_000, 4), "junit": Runner(prepare_junit, 200, 3)}


def cpu_seconds_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def run(command: list[str], project: Path) -> tuple[float, str]:
    """Returns the CPU seconds and the output of a command, which must pass."""
    before = cpu_seconds_of_children()
    result = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        sys.exit(f"`{' '.join(command)}` has not passed:\n{result.stdout}{result.stderr}")
    return cpu_seconds_of_children() - before, result.stdout


def measure(simulator: Path, baseline: Path, name: str) -> float:
    """Returns the ratio of the two rates."""
    with tempfile.TemporaryDirectory() as directory:
        project = Path(directory)
        tests = ["--jobs", "1", "--", *RUNNERS[name].prepare(project)]

        # The first run of each simulator fills its cache of analyzed executables.
        for program in (baseline, simulator):
            run([str(program), "exec", "--seeds", "2", *tests], project)

        old_seconds, _ = run([str(baseline), "exec", "--seeds", str(BASELINE_SEEDS), *tests], project)
        seeds = str(RUNNERS[name].seeds)
        new_seconds, output = run([str(simulator), "flaky", "--json", "--seeds", seeds, *tests], project)

    report = json.loads(output)
    old_rate = BASELINE_SEEDS / old_seconds
    new_rate = int(report["runs"]) / new_seconds
    print(
        f"{name}: {new_rate:.2f} runs for a CPU second against {old_rate:.2f}, a ratio of {new_rate / old_rate:.1f};",
        f"{report['starts']} of {report['runs']} runs have started cold",
        flush=True,
    )
    return new_rate / old_rate


def main() -> None:
    names = sys.argv[3:] or list(RUNNERS)
    if len(sys.argv) < 3 or not set(names) <= set(RUNNERS):
        sys.exit(__doc__)
    simulator = Path(sys.argv[1]).resolve()
    baseline = Path(sys.argv[2]).resolve()

    ratios = {name: measure(simulator, baseline, name) for name in names}
    sys.exit(any(ratio < RUNNERS[name].min_ratio for name, ratio in ratios.items()))


if __name__ == "__main__":
    main()
