"""The installation of a package in a prefix of its own."""

import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from .manifest import Package, Source
from .progress import log

# A version manager's `python3` is a script that would run in each start of a node, so the user's PATH is left out.
SYSTEM_PATH = "/usr/bin:/bin"
ERROR_LINES = 5


class InstallError(Exception):
    """A case cannot be installed on this machine."""


def execute(command: list[str], directory: Path) -> None:
    try:
        subprocess.run(command, cwd=directory, capture_output=True, text=True, check=True)
    except OSError as error:
        raise InstallError(f"cannot run {command[0]}: {error.strerror}") from error
    except subprocess.CalledProcessError as error:
        lines = (error.stdout + error.stderr).strip().splitlines()[-ERROR_LINES:]
        raise InstallError("\n    ".join([f"`{shlex.join(command)}` failed:", *lines])) from error


def install(package: Package, directory: Path) -> Path:
    """Installs a package unless it is there, and returns the directory of its executables."""
    prefix = directory / package.name
    stamp = prefix / "installed"
    description = f"{' '.join(package.pins)} from {package.source.value}"

    # The stamp is written last, so an interrupted installation starts again.
    if not stamp.exists() or stamp.read_text() != description:
        log(f"installing {description}")
        shutil.rmtree(prefix, ignore_errors=True)
        directory.mkdir(exist_ok=True)
        INSTALLERS[package.source](package.pins, prefix)
        stamp.write_text(description)

    executables = next(prefix.glob(package.bin), None)
    if executables is None:
        raise InstallError(f"{prefix} has no {package.bin}; remove it to install it again")
    return executables


def from_conda_forge(pins: list[str], prefix: Path) -> None:
    channel = ["--override-channels", "--channel", "conda-forge"]
    execute(["micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix), *channel, *pins], prefix.parent)


def from_debian(pins: list[str], prefix: Path) -> None:
    """Only unpacks the packages, which needs no root and starts no service."""
    prefix.mkdir()
    execute(["apt-get", "download", *pins], prefix)

    for archive in sorted(prefix.glob("*.deb")):
        execute(["dpkg-deb", "--extract", str(archive), "."], prefix)
        archive.unlink()


def from_pypi(pins: list[str], prefix: Path) -> None:
    # With pip, a virtual environment gets setuptools, whose hook runs in each start of Python.
    python = shutil.which("python3", path=SYSTEM_PATH) or sys.executable
    execute([python, "-m", "venv", "--without-pip", str(prefix)], prefix.parent)
    execute([sys.executable, "-m", "pip", "--python", str(prefix), "install", "--quiet", *pins], prefix)


INSTALLERS = {Source.CONDA_FORGE: from_conda_forge, Source.DEBIAN: from_debian, Source.PYPI: from_pypi}
