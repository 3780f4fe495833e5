"""A line in manual review blocks no other line, and operators can always resolve it."""

import pytest
from sqlalchemy import text

from accounting.audit.inbox_signatures import prove_inbox
from accounting.audit.invariants import settlements as audit
from accounting.errors import BadUsage, CommandFailed
from holdfast.office.cards.commands import BookDeposit, MatchSettlement, ResolveLine
from schemas.provider_settled import SIGN_OF_KIND
from tests.integration.workers.payment.settlements.card_support import payable
from tests.integration.workers.query.query_support import query_tools, send_query
from tests.workflow_support.cards import CardShop, audit_findings, line
from tests.workflow_support.events import an_event, register_signers
from workers.query.listing.lists import ListFilter
from workers.query.receipts.settlements import find_open_lines
from workers.query.records.orders import ORDERS, ByOrderId


def open_lines(shop):
    with shop.harness.engine.connect() as connection:
        return find_open_lines(connection, shop.id, limit=100)


def settle(shop, *lines):
    """Report and pay a settlement; return a function that runs `provider resolve` on it."""
    settlement_id = shop.report(*lines)
    shop.entry(sum(provider_line["net"] for provider_line in lines), settlement_id)

    def resolve(provider_line=None, **options):
        named = {"line": provider_line["line_id"]} if provider_line else {}
        return shop.command(
            ResolveLine(name=shop.provider, settlement=settlement_id, why="x", **named, **options)
        )

    return resolve


def earlier_refund(amount, fee=0):
    return line("refund", gross=-amount, fee=fee, reference="sold-before")


def test_deduction_in_review_blocks_no_funding_if_platform_balance_covers_it(shop):
    orders = [shop.order(200) for _ in range(5)]
    stray = earlier_refund(700, fee=50)
    resolve = settle(shop, stray, *(line("payment", order, fee=10) for order in orders))
    assert shop.credited(*orders) == [200] * 5
    assert payable(shop) == 200
    assert shop.surplus() == 0
    assert [open_line.why for open_line in open_lines(shop)] == ["review"]
    resolve(stray, to_shop=True)
    assert shop.balances() == {"bank_cash": -1_200, "held": 1_000, "fees": 200}
    assert shop.surplus() == 0


def test_assigning_a_deduction_to_its_order_frees_the_platform_balance(shop):
    first = shop.order()
    second = shop.order()
    stray = earlier_refund(700)
    shop.settle(line("payment", first))
    settle(shop, stray, line("payment", second))(stray, order=first["order_id"])
    assert shop.credited(first, second) == [9_300, 10_000]
    assert payable(shop) == 1_000
    assert shop.surplus() == 0


@pytest.mark.parametrize("deducted", [950, 951, 1_250, 1_251, 2_300])
def test_unidentified_deduction_limits_funding_to_orders_the_shops_cash_still_covers(shop, deducted):
    CardShop(shop.harness, currency=shop.currency).deposit(50_000)
    orders = [shop.order(300) for _ in range(5)]
    settle(shop, earlier_refund(deducted), *(line("payment", order, fee=10) for order in orders))
    cash = -shop.balances()["bank_cash"]
    assert sum(shop.credited(*orders)) == min(1_500, cash // 300 * 300)
    assert shop.surplus() == 0


def test_order_arriving_after_settlement_is_funded_despite_covered_deduction_in_review(shop):
    late = shop.order_data()
    settle(shop, earlier_refund(700), line("payment", late))
    assert shop.balances()["suspense"] == 10_000
    assert shop.surplus() == 0
    shop.order(**{name: late[name] for name in ("order_id", "provider_reference")})
    assert shop.credited(late) == [10_000]
    assert payable(shop) == 300
    assert shop.surplus() == 0


@pytest.mark.parametrize(
    ("payment", "others", "why"),
    [
        ({"fee": 1_001}, [], "provider_fee"),
        ({}, [line("fee", gross=-1_001)], "provider_fee"),
        ({}, [earlier_refund(1_001)], "provider_deduction"),
        ({"fee": 200}, [earlier_refund(801)], "provider_deduction"),
        ({"fee": 1_001}, [earlier_refund(1)], "provider_fee"),
        ({}, [line("reserve", gross=-1_001)], "provider_deduction"),
        ({"gross": 9_999}, [], "other_amount"),
        ({"kind": "other"}, [], "people"),
    ],
)
def test_shop_and_operators_see_why_a_card_order_waits(shop, payment, others, why):
    order = shop.order()
    harness = shop.harness
    settle(shop, line(**{"kind": "payment", "order": order} | payment), *others)
    answer = send_query(
        harness, query_tools(harness), shop.id, "order.status_requested", order_id=order["order_id"]
    )
    assert (answer.data["why"], answer.data["holds"][0]["why"]) == (why, why)
    with harness.engine.connect() as connection:
        listed = [row.order_id for row in ORDERS.read(connection, ListFilter(shop.id, why=why), ByOrderId())]
    assert listed == [order["order_id"]]
    [own] = [
        open_line for open_line in open_lines(shop) if open_line.reference == order["provider_reference"]
    ]
    assert own.why == (why if why.startswith("provider") else "suspense")


def test_one_command_assigns_a_settlements_entries_without_an_order_to_the_shop(shop):
    paid = shop.order()
    short = shop.order()
    elsewhere = earlier_refund(1)
    settle(shop, elsewhere, line("payment", shop.order()))
    strays = [earlier_refund(500, fee=15) for _ in range(6)]
    strays += [line("payment", gross=2_500, fee=50, reference="sold-before"), line("other", gross=-40)]
    resolve = settle(shop, line("payment", paid), line("payment", short, 9_000), *strays)
    assert resolve(all=True, to_shop=True).text.endswith("lines assigned: 8, still in review: 1")
    assert shop.credited(paid) == [10_000]
    assert shop.surplus() == 0
    assert shop.balances()["fees"] == 1_000 + sum(stray["net"] for stray in strays)
    assert sorted(open_line.cause for open_line in open_lines(shop)) == [
        "no order has this reference",
        f"order {short['order_id']}: the line does not fit it",
    ]
    with pytest.raises(CommandFailed, match=f"names an order, such as {short['order_id']}"):
        resolve(all=True, to_shop=True)


@pytest.mark.parametrize(
    "options",
    [
        {"to_shop": True},
        {"line": "l", "all": True, "to_shop": True},
        {"all": True, "order": "o"},
        {"line": "l", "to_shop": True, "kind": "refund"},
        {"line": "l", "order": "o", "kind": "reserve"},
    ],
)
def test_options_that_contradict_each_other_are_refused(options):
    with pytest.raises(BadUsage):
        ResolveLine(name="psp", settlement="po", why="x", **options)


@pytest.mark.parametrize(
    ("kind", "gross", "is_paid", "reason"),
    [
        ("payment", 9_000, False, "payments are below its amount.* --partial"),
        ("payment", 10_000, True, "the order is paid without this payment"),
        ("chargeback_reversal", 500, True, "reverses more than the order's chargeback lines"),
        ("other", 10_000, False, "add --kind with one of payment, chargeback_reversal, refund_reversal"),
    ],
)
def test_assigning_a_report_entry_that_does_not_match_the_order_is_refused(
    shop, kind, gross, is_paid, reason
):
    order = shop.order()
    stray = line(kind, gross=gross, reference="typo")
    resolve = settle(shop, stray, *([line("payment", order)] if is_paid else []))
    before = open_lines(shop), shop.balances()
    with pytest.raises(CommandFailed, match=reason):
        resolve(stray, order=order["order_id"])
    shop.scan()
    assert (open_lines(shop), shop.balances()) == before


def test_part_payments_with_wrong_references_are_assigned_one_by_one(shop):
    order = shop.order()
    parts = [line("payment", gross=gross, reference="typo") for gross in (6_000, 4_000)]
    resolve = settle(shop, *parts)
    resolve(parts[0], order=order["order_id"], partial=True)
    assert shop.credited(order) == [0]
    assert shop.why(order) == "other_amount"
    resolve(parts[1], order=order["order_id"])
    assert shop.credited(order) == [10_000]
    assert open_lines(shop) == []
    assert shop.surplus() == 0


def test_entry_of_kind_other_is_assignable_to_order_as_any_kind(shop):
    order = shop.order()
    amounts = {"payment": 10_000, "chargeback": 700, "chargeback_reversal": 700, "refund": 300}
    amounts |= {"refund_reversal": 300, "capture_reversal": 10_000}
    assert amounts.keys() == SIGN_OF_KIND.keys()
    credited = 0
    for kind, amount in amounts.items():
        odd = line("other", order, SIGN_OF_KIND[kind] * amount)
        settle(shop, odd, line("payment", shop.order(20_000)))(odd, order=order["order_id"], kind=kind)
        credited += odd["gross"]
        assert shop.credited(order) == [credited], kind
        assert shop.surplus() == 0, kind


def test_currency_converted_payment_can_fund_an_order_resent_in_the_settlement_currency(shop):
    foreign = shop.order(currency="CNY")
    converted = line("other", foreign, 1_300, fee=40)
    resolve = settle(shop, converted)
    assert [open_line.cause for open_line in open_lines(shop)] == [f"order {foreign['order_id']} is in CNY"]
    cancelled = an_event(f"/shops/{shop.id}", "order.cancelled", {"order_id": foreign["order_id"]})
    assert "order.closed" in [event.type for event in shop.harness.send_buyer_requests(cancelled)]
    again = shop.order(1_300)
    resolve(converted, order=again["order_id"], kind="payment")
    assert shop.credited(again) == [1_300]
    assert shop.balances()["fees"] == 960
    assert shop.surplus() == 0


def test_failed_payout_returned_in_the_next_report_funds_its_orders(shop):
    first = shop.order()
    second = shop.order()
    failed = shop.report(line("payment", first, fee=200))
    pay = MatchSettlement(name=shop.provider, settlement=failed, from_shop=True, why="the payout failed")
    resolve = settle(shop, line("other", gross=9_800), line("payment", second))
    with pytest.raises(CommandFailed, match="platform balance"):
        shop.command(pay)
    resolve(all=True, to_shop=True)
    shop.command(pay)
    assert shop.balances() == {"bank_cash": -20_800, "held": 20_000, "fees": 800}
    assert shop.surplus() == 0
    with pytest.raises(CommandFailed, match="waits for no bank entry"):
        shop.command(pay)
    assert audit_findings(shop.harness.engine) == {}
    with shop.harness.engine.connect() as connection:
        connection.execute(
            text("UPDATE settlements SET entry_id = gen_random_uuid() WHERE settlement_id = :id"),
            {"id": failed},
        )
        query = f"SELECT example FROM ({audit.CHECKS[0].statement}) AS c WHERE broken"
        assert connection.scalars(text(query)).all() == [f"settlement {shop.provider}/{failed}"]


def test_instant_payout_booked_as_deposit_offsets_its_deduction_in_providers_report(new_shop):
    payer = "GB33BUKB20201555555555"
    shop = new_shop(payer=payer)
    order = shop.order()
    credit = shop.entry(6_000, counter_account=payer)
    deposit = {"bank": "sim", "line": credit, "shop": shop.id}
    resolve = settle(shop, line("payment", order), line("other", gross=-6_000))
    assert shop.why(order) == "provider_deduction"
    with pytest.raises(CommandFailed, match="buyers' money"):
        shop.command(BookDeposit(**deposit))
    shop.command(BookDeposit(**deposit, from_provider=True))
    resolve(all=True, to_shop=True)
    assert shop.balances() == {"bank_cash": -10_000, "held": 10_000}
    assert shop.surplus() == 0


def test_a_credit_that_may_pay_a_settlement_is_never_a_deposit(new_shop):
    payer = "GB94BARC10201530093459"
    shop = new_shop(payer=payer)
    for _ in range(2):
        shop.report(line("payment", shop.order()))
    credit = shop.entry(10_000, counter_account=payer)
    with pytest.raises(CommandFailed, match="may pay settlement"):
        shop.command(BookDeposit(bank="sim", line=credit, shop=shop.id, from_provider=True))


def test_audit_reports_a_changed_report_entry_kind_unless_operators_changed_it(shop):
    order = shop.order()
    decided = line("other", order)
    forged = line("other", gross=5)
    settle(shop, decided, forged)(decided, order=order["order_id"], kind="payment")
    with shop.harness.engine.connect() as connection:
        register_signers(connection)
        assert prove_inbox(connection).broken == ()
        change = "UPDATE settlement_lines SET kind = 'payment' WHERE line_id = :line"
        connection.execute(text(change), {"line": forged["line_id"]})
        [fault] = prove_inbox(connection).broken
    assert fault.endswith(f"{forged['line_id']} differs from its signed event")
