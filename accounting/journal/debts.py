"""
Seller debts: one lockable row per seller and currency, equal to the postings of `receivable`.

Lock order: debts before withdrawable balances, each in key order.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from sqlalchemy import Connection, text

from accounting.facts import awaits_division_sql, is_unfunded_sql, left_of_hold_sql
from accounting.journal.postings import SellerCurrency, key_arrays
from infra.postgres.advisory_locks import lock_names

# Advisory lock per shop: exclusive to create a seller's first debt, shared to repay debts.
_DEBTS_BEGIN: Final = "debts"

# Every reversal of an order's money, by a bank's debit or in a provider's settlement.
CHARGEBACKS: Final = """(
    SELECT payment_id, reason, received_at FROM bank_debits WHERE payment_id IS NOT NULL
    UNION ALL SELECT payment_id, reason, moved_at FROM card_movements WHERE amount_minor < 0
)"""


# What the clawback `o` has taken from the shop's fee, and from the seller. A reversal may divide the amount
# differently, so that a reversed clawback has taken from one what it has given to the other. Otherwise
# `restored_fee_minor` is null, and the sums leave it out.
_FEE_TAKEN: Final = "o.fee_minor - CASE WHEN o.returned_at IS NULL THEN 0 ELSE o.restored_fee_minor END"
_SELLER_TAKEN: Final = (
    "CASE WHEN o.returned_at IS NULL THEN o.amount_minor ELSE o.restored_fee_minor - o.fee_minor END"
)


def _clawed_back_sql(hold: str, taken: str) -> str:
    return f"(SELECT coalesce(sum({taken}), 0) FROM claims AS o WHERE o.hold_id = {hold}.hold_id)"


def unrecovered_sql(hold: str) -> str:
    """SQL for the minor units that a released hold paid its seller, less all clawbacks; may be negative."""
    paid = f"{left_of_hold_sql(hold)} - {hold}.fee_minor"
    return f"({paid} - {_clawed_back_sql(hold, _SELLER_TAKEN)})"


def manual_clawbacks_sql(hold: str) -> str:
    """SQL for the minor units that operators have clawed back from a hold's seller."""
    return _clawed_back_sql(
        hold, "CASE WHEN o.cause = 'operator' AND o.returned_at IS NULL THEN o.amount_minor END"
    )


def left_to_claw_back_sql(hold: str) -> str:
    """SQL for the minor units that a chargeback must still claw back from a released hold's seller."""
    return f"greatest(0, {unrecovered_sql(hold)})"


def fee_to_return_sql(hold: str) -> str:
    """SQL for the minor units of the shop's fee on a released hold that a chargeback must still reverse."""
    return f"greatest(0, {hold}.fee_minor - {_clawed_back_sql(hold, _FEE_TAKEN)})"


def makes_a_clawback_sql(hold: str) -> str:
    """SQL for whether a chargeback creates a clawback on a released hold, if only for the shop's fee."""
    return f"({fee_to_return_sql(hold)} > 0 OR {left_to_claw_back_sql(hold)} > 0)"


def awaits_clawback_sql(payment: str, hold: str) -> str:
    """SQL for whether a hold is released, and its order has a chargeback that is not allocated yet."""
    return f"""({hold}.state = 'released' AND CASE WHEN {is_unfunded_sql(payment)}
        THEN {payment}.charged_back_at IS NOT NULL AND {makes_a_clawback_sql(hold)}
        ELSE {payment}.missing_minor > {payment}.shared_minor AND {awaits_division_sql(payment)} END)"""


def taken_off_sql(payment: str) -> str:
    """
    SQL for the minor units of a partial chargeback that were deducted from a payment's holds and refunds.

    The rest was clawed back from its sellers, or is the shop's loss.
    """
    return f"""(
        SELECT coalesce(sum(t.amount_minor), 0) FROM taken_parts AS t
        WHERE t.payment_id = {payment}.payment_id AND t.returned_at IS NULL
    )"""


def over_netted_sql(payment: str) -> str:
    """
    SQL for the minor units by which a funded payment's refunds' netted amounts exceed its shortage.

    It is positive after the order was charged back and paid again with less of a shortage.
    """
    return f"""((
        SELECT coalesce(sum(netted.borne_minor), 0) FROM refunds AS netted
        WHERE (netted.shop_id, netted.order_id) = ({payment}.shop_id, {payment}.order_id)
    ) - {payment}.short_minor)"""


def lock_debts(connection: Connection, keys: Iterable[SellerCurrency]) -> dict[SellerCurrency, int]:
    """
    Lock and read seller debts, in minor units, in key order, to raise or lower them.

    A missing row is created, which waits for transactions that are crediting a seller of the shop. Otherwise
    such a credit could race with the first clawback that it should repay. See `lock_standing_debts`.
    """
    ordered = sorted(set(keys))
    given = key_arrays(ordered)
    missing = connection.execute(
        text("""
            SELECT DISTINCT shop_id FROM unnest(
                CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[])
            ) AS given(shop_id, seller_id, currency)
            WHERE NOT EXISTS (
                SELECT FROM receivables AS r
                WHERE (r.shop_id, r.seller_id, r.currency) = (given.shop_id, given.seller_id, given.currency)
            )
        """),
        given,
    ).scalars()
    if shops := set(missing):
        lock_names(connection, _DEBTS_BEGIN, shops)
        connection.execute(
            text("""
                INSERT INTO receivables (shop_id, seller_id, currency, owed_minor)
                SELECT shop_id, seller_id, currency, 0 FROM unnest(
                    CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[])
                ) AS given(shop_id, seller_id, currency)
                ORDER BY shop_id, seller_id, currency ON CONFLICT DO NOTHING
            """),
            given,
        )
    else:
        # Same lock order as in repayment: the advisory lock first, then the rows.
        lock_names(connection, _DEBTS_BEGIN, {key.shop_id for key in ordered}, shared=True)
    return _lock_rows(connection, ordered)


def lock_standing_debts(connection: Connection, keys: Iterable[SellerCurrency]) -> dict[SellerCurrency, int]:
    """
    Lock and read seller debts, in minor units, in key order, to repay them. Sellers with no row are omitted.

    A shared advisory lock blocks first debts in these shops until the transaction ends: a missing row cannot
    be locked, and creating one per seller costs more than the release itself.
    """
    ordered = sorted(set(keys))
    lock_names(connection, _DEBTS_BEGIN, {key.shop_id for key in ordered}, shared=True)
    return _lock_rows(connection, ordered)


def _lock_rows(connection: Connection, ordered: Sequence[SellerCurrency]) -> dict[SellerCurrency, int]:
    # A separate statement, so that it sees rows committed during the wait for the advisory lock.
    found = connection.execute(
        text("""
            SELECT shop_id, seller_id, currency, owed_minor FROM receivables
            WHERE (shop_id, seller_id, currency) IN (
                SELECT * FROM unnest(
                    CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[])
                )
            )
            ORDER BY shop_id, seller_id, currency FOR UPDATE
        """),
        key_arrays(ordered),
    )
    return {SellerCurrency(row.shop_id, row.seller_id, row.currency): int(row.owed_minor) for row in found}


def write_debts(connection: Connection, debts: Mapping[SellerCurrency, int]) -> None:
    connection.execute(
        text("""
            UPDATE receivables SET owed_minor = given.owed, advanced_minor = least(advanced_minor, given.owed)
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]),
                        CAST(:owed AS numeric[])) AS given(shop_id, seller_id, currency, owed)
            WHERE (receivables.shop_id, receivables.seller_id, receivables.currency)
                = (given.shop_id, given.seller_id, given.currency)
        """),
        {**key_arrays(list(debts)), "owed": list(debts.values())},
    )


def find_advance(connection: Connection, key: SellerCurrency) -> int:
    """Return how much of a seller's locked debt the shop has advanced for refunds."""
    query = text("""
        SELECT advanced_minor FROM receivables
        WHERE (shop_id, seller_id, currency) = (:shop_id, :seller_id, :currency)
    """)
    return int(connection.scalar(query, key._asdict()) or 0)


def add_advance(connection: Connection, key: SellerCurrency, amount_minor: int) -> None:
    """Record that the shop advanced this much of a seller's locked debt for a refund."""
    connection.execute(
        text("""
            UPDATE receivables SET advanced_minor = least(advanced_minor + :amount, owed_minor)
            WHERE (shop_id, seller_id, currency) = (:shop_id, :seller_id, :currency)
        """),
        {**key._asdict(), "amount": amount_minor},
    )
