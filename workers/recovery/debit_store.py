"""
SQL for the debits that may be payments which the copy of `kept` lacks.

A copy whose storage was rolled back looks complete. Only the bank's statement then shows what has left since.
"""

from datetime import UTC, date, timedelta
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

# A later stamp adds nothing: the connector has trusted the folder because of the copy.
_STARTS_OF_LOSSES: Final = """
    SELECT f.forgotten_from FROM forgotten AS f
    WHERE f.state <> 'ended' AND :copy = (
        SELECT proof FROM connector.loss_checks WHERE forgotten_id = f.forgotten_id AND proof <> :stamp
        ORDER BY check_id DESC LIMIT 1)
"""
# A reversal quotes the id that the buyer's bank has chosen. A refund's debit may have its id from operators.
_HAS_OUR_ID: Final = f"""
    d.end_to_end_id ~* '^[0-9a-f]{{32}}$' AND d.kind IS DISTINCT FROM 'reversal'
    AND NOT (d.booked_as IS NOT DISTINCT FROM 'transfer' AND d.end_to_end_id IN ({MANUAL_REFUND_IDS}))
"""
_RECORDED: Final = f"""
    SELECT d.bank_id, d.statement_line, d.amount_minor, d.currency, d.end_to_end_id,
           CAST(d.booked_at AT TIME ZONE 'UTC' AS date) AS booked_on
    FROM bank_debits AS d JOIN connector.journal USING (bank_id)
    WHERE {is_unmatched_debit_sql("d")} OR {_HAS_OUR_ID}
"""
# The connector has read them, and they are still in its journal or in the broker.
_ON_THEIR_WAY: Final = f"""
    SELECT j.bank_id, l.statement_line, l.amount_minor, l.currency, l.end_to_end_id, l.booked_on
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

    There are none unless the copy is the only proof that `kept` is complete. A debit that operators have
    booked counts only if it has an end-to-end id of our form.
    """
    first_day = _find_first_day(connection)
    if first_day is None:
        return []
    query = text(f"""
        SELECT * FROM ({_RECORDED} UNION ALL {_ON_THEIR_WAY}) AS debit
        WHERE booked_on >= :first_day AND NOT {_IS_SENT_PAYMENT}
        ORDER BY booked_on, statement_line
    """)
    return [UnknownDebit(**row._asdict()) for row in connection.execute(query, {"first_day": first_day})]


def _find_first_day(connection: Connection) -> date | None:
    """Return the first booking day of the unresolved losses that only the copy proves; None without one."""
    proofs = {"copy": Proof.COPY.value, "stamp": Proof.STAMP.value}
    starts = connection.scalars(text(_STARTS_OF_LOSSES), proofs)
    days = [(start.astimezone(UTC) - _MAX_BEHIND_UTC).date() if start else date.min for start in starts]
    return min(days, default=None)
