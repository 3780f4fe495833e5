"""`holdfast sandbox`: pay orders, charge them back and report card refunds, at the simulated bank."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.amounts import Amount, money
from accounting.errors import CommandFailed
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption, ShopArgument, amount_option, external_id
from holdfast.cli.output import print_error, print_json, print_line
from holdfast.environment import Environment
from holdfast.sandbox.buyer import Buyer, Receipt, simulated_bank_url

SANDBOX_GROUP = Group("sandbox", "Act as a buyer at the simulated bank of `holdfast up`.")

_OrderArgument = Annotated[str, typer.Argument(metavar="ORDER", help="The order's id.", callback=external_id)]


@subcommand("sandbox pay")
@example("acme o-1")
def pay(
    shop: ShopArgument,
    order: _OrderArgument,
    *,
    amount: Annotated[Amount | None, amount_option("--amount", "Pay this instead of what is due.")] = None,
    json: JsonOption = False,
) -> None:
    """Pay an order with simulated money: by transfer, or through its card provider."""
    with _buyer() as buyer:
        _print_receipt("paid", buyer.pay(shop, order, amount), as_json=json)


@subcommand("sandbox chargeback")
@example("acme o-1 --amount '5.00 EUR'")
def charge_back(
    shop: ShopArgument,
    order: _OrderArgument,
    *,
    amount: Annotated[Amount | None, amount_option("--amount", "Reverse only this part.")] = None,
    json: JsonOption = False,
) -> None:
    """Reverse an order's simulated payment, as the buyer's bank or card issuer would."""
    with _buyer() as buyer:
        _print_receipt("charged back", buyer.charge_back(shop, order, amount), as_json=json)


@subcommand("sandbox refund")
@example("acme o-1")
def refund(
    shop: ShopArgument,
    order: _OrderArgument,
    *,
    amount: Annotated[
        Amount | None, amount_option("--amount", "Report this instead of the order's open refunds.")
    ] = None,
    json: JsonOption = False,
) -> None:
    """Report a card order's refund, as its provider would once the shop has made it."""
    with _buyer() as buyer:
        _print_receipt("refunded", buyer.refund(shop, order, amount), as_json=json)


@contextmanager
def _buyer() -> Iterator[Buyer]:
    environment = Environment(Resource.DATABASE)
    bank_url = simulated_bank_url(environment.settings)
    if bank_url is None:
        raise CommandFailed(
            "this installation has no simulated bank; start one with `holdfast up`, and source its env file"
        )
    with environment.engine() as engine:
        yield Buyer(engine, bank_url)


def _print_receipt(verb: str, receipt: Receipt, *, as_json: bool) -> None:
    if as_json:
        print_json(asdict(receipt))
    else:
        amount = money(receipt.amount, receipt.currency)
        print_line(f"{verb} {amount} for order {receipt.order_id} by {receipt.method}")
    if not receipt.booked:
        print_error("warning: Holdfast has not booked it yet; do not repeat it, and see `holdfast status`")
