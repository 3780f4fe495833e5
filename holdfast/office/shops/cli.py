"""`holdfast shop`: its groups, and the commands that show one shop's keys, accounts and money."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Annotated

import typer
from sqlalchemy import Connection

from accounting.actions.policy import Resource
from accounting.actions.result import Result
from accounting.amounts import money
from accounting.errors import BadUsage, unknown
from holdfast.cli.broker_passwords import DEFAULT_VHOST, PasswordFileOption, VhostOption, read_password
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import (
    JsonOption,
    LimitOption,
    ShopArgument,
    read_text_file,
)
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.cli.running import print_result
from holdfast.environment import Environment
from holdfast.office.shops.balances import (
    find_exposure,
    find_open_disputes,
    find_proposed_payouts,
    find_unbacked_holds,
)
from holdfast.office.shops.collection.commands import describe_ownership
from holdfast.office.shops.commands import describe_remaining
from holdfast.office.shops.keys.commands import Scope, describe_keys
from holdfast.office.shops.remaining_store import find_remaining, find_shop_debts
from infra.crypto.bearer_keys import parse_bearer_key
from infra.keys.senders import key_fingerprint
from infra.rabbitmq.access import permission_definitions, shop_user
from infra.settings import read_schema
from ledger.ids import ShopId
from workers.escrow.holds.exposure_store import find_exposed
from workers.shops.store import is_shop

SHOP_GROUP = Group("shop", "Manage shops: terms, keys, limits, payouts and closure.")
SHOP_KEY_GROUP = Group("shop key", "A shop's signing keys.")
SHOP_COLLECTION_GROUP = Group(
    "shop collection", "Manage the accounts and reference prefixes that identify a shop's incoming transfers."
)
SHOP_PAGE_GROUP = Group("shop page", "The page on which a shop's sellers withdraw their money.")
EVENTS_GROUP = Group("events", "Republish the events sent to a shop.")


@subcommand("shop broker-user")
@example("acme --scope orders --scope sellers --password-file acme.password")
def print_broker_user(
    shop: ShopArgument,
    password_file: PasswordFileOption = None,
    *,
    scope: Annotated[
        list[Scope],
        typer.Option(help="Let the user publish order events, seller events or KYC verdicts; repeatable."),
    ],
    vhost: VhostOption = DEFAULT_VHOST,
    json: JsonOption = True,  # noqa: ARG001 - the output is always JSON
) -> None:
    """
    Print a shop's RabbitMQ user and permissions, for import into RabbitMQ.

    The user may only publish events of these scopes to holdfast.inbound and consume the shop's queue. Needs
    no broker or database.
    """
    Environment(Resource.NOTHING)
    user = shop_user(shop, {granted.value for granted in scope}).of_installation(read_schema())
    passwords = {} if password_file is None else {user.name: read_password(password_file)}
    print_json(permission_definitions([user], vhost, passwords))


@subcommand("shop key list")
@example("acme")
def list_keys(
    shop: ShopArgument,
    *,
    matching: Annotated[
        str | None,
        typer.Option(
            metavar="FILE", help="Show only the API key or Ed25519 private key in this file, or - for stdin."
        ),
    ] = None,
    json: JsonOption = False,
) -> None:
    """List a shop's keys with their fingerprints. Secrets are never shown."""
    fingerprint = None if matching is None else _read_fingerprint(shop, matching)
    with _reading(shop) as connection:
        keys = describe_keys(connection, "shop", shop, fingerprint=fingerprint)
    print_result(keys, as_json=json)


def _read_fingerprint(shop: ShopId, path: str) -> str:
    given = read_text_file(path, "--matching").strip()
    # A key file holds the same seed as an API key, without the prefix.
    key = parse_bearer_key(given) or parse_bearer_key(f"hf_{shop}_{given}")
    if key is None:
        raise BadUsage("--matching: the file holds neither an API key nor an Ed25519 private key in base64")
    return key_fingerprint(key.public)


@subcommand("shop collection list")
@example("acme")
def list_collection(shop: ShopArgument, *, json: JsonOption = False) -> None:
    """List a shop's collection accounts and payment reference prefixes, including retired ones."""
    with _reading(shop) as connection:
        owned = describe_ownership(connection, shop)
    print_result(owned, as_json=json)


@subcommand("shop remaining")
@example("acme")
def show_remaining(shop: ShopArgument, *, json: JsonOption = False) -> None:
    """Show what Holdfast still holds for a shop, its sellers and buyers, and what blocks its payout."""
    with _reading(shop) as connection:
        remaining = find_remaining(connection, shop)
        owes = find_shop_debts(connection, shop)
        disputes = find_open_disputes(connection, shop)
        proposed = find_proposed_payouts(connection, shop)
    if json:
        print_json(
            {"shop": shop, "rest": remaining, "owes": owes, "disputes": disputes, "proposed": proposed}
        )
        return
    print_result(Result(remaining, describe_remaining(shop, remaining)), as_json=False)
    for currency, debt_minor in owes.items():
        print_line(
            f"the shop owes {money(debt_minor, currency)}; book its transfer with `holdfast shop deposit`"
        )
    if disputes:
        print_line(f"open disputes: {', '.join(disputes)}")
    for payout in proposed:
        print_line(
            f"{payout.proposed_by} proposed to pay {money(payout.amount, payout.currency)} to"
            f" seller {payout.seller}; it can be approved from"
            f" {payout.not_before:%Y-%m-%d %H:%M:%S} UTC"
        )


@dataclass(frozen=True, slots=True)
class _CurrencyExposure:
    currency: str
    bound: int | None
    exposed: int
    waiting: int


@subcommand("shop exposure")
@example("acme")
def show_exposure(shop: ShopArgument, *, limit: LimitOption = 100, json: JsonOption = False) -> None:
    """
    Show how much was released to a shop's sellers before the bank confirmed the buyers' payments.

    Also shows the limit on that amount (`shop update --exposure`), and the releases that wait because of it.
    """
    with _reading(shop) as connection:
        exposed = find_exposed(connection, [shop])
        limits = find_exposure(connection, shop)
        holds = find_unbacked_holds(connection, shop, limit=limit)
    bounds = {exposure.currency: exposure.bound for exposure in limits}
    waiting = {exposure.currency: exposure.waiting for exposure in limits}
    exposed_minor = {currency: amount_minor for (_shop, currency), amount_minor in exposed.items()}
    # A shop with any limit has 0 in every other currency.
    default = 0 if any(bound is not None for bound in bounds.values()) else None
    rows = [
        _CurrencyExposure(
            currency=currency,
            bound=bounds.get(currency) or default,
            exposed=exposed_minor.get(currency, 0),
            waiting=waiting.get(currency, 0),
        )
        for currency in sorted(set(exposed_minor) | set(bounds))
    ]
    if json:
        print_json({"shop": shop, "exposure": rows, "holds": holds})
        return
    if not rows:
        print_line(f"shop {shop} has no money released without a bank credit")
        return
    print_table(
        ("released without a credit#", "limit#", "waiting#"),
        [
            (
                money(row.exposed, row.currency),
                "no limit" if row.bound is None else money(row.bound, row.currency),
                money(row.waiting, row.currency),
            )
            for row in rows
        ],
    )
    print_table(
        ("order", "seller", "amount#", "released (UTC)", "credit reversed"),
        [
            (
                hold.order_id,
                hold.seller,
                money(hold.amount, hold.currency),
                hold.released_at,
                hold.charged_back,
            )
            for hold in holds
        ],
    )


@contextmanager
def _reading(shop: ShopId) -> Iterator[Connection]:
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        yield connection
