"""A shop moves to Holdfast: a month of Stripe's reports and the bank's statements, read by the connector."""

from datetime import timedelta

import pytest

from holdfast.office.cards.commands import AddProvider
from tests.integration.banks.iso20022.connector_process import environment
from tests.integration.command_support.client_accounts import BY_TWO, safeguarded
from tests.integration.command_support.connected_bank import STRIPE, bank, stripe_report
from tests.workflow_support import iso_files as iso
from tests.workflow_support.cards import CardShop, audit_findings
from tests.workflow_support.events import an_event, refund_requested

pytestmark = pytest.mark.release

__all__ = ["bank", "environment"]


def cancelled_order(shop):
    order = shop.order(4_000)
    event = an_event(f"/shops/{shop.id}", "order.cancelled", {"order_id": order["order_id"]})
    shop.harness.send_buyer_requests(event)
    return order


def test_a_month_reconciles_with_at_most_one_approval_per_settlement(cli, harness, bank):
    shop = CardShop(harness, currency="EUR")
    shop.command(AddProvider(name=shop.provider, shop=shop.id, format="stripe", payer_account=STRIPE))
    deposit = bank.statements(0, 30_000, "deposit", iso.BUYERS)
    assert cli("shop", "deposit", "sim", deposit, "--shop", shop.id, *BY_TWO).exit_code == 0
    earlier = {"provider_reference": "pi_before"}
    sold = []
    shops_own = []

    def sales(count):
        orders = [shop.order(10_000) for _ in range(count)]
        sold.extend(orders)
        return [("charge", order, 10_000, 175) for order in orders]

    def payout(name, day, *rows):
        """Deliver a payout's report and bank entry, and approve its earlier sales with one command."""
        bank.deliver({f"{shop.provider}_{name}.csv": stripe_report(name, rows)}, events=1)
        bank.statements(day, sum(gross - fee for *_, gross, fee in rows), "STRIPE", STRIPE)
        shops_own.extend((gross if order in (earlier, {}) else 0) - fee for _, order, gross, fee in rows)
        assert "provider_deduction" not in {shop.why(order) for order in sold}
        assert 0 not in shop.credited(*sold), "no order waits for the approval"
        if any(order is earlier for _, order, *_ in rows):
            ran = cli("provider", "resolve", shop.provider, name, "--all", "--to-shop", *BY_TWO)
            assert ran.exit_code == 0, ran.err
            harness.relay()
        ran = cli("reconcile", "--account", iso.OURS, "--day", str(bank.start + timedelta(day)), "--json")
        assert ran.exit_code == 0, ran.out
        assert (ran.json["closing"], ran.json["difference"], ran.json["in_transit"]) == (bank.balance, 0, [])

    at_once = cancelled_order(shop)
    later = cancelled_order(shop)
    payout(
        "po_1",
        7,
        *sales(5),
        *[("refund", earlier, -2_000, 0)] * 5,
        ("dispute", earlier, -3_000, 1_500),
        ("charge", earlier, 2_500, 60),
        ("charge", at_once, 4_000, 85),
        ("refund", at_once, -4_000, 0),
        ("fee", {}, -200, 0),
    )
    payout("po_2", 14, *sales(3), ("charge", later, 4_000, 85))
    harness.send_buyer_requests(refund_requested(shop.id, sold[0], {"s-1": 3_000}))
    returned = [("refund", later, -4_000, 0), ("refund", sold[0], -3_000, 0), ("refund", earlier, -900, 0)]
    payout("po_3", 21, *returned)
    payout("po_4", 30, *sales(2), ("refund", sold[1], -500, 0), ("refund_failure", sold[1], 500, 0))

    assert cli("reconcile", "--full").exit_code == 0
    assert [settlement["state"] for settlement in cli("provider", "settlements", "--json").json] == [
        "booked"
    ] * 4
    assert shop.balances() == {
        "bank_cash": -bank.balance,
        "held": 10 * 10_000 - 3_000,
        "fees": 30_000 + sum(shops_own),
    }
    assert safeguarded(cli, "EUR")["difference"] == 0
    assert audit_findings(harness.engine) == {}
