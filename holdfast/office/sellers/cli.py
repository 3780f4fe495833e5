"""`holdfast seller`: inspect sellers, and manage their lockouts and limits."""

from dataclasses import asdict, dataclass
from datetime import datetime
from functools import partial
from typing import Annotated, Any

import typer
from sqlalchemy import Connection

from accounting.actions.policy import Resource
from accounting.actions.result import utc
from accounting.amounts import money
from accounting.errors import CommandFailed, unknown
from accounting.journal.balances import SellerBalance, read_seller_balances
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import (
    JsonOption,
    LimitOption,
    OptionalShopOption,
    SellerArgument,
    ShopArgument,
    currency_code,
    external_id,
    parse_instant,
)
from holdfast.cli.output import Printed, print_json, print_line, print_table
from holdfast.cli.running import submitting
from holdfast.environment import Environment, is_set
from holdfast.office.payouts.facts import describe_account, describe_verdict
from holdfast.office.sellers.clawback_cli import print_clawbacks
from holdfast.office.sellers.export import SECTIONS, read_section, require_seller
from holdfast.office.sellers.export_commands import DecryptExport
from holdfast.office.sellers.name_commands import CompareNames
from infra.documents import json_chunks
from infra.postgres.engine import lift_time_outs, read_now
from ledger.ids import SellerId, ShopId
from ledger.states import Verification
from workers.escrow.clawbacks.store import ListedClawback, find_clawbacks, find_owed
from workers.payout.identity.destinations.store import SellerDetails, find_added_since, find_seller
from workers.payout.identity.passwords.reset_request_store import find_latest
from workers.payout.identity.passwords.reset_store import (
    ProposedReset,
    Undecided,
    find_proposals,
    find_undecided,
)
from workers.payout.identity.verification.store import CurrentVerdict, find_verdict, find_verification
from workers.payout.pauses.freeze_store import FrozenSeller, find_frozen_sellers
from workers.payout.schedules.decisions import Schedule
from workers.payout.schedules.store import list_schedules
from workers.query.sellers.balances import find_keys, read_balances
from workers.shops.store import is_shop

SELLER_GROUP = Group("seller", "Inspect sellers; manage their freezes, lockouts, passwords and limits.")
SELLER_PAYOUT_GROUP = Group(
    "seller payout", "Pay out to sellers of a closed shop, who can no longer request withdrawals."
)
SELLER_DESTINATION_GROUP = Group("seller destination", "Manage sellers' payout destinations (bank accounts).")

# `holdfast clawback list` shows them all.
_CLAWBACKS_SHOWN = 20
_SELLERS_AT_ONCE = 500
_PARTS = ("held", "available", "in_payout", "owed")


@subcommand("seller list")
@example("acme --currency EUR --owing")
def list_sellers(
    shop: ShopArgument,
    currency: Annotated[str | None, typer.Option(help="Only this currency.", callback=currency_code)] = None,
    after: Annotated[
        str | None,
        typer.Option(
            "--after", help="Continue after this seller, the last of the previous page.", callback=external_id
        ),
    ] = None,
    limit: LimitOption = 100,
    *,
    owing: Annotated[bool, typer.Option("--owing", help="Only sellers with a debt.")] = False,
    json: JsonOption = False,
) -> None:
    """List a shop's sellers who have or had a balance, by id, one page at a time."""
    found: list[SellerBalance] = []
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        # This sorts after every currency, so the page starts with the next seller.
        last = (SellerId(after), "ZZZ") if after is not None else (SellerId(""), "")
        while len(found) <= limit:
            keys = find_keys(
                connection, shop, seller_id=None, currency=currency, after=last, limit=_SELLERS_AT_ONCE
            )
            balances = read_balances(connection, shop, keys, at=None)
            found += [balance for balance in balances if balance.owed or not owing]
            if len(keys) < _SELLERS_AT_ONCE:
                break
            last = keys[-1]
    if json:
        print_json([{"shop": shop, **asdict(balance)} for balance in found[:limit]])
        return
    _print_balances(found[:limit])
    if len(found) > limit:
        print_line(f"there are more: --after {found[limit - 1].seller_id}")


@dataclass(frozen=True, slots=True)
class _SellerReport:
    """What `seller show` prints."""

    details: SellerDetails
    balances: list[SellerBalance]
    proposed_resets: list[ProposedReset]
    # The event of the seller's open request for a password reset.
    reset_event_id: str | None
    undecided_resets: list[Undecided]
    owed_minor: dict[str, int]
    freeze: FrozenSeller | None
    verification: Verification | None
    verdict: CurrentVerdict | None
    clawbacks: list[ListedClawback]
    schedules: list[Schedule]


@subcommand("seller show")
@example("acme s-1")
def show_seller(shop: ShopArgument, seller: SellerArgument, *, json: JsonOption = False) -> None:
    """Show a seller's balances, debts, wrong passwords, lockout, passkey, masked accounts and schedules."""
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        report = _read_seller(connection, shop, seller)
    if json:
        print_json(_seller_as_json(report))
    else:
        _print_seller(report)


def _read_seller(connection: Connection, shop: ShopId, seller: SellerId) -> _SellerReport:
    details = find_seller(connection, shop, seller)
    if details is None:
        raise CommandFailed(f"shop {shop} has no seller {seller}")
    balances = read_seller_balances(connection, shop, {seller})
    proposed_resets = find_proposals(connection, shop, seller)
    request = find_latest(connection, shop, seller)
    reset_event_id = None
    if request is not None and request.is_open(read_now(connection)):
        reset_event_id = request.event_id
    return _SellerReport(
        details=details,
        balances=balances,
        proposed_resets=proposed_resets,
        reset_event_id=reset_event_id,
        undecided_resets=find_undecided(connection, shop, seller),
        owed_minor=find_owed(connection, shop, seller),
        freeze=next(iter(find_frozen_sellers(connection, shop, seller)), None),
        verification=find_verification(connection, shop, seller),
        verdict=find_verdict(connection, shop, seller),
        clawbacks=find_clawbacks(connection, shop, seller, standing_only=True, limit=_CLAWBACKS_SHOWN),
        schedules=list_schedules(connection, shop, seller),
    )


def _seller_as_json(report: _SellerReport) -> dict[str, object]:
    document: dict[str, object] = asdict(report.details)
    document["balances"] = {
        balance.currency: {part: getattr(balance, part) for part in _PARTS} for balance in report.balances
    }
    document["password_resets_proposed"] = report.proposed_resets
    if report.reset_event_id is not None:
        document["password_reset_requested"] = report.reset_event_id
    if report.undecided_resets:
        document["password_resets_undecided"] = report.undecided_resets
    document["owed"] = report.owed_minor
    document["frozen"] = report.freeze
    document["verification"] = report.verification
    document["verdict"] = report.verdict
    document["claims"] = report.clawbacks
    if report.schedules:
        document["schedules"] = [_schedule_as_json(schedule) for schedule in report.schedules]
    return document


def _schedule_as_json(schedule: Schedule) -> dict[str, object]:
    names = ("schedule_id", "destination_id", "currency", "set_at", "ended_at", "end_reason")
    return {name: getattr(schedule, name) for name in names} | asdict(schedule.recurrence)


def _print_seller(report: _SellerReport) -> None:
    details = report.details
    shop = details.shop
    seller = details.seller
    state = "locked" if details.locked else "not locked"
    if details.locked:
        ends = details.locked_until
        state += f" until {ends:%Y-%m-%d %H:%M:%S} UTC" if ends else " until an operator lifts it"
    if details.erased_at is not None:
        print_line(f"seller {seller} of {shop} was erased at {details.erased_at:%Y-%m-%d %H:%M:%S} UTC")
    elif details.enrolled_at is None:
        print_line(f"seller {seller} of {shop} has not enrolled and cannot withdraw yet")
    else:
        print_line(f"seller {seller} of {shop}: {state}; {details.failed_attempts} wrong passwords in a row")
    if report.freeze:
        print_line(f"frozen since {report.freeze.frozen_at:%Y-%m-%d %H:%M:%S} UTC: {report.freeze.reason}")
    if details.passkey_set_at is not None:
        print_line(f"passkey registered at {details.passkey_set_at:%Y-%m-%d %H:%M:%S} UTC")
    _print_verification(report)
    _print_resets(report)
    if report.balances:
        _print_balances(report.balances)
    print_table(
        ("destination", "account", "added (UTC)"),
        [
            (destination.destination_id, describe_account(destination), destination.added_at)
            for destination in details.destinations
        ],
    )
    for currency, owed in report.owed_minor.items():
        print_line(f"owes {money(owed, currency)}: later releases pay it first")
    if report.clawbacks:
        print_clawbacks(report.clawbacks)
    _print_schedules(report.schedules)


def _print_schedules(schedules: list[Schedule]) -> None:
    for schedule in schedules:
        state = f"ended ({schedule.end_reason})" if schedule.end_reason else "active"
        terms = f"{schedule.currency} to {schedule.destination_id}, {schedule.recurrence}"
        print_line(f"schedule {schedule.schedule_id}: {terms}; {state}")


def _print_resets(report: _SellerReport) -> None:
    details = report.details
    if details.password_reset_until:
        print_line(f"may enrol a new password until {details.password_reset_until:%Y-%m-%d %H:%M:%S} UTC")
    if details.password_reset_lapsed:
        print_line("a password reset was not used in time; no password works until a new one")
    if report.reset_event_id is not None:
        print_line(f"requests a password reset, with event {report.reset_event_id}")
    for request in report.undecided_resets:
        if request.event_id != report.reset_event_id:
            refusal = ", refused" if request.is_refused else ""
            print_line(
                f"undecided request for a password reset: event {request.event_id},"
                f" {request.at:%Y-%m-%d %H:%M:%S} UTC{refusal}"
            )
    for proposal in report.proposed_resets:
        print_line(f"{proposal.proposed_by} proposed a password reset, for event {proposal.event_id}")


def _print_verification(report: _SellerReport) -> None:
    if report.verification or report.verdict:
        print_line(describe_verdict(report.verdict) + ("" if report.verification else "; not required"))


def _print_balances(balances: list[SellerBalance]) -> None:
    print_table(
        ("seller", *(f"{part.replace('_', ' ')}#" for part in _PARTS)),
        [
            (balance.seller_id, *(money(getattr(balance, part), balance.currency) for part in _PARTS))
            for balance in balances
        ],
    )


@subcommand("seller names")
@example("acme s-1")
def compare_names(shop: ShopArgument, seller: SellerArgument, *, json: JsonOption = False) -> None:
    """
    Show a seller's verified name beside the holders of the accounts that need review.

    It needs the role finance, and no encryption key. Each look is logged, without the names.
    """
    with submitting(command := CompareNames(shop=shop, seller=seller)) as me:
        names = me.disclose(command)
    if json:
        print_json(names)
        return
    print_line(
        f"verified name: {names['verified_name'] or 'none; operators verified the seller without one'}"
    )
    for account in names["accounts"]:
        print_line(f"holder of {account['destination_id']} ({account['account']}): {account['holder_name']}")


@subcommand("seller export")
@example("acme s-1")
def export_seller(
    shop: ShopArgument,
    seller: SellerArgument,
    *,
    internal: Annotated[
        bool,
        typer.Option(
            "--internal",
            help="Add silent freezes, and operators' names, reasons and actions. Not for the seller.",
        ),
    ] = False,
    _json: Annotated[bool, typer.Option("--json", help="The output is always JSON.")] = False,
) -> None:
    """
    Write what Holdfast stores about a seller as JSON, with full accounts.

    It needs the encryption key, or your own approved `seller request-export`.
    """
    decrypted: dict[str, Any] = {}
    if is_set("encryption_key"):
        environment = Environment(Resource.DATABASE | Resource.VAULT)
    else:
        with submitting(command := DecryptExport(shop=shop, seller=seller, internal=internal)) as me:
            decrypted = me.disclose(command)
        environment = Environment(Resource.DATABASE)
    vault = environment.vault if environment.has_vault else None
    output = Printed()
    with environment.reading() as connection:
        require_seller(connection, shop, seller)
        lift_time_outs(connection)
        head = {"shop": shop, "seller": seller, "exported_at": read_now(connection)}
        balances = map(asdict, read_seller_balances(connection, shop, {seller}))
        read = partial(read_section, connection, vault, shop, seller, internal=internal)
        sections = {name: decrypted[name] if name in decrypted else read(name) for name in SECTIONS}
        for part in json_chunks(head, {"balances": balances} | sections):
            output.write(part)


@subcommand("seller destination list")
@example("acme --since 2027-01-15")
def list_added_accounts(
    shop: ShopArgument,
    since: Annotated[
        datetime,
        typer.Option(
            "--since", help="From this time on (RFC 3339 or a date).", parser=parse_instant, metavar="TIME"
        ),
    ],
    *,
    json: JsonOption = False,
) -> None:
    """List the accounts that a shop's sellers have added since a time, even removed ones, oldest first."""
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        lift_time_outs(connection)
        rows = find_added_since(connection, shop, since)
    if json:
        print_json([row._asdict() for row in rows])
    elif not rows:
        print_line(f"no seller of {shop} has added an account since {utc(since)}")
    else:
        columns = ("seller", "destination", "account", "added (UTC)", "removed (UTC)", "enrolled (UTC)")
        print_table((*columns, "frozen"), rows)


@subcommand("seller frozen")
@example("--shop acme")
def list_frozen(shop: OptionalShopOption = None, *, json: JsonOption = False) -> None:
    """List frozen sellers, with the time and reason of each freeze."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = find_frozen_sellers(connection, shop)
    if json:
        print_json(rows)
    elif not rows:
        print_line("no seller is frozen")
    else:
        print_table(
            ("shop", "seller", "since (UTC)", "reason", "silent"),
            [(row.shop, row.seller, row.frozen_at, row.reason, row.silent) for row in rows],
        )
