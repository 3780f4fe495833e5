"""
The approval limit within which one operator refunds a buyer or resolves a dispute alone.

Such a decision logs what it counts as in the detail `limit_used`, so the action log is the daily total.
"""

from sqlalchemy import Connection

from accounting.actions.approval_limits_store import BoundKind, find_bound
from accounting.actions.context import Context
from accounting.amounts import money
from holdfast.office.refunds import decision_store as store
from ledger.ids import key_id
from workers.ordering.lost_decision_store import OperatorDecision


def count_decision(connection: Connection, decision: OperatorDecision) -> int:
    """
    Return the minor units that a decision counts as, before it is booked.

    A resolution that refunds 1.00 of a frozen 500.00 gives the seller 499.00, so it counts as 500.00. That of
    a card order may also charge a seller more than is frozen.
    """
    refund_minor = sum(decision.amounts_minor.values())
    if decision.origin == "refund":
        return refund_minor
    frozen_minor = store.find_frozen(connection, key_id("dispute", decision.shop_id, decision.subject_id))
    asked_minor = decision.amounts_minor
    sellers = frozen_minor.keys() | asked_minor.keys()
    return sum(max(frozen_minor.get(seller, 0), asked_minor.get(seller, 0)) for seller in sellers)


def describe_excess(context: Context, decision: OperatorDecision) -> str | None:
    """
    Describe a decision that exceeds its operator's limit; None if they may take it alone.

    The caller has locked its holds. The limit stays locked until the transaction ends, so that a concurrent
    decision counts this one.
    """
    connection = context.connection
    currency = decision.currency
    what = context.session.policy.what
    limit = find_bound(connection, BoundKind.DECISIONS, currency, lock=True)
    if not (limit.amount_minor and limit.per_day_minor):
        return what
    amount_minor = count_decision(connection, decision)
    if amount_minor > limit.amount_minor:
        return f"{what} about more than {money(limit.amount_minor, currency)}"
    if store.sum_decided_alone(connection, context.operator, currency) + amount_minor > limit.per_day_minor:
        return f"{what} about more than {money(limit.per_day_minor, currency)} in a day"
    return None
