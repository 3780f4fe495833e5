"""After a crash at any point, payments are sent and entries published once, by folders and by SFTP."""

import os
import re
from pathlib import Path

import asyncssh
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from sqlalchemy import Engine

import banks.iso20022
from banks.iso20022.profile import read_profile
from banks.iso20022.transport.sftp import SftpSide
from banks.startup_errors import CannotStart
from infra import failpoints
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.iso_connector import PROFILE, Connector, Died, dying_at
from tests.workflow_support.sftp_server import Server

PLACES = sorted(
    place
    for path in Path(banks.iso20022.__path__[0]).rglob("*.py")
    for place in re.findall(r'failpoint\("(statements: [^"]+)"\)', path.read_text())
)


@pytest.mark.matrix(keep=len(PLACES))
@pytest.mark.parametrize("forgets", [False, True], ids=["", "and the database is restored"])
@pytest.mark.parametrize("place", PLACES)
def test_payment_is_sent_once_and_an_entry_is_published_once(
    connector: Connector,
    monkeypatch: pytest.MonkeyPatch,
    place: str,
    forgets: bool,  # noqa: FBT001 - a parameter of the test
) -> None:
    connector.pay("w-1")
    statement = iso.statement([iso.Entry("10.00", text=["ACME-1"])], "0.00", "10.00")
    with monkeypatch.context() as dying:
        dying.setattr(failpoints, "_at_each", dying_at(place))
        with pytest.raises(Died):  # noqa: PT012 - one of the two dies
            connector.write()
            connector.receive("1.xml", statement)
    connector.kept.close()
    if forgets:
        connector.forget_everything()
    connector.open()
    connector.writer.start()
    connector.pay("w-1")
    connector.receive("2.xml", statement)
    connector.reader.recall()
    connector.reader.read_new()
    for _ in range(2):
        connector.write()
    assert connector.paid() == ["w-1"]
    assert [line["amount"] for line in connector.emitted()] == [1000]


@settings(max_examples=12)
@given(order=st.lists(st.integers(0, 5), min_size=1, max_size=10), cut=st.integers(1, 400))
def test_statement_files_in_any_order_repeated_or_truncated_publish_each_entry_once(
    engine: Engine, tmp_path_factory: pytest.TempPathFactory, order: list[int], cut: int
) -> None:
    folder = tmp_path_factory.mktemp("files")
    (folder / "bank.toml").write_text(PROFILE)
    connector = Connector(engine, read_profile(folder / "bank.toml"))
    connector.forget_everything()
    days = [
        iso.statement([iso.Entry(f"{n}.00", text=["x"])], str(n), str(2 * n), sequence=n) for n in (1, 2, 3)
    ]
    again = [day.replace(b"M-1", b"M-2") for day in days]
    try:
        for number, chosen in enumerate([*order, 0, 1, 2]):
            content = [*days, *again][chosen]
            connector.receive(f"{number}.cut.xml", content[:-cut])
            connector.receive(f"{number}.xml", content)
    finally:
        connector.kept.close()
    assert sorted(line["amount"] for line in connector.emitted()) == [100, 200, 300]


def fetched(side: SftpSide, incoming: Path, count: int) -> list[str]:
    """Fetch until `count` files have been downloaded."""
    incoming.mkdir(exist_ok=True)

    def are_here() -> bool:
        side.fetch(incoming)
        return len(list(incoming.iterdir())) >= count

    wait_until(are_here, what=f"{count} files from the bank's server")
    return sorted(path.name for path in incoming.iterdir())


def test_sftp_downloads_files_and_refuses_a_server_with_the_wrong_host_key(
    server: Server, tmp_path: Path
) -> None:
    side = SftpSide(server.terms(server.key))
    there = server.folder / "in"
    (there / "statement.xml").write_bytes(b"entries")
    assert fetched(side, tmp_path / "incoming", 1) == ["statement.xml"]
    assert (tmp_path / "incoming/statement.xml").read_bytes() == b"entries"
    assert list(there.iterdir()) == []

    somebody = SftpSide(server.terms(asyncssh.generate_private_key("ssh-ed25519")))
    with pytest.raises(OSError, match="HostKeyNotVerifiable"), somebody.login():
        pass
    with pytest.raises(CannotStart, match="key can't be read"):
        SftpSide(server.terms(server.key).model_copy(update={"key_file": tmp_path / "none"}))


def test_incomplete_files_are_skipped_and_retained_files_fetched_once(server: Server, tmp_path: Path) -> None:
    side = SftpSide(server.terms(server.key))
    there = server.folder / "in"
    for name in ("a.xml", "b.xml", "c.xml.part", "d.xml.filepart"):
        (there / name).write_bytes(b"entries")
    server.forbidden = {"remove"}
    assert fetched(side, tmp_path / "incoming", 2) == ["a.xml", "b.xml"]
    (there / "e.xml").write_bytes(b"entries")
    assert fetched(side, tmp_path / "incoming", 3) == ["a.xml", "b.xml", "e.xml"]
    assert len(list(there.iterdir())) == 5
    stranger = SftpSide(server.terms(asyncssh.generate_private_key("ssh-ed25519")))
    for _ in range(2):
        with pytest.raises(OSError, match="HostKeyNotVerifiable"):
            # The second look is not due yet, and the alert needs ten minutes of failing.
            stranger.fetch(tmp_path / "incoming")


def test_a_file_that_the_server_deletes_on_download_is_kept(server, tmp_path):
    side = SftpSide(server.terms(server.key))
    incoming = tmp_path / "incoming"
    server.on_open = Path.unlink
    large = os.urandom(2_500_000)
    (server.folder / "in/statement.xml").write_bytes(large)
    (server.folder / os.fsdecode(b"in/M\xe4rz.xml")).write_bytes(b"March")
    assert fetched(side, incoming, 2) == ["März.xml", "statement.xml"]
    assert (incoming / "statement.xml").read_bytes() == large


@pytest.mark.parametrize(("size", "at_most"), [(2_000, None), (1_200_000, None), (50_000, 7_000)])
def test_download_reads_sequentially_with_one_read_past_the_end(server, tmp_path, size, at_most):
    server.on_open = Path.unlink
    server.is_streaming = True
    server.read_at_most = at_most
    (server.folder / "in/a.xml").write_bytes(content := os.urandom(size))
    assert fetched(SftpSide(server.terms(server.key)), tmp_path / "incoming", 1) == ["a.xml"]
    assert (tmp_path / "incoming/a.xml").read_bytes() == content
    assert [offset for offset, wanted in server.reads if offset + wanted > size] == [size]


@pytest.mark.parametrize("listed", [b"", b"the"])
def test_a_file_that_is_longer_than_listed_is_read_to_its_end(server, tmp_path, listed):
    server.on_open = lambda path: (path.write_bytes(b"the whole file"), path.unlink())
    (server.folder / "in/a.xml").write_bytes(listed)
    assert fetched(SftpSide(server.terms(server.key)), tmp_path / "incoming", 1) == ["a.xml"]
    assert (tmp_path / "incoming/a.xml").read_bytes() == b"the whole file"


def test_a_file_that_replaces_a_downloaded_one_is_downloaded_too(server, tmp_path):
    def replace(path):
        server.on_open = Path.unlink
        path.unlink()
        path.write_bytes(b"the second")

    server.on_open = replace
    (server.folder / "in/a.xml").write_bytes(b"first")
    assert fetched(SftpSide(server.terms(server.key)), tmp_path / "incoming", 2) == ["a.2.xml", "a.xml"]
    assert (tmp_path / "incoming/a.xml").read_bytes() == b"first"


def test_partial_download_is_deleted_only_if_the_complete_file_arrives(server, tmp_path):
    incoming = tmp_path / "incoming"
    incoming.mkdir()
    (incoming / ".gone.xml.part").write_bytes(b"only copy")
    (incoming / ".reused.xml.part").write_bytes(b"Monday")
    (incoming / ".cut.xml.0123abcd.sftp.part").write_bytes(b"whole f")
    (server.folder / "in/reused.xml").write_bytes(b"Tuesday")
    (server.folder / "in/cut.xml").write_bytes(b"whole file")
    names = fetched(SftpSide(server.terms(server.key)), incoming, 4)
    assert names == ["cut.xml", "gone.xml", "reused.2.xml", "reused.xml"]
    assert {path.read_bytes() for path in incoming.iterdir()} == {
        b"only copy",
        b"Monday",
        b"Tuesday",
        b"whole file",
    }
