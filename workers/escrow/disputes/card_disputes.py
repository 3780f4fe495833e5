"""
Refuses a shop's refund while a card dispute is open, because the provider would not make it.

Otherwise a seller of 100.00 would lose that refund, and have nothing although the dispute is won. A seller
whom the dispute does not concern can be refunded: nothing would keep their money held for a later request.
"""

from collections.abc import Collection, Sequence
from datetime import UTC, datetime

from sqlalchemy import Connection

from accounting.cards.case_store import find_cases
from accounting.cards.order_store import find_orders
from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from ledger.cards.cases import Case, CaseKind, CaseOutcome
from ledger.cards.notices import decide_cases, find_exposed_sellers
from ledger.ids import SellerId
from schemas.reasons import Reason
from workers.escrow.disputes import case_store
from workers.escrow.disputes.store import DisputedOrder
from workers.escrow.disputes.working_set import WorkingSet
from workers.ordering.replay_store import find_replay_position
from workers.refusals import Refused


def refuse_disputed_card(
    work: UnitOfWork,
    working_set: WorkingSet,
    event: InboundEvent,
    order: DisputedOrder,
    seller_ids: Collection[SellerId],
) -> Refused | None:
    """
    Refuse a refund from sellers whose money an open card dispute freezes, or holds back after the release.

    Operators have `refuse_card_refund` instead, which lets them repeat a decision that a restore has lost.
    """
    if working_set.by_operators or not order.is_card:
        return None
    connection = work.connection
    splits_minor = {hold.seller_id: hold.amount_minor for hold in working_set.holds_of(order)}
    cases = find_cases(connection, [order.payment_id]).get(order.payment_id, [])
    if cases and (sent_until := _find_first_arrival(connection, event)):
        case_ids = {case.case_id for case in cases}
        notices = case_store.find_notices(connection, order.shop_id, order.order_id, sent_until=sent_until)
        earlier = [notice for notice in notices if notice.case_id in case_ids]
        cases = decide_cases(earlier, splits_minor, order.currency)
    for case in _list_open_disputes(connection, order, cases):
        card = find_orders(connection, [order.payment_id])[order.payment_id]
        exposed_ids = find_exposed_sellers(case, splits_minor, card.assignments.get(case.case_id))
        if disputed_ids := exposed_ids.intersection(seller_ids):
            detail = f"refunds: card dispute {case.case_id} is open, and concerns seller {min(disputed_ids)}"
            return Refused(Reason.CARD_DISPUTE_OPEN, detail)
    return None


def _find_first_arrival(connection: Connection, event: InboundEvent) -> datetime | None:
    """Return about when a replayed request first arrived. Later notices must not change its answer."""
    if not (event.is_replayed and event.message):
        return None
    signed_at = datetime.fromtimestamp(event.message.timestamp, UTC)
    replay = find_replay_position(connection)
    return max(signed_at, replay.processing_time) if replay else signed_at


def _list_open_disputes(connection: Connection, order: DisputedOrder, cases: Sequence[Case]) -> list[Case]:
    """Leave out those whose freeze the shop or operators have ended, as they do for a missed webhook."""
    disputes = [case for case in cases if case.kind is CaseKind.DISPUTE and case.outcome is CaseOutcome.OPEN]
    if not disputes:
        return []
    freezes = case_store.find_freezes(connection, order.shop_id, order.order_id)
    overruled_ids = {freeze.case_id for freeze in freezes if freeze.overruled_at}
    overruled_ids -= {freeze.case_id for freeze in freezes if freeze.is_open}
    return [case for case in disputes if case.case_id not in overruled_ids]
