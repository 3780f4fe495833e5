"""
Which process runs which tests, and in which order, where several run them.

The longest files start first, so that all processes end at about the same time. `tests/durations.json` has
their seconds; `PYTEST_ADDOPTS=--store-durations .ci/run` measures them again.
"""

import json
from collections import Counter
from pathlib import Path

from xdist.scheduler import LoadScopeScheduling

STORED = Path(__file__).parents[1] / "durations.json"
# Its tests share a running system, which nobody starts twice.
_TOGETHER = "tests/workflow/"
# Shorter files fill the gaps in any order.
_SHORTEST_STORED_SECONDS = 5


def _scope_of(nodeid):
    return _TOGETHER if nodeid.startswith(_TOGETHER) else nodeid.partition("::")[0]


def longest_first(items, suite):
    """Order a suite's tests by the stored duration of their file."""
    seconds_of = json.loads(STORED.read_text()).get(suite, {})
    items.sort(key=lambda item: -seconds_of.get(_scope_of(item.nodeid), 0))


def store_durations(suite, seconds_by_file):
    """Replace the stored durations of one suite."""
    seconds_of = Counter()
    for file, seconds in seconds_by_file.items():
        seconds_of[_scope_of(file)] += seconds
    stored = json.loads(STORED.read_text())
    stored[suite] = {
        scope: round(seconds) for scope, seconds in seconds_of.items() if seconds >= _SHORTEST_STORED_SECONDS
    }
    STORED.write_text(json.dumps(stored, indent=1, sort_keys=True) + "\n")


class FilesLongestFirst(LoadScopeScheduling):
    """Gives each process that is free the next file, in the order of collection."""

    def _split_scope(self, nodeid):
        return _scope_of(nodeid)
