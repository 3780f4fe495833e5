"""
SQL for the facts about orders, holds, refunds and credits that many queries share.

Arguments are table aliases, and amounts are in minor units. These are fragments and not views, so partial
indexes and column rights apply as usual. The audit has independent copies.
"""


def is_funded_sql(payment: str) -> str:
    """A credit or a card settlement pays for the order. A chargeback of the whole amount ends that."""
    return f"({payment}.funded_at IS NOT NULL)"


def is_unfunded_sql(payment: str) -> str:
    """The order was never funded, or all its money was charged back."""
    return f"({payment}.funded_at IS NULL)"


def is_unpaid_sql(payment: str) -> str:
    """The order is unfunded and can still be paid."""
    return f"({is_unfunded_sql(payment)} AND {payment}.cancelled_at IS NULL)"


def is_awaited_sql(payment: str) -> str:
    """The accepted order is unpaid, and not by a chargeback; as in `payments_awaited_by_buyer_idx`."""
    ended_at = f"coalesce({payment}.funded_at, {payment}.charged_back_at, {payment}.cancelled_at)"
    return f"({ended_at} IS NULL AND {payment}.state = 'received')"


def lacks_money_sql(payment: str) -> str:
    """The order is unfunded, or partly charged back."""
    return f"({is_unfunded_sql(payment)} OR {payment}.missing_minor > 0)"


def awaits_division_sql(payment: str) -> str:
    """Its partial chargeback has changed since it was last divided. What names no seller stays open."""
    return f"{payment}.missing_minor - {payment}.shared_minor <> coalesce({payment}.undivided_minor, 0)"


def credited_sql(payment: str) -> str:
    """The funded amount of the order: 70 for an order of 100 after a chargeback of 30."""
    credited = f"{payment}.amount_minor - {payment}.missing_minor"
    return f"CASE WHEN {is_unfunded_sql(payment)} THEN 0 ELSE {credited} END"


def is_open_hold_sql(hold: str) -> str:
    """The hold's money is still in escrow."""
    return f"{hold}.state IN ('held', 'frozen')"


def awaits_delivery_sql(hold: str) -> str:
    """The hold's release needs a delivery, and none is reported; never null."""
    return f"({hold}.requires_delivery IS TRUE AND {hold}.delivered_at IS NULL)"


def left_of_hold_sql(hold: str) -> str:
    """The hold's amount less the refunds and chargebacks deducted from it, before commission."""
    return f"({hold}.amount_minor - {hold}.refunded_minor)"


def left_of_credit_sql(credit: str) -> str:
    """The bank credit's amount less the parts that were reversed or returned."""
    return f"({credit}.amount_minor - {credit}.taken_minor)"


def left_of_refund_sql(refund: str) -> str:
    """What an unsettled refund, or a part of one, has to pay: 20 of 50, if a chargeback repaid 30."""
    return f"coalesce({refund}.open_minor, {refund}.amount_minor)"


def owes_money_sql(refund: str) -> str:
    """The unsettled refund has something left to pay. A waiting or failed one may have nothing."""
    return f"(coalesce({refund}.open_minor, 1) > 0)"


def is_unsent_refund_sql(refund: str) -> str:
    """The refund is accepted, and neither submitted to the bank nor deducted by the card provider."""
    return f"{refund}.state IN ('waiting', 'ready')"


def shares_prefix_sql(key: str, other: str) -> str:
    """Two ids have the same first six bytes, as an id has with its parent. An index of `key` finds them."""
    prefix = f"left(CAST({other} AS text), 13)"
    return (
        f"{key} BETWEEN CAST({prefix} || '-0000-0000-000000000000' AS uuid)"
        f" AND CAST({prefix} || '-ffff-ffff-ffffffffffff' AS uuid)"
    )
