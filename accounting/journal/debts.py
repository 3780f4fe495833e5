"""
Seller debts: one lockable row per seller and currency, equal to the postings of `receivable`.

Lock order: debts before withdrawable balances, each in key order.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from sqlalchemy import Connection, text

from accounting.journal.postings import SellerCurrency, key_arrays
from infra.postgres.advisory_locks import lock_names

# Advisory lock per shop: exclusive to create a seller's first debt, shared to repay debts.
_DEBTS_BEGIN: Final = "debts"

_CLAWED_BACK: Final = """(
    SELECT coalesce(sum(o.{column}), 0) FROM claims AS o WHERE o.hold_id = h.hold_id AND o.returned_at IS NULL
)"""
# For a released hold `h`: the amount that a chargeback must still claw back from the seller after all other
# clawbacks, and the part of the shop's fee that is reversed with it; minor units, never below 0.
UNRECOVERED: Final = (
    f"(h.amount_minor - h.refunded_minor - h.fee_minor - {_CLAWED_BACK.format(column='amount_minor')})"
)
LEFT_TO_CLAW_BACK: Final = f"greatest(0, {UNRECOVERED})"
FEE_TO_RETURN: Final = f"greatest(0, h.fee_minor - {_CLAWED_BACK.format(column='fee_minor')})"
# Whether a chargeback creates a clawback: the fee is reversed even if operators have clawed back the rest.
MAKES_A_CLAWBACK: Final = f"({FEE_TO_RETURN} > 0 OR {LEFT_TO_CLAW_BACK} > 0)"
# For a payment `p`, in minor units: the part of a partial chargeback deducted from its holds and refunds. The
# rest was clawed back from its sellers, or is the shop's loss.
TAKEN_OFF: Final = """(
    SELECT coalesce(sum(t.amount_minor), 0) FROM taken_parts AS t
    WHERE t.payment_id = p.payment_id AND t.returned_at IS NULL
)"""
# For a funded payment `p`, in minor units: by how much its refunds' netted amounts exceed its shortage. It is
# positive after the order was charged back and paid again with less of a shortage.
OVER_NETTED: Final = """((
    SELECT coalesce(sum(netted.borne_minor), 0) FROM refunds AS netted
    WHERE (netted.shop_id, netted.order_id) = (p.shop_id, p.order_id)
) - p.short_minor)"""
# Every reversal of an order's money, by a bank's debit or in a provider's settlement.
CHARGEBACKS: Final = """(
    SELECT payment_id, reason, received_at FROM bank_debits WHERE payment_id IS NOT NULL
    UNION ALL SELECT payment_id, reason, moved_at FROM card_movements WHERE amount_minor < 0
)"""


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


def add_advance(connection: Connection, key: SellerCurrency, amount_minor: int) -> None:
    """Record that the shop advanced this much of a seller's locked debt for a refund."""
    connection.execute(
        text("""
            UPDATE receivables SET advanced_minor = least(advanced_minor + :amount, owed_minor)
            WHERE (shop_id, seller_id, currency) = (:shop_id, :seller_id, :currency)
        """),
        {**key._asdict(), "amount": amount_minor},
    )
