"""SQL that describes a restored database: its transfers, unmatched credits and last messages."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any
from uuid import UUID

from sqlalchemy import Connection, Row, select, text

from accounting.facts import left_of_credit_sql, left_of_refund_sql
from accounting.reconciliation.manual_refund_store import MANUAL_REFUND_IDS
from accounting.reconciliation.suspense import is_unmatched_credit_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import lookup_sql
from infra.postgres.tables import ended_instructions, refunds, withdrawals
from ledger.ids import derive_id, refund_attempt_id, refund_part_id
from ledger.postings import PostingKind
from ledger.states import EndVerdict
from workers.ordering.recovery_store import is_in_recovery_sql
from workers.recovery.decisions import (
    ABANDONED,
    GIVEN_UP,
    RETURN_MATCHED,
    SET_ASIDE,
    SETTLED_BY_HAND,
    KnownTransfer,
    OpenCredit,
    with_resolution,
)

_MATCHED_RETURNS = """
    SELECT c.end_to_end_id FROM operator_actions AS a
    JOIN bank_credits AS c ON c.end_to_end_id = a.details ->> 'end_to_end_id'
    WHERE a.action = 'return_matched' AND c.booked_as = 'transfer_return'
"""


def find_known_transfers(connection: Connection) -> list[KnownTransfer]:
    matched = set(connection.scalars(text(_MATCHED_RETURNS)))
    resolutions = select(ended_instructions.c.end_to_end_id, ended_instructions.c.verdict)
    verdicts = {row.end_to_end_id: EndVerdict(row.verdict) for row in connection.execute(resolutions)}
    known = [
        KnownTransfer(row.end_to_end_id, row.state, row.amount_minor, row.currency)
        for row in connection.execute(
            text(f"""
                SELECT replace(p.payout_id::text, '-', '') AS end_to_end_id,
                       -- The bank has no record of a transfer that was never sent, or that it refused.
                       CASE WHEN t.state = 'failed' AND (t.sent_at IS NULL OR t.refused_at IS NOT NULL)
                            THEN 'rejected' ELSE coalesce(t.state, p.state) END AS state,
                       p.amount_minor, p.currency
                FROM (
                    SELECT payout_id,
                           CASE WHEN {is_in_recovery_sql("w")} THEN '{SET_ASIDE}' ELSE state END AS state,
                           amount_minor, currency
                    FROM withdrawals AS w
                    UNION ALL
                    SELECT payout_id, state, amount_minor, currency FROM shop_payouts
                ) AS p LEFT JOIN transfers AS t ON t.payout_id = p.payout_id
                UNION ALL
                SELECT end_to_end_id,
                       CASE WHEN state = 'failed' AND (sent_at IS NULL OR refused_at IS NOT NULL)
                            THEN 'rejected' ELSE state END,
                       amount_minor, currency
                FROM credit_returns
            """)
        )
    ] + _find_refund_attempts(connection)
    known = [with_resolution(transfer, verdicts.get(transfer.end_to_end_id)) for transfer in known]
    return [
        replace(transfer, state=RETURN_MATCHED) if transfer.end_to_end_id in matched else transfer
        for transfer in known
    ]


_REFUNDS = f"""
    SELECT r.refund_key, r.end_to_end_id, {left_of_refund_sql("r")} AS open_minor, r.attempt,
           -- A split refund is sent as `credit_returns`, and a card refund is made at the provider.
           NOT r.by_credits AND p.provider IS NULL AS is_one_transfer,
           CASE WHEN r.state = 'failed' AND (r.sent_at IS NULL OR r.refused_at IS NOT NULL) THEN '{ABANDONED}'
                WHEN r.state = 'failed' THEN '{GIVEN_UP}'
                ELSE r.state END AS state,
           coalesce(r.currency, '') AS currency,
           -- Otherwise its only attempt was for the requested amount.
           CASE WHEN r.attempt > 0 OR r.open_minor IS NOT NULL THEN ARRAY(
               SELECT hold_id FROM refund_parts WHERE refund_key = r.refund_key) END AS hold_ids
    FROM refunds AS r LEFT JOIN payments AS p ON p.payment_id = r.payment_id
"""


def _find_refund_attempts(connection: Connection) -> list[KnownTransfer]:
    """
    Return refunds' attempts as transfers; each has its own id, and earlier ones are abandoned.

    A partial return or a chargeback changes what a refund has left to send, so an attempt that was paid takes
    its amount from the ledger.
    """
    rows = connection.execute(text(_REFUNDS)).all()
    by_hand = set(connection.scalars(text(MANUAL_REFUND_IDS)))
    paid = _sum_postings(connection, PostingKind.REFUND_SETTLED, rows)
    returned = _sum_postings(connection, PostingKind.REFUND_RETURNED, rows)
    known = []
    for row in rows:
        for attempt in range(row.attempt + row.is_one_transfer):
            id_ = refund_attempt_id(row.refund_key, attempt)
            state = row.state if attempt == row.attempt else ABANDONED
            if id_ in by_hand:
                state = SETTLED_BY_HAND
            elif id_ in paid and id_ not in returned:
                # The refund itself is `failed` if more became due after this payment.
                state = "settled"
            known.append(KnownTransfer(id_, state, paid.get(id_, row.open_minor), row.currency))
    return known


def _sum_postings(connection: Connection, kind: PostingKind, rows: Sequence[Row[Any]]) -> Counter[str]:
    """Sum the postings of one kind for refunds that have `hold_ids`, by their attempts' end-to-end ids."""
    attempts: dict[UUID, str] = {}
    for row in rows:
        for hold_id in row.hold_ids or ():
            for attempt in range(row.attempt + 1):
                posting_id = derive_id(kind, refund_part_id(row.refund_key, hold_id, attempt))
                attempts[posting_id] = refund_attempt_id(row.refund_key, attempt)
    query = lookup_sql("postings", "posting_id, amount_minor", {"posting_id": "CAST(:ids AS uuid[])"})
    sums = Counter[str]()
    for posting_id, amount_minor in connection.execute(text(query), {"ids": uuid_array(attempts)}):
        sums[attempts[posting_id]] += amount_minor
    return sums


def find_open_credits(connection: Connection) -> list[OpenCredit]:
    """Return the credits that fund no order and are not booked as anything else, oldest first."""
    rows = connection.execute(
        text(f"""
            SELECT bank_id, statement_line, bank_reference, {left_of_credit_sql("c")} AS amount_minor,
                   currency, received_at
            FROM bank_credits AS c WHERE {is_unmatched_credit_sql("c")} ORDER BY received_at, credit_id
        """)
    )
    return [OpenCredit(**row._asdict()) for row in rows]


def find_written_off(connection: Connection) -> set[tuple[str, int, str]]:
    """Return the end-to-end id, amount and currency of each transfer whose debit operators wrote off."""
    query = text("""
        SELECT end_to_end_id, amount_minor, currency FROM bank_debits
        WHERE booked_as = 'write_off' AND end_to_end_id IS NOT NULL
    """)
    return {(row.end_to_end_id, row.amount_minor, row.currency) for row in connection.execute(query)}


def find_last_received(connection: Connection, until: datetime | None) -> dict[str, datetime]:
    """Return the time of the last message from each shop and bank, up to `until` if given."""
    return {
        row.source: row.last_heard
        for row in connection.execute(
            text("""
                SELECT split_part(source, '#', 1) AS source, max(received_at) AS last_heard FROM inbox
                WHERE received_at <= coalesce(CAST(:until AS timestamptz), 'infinity')
                GROUP BY 1 ORDER BY 1
            """),
            {"until": until},
        )
    }


def is_payout_imported(connection: Connection, payout_id: UUID) -> bool:
    imported_at = connection.scalar(
        select(withdrawals.c.adopted_at).where(withdrawals.c.payout_id == payout_id)
    )
    return imported_at is not None


def find_withdrawal_id(connection: Connection, payout_id: UUID) -> str | None:
    """Return the id under which the database has a payout's withdrawal, in any state."""
    query = select(withdrawals.c.withdrawal_id).where(withdrawals.c.payout_id == payout_id)
    withdrawal_id: str | None = connection.scalar(query)
    return withdrawal_id


def find_other_use(connection: Connection, transfer_id: UUID) -> str | None:
    """Return what has a transfer's id, other than a withdrawal, as in "a refund"; None if nothing has."""
    query = text("""
        SELECT 'a refund' FROM refunds WHERE refund_key = :id OR end_to_end_id = :hex
        UNION ALL SELECT 'the return of a credit' FROM credit_returns WHERE end_to_end_id = :hex
        UNION ALL SELECT 'a payout to a shop' FROM shop_payouts WHERE payout_id = :id
        UNION ALL SELECT 'a payout that operators have proposed' FROM seller_payouts
                  WHERE payout_id = :id AND state = 'proposed'
    """)
    use: str | None = connection.scalar(query, {"id": transfer_id, "hex": transfer_id.hex})
    return use


def is_pending_since_recovery(connection: Connection, payout_id: UUID) -> bool:
    """Return whether a pending withdrawal was requested before a data loss or a replay had ended."""
    return bool(
        connection.scalar(
            text("""
                SELECT EXISTS (SELECT FROM forgotten WHERE coalesce(ended_at, 'infinity') > w.requested_at)
                    OR EXISTS (SELECT FROM replays WHERE coalesce(finished_at, 'infinity') > w.requested_at)
                FROM withdrawals AS w WHERE w.payout_id = :id AND w.state = 'pending'
            """),
            {"id": payout_id},
        )
    )


def is_refund_known(connection: Connection, refund_key: UUID) -> bool:
    return connection.scalar(select(refunds.c.state).where(refunds.c.refund_key == refund_key)) is not None
