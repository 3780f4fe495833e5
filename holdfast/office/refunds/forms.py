"""The figures and pages of the forms that decide refunds and disputes."""

from collections.abc import Iterator

from sqlalchemy import Connection

from accounting.actions.form import Figures, Values
from holdfast.console.formats import money, url
from holdfast.office.refunds import form_store
from holdfast.office.refunds.decision_store import find_order_refunds
from ledger.ids import OrderId, ShopId
from workers.escrow.disputes.refunds import refund_key_of
from workers.payout.refunds import correction_store


def read_dispute(connection: Connection, values: Values) -> Figures:
    shop = ShopId(values.get("shop", ""))
    holds = form_store.find_disputed_holds(connection, shop, values.get("dispute", ""))
    if not holds:
        return Figures(is_complete=True)
    first = holds[0]
    facts = [("Order", first.order_id)]
    sellers = []
    if first.case_id:
        facts.append(
            ("Card case", f"{first.case_id}. The provider's report deducts it, so this refunds nothing.")
        )
    else:
        facts.append(("Complaint", first.complaint))
        facts += _earlier_refunds(connection, shop, OrderId(first.order_id))
        for hold in holds:
            held = money(hold.held_minor, hold.currency)
            sellers.append((hold.seller_id, f"{hold.seller_id}, who holds {held}"))
    return Figures(facts, is_complete=True, currency=first.currency, choices={"parts": sellers})


def read_refundable_order(connection: Connection, values: Values) -> Figures:
    shop = ShopId(values.get("shop", ""))
    order_id = OrderId(values.get("order", ""))
    shares = form_store.find_refundable_shares(connection, shop, order_id)
    sellers = []
    for share in shares:
        amount = money(share.amount_minor, share.currency)
        has = f"whose {amount} is released" if share.is_released else f"who holds {amount}"
        sellers.append((share.seller_id, f"{share.seller_id}, {has}"))
    return Figures(
        [*_earlier_refunds(connection, shop, order_id)],
        is_complete=True,
        currency=shares[0].currency if shares else "",
        choices={"parts": sellers},
    )


def read_correctable_refund(connection: Connection, values: Values) -> Figures:
    origin = "dispute" if values.get("dispute") else "refund"
    key = refund_key_of(ShopId(values.get("shop", "")), origin, values.get(origin, ""))
    if correction_store.find_payment_id(connection, key) is None:
        return Figures()
    refund = correction_store.read_refund(connection, key)
    sellers = [
        (part.seller_id, f"{part.seller_id}, instead of {money(part.standing_minor, refund.currency)}")
        for part in refund.parts
    ]
    return Figures(currency=refund.currency, choices={"parts": sellers})


def _earlier_refunds(connection: Connection, shop: ShopId, order_id: OrderId) -> Iterator[tuple[str, str]]:
    refunds = find_order_refunds(connection, shop, order_id)
    if refunds is None:
        return
    listed = [f"{name}: {money(minor, refunds.currency)}" for name, minor in refunds.listed_minor.items()]
    yield "Earlier refunds", ", ".join(listed) or "None"
    if refunds.is_card:
        yield "Paid by card", "The shop makes the refund at the provider. Do not make it there yourself."


def disputes_page(values: Values) -> str:
    return url("/disputes", shop=values.get("shop"))
