"""`holdfast order`: list and find orders."""

from dataclasses import asdict
from datetime import datetime
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import Amount, common_currency, money
from accounting.errors import BadUsage
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.listing import OffsetOption, print_paging_hint, require_shop
from holdfast.cli.options import (
    JsonOption,
    LimitOption,
    OptionalShopOption,
    SellerOption,
    ShopArgument,
    amount_option,
    currency_code,
    external_id,
    parse_instant,
)
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment
from holdfast.office.orders.undelivered_holds import find_undelivered_holds
from infra.postgres.engine import lift_time_outs
from ledger.states import HoldState
from ledger.waiting import OrderState, Why
from workers.query.listing.lists import ListFilter
from workers.query.records.orders import ORDERS, ByOrderId
from workers.query.records.status import OrderStatus

ORDER_GROUP = Group(
    "order", "List and find orders, cancel unpaid ones, record deliveries, and end postponements."
)


@subcommand("order find")
@example("--buyer b-7 --amount '12.50 EUR'")
def find(
    shop: OptionalShopOption = None,
    *,
    buyer: Annotated[str | None, typer.Option(help="The buyer's id.", callback=external_id)] = None,
    reference: Annotated[
        str | None, typer.Option(help="The bank reference; case and spaces are ignored.")
    ] = None,
    amount: Annotated[Amount | None, amount_option("--amount", "The order's total.")] = None,
    currency: Annotated[
        str | None, typer.Option(help="Only in this currency.", callback=currency_code)
    ] = None,
    since: Annotated[
        datetime | None,
        typer.Option(
            help="Only orders received from this time on (RFC 3339 or a date).",
            parser=parse_instant,
            metavar="TIME",
        ),
    ] = None,
    limit: LimitOption = 100,
    offset: OffsetOption = 0,
    json: JsonOption = False,
) -> None:
    """
    Find orders by buyer, payment reference or amount, in all shops or one, newest first.

    Searching by buyer or amount is slow on many orders; narrow it with --since.
    """
    if buyer is None and reference is None and amount is None:
        raise BadUsage("give at least one of --buyer, --reference and --amount")
    search = ListFilter(
        shop,
        buyer=buyer,
        reference=reference,
        amount=None if amount is None else amount.minor,
        currency=common_currency(currency, amount),
        start=since,
        limit=limit,
        offset=offset,
    )
    with Environment(Resource.DATABASE).reading() as connection:
        require_shop(connection, shop)
        lift_time_outs(connection)
        rows = [*ORDERS.read(connection, search)]
    if json:
        print_json([_describe_found(row) for row in rows])
        return
    _print_found(rows)
    print_paging_hint(len(rows), limit=limit, offset=offset)


def _print_found(orders: list[OrderStatus]) -> None:
    print_table(
        ("received (UTC)", "shop", "order", "buyer", "reference", "state", "waits for", "amount#"),
        [
            (
                order.received_at,
                order.shop_id,
                order.order_id,
                order.buyer_id,
                order.bank_reference,
                order.state,
                _describe_wait(order),
                money(order.amount_minor, order.currency),
            )
            for order in orders
        ],
    )


def _describe_wait(order: OrderStatus) -> str | None:
    """Name a freeze first, which `why` does not while the order lacks its payment."""
    if order.frozen_holds and order.why is not Why.DISPUTED:
        return f"frozen, {order.why}"
    return order.why


def _describe_found(order: OrderStatus) -> dict[str, object]:
    return {
        "shop": order.shop_id,
        "order": order.order_id,
        "buyer": order.buyer_id,
        "reference": order.bank_reference,
        "amount": order.amount_minor,
        "currency": order.currency,
        "received_at": order.received_at,
        "state": order.state,
        "waits_for": order.why,
    }


@subcommand("order list")
@example("acme --seller s-1 --waits-for no_credit")
def list_orders(
    shop: ShopArgument,
    *,
    seller: SellerOption = None,
    state: Annotated[OrderState | None, typer.Option("--state", help="Only orders in this state.")] = None,
    share_state: Annotated[
        HoldState | None,
        typer.Option(help="Only if the share of --seller, or any, is in this state; held includes frozen."),
    ] = None,
    why: Annotated[
        Why | None, typer.Option("--waits-for", help="Only orders whose money is waiting for this reason.")
    ] = None,
    after: Annotated[
        str | None,
        typer.Option(
            "--after", help="Continue after this order, the last of the previous page.", callback=external_id
        ),
    ] = None,
    limit: LimitOption = 100,
    json: JsonOption = False,
) -> None:
    """List a shop's orders by id, one page at a time."""
    with Environment(Resource.DATABASE).reading() as connection:
        require_shop(connection, shop)
        # If no index serves the filter, one statement may read all of the shop's orders.
        lift_time_outs(connection)
        only = ListFilter(shop, seller, state, share_state=share_state, why=why)
        page = ORDERS.page(connection, only, ByOrderId(), (after,) if after else None, limit)
    if json:
        print_json([_describe_listed(order) for order in page.records])
        return
    print_table(
        ("order", "state", "waits for", "amount#", "next release (UTC)"),
        [
            (
                order.order_id,
                order.state,
                _describe_wait(order),
                money(order.amount_minor, order.currency),
                order.next_release,
            )
            for order in page.records
        ],
    )
    if page.next:
        print_line(f"there are more: --after {page.next[0]}")


@subcommand("order undelivered")
@example("--shop acme")
def list_undelivered(
    shop: OptionalShopOption = None,
    *,
    limit: LimitOption = 100,
    offset: OffsetOption = 0,
    json: JsonOption = False,
) -> None:
    """List the undelivered holds that will be released even without a delivery, the earliest first."""
    with Environment(Resource.DATABASE).reading() as connection:
        if shop is not None:
            require_shop(connection, shop)
        lift_time_outs(connection)
        holds = find_undelivered_holds(connection, shop, limit=limit, offset=offset)
    if json:
        print_json([asdict(hold) for hold in holds])
        return
    print_table(
        ("shop", "order", "seller", "amount#", "release (UTC)"),
        [
            (hold.shop, hold.order, hold.seller, money(hold.amount, hold.currency), hold.release_at)
            for hold in holds
        ],
    )
    print_paging_hint(len(holds), limit=limit, offset=offset)


def _describe_listed(order: OrderStatus) -> dict[str, object]:
    return {
        "order": order.order_id,
        "state": order.state,
        "waits_for": order.why,
        "funded": order.is_funded,
        "amount": order.amount_minor,
        "currency": order.currency,
        "next_release": order.next_release,
    }
