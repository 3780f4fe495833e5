"""What operators see of card cases, and the runbook's remedies for a freeze without a settlement line."""

import pytest

from holdfast.monitoring.gauges import read_gauges
from holdfast.office.refunds.decision_commands import RequestRefund
from holdfast.office.refunds.todo import CARD_REFUNDS
from holdfast.office.todo_list import Overdue, find_cases
from tests.integration.command_support.client_accounts import BY_TWO
from tests.workflow_support.cards import CardShop, audit_findings, line
from tests.workflow_support.events import an_event, order_paid

CART = {"a": 6_000, "b": 4_000}
A = {"a": 6_000}


@pytest.fixture
def shop(harness):
    return CardShop(harness, fee_bps=1_000)


def age(shop, days):
    shop.harness.execute(
        "UPDATE disputes SET opened_at = opened_at - make_interval(days => :days),"
        " awaits_line_since = awaits_line_since - make_interval(days => :days) WHERE shop_id = :shop",
        days=days,
        shop=shop.id,
    )


def overdue(shop):
    """Return the alert's value, which must be the to-do list's."""
    with shop.harness.engine.connect() as connection:
        [gauge] = [gauge for gauge in read_gauges(connection) if gauge.name == "holdfast_card_items_overdue"]
        listed = find_cases(connection, CARD_REFUNDS, Overdue(0, 0), None).items
    assert [sample.value for sample in gauge.samples if sample.labels["what"] == "cases"] == [len(listed)]
    return len(listed)


def test_dispute_without_a_chargeback_entry_is_overdue_until_booked_won_or_resolved(cli, shop):
    reported, won, by_shop, by_operators = orders = [shop.order(splits=CART) for _ in range(4)]
    shop.settle(*(line("payment", order) for order in orders))
    for order in orders:
        shop.notify(order, "dp_1", "dispute lost", 6_000, shares=A)
    shop.notify(shop.order(), "dp_2", "dispute open", 10_000)
    age(shop, 13)
    assert overdue(shop) == 0
    age(shop, 2)
    assert overdue(shop) == 4
    listed = ("dispute", "list", "--shop", shop.id)
    assert cli(*listed).out.count("awaits its line") == 4
    assert cli("provider", "overcharges", "--shop", shop.id, "--json").json == []
    freezes = {row["order"]: row["dispute"] for row in cli(*listed, "--json").json}

    shop.settle(line("chargeback", reported, -6_000))
    shop.notify(won, "dp_1", "dispute won", 6_000, minute=1)
    resolved = {"dispute_id": freezes[by_shop["order_id"]], "refunds": []}
    shop.harness.send_buyer_requests(an_event(f"/shops/{shop.id}", "dispute.resolved", resolved))
    assert overdue(shop) == 1
    resolve = ("dispute", "resolve", shop.id, freezes[by_operators["order_id"]], *BY_TWO)
    assert "only the provider's report deducts" in cli(*resolve, "--part", "a=1.00 CNY").err
    assert cli(*resolve).exit_code == 0
    assert overdue(shop) == 0
    trace = cli("trace", "--shop", shop.id, "--order", by_shop["order_id"]).out
    assert "resolved by the shop or operators" in trace

    shop.release(*orders)
    shop.settle(line("chargeback", by_operators, -6_000))
    assert overdue(shop) == 0
    assert shop.has("a") == 2 * 5_400
    assert shop.has("b") == 4 * 3_600
    assert audit_findings(shop.harness.engine) == {}


def test_freeze_with_a_booked_chargeback_is_not_reported_as_awaiting_one(cli, shop):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    shop.notify(order, "dp_1", "dispute lost", 6_000, shares=A)
    age(shop, 15)

    def explanations():
        with shop.harness.engine.connect() as connection:
            [task] = find_cases(connection, CARD_REFUNDS, Overdue(0, 0), None).items
        listed = cli("dispute", "list", "--shop", shop.id).out
        trace = cli("trace", "--shop", shop.id, "--case", "dp_1").out
        return task.detail, listed, trace

    missing = "no line is booked", "awaits its line", "has no booked line"
    assert all(phrase in text for phrase, text in zip(missing, explanations(), strict=True))
    shop.settle(line("chargeback", order, -6_000), line("chargeback_reversal", order, 6_000))
    for phrase, text in zip(missing, explanations(), strict=True):
        assert phrase not in text
        assert "booked lines do not cover" in text
    shop.settle(line("chargeback", order, -6_000))
    assert overdue(shop) == 0


def test_freeze_of_a_loss_that_names_no_seller_is_explained_and_becomes_overdue(cli, shop):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order), line("chargeback", order, -4_000))
    shop.notify(order, "dp_1", "dispute lost", 4_000)
    assert "names no seller" in cli("dispute", "list", "--shop", shop.id).out
    assert "has not said whose item" in cli("trace", "--shop", shop.id, "--case", "dp_1").out
    age(shop, 15)
    assert overdue(shop) == 1
    shop.notify(order, "dp_1", "dispute lost", 4_000, shares={"b": 4_000})
    assert overdue(shop) == 0


def test_loss_without_a_case_is_listed_until_it_is_dismissed(cli, shop):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order), line("chargeback", order, -4_000))
    [loss] = cli("loss", "list", "--shop", shop.id, "--json").json
    assert loss["order"] == order["order_id"]
    assert loss["amount"] == 4_000
    assert "40.00" in cli("loss", "list", "--shop", shop.id).out
    dismiss = ("loss", "dismiss", shop.id, order["order_id"], "--why", "lost parcel", "--operator", "ada")
    assert cli(*dismiss).exit_code == 0
    assert cli("loss", "list", "--shop", shop.id, "--json").json == []
    assert "no listed loss" in cli(*dismiss).err


def test_trace_and_lists_show_a_freeze_before_the_settlement_arrives(cli, shop):
    order = shop.order(splits=CART)
    shop.notify(order, "re_1", "refund refunded", 6_000, shares=A)
    trace = ("trace", "--shop", shop.id, "--order", order["order_id"])
    frozen, waits = cli(*trace).out.splitlines()[-2:]
    assert "is frozen because card refund re_1 has no booked line" in frozen
    assert waits.endswith("it also waits: the card provider's settlement has not arrived")
    assert cli(*trace, "--json").json["why"] == "no_credit"
    assert "frozen, no_credit" in cli("order", "list", "--shop", shop.id).out


def test_trace_shows_a_card_refund_from_early_notice_to_report_entry(cli, shop):
    def trace(id_, *more):
        return cli("trace", "--shop", shop.id, "--case", id_, *more)

    order = shop.order_data(splits=CART)
    assert "has sent no notice" in trace("re_1").err
    shop.notify(order, "re_1", "refund refunded", 6_000, shares=A)
    early = trace(order["provider_reference"]).out
    for text in ("notice of card refund re_1: refunded", "emitted notice.accepted", "no order has payment"):
        assert text in early
    assert trace("re_1", "--json").json["order_id"] is None

    shop.harness.send_orders(order_paid(shop.id, order))
    shop.notify(order, "re_2", "refund failed", 100, shares={"z": 100})
    shop.settle(line("payment", order))
    frozen = trace("re_1").out
    assert "frozen because card refund re_1 has no booked line" in frozen
    assert "dispute is open" not in frozen
    assert "z is not a seller" in frozen

    shop.settle(line("refund", order, -6_000))
    ended = trace("re_1", "--json").json
    freeze = ended["disputes"][0]["dispute_id"]
    steps = [step["what"] for step in ended["timeline"]]
    assert {f"frozen for card case re_1, as {freeze}", f"freeze {freeze} ended"} <= set(steps)
    assert [steps.count(f"emitted {type_}") for type_ in ("notice.accepted", "dispute.accepted")] == [2, 2]
    assert [case["outcome"] for case in ended["cases"]] == ["refunded", "failed"]

    shop.notify(shop.order(), "re_1", "refund refunded", 100)
    assert "several payments" in trace("re_1").err


def test_dismissing_operators_card_refund_twice_is_logged_once_and_moves_no_money(cli, shop):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    seller = next(iter(CART))
    shop.command(
        RequestRefund(shop=shop.id, refund="operators~1", order=order["order_id"], parts=[f"{seller}=700"])
    )
    postings = shop.harness.value("SELECT count(*) FROM postings")
    dismiss = ("refund", "dismiss", "--shop", shop.id, "--refund", "operators~1", "--why", "refunded as re_1")
    for _ in range(2):
        assert cli(*dismiss).exit_code == 0
    assert shop.harness.value("SELECT count(*) FROM operator_actions WHERE action = 'refund_dismissed'") == 1
    assert shop.harness.value("SELECT count(*) FROM postings") == postings
