#!/usr/bin/env python3
"""Installs packages of cases.toml under target/known-bugs, and prints their directories in the form of a PATH.

The exit code is 3 if a package cannot be installed on this machine.
"""

import argparse
import os
import sys

from runner.install import InstallError, install, locked
from runner.manifest import DEFAULT_DIRECTORY, load_packages
from runner.progress import log

# Python exits with 1 after an exception, and argparse with 2.
EXIT_UNAVAILABLE = 3


def main() -> int:
    packages = load_packages()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="+", choices=packages, metavar="PACKAGE", help=", ".join(packages))
    names = parser.parse_args().names

    try:
        with locked(DEFAULT_DIRECTORY):
            directories = [install(packages[name], DEFAULT_DIRECTORY / "packages") for name in names]
    except InstallError as error:
        log(str(error))
        return EXIT_UNAVAILABLE

    print(os.pathsep.join(map(str, directories)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
