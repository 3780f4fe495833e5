"""A shop whose buyers have links to their page, and an order for each thing that the page can say."""

import httpx
from pydantic import HttpUrl
from sqlalchemy import text

from holdfast.gateway.buyer_links import BuyerLinkQuery, make_link
from holdfast.gateway.profile_store import read_order_details
from holdfast.office.payouts.pause_commands import PausePayouts
from infra.crypto.bearer_keys import generate_bearer_key
from ledger.ids import new_id
from schemas.questions import OrderStatusRequested
from tests.workflow_support.banks import REJECTED
from tests.workflow_support.buyer_page import PROBLEM_URL, Part, find_disagreements
from tests.workflow_support.cached_plans import begin_without_triggers
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import (
    dispute_opened,
    fresh,
    order_cancelled,
    order_data,
    refund_requested,
)
from tests.workflow_support.shops import HandlerShop
from workers.query.service.answers import Asked, answer
from workers.query.service.snapshots import Snapshots

COMPLAINT = "It came broken."


class BuyerMarket:
    """The harness must have a `Bank`. The period starts at funding, and the shop's fee is 7%."""

    def __init__(self, harness, url, *, is_card=False):
        self.harness = harness
        self.url = url
        harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
        self.shop = (CardShop if is_card else HandlerShop)(harness, currency="EUR", fee_bps=700)
        self.set_terms("page_name = 'Acme Market', period_starts = 'funding'")
        self.key = self.add_key()

    def set_terms(self, assignments):
        self.harness.execute(f"UPDATE shops SET {assignments} WHERE shop_id = :shop", shop=self.shop.id)

    def add_key(self, key=None, scope="orders"):
        key = key or generate_bearer_key(self.shop.id)
        self.harness.execute(
            """
            INSERT INTO sender_keys (key_id, sender_kind, sender_id, scheme, public_key, scopes)
            VALUES (:id, 'shop', :shop, 'v1a', :key, ARRAY[:scope])
            """,
            id=new_id(),
            shop=self.shop.id,
            key=key.public,
            scope=scope,
        )
        return key

    def link(self, order, key=None, **changes):
        query = BuyerLinkQuery(order_id=order["order_id"], **{"problem_url": PROBLEM_URL} | changes)
        return make_link(key or self.key, query, HttpUrl(self.url)).url

    def get(self, order, key=None, **changes):
        return httpx.get(self.link(order, key, **changes), trust_env=False, verify=False, timeout=60)  # noqa: S501 - plain HTTP, so loading certificates only costs time

    def page(self, order):
        """Return the page, after checking that it agrees with the API."""
        page = Part.of(self.get(order))
        assert find_disagreements(page, self._ask_the_api(order["order_id"])) == []
        return page

    def _ask_the_api(self, order_id):
        asked = Asked(self.shop.id, "q", OrderStatusRequested(request_id="q", order_id=order_id))
        with Snapshots(self.harness.engine, self.harness.engine, max_age_seconds=30).open() as snapshot:
            [answered] = answer(snapshot, [asked])
            details = read_order_details(snapshot.connection, self.shop.id, order_id)
        options = {"mode": "json", "exclude_none": True}
        return answered.data.model_dump(**options) | details.model_dump(**options)

    def order(self, **changes):
        """Book an order of 60.00 from `ada` and 40.00 from `ben`."""
        return self.shop.order(**{"splits": {"ada": 6_000, "ben": 4_000}} | changes)

    def pay(self, order, amount=None):
        self.shop.entry(amount or order["amount"], order["bank_reference"])
        return order

    def refund(self, order, **parts):
        self.harness.send_buyer_requests(refund_requested(self.shop.id, order, parts))
        return order

    def dispute(self, order, *sellers):
        opened = dispute_opened(
            self.shop.id, order, dispute_id=fresh("x"), reason=COMPLAINT, seller_ids=sellers
        )
        self.harness.send_buyer_requests(opened)
        return order


def unbooked_order():
    return order_data(currency="EUR")


def unpaid(market):
    market.set_terms("unpaid_days = 14")
    return market.order()


def partly_paid(market):
    return market.pay(market.refund(market.order(), ben=2_000), 5_000)


def no_account(market):
    return market.order(currency="CHF")


def checking(market):
    return market.pay(market.order(), 12_000)


def expired(market):
    order = unpaid(market)
    with begin_without_triggers(market.harness.engine) as connection:
        backdating = "UPDATE payments SET received_at = received_at - interval '16 days' WHERE order_id = :id"
        connection.execute(text(backdating), {"id": order["order_id"]})
    return order


def held(market):
    return market.pay(market.order())


def awaiting_delivery(market):
    market.set_terms("period_starts = 'delivery'")
    return held(market)


def awaiting_delivery_or_date(market):
    market.set_terms("release_undelivered = true")
    return awaiting_delivery(market)


def held_since_the_order(market):
    market.set_terms("period_starts = 'payment'")
    return held(market)


def due(market):
    order = held_since_the_order(market)
    market.harness.pass_protection(market.shop.id, order["order_id"])
    return order


def disputed(market):
    return market.dispute(held(market), "ada")


def released(market):
    order = held_since_the_order(market)
    market.shop.release(order)
    return order


def refunded(market):
    return market.refund(held(market), ada=6_000, ben=4_000)


def refund_pending(market):
    market.shop.command(PausePayouts(shop=market.shop.id, why="a secret suspicion"))
    return market.refund(held(market), ben=4_000)


def refund_failed(market):
    market.harness.bank.answer = REJECTED
    return market.refund(held(market), ben=4_000)


def refund_netted(market):
    return market.pay(market.refund(market.order(), ben=2_000), 8_000)


def refund_partly_netted(market):
    return market.pay(market.refund(market.order(), ben=2_000), 9_000)


def refunded_unpaid(market):
    return market.refund(market.order(), ada=6_000, ben=4_000)


def cancelled(market):
    order = market.order()
    market.harness.send_buyer_requests(order_cancelled(market.shop.id, order))
    return order


def card_held(market):
    return market.order()


def card_refund_pending(market):
    return market.refund(market.order(), ben=4_000)


def card_refunded(market):
    order = card_refund_pending(market)
    market.shop.settle(line("payment", order), line("refund", order, -4_000))
    return order


def card_reversed(market):
    order = market.order()
    market.shop.settle(line("payment", order))
    market.shop.settle(
        line("payment", market.order(splits={"cy": 20_000})), line("chargeback", order, -10_000)
    )
    return order


# The stage, the shares' protection, the refund's progress, and whether a problem can be reported.
SITUATIONS = {
    unpaid: ("unpaid", "from_payment from_payment", None, True),
    partly_paid: ("unpaid", "from_payment from_payment", "deducted", True),
    no_account: ("no_account", "from_payment from_payment", None, True),
    checking: ("checking", "from_payment from_payment", None, True),
    expired: ("expired", "", None, False),
    held: ("held", "until until", None, True),
    awaiting_delivery: ("held", "from_delivery from_delivery", None, True),
    awaiting_delivery_or_date: ("held", "from_delivery_or_date from_delivery_or_date", None, True),
    due: ("held", "ended ended", None, False),
    disputed: ("frozen", "frozen until", None, True),
    released: ("released", "released released", None, False),
    refunded: ("refunded", "returned returned", "paid", False),
    refund_pending: ("held", "until returned", "pending", True),
    refund_failed: ("held", "until returned", "failed", True),
    refund_netted: ("held", "until until", "netted", True),
    refund_partly_netted: ("held", "until until", "partly_netted", True),
    refunded_unpaid: ("refunded_unpaid", "returned returned", "deducted", False),
    cancelled: ("cancelled", "", None, False),
    card_held: ("held", "until until", None, True),
    card_refund_pending: ("held", "until returned", "with_provider", True),
    card_refunded: ("held", "until returned", "paid_by_provider", True),
    card_reversed: ("reversed", "returned returned", None, False),
}


def arrange(harness, url, situation):
    """Return a new market, and its order in that situation."""
    market = BuyerMarket(harness, url, is_card=situation.__name__.startswith("card_"))
    return market, situation(market)
