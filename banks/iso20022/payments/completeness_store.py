"""SQL for the proofs that `kept` has every payment file that left before a data loss."""

from collections.abc import Collection, Sequence
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple
from uuid import UUID

import msgspec
from sqlalchemy import Connection, text

from banks.iso20022.payments.bank_list import ListedFile
from banks.iso20022.transport.upload_stages import DISCARD

# For a payment file: the bank is not known to have it, and it is not given up.
_IS_UNFINISHED = "stage = 'kept' AND lost_at IS NULL"


class Proof(StrEnum):
    """What shows that `kept` is complete."""

    # The connector has run through the loss.
    STAMP = "stamp"
    # Stored data: up to 0.13, a folder that was restored from its copy counted as complete.
    COPY = "copy"
    BANK_LIST = "bank_list"


class UnprovenLoss(NamedTuple):
    """A row of the view `unproven_losses`. `is_listed`: the connector has yet to store a confirmed list."""

    forgotten_id: UUID
    since: datetime | None
    until: datetime
    is_declared: bool
    is_listed: bool


def find_unproven_losses(connection: Connection) -> list[UnprovenLoss]:
    """Return the data losses that leave unsent payments in doubt, oldest first."""
    query = text(f"SELECT {', '.join(UnprovenLoss._fields)} FROM unproven_losses ORDER BY until")
    return [UnprovenLoss(**row._asdict()) for row in connection.execute(query)]


def is_unchecked(connection: Connection) -> bool:
    """Whether no relay has checked the database for data loss since its server started."""
    return bool(
        connection.scalar(text("SELECT EXISTS (SELECT FROM open_data_losses WHERE state = 'unchecked')"))
    )


class OpenLoss(NamedTuple):
    forgotten_id: UUID
    until: datetime


def find_losses_to_confirm(connection: Connection) -> list[OpenLoss]:
    """Return all unresolved losses if a connector uses this database: a second list may add to the first."""
    query = text("""
        SELECT forgotten_id, forgotten_until FROM forgotten
        WHERE state <> 'ended' AND EXISTS (SELECT FROM connector.journal)
    """)
    return [OpenLoss(row.forgotten_id, row.forgotten_until) for row in connection.execute(query)]


def find_list_start(connection: Connection) -> datetime | None:
    """
    Return the time from which the bank's list must have every file; None if it must have all.

    That is the start of the first lost day in UTC, because banks list files by day.
    """
    query = text("""
        SELECT date_trunc('day', forgotten_from, 'UTC') FROM forgotten WHERE state <> 'ended'
        ORDER BY forgotten_from NULLS FIRST LIMIT 1
    """)
    start: datetime | None = connection.scalar(query)
    return start


def record_proof(
    connection: Connection,
    forgotten_id: UUID,
    until: datetime,
    proof: Proof,
    listed: Sequence[ListedFile] | None = None,
) -> None:
    """Record a proof for a loss that ends at `until`; a list counts only once the connector has stored it."""
    connection.execute(
        text("""
            INSERT INTO connector.loss_checks (forgotten_id, lost_until, proof, listed)
            VALUES (:id, :until, :proof, CAST(:listed AS jsonb))
        """),
        {
            "id": forgotten_id,
            "until": until,
            "proof": proof.value,
            "listed": None if listed is None else msgspec.json.encode(listed).decode(),
        },
    )


def find_lists(connection: Connection) -> dict[int, list[ListedFile]]:
    """Return the confirmed lists that the connector has not stored yet, by their rows' ids."""
    query = "SELECT check_id, listed FROM connector.loss_checks WHERE listed IS NOT NULL ORDER BY check_id"
    return {id_: msgspec.convert(listed, list[ListedFile]) for id_, listed in connection.execute(text(query))}


def finish_lists(connection: Connection, check_ids: Collection[int]) -> None:
    """Erase stored lists, which name payees' accounts."""
    connection.execute(
        text("UPDATE connector.loss_checks SET listed = NULL WHERE check_id = ANY(:ids)"),
        {"ids": list(check_ids)},
    )


def find_archived(connection: Connection, message_ids: Collection[str]) -> set[str]:
    """Return those of these files that the journal has as archived."""
    found = connection.scalars(
        text("""
            SELECT message_id FROM connector.payment_files
            WHERE message_id IN (SELECT unnest(CAST(:ids AS text[]))) AND stage <> 'decided'
        """),
        {"ids": list(message_ids)},
    )
    return {*found}


def find_sent_since(connection: Connection, since: datetime | None) -> list[str]:
    """Return the files that the bank should have received since that time, by the journal."""
    # Early releases set only `stage`.
    query = text("""
        SELECT message_id FROM connector.payment_files
        WHERE (upload_stage IN ('started', 'uploaded', 'submitted', 'unknown')
               OR (upload_stage IS NULL AND stage = 'handed_over'))
          AND coalesce(handed_over_at, upload_changed_at, created_at)
              >= coalesce(CAST(:since AS timestamptz), '-infinity')
    """)
    return [*connection.scalars(query, {"since": since})]


class FileTotal(NamedTuple):
    message_id: str
    currency: str
    total_minor: int


def find_file_totals(connection: Connection, message_ids: Sequence[str]) -> list[FileTotal]:
    """Return the total of each of these files that the journal has, with its rejected payments."""
    query = text("""
        SELECT message_id, currency, (SELECT CAST(coalesce(sum(amount_minor), 0) AS bigint)
                                      FROM connector.transfers WHERE message_id = f.message_id) AS total_minor
        FROM connector.payment_files AS f WHERE message_id IN (SELECT unnest(CAST(:ids AS text[])))
        ORDER BY created_at, message_id
    """)
    return [FileTotal(*row) for row in connection.execute(query, {"ids": list(message_ids)})]


def find_given_up_files(connection: Connection) -> dict[str, datetime]:
    """Return when operators declared each missing file lost."""
    query = text("""
        SELECT message_id, lost_at FROM connector.payment_files
        WHERE lost_at IS NOT NULL AND missing_since IS NOT NULL
    """)
    return {row.message_id: row.lost_at for row in connection.execute(query)}


def find_files_of_payments(connection: Connection, files: Sequence[ListedFile]) -> dict[str, str]:
    """Return the archived file of each listed payment that the journal has in one, by end-to-end id."""
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, message_id
            FROM connector.transfers JOIN connector.payment_files USING (message_id)
            WHERE end_to_end_id IN (SELECT unnest(CAST(:ids AS text[]))) AND stage <> 'decided'
        """),
        {"ids": [payment.end_to_end_id for file in files for payment in file.payments]},
    )
    return {row.end_to_end_id: row.message_id for row in rows}


def find_abandoned_files(connection: Connection) -> list[str]:
    """Return the files that were given up because `kept` lacked them."""
    query = text("""
        SELECT message_id FROM connector.payment_files AS f WHERE stage = 'decided' AND lost_at IS NOT NULL
          AND NOT EXISTS (SELECT FROM connector.transfers WHERE message_id = f.message_id)
    """)
    return [*connection.scalars(query)]


def delete_files(connection: Connection, message_ids: Sequence[str]) -> None:
    connection.execute(
        text("DELETE FROM connector.payment_files WHERE message_id = ANY(:ids)"), {"ids": list(message_ids)}
    )


def free_listed_payments(connection: Connection, files: Sequence[ListedFile]) -> None:
    """Take the listed payments out of unsent files that the bank lacks: those were discarded since.

    The uploader discards them again, so that `kept` shows it after another restore.
    """
    connection.execute(
        text(f"""
            WITH replaced AS (
                SELECT end_to_end_id, message_id FROM connector.transfers
                WHERE end_to_end_id IN (SELECT unnest(CAST(:ids AS text[]))) AND state = 'pending'
                  AND message_id IN (SELECT message_id FROM connector.payment_files
                                     WHERE {_IS_UNFINISHED} AND message_id <> ALL(:files))
            ), discarded AS (
                UPDATE connector.payment_files SET resolution = :discard
                WHERE message_id IN (SELECT message_id FROM replaced) AND upload_stage = 'not_started'
            )
            UPDATE connector.transfers SET message_id = NULL, changed_at = clock_timestamp()
            WHERE (end_to_end_id, message_id) IN (TABLE replaced)
        """),
        {
            "ids": [payment.end_to_end_id for file in files for payment in file.payments],
            "files": [file.message_id for file in files],
            "discard": DISCARD,
        },
    )


def mark_received(connection: Connection, message_ids: Sequence[str]) -> int:
    """Have the uploader record these files as submitted; return for how many it has yet to do so."""
    return connection.execute(
        text(f"""
            UPDATE connector.payment_files
            SET answered_at = coalesce(answered_at, clock_timestamp()),
                sentence = coalesce(sentence, 'on the bank''s list of received files')
            WHERE message_id IN (SELECT unnest(CAST(:ids AS text[]))) AND {_IS_UNFINISHED}
        """),
        {"ids": list(message_ids)},
    ).rowcount
