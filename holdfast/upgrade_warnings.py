"""What operators must know before they finalize: whose buyers the new delivery rules will not protect."""

from collections.abc import Iterator
from typing import Final

from sqlalchemy import Connection

from accounting.amounts import money
from infra.postgres.deployment import Gate
from infra.postgres.engine import lift_time_outs
from ledger.protection_period import DEFAULT_POSTPONE_DAYS, PeriodStart
from workers.query.records.undelivered_holds import find_undelivered_holds
from workers.query.shops.shop_list import find_shops

_SHOWN_HOLDS: Final = 10


def find_upgrade_warnings(connection: Connection) -> list[str]:
    """Return the warnings for a migrated database, one line each; none once it is finalized."""
    if Gate.RELEASE_0_13.is_open(connection):
        return []
    lift_time_outs(connection)
    return [*_warn_of_undelivered_holds(connection), *_warn_of_early_periods(connection)]


def _warn_of_undelivered_holds(connection: Connection) -> Iterator[str]:
    holds, total = find_undelivered_holds(connection, limit=_SHOWN_HOLDS)
    if not total:
        return
    yield (
        f"{total:,} undelivered hold(s) will be released even without a delivery, as will each that is"
        " created before you finalize. Have their shops refund or postpone what has not arrived."
        " `holdfast order undelivered` lists them all; the next are:"
    )
    for hold in holds:
        yield (
            f"  shop {hold.shop}, order {hold.order}: {money(hold.amount, hold.currency)} to seller"
            f" {hold.seller} on {hold.release_at:%Y-%m-%d}"
        )


def _warn_of_early_periods(connection: Connection) -> Iterator[str]:
    for shop in find_shops(connection):
        if shop.period_starts == PeriodStart.DELIVERY or shop.state == "closing":
            continue
        postpone_days = shop.postpone_days or DEFAULT_POSTPONE_DAYS
        yield (
            f"shop {shop.shop_id} starts the protection period at {shop.period_starts}, so a seller can be"
            " paid before a parcel comes. If it sells goods that come later, have it send order.delivered,"
            f" and run `holdfast shop update {shop.shop_id} --period-starts delivery --postpone-days"
            f" {postpone_days}`"
        )
