"""The extent of a replay: where it starts in the stream, and which messages the database lacks."""

from collections.abc import Callable, Iterator, Sequence
from datetime import datetime, timedelta
from hashlib import sha256

from sqlalchemy import Engine

from infra.rabbitmq.kept_inbound import KeptMessage, KeptReader
from workers.recovery.replay import store
from workers.recovery.replay.windows import RetainedMessage, parse_retained

# Allows for clock skew, and for messages that arrived earlier and were still queued at the restore point.
MARGIN = timedelta(seconds=60)
_READ_MESSAGES = 2_000
_READ_BYTES = 8 << 20


class Extent:
    """The messages since a given time, plus earlier messages that the database lacks."""

    def __init__(self, engine: Engine, reader: KeptReader, since: datetime) -> None:
        self._engine = engine
        self._reader = reader
        self._since = since

    def find_margin(self) -> int:
        """Return the stream offset at `MARGIN` before the replay's start time, or the stream's end."""
        return self._find_offset(self._since - MARGIN)

    def find_backlog_end(self) -> int:
        """Return the offset that follows the messages which had reached the broker by the restore point."""
        # The broker looks up whole seconds.
        return self._find_offset(self._since + timedelta(seconds=1))

    def _find_offset(self, moment: datetime) -> int:
        first = self._reader.find_first(moment)
        return self._reader.find_end() if first is None else first

    def find_left_behind(self, oldest: int, margin: int, go_on: Callable[[], None]) -> int:
        """
        Return the offset of the oldest lost message before offset `margin`, else `margin`.

        Such a message was delayed by retries or a backlog and processed along with much later messages, so it
        was lost with them. Its id may have been booked since, by a repeat or by another event.
        """
        with self._engine.connect() as connection:
            # A full quarantine keeps no record, so an unreadable message may lack one without any loss.
            has_overflowed = store.find_recorded(connection).counted > 0
            processed_until = store.find_processed_before_loss(connection)
        start = oldest if processed_until is None else self._find_offset(processed_until - MARGIN)
        for messages in self.read(start, end=margin):
            parsed = [parse_retained(message) for message in messages]
            keys = [key for retained in parsed for key in retained.events]
            with self._engine.connect() as connection:
                booked = store.find_booked_since(connection, keys, self._since)
            lost = [
                retained
                for retained in self._find_unknown(parsed, margin)
                if retained.events or not has_overflowed
            ]
            lost += [retained for retained in parsed if not booked.isdisjoint(retained.events)]
            if lost:
                return min(retained.message.offset for retained in lost)
            go_on()
        return margin

    def still_has(self, offset: int) -> bool:
        """Return whether the stream's limits have not deleted the message at this offset meanwhile."""
        oldest = self._reader.find_first()
        return oldest is not None and oldest <= offset

    def reaches_back(self, oldest: int, first: int, last: int) -> bool:
        """
        Return whether the stream certainly holds every message since the restore point.

        It does if it holds a message from before the margin, or one that the database had ingested by the
        restore point. A stream that was declared later, or truncated, holds neither.
        """
        if oldest < first:
            return True
        kept = self._reader.read(first, end=last + 1, most=_READ_MESSAGES, most_bytes=_READ_BYTES)
        keys = [key for message in kept for key in parse_retained(message).events]
        with self._engine.connect() as connection:
            return store.has_taken_in_by(connection, keys, self._since)

    def read_unknown(
        self, offset: int, *, end: int, margin: int
    ) -> Iterator[tuple[list[RetainedMessage], int]]:
        """Read the stream in chunks; yield the messages that the database lacks, and the next offset."""
        for messages in self.read(offset, end=end):
            retained = [parse_retained(message) for message in messages]
            yield self._find_unknown(retained, margin), messages[-1].offset + 1

    def _find_unknown(self, messages: Sequence[RetainedMessage], margin: int) -> list[RetainedMessage]:
        """Before the margin, a message that is recorded as unprocessable counts as known."""
        unbooked = leave_out_known(self._engine, messages)
        old_digests = {
            retained.message.offset: _digest(retained)
            for retained in unbooked
            if retained.message.offset < margin
        }
        with self._engine.connect() as connection:
            recorded = store.find_recorded_bodies(connection, list(old_digests.values()))
        return [retained for retained in unbooked if old_digests.get(retained.message.offset) not in recorded]

    def read(self, offset: int, *, end: int) -> Iterator[Sequence[KeptMessage]]:
        """Yield the stream's messages in chunks."""
        while offset < end:
            messages = self._reader.read(offset, end=end, most=_READ_MESSAGES, most_bytes=_READ_BYTES)
            if not messages:
                # Only end-of-stream markers remain, or retention has deleted the messages meanwhile.
                return
            offset = messages[-1].offset + 1
            yield messages


def leave_out_known(engine: Engine, messages: Sequence[RetainedMessage]) -> list[RetainedMessage]:
    """
    Drop the messages whose events are all in the inbox, so that their answers are not re-published.

    An undecided password request is kept, so that the replay has it decided in its place.
    """
    with engine.connect() as connection:
        is_open = store.find_arrivals(connection, [key for retained in messages for key in retained.events])
    known = {key for key in is_open if not is_open[key]}
    return [retained for retained in messages if not retained.events or not known.issuperset(retained.events)]


def _digest(retained: RetainedMessage) -> bytes:
    return sha256(retained.message.delivery.body).digest()
