"""A statement file's entries after its first pass: from memory, or parsed again if the file is large."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from banks.iso20022.formats.entries import Entry, Statement
from banks.iso20022.profile import Profile
from banks.iso20022.statements.lines import in_batches
from banks.iso20022.statements.surveys import Survey, read_statements, survey_entries

# Together they limit the held entries: so many take about 150 MB from camt, and 270 MB from MT940.
MAX_HELD_BYTES: Final = 64 << 20
MAX_HELD_TRANSACTIONS: Final = 100_000

_Read = Iterator[tuple[Statement, Entry | None]]


@dataclass(frozen=True, slots=True)
class StatementFile:
    """A validated camt or MT940 file; `read` yields what `read_statements` does, at each call."""

    surveys: Sequence[Survey]
    read: Callable[[], _Read]


def open_statement_file(path: Path, profile: Profile, *, as_release_0_12: bool) -> StatementFile:
    """
    Make the first pass over a file, and hold its entries unless they are too many.

    Raises:
        Unreadable: see `survey`.
    """
    parse = partial(read_statements, path, profile, as_release_0_12=as_release_0_12)
    held: list[tuple[Statement, Entry | None]] = []
    is_small = path.stat().st_size <= MAX_HELD_BYTES
    surveys = survey_entries(_holding(parse(), held) if is_small else parse(), profile)
    return StatementFile(surveys, held.__iter__ if held else parse)


def _holding(read: _Read, held: list[tuple[Statement, Entry | None]]) -> _Read:
    """Pass everything on, and leave either all of it in `held` or nothing."""
    transactions = 0
    for statement, entry in read:
        transactions += len(entry.details) if entry and entry.details else 1
        if transactions <= MAX_HELD_TRANSACTIONS:
            held.append((statement, entry))
        else:
            held.clear()
        yield statement, entry


class ReadAhead:
    """Yields a statement's entries before they are booked. Ask for a file's statements in their order."""

    def __init__(self, file: StatementFile, keep_alive: Callable[[], object]) -> None:
        self._batches = in_batches(file.read())
        self._keep_alive = keep_alive
        self._position = 0

    def entries_of(self, position: int) -> Iterator[Entry]:
        while self._position <= position:
            for batch in iter(self._batches.__next__, []):
                self._keep_alive()
                if self._position == position:
                    yield from batch
            self._position += 1
