"""SQL for the journal's copy of each payment file's upload stage."""

from sqlalchemy import Connection, text

from banks.iso20022.payments.store import Row
from banks.iso20022.transport.upload_stages import Upload, UploadStage
from infra.postgres.lookups import FENCE

# What a file's name in the bank's folder is made of, and the name under which it waits in `out`.
_NAMING = "message_id, account, service_level, execution_day, out_name"
# The search for a file's debit begins on the earlier of these two days. A restore resets `created_at`, and a
# fresh execution day would then hide the days on which the bank may have paid the first order.
_HIDES_FIRST_DAY = """CAST(:execution_day AS date) > execution_day
                      AND CAST(created_at AT TIME ZONE 'UTC' AS date) > execution_day"""
_SET_UPLOAD = f"""
    UPDATE connector.payment_files
    SET upload_stage = :stage, upload_step = :step, upload_problem = :problem, may_resend = :may_resend,
        upload_changed_at = clock_timestamp(), resolution = NULL, out_name = NULL, left_out_at = NULL,
        taken_by = :taken_by, renews_day = false, execution_day = coalesce(:execution_day, execution_day),
        created_at = CASE WHEN {_HIDES_FIRST_DAY} THEN CAST(execution_day AS timestamp) AT TIME ZONE 'UTC'
                          ELSE created_at END,
        stage = CASE WHEN :is_final THEN 'handed_over' ELSE 'kept' END,
        handed_over_at = CASE WHEN :is_submitted THEN clock_timestamp() END
    WHERE message_id = :id AND lost_at IS NULL
"""


def is_cancelled_sql(transfer: str) -> str:
    """SQL: operators have failed this payment, and no debit has settled it since."""
    # Earlier releases marked only a cancelled file, and not its payments.
    return f"""({transfer}.state = 'rejected' AND ({transfer}.is_cancelled OR EXISTS (
        SELECT FROM connector.payment_files
        WHERE message_id = {transfer}.message_id AND upload_stage = 'cancelled' {FENCE})))"""


def is_answered_sql(file: str) -> str:
    """SQL: a status report or a statement shows that the bank has this payment file."""
    return f"""({file}.answered_at IS NOT NULL OR EXISTS (
        SELECT FROM connector.transfers AS its
        WHERE its.message_id = {file}.message_id AND its.state IN ('settled', 'returned') {FENCE}))"""


def is_unknown_sql(file: str) -> str:
    """SQL: the outcome of this file's upload waits for the bank's answer or for operators."""
    return f"({file}.upload_stage = 'unknown' AND {file}.resolution IS NULL AND {file}.lost_at IS NULL)"


def waits_in_out_sql(file: str) -> str:
    """SQL: this file is still in the local folder `out`, and nothing shows that the bank has it."""
    return f"({file}.out_name IS NOT NULL AND NOT {is_answered_sql(file)})"


def pending_files_sql(columns: str) -> str:
    """A query for the files that have pending payments; `held` counts the payments that the bank holds."""
    return f"""
        SELECT file.*, pending.held FROM (
            SELECT message_id, count(hold_reason) AS held FROM connector.transfers
            WHERE state = 'pending' AND message_id IS NOT NULL GROUP BY message_id
        ) AS pending CROSS JOIN LATERAL (
            SELECT {columns} FROM connector.payment_files WHERE message_id = pending.message_id {FENCE}
        ) AS file"""


def has_open_data_loss(connection: Connection) -> bool:
    """Whether the database is unchecked since its server started, or has lost data that is not recovered."""
    return bool(connection.execute(text("SELECT EXISTS (SELECT FROM open_data_losses)")).scalar_one())


def find_open_uploads(connection: Connection, folder: str) -> list[Row]:
    """Return this archive's files whose upload has not ended, or that operators have resolved."""
    # Early releases set only `stage`, and did so for any file whose temporary name was absent.
    rows = connection.execute(
        text(f"""
            SELECT {_NAMING}, stage, upload_stage, upload_step, resolution, is_resolved_in_out, renews_day,
                   instant, {is_answered_sql("f")} AS is_answered
            FROM connector.payment_files AS f
            WHERE folder = :folder AND lost_at IS NULL
              AND (stage = 'kept' OR upload_stage NOT IN ('submitted', 'cancelled', 'discarded')
                   OR resolution IS NOT NULL)
            ORDER BY created_at
        """),
        {"folder": folder},
    )
    return [*rows.mappings()]


def find_unpaid_uploads(connection: Connection) -> list[Row]:
    """Return the files with pending payments whose upload has ended, or may have."""
    query = f"""SELECT {_NAMING}, upload_step FROM ({pending_files_sql("*")}) AS f
                WHERE upload_stage IN ('submitted', 'unknown') AND lost_at IS NULL"""
    return [*connection.execute(text(query)).mappings()]


def find_cancelled_uploads(connection: Connection) -> list[Row]:
    query = f"SELECT {_NAMING} FROM connector.payment_files WHERE upload_stage = 'cancelled'"
    return [*connection.execute(text(query)).mappings()]


def set_out_name(connection: Connection, message_id: str, name: str | None) -> None:
    """Record the name under which a file waits in `out`, or with None that it has left."""
    connection.execute(
        text("""
            UPDATE connector.payment_files
            SET out_name = :name,
                left_out_at = CASE WHEN CAST(:name AS text) IS NULL THEN clock_timestamp() END
            WHERE message_id = :id AND out_name IS DISTINCT FROM :name
        """),
        {"id": message_id, "name": name},
    )


def drop_resolution(connection: Connection, message_id: str, problem: str) -> None:
    """Drop operators' decision about a file that has left `out` since they made it."""
    connection.execute(
        text("""
            UPDATE connector.payment_files SET resolution = NULL, upload_problem = :problem, out_name = NULL,
                left_out_at = coalesce(left_out_at, clock_timestamp())
            WHERE message_id = :id
        """),
        {"id": message_id, "problem": problem},
    )


def advance(connection: Connection, message_id: str, upload: Upload) -> bool:
    """Store the next step of an upload and lock its file; False if the journal is not at the step before."""
    statement = text(f"{_SET_UPLOAD} AND upload_step = :step - 1")
    return connection.execute(statement, _values(message_id, upload)).rowcount > 0


def catch_up(connection: Connection, message_id: str, upload: Upload) -> None:
    """Store the archive's record of an upload, unless the journal has a later one."""
    connection.execute(text(f"{_SET_UPLOAD} AND upload_step <= :step"), _values(message_id, upload))


def _values(message_id: str, upload: Upload) -> dict[str, object]:
    return {
        "id": message_id,
        "stage": upload.stage.value,
        "step": upload.step,
        "problem": upload.problem,
        "may_resend": upload.may_resend,
        "taken_by": upload.taken_by,
        "execution_day": upload.execution_day,
        "is_final": upload.stage in (UploadStage.SUBMITTED, UploadStage.CANCELLED, UploadStage.DISCARDED),
        "is_submitted": upload.stage is UploadStage.SUBMITTED,
    }


def erase_payees(connection: Connection, message_id: str) -> None:
    """Erase the payees of a file whose payments will go into no other file."""
    connection.execute(
        text("UPDATE connector.transfers SET payee = NULL, payee_location = NULL WHERE message_id = :id"),
        {"id": message_id},
    )


def reject_payments(connection: Connection, message_id: str) -> None:
    """Fail the pending payments of a cancelled file."""
    connection.execute(
        text("""
            UPDATE connector.transfers
            SET state = 'rejected', reason = 'CANC', is_cancelled = true, changed_at = clock_timestamp()
            WHERE message_id = :id AND state = 'pending'
        """),
        {"id": message_id},
    )
