"""No file in the incoming folder stops the connector or blocks the files behind it."""

import gzip
import io
import os
import zipfile

import pytest

from banks.iso20022.formats.detection import MAX_FILE_BYTES
from banks.iso20022.statements import reading
from infra import failpoints
from tests.workflow_support import iso_files as iso


def statement(number):
    before = sum(range(number))
    entry = iso.Entry(f"{number}.00", text=[f"ACME-{number} für März"])
    return iso.statement([entry], f"{before}.00", f"{before + number}.00", sequence=number)


def zipped(content):
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr("statement.xml", content)
    return packed.getvalue()


def amounts(connector):
    return sorted(line["amount"] for line in connector.emitted())


def files(connector, state):
    return connector.query(f"SELECT file FROM connector.received_files WHERE state = '{state}' ORDER BY file")


@pytest.mark.parametrize(
    ("name", "stored"),
    [
        (b"Auszug M\xe4rz.xml", "Auszug März.xml"),
        (b"two\nlines.xml", "two_lines.xml"),
        (b"x" * 251 + b".xml", "x" * 176 + ".xml"),
    ],
    ids=["Latin-1", "line break", "longest"],
)
def test_file_with_non_utf8_multiline_or_very_long_name_is_processed(connector, name, stored):
    connector.receive(os.fsdecode(name), statement(1))
    assert amounts(connector) == [100]
    assert files(connector, "read") == [stored]
    assert connector.reader.recall() == 0
    connector.receive(os.fsdecode(name), b"Date;Name;Amount\n")
    [refused] = files(connector, "refused")
    reason = (connector.profile.folders.refused / f"{refused}.reason.txt").read_text()
    assert "looks like CSV: if it is from a payment provider, export Stripe's" in reason


def test_an_archive_that_arrives_during_a_pass_is_unpacked(connector, monkeypatch):
    def drop(_):
        monkeypatch.setattr(failpoints, "_at_each", lambda _: None)
        (connector.profile.folders.incoming / "2.zip").write_bytes(zipped(statement(2)))

    monkeypatch.setattr(failpoints, "_at_each", drop)
    connector.receive("1.zip", zipped(statement(1)))
    connector.reader.read_new()
    assert amounts(connector) == [100, 200]
    assert files(connector, "refused") == []


def test_gzip_latin_1_and_two_documents_are_read(connector):
    documents = (statement(1) + statement(2)).decode().replace("UTF-8", "ISO-8859-1")
    connector.receive("1.xml.gz", gzip.compress(documents.encode("latin-1")))
    assert [line["text"] for line in connector.emitted()] == ["ACME-1 für März", "ACME-2 für März"]


def test_each_message_of_a_mixed_file_is_read_as_its_own_kind(connector):
    connector.pay("w-1")
    connector.write()
    [message_id] = connector.kept.names()
    notification = iso.notification([iso.Entry("7.00", text=["ACME-7"])])
    connector.receive("day.xml", statement(1) + notification + iso.status_report(message_id, "RJCT"))
    assert amounts(connector) == [100]
    assert connector.state("w-1") == ("rejected", "AC04")
    assert files(connector, "read") == ["day.1.xml", "day.2.xml", "day.3.xml", "day.xml"]


def test_file_that_hits_a_local_error_is_retried_without_blocking_others(connector):
    obstacle = connector.profile.folders.done / "1.xml"
    obstacle.mkdir()
    (connector.profile.folders.incoming / "1.xml").write_bytes(statement(1))
    with pytest.raises(IsADirectoryError):
        connector.receive("2.xml", statement(2))
    assert amounts(connector) == [200]
    obstacle.rmdir()
    connector.reader.read_new()
    assert amounts(connector) == [100, 200]


def test_a_file_past_the_size_limit_is_refused_unread(connector):
    with (connector.profile.folders.incoming / "huge.xml").open("wb") as sparse:
        sparse.truncate(MAX_FILE_BYTES * 16)
    connector.receive("1.xml", statement(1))
    assert amounts(connector) == [100]
    assert files(connector, "refused") == ["huge.xml"]
    (connector.profile.folders.refused / "huge.xml").unlink()


@pytest.mark.parametrize("pack", [bytes, zipped], ids=["plain", "zipped"])
def test_file_in_an_unusable_encoding_is_refused_without_blocking_the_next_file(connector, pack):
    connector.receive("0.xml", pack(b'<?xml version="1.0" encoding="idna"?><Document/>'))
    connector.receive("1.xml", statement(1))
    [reason] = connector.query("SELECT sentence FROM connector.received_files WHERE state = 'refused'")
    assert reason.startswith("line 1: cannot be decoded as idna")
    assert amounts(connector) == [100]


def test_any_error_in_recognising_a_file_refuses_only_that_file(connector, monkeypatch):
    def fail(_):
        raise RecursionError

    monkeypatch.setattr(reading, "recognise", fail)
    # Its first byte could begin a PGP message, so a retry has to recognise it too.
    content = b"\x85 is no statement"
    connector.receive("0.txt", content)
    connector.execute("UPDATE connector.received_files SET state = 'retry'")
    connector.receive("1.xml", statement(1))
    connector.receive("0.txt", content)
    assert files(connector, "refused") == ["0.txt"]
    assert amounts(connector) == [100]
