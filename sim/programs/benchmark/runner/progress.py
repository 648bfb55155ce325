"""Progress goes to the standard error, which leaves the standard output to the results."""

import sys


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)
