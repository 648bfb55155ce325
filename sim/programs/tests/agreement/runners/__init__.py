"""One module for each runner. It turns the model into files, and reads the native report."""

from .cargo import Cargo
from .ctest import Ctest
from .go import Go
from .jest import Jest
from .junit import Junit
from .mocha import Mocha
from .nextest import Nextest
from .node import Node
from .pytest import Pytest
from .unittest import Unittest
from .vitest import Vitest

RUNNERS = {
    runner.name: runner
    for runner in (Cargo(), Nextest(), Go(), Pytest(), Unittest(), Node(), Mocha(), Jest(), Vitest(), Junit(), Ctest())
}
