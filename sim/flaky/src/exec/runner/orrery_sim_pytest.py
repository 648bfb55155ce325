"""The plug-in with which pytest 4 to 9 carries out a selection, and reports each test.

Only the command line names it, so a pytest that a test starts does not load it. PYTEST_DONT_REWRITE
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from _pytest.fixtures import FixtureDef
from _pytest.reports import CollectReport
from _pytest.runner import CallInfo
from orrery_sim_events import Run, leave_search_path
from orrery_sim_order import constrained, declared_edges

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    Wrapper = Generator[None, Any, None]

# The values at which options neither hide a result nor change the order. Options are overridden, and their plug-ins
# stay, because the project's configuration may name their flags, marks and fixtures.
NEUTRAL_OPTIONS: dict[str, object] = {
    "maxfail": 0,
    "continue_on_collection_errors": True,
    "usepdb": False,
    "trace": False,
    # The cache.
    "lf": False,
    "failedfirst": False,
    "newfirst": False,
    "stepwise": False,
    "stepwise_skip": False,
    "stepwise_reset": False,
    # pytest-xdist.
    "numprocesses": 0,
    "dist": "no",
    "distload": False,
    "tx": [],
    "looponfail": False,
    # pytest-cov, pytest-randomly and pytest-reverse.
    "no_cov": True,
    "randomly_reorganize": False,
    "reverse": False,
}
# A mark can turn these on, whatever the options are. They retry or shuffle.
REMOVED_PLUG_INS = ("rerunfailures", "flaky", "pytest-retry", "random_order")

RUN = Run()
leave_search_path()


def neutralize(options: object) -> None:
    for name, value in NEUTRAL_OPTIONS.items():
        if hasattr(options, name):
            setattr(options, name, value)


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_load_initial_conftests(early_config: Any) -> Wrapper:
    # pytest-cov starts to trace this early.
    neutralize(early_config.known_args_namespace)
    yield


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_cmdline_main(config: Any) -> Wrapper:
    neutralize(config.option)
    config.pluginmanager.register(Reporter(), "orrery-sim-reporter")
    outcome = yield

    # The last collection of garbage, which may find a leak, follows the session.
    if outcome.excinfo is not None and isinstance(outcome.excinfo[1], Exception):
        kind, error, _ = outcome.excinfo
        RUN.error(f"pytest has failed: {kind.__name__}: {error}")


def first_line_of(report: Any) -> str:
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is not None:
        return str(crash.message).strip().partition("\n")[0]

    # pytest marks the lines of an exception with an E.
    lines = report.longreprtext.strip().splitlines() or ["failed"]
    marked = [line[1:].strip() for line in lines if line.startswith("E ")]
    return str(marked[-1] if marked else lines[0])


class SharedTeardown:
    """Takes the teardown of a class, a module or the session out of the test that happens to be their last.

    pytest reports a failure there as one of that test, so every order would blame another.
    """

    def __init__(self, session: Any) -> None:
        self.session = session
        self.item: Any = None
        self.postponed: Callable[[], None] | None = None

        state = session._setupstate
        tear_down = state.teardown_exact
        finish = FixtureDef.finish

        # The last argument is the next test, whose parents stay set up. Before pytest 7, the test itself precedes it.
        def tear_down_test(*arguments: Any) -> None:
            if self.item is None or RUN.is_child:
                return tear_down(*arguments)
            self.postponed = lambda: tear_down(*arguments)
            tear_down(*arguments[:-1], self.item.parent)

        # A fixture also ends within the set-up of a test that needs it with another parameter.
        def finish_fixture(fixture: Any, request: Any) -> None:
            if fixture.scope == "function" or self.item is None or request.session is not session:
                return finish(fixture, request)
            owner = request.node.nodeid if request.node is not session else "the session"
            self.run(lambda: finish(fixture, request), f"cannot tear down {fixture.argname} of {owner}")

        state.teardown_exact = tear_down_test
        FixtureDef.finish = finish_fixture

    def begin(self, item: Any) -> None:
        self.item = item

    def end(self) -> None:
        if self.postponed is not None:
            self.run(self.postponed, "cannot tear down a class, a module or the session")
        self.item = self.postponed = None

    def run(self, step: Callable[[], None], description: str) -> None:
        try:
            step()
        except (KeyboardInterrupt, pytest.exit.Exception):
            raise
        except BaseException as error:
            self.report(error, description)

    def report(self, error: BaseException, description: str) -> None:
        def fail() -> None:
            raise error

        # Only pytest knows whether the exception is a failure. It may be a skip, or the test may expect it.
        call = CallInfo.from_call(fail, "teardown")
        report = self.item.ihook.pytest_runtest_makereport(item=self.item, call=call)
        if report.failed:
            self.session.testsfailed += 1
            RUN.error(f"{description}: {first_line_of(report)}\n{report.longreprtext}")


class Reporter:
    teardown: SharedTeardown

    def __init__(self) -> None:
        self.names: dict[int, str] = {}
        # The files that have a selected test, if the others need not be imported.
        self.files: set[str] | None = None
        # The reports of the phases and the subtests of the current test.
        self.failure: Any = None
        self.has_passed = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionstart(self, session: Any) -> None:
        config = session.config
        # A conftest.py may have set options since.
        neutralize(config.option)
        for name in REMOVED_PLUG_INS:
            if config.pluginmanager.has_plugin(name):
                config.pluginmanager.unregister(name=name)

        # pytest rejects an argument that names a test which it has not collected.
        if RUN.only and not any("::" in str(argument) for argument in config.args):
            if all("::" in name for name in RUN.only):
                self.files = {name.partition("::")[0] for name in RUN.only}

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection(self, session: Any) -> None:
        self.teardown = SharedTeardown(session)

    @pytest.hookimpl(tryfirst=True)
    def pytest_make_collect_report(self, collector: Any) -> Any:
        # Before pytest 8, a package is a module too.
        is_module = isinstance(collector, pytest.Module) and not isinstance(collector, pytest.Package)
        if is_module and self.files is not None and collector.nodeid not in self.files:
            return CollectReport(collector.nodeid, "passed", None, [])
        return None

    def pytest_collectreport(self, report: Any) -> None:
        if report.failed:
            RUN.error(f"cannot collect {report.nodeid}: {first_line_of(report)}\n{report.longreprtext}")

    def pytest_internalerror(self, excinfo: Any) -> None:
        RUN.error(f"pytest has failed: {excinfo.exconly()}")

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_collection_modifyitems(self, config: Any, items: list[Any]) -> Wrapper:
        collected = list(items)
        positions = {id(item): position for position, item in enumerate(collected)}
        for item in collected:
            self.name_of(item)

        # Other plug-ins come second, so an order that they impose, as pytest-django does on its classes, still holds.
        if RUN.order != "given":
            arranged = RUN.arranged(range(len(collected)), lambda position: self.levels_of(collected[position]))
            items[:] = [collected[position] for position in constrained(arranged, declared_edges(items, config.option))]
        yield

        given = items if RUN.order == "given" else sorted(items, key=lambda item: positions.get(id(item), 0))
        for item in given:
            RUN.write("listed", test=self.name_of(item))

        # A mark that the user's own command does not honor, such as one that names a later test, has no effect.
        places = {id(item): place for place, item in enumerate(items)}
        for edge in declared_edges(given, config.option):
            predecessor, successor = given[edge.predecessor], given[edge.successor]
            if places[id(predecessor)] < places[id(successor)]:
                RUN.write("follows", test=self.name_of(successor), predecessor=self.name_of(predecessor))
        items[:] = [item for item in items if RUN.selects(self.name_of(item))]

    def name_of(self, item: Any) -> str:
        if id(item) not in self.names:
            self.names[id(item)] = RUN.unique_name(item.nodeid)
        return self.names[id(item)]

    def levels_of(self, item: Any) -> list[str]:
        return [*(parent.nodeid for parent in item.listchain()[1:-1]), self.name_of(item)]

    @pytest.hookimpl(hookwrapper=True, trylast=True)
    def pytest_runtest_protocol(self, item: Any) -> Wrapper:
        test = self.name_of(item)
        self.failure = None
        self.has_passed = False

        self.teardown.begin(item)
        RUN.begin(test)
        outcome = yield

        # A test that ends the session gets no result, so the search treats it as a crash.
        if outcome.excinfo is not None:
            self.teardown.item = None
            return
        if self.failure is None:
            RUN.end(test, "passed" if self.has_passed else "skipped")
        else:
            message = f"{first_line_of(self.failure)}\n{self.failure.longreprtext}"
            RUN.end(test, "failed", message, getattr(self.failure, "orrery_sim_place", None))
        self.teardown.end()

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, call: Any) -> Wrapper:
        outcome = yield
        if outcome.excinfo is None and call.excinfo is not None and outcome.get_result().failed:
            outcome.get_result().orrery_sim_place = RUN.place_in(call.excinfo.tb)

    def pytest_runtest_logreport(self, report: Any) -> None:
        if report.failed and self.failure is None:
            self.failure = report
        # An expected failure counts as a pass: under `strict`, the test is flaky if it sometimes has none.
        if report.when == "call" and (report.passed or hasattr(report, "wasxfail")):
            self.has_passed = True
