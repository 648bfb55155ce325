"""Measures what an image costs: the CPU time of the same programs from an image and from the host, and a large import.

The first image holds the host's own files, so both sides run the same code. It needs redis-server and Debian's python3.
"""

import argparse
import hashlib
import io
import json
import os
import random
import re
import shutil
import statistics
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

PYTHON = "/usr/bin/python3"
IMPORTS = "import asyncio, decimal, email.message, http.server, json, logging, unittest"
PROCESSES = "for i in $(seq 100); do cat /etc/os-release > /tmp/copy; done"
REDIS_TEST = Path(__file__).parent.parent / "examples" / "redis-always.toml"

LARGE_FILES = 20_000
LARGE_FILE_BYTES = 50_000


@dataclass
class Usage:
    seconds: float
    cpu_seconds: float
    peak_megabytes: float


def measure(command: list[str], directory: Path, shows_errors: bool = False) -> Usage:
    environment = os.environ | {"ORRERY_SIM_CACHE": str(directory.parent / "cache")}
    errors = None if shows_errors else subprocess.DEVNULL
    began = time.monotonic()
    process = subprocess.Popen(
        command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=errors
    )

    _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        raise SystemExit(f"{command} has failed with the status {status}")
    return Usage(time.monotonic() - began, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1_000)


def write_image(path: Path, fill: Callable[[tarfile.TarFile], None]) -> None:
    layer = path.with_suffix(".layer")
    with tarfile.open(layer, "w") as archive:
        fill(archive)
    with layer.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()

    config = {"architecture": "amd64", "os": "linux", "rootfs": {"diff_ids": [f"sha256:{digest}"]}}
    manifest = [{"Config": "config.json", "Layers": ["layer.tar"]}]
    with tarfile.open(path, "w") as archive:
        archive.add(layer, "layer.tar")
        add_bytes(archive, "config.json", json.dumps(config).encode())
        add_bytes(archive, "manifest.json", json.dumps(manifest).encode())
    layer.unlink()


def add_bytes(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    archive.addfile(entry, io.BytesIO(content))


def add_host_programs(archive: tarfile.TarFile) -> None:
    library = subprocess.check_output([PYTHON, "-c", "import os; print(os.path.dirname(os.__file__))"], text=True)
    archive.add(library.strip())
    archive.add("/tmp", recursive=False)

    programs = [PYTHON, *(shutil.which(name) or name for name in ["sh", "cat", "seq", "redis-server"])]
    modules = map(str, Path(library.strip(), "lib-dynload").iterdir())
    needed = subprocess.check_output(["ldd", *programs, *modules], text=True)
    for path in {*programs, *re.findall(r"(/\S+) \(0x", needed), "/etc/ld.so.cache", "/etc/os-release"}:
        archive.add(Path(path).resolve(), path)


def add_gigabyte(archive: tarfile.TarFile) -> None:
    add_host_programs(archive)
    generator = random.Random(0)
    for number in range(LARGE_FILES):
        add_bytes(archive, f"data/{number % 200}/{number}", generator.randbytes(LARGE_FILE_BYTES))


def compare(name: str, host: list[str], image: list[str], directory: Path, repetitions: int) -> None:
    # The first pair fills the caches.
    pairs = [[measure(command, directory).cpu_seconds for command in (host, image)] for _ in range(repetitions + 1)]
    on_host, in_image = (statistics.median(times) for times in zip(*pairs[1:], strict=True))
    print(
        f"{name}: {on_host:.2f} s of CPU from the host, {in_image:.2f} s from the image, ratio {in_image / on_host:.2f}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("simulator", type=Path, help="a release build of orrery-sim")
    parser.add_argument("--repetitions", type=int, default=3)
    arguments = parser.parse_args()
    simulator = str(arguments.simulator.resolve())

    with tempfile.TemporaryDirectory() as top:
        directory = Path(top, "work")
        directory.mkdir()
        image = Path(top, "host.tar")
        write_image(image, add_host_programs)

        for name, command in [("imports", [PYTHON, "-c", IMPORTS]), ("processes", ["sh", "-c", PROCESSES])]:
            start = [simulator, "exec", "--seeds", "4", "--jobs", "1"]
            in_image = [*start, "--image", str(image), "--", *command]
            compare(name, [*start, "--", *command], in_image, directory, arguments.repetitions)

        test = REDIS_TEST.read_text()
        (directory / "host.toml").write_text(test)
        (directory / "image.toml").write_text(test.replace("[[role]]", f'[[role]]\nimage = "{image}"'))
        sweep = [simulator, "run", "--seeds", "16", "--jobs", "1"]
        compare("Redis", [*sweep, "host.toml"], [*sweep, "image.toml"], directory, arguments.repetitions)

        large = Path(top, "large.tar")
        write_image(large, add_gigabyte)
        for name in ["import", "next start"]:
            usage = measure([simulator, "exec", "--image", str(large), "--", "seq", "1"], directory, shows_errors=True)
            size = large.stat().st_size / 1e9
            print(f"{name} of {size:.2f} GB: {usage.seconds:.2f} s, in at most {usage.peak_megabytes:.0f} MB")


if __name__ == "__main__":
    main()
