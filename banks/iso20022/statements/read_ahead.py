"""Lets a statement's entries be looked at before they are booked, which few statements need."""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from sqlalchemy import Connection

from banks.iso20022.formats.entries import Entry, Statement
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.lines import in_batches
from banks.iso20022.statements.surveys import Survey

# About 150 MB. A longer statement is parsed a second time instead.
MAX_HELD_ENTRIES: Final = 100_000

_Batches = Iterator[list[Entry]]


class ReadAhead:
    """Serves the statements of one file, in order; `read` parses the file from its start."""

    def __init__(
        self, connection: Connection, read: Callable[[], Iterator[tuple[Statement, Entry | None]]]
    ) -> None:
        self._connection = connection
        self._read = read
        self._second_pass: _Batches | None = None
        self._position = 0

    def divide(
        self, position: int, surveyed: Survey, batches: _Batches
    ) -> tuple[_Batches, Callable[[], Iterator[Entry]]]:
        """Return a statement's batches for booking, and a function that yields their entries before that."""
        if surveyed.entries > MAX_HELD_ENTRIES:
            return batches, partial(self._parse_again, position)
        held = deque[list[Entry]]()

        def hold() -> Iterator[Entry]:
            for batch in batches:
                reading_store.keep_alive(self._connection)
                held.append(batch)
                yield from batch

        def release() -> _Batches:
            while held:
                yield held.popleft()
            yield from batches

        return release(), hold

    def _parse_again(self, position: int) -> Iterator[Entry]:
        self._second_pass = self._second_pass or in_batches(self._read())
        while self._position <= position:
            for batch in iter(self._second_pass.__next__, []):
                reading_store.keep_alive(self._connection)
                if self._position == position:
                    yield from batch
            self._position += 1
