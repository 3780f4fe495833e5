"""A provider's CSV goes through the connector's events and one bank credit to funded orders."""

from tests.workflow_support.cards import CardShop, line, provider_settled
from tests.workflow_support.events import bank_credited, bank_debited
from tests.workflow_support.iso_connector import publish
from tests.workflow_support.iso_files import BUYERS, Entry, statement
from tests.workflow_support.provider_reports import generic


def test_card_orders_are_funded_once_both_report_and_bank_credit_arrive(connector, harness):
    shop = CardShop(harness, currency="EUR")
    shop.deposit(500)
    orders = [shop.order(amount) for amount in (10_000, 5_050)]
    first, second = (order["provider_reference"] for order in orders)
    report = generic(
        f"{shop.provider},po-77,l-1,payment,{first},100.00,2.00,98.00,EUR",
        f"{shop.provider},po-77,l-2,payment,{second},50.50,1.01,49.49,EUR",
    )
    connector.receive("report.csv", report.encode())
    harness.send_bank_events(*(provider_settled(event.data) for event in publish(connector)))
    assert shop.credited(*orders) == [0, 0]
    shop.entry(14_749, "PAYOUT po-77")
    assert shop.credited(*orders) == [10_000, 5_050]
    assert shop.balances()["fees"] == 199
    assert shop.surplus() == 0


def test_a_credit_without_the_settlements_id_is_recognised_by_the_providers_account(connector, harness):
    payer = "GB33BUKB20201555555555"
    shop = CardShop(harness, currency="EUR", payer=payer)
    order = shop.order(7_700)
    shop.report(line("payment", order))
    entries = [
        Entry("77.00", text=["STRIPE"], payer=account, servicer_reference=f"R-{number}")
        for number, account in enumerate((BUYERS, payer))
    ]
    connector.receive("statement.xml", statement(entries, closing="154.00"))
    credits_ = [event.data for event in publish(connector) if event.type == "bank.credited"]
    assert [data.get("counter_account") for data in credits_] == [None, payer]
    harness.send_bank_events(*map(bank_credited, credits_))
    harness.fire_timers("match_credits")
    assert shop.credited(order) == [7_700]


def test_debit_for_a_negative_settlement_is_matched_by_the_providers_account(connector, harness):
    payee = "GB94BARC10201530093459"
    shop = CardShop(harness, currency="EUR", payer=payee)
    shop.deposit(2_000)
    shop.report(line("fee", gross=-1_500))
    entries = [
        Entry("15.00", "DBIT", text=["STRIPE"], code="PMNT/RDDT/ESDD", payee=to, servicer_reference=to[:4])
        for to in (BUYERS, payee)
    ]
    connector.receive("statement.xml", statement(entries, opening="30.00"))
    debits = [event.data for event in publish(connector) if event.type == "bank.debited"]
    assert [data.get("counter_account") for data in debits] == [None, payee]
    harness.send_bank_events(*map(bank_debited, debits))
    assert shop.balances()["fees"] == 500
