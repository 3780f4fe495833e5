"""Status reports reach their own payment file, and a payment that the bank holds is visible."""

from datetime import UTC, datetime

import pytest
from prometheus_client import REGISTRY

from banks.iso20022.watch import report_problems
from holdfast.office.history.bank_trail import find_files
from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import shown, written


def gauge(connector, name):
    with connector.engine.begin() as connection:
        report_problems(connection, connector.profile, datetime.now(UTC))
    return REGISTRY.get_sample_value(f"holdfast_bank_{name}")


def dated(report, time):
    return report.replace(b"</GrpHdr>", f"<CreDtTm>2026-12-22T{time}</CreDtTm></GrpHdr>".encode())


@pytest.mark.parametrize("wrapper", [b"<conxml><Msg>%s</Msg><Msg>%s</Msg></conxml>", b"%s\n%s"])
@pytest.mark.parametrize("order", [1, -1])
def test_each_report_in_a_container_applies_to_its_own_file(connector, wrapper, order):
    first = written(connector, "w-1")
    second = written(connector, "w-2")
    reports = (iso.status_report(first, part="RJCT", reason="AM04"), iso.status_report(second, part="ACCP"))
    connector.receive("status.xml", wrapper % reports[::order])
    assert [connector.state("w-1"), connector.state("w-2")] == [("rejected", "AM04"), ("pending", None)]
    assert shown(connector, first)["sentence"] == "1 of 1 payments refused (AM04)"
    assert shown(connector, second)["sentence"] == "1 payments accepted"


def test_a_name_mismatch_holds_a_payment_until_the_bank_debits_it(connector):
    file = written(connector, "w-1", "w-2")
    connector.receive("1.xml", iso.status_report(file, "RVCM", payments=[("w-1", "RVNM"), ("w-2", "RCVC")]))
    reason = "RVNM (Verification of Payee: the name does not match)"
    assert connector.state("w-1") == ("pending", None)
    assert [payment["hold_reason"] for payment in shown(connector, file)["payments"]] == [reason, None]
    with connector.engine.begin() as connection:
        assert reason in find_files(connection, ["w-1"], [])[0]["reason"]
    assert gauge(connector, "payments_held") == 1

    debit = iso.Entry("10.00", "DBIT", "w-1", code="PMNT/ICDT/ESCT")
    connector.receive("2.xml", iso.statement([debit], "10.00", "0.00"))
    assert connector.state("w-1") == ("settled", None)
    assert shown(connector, file)["sentence"] == "2 payments accepted"
    assert gauge(connector, "payments_held") == 0


def test_a_batch_debit_without_the_held_payment_settles_the_others(connector):
    names = ("w-1", "w-2", "w-3")
    file = written(connector, *names)
    connector.receive("1.xml", iso.status_report(file, "PART", payments=[("w-1", "RVNM")]))
    others = iso.Entry("20.00", "DBIT", code="PMNT/ICDT/ESCT", batch=file)
    connector.receive("2.xml", iso.statement([others], "30.00", "10.00"))
    assert [connector.state(name)[0] for name in names] == ["pending", "settled", "settled"]
    released = iso.Entry("10.00", "DBIT", code="PMNT/ICDT/ESCT", batch=file)
    connector.receive("3.xml", iso.statement([released], "10.00", "0.00", sequence=2))
    assert connector.state("w-1")[0] == "settled"


@pytest.mark.parametrize(
    ("code", "time", "state", "held"),
    [
        ("ACCP", "13:00:00", "pending", 0),
        ("ACCP", "11:00:00", "pending", 1),
        ("RJCT", "13:00:00", "rejected", 0),
    ],
)
def test_only_a_newer_status_report_ends_the_banks_hold_on_a_payment(connector, code, time, state, held):
    file = written(connector, "w-1")
    connector.receive("1.xml", dated(iso.status_report(file, "RVNM"), "12:00:00"))
    connector.receive("2.xml", dated(iso.status_report(file, code), time))
    assert connector.state("w-1")[0] == state
    assert gauge(connector, "payments_held") == held


def test_status_report_without_a_status_leaves_the_payment_files_state_unchanged(connector):
    file = written(connector, "w-1")
    connector.receive("1.xml", iso.status_report(file))
    assert shown(connector, file)["state"] == "written"


@pytest.mark.parametrize("name", ["UNKNOWN", ""])
def test_rejection_naming_no_known_payment_file_is_reported_and_fails_no_payment(connector, name):
    file = written(connector, "w-1")
    connector.receive("1.xml", iso.status_report("PAYROLL-7", "ACCP"))
    assert gauge(connector, "rejections_unmatched") == 0
    report = iso.status_report(name, "RJCT", reason="FF01")
    connector.receive("2.xml", report.replace(b"</Rsn>", b"</Rsn><AddtlInf>Schema error</AddtlInf>"))
    assert shown(connector, "2.xml")["sentence"].endswith("(RJCT FF01, see the text in the bank's report)")
    assert gauge(connector, "rejections_unmatched") == 1
    assert connector.state("w-1") == ("pending", None)
    assert shown(connector, file)["state"] == "written"
