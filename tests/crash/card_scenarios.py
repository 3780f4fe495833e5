"""Crash scenarios for card orders whose fee, loss or shortage someone must bear."""

from schemas.currencies import CURRENCY_DIGITS, WITHDRAWN_CURRENCIES
from tests.crash.crash_sites import Begin, Site
from tests.workflow_support.books import balance
from tests.workflow_support.cards import line, notice_reported, parts_of
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import fresh, order_data

# The platform balance is by currency, so each cart starts with an empty one.
_CURRENCIES = iter(
    sorted({code for code, digits in CURRENCY_DIGITS.items() if digits == 2} - WITHDRAWN_CURRENCIES - {"CNY"})
)


class Cart:
    """A card order of 60.00 from seller A and 40.00 from seller B, at a commission of 2.5 %."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.a = fresh("a")
        self.b = fresh("b")
        self.provider = fresh("psp")
        self.currency = next(_CURRENCIES)
        card = {"provider": self.provider, "provider_reference": fresh("pi"), "currency": self.currency}
        self.order = order_data(splits={self.a: 6_000, self.b: 4_000}) | card
        self.id = self.order["order_id"]
        site.run("provider", "add", self.provider, "--shop", site.shop.id, "--format", "generic")

    def place(self) -> None:
        self.site.shop.send_event("order.paid", self.order)
        self.site.shop.wait_for_event("order.held", order_id=self.id)

    def notify(self, state: str, amount: int, **changes: object) -> None:
        """Pass on a webhook about the cart's one case, and wait for the answer."""
        shop = self.site.shop
        data = notice_reported(shop.id, self.order, "dp_1", state, amount, **changes).envelope.data
        shop.wait_for_event("notice.accepted", event_id=shop.send_event("notice.reported", data))

    def settle(self, kind: str, gross: int, *, fee: int = 0) -> None:
        """Report one line, pay it at the bank, and wait until it is booked."""
        site = self.site
        settlement_id = fresh("po")
        reported = line(kind, self.order, gross, fee)
        [part] = parts_of(self.provider, settlement_id, [reported], currency=self.currency)
        site.send_bank_event("provider.settled", part)
        entry = self.order | {"amount": abs(reported["net"]), "bank_reference": settlement_id}
        if gross > 0:
            site.credits(entry)
        else:
            site.send_bank_events("bank.debited", entry, reason="recalled")
        booked = "SELECT count(*) FROM settlement_lines WHERE line_id = :id AND bookings > 0"
        wait_until(lambda: site.value(booked, id=reported["line_id"]), what="it is booked", log=site.read_log)

    def wait_for_balances(self, account: str, expected: list[int]) -> None:
        """Wait until A and B have these amounts on an account, and still have them when all is done."""

        def is_reached() -> bool:
            of = (self.site.engine, self.site.shop.id)
            balances = [balance(*of, seller, currency=self.currency) for seller in (self.a, self.b)]
            return [accounts.get(account, 0) for accounts in balances] == expected

        wait_until(is_reached, what=f"{account} is {expected}", log=self.site.read_log)
        self.site.wait_until_idle()
        assert is_reached()


def a_cart_pays_its_fee_and_one_seller_bears_a_loss(site: Site, begin: Begin) -> None:
    """Commission pays the provider's 1.00 and a credit of 0.50 for B; A alone bears the chargeback."""
    shop = site.shop
    cart = Cart(site)
    site.run("shop", "update", shop.id, "--credit-limit", f"10.00 {cart.currency}")
    begin()
    cart.place()
    cart.settle("payment", 10_000, fee=100)
    for seller in (cart.a, cart.b):
        shop.wait_for_event("hold.released", order_id=cart.id, seller_id=seller)
    credit = {"credit_id": fresh("c"), "seller_id": cart.b, "amount": 50, "currency": cart.currency}
    shop.send_event("credit.requested", credit | {"reason": "goodwill"})
    shop.wait_for_event("credit.accepted", credit_id=credit["credit_id"])
    shares = [{"seller_id": cart.a, "amount": 6_000}]
    shop.send_event("loss.assigned", {"loss_id": "dp-1", "order_id": cart.id, "shares": shares})
    shop.wait_for_event("loss.accepted", order_id=cart.id)
    cart.settle("chargeback", -6_000)
    cart.wait_for_balances("available", [0, 3_950])


def notices_freeze_one_seller_until_the_chargeback(site: Site, begin: Begin) -> None:
    """A's dispute of 20.00 is reported before the order, and is lost before its line comes."""
    shop = site.shop
    cart = Cart(site)
    begin()
    cart.notify("dispute open", 2_000, shares={cart.a: 2_000})
    cart.place()
    shop.wait_for_event("hold.frozen", order_id=cart.id, seller_id=cart.a)
    cart.settle("payment", 10_000)
    cart.notify("dispute lost", 2_000, minute=1)
    shop.wait_for_event("hold.released", order_id=cart.id, seller_id=cart.b)
    cart.settle("chargeback", -2_000)
    shop.wait_for_event("hold.released", order_id=cart.id, seller_id=cart.a, amount=3_900)
    cart.wait_for_balances("available", [3_900, 3_900])
    assert shop.count_distinct_received("hold.frozen", order_id=cart.id) == 1


def a_refund_completes_a_short_capture(site: Site, begin: Begin) -> None:
    """B is out of stock: 40.00 of the capture is reversed, and the shop then declares it for B."""
    shop = site.shop
    cart = Cart(site)
    begin()
    cart.place()
    cart.settle("payment", 10_000)
    cart.settle("capture_reversal", -4_000)
    refunds = [{"seller_id": cart.b, "amount": 4_000}]
    shop.send_event("refund.requested", {"refund_id": fresh("r"), "order_id": cart.id, "refunds": refunds})
    funded = "SELECT funded_at FROM payments WHERE order_id = :id"
    wait_until(lambda: site.value(funded, id=cart.id), what="the order is funded", log=site.read_log)
    cart.wait_for_balances("held", [6_000, 0])
