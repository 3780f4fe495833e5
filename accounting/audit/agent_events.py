"""Verify that whatever the seller page's key signed had a link, or was rejected for the lack of one."""

from collections.abc import Iterator, Sequence
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.audit.invariants.check import OVERLAP
from schemas.envelope import Envelope
from schemas.inbound import InvalidData, validate_data

# A request can wait for up to 30 days, and links are deleted after 90.
_CHECKED_FOR: Final = "interval '30 days'"


def find_unlinked(connection: Connection, events: Sequence[Envelope], proof_id: UUID) -> Iterator[str]:
    """
    Yield a fault for each of the page's events that took effect although its seller had no earlier link.

    The time of arrival is not stored, so a link's expiry cannot be checked afterwards.
    """
    validated = [(event, validate_data(event.type, event.data)) for event in events]
    asking = [
        (event, data) for event, data in validated if not isinstance(data, InvalidData) and data.needs_link
    ]
    if not asking:
        return
    rows = connection.execute(
        text(f"""
            SELECT given.shop_id, given.event_id
            FROM unnest(CAST(:shops AS text[]), CAST(:ids AS text[]), CAST(:sellers AS text[]),
                        CAST(:hashes AS bytea[])) AS given(shop_id, event_id, seller_id, content_hash)
            JOIN inbox AS i
                ON (i.source, i.event_id) = ('/shops/' || given.shop_id || '#sellers', given.event_id)
            WHERE i.proof_id = :proof AND i.content_hash = given.content_hash
              AND i.received_at > clock_timestamp() - {_CHECKED_FOR}
              AND NOT EXISTS (
                  SELECT FROM seller_links AS l
                  WHERE (l.shop_id, l.seller_id) = (given.shop_id, given.seller_id)
                    AND l.created_at <= i.received_at + {OVERLAP})
              AND NOT EXISTS (
                  SELECT FROM events AS answer
                  WHERE answer.event_id = i.answer_id AND answer.data ->> 'reason' = 'no_link')
        """),
        {
            "shops": [event.sender[1] for event, _ in asking],
            "ids": [event.id for event, _ in asking],
            "sellers": [data.model_dump()["seller_id"] for _, data in asking],
            "hashes": [data.content_hash() for _, data in asking],
            "proof": proof_id,
        },
    )
    for row in rows:
        yield f"event /shops/{row.shop_id} {row.event_id} of the seller page was accepted without a link"
