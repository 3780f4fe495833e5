"""Print the slowest files and fixtures at the end of each run; a pytest plugin."""

import time
from collections import Counter

import pytest

from tests.workflow_support.scheduling import store_durations

_SHOWN = 15
# A shorter run needs no table.
_SHORTEST_RUN_SECONDS = 30

_files = Counter()
_fixtures = Counter()


def pytest_addoption(parser):
    parser.addoption("--store-durations", action="store_true", help="store the durations of --suite's files")


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef):
    """Time a fixture's own set-up and teardown; the fixtures that it depends on are ready by now."""
    started = time.monotonic()

    def start():
        nonlocal started
        started = time.monotonic()

    def stop():
        _fixtures[f"{fixturedef.argname} ({fixturedef.scope})"] += time.monotonic() - started

    # Finalizers run in reverse order, so these two enclose the fixture's own.
    fixturedef.addfinalizer(stop)
    try:
        return (yield)
    finally:
        stop()
        fixturedef.addfinalizer(start)


def pytest_runtest_logreport(report):
    _files[report.nodeid.partition("::")[0]] += report.duration


def pytest_sessionfinish(session):
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput["fixture_seconds"] = dict(_fixtures)
    elif session.config.option.store_durations and session.config.option.suite:
        store_durations(session.config.option.suite, _files)


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node):
    _fixtures.update(getattr(node, "workeroutput", {}).get("fixture_seconds", {}))


def pytest_terminal_summary(terminalreporter, config):
    total = _files.total()
    if total < _SHORTEST_RUN_SECONDS:
        return
    shown = None if config.option.verbose > 0 else _SHOWN
    for title, seconds_of in (("files, with their fixtures", _files), ("fixtures", _fixtures)):
        terminalreporter.section(f"slowest {title}")
        for name, seconds in seconds_of.most_common(shown):
            terminalreporter.line(f"{seconds:7.1f} s {seconds / total:6.1%}  {name}")
