"""The directory of a case, in which orrery-sim runs."""

import os
import shlex
import tomllib
from dataclasses import dataclass
from pathlib import Path

from .install import SYSTEM_PATH, InstallError, execute, install, locked
from .manifest import Case

TEST_FILE = "test.toml"
# The same test, without shrinking.
SEARCH_FILE = "search.toml"
# A script that runs its arguments with the case's packages on the PATH.
LAUNCHER = "env"
# A measurement must run the same seeds on any day.
DATE = "2026-03-10"


@dataclass(frozen=True)
class PreparedCase:
    case: Case
    directory: Path
    has_setup: bool


def prepare(case: Case, root: Path) -> PreparedCase:
    """Installs the packages of a case under `root`, and writes its directory there."""
    directory = root / "cases" / case.name
    directory.mkdir(parents=True, exist_ok=True)
    test = read_test(case)

    with locked(root):
        executables = [install(package, root / "packages") for package in case.packages]
        write_launcher(directory / LAUNCHER, executables, cache=root / "cache")
        for package in case.packages:
            for name in package.links:
                link(directory / name, root / "packages" / package.name / name)

        update(directory / TEST_FILE, test)
        update(directory / SEARCH_FILE, test + "\n[budget]\nshrink_runs = 0\n")
        for source in case.file.parent.iterdir():
            if source.is_file() and source.suffix != ".toml" and not source.name.startswith("."):
                update(directory / source.name, source.read_text())

        if case.build:
            execute([str(directory / LAUNCHER), *case.build], directory)

    return PreparedCase(case, directory, has_setup=any("setup" in role for role in tomllib.loads(test)["role"]))


def read_test(case: Case) -> str:
    text = case.file.read_text()
    for old, new in case.replacements.items():
        if old not in text:
            raise InstallError(f"{case.file} has no `{old}` to replace; correct cases.toml")
        text = text.replace(old, new)
    return text


def write_launcher(file: Path, executables: list[Path], cache: Path) -> None:
    path = os.pathsep.join([*map(str, executables), SYSTEM_PATH])
    variables = shlex.join([f"PATH={path}", f"ORRERY_SIM_CACHE={cache}", f"ORRERY_SIM_DATE={DATE}"])
    update(file, f'#!/bin/sh\nexport {variables}\nexec "$@"\n')
    file.chmod(0o755)


def update(file: Path, text: str) -> None:
    """Leaves an equal file alone, since a running simulation may read it."""
    if not file.exists() or file.read_text() != text:
        file.write_text(text)


def link(file: Path, target: Path) -> None:
    if file.resolve() != target.resolve():
        file.unlink(missing_ok=True)
        file.symlink_to(target)
