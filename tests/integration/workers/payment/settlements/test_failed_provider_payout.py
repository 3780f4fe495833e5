"""A provider's payout fails, and the connector reads the repeat's credit before the repeat's report."""

import pytest

from holdfast.office.cards.commands import AddProvider
from tests.integration.banks.iso20022.connector_process import environment
from tests.integration.command_support.connected_bank import STRIPE, bank, stripe_report
from tests.workflow_support.cards import CardShop, audit_findings

pytestmark = pytest.mark.release

__all__ = ["bank", "environment"]


def test_documented_steps_for_a_failed_payout_need_no_deposit(cli, harness, bank):
    shop = CardShop(harness, currency="EUR", fee_bps=1_000)
    shop.command(AddProvider(name=shop.provider, shop=shop.id, format="stripe", payer_account=STRIPE))
    order = shop.order()

    def report(name, row):
        bank.deliver({f"{shop.provider}_{name}.csv": stripe_report(name, [row])}, events=1)

    report("po_failed", ("charge", order, 10_000, 200))
    bank.statements(0, 9_800, "STRIPE", STRIPE)
    report("po_repeat", ("payout_reversal", {}, 9_800, 0))
    for step, *options in (("match", "--from-shop"), ("resolve", "--all", "--to-shop")):
        ran = cli.approved("provider", step, shop.provider, "po_repeat", *options, "--why", "a repeat")
        assert ran.exit_code == 0, ran.err
        harness.relay()
        assert shop.surplus() == 0
    shop.release(order)
    shop.scan()
    settlements = cli("provider", "settlements", "--shop", shop.id, "--json").json
    assert [settlement["state"] for settlement in settlements] == ["booked", "booked"]
    assert shop.balances() == {"bank_cash": -9_800, "available": 9_000, "fees": 800}
    assert shop.surplus() == 0
    assert audit_findings(harness.engine) == {}
