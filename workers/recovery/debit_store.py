"""
SQL for the debits that may be payments which `kept` lacks, although operators have confirmed the bank's list.

Their figures may have been wrong. Only the bank's statement then shows what else has left.
"""

from datetime import UTC, date, datetime, timedelta
from typing import Final

from sqlalchemy import Connection, text

from accounting.reconciliation.manual_refund_store import MANUAL_REFUND_IDS
from accounting.reconciliation.suspense import is_unmatched_debit_sql
from banks.iso20022.payments.completeness_store import Proof
from banks.iso20022.payments.file_store import may_have_left_sql
from infra.postgres.lookups import FENCE
from workers.recovery.decisions import UnknownDebit

# Booking days are in the bank's time zone, which only the connector knows. None is further behind UTC.
_MAX_BEHIND_UTC: Final = timedelta(hours=12)

# A later stamp adds nothing: the connector has trusted the folder because of the earlier proof.
_PROVEN_LOSSES: Final = """
    SELECT f.forgotten_from, newest.proof FROM forgotten AS f CROSS JOIN LATERAL (
        SELECT proof FROM connector.loss_checks WHERE forgotten_id = f.forgotten_id AND proof <> :stamp
        ORDER BY check_id DESC LIMIT 1) AS newest
    WHERE f.state <> 'ended'
"""
# A reversal quotes the id that the buyer's bank has chosen. A refund's debit may have its id from operators.
_OUR_ID: Final = "'^[0-9a-f]{32}$'"
_HAS_OUR_ID: Final = f"""
    d.end_to_end_id ~* {_OUR_ID} AND d.kind IS DISTINCT FROM 'reversal'
    AND NOT (d.booked_as IS NOT DISTINCT FROM 'transfer' AND d.end_to_end_id IN ({MANUAL_REFUND_IDS}))
"""
_RECORDED: Final = f"""
    SELECT d.bank_id, d.statement_line, d.amount_minor, d.currency, d.end_to_end_id,
           CAST(d.booked_at AT TIME ZONE 'UTC' AS date) AS booked_on, {_HAS_OUR_ID} AS has_our_id
    FROM bank_debits AS d JOIN connector.journal USING (bank_id)
    WHERE {is_unmatched_debit_sql("d")} OR {_HAS_OUR_ID}
"""
# The connector has read them, and they are still in its journal or in the broker.
_ON_THEIR_WAY: Final = f"""
    SELECT j.bank_id, l.statement_line, l.amount_minor, l.currency, l.end_to_end_id, l.booked_on,
           l.end_to_end_id ~* {_OUR_ID} AS has_our_id
    FROM connector.lines AS l, connector.journal AS j
    WHERE NOT l.is_credit AND NOT EXISTS (
        SELECT FROM bank_debits WHERE (bank_id, statement_line) = (j.bank_id, l.statement_line) {FENCE})
"""
# Having the id is not enough: a payment that still waits in the connector would be sent again.
_IS_SENT_PAYMENT: Final = f"""
    EXISTS (
        SELECT FROM connector.transfers AS t LEFT JOIN connector.payment_files AS f USING (message_id)
        WHERE t.end_to_end_id = lower(debit.end_to_end_id)
          AND (t.state IN ('settled', 'returned') OR {may_have_left_sql("f")}) {FENCE})
"""


def find_unknown_debits(connection: Connection) -> list[UnknownDebit]:
    """
    Return the debits since a loss's first day that no sent payment explains, oldest first.

    There are none if the connector has run through the loss. After the bank's list, those with an end-to-end
    id of our form count, even if operators have booked them. The connector itself pauses payouts for a debit
    that names an unknown file.

    Stored data: if 0.13 has accepted the copy of `kept` as proof, every debit in suspense counts too.
    """
    losses = connection.execute(text(_PROVEN_LOSSES), {"stamp": Proof.STAMP.value}).all()
    if not losses:
        return []
    query = text(f"""
        SELECT bank_id, statement_line, amount_minor, currency, end_to_end_id, booked_on
        FROM ({_RECORDED} UNION ALL {_ON_THEIR_WAY}) AS debit
        WHERE booked_on >= :first_day AND (has_our_id OR :is_copy) AND NOT {_IS_SENT_PAYMENT}
        ORDER BY booked_on, statement_line
    """)
    values = {
        "first_day": min(_first_booking_day(loss.forgotten_from) for loss in losses),
        "is_copy": any(loss.proof == Proof.COPY for loss in losses),
    }
    return [UnknownDebit(**row._asdict()) for row in connection.execute(query, values)]


def _first_booking_day(lost_from: datetime | None) -> date:
    return (lost_from.astimezone(UTC) - _MAX_BEHIND_UTC).date() if lost_from else date.min
