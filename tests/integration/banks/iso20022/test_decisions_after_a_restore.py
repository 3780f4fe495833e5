"""Operators' decisions meet statements that were first read under other conditions."""

from banks.iso20022.payments import file_store
from tests.workflow_support import iso_files as iso
from tests.workflow_support.harness import unfinalized
from tests.workflow_support.iso_connector import written


def test_batch_debit_with_a_cancelled_payment_keeps_the_line_that_release_0_11_gave_it(bank):
    file = written(bank, "w-1", "w-2", "w-3")
    debit = iso.Entry("20.00", "DBIT", code="PMNT/ICDT/ESCT", batch=file, servicer_reference="B-1")
    with unfinalized(bank.engine, "0148"):
        bank.receive("status.xml", iso.status_report(file, payments=[("w-1", "RJCT"), ("w-2", "RVNM")]))
        with bank.engine.begin() as connection:
            file_store.cancel_payments(connection, file, ["w-2"])
        bank.receive("statement.xml", iso.statement([debit], "20.00", "0.00"))
    assert [(line["amount"], line["kind"]) for line in bank.emitted()] == [(2_000, "other")]
