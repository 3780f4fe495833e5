"""SQL for withdrawals, their reviews, and operators' payouts to the sellers of a closing shop."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import asdict, dataclass, fields, replace
from datetime import datetime, timedelta
from typing import Any, Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, Row, select, text, update
from sqlalchemy.dialects.postgresql import Insert, insert

from accounting.journal.postings import SellerCurrency
from infra.postgres.bulk import insert_rows
from infra.postgres.lookups import has_key_sql
from infra.postgres.tables import (
    available_balances,
    seller_payouts,
    transfer_reviews,
    withdrawal_reviews,
    withdrawals,
)
from ledger.ids import SellerId, ShopId, new_id
from ledger.outage_waits import OutageWaits
from ledger.states import SellerPayoutState, WithdrawalState
from schemas.reasons import Reason
from schemas.withdrawal_requested import WithdrawalRequested
from workers.business_keys import SellerKey, StoredRequest
from workers.ordering.outage_store import find_outage_waits
from workers.payout.gate.decisions import OpenTransfer
from workers.payout.gate.store import AWAITS_REVIEW
from workers.payout.identity.destinations.store import DestinationKey
from workers.payout.identity.passwords.reset_store import awaits_first_review_sql
from workers.payout.pauses.freeze_store import awaits_unfreezing_sql
from workers.payout.withdrawals.decisions import (
    ACCOUNT_REFUSED,
    NAME_MISMATCH,
    NEW_AFTER_RESET,
    KeepPending,
    Proposal,
    Proposed,
    ReviewVerdict,
    cooling_off_until,
)
from workers.payout.withdrawals.terms_store import deduct_holdbacks

# The second part is the shop's id for the withdrawal.
_WithdrawalKey = tuple[ShopId, str]

# The `over_limit` of a withdrawal whose seller's password was changed while it was pending. It is stored like
# one over a limit, which workers of every release leave to operators.
PASSWORD_CHANGED: Final = "password_changed"  # noqa: S105 - a cause, not a secret


def reported_reason_sql(withdrawal: str) -> str:
    """SQL for the reason for waiting that a withdrawal's shop receives."""
    return (
        f"CASE WHEN {withdrawal}.pending_reason = 'over_limit'"
        f" AND {withdrawal}.over_limit IN ('{PASSWORD_CHANGED}', '{NAME_MISMATCH}',"
        f" '{ACCOUNT_REFUSED}', '{NEW_AFTER_RESET}')"
        f" THEN 'under_review' ELSE {withdrawal}.pending_reason END"
    )


@dataclass(frozen=True, slots=True)
class NewWithdrawal:
    """A row of `withdrawals`; the amount is minor units."""

    payout_id: UUID
    shop_id: ShopId
    withdrawal_id: str
    event_id: str
    content_hash: bytes
    seller_id: SellerId
    amount_minor: int
    currency: str
    destination_id: str
    state: WithdrawalState
    reason: str | None
    requested_at: datetime
    schedule_id: str | None = None
    is_replayed: bool = False


@dataclass(frozen=True, slots=True)
class Withdrawal:
    """A stored withdrawal, as it was requested; the amount is in minor units."""

    payout_id: UUID
    shop_id: ShopId
    withdrawal_id: str
    event_id: str
    seller_id: SellerId
    amount_minor: int
    currency: str
    destination_id: str
    schedule_id: str | None = None

    @property
    def seller(self) -> SellerKey:
        return self.shop_id, self.seller_id

    @property
    def destination(self) -> DestinationKey:
        return self.shop_id, self.seller_id, self.destination_id

    def content_hash(self) -> bytes:
        """Return the hash that the shop's request would have; `sealed` is ignored."""
        return WithdrawalRequested.model_construct(
            withdrawal_id=self.withdrawal_id,
            seller_id=self.seller_id,
            amount=self.amount_minor,
            currency=self.currency,
            destination_id=self.destination_id,
            schedule_id=self.schedule_id,
        ).content_hash()

    def is_repeated_by(self, request: NewWithdrawal) -> bool:
        """Whether a request has the same shop and content, apart from its withdrawal id."""
        renamed = replace(self, withdrawal_id=request.withdrawal_id)
        return self.shop_id == request.shop_id and renamed.content_hash() == request.content_hash


_WITHDRAWAL_COLUMNS: Final = tuple(field.name for field in fields(Withdrawal))


def _withdrawal_of(row: Row[Any]) -> Withdrawal:
    return Withdrawal(**{name: getattr(row, name) for name in _WITHDRAWAL_COLUMNS})


def insert_withdrawals(connection: Connection, rows: Sequence[NewWithdrawal]) -> set[UUID]:
    """Insert withdrawals whose id is new in their shop; return the payout ids written."""
    ordered = sorted(rows, key=lambda row: (row.shop_id, row.withdrawal_id))
    written = insert_rows(
        connection,
        withdrawals,
        [{name: getattr(row, name) for name in row.__slots__} for row in ordered],
        skip_existing=True,
        returning=("payout_id",),
    )
    return {row.payout_id for row in written}


def find_contents(connection: Connection, keys: Iterable[_WithdrawalKey]) -> dict[_WithdrawalKey, bytes]:
    """Return the content hash of each known withdrawal."""
    ordered = sorted(set(keys))
    return {
        (row.shop_id, row.withdrawal_id): bytes(row.content_hash)
        for row in connection.execute(
            text("""
                SELECT shop_id, withdrawal_id, content_hash FROM withdrawals
                WHERE (shop_id, withdrawal_id) IN (
                    SELECT * FROM unnest(CAST(:shops AS text[]), CAST(:ids AS text[]))
                )
            """),
            {"shops": [shop for shop, _ in ordered], "ids": [id_ for _, id_ in ordered]},
        )
    }


def find_imported(connection: Connection, payout_ids: Collection[UUID]) -> dict[UUID, Withdrawal]:
    """Return those of the payouts that operators have imported, by payout id."""
    if not payout_ids:
        return {}
    query = select(*withdrawals.c[_WITHDRAWAL_COLUMNS]).where(
        withdrawals.c.payout_id.in_(payout_ids), withdrawals.c.adopted_at.is_not(None)
    )
    return {row.payout_id: _withdrawal_of(row) for row in connection.execute(query)}


def find_request(connection: Connection, shop_id: ShopId, withdrawal_id: str) -> StoredRequest | None:
    """Return the request that has used a withdrawal id, if any."""
    row = connection.execute(
        text("""
            SELECT event_id, seller_id, amount_minor, currency, destination_id FROM withdrawals
            WHERE (shop_id, withdrawal_id) = (:shop, :withdrawal)
        """),
        {"shop": shop_id, "withdrawal": withdrawal_id},
    ).one_or_none()
    if row is None:
        return None
    content = {
        "seller_id": row.seller_id,
        "amount": row.amount_minor,
        "currency": row.currency,
        "destination_id": row.destination_id,
    }
    return StoredRequest(row.event_id, content)


def lock_withdrawals(connection: Connection, payout_ids: Iterable[UUID]) -> dict[UUID, Withdrawal]:
    """Lock withdrawals that are not decided yet, in id order."""
    return {
        row.payout_id: Withdrawal(**row._asdict())
        for row in connection.execute(
            text("""
                SELECT payout_id, shop_id, withdrawal_id, event_id, seller_id, amount_minor, currency,
                       destination_id, schedule_id
                FROM withdrawals
                WHERE payout_id = ANY(CAST(:ids AS uuid[])) AND state = 'checking'
                ORDER BY payout_id FOR UPDATE
            """),
            {"ids": list(payout_ids)},
        )
    }


def mark_withdrawals_rejected(
    connection: Connection, rejected: Sequence[tuple[UUID, str]], *, now: datetime
) -> None:
    """Reject withdrawals; each is (payout id, reason)."""
    connection.execute(
        text(f"""
            UPDATE withdrawals SET state = 'rejected', reason = given.reason, decided_at = :now
            FROM unnest(CAST(:ids AS uuid[]), CAST(:reasons AS text[])) AS given(payout_id, reason)
            WHERE {has_key_sql("withdrawals.payout_id", "given.payout_id")}
        """),
        {
            "ids": [payout_id for payout_id, _ in rejected],
            "reasons": [reason for _, reason in rejected],
            "now": now,
        },
    )


@dataclass(frozen=True, slots=True)
class Changes:
    """
    The inputs to a withdrawal's cooling-off: when password and destination last changed.

    `money_waited` is whether money was held for the seller before they enrolled, and `has_refusals` whether
    operators have refused any of the seller's accounts.
    """

    enrolled_at: datetime
    password_changed_at: datetime
    destination_added_at: datetime
    money_waited: bool
    has_refusals: bool
    is_new_after_reset: bool

    def cooling_until(self, cooling_off: timedelta, outages: OutageWaits) -> datetime | None:
        return cooling_off_until(
            enrolled_at=self.enrolled_at,
            password_changed_at=self.password_changed_at,
            destination_added_at=self.destination_added_at,
            money_waited=self.money_waited,
            cooling_off=cooling_off,
            outages=outages,
        )


def find_changes(
    connection: Connection, destinations: Iterable[DestinationKey]
) -> dict[DestinationKey, Changes]:
    """Return the cooling-off inputs of each (shop, seller, destination) that is enrolled and not removed."""
    keys = sorted(set(destinations))
    rows = connection.execute(
        text(f"""
            SELECT d.shop_id, d.seller_id, d.destination_id, d.added_at, s.enrolled_at,
                   s.password_changed_at, s.money_waited,
                   (SELECT bool_or(refused_payout_id IS NOT NULL) FROM destinations
                    WHERE (shop_id, seller_id) = (d.shop_id, d.seller_id)) AS has_refusals,
                   {awaits_first_review_sql("d")} AS is_new_after_reset
            FROM destinations AS d JOIN sellers AS s USING (shop_id, seller_id)
            WHERE d.removed_at IS NULL AND NOT d.is_by_operators
              AND (d.shop_id, d.seller_id, d.destination_id) IN (
                SELECT * FROM unnest(
                    CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:destinations AS text[])
                )
            )
        """),
        {
            "shops": [shop_id for shop_id, _, _ in keys],
            "sellers": [seller_id for _, seller_id, _ in keys],
            "destinations": [destination_id for _, _, destination_id in keys],
        },
    )
    return {
        (row.shop_id, row.seller_id, row.destination_id): Changes(
            enrolled_at=row.enrolled_at,
            password_changed_at=row.password_changed_at,
            destination_added_at=row.added_at,
            money_waited=row.money_waited,
            has_refusals=row.has_refusals,
            is_new_after_reset=row.is_new_after_reset,
        )
        for row in rows
    }


def mark_accepted(connection: Connection, payout_ids: Sequence[UUID], *, now: datetime) -> None:
    """Accept locked withdrawals; those that waited keep the time at which their funds were reserved."""
    connection.execute(
        text("""
            UPDATE withdrawals
            SET state = 'accepted', decided_at = :now, reserved_at = coalesce(reserved_at, :now)
            WHERE payout_id = ANY(CAST(:ids AS uuid[]))
        """),
        {"ids": list(payout_ids), "now": now},
    )


def mark_pending(
    connection: Connection, waiting: Sequence[tuple[Withdrawal, KeepPending]], *, now: datetime
) -> None:
    """Mark locked withdrawals as pending; each that needs approval is stored like one over a limit."""
    connection.execute(
        text(f"""
            UPDATE withdrawals
            SET state = 'pending', pending_reason = given.reason, over_limit = given.over_limit,
                pending_until = given.until, mismatched_verdict = given.verdict, reserved_at = :now
            FROM unnest(CAST(:ids AS uuid[]), CAST(:reasons AS text[]), CAST(:limits AS text[]),
                        CAST(:untils AS timestamptz[]), CAST(:verdicts AS uuid[]))
                AS given(payout_id, reason, over_limit, until, verdict)
            WHERE {has_key_sql("withdrawals.payout_id", "given.payout_id")}
        """),
        {
            "ids": [withdrawal.payout_id for withdrawal, _ in waiting],
            "reasons": [
                (Reason.OVER_LIMIT if pend.review_cause else pend.reason).value for _, pend in waiting
            ],
            "limits": [pend.review_cause for _, pend in waiting],
            "verdicts": [pend.mismatched_verdict for _, pend in waiting],
            "untils": [pend.until for _, pend in waiting],
            "now": now,
        },
    )


def find_pending_of_seller(connection: Connection, seller: SellerKey) -> list[UUID]:
    """Return the payout ids of a seller's pending withdrawals."""
    shop_id, seller_id = seller
    return list(
        connection.scalars(
            text("""
                SELECT payout_id FROM withdrawals
                WHERE (shop_id, seller_id) = (:shop, :seller) AND reserved_at IS NOT NULL
                  AND state = 'pending'
            """),
            {"shop": shop_id, "seller": seller_id},
        )
    )


def find_unreviewed_to_refused(connection: Connection, seller: SellerKey) -> list[UUID]:
    """Return a seller's pending withdrawals to refused accounts that would continue without operators."""
    shop_id, seller_id = seller
    return list(
        connection.scalars(
            text("""
                SELECT payout_id FROM withdrawals JOIN destinations USING (shop_id, seller_id, destination_id)
                WHERE (shop_id, seller_id) = (:shop, :seller) AND reserved_at IS NOT NULL
                  AND state = 'pending' AND refused_payout_id IS NOT NULL
                  AND (over_limit IS NULL OR pending_reason = 'cooling_off')
            """),
            {"shop": shop_id, "seller": seller_id},
        )
    )


def find_open_to_destination(connection: Connection, key: DestinationKey) -> list[UUID]:
    """Return the reserved withdrawals to a destination that have no final outcome yet."""
    shop_id, seller_id, destination_id = key
    return list(
        connection.scalars(
            text("""
                SELECT w.payout_id FROM withdrawals AS w LEFT JOIN transfers AS t USING (payout_id)
                WHERE (w.shop_id, w.seller_id, w.destination_id) = (:shop, :seller, :destination)
                  AND w.reserved_at IS NOT NULL AND w.state <> 'rejected' AND t.ended_at IS NULL
                ORDER BY w.payout_id
            """),
            {"shop": shop_id, "seller": seller_id, "destination": destination_id},
        )
    )


def find_requested_after_data_loss(connection: Connection, payout_ids: Sequence[UUID]) -> list[UUID]:
    """Return the withdrawals requested after every data loss ended; earlier ones may already be paid."""
    return list(
        connection.scalars(
            text("""
                SELECT payout_id FROM withdrawals
                WHERE payout_id = ANY(CAST(:ids AS uuid[]))
                  AND NOT EXISTS (SELECT FROM forgotten WHERE ended_at >= requested_at)
                ORDER BY payout_id
            """),
            {"ids": list(payout_ids)},
        )
    )


def mark_in_review(connection: Connection, payout_ids: Sequence[UUID], cause: str) -> None:
    """Put locked pending withdrawals into manual review; the cause is stored as for `PASSWORD_CHANGED`."""
    connection.execute(
        text("""
            UPDATE withdrawals SET pending_reason = 'over_limit', over_limit = :cause
            WHERE payout_id = ANY(CAST(:ids AS uuid[]))
        """),
        {"ids": list(payout_ids), "cause": cause},
    )


def mark_cooling_off(connection: Connection, payout_id: UUID, until: datetime) -> None:
    """Mark a locked withdrawal as waiting only for its cooling-off, which an outage may have prolonged."""
    statement = update(withdrawals).filter_by(payout_id=payout_id)
    connection.execute(statement.values(pending_reason="cooling_off", pending_until=until))


@dataclass(frozen=True, slots=True)
class PendingWithdrawal:
    """A withdrawal that is pending, or accepted but unsent, and the state of its review."""

    withdrawal: Withdrawal
    reason: Reason
    until: datetime | None
    # The first operator's verdict, until a second one decides the review.
    proposal: Proposal | None
    # True if the withdrawal waits only because its seller is or was frozen.
    awaits_unfreezing: bool = False
    # The unsent transfer of an accepted withdrawal.
    transfer: OpenTransfer | None = None

    @property
    def in_review(self) -> bool:
        return self.proposal is not None

    @property
    def seller(self) -> SellerKey:
        return self.withdrawal.shop_id, self.withdrawal.seller_id


def lock_pending(connection: Connection, payout_ids: Iterable[UUID]) -> list[PendingWithdrawal]:
    """Lock pending withdrawals in id order, so that their reviews cannot change meanwhile."""
    ids = list(payout_ids)
    connection.execute(
        text("""
            SELECT 1 FROM withdrawals WHERE payout_id = ANY(CAST(:ids AS uuid[])) AND state = 'pending'
            ORDER BY payout_id FOR UPDATE
        """),
        {"ids": ids},
    )
    # A separate statement, so that it sees the previous lock holder's writes.
    rows = connection.execute(
        text(f"""
            SELECT w.payout_id, w.shop_id, w.withdrawal_id, w.event_id, w.seller_id, w.amount_minor,
                   w.currency, w.destination_id, w.schedule_id, {reported_reason_sql("w")} AS pending_reason,
                   w.pending_until, r.verdict, r.proposed_by,
                   {awaits_unfreezing_sql("w")} AS awaits_unfreezing
            FROM withdrawals AS w
            LEFT JOIN withdrawal_reviews AS r ON r.payout_id = w.payout_id AND r.decided_at IS NULL
            WHERE w.state = 'pending' AND w.payout_id = ANY(CAST(:ids AS uuid[])) ORDER BY w.payout_id
        """),
        {"ids": ids},
    ).all()
    outages = find_outage_waits(connection) if any(row.pending_until for row in rows) else OutageWaits()
    return [
        PendingWithdrawal(
            withdrawal=_withdrawal_of(row),
            reason=Reason(row.pending_reason),
            until=row.pending_until and outages.extend(row.pending_until),
            proposal=Proposal(ReviewVerdict(row.verdict), row.proposed_by) if row.verdict else None,
            awaits_unfreezing=row.awaits_unfreezing,
        )
        for row in rows
    ]


def read_accepted(connection: Connection, transfer: OpenTransfer) -> PendingWithdrawal:
    """Return the withdrawal of a locked, unsent transfer, with its open review."""
    query = select(*withdrawals.c[_WITHDRAWAL_COLUMNS]).filter_by(payout_id=transfer.key)
    withdrawal = _withdrawal_of(connection.execute(query).one())
    review = connection.execute(
        select(transfer_reviews).filter_by(payout_id=transfer.key, decided_at=None)
    ).one_or_none()
    proposal = None if review is None else Proposal(ReviewVerdict(review.verdict), review.proposed_by)
    return PendingWithdrawal(
        withdrawal, reason=Reason.UNDER_REVIEW, until=None, proposal=proposal, transfer=transfer
    )


def write_proposal(
    connection: Connection,
    payout_id: UUID,
    proposal: Proposal,
    *,
    why: str,
    now: datetime,
    is_accepted: bool = False,
) -> None:
    """Record the maker's proposal, replacing any earlier one."""
    proposed = {
        "verdict": proposal.verdict.value,
        "proposed_by": proposal.proposed_by,
        "proposed_why": why,
        "proposed_at": now,
    }
    undecided = {"decided_by": None, "decided_why": None, "decided_at": None}
    connection.execute(
        insert(transfer_reviews if is_accepted else withdrawal_reviews)
        .values(payout_id=payout_id, **proposed)
        .on_conflict_do_update(index_elements=["payout_id"], set_={**proposed, **undecided})
    )


def mark_decided_by(
    connection: Connection, payout_id: UUID, *, by: str, why: str, now: datetime, is_accepted: bool = False
) -> None:
    """Record the checker. The database rejects a checker who is also the maker."""
    connection.execute(
        update(transfer_reviews if is_accepted else withdrawal_reviews)
        .filter_by(payout_id=payout_id)
        .values(decided_by=by, decided_why=why, decided_at=now)
    )


def count_in_review(connection: Connection) -> tuple[int, datetime | None]:
    """Return the number of withdrawals in manual review, and the reservation time of the oldest."""
    row = connection.execute(
        text(f"""
            SELECT count(*) AS waiting, min(since) AS oldest FROM (
                SELECT w.reserved_at AS since FROM withdrawals AS w
                WHERE w.state = 'pending' AND (
                    w.pending_reason = 'over_limit' AND w.over_limit IS NOT NULL
                    OR EXISTS (SELECT FROM withdrawal_reviews AS r
                               WHERE r.payout_id = w.payout_id AND r.decided_at IS NULL))
                UNION ALL
                SELECT created_at FROM transfer_gate WHERE {AWAITS_REVIEW}
            ) AS reviews
        """)
    ).one()
    return row.waiting, row.oldest


class StoredWithdrawal(NamedTuple):
    payout_id: UUID
    shop_id: ShopId
    withdrawal_id: str
    event_id: str
    seller_id: SellerId
    destination_id: str
    amount_minor: int
    currency: str
    state: str
    pending_reason: str | None
    pending_until: datetime | None
    over_limit: str | None
    mismatched_verdict: UUID | None
    reserved_at: datetime | None
    adopted_at: datetime | None


_STORED: Final = select(*withdrawals.c[StoredWithdrawal._fields])


def find_withdrawal(connection: Connection, shop_id: ShopId, withdrawal_id: str) -> StoredWithdrawal | None:
    """Return a withdrawal's row, without a lock."""
    query = _STORED.filter_by(shop_id=shop_id, withdrawal_id=withdrawal_id)
    row = connection.execute(query).first()
    return None if row is None else StoredWithdrawal(**row._asdict())


def lock_withdrawal(connection: Connection, payout_id: UUID) -> StoredWithdrawal | None:
    """Lock a withdrawal in any state, and return its row."""
    row = connection.execute(_STORED.filter_by(payout_id=payout_id).with_for_update()).first()
    return None if row is None else StoredWithdrawal(**row._asdict())


def insert_by_operator(
    connection: Connection, withdrawal: Withdrawal, *, mismatched_verdict: UUID | None, now: datetime
) -> None:
    """Insert a withdrawal that an operator initiated, in the initial state `checking`."""
    connection.execute(
        _insert(withdrawal, now).values(
            state=WithdrawalState.CHECKING.value, mismatched_verdict=mismatched_verdict
        )
    )


def write_imported(
    connection: Connection, withdrawal: Withdrawal, *, was_rejected: bool, now: datetime
) -> None:
    """Accept a withdrawal that the bank has already paid: a new one, or a locked one that was rejected."""
    statement = (
        update(withdrawals).filter_by(payout_id=withdrawal.payout_id)
        if was_rejected
        else _insert(withdrawal, now)
    )
    connection.execute(
        statement.values(
            state=WithdrawalState.ACCEPTED.value, reason=None, decided_at=now, reserved_at=now, adopted_at=now
        )
    )


def _insert(withdrawal: Withdrawal, now: datetime) -> Insert:
    return insert(withdrawals).values(
        **asdict(withdrawal), content_hash=withdrawal.content_hash(), requested_at=now
    )


def find_withdrawable(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime
) -> dict[str, int]:
    """Return what a seller has available beyond the holdback, by currency; positive minor units."""
    balance = available_balances.c
    query = select(balance.currency, balance.available_minor).filter_by(shop_id=shop_id, seller_id=seller_id)
    rows = connection.execute(query.where(balance.available_minor > 0).order_by(balance.currency))
    available = {SellerCurrency(shop_id, seller_id, row.currency): int(row.available_minor) for row in rows}
    return {
        key.currency: withdrawable_minor
        for key, withdrawable_minor in deduct_holdbacks(connection, available, now=now).items()
        if withdrawable_minor
    }


def find_seller_payouts(
    connection: Connection, shop_id: ShopId, seller_id: SellerId, *, lock: bool
) -> dict[UUID, Proposed]:
    """Return the payouts that operators have proposed for a seller, in id order."""
    query = (
        select(seller_payouts)
        .filter_by(shop_id=shop_id, seller_id=seller_id, state=SellerPayoutState.PROPOSED.value)
        .order_by(seller_payouts.c.payout_id)
    )
    return {
        row.payout_id: Proposed(
            currency=row.currency,
            amount_minor=row.amount_minor,
            destination_id=row.destination_id,
            not_before=row.not_before,
            proposed_by=row.proposed_by,
        )
        for row in connection.execute(query.with_for_update() if lock else query)
    }


def is_proposed_before(connection: Connection, payout_id: UUID, moment: datetime | None) -> bool:
    proposed_at = connection.scalar(select(seller_payouts.c.proposed_at).filter_by(payout_id=payout_id))
    return moment is not None and proposed_at is not None and proposed_at < moment


def insert_seller_payout(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    proposed: Proposed,
    *,
    why: str,
    now: datetime,
) -> UUID:
    payout_id = new_id()
    connection.execute(
        insert(seller_payouts)
        .values(payout_id=payout_id, shop_id=shop_id, seller_id=seller_id, **asdict(proposed))
        .values(state=SellerPayoutState.PROPOSED.value, proposed_why=why, proposed_at=now)
    )
    return payout_id


def decide_seller_payout(
    connection: Connection,
    payout_id: UUID,
    state: SellerPayoutState,
    *,
    by: str,
    why: str,
    now: datetime,
    paid: Proposed | None = None,
) -> None:
    """Record the decision on a locked proposal; `paid` has the final amount and who proposed it last."""
    statement = update(seller_payouts).filter_by(payout_id=payout_id)
    if paid is not None:
        statement = statement.values(amount_minor=paid.amount_minor, proposed_by=paid.proposed_by)
    connection.execute(statement.values(state=state.value, decided_by=by, decided_why=why, decided_at=now))
