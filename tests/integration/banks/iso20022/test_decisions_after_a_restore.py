"""Operators' decisions about statements read by an earlier release, or read again after a restore."""

from datetime import date

from banks.iso20022.payments import file_store
from banks.iso20022.statements import decision_store
from tests.integration.banks.iso20022.earlier_releases import read_as_release
from tests.integration.banks.iso20022.exported_ranges import breaks, start_again
from tests.workflow_support import iso_files as iso
from tests.workflow_support.exports import Booking, export
from tests.workflow_support.iso_connector import written


def test_batch_debit_with_a_cancelled_payment_stays_unmatched_in_a_file_of_release_0_11(bank):
    """That release published the debit with kind `other`."""
    file = written(bank, "w-1", "w-2", "w-3")
    debit = iso.Entry("20.00", "DBIT", code="PMNT/ICDT/ESCT", batch=file, servicer_reference="B-1")
    bank.receive("status.xml", iso.status_report(file, payments=[("w-1", "RJCT"), ("w-2", "RVNM")]))
    with bank.engine.begin() as connection:
        file_store.cancel_payments(connection, file, ["w-2"])
    read_as_release(bank, "0.11", iso.statement([debit], "20.00", "0.00"))
    assert [(line["amount"], line["kind"]) for line in bank.emitted()] == [(2_000, "other")]


def test_assigned_debit_repeated_in_a_longer_export_causes_no_statement_gap(bank):
    history = [
        Booking(date(2026, 12, 7), 70, bank_id="B-1"),
        Booking(date(2026, 12, 9), -10, text="", bank_id="B-2"),
        Booking(date(2026, 12, 14), 5, bank_id="B-3"),
    ]
    file = written(bank, "w-1")
    bank.receive("first.xml", export(history, date(2026, 12, 7), date(2026, 12, 9), "camt.053"))
    [debit] = bank.query("SELECT statement_line FROM connector.lines WHERE NOT is_credit")
    with bank.engine.begin() as connection:
        decision_store.add(connection, file, ["w-1"], debit=debit)
    bank.reader.read_new()

    # The machine is lost with its folder `done`.
    start_again(bank, "camt.053")
    bank.writer.start()
    bank.receive("again.xml", export(history, date(2026, 12, 7), date(2026, 12, 14), "camt.053"))
    assert bank.state("w-1") == ("settled", None)
    assert breaks(bank) == []
