"""
What a seller's open holds would bring if they were released now.

A price of 100.00 with a refund of 40.00 and a commission of 10 % brings 54.00. That is before the seller's
debt, which a release pays first, and before the holdback.
"""

from typing import Final, NamedTuple

from sqlalchemy import ARRAY, BigInteger, Connection, RowMapping, func, literal_column, select

from accounting.facts import left_of_hold_sql
from accounting.journal.hold_shares import as_commission, commission_sql
from infra.postgres.tables import holds
from ledger.ids import SellerId, ShopId
from ledger.states import HoldState
from workers.query.sellers.sales import Figures
from workers.query.sellers.unpaid_holds import IS_UNPAID, is_open_hold_of

_LEFT: Final = literal_column(left_of_hold_sql("holds"), BigInteger).label("left_minor")
_COMMISSION: Final = literal_column(commission_sql("holds"), ARRAY(BigInteger)).label("commission")
# Sellers' totals tell a chargeback from a refund by the same function.
_CHARGED_BACK: Final = """CASE WHEN holds.refunded_minor = 0 THEN 0 ELSE (
    SELECT CAST(coalesce(sum(clawbacks), 0) AS bigint) FROM taken_from_hold(holds.hold_id)) END"""
# The columns of `holds` that `read_held_sale` needs.
HELD_SALE_COLUMNS: Final = (
    _LEFT,
    _COMMISSION,
    literal_column(_CHARGED_BACK, BigInteger).label("charged_back_minor"),
)


def read_held_sale(hold: RowMapping) -> Figures:
    """Return an open hold's price, what was taken from it, and the commission on the rest."""
    commission = as_commission(hold["commission"])
    taken_minor = commission.amount_minor - hold["left_minor"]
    return Figures(
        orders=1,
        gross=commission.amount_minor,
        fees=commission.on(hold["left_minor"]),
        refunds=taken_minor - hold["charged_back_minor"],
        clawbacks=hold["charged_back_minor"],
    )


class HeldSum(NamedTuple):
    """What is left of some open holds, and the commission that their releases take; minor units."""

    left_minor: int = 0
    fee_minor: int = 0

    @property
    def net_minor(self) -> int:
        return self.left_minor - self.fee_minor


class HeldSales(NamedTuple):
    paid: HeldSum
    unpaid: HeldSum
    # The part of `paid` that a dispute or a card case freezes.
    frozen: HeldSum


def sum_held_sales(connection: Connection, shop_id: ShopId, seller_id: SellerId, currency: str) -> HeldSales:
    """Add up a seller's open holds. Each release rounds its own fee, so only equal holds are grouped."""
    open_holds = (
        select(IS_UNPAID.label("is_unpaid"), holds.c.state, _LEFT, _COMMISSION)
        .select_from(holds)
        .where(is_open_hold_of(shop_id, seller_id, currency))
        .subquery()
    )
    groups = connection.execute(select(open_holds, func.count()).group_by(*open_holds.c))
    paid = unpaid = frozen = HeldSum()
    for is_unpaid, state, left_minor, commission, count in groups:
        fee_minor = as_commission(commission).on(left_minor)
        if is_unpaid:
            unpaid = _add(unpaid, left_minor * count, fee_minor * count)
        else:
            paid = _add(paid, left_minor * count, fee_minor * count)
            if state == HoldState.FROZEN:
                frozen = _add(frozen, left_minor * count, fee_minor * count)
    return HeldSales(paid=paid, unpaid=unpaid, frozen=frozen)


def _add(total: HeldSum, left_minor: int, fee_minor: int) -> HeldSum:
    return HeldSum(left_minor=total.left_minor + left_minor, fee_minor=total.fee_minor + fee_minor)
