"""The messages that a proposal would discard."""

from collections.abc import Iterator
from uuid import UUID

from sqlalchemy import func, select

from accounting.actions.review import MOST_SHOWN, Proposed, Record, make_record
from infra.postgres import tables


def read_messages(about: Proposed) -> Iterator[Record]:
    """Discarding has no dry run, so these are all that the approver sees of it."""
    of = tables.recorded_messages.c
    selected = (
        of.state == "open",
        of.first_seen_at <= about.proposed_at,
        *(of[name] == about.options[name] for name in ("reason", "kind") if name in about.options),
        *([of.record_id.in_([*map(UUID, ids)])] if (ids := about.values("ids")) else []),
    )
    counts = select(of.sender, func.count()).where(*selected).group_by(of.sender).order_by(of.sender)
    yield make_record(
        "Messages by sender",
        *((sender or "Not recorded", count) for sender, count in about.connection.execute(counts)),
    )
    oldest = select(*of["record_id", "sender", "routing_key", "reason", "detail", "first_seen_at"])
    oldest = oldest.where(*selected).order_by(of.first_seen_at, of.record_id).limit(MOST_SHOWN // 2)
    for message in about.connection.execute(oldest):
        yield make_record(
            f"Message {message.record_id}",
            ("Sender", message.sender or "not recorded"),
            ("Routing key", message.routing_key),
            ("Refused", ": ".join(filter(None, (message.reason, message.detail)))),
            ("Arrived", message.first_seen_at),
        )
