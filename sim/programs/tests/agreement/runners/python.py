"""The parts that pytest and unittest share."""

from pathlib import Path

from ..model import Step

# Debian's, which has pytest.
PYTHON = "/usr/bin/python3"

ENDINGS = {
    "fail": 'raise AssertionError("boom NAME")',
    "xfail": 'raise AssertionError("boom NAME")',
    "skip": 'raise unittest.SkipTest("not today")',
    "abort": "os.abort()",
    "exit0": "os._exit(0)",
    "exit1": "os._exit(1)",
    "syntax": "def = 1",
}


def header(trace: Path) -> str:
    return f"""import atexit, os, unittest
def step(name, noise):
    with open("{trace}", "a") as trace:
        trace.write(name + " ")
    os.write(1, noise)
"""


def code(step: Step | None) -> str:
    """Returns one line."""
    if step is None:
        return "pass"
    return f'step("{step.name}", {step.noise!r}); ' + ENDINGS.get(step.outcome, "").replace("NAME", step.name)


def exit_hook(step: Step | None) -> str:
    return f"@atexit.register\ndef end(): {code(step)}" if step else ""
