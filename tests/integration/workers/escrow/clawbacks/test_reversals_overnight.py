"""Safeguarding of a day whose reversals are booked the next morning. Commission is 10 %."""

from contextlib import closing
from datetime import timedelta

import pytest

from accounting.day_close.checks import check_day
from accounting.day_close.store import find_due_days
from holdfast.approvals.catalogue import all_commands
from infra.settings import DAY_SECONDS
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.days import today, yesterday
from tests.workflow_support.events import (
    bank_debited,
    dispute_opened,
    fresh,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness, database_engine
from workers.payment.statement_entries.handlers import receive_bank_events
from workers.payment.statement_entries.store import close_statements

_CURRENCIES = iter(
    "EUR USD GBP CHF SEK NOK DKK PLN CZK CAD AUD NZD SGD HKD CNY MXN BRL ZAR INR RON ILS THB".split()  # noqa: SIM905
)


class Shop(CardShop):
    """The only shop of a client account. It is yesterday until `morning` is called."""

    def __init__(self, harness, clock, **terms):
        currency = next(_CURRENCIES)
        self._clock = clock
        harness.execute(
            "INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, pays_out,"
            " opening_minor, opening_day) VALUES ('sim', :c, :c, :c, 'clients', false, true, 0, :day)",
            c=currency,
            day=today() - timedelta(days=2),
        )
        on_entries = {"booked_at": f"{yesterday()}T00:00:00Z", "account": currency}
        super().__init__(harness, currency=currency, fee_bps=1_000, on_entries=on_entries, **terms)
        self.enrol("s-1")

    def paid(self, amount=20_000, *, is_card=False, **changes):
        """Return a funded order, with the bank entry that pays it."""
        order = self.order(amount, **changes) if is_card else self.transfer_order(amount, **changes)
        if is_card:
            return order | {"entry": self.settle(line("payment", order))}
        return order | {"entry": self.entry(order["amount"], order["bank_reference"])}

    def transfer_order(self, amount, **changes):
        return self.order(amount, provider=None, provider_reference=None, **changes)

    def order_data(self, amount=10_000, **changes):
        return {
            name: value for name, value in super().order_data(amount, **changes).items() if value is not None
        }

    def sold(self, amount=20_000, **changes):
        self.release(order := self.paid(amount, **changes))
        return order

    def withdraws(self, amount):
        self.harness.book_withdrawals(self.platform.withdraws("s-1", amount, currency=self.currency))
        self.harness.run()

    def reverse(self, order, amount=None, *, day=None):
        amount = amount or order["amount"]
        if "provider" in order:
            self.settle(line("chargeback", order, -amount))
        else:
            self.entry(-amount, takes_back=order["entry"], booked_at=f"{day or yesterday()}T00:00:00Z")

    def morning(self):
        self._clock.run()

    def checked(self, day=None):
        with self.harness.engine.connect() as connection:
            return check_day(connection, self.currency, day or yesterday())[1]

    def figures(self):
        """Return yesterday's difference, and the components of its requirement that are not 0."""
        found = self.checked()
        return found.difference_minor, {name: minor for name, minor in found.requirement.by.items() if minor}


@pytest.fixture
def new_shop(clock, database_url):
    with database_engine(database_url) as engine, closing(Harness(engine)) as harness:
        clock.run()
        clock.step(-DAY_SECONDS)
        yield lambda **terms: Shop(harness, clock, **terms)


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("is_card", [False, True])
@pytest.mark.parametrize(
    ("withdrawn", "withdrawn_next_morning", "released_next_morning", "shortfall"),
    [(0, 0, 0, 0), (5_000, 0, 0, 5_000), (0, 18_000, 0, 18_000), (15_000, 0, 30_000, 15_000)],
)
def test_safeguarding_shortfall_is_the_part_of_a_reversal_the_seller_withdrew(  # noqa: PLR0917
    new_shop, is_card, withdrawn, withdrawn_next_morning, released_next_morning, shortfall
):
    shop = new_shop()
    sale = shop.sold(is_card=is_card)
    later = [shop.paid(released_next_morning)] if released_next_morning else []
    if withdrawn:
        shop.withdraws(withdrawn)
    shop.morning()
    shop.release(*later)
    if withdrawn_next_morning:
        shop.withdraws(withdrawn_next_morning)
    shop.reverse(sale)
    assert shop.checked().difference_minor == -shortfall
    assert shop.checked(today()).difference_minor == (0 if later else -shortfall)


def test_safeguarding_counts_a_sellers_balance_only_once_against_several_reversals(new_shop):
    shop = new_shop()
    sales = [shop.sold(), shop.sold(), shop.sold(is_card=True)]
    later = shop.paid(90_000)
    shop.withdraws(24_000)
    shop.morning()
    shop.release(later)
    for sale in sales:
        shop.reverse(sale)
    assert shop.checked().difference_minor == -24_000


def test_clawback_for_todays_reversal_does_not_change_yesterdays_safeguarding_figures(new_shop):
    shop = new_shop()
    sale = shop.sold()
    shop.morning()
    shop.reverse(sale, 3_000)
    shop.reverse(sale, 2_000)
    expected = (0, {"available": 13_500, "shops": 1_500})
    assert shop.figures() == expected
    shop.reverse(sale, 15_000, day=today())
    assert shop.figures() == expected


def test_safeguarding_splits_one_clawback_between_the_days_of_its_two_reversals(new_shop):
    shop = new_shop()
    sale = shop.sold()
    shop.morning()
    parts = [a_debit(shop, sale, 5_000, yesterday()), a_debit(shop, sale, 15_000, today())]
    shop.harness.send_bank_events(*parts)
    assert shop.figures() == (0, {"available": 13_500, "shops": 1_500})


def test_manually_matched_reversal_is_covered_by_the_sellers_balance(new_shop):
    shop = new_shop()
    sale = shop.sold()
    shop.morning()
    debit = shop.entry(-20_000, "no reference")
    shop.command(
        all_commands()["suspense debit"](bank="sim", line=debit, takes_back=sale["entry"], why="recall")
    )
    assert shop.has("s-1") == 0
    assert shop.figures() == (0, {})


def test_reversal_of_an_overpayment_is_covered_by_the_sellers_balance(new_shop):
    shop = new_shop()
    order = shop.transfer_order(20_000)
    credit = shop.entry(21_000, order["bank_reference"])
    named = {"bank": "sim", "line": credit, "shop": shop.id, "order": order["order_id"]}
    shop.command(all_commands()["suspense accept"](**named, why="overpaid"))
    shop.release(order)
    assert shop.figures() == (0, {"available": 18_000, "shops": 2_000, "suspense": 1_000})
    shop.morning()
    shop.reverse(order | {"entry": credit}, 21_000)
    assert shop.has("s-1") == 0
    assert shop.figures() == (0, {})


def test_each_seller_of_a_cart_bears_only_their_own_part(new_shop):
    shop = new_shop()
    cart = shop.paid(splits={"s-1": 6_000, "s-2": 4_000, "s-3": 1_000})
    shop.harness.send_buyer_requests(dispute_opened(shop.id, cart, dispute_id="d-1", seller_ids=["s-3"]))
    shop.release(cart)
    shop.sold(splits={"s-2": 10_000})
    shop.withdraws(5_400)
    shop.morning()
    shop.reverse(cart)
    difference, by = shop.figures()
    assert difference == -4_400
    assert by["available"] == 9_000
    assert "held" not in by


def test_todays_reversal_does_not_remove_yesterdays_shortfall_from_an_unfunded_release(new_shop):
    shop = new_shop(funding="announced")
    shop.release(order := shop.transfer_order(20_000))
    shop.morning()
    credit = shop.entry(20_000, order["bank_reference"], booked_at=f"{today()}T00:00:00Z")
    shop.reverse(order | {"entry": credit}, day=today())
    assert shop.has("s-1") == 0
    assert shop.figures() == (-18_000, {"available": 18_000})


def test_day_is_not_due_for_closing_while_a_clawback_is_queued(new_shop):
    def is_due():
        with shop.harness.engine.begin() as connection:
            close_statements(connection)
            due = find_due_days(connection, settled_seconds=0)
        return (shop.currency, yesterday()) in [(found.currency, found.day) for found in due]

    shop = new_shop()
    sale = shop.sold()
    shop.morning()
    statement = statement_data(shop.currency, str(yesterday()), 0, currency=shop.currency)
    shop.harness.send_bank_events(statement_closed(statement))
    receive_bank_events(shop.harness.transactions, [a_debit(shop, sale, 20_000, yesterday())])
    assert not is_due()
    shop.harness.run()
    assert is_due()


def a_debit(shop, order, amount, day):
    data = {"bank_reference": "", "amount": amount, "currency": shop.currency, "account": shop.currency}
    data |= {"booked_at": f"{day}T00:00:00Z", "statement_line": fresh("line"), "takes_back": order["entry"]}
    return bank_debited(data | {"reason": "recalled"})
