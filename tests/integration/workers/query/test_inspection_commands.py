"""Commands that show balances and traces."""

import json
from collections.abc import Callable
from datetime import UTC, datetime

import pytest

from accounting.journal.postings import roll_up_postings
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.events import (
    WRONG_PASSWORD,
    bank_credited,
    bank_debited,
    credit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_data,
    order_paid,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness

pytestmark = pytest.mark.usefixtures("topology")


def test_balances_are_correct_after_a_payout_and_a_rollup(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=100)
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=10_000)
    harness.send_orders(order_paid(shop, order_data(splits={seller: 500, "s-other": 250}, currency="CNY")))
    harness.seller_withdraws(platform.withdraws(seller, 4_000))
    expected = {"held": 500, "available": 5_900, "in_payout": 0, "paid_out": 4_000}
    arguments = ("balances", "--shop", shop, "--seller", seller, "--json")
    assert cli(*arguments).json == {"shop": shop, "seller": seller, "balances": {"CNY": expected}}
    with harness.engine.begin() as connection:
        roll_up_postings(connection)
    everyone = {entry["seller"]: entry for entry in cli("balances", "--shop", shop, "--json").json}
    assert everyone == {
        seller: {"shop": shop, "seller": seller, "balances": {"CNY": expected}},
        "s-other": {
            "shop": shop,
            "seller": "s-other",
            "balances": {"CNY": {"held": 250, "available": 0, "in_payout": 0, "paid_out": 0}},
        },
    }
    assert "59.00 CNY" in cli("balances", "--shop", shop).out


def test_enrolled_seller_without_earnings_has_empty_balances(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop))
    ran = cli("balances", "--shop", shop, "--seller", seller, "--json")
    assert (ran.exit_code, ran.json) == (0, {"shop": shop, "seller": seller, "balances": {}})


def test_trace_shows_the_order_lifecycle_in_order(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order = harness.released_order(shop, splits={"s-1": 700, "s-2": 300})
    harness.send_orders(order_paid(shop, order | {"buyer_id": "somebody else"}))
    ran = cli("trace", "--shop", shop, "--order", order["order_id"], "--json")
    assert ran.exit_code == 0
    assert ran.json["payments"][0]["state"] == "received"
    assert {hold["state"] for hold in ran.json["holds"]} == {"released"}
    assert sorted(entry["kind"] for entry in ran.json["entries"]) == [
        "held",
        "held",
        "payment_funded",
        "payment_received",
        "released",
        "released",
    ]
    assert sorted(event["type"] for event in ran.json["events"]) == [
        "hold.released",
        "hold.released",
        "order.funded",
        "order.held",
        "order.rejected",
    ]
    # The conflicting duplicate came as a message of its own.
    assert [message["type"] for message in ran.json["messages"]] == ["order.paid", "order.paid"]
    assert ran.json["state"] == "released"
    assert "why" not in ran.json
    times = [line["at"] for line in ran.json["timeline"]]
    assert times == sorted(times)
    shown = cli("trace", "--shop", shop, "--order", order["order_id"]).out
    assert "released to s-1" in shown
    assert "7.00 CNY" in shown


def test_trace_shows_disputes_refunds_and_mismatched_credits(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data(splits={"s-1": 700})
    dispute = fresh("d")
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, amount=699)), bank_credited(credit_data(order)))
    harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute))
    harness.send_buyer_requests(dispute_resolved(shop, dispute, {"s-1": 200}))
    traced = cli("trace", "--shop", shop, "--order", order["order_id"], "--json").json
    fits = {credit["amount_minor"]: credit["payment_id"] is not None for credit in traced["bank_credits"]}
    assert fits == {699: False, 700: True}
    assert traced["disputes"][0]["state"] == "resolved"
    assert traced["refunds"][0]["amount_minor"] == 200
    assert {"hold.frozen", "hold.unfrozen", "hold.refunded", "dispute.accepted"} <= {
        event["type"] for event in traced["events"]
    }
    assert "refund_reserved" in {entry["kind"] for entry in traced["entries"]}


def test_trace_shows_why_an_order_is_still_held(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data(splits={"s-1": 700})

    def why() -> tuple[str, str, str]:
        traced = cli("trace", "--shop", shop, "--order", order["order_id"], "--json").json
        return traced["state"], traced["why"], traced["holds"][0]["why"]

    harness.send_orders(order_paid(shop, order))
    assert why() == ("held", "no_credit", "no_credit")
    harness.send_bank_events(bank_credited(credit_data(order, amount=699)))
    assert why() == ("held", "other_amount", "other_amount")
    shown = cli("trace", "--shop", shop, "--order", order["order_id"]).out
    assert "it waits: a credit arrived with a different amount" in shown
    credit = credit_data(order)
    harness.send_bank_events(bank_credited(credit))
    assert why() == ("held", "period", "period")
    harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=fresh("d")))
    assert why() == ("held", "disputed", "disputed")
    harness.send_bank_events(bank_debited(credit | {"reason": "MD06", "statement_line": fresh("l")}))
    assert why()[1] == "charged_back"


def test_trace_of_a_rejected_order_shows_its_rejection(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data(protection_days=2)
    harness.send_orders(order_paid(shop, order))
    traced = cli("trace", "--shop", shop, "--order", order["order_id"], "--json").json
    assert traced["payments"] == []
    assert [event["data"]["reason"] for event in traced["events"]] == ["invalid_data"]


def test_a_trace_of_a_withdrawal_shows_no_secret(cli: Holdfast, harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=1_000)
    for id_, password in (("w-right", {}), ("w-wrong", {"password": WRONG_PASSWORD})):
        harness.seller_withdraws(platform.withdraws(seller, 600, withdrawal_id=id_, **password))
    right = cli("trace", "--shop", shop, "--withdrawal", "w-right", "--json")
    assert right.json["transfers"][0]["state"] == "settled"
    assert {event["type"] for event in right.json["events"]} == {
        "withdrawal.accepted",
        "payout.submitted",
        "payout.settled",
    }
    assert right.json["withdrawals"][0]["destination"].endswith("3000")
    assert "DE89370400440532013000" not in right.out
    assert "sealed" not in right.out
    wrong = cli("trace", "--shop", shop, "--withdrawal", "w-wrong", "--json").json
    assert wrong["withdrawals"][0]["reason"] == "wrong_password"
    assert wrong["entries"] == []


def test_json_output_is_one_valid_document(cli: Holdfast) -> None:
    for arguments in (("shop", "list"), ("audit",), ("keys", "public"), ("quarantine", "list")):
        json.loads(cli(*arguments, "--json").out)


def test_trace_finds_an_order_by_bank_entry_and_withdrawal_by_transfer(
    cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness]
) -> None:
    bank = ScriptedBank(submit=[SETTLED, SETTLED])
    harness = make_harness(bank)
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    platform = harness.platform(harness.a_shop())
    order = order_data()
    day = str(datetime.now(UTC).date())
    emitted = {"account": fresh("ACC"), "statement_id": fresh("st"), "booked_at": f"{day}T00:00:00Z"}
    line = credit_data(order, **emitted)
    harness.send_orders(order_paid(platform.shop, order))
    harness.send_bank_events(bank_credited(line))
    closed = statement_data(emitted["account"], day, 0, 10_000) | {"statement_id": emitted["statement_id"]}
    harness.send_bank_events(statement_closed(closed))
    credit = ("trace", "--bank-entry", "sim", str(line["statement_line"]))
    found = cli(*credit, "--json").json
    assert found["about"] == [{"shop": platform.shop, "order": order["order_id"]}]
    assert [statement["statement_id"] for statement in found["statements"]] == [emitted["statement_id"]]
    assert f"--order {order['order_id']}" in cli(*credit).out

    withdrawal = platform.withdraws(harness.a_seller(platform, available=5_000), 5_000)
    harness.seller_withdraws(withdrawal)
    harness.send_buyer_requests(refund_requested(platform.shop, order, {"s-1": 3_000}))
    paid, refunded = (transfer.end_to_end_id for transfer in bank.submitted)
    debit = {"bank_reference": "", "currency": "CNY", "reason": "ours", "kind": "transfer"}
    debit |= emitted | {"statement_line": fresh("line"), "amount": 5_000, "end_to_end_id": paid}
    harness.send_bank_events(bank_debited(debit))
    harness.execute("""
        INSERT INTO connector.payment_files (message_id, account, currency, instant, execution_day, stage,
                                             folder)
        VALUES ('HF1', 'ACC', 'CNY', false, now(), 'handed_over', '')
    """)
    harness.execute(
        "INSERT INTO connector.transfers (end_to_end_id, amount_minor, currency, account, instant, state,"
        " message_id) VALUES (:id, 5000, 'CNY', 'ACC', false, 'settled', 'HF1')",
        id=paid,
    )
    about = {"shop": platform.shop, "withdrawal": withdrawal.data.withdrawal_id}
    for asked in (("--transfer", paid), ("--bank-entry", "sim", str(debit["statement_line"]))):
        found = cli("trace", *asked, "--json").json
        assert (found["about"], found["instruction"]["state"]) == ([about], "settled")
        assert [row["line"] for row in found["lines"]] == [debit["statement_line"]]
        assert [row["file"] for row in found["files"]] == ["HF1"]
    ours = ("--shop", platform.shop)
    traced = cli("trace", *ours, "--withdrawal", about["withdrawal"], "--json").json
    assert [row["file"] for row in traced["bank_files"]] == ["HF1"]
    of_refund = cli("trace", "--transfer", refunded, "--json").json
    assert of_refund["about"][0]["order"] == order["order_id"]
    assert cli("trace", "--transfer", "nobody's").exit_code == 1
    assert cli("trace", "--transfer", paid, *ours).exit_code == 2
    credited, paid_out = (f"sim/{entry['statement_line']}" for entry in (line, debit))
    named = _lines_in_statement(cli, platform.shop)
    assert (named["payment_funded", credited], named["payout_settled", paid_out]) == (10_000, 5_000)


def _lines_in_statement(holdfast: Holdfast, shop: str) -> dict[tuple[str, str], int]:
    """Return the amounts by posting kind and bank entry."""
    whole = ("--shop", shop, "--from", "2000-01-01T00:00:00Z", "--to", "2100-01-01T00:00:00Z")
    return {
        (movement["kind"], movement["bank_line"]): abs(movement["amount"])
        for account in holdfast("statement", *whole, "--json").json["accounts"]
        for movement in account["movements"]
        if movement["bank_line"]
    }
