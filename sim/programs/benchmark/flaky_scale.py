#!/usr/bin/env python3
"""flaky_scale.py ORRERY_SIM: compares the CPU time and memory of `flaky` itself, for 200 and 2,000 tests of cargo.

The processes of the tests do not count. Exits with 1 if ten times the tests cost more than twelve times as much.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

MANIFEST = "[workspace]\n[package]\nname = 'scale'\nedition = '2021'\n"
SEARCH = ["flaky", "--seeds", "40", "--jobs", "1", "--", "cargo", "test", "--lib"]
MAX_RATIO = 12


def source_of_test(number: int) -> str:
    """One test in ten has a thread."""
    if number % 10 == 0:
        body = f"std::thread::spawn(|| {number}).join().unwrap();"
    else:
        body = f'assert_eq!("{number}".parse(), Ok({number}));'
    return f"#[test] fn test_{number}() {{ {body} }}\n"


def watch(process: Path) -> tuple[float, int]:
    """Returns the CPU seconds and the peak KiB of a process in /proc, without its children, once it has ended."""
    peak = 0
    while True:
        fields = (process / "stat").read_text().rsplit(")", 1)[1].split()
        if fields[0] == "Z":
            return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), peak

        for line in (process / "status").read_text().splitlines():
            if line.startswith("VmHWM:"):
                peak = int(line.split()[1])
        time.sleep(0.02)


def measure(simulator: Path, tests: int) -> tuple[float, int]:
    with tempfile.TemporaryDirectory() as name:
        project = Path(name)
        (project / "src").mkdir()
        (project / "Cargo.toml").write_text(MANIFEST)
        (project / "src/lib.rs").write_text("".join(map(source_of_test, range(tests))))

        search = subprocess.Popen([simulator, *SEARCH], cwd=project, stdout=subprocess.DEVNULL)
        seconds, peak = watch(Path(f"/proc/{search.pid}"))
        if search.wait() != 0:
            sys.exit(f"the search of {tests} tests has not passed")

    print(f"{tests} tests: {seconds:.1f} CPU s, {peak // 1024} MiB")
    return seconds, peak


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    simulator = Path(sys.argv[1]).resolve()

    small_seconds, small_peak = measure(simulator, 200)
    large_seconds, large_peak = measure(simulator, 2_000)
    ratios = [large_seconds / small_seconds, large_peak / small_peak]
    print(f"ratios: {ratios[0]:.1f} for the time, {ratios[1]:.1f} for the memory")
    sys.exit(max(ratios) > MAX_RATIO)


if __name__ == "__main__":
    main()
