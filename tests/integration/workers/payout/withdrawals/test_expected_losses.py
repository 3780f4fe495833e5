"""
A seller cannot withdraw what a card refund or dispute will take of a released order.

The commission is 10 %. The cart has 60.00 of seller A and 40.00 of seller B.
"""

from datetime import timedelta
from itertools import permutations

import pytest
from msgspec.structs import replace

from accounting.journal.postings import SellerCurrency
from holdfast.office.sellers.figures import read_seller_figures
from tests.integration.workers.payout.withdrawals.withdrawal_support import ACCEPTED, withdrawal_answers
from tests.workflow_support.books import balance
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import refund_requested
from workers.payout.withdrawals.limit_store import plan_withdrawals
from workers.payout.withdrawals.store import find_withdrawable
from workers.payout.withdrawals.terms import PayoutTerms
from workers.payout.withdrawals.terms_store import find_conditions, write_terms

INSUFFICIENT = ("withdrawal.rejected", "insufficient_funds")


class Sale:
    """A card order that is paid and released."""

    def __init__(self, harness, *splits):
        self.harness = harness
        self.shop = CardShop(harness, fee_bps=1_000, refund_days=30)
        self.platform = harness.platform(self.shop.id)
        self.sellers = [harness.a_seller(self.platform) for _ in splits]
        self.order = self.shop.order(splits=dict(zip(self.sellers, splits, strict=True)))
        self.shop.settle(line("payment", self.order))
        harness.pass_protection(self.shop.id, self.order["order_id"])
        harness.fire_timers("release_hold")
        self.keys = [SellerCurrency(self.shop.id, seller, "CNY") for seller in self.sellers]

    def notify(self, *case, of=None, **changes):
        shares = None if of is None else {self.sellers[of]: case[-1]}
        self.shop.notify(self.order, *case, shares=shares, **changes)

    def report(self, kind, minor):
        """Publish a report with a deduction; return a function that books its bank entry."""
        settlement_id = self.shop.report(line(kind, self.order, -minor))
        return lambda: self.shop.entry(-minor, f"PAYOUT {settlement_id}")

    def age_notices(self, days):
        self.harness.execute(
            "UPDATE card_notices SET received_at = received_at - :age WHERE shop_id = :shop",
            age=timedelta(days=days),
            shop=self.shop.id,
        )

    def withdrawable(self):
        """Return what each seller can withdraw, on which all readers must agree."""
        with self.harness.transactions.begin("read") as work:
            planned = plan_withdrawals(work.connection, self.keys, now=work.now)
            for key in self.keys:
                [figures] = read_seller_figures(work.connection, key.shop_id, key.seller_id)
                for_operators = find_withdrawable(work.connection, key.shop_id, key.seller_id, now=work.now)
                assert figures.withdrawable == for_operators.get("CNY", 0) == planned.get(key, 0)
        return [planned.get(key, 0) for key in self.keys]

    def withdraw(self, minor, seller=0, **changes):
        request = replace(self.platform.withdraws(self.sellers[seller], minor), **changes)
        [answer] = withdrawal_answers(self.harness.seller_withdraws(request))
        return answer

    def withdraw_all(self):
        for seller, minor in enumerate(self.withdrawable()):
            assert self.withdraw(minor + 1, seller) == INSUFFICIENT
            if minor:
                assert self.withdraw(minor, seller) == ACCEPTED

    def accounts(self, name):
        return [balance(self.harness.engine, self.shop.id, seller).get(name, 0) for seller in self.sellers]


@pytest.fixture
def sale(harness):
    return Sale(harness, 10_000)


@pytest.fixture
def cart(harness):
    return Sale(harness, 6_000, 4_000)


@pytest.mark.parametrize("state", ["refund refunded", "dispute open", "dispute lost"])
def test_seller_cannot_withdraw_the_price_of_a_returned_order(sale, state):
    sale.notify("c_1", state, 10_000)
    assert sale.withdraw(9_000) == INSUFFICIENT
    sale.report("refund" if state.startswith("refund") else "chargeback", 10_000)()
    assert sale.accounts("available") == [0]
    assert sale.accounts("receivable") == [0]


ORDERS = [
    steps
    for steps in permutations(("notice", "report", "debit"))
    if steps.index("report") < steps.index("debit")
]


@pytest.mark.parametrize("steps", ORDERS, ids=" ".join)
def test_seller_who_withdraws_all_after_each_fact_gets_the_price_of_what_was_kept(sale, steps):
    for step in steps:
        if step == "notice":
            sale.notify("re_1", "refund refunded", 4_000)
        elif step == "report":
            book = sale.report("refund", 4_000)
        else:
            book()
        sale.withdraw_all()
        assert sale.accounts("in_payout") == [5_400]
    assert sale.accounts("available") == [0]
    assert sale.accounts("receivable") == [0]


def test_only_the_named_seller_waits_and_all_do_until_one_is_named(cart):
    cart.notify("dp_1", "dispute open", 4_000)
    assert cart.withdrawable() == [1_800, 0]
    cart.notify("dp_1", "dispute open", 4_000, of=1)
    assert cart.withdrawable() == [5_400, 0]
    cart.withdraw_all()
    cart.report("chargeback", 4_000)()
    assert cart.accounts("in_payout") == [5_400, 0]
    assert cart.accounts("receivable") == [0, 0]


def test_booked_loss_that_names_nobody_stays_held_back_until_its_seller_is_named(cart):
    cart.report("chargeback", 4_000)()
    assert cart.accounts("available") == [5_400, 3_600]
    assert cart.withdrawable() == [1_800, 0]
    cart.withdraw_all()
    cart.notify("dp_1", "dispute lost", 4_000, of=1)
    cart.withdraw_all()
    assert cart.accounts("in_payout") == [5_400, 0]
    assert cart.accounts("receivable") == [0, 0]


@pytest.mark.parametrize(
    ("first", "last"),
    [
        ("dispute open", "dispute won"),
        ("dispute open", "dispute ended"),
        ("refund refunded", "refund failed"),
    ],
)
def test_case_that_ends_without_a_loss_frees_the_money(sale, first, last):
    sale.notify("c_1", first, 10_000)
    assert sale.withdrawable() == [0]
    sale.notify("c_1", last, 10_000, minute=1)
    assert sale.withdraw(9_000) == ACCEPTED


def test_inquiry_keeps_nothing_back(sale):
    sale.notify("dp_1", "inquiry open", 10_000)
    assert sale.withdrawable() == [9_000]


def test_cases_keep_back_at_most_what_the_seller_got_from_their_order(sale):
    sale.harness.released_order(sale.shop.id, splits={sale.sellers[0]: 20_000})
    sale.notify("re_1", "refund refunded", 10_000)
    sale.notify("dp_1", "dispute lost", 10_000)
    assert sale.withdrawable() == [18_000]


def test_frozen_share_is_not_kept_back_from_other_sales(sale):
    held = sale.shop.order(splits={sale.sellers[0]: 5_000})
    sale.shop.notify(held, "dp_1", "dispute open", 5_000)
    assert sale.withdrawable() == [9_000]


@pytest.mark.parametrize("is_declared_first", [True, False])
def test_declared_refund_and_its_notice_count_once(sale, is_declared_first):
    if not is_declared_first:
        sale.notify("re_1", "refund refunded", 4_000)
    sale.harness.send_buyer_requests(refund_requested(sale.shop.id, sale.order, {sale.sellers[0]: 4_000}))
    sale.notify("re_1", "refund refunded", 4_000)
    assert sale.accounts("available") == sale.withdrawable() == [5_400]
    sale.report("refund", 4_000)
    assert sale.withdrawable() == [5_400]


def test_expected_loss_adds_to_the_shops_holdback(sale):
    with sale.harness.engine.begin() as connection:
        write_terms(connection, sale.shop.id, "", "CNY", PayoutTerms(holdback_minor=1_000))
    sale.notify("re_1", "refund refunded", 4_000)
    assert sale.withdrawable() == [4_400]


def test_case_without_a_line_lapses_30_days_after_its_last_notice(sale):
    sale.notify("dp_1", "dispute open", 10_000)
    sale.age_notices(20)
    sale.notify("dp_1", "dispute lost", 10_000, minute=1)
    sale.age_notices(29)
    assert sale.withdrawable() == [0]
    sale.age_notices(1)
    assert sale.withdraw(9_000) == ACCEPTED


def test_case_with_an_unbooked_line_does_not_lapse(cart):
    cart.notify("re_1", "refund refunded", 4_000, of=1)
    cart.report("refund", 4_000)
    cart.age_notices(31)
    assert cart.withdrawable() == [5_400, 0]


def test_old_case_neither_hides_a_new_one_nor_moves_to_another_seller(cart):
    cart.notify("re_1", "refund refunded", 2_000, of=1)
    cart.report("refund", 2_000)()
    cart.notify("dp_1", "dispute open", 2_000, of=1, minute=1)
    cart.age_notices(31)
    cart.notify("re_2", "refund refunded", 1_000, of=0, minute=2)
    assert cart.withdrawable() == [4_500, 1_800]


def test_corrected_report_counts_once(sale):
    sale.shop.report(line("refund", sale.order, -4_000), settlement_id="po_1")
    sale.shop.report(line("refund", sale.order, -3_000), settlement_id="po_1")
    assert sale.withdrawable() == [6_300]


def test_loss_that_is_booked_and_not_divided_yet_is_kept_back(sale, monkeypatch):
    book = sale.report("refund", 4_000)
    with monkeypatch.context() as stalled:
        stalled.setitem(sale.harness._handlers, "settle_claims", lambda _: None)
        book()
    assert sale.accounts("available") == [9_000]
    assert sale.withdrawable() == [5_400]


def test_suspended_shops_notice_keeps_money_back_and_frees_none(sale):
    sale.notify("dp_1", "dispute open", 4_000)
    sale.harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :id", id=sale.shop.id)
    sale.notify("dp_1", "dispute won", 4_000, minute=1)
    assert sale.withdrawable() == [5_400]
    sale.notify("re_1", "refund refunded", 10_000)
    assert sale.withdrawable() == [0]


def test_conditions_name_the_order(sale):
    sale.notify("re_1", "refund refunded", 4_000)
    with sale.harness.transactions.begin("read") as work:
        [conditions] = find_conditions(work.connection, sale.keys, now=work.now).values()
    assert conditions.expected_losses == {sale.order["order_id"]: 3_600}


def test_replayed_withdrawal_ignores_a_case_that_has_overtaken_it(sale):
    sale.notify("re_1", "refund refunded", 10_000)
    assert sale.withdraw(9_000, is_replayed=True) == ACCEPTED
