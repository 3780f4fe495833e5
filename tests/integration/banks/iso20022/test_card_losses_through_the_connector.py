"""Stripe's reports and the bank's statements, read by a running connector, cost a seller each loss once."""

import subprocess
import sys
from datetime import timedelta

import pytest

from banks.keys import make_signing_key
from infra.files import write_whole
from tests.integration.banks.iso20022.connector_process import START_SECONDS, environment, take
from tests.workflow_support import iso_files as iso
from tests.workflow_support.books import balance, find_violations
from tests.workflow_support.cards import CardShop, provider_settled
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.events import an_event, bank_credited, bank_debited, refund_requested
from tests.workflow_support.inbound import Inbound

pytestmark = pytest.mark.release

__all__ = ["environment"]

HEADER = (
    "automatic_payout_id,balance_transaction_id,currency,customer_facing_currency,gross,fee,net,"
    "reporting_category,payment_intent_id"
)
# By seller of an order of 100.00: Stripe's rows on each of three days, and what the seller must have left.
ROWS = {
    "dashboard": ([[("charge", 100)], [("refund", -30)], []], 7_000),
    "dispute": ([[("charge", 100)], [("dispute", -40)], []], 6_000),
    "parts": ([[("charge", 100)], [("refund", -30)], [("refund", -20)]], 5_000),
    "failed": ([[("charge", 100)], [("refund", -30)], [("refund_failure", 30), ("refund", -30)]], 7_000),
    "won": ([[("charge", 100)], [("refund", -20), ("dispute", -80)], [("dispute_reversal", 80)]], 8_000),
    "captures": ([[("charge", 60)], [("charge", 40)], []], 10_000),
}


def test_each_kind_of_refund_or_chargeback_is_charged_to_the_seller_once(
    environment, harness, broker_url, tmp_path
):
    shop = CardShop(harness, currency="EUR")
    balances = [0]
    harness.execute("UPDATE providers SET format = 'stripe' WHERE provider = :name", name=shop.provider)
    orders = {seller: shop.order(splits={seller: 10_000}) for seller in ROWS}
    public_key = make_signing_key(tmp_path / "bank.key")
    inbound = Inbound(broker_url)

    def deliver(day):
        """Give the connector a day's report and statement, and book what it publishes."""
        rows = [(seller, *row) for seller, (days, _) in ROWS.items() for row in days[day]]
        report = [
            f"po_{day},txn_{day}_{at},eur,eur,{gross}.00,0.00,{gross}.00,{kind},{orders[seller]['provider_reference']}"
            for at, (seller, kind, gross) in enumerate(rows)
        ]
        write_whole(tmp_path / "in" / f"{shop.provider}_{day}.csv", "\n".join([HEADER, *report, ""]))
        harness.send_bank_events(provider_settled(take(inbound, public_key)))
        net = sum(gross for *_, gross in rows)
        on = iso.DAY + timedelta(days=day)
        balances.append(balances[-1] + net)
        debit = {"direction": "DBIT", "code": "PMNT/RDDT/ESDD"} if net < 0 else {}
        entry = iso.Entry(f"{abs(net)}.00", text=[f"STRIPE po_{day}"], day=on, **debit)
        opening, closing = (f"{balance}.00" for balance in balances[-2:])
        statement = iso.statement([entry], opening, closing, day=on, sequence=day + 1, message_id=f"M-{day}")
        write_whole(tmp_path / "in" / f"day-{day}.xml", statement.decode())
        booked = take(inbound, public_key)
        _closed = take(inbound, public_key)
        harness.send_bank_events((bank_debited if debit else bank_credited)(booked))
        harness.fire_timers("match_credits")

    def the_shop(type_, **data):
        harness.send_buyer_requests(an_event(f"/shops/{shop.id}", type_, data))

    with (tmp_path / "bank.log").open("w") as log:
        process = subprocess.Popen([sys.executable, "-m", "banks.iso20022"], env=environment, stderr=log)
    try:
        wait_until((tmp_path / "ready").exists, timeout_s=START_SECONDS)
        deliver(0)
        the_shop("dispute.opened", dispute_id="d-1", order_id=orders["dispute"]["order_id"], reason="fraud")
        for seller, amount in (("parts", 5_000), ("failed", 3_000)):
            harness.send_buyer_requests(refund_requested(shop.id, orders[seller], {seller: amount}))
        deliver(1)
        harness.send_buyer_requests(refund_requested(shop.id, orders["dashboard"], {"dashboard": 3_000}))
        the_shop("dispute.resolved", dispute_id="d-1", refunds=[{"seller_id": "dispute", "amount": 4_000}])
        deliver(2)
    finally:
        process.terminate()
        process.wait(30)
        inbound.close()

    shop.release(*orders.values())
    found = {seller: balance(harness.engine, shop.id, seller, currency="EUR") for seller in ROWS}
    expected = {seller: left for seller, (_, left) in ROWS.items()}
    assert {seller: accounts["available"] for seller, accounts in found.items()} == expected
    assert {"held", "refundable", "clearing", "suspense"}.isdisjoint(shop.balances())
    assert shop.balances()["bank_cash"] == -100 * balances[-1]
    assert find_violations(harness.engine) == {}
