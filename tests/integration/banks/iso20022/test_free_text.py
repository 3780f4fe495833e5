"""A bank's free text may name the payee, so only the bank's own file keeps it."""

import pytest
from structlog.testing import capture_logs

from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import TABLES, shown, written
from tests.workflow_support.statement_files import entry, statement, tag, tx

TEXT = "Otto Fern DE89370400440532013000"


def journal(connector):
    return str(
        [connector.query(f"SELECT t::text FROM connector.{table} AS t") for table in TABLES.split(", ")]
    )


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("status", ["RJCT", "ACCP"])
@pytest.mark.parametrize("is_ours", [True, False])
@pytest.mark.parametrize(
    "reason",
    [f"<Rsn><Cd>AC04</Cd></Rsn><AddtlInf>{TEXT}</AddtlInf>", f"<Rsn><Prtry>{TEXT}</Prtry></Rsn>"],
    ids=["AddtlInf", "Prtry"],
)
def test_a_status_reports_text_reaches_neither_the_journal_nor_the_log(connector, status, is_ours, reason):
    file = written(connector, "w-1")
    report = iso.status_report(file if is_ours else "OTHER", "RJCT").replace(b"RJCT", status.encode())
    assert b"<Rsn><Cd>AC04</Cd></Rsn>" in report
    with capture_logs() as logs:
        connector.receive("1.xml", report.replace(b"<Rsn><Cd>AC04</Cd></Rsn>", reason.encode()))
    assert shown(connector, "1.xml")["state"] == "read"
    assert [word for word in TEXT.split() if word in f"{journal(connector)} {logs}"] == []


def test_a_returns_reason_keeps_only_its_code(bank):
    written(bank, "w-1", "w-2")
    returns = [
        entry("10.00", tx("10.00", e2e=name, more=tag("RtrInf/Rsn/Prtry", reason)))
        for name, reason in (("w-1", "R02 Otto Fern"), ("w-2", "OTTO FERN"))
    ]
    reversal = entry("-5.00", tx("5.00", more=tag("RtrInf/Rsn/Prtry", "Otto Fern")))
    bank.send(statement("0", "15", *returns, reversal))
    assert bank.query("SELECT reason FROM connector.transfers ORDER BY seq") == ["R02", "NARR"]
    assert "fern" not in journal(bank).lower()


def test_retention_removes_the_banks_free_text_that_earlier_versions_stored(connector):
    old = written(connector, "w-1")
    new = written(connector, "w-2")
    connector.receive("1.xml", iso.status_report(old, "RJCT", reason="AC04"))
    connector.receive("2.xml", iso.status_report("OTHER", "RJCT", reason="FF01"))
    for table in ("payment_files", "received_files"):
        connector.execute(
            f"UPDATE connector.{table} SET sentence = regexp_replace(sentence, ' [(].*', ': AC04 {TEXT}')"
        )
    assert journal(connector).count(TEXT) == 3
    connector.receive("3.xml", iso.status_report(new, "RJCT", reason="AM04"))
    connector.apply_retention()
    assert TEXT not in journal(connector)
    assert [shown(connector, end_to_end_id)["sentence"] for end_to_end_id in (old, new)] == [
        "1 of 1 payments refused",
        "1 of 1 payments refused (AM04)",
    ]
