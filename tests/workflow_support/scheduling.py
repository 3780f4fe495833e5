"""Which process runs which tests, and in which order, where several run them."""

import pytest
from xdist.scheduler import LoadScopeScheduling

# Whoever comes to an end last should be at something short.
_LONGEST_FIRST = ("marketplace", "workflow", "chaos", "crash", "recovery", "integration", "unit")
# The simulation takes nearly all CPU time, and `doctor` would miss its own deadline beside it.
_AFTER_THE_SIMULATION = ("tests/crash/test_failovers.py", "tests/recovery/test_lagging_standby.py")
# Its tests share a running system, which nobody starts twice.
_TOGETHER = "tests/workflow/"


def longest_first(items: list[pytest.Item]) -> None:
    """Order tests by the time that those of their folder take."""

    def place(item: pytest.Item) -> int:
        folder = item.nodeid.removeprefix("tests/").partition("/")[0]
        return _LONGEST_FIRST.index(folder) if folder in _LONGEST_FIRST else len(_LONGEST_FIRST)

    late = [item for item in items if item.nodeid.startswith(_AFTER_THE_SIMULATION)]
    items[:] = sorted((item for item in items if item not in late), key=place)
    files = [item.path for item in items]
    middle = files.index(files[len(files) // 2]) if files else 0
    items[middle:middle] = late


class FilesLongestFirst(LoadScopeScheduling):  # type: ignore[misc]  # xdist ships no types
    """Gives each process that is free the next file, in the order of collection."""

    def _split_scope(self, nodeid: str) -> str:
        return _TOGETHER if nodeid.startswith(_TOGETHER) else nodeid.partition("::")[0]
