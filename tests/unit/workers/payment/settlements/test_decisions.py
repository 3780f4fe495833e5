"""Which bank entry pays a settlement, and which lines are booked; see docs/finance/card-settlements.md."""

from dataclasses import replace
from datetime import timedelta

import pytest
from msgspec import structs

from ledger.states import LineState
from schemas.provider_settled import LineKind
from tests.unit.workers.payment.settlements.builders import (
    NOW,
    capture_reversal,
    card_order,
    chargeback,
    chargeback_reversal,
    line,
    new_id,
    paid_order,
    payment,
    refund,
)
from workers.payment.settlements import decisions
from workers.payment.settlements.cover import Cover
from workers.payment.settlements.decisions import (
    Plan,
    decide_by_commission,
    decide_lines,
    decide_matches,
    sum_excess,
    ways_to_pay,
)
from workers.payment.settlements.records import BankEntry, Provider, Settlement, UnnamedCredit

ACCOUNT = "DE02120300000000202051"
TEXT = "STRIPE TRANSFER"
STRIPE = Provider("acme-stripe", "acme", "stripe", statement_text=TEXT)
OTHER_SHOP = {"provider": "other-stripe", "shop_id": "other"}
DAY = timedelta(days=1)


def settlement(name="po_1", net=98_00, **fields):
    default = Settlement(
        settlement_key=new_id(),
        bank_id="mybank",
        provider="acme-stripe",
        settlement_id=name,
        shop_id="acme",
        currency="EUR",
        net_minor=net,
        payer_account=ACCOUNT,
        received_at=NOW,
        is_returned=False,
    )
    return replace(default, **fields)


def entry(wording="", amount=98_00, payer=None, **fields):
    key = new_id()
    return replace(
        BankEntry(
            entry_id=key,
            cause_id=key,
            bank_id="mybank",
            amount_minor=amount,
            currency="EUR",
            booked_at=NOW,
            cash_account=None,
            counter_account=payer,
            wording=wording,
            shop_id=None,
        ),
        **fields,
    )


def paid_by(waiting, entries, providers=(STRIPE,), account_of=None, expected_by=()):
    """Return the bank entry of each matched settlement, having checked that the amounts add up."""
    unnamed = {entry.entry_id: UnnamedCredit(account_of, expected_by) for entry in entries}
    paid = {}
    for match in decide_matches(waiting, entries, providers, unnamed):
        assert sum(settlement.net_minor for settlement in match.settlements) == (
            match.entry.amount_minor if match.entry else 0
        )
        for settlement in match.settlements:
            assert settlement.settlement_id not in paid
            paid[settlement.settlement_id] = match.entry
    return paid


@pytest.mark.parametrize(
    "credit",
    [
        entry("payout PO_1."),
        entry("po_1", payer="ELSEWHERE", booked_at=NOW + 60 * DAY),
        entry("po_1", shop_id="acme"),
        entry(payer=ACCOUNT),
        entry("ACH stripe-transfer 0042"),
        entry(TEXT, booked_at=NOW + 14 * DAY),
        entry(TEXT, booked_at=NOW - 14 * DAY),
    ],
)
def test_credit_matches_a_settlement_by_amount_plus_id_account_or_text(credit):
    assert paid_by([settlement()], [credit]) == {"po_1": credit}


@pytest.mark.parametrize("payer_account", [ACCOUNT, None])
@pytest.mark.parametrize(
    "credit",
    [
        entry(),
        entry("po_1", 97_99),
        entry("po_1", 98_01),
        entry("po_12"),
        entry("expo_1"),
        entry("po_1", bank_id="another"),
        entry("po_1", shop_id="other"),
        entry(TEXT, payer="ELSEWHERE"),
        entry(TEXT, booked_at=NOW + timedelta(days=14, seconds=1)),
        entry(TEXT, booked_at=NOW - timedelta(days=14, seconds=1)),
    ],
)
def test_credit_with_one_mismatched_detail_matches_no_settlement(credit, payer_account):
    assert paid_by([settlement(payer_account=payer_account)], [credit]) == {}


def test_statement_text_is_ignored_if_the_credit_quotes_an_order():
    assert decide_matches([settlement()], [entry(TEXT)], [STRIPE], unnamed={}) == []


@pytest.mark.parametrize(
    ("other_shops_text", "account_of", "expected_by", "matches"),
    [
        ("ADYEN", None, [], True),
        ("ADYEN", None, ["other"], True),
        ("ADYEN", None, ["acme"], False),
        (TEXT, None, [], False),
        (TEXT, "acme", [], True),
        (TEXT, "acme", ["acme"], False),
    ],
)
def test_credit_matches_by_text_only_without_a_competing_shop_or_order(
    other_shops_text, account_of, expected_by, matches
):
    providers = [STRIPE, replace(STRIPE, **OTHER_SHOP, statement_text=other_shops_text)]
    assert bool(paid_by([settlement()], [entry(TEXT)], providers, account_of, expected_by)) is matches


@pytest.mark.parametrize(("payer_account", "matches"), [(None, True), (ACCOUNT, False)])
def test_credit_on_shops_account_matches_by_text_unless_another_payer_is_expected(payer_account, matches):
    waiting = settlement(payer_account=payer_account)
    credit = entry(TEXT, payer="ELSEWHERE")
    assert bool(paid_by([waiting], [credit], account_of="acme")) is matches


def test_two_shops_equal_payouts_match_by_text_only_if_their_texts_differ():
    waiting = [settlement(), settlement("po_2", **OTHER_SHOP)]
    credit = entry(TEXT)
    adyen = replace(STRIPE, **OTHER_SHOP, statement_text="ADYEN")
    assert paid_by(waiting, [credit], [STRIPE]) == {}
    assert paid_by(waiting, [credit], [STRIPE, adyen]) == {"po_1": credit}


def test_shops_paid_from_one_account_need_a_settlement_id_to_match():
    waiting = [settlement(), settlement("po_2", **OTHER_SHOP)]
    plain = entry(payer=ACCOUNT)
    named = entry("po_2", payer=ACCOUNT)
    assert paid_by(waiting, [plain]) == {}
    assert paid_by(waiting, [named]) == {"po_2": named}
    assert paid_by(waiting, [named, plain]) == {"po_1": plain, "po_2": named}


def test_equal_payouts_are_matched_by_age_once_all_credits_have_arrived():
    waiting = [settlement("po_1", 50_00), settlement("po_2", 50_00)]
    later = entry(TEXT, 50_00, booked_at=NOW + DAY)
    earlier = entry(TEXT, 50_00)
    assert paid_by(waiting, [earlier]) == {}
    assert paid_by(waiting[:1], [later, earlier]) == {}
    assert paid_by(waiting, [later, earlier]) == {"po_1": earlier, "po_2": later}


def test_equal_payouts_both_wait_if_one_credit_may_be_a_buyers():
    waiting = [settlement(), settlement("po_2")]
    entries = [entry(payer=ACCOUNT), entry(TEXT)]
    assert paid_by(waiting, entries, expected_by=["acme"]) == {}


def test_a_failed_payout_matches_only_a_credit_that_quotes_its_id():
    waiting = [settlement(is_returned=True), settlement("po_2")]
    plain = entry(payer=ACCOUNT)
    named = entry("po_1")
    assert paid_by(waiting, [plain]) == {"po_2": plain}
    assert paid_by(waiting, [named]) == {"po_1": named}


@pytest.mark.parametrize(
    ("nets", "bank_shows", "booked"),
    [
        ([-40_00], [-40_00], [1]),
        ([-40_00, 100_00], [60_00], [1, 2]),
        ([100_00, -40_00], [60_00], [1, 2]),
        ([-40_00, 100_00], [100_00], [2]),
        ([-100_00, 60_00, 200_00], [160_00], [1, 2, 3]),
        ([-100_00, 60_00, 200_00], [100_00], [1, 3]),
        ([25_00, -100_00, 60_00, 200_00], [160_00], [2, 3, 4]),
        ([-100_00, 100_00], [], []),
        ([60_00, 200_00], [260_00], []),
        ([0], [], [1]),
        ([0, 60_00, 200_00], [260_00], [1]),
        # The 40.00 cannot have been deducted twice.
        ([-40_00, 100_00, 100_00], [60_00, 60_00], []),
        ([-40_00, 100_00], [-40_00, 60_00], []),
    ],
)
def test_negative_settlement_matches_a_debit_or_a_payout_reduced_by_its_amount(nets, bank_shows, booked):
    waiting = [settlement(f"po_{number}", net) for number, net in enumerate(nets, 1)]
    entries = [entry(amount=amount, payer=ACCOUNT) for amount in bank_shows]
    assert sorted(paid_by(waiting, entries)) == [f"po_{number}" for number in booked]


@pytest.mark.parametrize(
    "later",
    [
        settlement("po_2", **OTHER_SHOP),
        settlement("po_2", bank_id="another"),
        settlement("po_2", 0),
        settlement("po_2", -10_00),
    ],
)
def test_negative_settlement_is_not_netted_across_shops_or_banks_or_without_a_positive_payout(later):
    assert ways_to_pay(later, [settlement(net=-40_00), later]) == {later.net_minor: (later,)}


# --- lines ---


def by_id(orders):
    return {order.payment_id: order for order in orders}


def cover_for(lines, deposit):
    """The shop's balances once the bank has paid the net sum of these lines."""
    cash = sum(
        provider_line.gross_minor
        for provider_line in lines
        if provider_line.state is not LineState.APPLIED and not provider_line.is_suspended
    )
    return Cover(cash - sum(provider_line.open_fee_minor for provider_line in lines), deposit, deposit)


def next_step(lines, *orders, deposit=0, only=None):
    """Return the plan, and the balances that it leaves."""
    cover = cover_for(lines, deposit)
    return decide_lines(lines, by_id(orders), cover, only=only), cover


def changed(plan):
    return [change.order for change in plan.orders]


@pytest.mark.parametrize(
    ("deposit", "funded", "deposit_left", "in_clearing"),
    [(10_00, 2, 6_00, 0), (4_00, 2, 0, 0), (3_99, 1, 1_99, 98_00), (1_99, 0, 1_99, 196_00)],
)
def test_orders_are_funded_only_while_the_deposit_covers_their_fees(
    deposit, funded, deposit_left, in_clearing
):
    orders = [card_order(), card_order()]
    plan, cover = next_step(
        [payment(100_00, fee=2_00, order=order) for order in orders], *orders, deposit=deposit
    )
    assert changed(plan) == orders[:funded]
    assert cover == Cover(in_clearing, deposit_left, deposit_left)
    assert bool(plan) is bool(funded)


def test_deposit_covering_one_fee_funds_the_earlier_order_not_the_smaller():
    large = card_order()
    small = card_order(amount=10_00)
    lines = [payment(100_00, fee=1_00, order=large), payment(10_00, fee=1_00, order=small)]
    plan, _ = next_step(lines, large, small, deposit=1_00)
    assert changed(plan) == [large]


def test_chargeback_is_booked_before_new_orders_even_with_its_fee_unpaid():
    new = card_order()
    old = paid_order()
    plan, _ = next_step([payment(100_00, order=new), chargeback(40_00, fee=15_00, order=old)], new, old)
    assert changed(plan) == [old]
    assert plan.fees == []


def test_chargeback_above_its_orders_balance_blocks_other_orders_until_covered_by_deposit():
    new = card_order()
    old = paid_order(refund(30_00), declared=30_00)
    lines = [payment(100_00, order=new), chargeback(100_00, order=old)]
    assert not next_step(lines, new, old, deposit=29_99)[0]
    plan, cover = next_step(lines, new, old, deposit=30_00)
    assert changed(plan) == [old, new]
    assert cover == Cover(0, 0, 0)


def test_each_fee_of_an_order_with_a_chargeback_is_charged_once():
    order = card_order()
    disputed = chargeback(40_00, fee=15_00, order=order)
    plan, cover = next_step([payment(100_00, fee=2_00, order=order), disputed], order, deposit=20_00)
    assert changed(plan) == [order]
    assert plan.fees == [disputed]
    assert cover == Cover(0, 3_00, 3_00)


def test_refunded_provider_fee_is_booked_first_and_helps_pay_a_chargeback_fee():
    charged = chargeback(40_00, fee=15_00, state=LineState.APPLIED)
    returned = refund(30_00, fee=-1_00, state=LineState.APPLIED)
    order = card_order()
    plan, cover = next_step([charged, returned, payment(100_00, order=order)], order, deposit=14_00)
    assert plan.fees == [returned, charged]
    assert changed(plan) == [order]
    assert cover == Cover(0, 0, 0)


@pytest.mark.parametrize(
    ("lines", "balance", "payable"),
    [
        ([line(LineKind.RESERVE, -7_00)], 10_00, 3_00),
        ([line(LineKind.RESERVE, -7_00, fee=1_00)], 9_00, 2_00),
        ([refund(7_00, fee=1_00, is_for_shop=True)], 2_00, 2_00),
        ([line(LineKind.OTHER, 5_00, is_for_shop=True)], 15_00, 15_00),
        # The gain covers the cost that is listed before it.
        ([refund(12_00, is_for_shop=True), line(LineKind.OTHER, 5_00, is_for_shop=True)], 3_00, 3_00),
    ],
)
def test_reserve_and_shop_level_report_entries_change_the_platform_and_payable_balances(
    lines, balance, payable
):
    order = card_order()
    plan, cover = next_step([*lines, payment(100_00, order=order)], order, deposit=10_00)
    assert len(plan.of_shop) == len(lines)
    assert changed(plan) == [order]
    assert cover == Cover(0, balance, payable)


@pytest.mark.parametrize("cost", [line(LineKind.RESERVE, -10_01), refund(10_01, is_for_shop=True)])
def test_reserve_or_shop_level_refund_above_the_shops_deposit_is_not_booked(cost):
    assert not next_step([cost], deposit=10_00)[0]


@pytest.mark.parametrize(("deposit", "is_funded"), [(10_00, True), (7_00, True), (6_99, False)])
def test_orders_are_funded_only_if_the_deposit_covers_an_unmatched_refund(deposit, is_funded):
    order = card_order()
    unknown = refund(7_00)
    plan, _ = next_step([payment(100_00, order=order), unknown], order, deposit=deposit)
    assert plan.to_review == [unknown]
    assert plan.to_suspense == []
    assert bool(plan.orders) == is_funded


def test_unmatched_positive_report_entry_goes_to_suspense_without_blocking_other_entries():
    order = card_order()
    unknown = [payment(20_00), payment(30_00, order=card_order()), line(LineKind.OTHER, 5_00, order=order)]
    first = payment(100_00, order=order)
    second = payment(100_00, order=order)
    plan, cover = next_step([*unknown, first, second], order)
    assert plan.to_review == plan.to_suspense == [*unknown, second]
    assert plan.reasons == {second.line_key: "the order is paid without this payment"}
    assert changed(plan) == [order]
    assert cover == Cover(0, 0, 0)


@pytest.mark.parametrize(
    "lines",
    [[payment(20_00, is_suspended=True)], [payment(1_00, fee=1_00)], [payment(20_00), refund(70_00)]],
    ids=["already there", "nothing after its fee", "the provider kept the cash"],
)
def test_entry_under_review_does_not_move_to_suspense_without_cash_in_clearing(lines):
    assert not next_step(
        [structs.replace(provider_line, state=LineState.REVIEW) for provider_line in lines], deposit=50_00
    )[0]


def test_report_entry_under_review_returns_to_waiting_when_its_order_arrives_late():
    order = card_order()
    early = payment(100_00, order=order, state=LineState.REVIEW)
    assert next_step([early], order)[0] == Plan(to_waiting=[early])


def test_charge_and_equal_refund_without_an_order_cancel_out_before_other_entries():
    order = card_order()
    pair = [payment(20_00, reference="pi_1"), refund(20_00, reference="pi_1")]
    assert next_step([*pair, payment(100_00, order=order)], order)[0] == Plan(cancelling=pair)


@pytest.mark.parametrize(
    "lines",
    [
        [payment(20_00, reference="pi_1"), refund(19_99, reference="pi_1")],
        [payment(20_00, reference="pi_1"), refund(20_00, reference="pi_2")],
        [payment(20_00, reference="pi_1"), line(LineKind.OTHER, -20_00, reference="pi_1")],
        [payment(20_00, reference="pi_1"), refund(20_00, reference="pi_1", order=card_order())],
        [payment(20_00), refund(20_00)],
    ],
)
def test_charge_and_refund_entries_that_do_not_pair_exactly_go_to_review(lines):
    plan, _ = next_step(lines)
    assert (plan.cancelling, plan.to_review) == ([], lines)


def test_booking_step_can_be_limited_to_given_orders():
    orders = [card_order(), card_order()]
    plan, cover = next_step(
        [payment(100_00, order=order) for order in orders], *orders, only={orders[1].payment_id}
    )
    assert changed(plan) == orders[1:]
    assert cover.clearing_minor == 100_00


@pytest.mark.parametrize(("new_order", "kind"), [(card_order, payment), (paid_order, chargeback)])
@pytest.mark.parametrize(("count", "in_first_step"), [(3, 2), (12, 4)])
def test_transaction_books_a_third_of_orders_but_at_least_the_minimum_batch(
    monkeypatch, new_order, kind, count, in_first_step
):
    monkeypatch.setattr(decisions, "_MIN_ORDERS_AT_ONCE", 2)
    orders = [new_order() for _ in range(count)]
    plan, _ = next_step([kind(100_00, order=order) for order in orders], *orders)
    assert changed(plan) == orders[:in_first_step]


def test_sum_of_excess_deductions_ignores_fees_and_other_orders_reversals():
    new = card_order()
    old = paid_order(refund(30_00))
    won = paid_order(chargeback(120_00))
    lines = [
        payment(100_00, fee=2_00, order=new),
        chargeback(105_00, fee=15_00, order=new),
        chargeback(100_00, order=old),
        chargeback_reversal(120_00, order=won),
    ]
    assert sum_excess(lines, by_id([new, old, won])) == 5_00 + 30_00


# --- fees that an order's own commission pays ---


@pytest.mark.parametrize(
    ("fee", "shop_before", "is_funded", "shop_after"),
    [(1_00, 0, True, 4_00), (1_00, -20_00, True, -16_00), (5_00, 0, True, 0), (5_01, 0, False, 0)],
)
def test_due_order_is_funded_if_its_commission_covers_the_provider_fee(
    fee, shop_before, is_funded, shop_after
):
    not_due = card_order(amount=50_00)
    due = card_order(amount=50_00)
    lines = [payment(50_00, fee=fee, order=order) for order in (not_due, due)]
    cover = cover_for(lines, shop_before)
    changes = decide_by_commission(lines, by_id([not_due, due]), cover, {due.payment_id: 5_00})
    assert [change.order for change in changes] == ([due] if is_funded else [])
    assert cover.fees_minor == shop_after


@pytest.mark.parametrize(
    ("order", "lines"),
    [
        (card_order(), [payment(100_00, fee=1_00), chargeback(10_00)]),
        (card_order(declared=100_00), [payment(100_00, fee=1_00), refund(101_00)]),
        (card_order(payment(60_00), declared=40_00), [payment(40_00, fee=1_00)]),
        (
            structs.replace(paid_order(capture_reversal(100_00)), was_reversed=True),
            [payment(100_00, fee=1_00)],
        ),
        (structs.replace(card_order(), follows_totals=False), [payment(100_00, fee=1_00)]),
        (card_order(), [payment(100_00, fee=1_00), line(LineKind.OTHER, 5_00)]),
    ],
    ids=["chargeback", "excess", "already funded", "funded before", "rule of 0.3.1", "another line is first"],
)
def test_commission_covers_the_provider_fee_only_for_a_first_payment_in_full(order, lines):
    lines = [structs.replace(provider_line, payment_id=order.payment_id) for provider_line in lines]
    assert decide_by_commission(lines, by_id([order]), cover_for(lines, 0), {order.payment_id: 5_00}) == []
