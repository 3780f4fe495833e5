"""The records that a form's values name: their current figures, and the page that shows them."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from sqlalchemy import Connection

from accounting.journal.platform_balance import find_platform_balance
from holdfast.console.changes import Pairs, as_pairs
from holdfast.console.formats import link_to, money, url
from holdfast.console.forms import figure_store as form_figures
from holdfast.console.forms.fields import Values
from holdfast.office.bank.files.bank_list_commands import find_list_period
from holdfast.office.payouts.terms_changes import label_terms
from holdfast.office.refunds.decision_store import find_order_refunds
from holdfast.office.sellers.figures import read_seller_figures
from holdfast.office.shops.actions import SHOP_TERMS_CHANGED
from holdfast.office.shops.balances import read_shop_balances
from holdfast.office.suspense.lists import SuspenseFilter, sum_suspense
from ledger.accounts import NO_SELLER
from ledger.ids import OrderId, SellerId, ShopId
from workers.payout.identity.destinations.store import list_destinations
from workers.payout.transfers.decisions import TransferSource
from workers.payout.withdrawals.limit_store import LimitKey, find_limits
from workers.payout.withdrawals.terms_store import find_terms
from workers.query.receipts.settlements import find_open_lines, find_settlements
from workers.query.records.status import find_withdrawal_statuses

# Each entry takes a query.
_MAX_ENTRIES: Final = 20


@dataclass(slots=True)
class Subject:
    """What the database holds about the records that a form names."""

    facts: Pairs = field(default_factory=list)
    # The currency of the form's amounts, if a record determines it.
    currency: str = ""
    # The sellers who can refund or bear a loss, each with a label.
    sellers: Pairs = field(default_factory=list)
    # The accounts that a shop can be paid to, each with a label.
    destinations: Pairs = field(default_factory=list)


def read_subject(connection: Connection, command: str, values: Values) -> Subject:
    """Look up every record that the values name. An unknown one is left for the command to refuse."""
    subject = Subject()
    shop = ShopId(values.get("shop", ""))
    subject.facts += _entries(connection, values)
    subject.facts += _amounts(connection, shop, values)
    if command == "dispute resolve":
        subject = _dispute(connection, shop, values.get("dispute", ""))
    elif command == "refund request":
        subject = _refundable_order(connection, shop, OrderId(values.get("order", "")))
    else:
        subject.facts += _refund(connection, shop, values)
    if command == "loss assign":
        for split in form_figures.find_splits(connection, shop, values.get("order", "")):
            subject.currency = split.currency
            price = money(split.amount_minor, split.currency)
            subject.sellers.append((split.seller_id, f"{split.seller_id}, whose part is {price}"))
    if command == "bank account assign":
        bank = values.get("bank", "")
        account = values.get("account", "")
        subject.currency = form_figures.find_account_currency(connection, bank, account) or ""
    if command == "shop update" and (terms := form_figures.find_terms(connection, shop)):
        subject.facts.append(
            (
                "Terms now",
                " · ".join(": ".join(pair) for pair in as_pairs(SHOP_TERMS_CHANGED.format_values(terms))),
            )
        )
    if command.endswith(" limits") and shop:
        subject.facts += _limits(connection, command, shop, SellerId(values.get("seller", "")))
    if command == "seller limits" and shop:
        subject.facts += _terms(connection, shop, SellerId(values.get("seller", "")))
    if command == "shop payout propose":
        subject.facts += _payable(connection, shop)
        subject.destinations = [
            (account.destination_id, f"{account.destination_id}: {account.destination}")
            for account in list_destinations(connection, shop, NO_SELLER)
        ]
    subject.facts += _settlement(connection, values)
    subject.facts += _list_period(connection, command)
    return subject


def _dispute(connection: Connection, shop: ShopId, dispute_id: str) -> Subject:
    holds = form_figures.find_disputed_holds(connection, shop, dispute_id)
    if not holds:
        return Subject()
    first = holds[0]
    subject = Subject([("Order", first.order_id)], first.currency)
    if first.case_id:
        subject.facts.append(
            ("Card case", f"{first.case_id}. The provider's report deducts it, so this refunds nothing.")
        )
        return subject
    subject.facts.append(("Complaint", first.complaint))
    subject.facts += _earlier_refunds(connection, shop, OrderId(first.order_id))
    for hold in holds:
        held = money(hold.held_minor, hold.currency)
        subject.sellers.append((hold.seller_id, f"{hold.seller_id}, who holds {held}"))
    return subject


def _refundable_order(connection: Connection, shop: ShopId, order_id: OrderId) -> Subject:
    subject = Subject([*_earlier_refunds(connection, shop, order_id)])
    for share in form_figures.find_refundable_shares(connection, shop, order_id):
        subject.currency = share.currency
        amount = money(share.amount_minor, share.currency)
        has = f"whose {amount} is released" if share.is_released else f"who holds {amount}"
        subject.sellers.append((share.seller_id, f"{share.seller_id}, {has}"))
    return subject


def _earlier_refunds(connection: Connection, shop: ShopId, order_id: OrderId) -> Iterator[tuple[str, str]]:
    refunds = find_order_refunds(connection, shop, order_id)
    if refunds is None:
        return
    listed = [f"{name}: {money(minor, refunds.currency)}" for name, minor in refunds.listed_minor.items()]
    yield "Earlier refunds", ", ".join(listed) or "None"
    if refunds.is_card:
        yield "Paid by card", "The shop makes the refund at the provider. Do not make it there yourself."


def _list_period(connection: Connection, command: str) -> Pairs:
    period = find_list_period(connection) if command == "bank files confirm" else None
    return [("Period", f"All files received {period}")] if period else []


def _items(text: str) -> list[str]:
    return [*dict.fromkeys(filter(None, map(str.strip, text.splitlines())))]


def _entries(connection: Connection, values: Values) -> Iterator[tuple[str, str]]:
    lines = _items(values.get("entry") or values.get("lines", "")) if values.get("bank") else []
    for line in lines[:_MAX_ENTRIES]:
        for total in sum_suspense(connection, SuspenseFilter(None, values["bank"], None, line)):
            amount = money(total.amount_minor, total.currency) + (" (debit)" if total.kind == "debit" else "")
            yield "In suspense", f"{amount} of {line}" if lines[1:] else amount


def _amounts(connection: Connection, shop: ShopId, values: Values) -> Iterator[tuple[str, str]]:
    if orders := form_figures.sum_orders(connection, shop, _items(values.get("order", ""))):
        yield (
            "Ordered",
            ", ".join(money(ordered_minor, currency) for currency, ordered_minor in orders.items()),
        )
    if seller := values.get("seller"):
        for figures in read_seller_figures(connection, shop, SellerId(seller)):
            yield "Withdrawable", money(figures.withdrawable, figures.currency)
            if figures.held_back:
                yield "Held back", money(figures.held_back, figures.currency)
            if figures.owed:
                yield "Debt", money(figures.owed, figures.currency)
    if withdrawal := values.get("withdrawal"):
        for status in find_withdrawal_statuses(connection, [(shop, withdrawal)]).values():
            yield "Amount", f"{money(status.amount_minor, status.currency)} to {status.seller_id}"


def _refund(connection: Connection, shop: ShopId, values: Values) -> Iterator[tuple[str, str]]:
    if refund_id := values.get("refund") or values.get("dispute"):
        origin = "dispute" if values.get("dispute") else "refund"
        if refund := form_figures.find_refund(connection, shop, origin, refund_id):
            yield "Amount", f"{money(refund.open_minor, refund.currency)} for order {refund.order_id}"


def _limits(connection: Connection, command: str, shop: ShopId, seller: SellerId) -> Pairs:
    scope = "shop" if command == "shop limits" else "seller" if seller else "sellers"
    facts = []
    for currency, current in find_limits(connection, LimitKey(shop, scope, seller)).items():
        limits = {
            "per withdrawal": money(current.per_withdrawal_minor, currency),
            "per day": money(current.per_day_minor, currency),
            f"{currency} withdrawals per hour": ""
            if current.per_hour_count is None
            else current.per_hour_count,
        }
        facts += [("Limit now", f"{limit} {unit}") for unit, limit in limits.items() if limit != ""]
    return facts or [("Limit now", "None of their own" if seller else "None")]


def _terms(connection: Connection, shop: ShopId, seller: SellerId) -> Iterator[tuple[str, str]]:
    for label, text in label_terms(find_terms(connection, shop)):
        yield f"{label} for each seller", text
    if seller:
        for label, text in label_terms(find_terms(connection, shop, seller)):
            yield f"{label} for this seller", text


def _payable(connection: Connection, shop: ShopId) -> Iterator[tuple[str, str]]:
    for currency in read_shop_balances(connection, shop):
        balance = find_platform_balance(connection, shop, currency)
        yield "Payable fees", money(balance.payable_minor(TransferSource.FEES), currency)
        if recovered_minor := balance.payable_minor(TransferSource.RECOVERED):
            yield "Payable clawbacks", money(recovered_minor, currency)


def _settlement(connection: Connection, values: Values) -> Iterator[tuple[str, str]]:
    if not values.get("settlement"):
        return
    only = (values.get("name", ""), values["settlement"])
    for settlement in find_settlements(connection, None, limit=1, only=only):
        yield "Net amount", money(settlement.net, settlement.currency)
    if line := values.get("line"):
        for open_line in find_open_lines(connection, None, limit=1, only=only, line_id=line):
            yield (
                "Line's amount",
                f"{money(open_line.gross, open_line.currency)} ({open_line.kind.replace('_', ' ')})",
            )


def page_about(command: str, values: Values) -> str:
    """Link to the page on which a command's effect shows."""
    shop = values.get("shop")
    group = command.partition(" ")[0]
    orders = _items(values.get("order", ""))
    if (group == "order" or command == "refund request") and len(orders) == 1:
        return link_to("order", shop, orders[0])
    pages = (
        ("id", url("/quarantine/message", id=values.get("id"))),
        ("settlement", url("/settlement", provider=values.get("name"), id=values.get("settlement"))),
        ("file", link_to("file", None, values.get("file", ""))),
        ("entry", "/suspense"),
        ("withdrawal", link_to("withdrawal", shop, values.get("withdrawal", ""))),
        ("seller", link_to("seller", shop, values.get("seller", ""))),
    )
    by_group = {
        "suspense": "/suspense",
        "payouts": "/bank",
        "releases": "/shops",
        "bank": "/bank",
        "provider": "/bank",
        "refund": url("/refunds", shop=shop),
        "dispute": url("/disputes", shop=shop),
    }
    record_page = next((page for name, page in pages if values.get(name)), None)
    return record_page or by_group.get(group) or (url("/shop", id=shop) if shop else "/")
