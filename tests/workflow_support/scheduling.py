"""Which process runs which tests, and in which order, where several run them."""

import pytest
from xdist.scheduler import LoadScopeScheduling

# Whoever comes to an end last should be at something short.
_LONGEST_FIRST = ("marketplace", "workflow", "chaos", "crash", "recovery", "integration", "unit")
# Its tests share a running system, which nobody starts twice.
_TOGETHER = "tests/workflow/"


def longest_first(items: list[pytest.Item]) -> None:
    """Order tests by the time that those of their folder take."""

    def place(item: pytest.Item) -> int:
        folder = item.nodeid.removeprefix("tests/").partition("/")[0]
        return _LONGEST_FIRST.index(folder) if folder in _LONGEST_FIRST else len(_LONGEST_FIRST)

    items.sort(key=place)


class FilesLongestFirst(LoadScopeScheduling):  # type: ignore[misc]  # xdist ships no types
    """Gives each process that is free the next file, in the order of collection."""

    def _split_scope(self, nodeid: str) -> str:
        return _TOGETHER if nodeid.startswith(_TOGETHER) else nodeid.partition("::")[0]
