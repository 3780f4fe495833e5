"""
The suite that each test file belongs to; a pytest plugin that adds `--suite NAME`.

`make test` runs `core`; `make test-system` runs `system`, `crashes` and `smoke`; and `make test-release` runs
all others.
"""

from pathlib import Path

TESTS = Path(__file__).parent.parent

# The longest matching path decides. A file that matches none is in `system`.
_SUITE_OF = {
    "unit": "core",
    "integration/accounting/test_release_rule_parity.py": "core",
    "integration/model": "core",
    "integration/workers/ordering": "core",
    "integration/workers/escrow": "core",
    "integration/workers/payment": "core",
    "integration/workers/payout": "core",
    # These run commands, so they count when `system` checks that every command is audited.
    "integration/workers/payout/withdrawals/test_behind_a_backlog.py": "system",
    "integration/workers/payout/withdrawals/test_stolen_password.py": "system",
    "workflow/test_from_http_to_payout.py": "core",
    # These repeatedly kill workers and servers, and wait for recovery.
    "crash": "crashes",
    "recovery": "crashes",
    "crash/test_failovers.py": "system",
    "recovery/test_lagging_standby.py": "system",
    "recovery/test_ledgers_from_dumps.py": "system",
    # The main paths through the pages in a browser, and through an installed package.
    "console/test_in_a_browser.py": "smoke",
    "console/test_seller_journey.py": "smoke",
    "install/test_locked_wheel.py": "smoke",
    # These need other programs, or set up installations from nothing.
    "console": "console",
    "guides": "guides",
    "install": "install",
    "integration/holdfast/deploy": "install",
    "integration/holdfast/sandbox": "install",
}
SUITES = frozenset({"system", *_SUITE_OF.values()})


def suite_of(file: Path) -> str:
    path = file.relative_to(TESTS)
    return next((_SUITE_OF[str(part)] for part in (path, *path.parents) if str(part) in _SUITE_OF), "system")


def pytest_addoption(parser):
    parser.addoption("--suite", choices=sorted(SUITES), help="run only the files of this suite")


def pytest_ignore_collect(collection_path, config):
    """Leave out the other suites' files without importing them."""
    is_test_file = collection_path.match("test_*.py") and collection_path.is_relative_to(TESTS)
    if config.option.suite and is_test_file and suite_of(collection_path) != config.option.suite:
        return True
    return None
