"""Adds to the books one case of each kind of work that operators finish in the console."""

from unittest.mock import patch

from holdfast.office.refunds.decision_commands import RequestRefund
from holdfast.office.sellers.erasure.commands import EraseSeller
from infra.settings import PausePayoutsOn
from tests.integration.holdfast.console.books import ACCOUNT, SHOP, an_order
from tests.workflow_support.banks import NO_ANSWER, REJECTED, ScriptedBank
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.days import today
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    dispute_opened,
    dispute_resolved,
    order_data,
    order_paid,
    refund_requested,
    statement_closed,
    statement_data,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.shops import HandlerShop, start_periods_at_delivery
from workers.payment.statement_entries.store import close_statements
from workers.relay import days
from workers.relay.reconciler import sweep

NEW_ACCOUNT = "55779911"


def a_credit(harness, entry, amount, reference="", **more):
    data = {"statement_line": entry, "amount": amount, "bank_reference": reference, "currency": "EUR"}
    harness.send_bank_events(
        bank_credited(data | {"booked_at": f"{today()}T00:00:00Z", "account": ACCOUNT} | more)
    )


def unpaid_orders(harness, **amounts):
    """Send orders of seller s-4; `o_7=500` is order o-7 with the reference LANTERN-7."""
    orders = [an_order(name.replace("_", "-"), {"s-4": amount}) for name, amount in amounts.items()]
    harness.send_orders(*(order_paid(SHOP, order) for order in orders))
    return orders


def add_suspense(harness):
    """L-910 pays two orders, whose total is o-3003's. L-911 is short, and L-912 and L-913 pay one order."""
    unpaid_orders(harness, o_3001=3_000, o_3002=4_500, o_3003=7_500, o_3004=9_900, o_3005=20_000)
    a_credit(harness, "L-910", 7_500, text="Orders LANTERN-3001 and lantern-3002, thank you")
    a_credit(harness, "L-911", 9_850, "LANTERN-3004")
    a_credit(harness, "L-912", 12_000, text="First part of LANTERN-3005")
    a_credit(harness, "L-913", 8_000, text="Rest of LANTERN-3005")


def add_bank_failures(engine):
    """Refunds r-2 and r-3 have failed. The bank has long been silent about w-92 and r-4."""
    harness = Harness(engine, bank=ScriptedBank(submit=[REJECTED, REJECTED, NO_ANSWER]))
    for number, order in enumerate(unpaid_orders(harness, o_3102=6_000, o_3103=6_100, o_3104=6_200), 2):
        harness.send_bank_events(bank_credited(credit_data(order, account=ACCOUNT)))
        harness.send_buyer_requests(refund_requested(SHOP, order, {"s-4": 2_500}, refund_id=f"r-{number}"))
    withdrawal = harness.platform(SHOP).withdraws("s-5", 4_200, currency="EUR", withdrawal_id="w-92")
    harness.seller_withdraws(withdrawal)
    for table in ("transfers", "refunds"):
        harness.execute(f"UPDATE {table} SET sent_at = now() - interval '40 days' WHERE state = 'unknown'")
    harness.close()


def add_cards(harness):
    """
    Return a card shop in USD with every kind of open item.

    Settlement po-1 lacks 6.00 for its fees and has lines in review, and L-920 is the deposit. The credit
    L-921 does not name its settlement po-2.
    """
    shop = CardShop(harness, currency="USD")
    orders = [shop.order() for _ in range(4)]
    lines = [line("payment", order, fee=200) for order in orders[:3]]
    odd = [line("other", gross=500, line_id=f"txn-odd-{number}") for number in range(3)]
    shop.report(*lines, *odd, settlement_id="po-1")
    shop.entry(30_900, "PAYOUT po-1")
    shop.entry(600, text="Deposit for card fees", statement_line="L-920")
    shop.report(line("payment", orders[3]), settlement_id="po-2")
    shop.entry(10_000, text="Provider payout", statement_line="L-921")
    harness.send_buyer_requests(refund_requested(shop.id, orders[3], {"s-1": 900}, refund_id="r-card"))
    harness.execute("UPDATE refunds SET requested_at = now() - interval '15 days' WHERE refund_id = 'r-card'")
    harness.execute("UPDATE settlements SET received_at = now() - interval '6 days'")
    return shop


def add_won_dispute(harness):
    """The provider reverses the chargeback of the dispute d-won, which its shop had resolved as lost."""
    shop = CardShop(harness, currency="USD")
    shop.settle(line("payment", order := shop.order()))
    harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-won"))
    harness.send_buyer_requests(dispute_resolved(shop.id, "d-won", {"s-1": 1_100}))
    shop.settle(line("chargeback", order, -1_100))
    shop.settle(line("chargeback_reversal", order, 1_100))


def add_unmade_refund(harness):
    """Operators decided the card refund operators~1 two days ago, and the provider shows no sign of it."""
    shop = CardShop(harness, currency="USD")
    shop.settle(line("payment", order := shop.order()))
    shop.command(
        RequestRefund(shop=shop.id, refund="operators~1", order=order["order_id"], parts=["s-1=700"])
    )
    backdate_card_refunds(harness, order, "2 days")


def backdate_card_refunds(harness, order, interval):
    with harness.engine.begin() as connection:
        connection.exec_driver_sql("SET LOCAL session_replication_role = replica")
        connection.exec_driver_sql(
            "UPDATE operator_actions SET acted_at = now() - CAST(%s AS interval)"
            " WHERE details ->> 'order' = %s AND details ->> 'provider_total' IS NOT NULL",
            (interval, order["order_id"]),
        )


def cart_with_a_chargeback(office, *, is_released):
    shop = CardShop(office.harness, currency="EUR")
    shop.deposit(100_00)
    order = shop.order(splits={"a": 60_00, "b": 40_00})
    shop.settle(line("payment", order))
    if is_released:
        shop.release(order)
    shop.settle(line("chargeback", order, -40_00))
    shop.notify(order, "dp_1", "dispute lost", 40_00)
    return shop, order


def add_overdue_delivery(harness):
    """Return a shop whose paid order A-1 has missed its delivery deadline by two days."""
    shop = HandlerShop(harness, currency="EUR", fee_bps=1_000)
    start_periods_at_delivery(harness, shop.id)
    shop.entry(100_00, shop.order(100_00, order_id="A-1")["bank_reference"])
    harness.pass_protection(shop.id, "A-1", but_for="-2 days")
    sweep(harness.transactions, grace_seconds=60, queue_depth=lambda _: 0)
    return shop


def add_erased_seller(harness):
    """The erased seller s-gone has 9.75 EUR from an order that came afterwards."""
    harness.send_seller_requests(harness.platform(SHOP).enrols("s-gone"))
    execute(harness, EraseSeller(shop=SHOP, seller="s-gone", why="requested"))
    harness.send_orders(order_paid(SHOP, order := an_order("o-3300", {"s-gone": 1_000})))
    harness.send_bank_events(bank_credited(credit_data(order, account=ACCOUNT)))
    harness.pass_protection(SHOP, order["order_id"])
    harness.release(harness.value("SELECT hold_id FROM holds WHERE order_id = 'o-3300'"))


def add_cash_without_account(harness):
    """The 5.00 GBP on a newly registered account were booked without it, so today's check fails."""
    harness.execute(
        """INSERT INTO bank_accounts
               (bank_id, account_key, account, currency, purpose, is_iban, opening_minor, opening_day)
           VALUES ('sim', :account, :account, 'GBP', 'clients', false, 500, current_date - 1)""",
        account=NEW_ACCOUNT,
    )
    order = order_data(order_id="o-3200", splits={"s-4": 500}, currency="GBP")
    harness.send_orders(order_paid(SHOP, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.send_bank_events(statement_closed(statement_data(NEW_ACCOUNT, str(today()), 500, currency="GBP")))
    record_days(harness)


def record_days(harness):
    """Do as the relay does: record the days up to today, and check the failed ones again."""
    with harness.engine.begin() as connection:
        close_statements(connection)
    with patch.object(days, "_LOOK_AGAIN_SECONDS", -1.0):
        days.Days(harness.engine, PausePayoutsOn.NEVER, settled_seconds=-2 * 86_400).record()


def add_chores(office):
    """Add all cases; return the card shop."""
    harness = office.harness
    add_suspense(harness)
    add_bank_failures(harness.engine)
    harness.execute("UPDATE disputes SET opened_at = now() - interval '31 days'")
    harness.execute(
        "UPDATE sellers SET locked_by_failures = true, failed_attempts = 9 WHERE seller_id = 's-3'"
    )
    harness.execute(
        "UPDATE connector.transfers SET state = 'pending', hold_reason = 'under investigation'"
        " WHERE end_to_end_id = (SELECT min(end_to_end_id) FROM connector.transfers)"
    )
    add_cash_without_account(harness)
    add_won_dispute(harness)
    add_unmade_refund(harness)
    return add_cards(harness)
