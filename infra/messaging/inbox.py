"""
What has arrived before: source, scope and id of every authentic event, remembered for ever.

An id is unique per source and scope: else whoever has a shop's `sellers` key could use up the ids of its
orders. The scope stands in the source, as `/shops/acme#sellers`; what releases before took in of sellers has
the source alone.
"""

from collections.abc import Sequence
from datetime import datetime
from enum import Enum
from operator import attrgetter
from typing import Final
from uuid import UUID

from msgspec import Struct
from msgspec.structs import replace
from sqlalchemy import Connection, text

from infra.postgres.bulk import columns_of, insert_unless_known
from infra.postgres.tables import inbox
from schemas.inbound import INBOUND

_KEY: Final = attrgetter("source", "event_id")
_SELLERS: Final = "#sellers"
_OF_SELLERS: Final = frozenset(type_ for type_, model in INBOUND.items() if model.SCOPE == "sellers")


def inbox_source(source: str, type_: str) -> str:
    """Return under which source an event of this type is remembered."""
    return source + _SELLERS if type_ in _OF_SELLERS else source


class Sighting(Enum):
    FIRST = "first"
    SAME_AGAIN = "same_again"
    OTHER_CONTENT = "other_content"


class Arrival(Struct, frozen=True, gc=False):
    """One event as the inbox knows it; `answer_id` is the event that answers it, now or later."""

    source: str
    event_id: str
    type: str
    content_hash: bytes
    answer_id: UUID | None


class Seen(Struct, frozen=True, gc=False):
    sighting: Sighting
    # The answer to give: the arrival's own at first sight, the recorded one for a repeat.
    answer_id: UUID | None
    # Of what came first under the id, where its content was another.
    known_type: str | None = None


def register_arrivals(
    connection: Connection,
    arrivals: Sequence[Arrival],
    *,
    now: datetime,
    proof_id: UUID | None = None,
    all_new: bool = False,
) -> list[Seen]:
    """
    Record arrivals in the caller's transaction and tell which of them are new; one result for each.

    No `(source, event_id)` may stand twice in one call. Rows are written in key order, so two
    transactions with the same events wait for each other instead of deadlocking; the second then finds
    the first's rows. `proof_id` names the signed messages that they came in. With `all_new` a known one
    fails the transaction, see `Steps.carry_out`.
    """
    known_before = _find_known_before(connection, arrivals)
    ordered = sorted(arrivals, key=_KEY)
    if known_before:
        ordered = [arrival for arrival in ordered if _KEY(arrival) not in known_before]
    left_out = {
        (row.source, row.event_id)
        for row in insert_unless_known(
            connection,
            inbox,
            {
                **columns_of(Arrival, ordered),
                "received_at": [now] * len(ordered),
                "proof_id": [proof_id] * len(ordered),
            },
            key=("source", "event_id"),
            all_new=all_new,
            often_equal=("source", "type", "received_at", "proof_id"),
        )
    }
    if not (left_out or known_before):
        return [Seen(Sighting.FIRST, arrival.answer_id) for arrival in arrivals]
    known = known_before | _find_known(connection, [a for a in ordered if (a.source, a.event_id) in left_out])
    return [
        _compare(arrival, known)
        if (arrival.source, arrival.event_id) in known
        else Seen(Sighting.FIRST, arrival.answer_id)
        for arrival in arrivals
    ]


def change_answers(connection: Connection, answers: dict[tuple[str, str], UUID | None]) -> None:
    """Point arrivals of this same transaction to another answer; keys are `(source, event_id)`."""
    if answers:
        connection.execute(
            text("""
                UPDATE inbox SET answer_id = given.answer_id
                FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[]), CAST(:answers AS uuid[]))
                    AS given(source, event_id, answer_id)
                WHERE (inbox.source, inbox.event_id) = (given.source, given.event_id)
            """),
            {
                "sources": [source for source, _ in answers],
                "ids": [event_id for _, event_id in answers],
                "answers": list(answers.values()),
            },
        )


# type, content hash, answer
_Known = tuple[str, bytes, UUID | None]


def _find_known(connection: Connection, arrivals: Sequence[Arrival]) -> dict[tuple[str, str], _Known]:
    if not arrivals:
        return {}
    return {
        (row.source, row.event_id): (row.type, bytes(row.content_hash), row.answer_id)
        for row in connection.execute(
            text("""
                SELECT source, event_id, type, content_hash, answer_id FROM inbox
                WHERE (source, event_id) IN (
                    SELECT * FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[]))
                )
            """),
            {"sources": [a.source for a in arrivals], "ids": [a.event_id for a in arrivals]},
        )
    }


def _find_known_before(connection: Connection, arrivals: Sequence[Arrival]) -> dict[tuple[str, str], _Known]:
    """Find what releases before took in of sellers, under the keys of today."""
    of_sellers = [arrival for arrival in arrivals if arrival.source.endswith(_SELLERS)]
    if not of_sellers:
        return {}
    known = _find_known(
        connection, [replace(one, source=one.source.removesuffix(_SELLERS)) for one in of_sellers]
    )
    return {
        (source + _SELLERS, event_id): found
        for (source, event_id), found in known.items()
        if found[0] in _OF_SELLERS
    }


def _compare(arrival: Arrival, known: dict[tuple[str, str], _Known]) -> Seen:
    type_, content_hash, answer_id = known[arrival.source, arrival.event_id]
    if (type_, content_hash) == (arrival.type, arrival.content_hash):
        return Seen(Sighting.SAME_AGAIN, answer_id)
    return Seen(Sighting.OTHER_CONTENT, None, type_)
