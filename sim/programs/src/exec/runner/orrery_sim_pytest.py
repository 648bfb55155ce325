"""The plug-in with which pytest 4 to 9 carries out a selection, and reports each test.

Only the command line names it, so a pytest that a test starts does not load it. PYTEST_DONT_REWRITE
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from _pytest.reports import CollectReport
from orrery_sim_events import Run, leave_search_path, skip_final_collection

if TYPE_CHECKING:
    from collections.abc import Generator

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
    yield


def first_line_of(report: Any) -> str:
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is not None:
        return str(crash.message).strip().partition("\n")[0]

    # pytest marks the lines of an exception with an E.
    lines = report.longreprtext.strip().splitlines() or ["failed"]
    marked = [line[1:].strip() for line in lines if line.startswith("E ")]
    return str(marked[-1] if marked else lines[0])


class Reporter:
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
    def pytest_collection_modifyitems(self, items: list[Any]) -> Wrapper:
        # Other plug-ins come second, so an order that the project requires, as with pytest-order, still holds.
        positions = {id(item): position for position, item in enumerate(items)}
        for item in items:
            self.name_of(item)
        items[:] = RUN.arranged(items, self.levels_of)
        yield

        given = items if RUN.order == "given" else sorted(items, key=lambda item: positions.get(id(item), 0))
        for item in given:
            RUN.write("listed", test=self.name_of(item))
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

        RUN.begin(test)
        outcome = yield

        # A test that ends the session gets no result, so the search treats it as a crash.
        if outcome.excinfo is not None:
            return
        if self.failure is None:
            RUN.end(test, "passed" if self.has_passed else "skipped")
        else:
            message = f"{first_line_of(self.failure)}\n{self.failure.longreprtext}"
            RUN.end(test, "failed", message, getattr(self.failure, "orrery_sim_place", None))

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

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self) -> None:
        skip_final_collection()
