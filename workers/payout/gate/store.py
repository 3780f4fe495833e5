"""
SQL for the gate: its verdicts, and the locks that order a stop and a transfer's point of no return.

That point is the submission to the bank, or for the ISO 20022 connector the start of a file's upload.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Any, Final

from sqlalchemy import Connection, Row, text

from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.arrays import text_array
from workers.payout.gate.decisions import GateAnswer, GateReason, GateVerdict, OpenTransfer, TransferStage
from workers.payout.pauses.store import share_pauses

_COLUMNS: Final = """
    kind, key, end_to_end_id, shop_id AS shop, seller_id AS seller, reference, destination_id,
    amount_minor AS amount, currency, created_at AS since, stage, verdict, reason, in_review
"""
# For a row of the gate: an accepted withdrawal that waits for two operators.
AWAITS_REVIEW: Final = "is_open AND in_review AND verdict = 'wait' AND stage NOT IN ('bank', 'rejected')"


def gate_sql(transfer: str) -> str:
    """
    SQL for a lateral subquery with the gate's row of `transfer`, an alias with an `end_to_end_id`, if open.

    `is_open` is tested last, so that the lookup uses the id's index and never that of all open transfers.
    """
    found = f"SELECT * FROM transfer_gate WHERE end_to_end_id = {transfer}.end_to_end_id LIMIT 1"
    return f"(SELECT * FROM ({found}) AS found WHERE is_open)"


def pass_gate(connection: Connection, end_to_end_ids: Collection[str]) -> Mapping[str, GateAnswer]:
    """
    Return the verdicts for locked transfers that are about to be submitted; one that has ended waits.

    A shared lock blocks pauses, freezes and verification verdicts until the transaction ends, so no worker
    starts a submission once one of them has committed.
    """
    if end_to_end_ids:
        share_pauses(connection)
    return find_verdicts(connection, end_to_end_ids)


def find_verdicts(connection: Connection, end_to_end_ids: Collection[str]) -> Mapping[str, GateAnswer]:
    """Return the present verdicts, without a lock; a transfer that has ended waits."""
    verdicts = defaultdict[str, GateAnswer](lambda: GateAnswer(GateVerdict.WAIT))
    if not end_to_end_ids:
        return verdicts
    # Planning takes ten times as long as a lookup. The subquery hides the array's length, which would make
    # PostgreSQL plan again for each call.
    rows = connection.execute(
        text(f"""
            SELECT g.end_to_end_id, g.verdict, g.reason, g.stage
            FROM unnest((SELECT CAST(:ids AS text[]))) AS given(end_to_end_id)
            CROSS JOIN LATERAL {gate_sql("given")} AS g
        """),
        {"ids": text_array(list(end_to_end_ids))},
    )
    for row in rows:
        verdicts[row.end_to_end_id] = GateAnswer(**_values(row))
    return verdicts


def block_uploads(connection: Connection) -> None:
    """
    Keep the connector from starting an upload until the transaction ends; read stages in a later statement.

    A stop that holds `lock_pauses` does not need this.
    """
    connection.execute(
        text("SELECT pg_advisory_xact_lock_shared(:key)"),
        {"key": lock_key(connection, AdvisoryLock.FILE_UPLOAD)},
    )


def find_open_transfers(
    connection: Connection, shop_id: str | None = None, seller_id: str | None = None
) -> list[OpenTransfer]:
    """Return the transfers without a final status, optionally of one shop or seller, oldest first."""
    given = {"shop_id": shop_id, "seller_id": seller_id}
    where = "".join(f" AND {column} = :{column}" for column, value in given.items() if value is not None)
    rows = connection.execute(
        text(f"SELECT {_COLUMNS} FROM transfer_gate WHERE is_open{where} ORDER BY created_at, key"), given
    )
    return [_open_transfer(row) for row in rows]


def find_open_transfer(connection: Connection, end_to_end_id: str) -> OpenTransfer | None:
    query = text(f"SELECT {_COLUMNS} FROM transfer_gate WHERE is_open AND end_to_end_id = :id")
    row = connection.execute(query, {"id": end_to_end_id}).first()
    return None if row is None else _open_transfer(row)


def find_open_transfers_by_id(
    connection: Connection, end_to_end_ids: Collection[str]
) -> dict[str, OpenTransfer]:
    """Return those of these transfers that have no final status, by end-to-end id."""
    rows = connection.execute(
        text(f"""
            SELECT found.* FROM unnest(CAST(:ids AS text[])) AS given(end_to_end_id)
            CROSS JOIN LATERAL (SELECT {_COLUMNS} FROM {gate_sql("given")} AS g) AS found
        """),
        {"ids": text_array(list(end_to_end_ids))},
    )
    return {row.end_to_end_id: _open_transfer(row) for row in rows}


def _values(row: Row[Any]) -> dict[str, Any]:
    return {
        "verdict": GateVerdict(row.verdict),
        "reason": row.reason and GateReason(row.reason),
        "stage": TransferStage(row.stage),
    }


def _open_transfer(row: Row[Any]) -> OpenTransfer:
    return OpenTransfer(**(row._asdict() | _values(row)))
