"""
After a restore, a debit that no sent payment explains stops payouts.

After the bank's list, that is a debit with an id of our form. If 0.13 has accepted a copy, it is any.
"""

from datetime import timedelta
from uuid import uuid4

import pytest
from sqlalchemy import create_engine

from banks.iso20022.payments.completeness_store import Proof, record_proof
from holdfast.office.repair import commands
from infra.postgres.namespace import use_schema
from infra.postgres.roles import role_name
from infra.settings import read_schema
from tests.integration.holdfast.office.bank.marketplace import EVIDENCE, debit
from tests.workflow_support.iso_connector import die, publish
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery import restore_reconciliation
from workers.recovery.restore_reconciliation import resolve_recovered_losses
from workers.recovery.store import find_known_transfers

LOST_ID = "5c1e9a7b3d2f5048a6c8e0b2d4f61a3e"
RESUME = ("recover", "resume")


@pytest.fixture(autouse=True)
def _bank_agrees_with_the_database(market, monkeypatch):
    """The database also has the transfers of earlier tests, which this test's connector has not seen."""

    def list_transfers(_bank):
        statuses = {"settled": BankStatus.SETTLED, "submitted": BankStatus.PENDING}
        with market.harness.engine.connect() as connection:
            known = find_known_transfers(connection)
        return [
            ListedTransfer(
                position=1,
                end_to_end_id=sent.end_to_end_id,
                status=statuses[sent.state],
                amount_minor=sent.amount_minor,
                currency=sent.currency,
            )
            for sent in known
            if sent.state in statuses
        ]

    monkeypatch.setenv("HOLDFAST_BANK_URL", "http://127.0.0.1:9")
    monkeypatch.setattr(restore_reconciliation, "list_transfers", list_transfers)
    yield
    market.harness.execute("DELETE FROM forgotten")


@pytest.fixture
def payout_engine(database_url):
    url = "postgresql+psycopg://" + database_url.split("://", 1)[1]
    as_worker = create_engine(url, connect_args={"options": f"-c role={role_name('payout')}"})
    use_schema(as_worker, read_schema())
    yield as_worker
    as_worker.dispose()


def record_loss(market, *proofs, hours_later=4):
    """Record a loss that began at 13:00 today, was replayed completely, and has these proofs."""
    market.pass_hours(hours_later)
    loss_id = uuid4()
    market.harness.execute(
        """
        INSERT INTO forgotten (forgotten_id, forgotten_from, forgotten_until, mark, server, actions, state,
                               replayed_at)
        VALUES (:id, :now, :now, '{}', '{}', '[]', 'replayed', :replayed_at)
        """,
        id=loss_id,
        now=market.now,
        replayed_at=market.now - timedelta(minutes=1),
    )
    with market.harness.engine.begin() as connection:
        for proof in proofs:
            record_proof(connection, loss_id, market.now, proof)


def find_debits(market):
    decisions = market.cli("recover", "report", "--json").json["decisions"]
    return [decision for decision in decisions if decision["what"] == "debit_without_payment"]


def is_stopped(market):
    return market.harness.value("SELECT EXISTS (SELECT FROM stopped_payouts)")


def confirm_that_the_bank_has_no_file(market):
    market.succeed("bank", "files", "confirm", "--none-in-transit", "--count", "0", *EVIDENCE)


@pytest.mark.parametrize("details", [{"end_to_end_id": LOST_ID}, {"batch": "HFNR6JLFHCQEWMJW"}])
def test_unknown_debit_is_reported_with_its_remedy(market, details):
    record_loss(market, Proof.COPY)
    assert market.cli("recover", "report").exit_code == 0
    day = market.end_day(debit(20_000, **details))

    [finding] = find_debits(market)
    [entry] = market.debits_in_suspense()
    assert finding["subject"] == entry["statement_line"]
    assert f"200.00 EUR at haus on {day}" in finding["detail"]
    assert "do not write it off" in finding["remedy"]
    assert "holdfast bank files confirm" in finding["remedy"]
    assert market.cli("recover", "report").exit_code == 1


@pytest.mark.parametrize(
    ("proofs", "findings"),
    [
        ([Proof.STAMP], 0),
        ([Proof.COPY, Proof.STAMP], 1),
        ([Proof.BANK_LIST, Proof.COPY], 1),
    ],
)
def test_unknown_debit_is_reported_only_if_recovery_relies_on_copied_payment_files(market, proofs, findings):
    record_loss(market, *proofs)
    market.end_day(debit(20_000))
    assert len(find_debits(market)) == findings


@pytest.mark.parametrize(("hours_later", "findings"), [(4, 0), (-7, 1)], ids=["at 13:00", "at 02:00"])
def test_previous_days_debit_is_reported_unless_data_loss_began_after_midnight_everywhere(
    market, hours_later, findings
):
    market.end_day(debit(20_000))
    record_loss(market, Proof.COPY, hours_later=hours_later)
    assert len(find_debits(market)) == findings


def test_debit_is_reported_as_soon_as_the_connector_has_read_it(market):
    record_loss(market, Proof.COPY)
    market.send_statement(market.today, debit(20_000))
    assert market.debits_in_suspense() == []
    assert len(find_debits(market)) == 1
    market.run_connector()
    assert len(find_debits(market)) == 1


@pytest.mark.parametrize("debits", [1, 2])
def test_debit_of_a_sent_payment_is_not_reported(market, debits):
    file = market.withdraw(a=20_000)
    market.run_client()
    [payment] = market.payments(file)
    record_loss(market, Proof.COPY)
    market.end_day(*[debit(20_000, end_to_end_id=payment)] * debits)
    assert find_debits(market) == []


def test_payment_waiting_in_the_connector_is_not_sent_after_its_debit(market, payout_engine):
    market.harness.seller_withdraws(market.shop.platform.withdraws("s-a", 20_000, currency="EUR"))
    [payment] = market.connector.query("SELECT end_to_end_id FROM connector.transfers")
    record_loss(market, Proof.COPY)
    market.end_day(debit(20_000, end_to_end_id=payment))

    assert resolve_recovered_losses(payout_engine, None)
    assert market.cli(*RESUME, "--operator", "ada", "--why", "alone").exit_code == 2
    market.run_connector()
    market.run_client()
    assert market.paid() == {"a": 0, "b": 0}


def test_replayed_debit_of_an_apparently_unsent_file_is_reported(market):
    """
    The debit is replayed from the broker, where the connector published it before the restore. The
    restored connector has not read the statement that contains it.
    """
    market.harness.seller_withdraws(market.shop.platform.withdraws("s-a", 20_000, currency="EUR"))
    market.pass_hours(1)
    assert die(market.connector, "payments: noted", market.write)
    [payment] = market.connector.query("SELECT end_to_end_id FROM connector.transfers")
    record_loss(market, Proof.COPY)
    market.send_statement(market.today, debit(20_000, end_to_end_id=payment))
    market.book(publish(market.connector))
    market.connector.execute("UPDATE connector.transfers SET state = 'pending', settled_line = NULL")
    assert len(find_debits(market)) == 1


def test_debit_with_our_id_stops_payouts_after_a_wrong_list(market, payout_engine):
    market.harness.seller_withdraws(market.shop.platform.withdraws("s-a", 20_000, currency="EUR"))
    [payment] = market.connector.query("SELECT end_to_end_id FROM connector.transfers")
    record_loss(market)
    confirm_that_the_bank_has_no_file(market)
    # As the connector does once it has stored the list.
    market.connector.execute("UPDATE connector.loss_checks SET listed = NULL")
    market.end_day(debit(20_000, end_to_end_id=payment), debit(500, end_to_end_id="CHARGE-1"))

    [finding] = find_debits(market)
    assert payment in finding["detail"]
    resolve_recovered_losses(payout_engine, None)
    assert market.harness.value("SELECT state FROM forgotten") == "replayed"


def test_bank_list_ends_the_finding_for_a_debit_without_our_id(market):
    record_loss(market, Proof.COPY)
    market.end_day(debit(20_000))
    confirm_that_the_bank_has_no_file(market)
    assert find_debits(market) == []


def test_booking_a_refund_paid_by_hand_lets_payouts_resume(market, payout_engine):
    record_loss(market, Proof.COPY)
    market.end_day(debit(20_000, end_to_end_id="REFUND-4711"))
    [finding] = find_debits(market)
    market.succeed("book", "write-off", "haus", finding["subject"])
    resolve_recovered_losses(payout_engine, None)
    assert not is_stopped(market)


@pytest.mark.parametrize("quoted_id", [LOST_ID, LOST_ID.upper()])
def test_unknown_debit_with_our_payment_id_stays_reported_after_a_write_off(market, quoted_id):
    record_loss(market, Proof.BANK_LIST)
    market.end_day(debit(20_000, end_to_end_id=quoted_id))
    [finding] = find_debits(market)
    market.succeed("book", "write-off", "haus", finding["subject"], "--no-payout")
    assert find_debits(market) == [finding]


def test_two_operators_can_resume_payouts_despite_an_unknown_debit_only_by_overriding_it(market):
    record_loss(market, Proof.COPY)
    market.end_day(debit(20_000))
    [finding] = find_debits(market)
    assert "--override debit_without_payment=1" in market.refusal(*RESUME)
    result = market.succeed(*RESUME, "--override", "debit_without_payment=1")
    assert f"overridden: debit_without_payment {finding['subject']}: 200.00 EUR" in result.out
    assert not is_stopped(market)
    assert find_debits(market) == []


def deliver_debit_after_the_comparison(market, monkeypatch, module):
    compare = module.find_decisions

    def find_decisions(*arguments):
        found = compare(*arguments)
        market.send_statement(market.today, debit(20_000))
        return found

    monkeypatch.setattr(module, "find_decisions", find_decisions)


def test_debit_arriving_during_the_comparison_blocks_manual_resumption(market, monkeypatch):
    record_loss(market, Proof.COPY)
    deliver_debit_after_the_comparison(market, monkeypatch, commands)
    assert "has just arrived" in market.refusal(*RESUME)
    assert is_stopped(market)


def test_debit_arriving_during_the_comparison_blocks_automatic_resumption(market, monkeypatch, payout_engine):
    record_loss(market, Proof.COPY)
    deliver_debit_after_the_comparison(market, monkeypatch, restore_reconciliation)
    resolve_recovered_losses(payout_engine, None)
    assert is_stopped(market)
