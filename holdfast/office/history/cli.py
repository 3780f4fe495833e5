"""`holdfast trace`: the full history of an order, a payout, a statement entry or a bank transfer."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Annotated, Any, Final

import typer
from sqlalchemy import Connection

from accounting.actions.policy import Resource
from accounting.actions.result import command_line, moment
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed, unknown
from holdfast.cli.command_line import example
from holdfast.cli.declarations import subcommand
from holdfast.cli.options import JsonOption, OptionalShopOption, OrderOption, WithdrawalOption, external_id
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment
from holdfast.office.history.bank_trail import BankTrail, locate_transfers, trace_entry, trace_transfer
from holdfast.office.history.notices import CardPayment, find_card_payments, trace_early_notices
from holdfast.office.history.order_history import trace_order
from holdfast.office.history.places import explain_place
from holdfast.office.history.timeline import History, explain_delay
from holdfast.office.history.withdrawal_history import trace_shop_payout, trace_withdrawal
from holdfast.office.payouts.whereabouts import Whereabouts
from ledger.cards.cases import NOTICE_EXPIRY_DAYS
from ledger.ids import OrderId, ShopId
from ledger.waiting import Why
from workers.payout.withdrawals.reviews.decisions import NEEDS_THE_KEY
from workers.query.records.order_details import OrderDetails, read_order_details
from workers.query.records.status import Delay, OrderStatus, WithdrawalStatus
from workers.shops.store import is_shop

# The command that helps with a reason for waiting.
_NEXT_STEPS: Final[Mapping[str, str]] = {
    Why.OTHER_AMOUNT: "see `holdfast suspense list`",
    Why.BANK_DEBIT: "see `holdfast suspense list`, or for a card order `holdfast loss list`",
    Why.PROVIDER_FEE: "see `holdfast provider lines` and `holdfast shop deposit`",
    Why.PROVIDER_DEDUCTION: "see `holdfast provider lines`, then `provider resolve` or `shop deposit`",
    Why.EXPOSURE: "see `holdfast shop exposure`",
    Why.SELLER_FROZEN: "see `holdfast seller show`",
    "over_limit": "`holdfast withdrawal approve` or `reject`",
    "name_mismatch": "`holdfast withdrawal approve` or `reject`",
    "account_refused": "`holdfast withdrawal approve` or `reject`",
    "payout_review": "`holdfast withdrawal approve` or `reject`",
    "not_verified": "see `holdfast seller show`",
    "under_review": "see `holdfast seller unfreeze`",
    "paused": "`holdfast payouts status`, `seller frozen`",
}
_NEXT_CARD_STEPS: Final[Mapping[str, str]] = {
    **_NEXT_STEPS,
    Why.OTHER_AMOUNT: "see `holdfast provider lines`",
}

BankEntryOption = Annotated[
    tuple[str, str] | None,
    typer.Option(
        "--bank-entry",
        metavar="BANK ENTRY",
        help="A bank's id and one of its statement entries.",
    ),
]

CaseOption = Annotated[
    str | None,
    typer.Option(
        "--case",
        help="A card case's id, or its payment's reference at the provider.",
    ),
]


@subcommand("trace")
@example("--shop acme --order o-1")
def trace(
    shop: OptionalShopOption = None,
    order: OrderOption = None,
    withdrawal: WithdrawalOption = None,
    payout: Annotated[
        str | None,
        typer.Option("--payout", help="The reference of a shop payout.", callback=external_id),
    ] = None,
    *,
    case: CaseOption = None,
    bank_line: BankEntryOption = None,
    transfer: Annotated[
        str | None,
        typer.Option("--transfer", metavar="END_TO_END_ID", help="The end-to-end id of a bank transfer."),
    ] = None,
    outbox: Annotated[
        bool, typer.Option("--outbox", help="Also show when each outgoing message was published.")
    ] = False,
    json: JsonOption = False,
) -> None:
    """
    Show the full history of an order, withdrawal or transfer, and what it waits for.

    Lists state changes, ledger entries and messages in time order.
    """
    if bank_line is not None or transfer is not None:
        if (bank_line and transfer) or shop or order or withdrawal or payout or case:
            raise BadUsage("give --bank-entry or --transfer alone")
        _trace_from_the_bank(bank_line, transfer or "", as_json=json)
        return
    if shop is None:
        raise BadUsage("give --shop with one of its ids, or --bank-entry or --transfer alone")
    given = {"order": order, "withdrawal": withdrawal, "payout": payout, "case": case}
    subjects = [(what, id_) for what, id_ in given.items() if id_ is not None]
    if len(subjects) != 1:
        raise BadUsage("give exactly one of --order, --withdrawal, --payout and --case")
    _trace_record(shop, *subjects[0], outbox=outbox, json=json)


def _trace_record(shop: ShopId, what: str, id_: str, *, outbox: bool, json: bool) -> None:
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_shop(connection, shop):
            raise unknown("shop", shop)
        if what == "case":
            payment = _find_card_payment(connection, shop, id_)
            if payment.order_id is None:
                _print_early_notices(shop, payment, trace_early_notices(connection, shop, payment), json=json)
                return
            what = "order"
            id_ = payment.order_id
        if what == "order":
            history = trace_order(connection, shop, OrderId(id_), outbox=outbox or json)
        else:
            read = trace_withdrawal if what == "withdrawal" else trace_shop_payout
            history = read(connection, shop, id_, outbox=outbox or json)
        details = read_order_details(connection, shop, id_) if what == "order" and history.status else None
    if history.is_empty:
        raise CommandFailed(f"shop {shop} has no {what} {id_}")
    if json:
        more = (
            {"net_fees": details.net_fees, "unapplied_payments": details.unapplied_payments}
            | ({"cases": details.cases} if details.cases else {})
            if details
            else {}
        )
        print_json({"shop": shop, what: id_, **_as_json(history), **more})
        return
    _print_text(f"{what} {id_} of shop {shop}", history, details)
    _print_status(f"{what} {id_}", history)


def _print_status(subject: str, history: History) -> None:
    if frozen := history.explain_frozen():
        print_line(frozen)
    if (status := history.status) is not None:
        next_steps = _NEXT_CARD_STEPS if history.is_card else _NEXT_STEPS
        reasons = (history.explain_wait(status.why), next_steps.get(status.why or ""))
        if delay := _delay(history):
            listing = "proposal list" if delay.cause == "refund_proposal" else "releases status"
            reasons = (explain_delay(delay), f"see `holdfast {listing}`")
        if status.why == "bank" and history.payout_whereabouts:
            reasons = (None, None)
        cause = history.deferred or ": ".join(filter(None, reasons))
        waits = "it also waits" if frozen else "it waits"
        print_line(f"{subject} is {status.state}" + (f"; {waits}: {cause}" if cause else ""))
    for whereabouts in history.payout_whereabouts:
        print_line(f"its transfer {explain_place(whereabouts)}")
    for refund in (*history.explain_proposals(), *history.explain_refunds()):
        print_line(refund)
    for delivery in history.explain_deliveries(moment):
        print_line(delivery)
    if isinstance(status, WithdrawalStatus) and status.warnings is not None:
        for warning in status.warnings:
            print_line(f"warning: {warning.message}")
        print_line(f"not checked here: {NEEDS_THE_KEY}")


def _find_card_payment(connection: Connection, shop: ShopId, id_: str) -> CardPayment:
    if not (id_.isascii() and id_.isprintable()):
        raise BadUsage("--case: an id has only printable ASCII characters")
    payments = find_card_payments(connection, shop, id_)
    if not payments:
        raise CommandFailed(f"shop {shop} has sent no notice with the case id or provider reference {id_}")
    if len(payments) > 1:
        listed = ", ".join(f"{payment.provider_reference} at {payment.provider}" for payment in payments)
        raise CommandFailed(f"{id_} concerns several payments: {listed}; give one's reference, or --order")
    return payments[0]


def _print_early_notices(shop: ShopId, payment: CardPayment, history: History, *, json: bool) -> None:
    if json:
        print_json({"shop": shop, **payment._asdict(), **_as_json(history)})
        return
    subject = f"payment {payment.provider_reference} at {payment.provider}"
    _print_text(f"notices of shop {shop} for {subject}", history, None)
    print_line(f"no order has {subject}; a notice expires if that lasts for {NOTICE_EXPIRY_DAYS} days")


def _delay(history: History) -> Delay | None:
    return history.status.delay if isinstance(history.status, OrderStatus) else None


def _as_json(history: History) -> dict[str, Any]:
    status = history.status
    delay = _delay(history)
    given = {
        "state": status and status.state,
        "why": status and status.why,
        "deferred": history.deferred,
        "delayed_by": delay and delay.cause,
        "delayed_until": delay and delay.until,
        "archived_before": history.archived_before,
    }
    lists = ("entries", "messages", "events", "published", "dead_letters", "actions")
    return {
        **{name: value for name, value in given.items() if value is not None},
        **history.states,
        **{name: getattr(history, name) for name in lists},
        "timeline": [asdict(entry) for entry in history.timeline()],
    }


def _print_text(title: str, history: History, details: OrderDetails | None) -> None:
    print_table(
        ("at (UTC)", "what", "detail"),
        [(happening.at, happening.what, happening.detail) for happening in history.timeline()],
        title=title,
    )
    print_table(
        ("booked at (UTC)", "kind", "seller", "debit", "credit", "amount#"),
        [
            (
                row["booked_at"],
                row["kind"],
                row["seller_id"],
                row["debit"],
                row["credit"],
                money(row["amount_minor"], row["currency"]),
            )
            for row in history.entries
        ],
        title="ledger entries",
    )
    for hold in history.states.get("holds", ()):
        if details and hold["fee_minor"]:
            fee = money(details.net_fees[hold["seller_id"]], hold["currency"])
            print_line(f"net commission from seller {hold['seller_id']}: {fee}")
    if history.archived_before is not None:
        print_line(f"some messages before {moment(history.archived_before)} UTC may be in archive files only")
    for row in history.states.get("debts", ()):
        print_line(
            f"seller {row['seller_id']} owes {money(row['owed_minor'], row['currency'])}:"
            " releases pay it first; `holdfast clawback list` says what for"
        )


def _trace_from_the_bank(bank_line: tuple[str, str] | None, transfer: str, *, as_json: bool) -> None:
    """Trace a statement entry or a transfer through the bank files to its order or withdrawal."""
    with Environment(Resource.DATABASE).reading() as connection:
        found = trace_entry(connection, *bank_line) if bank_line else trace_transfer(connection, transfer)
        whereabouts = locate_transfers(connection, found) if found else {}
    if found is None and bank_line:
        raise CommandFailed(f"bank {bank_line[0]} has reported no entry {bank_line[1]}")
    if found is None:
        raise CommandFailed(f"there is no bank transfer {transfer}")
    if as_json:
        print_json(asdict(found))
    else:
        _print_trail(found, whereabouts)


def _print_trail(found: BankTrail, whereabouts: Mapping[str, Sequence[Whereabouts]]) -> None:
    instruction = found.instruction
    if instruction is not None:
        kind = instruction["what"].replace("_", " ")
        amount = money(instruction["amount"], instruction["currency"])
        print_line(f"{kind} {instruction['end_to_end_id']} of {amount} is {instruction['state']}")
        for part in whereabouts.get(instruction["end_to_end_id"], ()):
            print_line(f"{money(part.amount_minor, part.currency)} {explain_place(part)}")
    print_table(
        ("", "bank", "entry", "account", "statement", "booked (UTC)", "amount#", "status"),
        [
            (
                line["what"],
                line["bank"],
                line["line"],
                line["account"],
                line["statement_id"],
                line["booked_at"],
                money(line["amount"], line["currency"]),
                line["booked_as"] or line["kind"],
            )
            for line in found.lines
        ],
    )
    for sent in found.returns:
        amount = money(sent["amount"], sent["currency"])
        print_line(f"return {sent['end_to_end_id']} of {amount} to the payer is {sent['state']}")
        for part in whereabouts.get(sent["end_to_end_id"], ()):
            print_line(f"it {explain_place(part)}")
    for file in found.files:
        print_line(f"{file['what']} file {file['file']}" + (f": {file['reason']}" if file["reason"] else ""))
    for subject in found.about:
        story = "withdrawal" if "withdrawal" in subject else "payout" if "payout" in subject else "order"
        print_line(f"see `{command_line('trace', shop=subject['shop'], **{story: subject[story]})}`")
    if not found.about:
        print_line(
            "it belongs to no order or withdrawal: see `holdfast suspense list`, and `holdfast statement`"
            " with --operating"
        )
