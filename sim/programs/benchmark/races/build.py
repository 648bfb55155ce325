"""The compilers, and the directories under target/races that they build in."""

import hashlib
import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from runner.install import InstallError, execute, install, locked
from runner.manifest import REPOSITORY, Package, Source

from .program import SUFFIXES, Command, Language

ROOT = REPOSITORY / "target/races"
GO = Package("go", Source.CONDA_FORGE, pins=["go-nocgo=1.26.3"], bin="bin", release=None, executables=[])
# A version manager's `python3` is a script, which would run again in each seed.
PYTHON = [os.path.realpath(sys.executable), "-S"]


def find_go() -> str:
    return shutil.which("go") or str(install(GO, ROOT / ".packages") / "go")


def java() -> list[str]:
    """Has an absolute path, since a command under `exec` does not inherit the PATH."""
    executable = shutil.which("java")
    if executable is None:
        raise InstallError("java is not on the PATH")
    return [executable, "-XX:-UsePerfData"]


def refresh(name: str, inputs: list[str], fill: Callable[[Path], None]) -> Path:
    """Returns the directory of a build. Unless it was built from the same inputs, `fill` gets it empty."""
    directory = ROOT / name
    stamp = directory / "built"
    # This file is an input too, because it has the compilers' flags.
    digest = hashlib.sha256(repr([Path(__file__).read_text(), *inputs]).encode()).hexdigest()

    with locked(ROOT):
        # The stamp is written last, so an interrupted build starts again.
        if not stamp.exists() or stamp.read_text() != digest:
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            fill(directory)
            stamp.write_text(digest)
    return directory


def compile_file(source: Path, directory: Path) -> None:
    files = ["-o", source.stem, str(source)]
    match SUFFIXES[source.suffix]:
        case Language.C:
            execute(["cc", "-O1", "-g", "-pthread", *files], directory)
        case Language.CPP:
            execute(["g++", "-O1", "-g", "-pthread", *files], directory)
        case Language.RUST:
            execute(["rustc", "--edition=2021", "-Copt-level=1", "-g", *files], directory)
        case Language.GO:
            execute([find_go(), "build", *files], directory)
        case Language.JAVA:
            # A report quotes only the sources that are beside their classes, or in a project's usual directories.
            shutil.copyfile(source, directory / source.name)
            execute(["javac", source.name], directory)
        case Language.PYTHON:
            shutil.copyfile(source, directory / source.name)


def build_file(source: Path) -> Command:
    """Builds a program that is one file, and needs only its language's standard library."""
    inputs = [str(source), source.read_text()]
    directory = refresh(source.stem, inputs, lambda empty: compile_file(source, empty))

    match SUFFIXES[source.suffix]:
        case Language.JAVA:
            return Command(directory, [*java(), source.stem])
        case Language.PYTHON:
            return Command(directory, [*PYTHON, source.name])
        case _:
            return Command(directory, [f"./{source.stem}"])
