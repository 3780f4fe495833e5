"""The transfers whose outcome operators may record now, so that no page offers that too early."""

from collections.abc import Iterable
from datetime import timedelta
from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.arrays import text_array
from ledger.states import OPEN_STATES, TransferState
from workers.payout.transfers.decisions import decide_resolution
from workers.payout.transfers.payee_store import PayeeCheck, find_payee_checks

_TRANSFERS: Final = text(
    " UNION ALL ".join(
        f"""SELECT end_to_end_id, state, doubted_at IS NOT NULL AS is_doubted, statement_timestamp() AS now,
                   coalesce(doubted_at, sent_at, {created_at}) AS waiting_since
            FROM {table} WHERE end_to_end_id = ANY(CAST(:ids AS text[]))"""
        for table, created_at in (
            ("transfers", "created_at"),
            ("refunds", "requested_at"),
            ("credit_returns", "created_at"),
        )
    )
)


def find_resolvable(
    connection: Connection, end_to_end_ids: Iterable[str | None], *, unknown_seconds: float
) -> set[str]:
    """Return those of the transfers that the `resolve` commands accept, by the rule that they apply."""
    ids = [id_ for id_ in end_to_end_ids if id_]
    rows = connection.execute(_TRANSFERS, {"ids": text_array(ids)}).all() if ids else []
    transfers = [row for row in rows if row.state in OPEN_STATES]
    checks = find_payee_checks(connection, [transfer.end_to_end_id for transfer in transfers])
    resolvable = set()
    for transfer in transfers:
        # The bank will never report on such a transfer.
        differs = checks.get(transfer.end_to_end_id) is PayeeCheck.DIFFERS
        problem = decide_resolution(
            TransferState(transfer.state),
            is_doubted=transfer.is_doubted,
            waiting_since=transfer.waiting_since,
            now=transfer.now,
            bound=timedelta(seconds=0 if differs else unknown_seconds),
        )
        if problem is None:
            resolvable.add(transfer.end_to_end_id)
    return resolvable
