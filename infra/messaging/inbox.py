"""
The inbox: source, scope and id of every authentic event, kept for deduplication.

An id is unique per source and scope; otherwise the holder of a shop's `sellers` key could use up the ids of
its orders. The scope is part of the source, as in `/shops/acme#sellers`. Seller events stored by earlier
releases have no scope suffix.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import Final
from uuid import UUID

from msgspec import Struct
from sqlalchemy import Connection, text

from infra.postgres.bulk import columns_of, insert_unless_known, sorted_by
from infra.postgres.lookups import FENCE, lookup_sql
from infra.postgres.tables import inbox
from schemas.inbound import INBOUND

_SELLERS: Final = "#sellers"
_OF_SELLERS: Final = frozenset(type_ for type_, model in INBOUND.items() if model.SCOPE == "sellers")
_SUFFIXES: Final = {
    type_: f"#{model.SCOPE}" for type_, model in INBOUND.items() if model.SCOPE in {"sellers", "compliance"}
}


def inbox_source(source: str, type_: str) -> str:
    """Return the inbox source for an event of this type."""
    return source + _SUFFIXES.get(type_, "")


def inbox_row_sql(source: str, event_id: str) -> str:
    """Return a subquery for an event's row, by key: a join would scan the inbox for each batch of keys."""
    types = ", ".join(f"'{type_}'" for type_ in sorted(_OF_SELLERS))
    return f"""(
        SELECT * FROM inbox AS booked
        WHERE booked.source IN ({source}, split_part({source}, '#', 1)) AND booked.event_id = {event_id}
          AND (booked.source = {source} OR (booked.source || '{_SELLERS}' = {source}
                                            AND booked.type IN ({types})))
        {FENCE})"""


class Arrival(Struct, frozen=True, gc=False):
    """One event as stored in the inbox; `answer_id` is the event that answers it, now or later."""

    source: str
    event_id: str
    type: str
    content_hash: bytes
    answer_id: UUID | None


class Seen(Struct, frozen=True, gc=False):
    """The inbox record from the first arrival of an id."""

    type: str
    content_hash: bytes
    answer_id: UUID | None


def register_arrivals(
    connection: Connection,
    arrivals: Sequence[Arrival],
    *,
    now: datetime,
    proof_id: UUID | None = None,
    optimistic: bool = False,
) -> dict[tuple[str, str], Seen]:
    """
    Record arrivals in the caller's transaction and return the records of those that are not new.

    Each `(source, event_id)` may appear only once per call. Rows are written in key order, so two
    transactions with the same events wait for each other instead of deadlocking; the second then finds the
    first's rows. `proof_id` identifies the signed messages that carried them. With `optimistic` a duplicate
    fails the transaction, see `Transactions.run`.
    """
    known_before = _find_known_before(connection, arrivals)
    ordered = sorted_by(arrivals, "source", "event_id")
    if known_before:
        ordered = [arrival for arrival in ordered if (arrival.source, arrival.event_id) not in known_before]
    duplicate_keys = {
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
            optimistic=optimistic,
            often_equal=("source", "type", "received_at", "proof_id"),
        )
    }
    return known_before | find_seen(connection, duplicate_keys)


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


def find_seen(connection: Connection, keys: Collection[tuple[str, str]]) -> dict[tuple[str, str], Seen]:
    """Return the inbox records of these `(source, event_id)` keys."""
    if not keys:
        return {}
    return {
        (row.source, row.event_id): Seen(row.type, bytes(row.content_hash), row.answer_id)
        for row in connection.execute(
            _FIND_SEEN, {"sources": [source for source, _ in keys], "ids": [event_id for _, event_id in keys]}
        )
    }


_FIND_SEEN = text(
    lookup_sql(
        "inbox",
        "source, event_id, type, content_hash, answer_id",
        {"source": "CAST(:sources AS text[])", "event_id": "CAST(:ids AS text[])"},
    )
)


def find_arrived(connection: Connection, types: Mapping[tuple[str, str], str]) -> dict[tuple[str, str], Seen]:
    """Return the records that `register_arrivals` would find for these keys, each with its event's type."""
    of_sellers = [key for key, type_ in types.items() if type_ in _OF_SELLERS]
    return find_seen(connection, types.keys()) | _find_unscoped(connection, of_sellers)


def _find_known_before(connection: Connection, arrivals: Sequence[Arrival]) -> dict[tuple[str, str], Seen]:
    keys = [(arrival.source, arrival.event_id) for arrival in arrivals if arrival.type in _OF_SELLERS]
    return _find_unscoped(connection, keys)


def _find_unscoped(connection: Connection, keys: Sequence[tuple[str, str]]) -> dict[tuple[str, str], Seen]:
    """Find seller events that earlier releases stored without a scope, and return them under current keys."""
    unscoped = [(source.removesuffix(_SELLERS), event_id) for source, event_id in keys]
    return {
        (source + _SELLERS, event_id): found
        for (source, event_id), found in find_seen(connection, unscoped).items()
        if found.type in _OF_SELLERS
    }
