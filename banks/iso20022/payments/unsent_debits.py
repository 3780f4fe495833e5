"""
Pause payouts for a debit of something that the connector has not sent.

A payout of 200.00 leaves, and the machine is rolled back to a snapshot in which it still waits. Only the
debit shows that it would be paid twice. The ids that debits name are stored, because the payment may reach
the connector after its debit, as when its shop resends the withdrawal.

Each id pauses payouts once. While they are paused for another reason, or stopped by a data loss, it waits for
its turn: operators who end that stop have not seen it.

An id that the bank's list has explained by then pauses nothing. Only the id fields count: the end-to-end id,
the message and payment information ids, and the entry's reference. Direct debits, reversals and returns do
not, because others choose their ids. An id is watched for 90 days. A payment is not held if it is sent again
before its debit is read, or if its debit has none of our ids.
"""

from collections.abc import Collection
from typing import Final

import structlog
from sqlalchemy import Connection, Engine, text

from banks.iso20022.payments.file_store import may_have_left_sql
from banks.iso20022.payments.upload_store import has_open_data_loss
from infra.postgres.lookups import FENCE

log = structlog.get_logger(__name__)

# Other programs use ids of the same form, and their debits never match anything.
_WATCHED_DAYS: Final = 90

_ITS_PAYMENT: Final = "connector.transfers WHERE end_to_end_id = d.debited_id"
_ITS_FILE: Final = f"coalesce((SELECT message_id FROM {_ITS_PAYMENT}), d.debited_id)"
_IS_SENT: Final = f"""EXISTS (
    SELECT FROM connector.payment_files AS f
    WHERE message_id = {_ITS_FILE} AND {may_have_left_sql("f")} AND upload_stage IS DISTINCT FROM 'discarded'
    {FENCE})"""
_IS_FILE_ID: Final = "starts_with(d.debited_id, 'HF')"
_IS_PENDING: Final = f"EXISTS (SELECT FROM {_ITS_PAYMENT} AND state = 'pending' {FENCE})"
_IS_OPEN: Final = f"d.paused_at IS NULL AND d.found_at > now() - interval '{_WATCHED_DAYS} days'"
_DUE: Final = f"""
    SELECT debited_id, file, {_IS_FILE_ID} AS is_file FROM connector.debited_ids AS d
    WHERE {_IS_OPEN} AND (d.ended_unsent_file OR (({_IS_FILE_ID} OR {_IS_PENDING}) AND NOT {_IS_SENT}))
    ORDER BY found_at, debited_id
"""


def record_debited_ids(connection: Connection, ids: Collection[str], file: str) -> None:
    """Store those ids from the debits of an incoming file that belong to nothing sent."""
    if not ids:
        return
    connection.execute(
        text(f"""
            INSERT INTO connector.debited_ids (debited_id, file)
            SELECT debited_id, :file FROM unnest(CAST(:ids AS text[])) AS d (debited_id) WHERE NOT {_IS_SENT}
            ON CONFLICT DO NOTHING
        """),
        {"ids": sorted(ids), "file": file},
    )


def record_ended_unsent(connection: Connection, message_id: str) -> None:
    """Keep the debits of a file as a reason to pause, although they make that file count as sent."""
    query = f"""UPDATE connector.debited_ids AS d SET ended_unsent_file = true
                WHERE {_IS_OPEN} AND {_ITS_FILE} = :id"""
    connection.execute(text(query), {"id": message_id})


def pause_for_unsent_debits(engine: Engine) -> None:
    """
    Pause payouts if a debit names a waiting payment or an unknown file, and has not paused them before.

    Call it in the uploader's thread, once the journal agrees with `kept`. No upload can then be starting, so
    the pause needs no lock.
    """
    with engine.begin() as connection:
        due = connection.execute(text(_DUE)).all()
        if not due or has_open_data_loss(connection):
            return
        first = due[0]
        subject = f"payment file {first.debited_id}" if first.is_file else f"payment {first.debited_id}"
        more = f" (such ids: {len(due)})" if len(due) > 1 else ""
        reason = (
            f"a debit in {first.file} names {subject}, which Holdfast has not sent{more}. Data may have been"
            ' rolled back, so resuming can pay twice; see "A debit names an unsent payment" in the runbook'
        )
        if not connection.scalar(text("SELECT pause_for_debit(:reason)"), {"reason": reason}):
            return
        connection.execute(
            text(
                "UPDATE connector.debited_ids SET paused_at = clock_timestamp() WHERE debited_id = ANY(:ids)"
            ),
            {"ids": [row.debited_id for row in due]},
        )
    log.error("debit_of_unsent_payment", debited_id=first.debited_id, file=first.file, ids=len(due))
