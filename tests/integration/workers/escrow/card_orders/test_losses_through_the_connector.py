"""Carts of A 60.00 and B 40.00 with 10 % commission, paid in Stripe's reports that the connector reads."""

import pytest

from holdfast.office.cards.commands import AddProvider
from tests.integration.banks.iso20022.connector_process import environment
from tests.integration.command_support.connected_bank import STRIPE, bank, stripe_report
from tests.workflow_support.books import balance
from tests.workflow_support.cards import CardShop, audit_findings
from tests.workflow_support.events import refund_requested

pytestmark = pytest.mark.release

__all__ = ["bank", "environment"]


def test_each_seller_is_paid_only_for_items_that_the_buyer_kept(cli, harness, bank):
    shop = CardShop(harness, currency="EUR", fee_bps=1_000)
    shop.command(AddProvider(name=shop.provider, shop=shop.id, format="stripe", payer_account=STRIPE))
    disputed, refunded, short = carts = [
        shop.order(splits={f"a{n}": 6_000, f"b{n}": 4_000}) for n in range(3)
    ]

    def payout(day, *rows):
        name = f"po_{day}"
        bank.deliver({f"{shop.provider}_{name}.csv": stripe_report(name, rows)}, events=1)
        bank.statements(day, sum(gross for _, _, gross, _ in rows), "STRIPE", STRIPE)

    harness.send_buyer_requests(refund_requested(shop.id, short, {"b2": 4_000}))
    payout(0, ("charge", disputed, 10_000, 0), ("charge", refunded, 10_000, 0), ("charge", short, 6_000, 0))
    shop.release(*carts)
    shop.assign(disputed, "dp_1", {"a0": 6_000})
    payout(1, ("dispute", disputed, -6_000, 0), ("refund", refunded, -6_000, 0))
    shop.assign(refunded, "re_1", {"a1": 6_000})

    def has(seller_id):
        return balance(harness.engine, shop.id, seller_id, currency="EUR").get("available", 0)

    assert [(has(f"a{n}"), has(f"b{n}")) for n in range(3)] == [(0, 3_600), (0, 3_600), (5_400, 0)]
    assert shop.balances()["fees"] == 1_400
    assert shop.surplus() == 0
    assert audit_findings(harness.engine) == {}
