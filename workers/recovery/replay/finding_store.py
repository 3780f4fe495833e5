"""SQL for the lost events that replays have not reproduced. They keep payouts stopped."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from uuid import uuid4

import msgspec
from sqlalchemy import Connection, text

from accounting.amounts import money
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import lookup_sql
from schemas.withdrawal_requested import WithdrawalRequested
from workers.payout.ids import payout_id_of
from workers.recovery.replay.decisions import (
    FindingKind,
    ReplayVerification,
    Summary,
    UnreproducedEvent,
    Withheld,
)

# A replay's findings count until operators end the data loss that was open when it finished.
_IS_OPEN = "EXISTS (SELECT FROM forgotten WHERE state <> 'ended' AND found_at <= finished_at)"


def record_verification(connection: Connection, replay_id: int, verification: ReplayVerification) -> int:
    """
    Store what a replay has not reproduced, and return the number of findings.

    A finding that operators have already resumed payouts with is dropped. Any other opens a data loss, if
    none is open: operators may have started this replay for a loss that was not detected.
    """
    reviewed = {finding for old in _find(connection, f"NOT {_IS_OPEN}") for finding in old.findings}
    unreviewed = tuple(finding for finding in verification.findings if finding not in reviewed)
    new = replace(verification, findings=unreviewed)
    taken = sorted({finding.lost.transfer_id or "" for finding in new.findings if finding.is_transfer_taken})
    connection.execute(
        text("""
            UPDATE replays
            SET verification = CAST(:json AS jsonb), taken_transfer_ids = CAST(:taken AS text[])
            WHERE replay_id = :id
        """),
        {"id": replay_id, "json": msgspec.json.encode(new).decode(), "taken": taken},
    )
    if new.findings:
        connection.execute(
            text("""
                INSERT INTO forgotten (forgotten_id, found_at, forgotten_from, forgotten_until, server)
                SELECT :new_id, asked_at, least(since, asked_at), asked_at, '{}'
                FROM replays WHERE replay_id = :id
                ON CONFLICT (state) WHERE state = 'open' DO NOTHING
            """),
            {"new_id": uuid4(), "id": replay_id},
        )
    return len(new.findings)


def find_open_findings(connection: Connection) -> list[UnreproducedEvent]:
    """Return the findings that keep payouts stopped, in the order in which the lost events arrived."""
    verifications = _find(connection, _IS_OPEN)
    findings = [finding for verification in verifications for finding in verification.findings]
    taken = {finding.lost.transfer_id for finding in findings if finding.is_transfer_taken}
    withheld = [
        withdrawal
        for verification in verifications
        for withdrawal in verification.withheld
        if withdrawal.lost.transfer_id not in taken
    ]
    return list(dict.fromkeys([*findings, *_find_displaced_since(connection, withheld)]))


def is_unverified(connection: Connection) -> bool:
    """Return whether a relay of an earlier release, which verifies nothing, has replayed a data loss."""
    query = text("""
        SELECT EXISTS (
            SELECT FROM forgotten WHERE state = 'replayed'
              AND (SELECT bool_and(verification IS NULL) FROM replays WHERE finished_at >= found_at))
    """)
    return bool(connection.scalar(query))


def _find(connection: Connection, condition: str) -> list[ReplayVerification]:
    query = f"""
        SELECT CAST(verification AS text) FROM replays
        WHERE verification IS NOT NULL AND {condition} ORDER BY replay_id
    """
    return [
        msgspec.json.decode(stored_json, type=ReplayVerification)
        for stored_json in connection.scalars(text(query))
    ]


def _find_displaced_since(
    connection: Connection, withheld: Sequence[Withheld]
) -> Iterator[UnreproducedEvent]:
    """Yield the withheld withdrawals whose id another request has taken since their replay ended."""
    by_id = {
        payout_id_of(withdrawal.shop_id, withdrawal.withdrawal_id): withdrawal for withdrawal in withheld
    }
    columns = "payout_id, event_id, content_hash, seller_id, destination_id, amount_minor, currency"
    query = lookup_sql("withdrawals", f"{columns}, adopted_at", {"payout_id": "CAST(:ids AS uuid[])"})
    for row in connection.execute(text(query), {"ids": uuid_array(by_id)}) if by_id else ():
        withdrawal = by_id[row.payout_id]
        if row.adopted_at is None and bytes(row.content_hash) != withdrawal.content_hash:
            key = f"withdrawal_id {withdrawal.withdrawal_id}"
            content = f"{key}, seller_id {row.seller_id}, destination_id {row.destination_id}"
            later = Summary(
                WithdrawalRequested.TYPE, row.event_id, f"{content}, {money(row.amount_minor, row.currency)}"
            )
            yield UnreproducedEvent(
                kind=FindingKind.DISPLACED_SINCE,
                sender=f"/shops/{withdrawal.shop_id}",
                lost=withdrawal.lost,
                later=later,
                key=key,
            )
