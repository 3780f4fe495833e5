"""SQL for `connector.settlement_parts`: the events of providers' reports, and which are published."""

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple, TypedDict

from sqlalchemy import Connection, text


def find_provider_accounts(connection: Connection) -> frozenset[str]:
    """Return the normalized accounts that registered providers pay from."""
    return frozenset(
        connection.scalars(text("SELECT payer_account FROM providers WHERE payer_account <> ''"))
    )


def insert_parts(connection: Connection, file: str, parts: Sequence[tuple[str, Mapping[str, object]]]) -> int:
    """Store events by id and data; return how many are new."""
    return connection.execute(
        text("""
            INSERT INTO connector.settlement_parts (event_id, file, data)
            SELECT event_id, :file, CAST(data AS json)
            FROM unnest(CAST(:ids AS text[]), CAST(:data AS text[])) AS given (event_id, data)
            ON CONFLICT (event_id) DO NOTHING
        """),
        {"file": file, "ids": [id_ for id_, _ in parts], "data": [json.dumps(data) for _, data in parts]},
    ).rowcount


class UnpublishedPart(NamedTuple):
    event_id: str
    data: dict[str, Any]
    read_at: datetime


def find_unpublished(connection: Connection, *, limit: int) -> list[UnpublishedPart]:
    """Return the oldest parts that the broker has not confirmed."""
    rows = connection.execute(
        text("""
            SELECT event_id, data, read_at FROM connector.settlement_parts
            WHERE published_at IS NULL ORDER BY seq LIMIT :limit
        """),
        {"limit": limit},
    )
    return [UnpublishedPart(**row._asdict()) for row in rows]


def mark_published(connection: Connection, event_ids: Sequence[str]) -> None:
    connection.execute(
        text("""
            UPDATE connector.settlement_parts SET published_at = clock_timestamp()
            WHERE event_id = ANY(:ids)
        """),
        {"ids": list(event_ids)},
    )


class ReportedSettlement(TypedDict):
    """A settlement in a provider's report, as `bank files show --json` prints it; `net` is in minor units."""

    provider: str
    settlement_id: str
    currency: str
    net: int
    lines: int
    published: bool


def find_settlements(connection: Connection, file: str) -> list[ReportedSettlement]:
    """Return the settlements that were first read from this file."""
    rows = connection.execute(
        text("""
            SELECT part.provider, part.settlement_id, part.currency, part.net, part.line_count AS lines,
                   bool_and(published_at IS NOT NULL) AS published
            FROM connector.settlement_parts, json_to_record(data)
                AS part (provider text, settlement_id text, currency text, net bigint, line_count integer)
            WHERE file = :file GROUP BY 1, 2, 3, 4, 5 ORDER BY 1, 2
        """),
        {"file": file},
    )
    return [
        ReportedSettlement(
            provider=row.provider,
            settlement_id=row.settlement_id,
            currency=row.currency,
            net=row.net,
            lines=row.lines,
            published=row.published,
        )
        for row in rows
    ]
