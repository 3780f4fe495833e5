"""A currency that has left ISO 4217 stays valid for everything but new orders."""

from msgspec.structs import replace

from accounting.audit.inbox_signatures import prove_inbox
from schemas.inbound import hash_of_raw, validate_data
from tests.integration.command_support.command_runs import books_are_right
from tests.workflow_support.banks import ScriptedBank
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    order_data,
    order_paid,
    refund_requested,
    register_signers,
)
from workers.payment.orders import handlers


def audit_findings(harness):
    with harness.engine.begin() as connection:
        register_signers(connection)
        return prove_inbox(connection).broken


def test_existing_money_in_a_retired_currency_can_be_refunded_and_paid_out(cli, make_harness, monkeypatch):
    bank = ScriptedBank()
    harness = make_harness(bank)
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform)
    order = order_data(splits={seller: 15_000}, currency="BGN")
    with monkeypatch.context() as before:
        before.setattr(handlers, "WITHDRAWN_CURRENCIES", frozenset())
        [held] = harness.send_orders(order_paid(shop, order))
    assert harness.send_orders(order_paid(shop, order))[0].event_id == held.event_id
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.send_buyer_requests(refund_requested(shop, order, {seller: 2_000}))
    harness.pass_protection(shop, order["order_id"])
    harness.fire_timers()
    assert "130.00" in cli("balances", "--shop", shop, "--seller", seller).out
    claim = ("clawback", "add", "--shop", shop, "--seller", seller, "--why", "fraud")
    assert cli(*claim, "--amount", "30.00 BGN").out.startswith("clawed back 30.00 BGN")
    harness.seller_withdraws(platform.withdraws(seller, 10_000, currency="BGN"))
    assert [(transfer.amount_minor, transfer.currency) for transfer in bank.submitted] == [
        (2_000, "BGN"),
        (10_000, "BGN"),
    ]
    assert audit_findings(harness) == ()
    books_are_right(cli)


def test_new_order_in_a_retired_currency_is_refused_and_can_be_corrected(harness):
    shop = harness.a_shop()
    order = order_data(currency="BGN")
    [refused] = harness.send_orders(order_paid(shop, order))
    assert (refused.type, refused.data["reason"]) == ("order.rejected", "invalid_data")
    assert refused.data["detail"].startswith("currency: BGN")
    assert [
        emitted.type for emitted in harness.send_orders(order_paid(shop, order | {"currency": "EUR"}))
    ] == ["order.held"]
    assert audit_findings(harness) == ()


def test_audit_accepts_an_event_previously_refused_for_its_currency(harness):
    order = order_data(currency="BGN")
    invalid = validate_data("order.paid", order | {"currency": "ZZZ"})
    event = replace(
        order_paid(harness.a_shop(), order), data=invalid, content_hash=hash_of_raw("order.paid", order)
    )
    assert [emitted.type for emitted in harness.send_orders(event)] == ["order.rejected"]
    assert audit_findings(harness) == ()
