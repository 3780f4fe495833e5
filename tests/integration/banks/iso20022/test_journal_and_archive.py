"""The connector on a real journal: payments are sent once whatever is lost; entries are published once."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

import pytest
from sqlalchemy.exc import OperationalError

from banks.iso20022 import lock
from banks.iso20022.book import reencrypt_payers
from banks.iso20022.formats.pain001 import read_payment_file
from banks.iso20022.lock import ConnectorLock
from banks.iso20022.payments import store
from banks.iso20022.payments.writing import FilesMissing
from banks.iso20022.transport.kept_files import KeptFiles
from banks.startup_errors import CannotStart
from banks.wire import RequestRefused
from infra import failpoints
from infra.crypto.encryption import Vault
from infra.postgres.advisory_locks import AdvisoryLock
from infra.startup import LockTaken
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.iso_connector import Connector
from tests.workflow_support.races import wait_for_waiters


def test_payouts_lost_in_a_restore_are_never_paid_again(connector: Connector) -> None:
    assert connector.pay("w-1")["state"] == "pending"
    assert connector.write() == 1
    assert connector.paid() == ["w-1"]
    connector.forget_everything()
    # The payout worker submits it again, and queries the transfers that it submitted before.
    assert connector.pay("w-1")["state"] == "pending"
    connector.pay("w-2", 500)
    assert connector.write() == 1, "the file that is known again has left already"
    assert sorted(connector.paid()) == ["w-1", "w-2"]
    connector.forget_everything()
    assert connector.state("w-2") == ("pending", None)
    with pytest.raises(RequestRefused, match="never_seen"):
        connector.book.find("w-3")
    with pytest.raises(RequestRefused, match="conflicting_duplicate"):
        connector.pay("w-2", 501)


def test_missing_archived_files_block_writing_until_operators_decide(connector: Connector) -> None:
    connector.pay("w-1")
    connector.write()
    with pytest.raises(LockTaken, match="another connector"):
        KeptFiles(connector.profile.folders.kept)
    [kept] = connector.kept.names()
    content = connector.kept.path(kept).read_bytes()
    connector.kept.path(kept).unlink()
    connector.pay("w-2")
    with pytest.raises(FilesMissing, match=kept):
        connector.write()
    assert connector.paid() == ["w-1"]
    assert connector.query(
        "SELECT message_id FROM connector.payment_files WHERE missing_since IS NOT NULL"
    ) == [kept]
    connector.execute("UPDATE connector.payment_files SET lost_at = now() WHERE missing_since IS NOT NULL")
    connector.write()
    assert sorted(connector.paid()) == ["w-1", "w-2"]
    connector.kept.keep(kept, content)
    with connector.engine.begin() as connection:
        assert connector.writer.recall(connection) == 0, "what was lost and is found again is nothing new"


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("place", ["decided", "kept", "noted", "started", "prepared", "uploaded", "released"])
def test_two_connectors_on_copies_of_one_folder_submit_a_payment_once(
    connector: Connector, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, place: str
) -> None:
    """
    The first connector stalls at a failpoint and is presumed dead. It resumes after a second
    connector has started on a copy of its archive folder.
    """
    copied = connector.profile.folders.model_copy(update={"kept": tmp_path / "copied"})
    shutil.copytree(connector.profile.folders.kept, copied.kept)

    def begin_another(reached: str) -> None:
        if reached != f"payments: {place}":
            return
        monkeypatch.setattr(failpoints, "_at_each", lambda _: None)
        other = Connector(connector.engine, connector.profile.model_copy(update={"folders": copied}))
        with suppress(FilesMissing):
            other.writer.start()
            other.write()
        other.kept.close()

    connector.pay("w-1")
    monkeypatch.setattr(failpoints, "_at_each", begin_another)
    with suppress(LockTaken, OSError):
        connector.write()
    connector.kept.close()
    connector.open()
    with suppress(FilesMissing):
        connector.writer.start()
        connector.write()
    assert connector.paid() == ["w-1"]


def test_next_connector_sends_a_payment_file_committed_after_its_connector_died(
    connector: Connector,
) -> None:
    """
    The dead connector's COMMIT is delayed, as if waiting for a standby. It completes while the next
    connector is already trying to write payment files.
    """
    connector.pay("w-1")
    with ThreadPoolExecutor(1) as pool:
        with connector.engine.begin() as dying:
            [waiting] = store.find_waiting(dying)
            file = {name: waiting[name] for name in ("account", "currency", "instant", "service_level")}
            file |= {"message_id": "HF-1", "stage": "decided", "folder": connector.kept.id}
            file |= {"execution_day": iso.DAY, "created_at": f"{iso.DAY}"}
            assert store.decide_file(dying, file, at_most=1) == 1
            connector.writer.start()
            amid = pool.submit(connector.write)
            wait_for_waiters(connector.engine, 1)
        assert amid.result() == 0, "a file that pays nobody leaves"
    assert connector.write() == 1
    assert connector.paid() == ["w-1"]


def test_database_refuses_a_second_connector_and_a_connector_for_another_bank(connector: Connector) -> None:
    connector.execute("DELETE FROM connector.journal")
    first = ConnectorLock(connector.engine, "haus")
    other = ConnectorLock(connector.engine, "other")
    first.hold()
    first.hold()
    with pytest.raises(LockTaken, match="another connector is using this database"):
        other.hold()
    connector.end_lock_session()
    with pytest.raises(CannotStart, match="journal of bank haus, and a journal is one bank's"):
        other.hold()
    connector.end_lock_session()
    for journal in (first, other):
        with pytest.raises(OperationalError):
            journal.hold()


def test_database_ends_a_silent_connectors_lock_session(
    connector: Connector, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    A machine that loses power never closes its session, so the lock needs a timeout. The test takes
    the lock twice to check that a reopened session has the timeout too.
    """
    connector.execute("DELETE FROM connector.journal")
    monkeypatch.setattr(lock, "_SILENT_AT_MOST", "1s")
    holders = f"""
        SELECT state FROM pg_stat_activity JOIN pg_locks USING (pid)
        WHERE locktype = 'advisory' AND objid = {AdvisoryLock.BANK_CONNECTOR:d}
    """
    connector_lock = ConnectorLock(connector.engine, "haus")
    for _ in range(2):
        connector_lock.hold()
        # Inside a transaction, the server would end the session between two checks.
        assert connector.query(holders) == ["idle"]
        wait_until(lambda: not connector.query(holders), what="the silent session's end")
        with pytest.raises(OperationalError):
            connector_lock.hold()


def test_status_reports_can_reject_payments_but_only_a_debit_settles(connector: Connector) -> None:
    for number in (1, 2, 3):
        connector.pay(f"w-{number}")
    connector.write()
    [message_id] = connector.kept.names()
    connector.receive("a.xml", iso.status_report(message_id, "RJCT", reason="DUPL"))
    assert connector.state("w-1") == ("pending", None), "that the bank had it before is no refusal"
    answers = [("w-1", "ACSC"), ("w-2", "RJCT")]
    connector.receive("b.xml", iso.status_report(message_id, "PART", payments=answers))
    assert [connector.state(f"w-{n}") for n in (1, 2, 3)] == [
        ("pending", None),
        ("rejected", "AC04"),
        ("pending", None),
    ]
    debits = [
        iso.Entry("10.00", "DBIT", f"w-{n}", code="PMNT/ICDT/ESCT", servicer_reference=f"D-{n}")
        for n in (1, 3)
    ]
    connector.receive("c.xml", iso.statement(debits, "100.00", "80.00"))
    back = iso.Entry(
        "9.50", "CRDT", "w-1", code="PMNT/ICDT/RRTN", return_reason="AC06", servicer_reference="B"
    )
    next_day = iso.DAY + timedelta(days=3)
    connector.receive("d.xml", iso.statement([back], "80.00", "89.50", day=next_day, sequence=2))
    assert connector.state("w-1") == ("returned", 950)
    assert connector.state("w-3") == ("settled", None)
    [returned] = connector.book.returns_after(0, 10)
    assert (returned["end_to_end_id"], returned["reason"], returned["returned_amount"]) == (
        "w-1",
        "AC06",
        950,
    )
    assert [line["kind"] for line in connector.emitted()] == ["transfer", "transfer", "transfer_return"]


def test_incoming_credit_that_quotes_a_payout_id_does_not_stop_it(connector: Connector) -> None:
    connector.pay("w-1")
    entry = iso.Entry("0.01", end_to_end_id="w-1", return_reason="AC04")
    connector.receive("1.xml", iso.statement([entry], "0.00", "0.01"))
    assert connector.state("w-1") == ("pending", None)
    connector.write()
    assert connector.paid() == ["w-1"]


def test_entry_is_published_once_whichever_file_contains_it(connector: Connector) -> None:
    entries = [iso.Entry("1.00", text=["ACME-1"], servicer_reference=f"R-{n}") for n in (1, 2)]
    # Two identical entries are both booked.
    entries += [iso.Entry("5.00", text=["ACME-5"])] * 2
    whole = iso.statement(entries, "0.00", "12.00")
    connector.receive("1.xml", whole)
    connector.receive("1.xml", whole)
    connector.receive("2.xml", iso.statement(entries, "0.00", "12.00", message_id="M-2"))
    connector.receive("3.xml", iso.statement(entries[::-1], "0.00", "12.00", statement_id="other"))
    assert [line["amount"] for line in connector.emitted()] == [100, 100, 500, 500]
    more = [*entries, iso.Entry("3.00", text=["ACME-6"], servicer_reference="R-3")]
    connector.receive("4.xml", iso.statement(more, "0.00", "15.00"))
    assert [line["amount"] for line in connector.emitted()] == [100, 100, 500, 500, 300]
    fewer = iso.statement(entries[1:], "0.00", "11.00")
    connector.receive("5.xml", fewer)
    assert (connector.profile.folders.refused / "5.xml").read_bytes() == fewer
    reason = (connector.profile.folders.refused / "5.xml.reason.txt").read_text()
    assert reason == "statement S-1 was read before, with 4 entries of which it now has 3\n"
    books = "SELECT opening_minor || ' ' || net_minor || ' ' || closing_minor FROM connector.statements"
    assert connector.query(f"{books} ORDER BY read_at") == ["0 1200 1200", "1200 300 1500"]
    assert sorted(path.name for path in connector.profile.folders.done.iterdir()) == [
        "1.xml",
        "2.xml",
        "3.xml",
        "4.xml",
    ]


def test_refund_goes_to_the_payers_account_without_publishing_that_account(connector: Connector) -> None:
    connector.receive("1.xml", iso.statement([iso.Entry("10.00", text=["ACME-1"])], "0.00", "10.00"))
    [credit] = connector.emitted()
    assert iso.BUYERS not in json.dumps(credit)
    back = {"type": "return_of_credit", "bank_id": "haus", "bank_reference": "ACME-1"}
    assert connector.pay("r-1", 400, **back, statement_line=credit["statement_line"])["state"] == "pending"
    assert connector.pay("r-2", 400, **back, statement_line="gone") == {
        "end_to_end_id": "r-2",
        "state": "rejected",
        "reason": "no_payer_account",
        "amount": 400,
        "currency": "EUR",
    }
    connector.write()
    [payment] = read_payment_file(connector.out()[0]).payments
    assert (payment.end_to_end_id, payment.payee_account) == ("r-1", iso.BUYERS)
    connector.forget_everything()
    connector.reader.start()
    assert connector.pay("r-3", 1, **back, statement_line=credit["statement_line"])["state"] == "pending"
    renewed = Vault("B" * 43 + "=", ["A" * 43 + "="])
    with connector.engine.begin() as connection:
        assert [reencrypt_payers(connection, renewed) for _ in range(2)] == [1, 0]


def test_in_notification_mode_a_statement_only_closes_the_day(connector: Connector) -> None:
    statements = connector.profile.statements.model_copy(update={"book_by": "camt.054"})
    connector.profile = connector.profile.model_copy(update={"statements": statements})
    connector.kept.close()
    connector.open()
    entry = iso.Entry("10.00", text=["ACME-1"], servicer_reference="R-1")
    connector.receive("1.xml", iso.statement([entry], "0.00", "10.00"))
    assert connector.emitted() == []
    connector.receive("2.xml", iso.notification([entry]))
    assert [line["statement_id"] for line in connector.emitted()] == [f"{iso.DAY:%Y%m%d}"]
    assert connector.query("SELECT statement_id FROM connector.statements") == [f"{iso.DAY:%Y%m%d}"]


def test_refund_to_a_non_iban_account_needs_the_payers_bank_code(connector: Connector) -> None:
    """
    Without the payer's bank code, the refund would go to the same account number at our own bank,
    which belongs to someone else.
    """
    terms = connector.profile.payments.model_copy(update={"plain_accounts": True})
    connector.profile = connector.profile.model_copy(update={"payments": terms})
    connector.kept.close()
    connector.open()
    entries = [iso.Entry(f"{n}.00", payer="12345678", servicer_reference=f"R-{n}") for n in (1, 2)]
    member = b"<ClrSysMmbId><MmbId>200000</MmbId></ClrSysMmbId>"
    agents = b"<RltdAgts><DbtrAgt><FinInstnId>" + member + b"</FinInstnId></DbtrAgt></RltdAgts>"
    content = iso.statement(entries, "0.00", "3.00")
    first, second = content.split(b"</RltdPties>", 1)
    connector.receive("1.xml", first + b"</RltdPties>" + agents + second)
    states = []
    for number, line in enumerate(connector.emitted()):
        back = {"type": "return_of_credit", "bank_id": "haus", "bank_reference": "x"}
        states.append(connector.pay(f"r-{number}", 100, **back, statement_line=line["statement_line"]))
    assert [state["reason"] for state in states] == [None, "no_payer_account"]
    connector.write()
    [file] = connector.out()
    assert b"<MmbId>200000</MmbId>" in file.read_bytes()
    assert [payment.payee_account for payment in read_payment_file(file).payments] == ["12345678"]


def test_reversal_names_the_credit_that_it_reverses_in_the_same_statement(connector: Connector) -> None:
    entries = [
        iso.Entry("10.00", end_to_end_id="e-1", text=["ACME-1"]),
        iso.Entry("10.00", "DBIT", "e-1", text=["RETURN"], return_reason="AM05", payee=""),
    ]
    connector.receive("1.xml", iso.statement(entries, "0.00", "0.00"))
    credit, debit = connector.emitted()
    assert debit["takes_back"] == credit["statement_line"]


def test_supplement_to_a_statement_gets_its_own_statement_id(connector: Connector) -> None:
    entries = [iso.Entry("1.00", text=["a"]), iso.Entry("2.00", text=["b"])]
    connector.receive("1.xml", iso.statement(entries[:1], "0.00", "1.00"))
    connector.receive("2.xml", iso.statement(entries, "0.00", "3.00"))
    emitted = [line["statement_id"] for line in connector.emitted()]
    assert emitted == connector.query("SELECT statement_id FROM connector.statements ORDER BY read_at")
    assert len({*emitted}) == 2
