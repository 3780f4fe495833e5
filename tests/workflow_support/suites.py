"""
The suite that each test belongs to; a pytest plugin that adds `--suite NAME`.

A test is in its file's suite, unless the marker `system` or `release` moves it to a later level. The
marker `matrix` gives `release` to most cases of a parametrized test.
"""

from collections import defaultdict
from pathlib import Path

import pytest

TESTS = Path(__file__).parent.parent

# The suites that each make target runs. CI runs the first two targets.
LEVELS = {
    "test": ("core",),
    "test-system": ("system", "crashes", "smoke"),
    "test-release": ("long", "console", "guides", "install"),
}
SUITES = frozenset(suite for suites in LEVELS.values() for suite in suites)

# The longest matching path decides. A file that matches none is in `system`.
PATHS = {
    # These need only the demo's servers, and assume nothing about the machine's speed.
    "core": (
        "unit",
        "integration/accounting/audit/test_audit_notices.py",
        "integration/accounting/safeguarding/test_safeguarding_of_everything.py",
        "integration/workers/escrow/clawbacks/test_debits.py",
        "integration/workers/escrow/disputes/test_disputes.py",
        "integration/workers/escrow/disputes/test_refunds.py",
        "integration/workers/escrow/disputes/test_resolutions.py",
        "integration/workers/escrow/holds/test_fees_of_holds.py",
        "integration/workers/escrow/holds/test_holds_are_released.py",
        "integration/workers/payment/orders/test_orders_are_received.py",
        "integration/workers/payment/settlements/test_short_payments.py",
        "integration/workers/payment/statement_entries/test_credits_confirm_payments.py",
        "integration/workers/payout/refunds/test_refunds_at_the_bank.py",
        "integration/workers/payout/sellers/test_sellers_enrol.py",
        "integration/workers/payout/transfers/test_transfers_follow_the_bank.py",
        "integration/workers/payout/withdrawals/test_cooling_off.py",
        "integration/workers/payout/withdrawals/test_withdrawal_requests.py",
        "workflow/test_from_queue_to_payout.py",
    ),
    # These repeatedly kill workers and servers, and wait for recovery.
    "crashes": ("crash", "recovery"),
    # The main paths through the pages in a browser, and through an installed package.
    "smoke": (
        "console/test_adding_statements.py",
        "console/test_buyer_screens.py",
        "console/test_in_a_browser.py",
        "console/test_seller_journey.py",
        "install/test_locked_wheel.py",
        "recovery/test_banking_by_hand.py",
        "recovery/test_file_exceptions_by_hand.py",
    ),
    # These need other programs, or set up installations from nothing.
    "console": ("console",),
    "guides": ("guides",),
    "install": ("install", "integration/holdfast/deploy", "integration/holdfast/sandbox"),
}
_SUITE_OF = {path: suite for suite, paths in PATHS.items() for path in paths}

# By marker and the file's suite. The first that fits decides.
_MOVES = {
    ("release", "core"): "long",
    ("release", "system"): "long",
    ("release", "crashes"): "long",
    ("release", "smoke"): "console",
    ("system", "core"): "system",
}


def suite_of(file: Path, markers=()) -> str:
    """Return the suite of a test in this file that has markers of these names."""
    path = file.relative_to(TESTS)
    own = next((_SUITE_OF[str(part)] for part in (path, *path.parents) if str(part) in _SUITE_OF), "system")
    return next((to for (marker, of), to in _MOVES.items() if of == own and marker in markers), own)


def pytest_addoption(parser):
    parser.addoption("--suite", choices=sorted(SUITES), help="run only the tests of this suite")


def pytest_configure(config):
    for marker in (
        "system: needs another program, a real time limit or a new interpreter; not in `make test`",
        "release: a long matrix, history or drill that has a representative in CI; in `make test-release`",
        "matrix(keep): so many evenly spaced cases stay, from first to last; the others are marked `release`",
    ):
        config.addinivalue_line("markers", marker)


def _names_the_marker_system(file):
    return "mark.system" in file.read_text()


def pytest_ignore_collect(collection_path, config):
    """Leave out the files that can have no test of the suite, without importing them."""
    if config.option.suite and collection_path.match("test_*.py") and collection_path.is_relative_to(TESTS):
        possible = {suite_of(collection_path, markers) for markers in ((), ["system"], ["release"])}
        if suite_of(collection_path) == "core" and not _names_the_marker_system(collection_path):
            possible.remove("system")
        if config.option.suite not in possible:
            return True
    return None


def _mark_matrices(items):
    matrices = defaultdict(list)
    for item in items:
        if marker := item.get_closest_marker("matrix"):
            matrices[item.parent, item.originalname, marker.kwargs["keep"]].append(item)
    for (*_, keep), cases in matrices.items():
        kept = {number * (len(cases) - 1) // max(1, keep - 1) for number in range(keep)}
        for number, case in enumerate(cases):
            if number not in kept:
                case.add_marker("release")


# Before `-k` and `-m` select.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    _mark_matrices(items)
    if not config.option.suite:
        return
    chosen = []
    others = []
    for item in items:
        suite = suite_of(item.path, {marker.name for marker in item.iter_markers()})
        if (config.option.suite, suite) == ("core", "system") and not _names_the_marker_system(item.path):
            raise pytest.UsageError(f"No suite would run {item.nodeid}: write `mark.system` in its own file")
        (chosen if suite == config.option.suite else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = chosen
