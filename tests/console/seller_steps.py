"""What sellers type, and the steps of a sale and a withdrawal, for tests in a browser."""

from contextlib import contextmanager

from playwright.sync_api import expect

from tests.workflow_support import canaries
from tests.workflow_support.outsider import order_data

# Typed with a combining accent, and later precomposed, as different keyboards do.
SECRET = canaries.plant("cafe\u0301 au lait 提现")
SECRET_COMPOSED = canaries.plant("caf\u00e9 au lait 提现")
WRONG = "incorrect horse"
IBAN = "DE89370400440532013000"
# Each reading of the clock is half a minute later, so the page sends once and then stops waiting.
IMPATIENT = "() => { let now = 0; performance.now = () => now += 30_000 }"


def sell(shop, seller, amount):
    order = order_data(splits={seller: amount}, currency="EUR")
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    return order


@contextmanager
def losing(phone, what):
    """Lose each "request" on its way, or each "answer"."""

    def lose(route):
        if what == "answer":
            route.fetch()
        route.abort()

    phone.tab.evaluate(IMPATIENT)
    phone.tab.route("**/api/requests", lose)
    yield
    phone.tab.unroute("**/api/requests")
    phone.tab.evaluate("delete performance.now")


def review(phone, typed):
    phone.field("withdraw.amount").fill(typed)
    phone.control("common.continue").click()
    phone.sees("withdraw.you_withdraw")


def confirm(phone, password):
    phone.field("password.label").fill(password)
    phone.control("withdraw.confirm").click()


def withdraw_and_be_paid(phone, typed, password):
    phone.follow("withdraw.title")
    review(phone, typed)
    confirm(phone, password)
    phone.sees("state.paid")
    phone.open("/", "balance.title")
    expect(phone.tab.locator(".hero .amount")).to_have_text("€0.00")
    expect(phone.tab.locator(".problem")).to_have_count(0)
