"""SQL for pending events and deferred commands."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.journal.debts import CHARGEBACKS, awaits_clawback_sql
from accounting.reconciliation.settlement_store import IS_OPEN_LINE, is_complete_sql
from accounting.reconciliation.suspense import is_unmatched_credit_sql, is_unmatched_debit_sql
from infra.messaging.queue_progress import NEVER
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from ledger.ids import OrderId, SellerId, ShopId, new_id
from schemas.disputes import RefundRequested
from schemas.envelope import SIGNATURE_HEADER
from schemas.seller_link_requested import SellerLinkRequested
from workers.business_keys import SellerKey
from workers.ordering.decisions import AGENT_QUEUES, AWAITED_QUEUES
from workers.ordering.recovery_store import is_refund_set_aside_sql

# The source and the id of an event, as in `InboundEvent.key`.
EventKey = tuple[str, str]

# For a row of `pending_events`. A request of the seller page whose link is missing waits until an open replay
# ends. It blocks nothing meanwhile, or a replayed withdrawal of its seller, and with it the replay, would
# wait for it. New withdrawals wait for the replay in any case.
_BLOCKS_NOW: Final = f"""NOT {is_refund_set_aside_sql("pending_events")} AND NOT (
    queue = '{SellerLinkRequested.HANDLING.queue}' AND awaits IS NOT NULL AND NOT has_failed
    AND EXISTS (SELECT FROM replays WHERE state <> 'finished'))"""

# Bounds the search for chargebacks without their clawback, which normally follows within a second.
_CLAWBACK_DAYS: Final = 30


@dataclass(frozen=True, slots=True)
class PendingEvent:
    """
    An authentic event that left its queue unprocessed. A deferred one waits for the queue `awaits`.

    `arrived_after` is its own queue's watermark, read while the message was still unacknowledged.
    """

    key: EventKey
    type: str
    queue: str
    signature: str
    subjects: Sequence[str]
    arrived_after: datetime
    awaits: str | None = None
    has_failed: bool = False


@dataclass(frozen=True, slots=True)
class DeferredCommand:
    """A command that is sent once `awaits` are processed until `since` and `subject` is not pending."""

    queue: str
    command: str
    ids: Sequence[UUID]
    awaits: Sequence[str]
    since: datetime
    subject: str | None = None


def save_pending_events(connection: Connection, events: Iterable[PendingEvent]) -> None:
    """Insert or update pending events; each keeps the bounds of its first arrival."""
    connection.execute(
        text(f"""
            INSERT INTO pending_events AS old
                (source, event_id, type, queue, signature, subjects, awaits, has_failed, arrived_after)
            VALUES (:source, :id, :type, :queue, :signature, CAST(:subjects AS text[]), :awaits, :failed,
                    :after)
            ON CONFLICT (source, event_id) DO UPDATE
            SET signature = excluded.signature, has_failed = excluded.has_failed,
                awaits = CASE WHEN {is_refund_set_aside_sql("old")} AND NOT excluded.has_failed
                              THEN old.awaits ELSE excluded.awaits END,
                subjects = ARRAY(SELECT DISTINCT unnest(old.subjects || excluded.subjects) ORDER BY 1)
        """),
        [
            {
                "source": event.key[0],
                "id": event.key[1],
                "type": event.type,
                "queue": event.queue,
                "signature": event.signature,
                "subjects": list(event.subjects),
                "awaits": event.awaits,
                "failed": event.has_failed,
                "after": None if event.arrived_after == NEVER else event.arrived_after,
            }
            for event in sorted(events, key=lambda event: event.key)
        ],
    )


def find_first_seen(connection: Connection, keys: Collection[EventKey]) -> dict[EventKey, datetime]:
    rows = connection.execute(
        text("""
            SELECT source, event_id, first_seen_at
            FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[])) AS given(source, event_id)
            JOIN pending_events USING (source, event_id)
        """),
        {"sources": [source for source, _ in keys], "ids": [event_id for _, event_id in keys]},
    )
    return {(row.source, row.event_id): row.first_seen_at for row in rows}


def find_arrived_after(connection: Connection, keys: Collection[EventKey]) -> dict[EventKey, datetime]:
    """Return the earliest possible arrival of those events that are pending."""
    rows = connection.execute(
        text("""
            SELECT source, event_id, arrived_after
            FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[])) AS given(source, event_id)
            JOIN pending_events USING (source, event_id)
        """),
        {"sources": [source for source, _ in keys], "ids": [event_id for _, event_id in keys]},
    )
    return {(row.source, row.event_id): row.arrived_after or NEVER for row in rows}


def find_messages_arrived_after(connection: Connection, signatures: Collection[str]) -> dict[str, datetime]:
    """Return, by signature header, the earliest possible arrival of the messages with a pending event."""
    rows = connection.execute(
        text("""
            SELECT signature, min(coalesce(arrived_after, :never)) AS arrived_after
            FROM unnest(CAST(:signatures AS text[])) AS given(signature)
            JOIN pending_events USING (signature) GROUP BY signature
        """),
        {"signatures": list(signatures), "never": datetime.fromtimestamp(0, UTC)},
    )
    return {row.signature: row.arrived_after for row in rows}


def find_pending_subjects(connection: Connection, subjects: Collection[str]) -> set[str]:
    """Return which of these order, dispute or seller keys are blocked by an unprocessed event."""
    if not connection.scalar(text("SELECT EXISTS (SELECT FROM pending_events)")):
        return set()
    return set(
        connection.scalars(
            text(f"""
                SELECT subject FROM unnest(CAST(:subjects AS text[])) AS given(subject)
                WHERE EXISTS (SELECT FROM pending_events WHERE subjects @> ARRAY[subject] AND {_BLOCKS_NOW})
            """),
            {"subjects": list(subjects)},
        )
    )


def find_sellers_of_order(connection: Connection, shop_id: str, order_id: str) -> list[str]:
    """Return the sellers who have a hold of an order."""
    query = text("""
        SELECT h.seller_id FROM payments AS p JOIN holds AS h USING (payment_id)
        WHERE (p.shop_id, p.order_id) = (:shop, :order)
    """)
    return list(connection.scalars(query, {"shop": shop_id, "order": order_id}))


def find_card_order(
    connection: Connection, shop_id: str, provider: str, reference: str
) -> Row[str | None] | None:
    """Return the `order_id` of a card payment, null if it has no order; None if the provider is unknown."""
    query = text("""
        SELECT p.order_id FROM providers AS v
        LEFT JOIN payments AS p
            ON (p.provider, p.provider_reference) = (v.provider, :reference) AND p.state = 'received'
        WHERE (v.provider, v.shop_id) = (:provider, :shop)
    """)
    return connection.execute(query, {"shop": shop_id, "provider": provider, "reference": reference}).first()


def may_be_delayed_by_delivery(connection: Connection, shop_id: str, order_id: str) -> bool:
    """Return whether an order has a hold that is released without a delivery, and that one could delay."""
    query = text("""
        SELECT EXISTS (
            SELECT FROM payments AS p JOIN holds AS h USING (payment_id)
            JOIN shops AS s ON s.shop_id = p.shop_id
            WHERE (p.shop_id, p.order_id) = (:shop, :order) AND h.delivery_days IS NOT NULL
              AND h.delivered_at IS NULL
              -- Before 0.13, only the delivery of a postponed hold started a later period.
              AND coalesce(NOT h.requires_delivery, h.postponed_until IS NOT NULL OR s.postpone_days > 0))
    """)
    return bool(connection.scalar(query, {"shop": shop_id, "order": order_id}))


def find_holds_of_entry(
    connection: Connection,
    bank_id: str,
    *,
    reference: str,
    takes_back: str | None = None,
    debit_minor: int | None = None,
) -> list[tuple[ShopId, OrderId, SellerId | None]]:
    """
    Return shop, order and seller of the holds that a bank entry may concern; `reference` is normalised.

    A debit also concerns the orders of a settlement whose credit it may reverse. A provider's credits often
    share their reference, so there the amount must be the same too.
    """
    rows = connection.execute(
        text(f"""
            SELECT p.shop_id, p.order_id, h.seller_id
            FROM payments AS p LEFT JOIN holds AS h USING (payment_id)
            WHERE p.payment_id IN (
                SELECT payment_id FROM payments WHERE state = 'received' AND reference_key = :reference
                UNION ALL
                SELECT payment_id FROM bank_credits WHERE bank_id = :bank AND statement_line = :line
                UNION ALL
                SELECT payment_id FROM bank_credits WHERE bank_id = :bank AND part_of = :line
                UNION ALL
                SELECT payment_id FROM bank_credits
                WHERE bank_id = :bank AND {comparable_sql("bank_reference")} = :reference
                UNION ALL
                SELECT card.payment_id FROM bank_credits AS c
                JOIN settlements AS s ON s.entry_id = c.credit_id
                JOIN settlement_lines AS l USING (settlement_key)
                JOIN payments AS card
                    ON (card.provider, card.provider_reference) = (l.provider, l.order_reference)
                WHERE c.bank_id = :bank AND card.state = 'received'
                  AND (c.statement_line = :line
                       OR {comparable_sql("c.bank_reference")} = :reference AND c.amount_minor = :minor)
            )
        """),
        {"bank": bank_id, "reference": reference or None, "line": takes_back, "minor": debit_minor},
    )
    return [(row.shop_id, row.order_id, row.seller_id) for row in rows]


def find_ordered_references(connection: Connection, references: Collection[str]) -> set[str]:
    """Return those normalised bank references that a booked order has, or the credit of a settlement."""
    return set(
        connection.scalars(
            text(f"""
                SELECT reference FROM unnest(CAST(:references AS text[])) AS given(reference)
                WHERE (SELECT true FROM payments
                       WHERE state = 'received' AND reference_key = reference LIMIT 1)
                   OR (SELECT true FROM bank_credits AS c JOIN settlements AS s ON s.entry_id = c.credit_id
                       WHERE {comparable_sql("c.bank_reference")} = reference LIMIT 1)
            """),
            {"references": list(references)},
        )
    )


def find_credited_references(connection: Connection, references: Collection[str]) -> set[str]:
    """Return those normalised bank references that a booked credit has."""
    return set(
        connection.scalars(
            text(f"""
                SELECT reference FROM unnest(CAST(:references AS text[])) AS given(reference)
                WHERE (SELECT true FROM bank_credits
                       WHERE {comparable_sql("bank_reference")} = reference LIMIT 1)
            """),
            {"references": list(references)},
        )
    )


def block_referenced_orders(connection: Connection) -> None:
    """
    Make pending debits and reports block the orders with their references, and those orders' sellers.

    An order may be booked after the event has left its queue. The keys are those of `decisions`.
    """
    connection.execute(
        text(f"""
            WITH named AS (
                SELECT source, event_id, array_agg(DISTINCT subject) AS subjects
                FROM pending_events CROSS JOIN unnest(subjects) AS given(key)
                CROSS JOIN LATERAL (
                    SELECT payment_id, shop_id, order_id FROM payments
                    WHERE starts_with(key, 'debited/') AND state = 'received'
                      AND reference_key = substring(key FROM '^debited/(.*)')
                    UNION ALL
                    SELECT payment_id, shop_id, order_id FROM payments
                    WHERE starts_with(key, 'card/') AND state = 'received'
                      AND provider = split_part(key, '/', 2)
                      AND provider_reference = substring(key FROM '^card/[^/]*/(.*)')
                    {FENCE}
                ) AS p
                CROSS JOIN LATERAL (
                    SELECT concat_ws('/', kind, p.shop_id, p.order_id)
                    FROM unnest(ARRAY['order', 'payment']) AS kind
                    UNION ALL
                    SELECT concat_ws('/', 'seller', p.shop_id, seller_id) FROM holds
                    WHERE payment_id = p.payment_id
                ) AS blocked(subject)
                GROUP BY source, event_id
            )
            UPDATE pending_events AS old
            SET subjects = ARRAY(SELECT DISTINCT unnest(old.subjects || named.subjects) ORDER BY 1)
            FROM named
            WHERE (old.source, old.event_id) = (named.source, named.event_id)
              AND NOT old.subjects @> named.subjects
        """)
    )


# The orders with a negative line that can be booked now: its report has a bank entry of its amount, booked or
# pending, or was matched a moment ago. A line that then stays open waits for something else, maybe for weeks.
_ABOUT_TO_BE_REVERSED: Final = f"""
    SELECT p.* FROM settlements AS s
    CROSS JOIN LATERAL (
        SELECT provider, order_reference FROM settlement_lines
        WHERE settlement_key = s.settlement_key AND {IS_OPEN_LINE} AND state = 'waiting' AND gross_minor < 0
        {FENCE}) AS l
    CROSS JOIN LATERAL (
        SELECT payment_id, shop_id, order_id, provider, provider_reference FROM payments
        WHERE (provider, provider_reference) = (l.provider, l.order_reference) AND state = 'received'
        LIMIT 1) AS p
    WHERE CASE WHEN s.counted_at IS NOT NULL THEN s.counted_at > :now - interval '1 minute'
        ELSE {is_complete_sql("s")} AND EXISTS (
            SELECT FROM bank_credits AS e
            WHERE (e.bank_id, e.currency, e.amount_minor) = (s.bank_id, s.currency, s.net_minor)
              AND {is_unmatched_credit_sql("e")}
            UNION ALL
            SELECT FROM bank_debits AS e
            WHERE (e.bank_id, e.currency, -e.amount_minor) = (s.bank_id, s.currency, s.net_minor)
              AND {is_unmatched_debit_sql("e")}
            UNION ALL
            SELECT FROM pending_events
            WHERE subjects @> ARRAY[concat_ws('/', 'entry', s.bank_id, s.currency, s.net_minor)]) END
"""


# A refund line of the order `p` waits for a pending `refund.requested`, and the order's other lines with it.
_AWAITS_REFUND_REQUEST: Final = f"""
    EXISTS (SELECT FROM pending_events
            WHERE subjects @> ARRAY[concat_ws('/', 'order', p.shop_id, p.order_id)]
              AND type = 'refund.requested' AND NOT has_failed)
    AND EXISTS (SELECT FROM settlement_lines
                WHERE (provider, order_reference) = (p.provider, p.provider_reference)
                  AND {IS_OPEN_LINE} AND state = 'waiting' AND kind = 'refund')
"""


def find_charged_back_sellers(
    connection: Connection, *, now: datetime, for_refunds: bool = False
) -> set[SellerKey]:
    """
    Return the (shop, seller) keys with a recent chargeback that is not clawed back yet.

    `for_refunds` leaves out the provider's lines that wait for a refund request: both would wait.
    """
    rows = connection.execute(
        text(f"""
            SELECT h.shop_id, h.seller_id FROM {CHARGEBACKS} AS d
            CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = d.payment_id LIMIT 1) AS p
            JOIN holds AS h ON h.payment_id = d.payment_id
            WHERE d.received_at > :now - make_interval(days => :days)
              AND {awaits_clawback_sql("p", "h")}
            UNION ALL
            SELECT h.shop_id, h.seller_id FROM ({_ABOUT_TO_BE_REVERSED}) AS p
            CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = p.payment_id {FENCE}) AS h
            WHERE h.state = 'released' {f"AND NOT ({_AWAITS_REFUND_REQUEST})" if for_refunds else ""}
        """),
        {"now": now, "days": _CLAWBACK_DAYS},
    )
    return {(row.shop_id, row.seller_id) for row in rows}


def delete_processed_events(connection: Connection) -> None:
    """Delete the pending events that are in the inbox."""
    connection.execute(
        text("""
            DELETE FROM pending_events WHERE (source, event_id) IN (
                SELECT source, event_id FROM pending_events AS p
                WHERE (SELECT true FROM inbox AS i WHERE (i.source, i.event_id) = (p.source, p.event_id))
                FOR UPDATE OF p SKIP LOCKED
            )
        """)
    )


def delete_discarded_events(connection: Connection) -> None:
    """Delete the pending events whose message an operator has discarded, with no copy of it left open."""
    connection.execute(
        text(f"""
            DELETE FROM pending_events WHERE (source, event_id) IN (
                SELECT source, event_id FROM pending_events
                WHERE (queue, signature) IN (
                    SELECT queue, headers ->> '{SIGNATURE_HEADER}' FROM recorded_messages GROUP BY 1, 2
                    HAVING bool_or(state = 'discarded') AND NOT bool_or(state = 'open'))
                FOR UPDATE SKIP LOCKED
            )
        """)
    )


def insert_deferred_commands(connection: Connection, commands: Sequence[DeferredCommand]) -> None:
    connection.execute(
        text("""
            INSERT INTO deferred_commands (deferred_id, queue, command, ids, awaits, since, subject)
            VALUES (:id, :queue, :command, CAST(:ids AS uuid[]), CAST(:awaits AS text[]), :since, :subject)
        """),
        [
            {
                "id": new_id(),
                "queue": deferred.queue,
                "command": deferred.command,
                "ids": uuid_array(deferred.ids),
                "awaits": list(deferred.awaits),
                "since": deferred.since,
                "subject": deferred.subject,
            }
            for deferred in commands
        ],
    )


def take_ready_commands(
    connection: Connection, watermarks: Mapping[str, datetime], *, limit: int
) -> list[DeferredCommand]:
    """Delete and return the deferred commands that are ready, oldest first."""
    rows = connection.execute(
        text(f"""
            DELETE FROM deferred_commands WHERE deferred_id IN (
                SELECT deferred_id FROM deferred_commands AS c
                WHERE c.awaits <@ ARRAY(
                        SELECT queue FROM unnest(CAST(:queues AS text[]), CAST(:times AS timestamptz[]))
                            AS watermark(queue, processed_until)
                        WHERE processed_until >= c.since)
                  AND NOT EXISTS (SELECT FROM pending_events
                                  WHERE c.subject IS NOT NULL AND subjects @> ARRAY[c.subject]
                                    AND {_BLOCKS_NOW})
                ORDER BY since LIMIT :limit FOR UPDATE SKIP LOCKED
            )
            RETURNING queue, command, ids, awaits, since, subject, deferred_at
        """),
        {"queues": list(watermarks), "times": list(watermarks.values()), "limit": limit},
    )
    return [
        DeferredCommand(
            queue=row.queue,
            command=row.command,
            ids=row.ids,
            awaits=row.awaits,
            since=row.since,
            subject=row.subject,
        )
        for row in sorted(rows, key=lambda row: row.deferred_at)
    ]


# The latest end of a refund period that has passed. Each distinct length of period costs two index probes.
_REFUND_DEADLINE: Final = """
    WITH RECURSIVE periods AS (
        (SELECT refund_days, day_seconds FROM holds
         WHERE refund_days IS NOT NULL AND released_at IS NOT NULL ORDER BY 1, 2 LIMIT 1)
        UNION ALL
        SELECT longer.* FROM periods CROSS JOIN LATERAL (
            SELECT refund_days, day_seconds FROM holds
            WHERE refund_days IS NOT NULL AND released_at IS NOT NULL
              AND (refund_days, day_seconds) > (periods.refund_days, periods.day_seconds)
            ORDER BY 1, 2 LIMIT 1) AS longer
    )
    SELECT max(latest.released_at + period) AS passed_at
    FROM periods CROSS JOIN make_interval(secs => refund_days * day_seconds) AS period
    CROSS JOIN LATERAL (
        SELECT released_at FROM holds
        WHERE refund_days = periods.refund_days AND day_seconds = periods.day_seconds
          AND released_at <= statement_timestamp() - period
        ORDER BY released_at DESC LIMIT 1) AS latest
"""


def find_awaited_queues(connection: Connection) -> dict[str | None, datetime]:
    """
    Return, by queue, the arrival time up to which its messages need to be processed.

    Deferred work needs that to go on. A refund period, key or seller link that has ended needs it too: until
    the watermark has passed the deadline, any message may have arrived in time.
    """
    rows = connection.execute(
        text(f"""
            SELECT queue, max(since) AS since FROM (
                SELECT unnest(awaits) AS queue, since FROM deferred_commands
                UNION ALL
                SELECT awaits, first_seen_at FROM pending_events
                UNION ALL
                SELECT queue, passed_at FROM (
                    SELECT CAST(:of_refunds AS text) AS queue, passed_at FROM ({_REFUND_DEADLINE}) AS refunds
                    UNION ALL
                    SELECT unnest(CAST(:of_keys AS text[])), max(not_after) FROM sender_keys
                    WHERE revoked_at IS NULL AND not_after <= statement_timestamp()
                    UNION ALL
                    SELECT unnest(CAST(:of_links AS text[])), max(expires_at) FROM seller_links
                    WHERE expires_at <= statement_timestamp()
                ) AS deadlines LEFT JOIN queue_progress USING (queue)
                WHERE passed_at > coalesce(processed_until, '-infinity')
            ) AS waiting GROUP BY queue
        """),
        {
            "of_refunds": RefundRequested.HANDLING.queue,
            "of_keys": list(AWAITED_QUEUES),
            "of_links": list(AGENT_QUEUES),
        },
    )
    return {row.queue: row.since for row in rows}


def leave_out_deferred(connection: Connection, command: str, ids: Sequence[UUID]) -> list[UUID]:
    """Return the ids that do not already have a deferred command named `command`."""
    if not ids:
        return []
    return list(
        connection.scalars(
            text("""
                SELECT id FROM unnest(CAST(:ids AS uuid[])) AS given(id)
                EXCEPT SELECT unnest(ids) FROM deferred_commands WHERE command = :command
            """),
            {"ids": uuid_array(ids), "command": command},
        )
    )
