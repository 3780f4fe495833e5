"""Reused file names, archives and damaged files: each file is read and none overwrites another."""

import io
import zipfile

import pytest
from lxml import etree

from banks.iso20022.profile import Profile
from infra import failpoints
from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import Connector


def statement(number: int) -> bytes:
    """The statement of so many euros, beginning where the one before ended."""
    before = sum(range(number))
    entry = iso.Entry(f"{number}.00", text=[f"ACME-{number}"])
    return iso.statement([entry], f"{before}.00", f"{before + number}.00", sequence=number)


def amounts(connector: Connector) -> list[int]:
    return sorted(line["amount"] for line in connector.emitted())


def reopened(connector: Connector, **changed: object) -> Profile:
    """Start the connector again with other folders in its profile."""
    folders = connector.profile.folders.model_copy(update=changed)
    connector.kept.close()
    connector.profile = connector.profile.model_copy(update={"folders": folders})
    connector.open()
    return connector.profile


def test_file_that_overwrites_one_being_read_is_read_next(
    connector: Connector, monkeypatch: pytest.MonkeyPatch
) -> None:
    def overwrite(place: str) -> None:
        if place == "statements: booked":
            monkeypatch.setattr(failpoints, "_at_each", lambda _: None)
            (connector.profile.folders.incoming / "statement.xml").write_bytes(statement(2))

    monkeypatch.setattr(failpoints, "_at_each", overwrite)
    connector.receive("statement.xml", statement(1))
    connector.reader.read_new()
    assert amounts(connector) == [100, 200]
    assert len(list(connector.profile.folders.done.iterdir())) == 2


@pytest.mark.parametrize("waits", [True, False], ids=["before it recalls", "after it recalls"])
def test_files_reread_after_a_journal_restore_overwrite_no_new_file(
    connector: Connector,
    waits: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    connector.receive("statement.xml", statement(1))
    connector.forget_everything()
    (connector.profile.folders.incoming / "statement.xml").write_bytes(statement(2))
    if waits:
        connector.reader.recall()
    connector.reader.read_new()
    connector.reader.recall()
    connector.reader.read_new()
    assert amounts(connector) == [100, 200]


def test_retried_refused_file_overwrites_no_new_file(connector: Connector) -> None:
    foreign = statement(1).replace(iso.OURS.encode(), iso.BUYERS.encode())
    connector.receive("statement.xml", foreign)
    connector.execute("UPDATE connector.received_files SET state = 'retry'")
    connector.receive("statement.xml", statement(2))
    connector.reader.read_new()
    assert amounts(connector) == [200]
    assert (connector.profile.folders.refused / "statement.xml").read_bytes() == foreign


def test_zip_members_with_one_name_are_both_read(
    connector: Connector,
) -> None:
    """A damaged ZIP file that arrives first is refused, and does not block the intact one."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        for number in (1, 2):
            archive.writestr(f"account-{number}/statement.xml", statement(number))
    damaged = bytearray(packed.getvalue())
    damaged[60:160] = b"\xff" * 100
    (connector.profile.folders.incoming / "0.zip").write_bytes(damaged)
    connector.receive("1.zip", packed.getvalue())
    assert amounts(connector) == [100, 200]
    assert "member statement.xml" in (connector.profile.folders.refused / "0.zip.reason.txt").read_text()


def test_unexpected_parser_error_refuses_only_that_file(
    connector: Connector, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A connector that crashed on a file would crash again at each restart, and nothing would be paid."""

    def fail(*_: object, **__: object) -> None:
        raise OverflowError

    with monkeypatch.context() as broken:
        broken.setattr(etree, "iterparse", fail)
        connector.receive("1.xml", statement(1))
    connector.receive("2.xml", statement(2))
    assert amounts(connector) == [200]
    assert "OverflowError" in (connector.profile.folders.refused / "1.xml.reason.txt").read_text()


def test_payment_uses_the_profiles_current_file_name(
    connector: Connector, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The bank refuses a file name and the profile is corrected: the prepared file must get the new name."""

    def fail(place: str) -> None:
        if place == "payments: uploaded":
            raise OSError("the server takes no such name")

    connector.writer.start()
    connector.pay("w-1")
    with monkeypatch.context() as failing:
        failing.setattr(failpoints, "_at_each", fail)
        with pytest.raises(OSError, match="no such name"):
            connector.write()
    reopened(connector, name="PAY.{message_id}.xml")
    connector.writer.start()
    connector.write()
    assert connector.paid() == ["w-1"]
    assert connector.out()[0].name.startswith("PAY.HF")


def test_restored_journal_reloads_its_payments_before_reading_statements(
    connector: Connector,
) -> None:
    """
    If statements were read first, a batch debit that had been matched to our payments would be
    published again as an unexplained debit.
    """
    for name in ("w-1", "w-2"):
        connector.pay(name)
    connector.write()
    [message_id] = connector.kept.names()
    connector.forget_everything()
    debit = iso.Entry("20.00", "DBIT", batch=message_id, code="PMNT/ICDT/ESCT")
    connector.receive("1.xml", iso.statement([debit], "20.00", "0.00"))
    assert [line["end_to_end_id"] for line in connector.emitted()] == ["w-1", "w-2"]
