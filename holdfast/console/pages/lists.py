"""The console's lists of orders, sellers, withdrawals, refunds and disputes, each also as CSV."""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from typing import Final

from sqlalchemy import Connection
from starlette.responses import Response

from holdfast.console.downloads import Download, read_period, read_shop
from holdfast.console.web import PageError, Visit, page
from ledger.ids import SellerId
from workers.query import lists
from workers.query.exports import Export, Record
from workers.query.paging import PAGE_SIZE, page_of
from workers.query.shown_states import REFUND_STATES
from workers.shops.store import find_shop_ids


@dataclass(frozen=True, slots=True)
class _List:
    """`dated` says what the period applies to. `columns` are the CSV's; an amount's name ends in `#`."""

    what: str
    dated: str
    states: Collection[str]
    read: Callable[..., Iterator[Record]]
    columns: str


LISTS: Final = (
    _List(
        "order",
        "Received",
        lists.ORDER_STATES,
        lists.read_orders,
        "received_at shop order_id sellers buyer reference state waits_for reason funded_at amount# currency",
    ),
    _List(
        "seller",
        "Enrolled",
        lists.SELLER_STATES,
        lists.read_sellers,
        "shop seller state enrolled_at currency held# available# in_payout# paid_out# owed#",
    ),
    _List(
        "withdrawal",
        "Requested",
        lists.WITHDRAWAL_STATES,
        lists.read_withdrawals,
        "requested_at shop withdrawal_id seller destination state reason end_to_end_id settled_at amount#"
        " currency",
    ),
    _List(
        "refund",
        "Requested",
        REFUND_STATES,
        lists.read_refunds,
        "requested_at shop refund_id origin order_id sellers state reason end_to_end_id ended_at amount#"
        " outstanding# currency",
    ),
    _List(
        "dispute",
        "Opened",
        lists.DISPUTE_STATES,
        lists.read_disputes,
        "opened_at shop dispute_id order_id sellers state reason complaint resolved_at frozen# currency",
    ),
)


def _select(listed: _List, visit: Visit) -> lists.Selection:
    state, period = visit.query.get("state") or None, read_period(visit)
    if state is not None and state not in listed.states:
        raise PageError(f"A {listed.what} has no such state. Use one of: {', '.join(listed.states)}.")
    seller = SellerId(visit.query.get("seller", "").strip())
    return lists.Selection(read_shop(visit), seller or None, state, period.start, period.end)


def _read(listed: _List, visit: Visit, connection: Connection, only: lists.Selection) -> Iterator[Record]:
    if listed.read is lists.read_disputes:
        return listed.read(connection, only, overdue_seconds=visit.console.settings.dispute_alarm_seconds)
    return listed.read(connection, only)


def _show(listed: _List, visit: Visit) -> Response:
    only = replace(_select(listed, visit), after=visit.query.get("after") or None, limit=PAGE_SIZE + 1)
    with visit.reading() as connection:
        records = [*islice(_read(listed, visit, connection, only), only.limit)]
        shops = find_shop_ids(connection)
    found = page_of(records, lambda record: record["key"], PAGE_SIZE)
    return visit.render("list", listed=listed, records=found, shops=shops)


def _download(listed: _List, visit: Visit) -> Response:
    only, columns = _select(listed, visit), listed.columns.replace("#", "").split()
    amounts = {name.rstrip("#") for name in listed.columns.split() if name.endswith("#")}

    def read(connection: Connection) -> Export:
        records = _read(listed, visit, connection, only)
        # Ids contain no spaces.
        return Export(
            columns, amounts, (one | {"sellers": " ".join(one.get("sellers", ()))} for one in records)
        )

    name = (f"{listed.what}s", only.shop or "all-shops", only.seller, only.state, read_period(visit))
    return Download(visit, read, *name, has_prose=True)


ROUTES: Final = tuple(
    page(f"/{listed.what}s{suffix}", partial(handle, listed))
    for listed in LISTS
    for suffix, handle in (("", _show), (".csv", _download))
)
