"""
Freeze and unfreeze the held money of a card order's cases.

A freeze is a dispute that Holdfast opens and resolves itself, so releases, lists and alerts treat it like any
other. A case gets a new one whenever it must freeze other holds. If its shop or operators resolve it, the
case freezes nothing until its next notice, and a lost or refunded one never again for lack of sellers.

If an assignment with the case's id follows its notices, the freeze moves to the assignment's sellers, or to
all once it is withdrawn.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal
from uuid import UUID

from msgspec import structs
from sqlalchemy import Connection

from accounting.cards.order_store import find_orders, find_outlooks
from accounting.journal.unit_of_work import UnitOfWork
from ledger.cards.cases import Case
from ledger.cards.notices import Notice, decide_cases, find_exposed_sellers
from ledger.event_ids import dispute_answer_id
from ledger.ids import SellerId, key_id
from ledger.states import DisputeState, HoldState
from schemas.outgoing import DisputeAccepted
from workers.escrow.card_orders.store import Loss
from workers.escrow.disputes import case_store, store
from workers.escrow.disputes.case_store import CaseFreeze
from workers.escrow.disputes.decisions import ProtectedHold
from workers.escrow.disputes.freezing import freeze_holds, unfreeze_holds
from workers.escrow.disputes.working_set import WorkingSet
from workers.escrow.holds.store import write_refunded
from workers.escrow.notices.decisions import find_freezing, find_unnamed

_ENDED = frozenset({HoldState.RELEASED, HoldState.CANCELLED})
# With its suffix, a freeze's id is as long as a dispute's may be.
_ID_PREFIX = 55
_ID_SUFFIX = 8


@dataclass(slots=True)
class _Freezing:
    """The cases of an order that freeze, and their sellers, by case id."""

    cases: dict[str, Case] = field(default_factory=dict)
    sellers: dict[str, set[SellerId]] = field(default_factory=lambda: defaultdict(set))
    # The ids of those that would freeze even if they named sellers.
    unsettled_ids: set[str] = field(default_factory=set)
    # The ids of those that lack sellers, by all notices that the shop has sent.
    unnamed_ids: set[str] = field(default_factory=set)


def update_freezes(
    work: UnitOfWork, order: store.DisputedOrder, notices: Sequence[Notice], losses: Mapping[str, Loss]
) -> set[str]:
    """Update a locked order's freezes from its notices and losses; return the cases that lack sellers."""
    connection = work.connection
    working_set = WorkingSet(
        disputes={}, orders={}, holds=store.lock_holds_of(connection, [order.payment_id]), known_refunds={}
    )
    # An emptied hold counts: a reversal, or a refund's cancellation, fills it again.
    holds = [hold for hold in working_set.holds_of(order) if hold.state not in _ENDED]
    freezes = case_store.find_freezes(connection, order.shop_id, order.order_id)
    freezing = _find_freezing(connection, order, working_set.holds_of(order), notices, losses)
    ended: list[CaseFreeze] = []
    for case_id, last in {notice.case_id: notice for notice in notices}.items():
        wanted = [hold for hold in holds if hold.seller_id in freezing.sellers[case_id]]
        case_freezes = [freeze for freeze in freezes if freeze.case_id == case_id]
        current = next((freeze for freeze in case_freezes if freeze.is_open), None)
        dispute_key = current.dispute_key if current else None
        if current and (not wanted or wanted != [hold for hold in holds if dispute_key in hold.disputes]):
            ended.append(current)
            dispute_key = None
        received_at = max(notice.received_at for notice in notices if notice.case_id == case_id)
        is_overruled = any(
            freeze.overruled_at and freeze.overruled_at >= received_at for freeze in case_freezes
        )
        if wanted and not dispute_key and not is_overruled:
            dispute_key = _open(work, working_set, order, last, wanted, number=len(case_freezes))
        if dispute_key and freezing.cases[case_id].is_final_loss:
            since = (current and current.awaits_line_since) or work.now
            has_line = case_id not in freezing.unsettled_ids
            case_store.mark_awaiting(connection, dispute_key, has_line=has_line, since=since, now=work.now)
    # Last, so that a hold which passes from one freeze to another stays frozen.
    for freeze in ended:
        case_store.mark_ended(connection, freeze.dispute_key, now=work.now)
        unfreeze_holds(work, working_set, order, freeze.dispute_key, freeze.dispute_id)
        _emit_change(work, order, freeze.dispute_id, "resolved")
    write_refunded(connection, list(working_set.changed.values()))
    return freezing.unnamed_ids


def _find_freezing(
    connection: Connection,
    order: store.DisputedOrder,
    holds: Collection[ProtectedHold],
    notices: Sequence[Notice],
    losses: Mapping[str, Loss],
) -> _Freezing:
    """Return the cases that freeze. A notice that waits can only add to them."""
    cards = find_orders(connection, [order.payment_id])
    card = cards[order.payment_id]
    outlook = find_outlooks(connection, cards)[order.payment_id]
    splits = {hold.seller_id: hold.amount_minor for hold in holds}
    replaced = {id_: loss.standing_shares for id_, loss in losses.items() if loss.is_assigned_or_withdrawn}
    freezing = _Freezing()
    for counted in (notices, [notice for notice in notices if notice.is_applied]):
        cases = [
            structs.replace(case, shares=()) if case.case_id in replaced else case
            for case in decide_cases(counted, splits, order.currency)
        ]
        totals = card.with_cases(cases)
        unsettled = find_freezing(totals, outlook)
        unnamed = find_unnamed(totals, outlook)
        freezing.unsettled_ids.update(case.case_id for case in unsettled)
        if counted is notices:
            freezing.unnamed_ids.update(case.case_id for case in unnamed)
        for case in (*unsettled, *unnamed):
            freezing.cases[case.case_id] = case
            freezing.sellers[case.case_id] |= find_exposed_sellers(case, splits, replaced.get(case.case_id))
    return freezing


def _open(
    work: UnitOfWork,
    working_set: WorkingSet,
    order: store.DisputedOrder,
    notice: Notice,
    holds: Sequence[ProtectedHold],
    *,
    number: int,
) -> UUID:
    """Open a case's next freeze, under an id such as `dp_1~5f0c9a2e` that the shop has not used."""
    while True:
        suffix = key_id("freeze", order.order_id, notice.case_id, str(number)).hex[-_ID_SUFFIX:]
        dispute_id = f"{notice.case_id[:_ID_PREFIX]}~{suffix}"
        row = store.NewDispute(
            dispute_key=key_id("dispute", order.shop_id, dispute_id),
            shop_id=order.shop_id,
            dispute_id=dispute_id,
            order_id=order.order_id,
            event_id=notice.event_id,
            content_hash=notice.content_hash,
            complaint=f"card {notice.kind} {notice.case_id}",
            state=DisputeState.OPEN.value,
            reason=None,
            opened_at=work.now,
            case_id=notice.case_id,
        )
        hold_ids = [hold.hold_id for hold in holds]
        if store.insert_dispute(work.connection, row, hold_ids):
            freeze_holds(work, working_set, order, row.dispute_key, dispute_id, hold_ids=hold_ids)
            _emit_change(work, order, dispute_id, "opened")
            return row.dispute_key
        number += 1


def _emit_change(
    work: UnitOfWork, order: store.DisputedOrder, dispute_id: str, change: Literal["opened", "resolved"]
) -> None:
    """Emit what a shop's books expect of any dispute. It answers no event, so `event_id` is its own id."""
    event_id = dispute_answer_id(f"dispute.{change}", order.shop_id, dispute_id)
    changed = DisputeAccepted(
        dispute_id=dispute_id, order_id=order.order_id, event_id=event_id.hex, change=change
    )
    work.emit(event_id, order.shop_id, changed)
