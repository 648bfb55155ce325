"""The part that the plug-ins for pytest and unittest share: the selection, and the events of report.rs.

It runs in the user's interpreter, which may be as old as Python 3.7.
"""

from __future__ import annotations

import os
import random
import sys
from collections.abc import Callable, Sequence
from hashlib import sha256
from json import dumps, load
from os import urandom
from random import getstate, seed
from types import TracebackType
from typing import Any, TypeVar

T = TypeVar("T")

# A character takes at most four bytes, and a message at most 16 KiB.
MAX_MESSAGE_CHARACTERS = 4000
MAX_FIRST_LINE_CHARACTERS = 500
# The name of a test holds its parameters, which can have any size.
MAX_NAME_CHARACTERS = 400

SUPPORT_DIRECTORY = os.path.dirname(__file__)
PROJECT = "/sim-host/project/"


def leave_search_path() -> None:
    """Restores the search path of modules, for the tests and for the programs that they start."""
    sys.path[:] = [entry for entry in sys.path if entry != SUPPORT_DIRECTORY]

    entries = [entry for entry in os.environ.pop("PYTHONPATH", "").split(":") if entry != SUPPORT_DIRECTORY]
    if any(entries):
        os.environ["PYTHONPATH"] = ":".join(entries)


def encodable(text: str) -> str:
    """Escapes lone surrogates, which UTF-8 cannot hold."""
    return text.encode("utf-8", "backslashreplace").decode("utf-8")


def digest(text: str) -> str:
    return sha256(encodable(text).encode("utf-8")).hexdigest()


def bounded(message: str) -> str:
    """Keeps the start of the first line and the end of the details, where a traceback has its cause."""
    first, _, details = encodable(message).partition("\n")
    first = first[:MAX_FIRST_LINE_CHARACTERS]
    return f"{first}\n{details[len(first) - MAX_MESSAGE_CHARACTERS :]}".rstrip()


class Randomness:
    """Makes the numbers that a test gets from the module `random` independent of the tests before it.

    Otherwise an unlucky number would look like a dependence on those tests. Any state is possible for a generator that
    nobody has seeded, so this ends as soon as the suite seeds it.
    """

    def __init__(self) -> None:
        self.is_seeded = False
        self.state: object = None
        for name in ("seed", "setstate"):
            setattr(random, name, self.watched(getattr(random, name)))

    def watched(self, function: Callable[..., None]) -> Callable[..., None]:
        def call(*arguments: Any, **keywords: Any) -> None:
            self.is_seeded = True
            function(*arguments, **keywords)

        return call

    def begin(self) -> None:
        """Must follow the event, from which on the kernel's random bytes are those of this test and this run."""
        if not self.is_seeded:
            seed(urandom(16))
        self.state = getstate()

    def end(self) -> None:
        # The search knows that a test uses randomness only from its requests to the kernel.
        if getstate() != self.state:
            urandom(1)


class Run:
    """The selection of this run, and the writer of its events."""

    def __init__(self) -> None:
        with open(os.path.join(SUPPORT_DIRECTORY, "selection.json"), encoding="utf-8") as file:
            selection = load(file)
        self.order = selection["order"]

        tests = selection["tests"]
        filters = tests if isinstance(tests, dict) else {}
        self.only: set[str] | None = set(filters["only"]) if "only" in filters else None
        self.excluded = set(filters.get("except", ()))
        if tests == "list":
            self.only = set()

        start = os.path.join(os.getcwd(), "")
        self.project = PROJECT if start.startswith(PROJECT) else start
        self.name_counts: dict[str, int] = {}
        self.randomness = Randomness()

        # The file stays open, because a test may replace `open` or the entire file system.
        descriptor = os.open(selection["events"], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        self.events = open(descriptor, "wb", buffering=0, closefd=False)
        self.is_child = False
        os.register_at_fork(after_in_child=self.mute)

    def mute(self) -> None:
        self.is_child = True

    def write(self, event: str, **fields: str | None) -> None:
        if not self.is_child:
            self.events.write(dumps({"event": event, **fields}, ensure_ascii=False).encode("utf-8") + b"\n")

    def begin(self, test: str) -> None:
        self.write("begin", test=test)
        self.randomness.begin()

    def end(self, test: str, event: str, message: str = "", place: str | None = None) -> None:
        self.randomness.end()
        if event == "failed":
            self.write(event, test=test, message=bounded(message), place=place)
        else:
            self.write(event, test=test)

    def error(self, message: str) -> None:
        self.write("error", message=bounded(message))

    def unique_name(self, name: str) -> str:
        """Returns the name in events. The tests must come in their given order."""
        name = encodable(name)
        if len(name) > MAX_NAME_CHARACTERS:
            name = f"{name[:MAX_NAME_CHARACTERS]}...{digest(name)[:8]}"

        count = self.name_counts[name] = self.name_counts.get(name, 0) + 1
        return name if count == 1 else f"{name} #{count}"

    def selects(self, test: str) -> bool:
        return test not in self.excluded and (self.only is None or test in self.only)

    def arranged(self, tests: Sequence[T], levels_of: Callable[[T], Sequence[str]]) -> list[T]:
        """Orders tests. Those that share a level, such as a file or a class, stay together with their fixtures."""
        if self.order == "given":
            return list(tests)
        if self.order == "reversed":
            return list(reversed(tests))

        number = self.order["shuffled"]
        return sorted(tests, key=lambda test: [digest(f"{number} {level}") for level in levels_of(test)])

    def place(self, path: str, line: int) -> str:
        relative = path[len(self.project) :] if path.startswith(self.project) else path
        return encodable(f"{relative}:{line}")

    def place_in(self, traceback: TracebackType | None) -> str | None:
        """Returns the innermost place in the project's own code, or else the innermost of all."""
        innermost = None
        own = None
        while traceback is not None:
            path = traceback.tb_frame.f_code.co_filename
            innermost = self.place(path, traceback.tb_lineno)
            # A helper that hides itself would give all its callers one place.
            is_hidden = traceback.tb_frame.f_locals.get("__tracebackhide__") is True
            if path.startswith(self.project) and "-packages/" not in path and not is_hidden:
                own = innermost
            traceback = traceback.tb_next
        return own or innermost
