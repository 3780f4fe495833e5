"""With any server and after any crash, the bank gets a payment once or it goes to manual review."""

import re
import shutil
import time
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import asyncssh
import pytest

import banks.iso20022
from banks.iso20022.payments import file_store, store
from banks.iso20022.transport import sftp
from banks.iso20022.transport.upload_stages import Resolution
from holdfast.doctor.bank import check_bank_files
from holdfast.office.bank.todo import BANK_FILES
from holdfast.office.todo_list import Overdue, find_cases
from infra import failpoints
from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import die

PLACES = sorted(
    place
    for path in Path(banks.iso20022.__path__[0]).rglob("*.py")
    for place in re.findall(r'failpoint\("(payments: [^"]+)"\)', path.read_text())
)
KINDS = ("ignores temporary names", "collects on close", "copies on close", "discards", "forbids renaming")


class Receiver:
    """The bank behind a folder or a server, with every file that it has ever received."""

    def __init__(self, connector, server=None, kind=KINDS[0], submit="rename"):
        self.out = server.folder / "out" if server else connector.profile.folders.out
        self.kind = kind
        self.files = []
        if server:
            server.on_close = self.on_close
            server.forbidden = {"rename", "posix_rename"} if kind in KINDS[2::2] else set()
            connector.restart(sftp=server.terms(server.key).model_copy(update={"submit": submit}))

    def on_close(self, path):
        if self.kind.endswith("on close"):
            self.files.append(path.read_text())
        if self.kind == "collects on close" or (self.kind == "discards" and path.name.startswith(".")):
            path.unlink()

    def collect(self):
        for path in [] if self.kind.endswith("on close") else self.out.glob("HF*.xml"):
            self.files.append(path.read_text())
            path.unlink()

    def copies(self, payment):
        self.collect()
        return sum(f">{payment}<" in file for file in self.files)

    def ids(self):
        self.collect()
        return [re.search("<MsgId>(.*?)<", file)[1] for file in self.files]


@pytest.fixture
def clock(monkeypatch):
    """The clock of the SFTP back-off."""
    clock = SimpleNamespace(skipped=0)
    monkeypatch.setattr(sftp, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + clock.skipped))
    return clock


def to_do(connector):
    with connector.engine.connect() as connection:
        cases = find_cases(connection, BANK_FILES, Overdue(60, 60), None).items
    return [case.id for case in cases if case.variant == "unknown"]


def resolve(connector, file, resolution):
    with connector.engine.begin() as connection:
        assert file_store.lock_unresolved_file(connection, file)
        file_store.resolve_file(connection, file, resolution)


def unknown_file(connector):
    connector.pay("w-1")
    assert die(connector, "payments: started")
    connector.restart()
    connector.write()
    [file] = to_do(connector)
    return file


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize(
    ("kind", "submit"),
    # A direct upload uses neither a temporary name nor a rename, so two kinds of server cover it.
    [*((kind, "rename") for kind in ("folder", *KINDS)), (KINDS[1], "direct"), (KINDS[4], "direct")],
)
def test_crashed_upload_sends_a_payment_once_or_needs_manual_review(connector, server, kind, submit):
    bank = Receiver(connector) if kind == "folder" else Receiver(connector, server, kind, submit)
    is_suited = submit == "direct" or kind in ("folder", KINDS[0])
    reached = set()
    for number, (place, is_restored) in enumerate((p, r) for p in [*PLACES, None] for r in (False, True)):
        payment = f"w-{number}"
        case = (place, is_restored)
        before = {*to_do(connector)}
        connector.pay(payment)
        if die(connector, place):
            reached.add(place)
        archived = connector.kept.names()
        bank.collect()
        if is_restored:
            connector.forget_everything()
        connector.restart()
        connector.pay(payment)
        connector.write()
        unknown = {*to_do(connector)} - before
        assert bank.copies(payment) == 1 or (bank.copies(payment) == 0 and unknown), case
        assert connector.state(payment) == ("pending", None), case
        assert place == "payments: decided" or connector.kept.names() == archived, "a file keeps its id"
        if is_suited:
            doubtful = ("started", "prepared" if submit == "direct" else "released")
            assert bool(unknown) == (place in [f"payments: {step}" for step in doubtful]), case
    assert [number for number in range(number + 1) if bank.copies(f"w-{number}") > 1] == []
    if is_suited and submit == "rename":
        assert reached == {*PLACES}


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("submit", ["rename", "direct"])
@pytest.mark.parametrize("place", ["payments: decided", "payments: noted", "payments: prepared"])
def test_full_archive_disk_does_not_cause_a_second_upload(connector, server, clock, place, submit):
    bank = Receiver(connector, server, "collects on close", submit)

    def no_space(*_):
        raise OSError("No space left on device")

    connector.pay("w-1")
    with pytest.MonkeyPatch.context() as full:

        def fill(reached):
            if reached == place:
                full.setattr("banks.iso20022.transport.kept_files.write_unfinished", no_space)

        full.setattr(failpoints, "_at_each", fill)
        for _ in range(3):
            with suppress(OSError):
                connector.write()
            clock.skipped += 600
    connector.write()
    assert bank.copies("w-1") == 1
    assert bool(to_do(connector)) == (submit == "rename")


@pytest.mark.parametrize("submit", ["rename", "direct"])
def test_an_incomplete_upload_is_repeated_only_under_a_temporary_name(connector, server, clock, submit):
    bank = Receiver(connector, server, submit=submit)
    for number in range(100):
        connector.pay(f"w-{number}")
    server.full_at = 1
    with pytest.raises(OSError, match="disk full"):
        connector.write()
    server.full_at = None
    clock.skipped = 600
    connector.write()
    assert (bank.copies("w-0"), bank.copies("w-99"), len(to_do(connector))) == (
        (1, 1, 0) if submit == "rename" else (1, 0, 1)
    )


def test_a_file_that_could_not_be_opened_is_sent_later(connector, server, clock):
    bank = Receiver(connector, server, submit="direct")
    connector.pay("w-1")
    server.forbidden = {"open"}
    with pytest.raises(OSError, match="PermissionDenied"):
        connector.write()
    server.forbidden = set()
    with pytest.raises(OSError, match=r"PermissionDenied.*next attempt"):
        connector.write()
    assert server.logins == 1
    clock.skipped = 10
    connector.write()
    assert bank.copies("w-1") == 1
    assert to_do(connector) == []


def test_missing_upload_folder_is_not_mistaken_for_a_collected_file(connector, server, clock):
    bank = Receiver(connector, server)
    connector.pay("w-1")
    assert die(connector, "payments: uploaded")
    bank.out.rename(server.folder / "away")
    with pytest.raises(OSError, match="no folder out"):
        connector.write()
    (server.folder / "away").rename(bank.out)
    clock.skipped = 10
    connector.write()
    assert bank.copies("w-1") == 1
    assert to_do(connector) == []


def test_refused_login_writes_no_file_and_is_retried_with_backoff(connector, server, clock):
    asyncssh.generate_private_key("ssh-ed25519").write_private_key(server.folder / "client.key")
    bank = Receiver(connector, server)
    connector.pay("w-1")
    logins = []
    for minutes in (0, 2, 6, 120, 130, 480, 500, 24 * 60):
        clock.skipped = 60 * minutes
        for work in (connector.write, connector.reader.read_new):
            with pytest.raises(OSError, match="refused the login"):
                work()
        logins.append(server.logins)
    assert logins == [1, 1, 2, 2, 3, 3, 4, 4]
    assert connector.query("SELECT message_id FROM connector.payment_files") == []
    server.client_key.write_private_key(server.folder / "client.key")
    connector.restart()
    connector.write()
    assert bank.copies("w-1") == 1


def test_doctor_lists_files_not_uploaded_or_with_an_unknown_outcome(connector, database_url, monkeypatch):
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)
    with connector.engine.begin() as connection:
        store.claim_journal(connection, "haus")
    unknown = unknown_file(connector)
    connector.pay("w-2")
    assert die(connector, "payments: noted")
    [waiting] = connector.kept.names() - {unknown}
    connector.pay("w-3")
    assert [(finding.level, finding.detail) for finding in check_bank_files()] == [
        ("ok", "last sent: never; last received: never"),
        ("ok", "payments that wait for a file: 1"),
        ("warning", f"not uploaded yet: {waiting}"),
        ("warning", f"outcome unknown: {unknown}"),
    ]


def test_an_idle_connector_does_not_log_in_to_upload(connector, server):
    Receiver(connector, server)
    unknown_file(connector)
    logins = server.logins
    connector.write()
    assert server.logins == logins


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("answer", ["status report", "debit"])
@pytest.mark.parametrize("resolution", [None, *Resolution])
def test_banks_answer_resolves_an_unknown_outcome_and_overrides_operators(connector, answer, resolution):
    file = unknown_file(connector)
    if resolution:
        resolve(connector, file, resolution)
    debit = iso.statement([iso.Entry("10.00", "DBIT", "w-1", code="PMNT/ICDT/ESCT")], "10.00", "0.00")
    connector.receive("1.xml", debit if answer == "debit" else iso.status_report(file, "ACCP"))
    connector.write()
    assert to_do(connector) == []
    assert connector.paid() == []
    assert connector.state("w-1") == ("settled" if answer == "debit" else "pending", None)
    assert connector.kept.find_upload(file).stage == "submitted"


@pytest.mark.parametrize("resolution", Resolution)
def test_operators_resolution_of_an_unknown_upload_takes_effect_once_despite_restores(connector, resolution):
    bank = Receiver(connector)
    file = unknown_file(connector)
    resolve(connector, file, resolution)
    [step] = connector.query("SELECT upload_step FROM connector.payment_files")

    def restore_the_decision():
        connector.execute(
            "UPDATE connector.transfers SET state = 'pending', reason = NULL;"
            "UPDATE connector.payment_files SET stage = 'kept', upload_stage = 'unknown',"
            f" upload_step = {step}, resolution = '{resolution}'"
        )

    for restore in (lambda: None, restore_the_decision, connector.forget_everything):
        restore()
        connector.restart()
        connector.pay("w-1")
        connector.write()
        assert to_do(connector) == []
        assert bank.ids() == ([file] if resolution == "resend" else [])
        assert connector.state("w-1") == (
            ("rejected", "CANC") if resolution == "cancel" else ("pending", None)
        )


def test_an_old_backup_of_the_archive_repeats_no_upload(connector, tmp_path):
    bank = Receiver(connector)
    connector.pay("w-1")
    assert die(connector, "payments: noted")
    shutil.copytree(connector.profile.folders.kept, tmp_path / "backup")
    assert die(connector, "payments: released")
    shutil.copytree(tmp_path / "backup", connector.profile.folders.kept, dirs_exist_ok=True)
    bank.collect()
    connector.restart()
    connector.write()
    assert bank.copies("w-1") == 1
    assert len(to_do(connector)) == 1


@pytest.mark.parametrize("stage", ["decided", "kept", None], ids=["decided", "kept", "restored"])
@pytest.mark.parametrize("is_there", [True, False])
def test_file_without_an_upload_record_is_renamed_but_never_reuploaded(connector, stage, is_there):
    bank = Receiver(connector)
    connector.pay("w-1")
    assert die(connector, "payments: kept")
    [file] = connector.kept.names()
    connector.kept.path(file).with_suffix(".upload").unlink()
    if is_there:
        shutil.copy(connector.kept.path(file), bank.out / f".{file}.xml.part")
    connector.execute(f"UPDATE connector.payment_files SET stage = '{stage or 'kept'}'")
    if stage is None:
        connector.forget_everything()
    connector.restart()
    connector.write()
    assert (bank.ids(), to_do(connector)) == (([file], []) if is_there else ([], [file]))
    if not is_there:
        resolve(connector, file, Resolution.RESEND)
        connector.write()
        assert bank.ids() == []
        assert to_do(connector) == [file]


def test_file_wrongly_marked_submitted_by_an_earlier_release_is_sent(connector):
    connector.pay("w-1")
    assert die(connector, "payments: noted")
    connector.execute("UPDATE connector.payment_files SET stage = 'handed_over', handed_over_at = now()")
    connector.restart()
    connector.write()
    assert connector.paid() == ["w-1"]


def test_restore_that_revives_an_abandoned_payment_file_does_not_pay_twice(connector):
    connector.pay("w-1")
    connector.write()
    connector.forget_everything()
    connector.pay("w-1")
    with connector.engine.begin() as connection:
        [waiting] = store.find_waiting(connection)
        file = {name: waiting[name] for name in ("account", "currency", "instant", "service_level")}
        file |= {"message_id": "HF-1", "stage": "decided", "folder": connector.kept.id}
        assert store.decide_file(connection, file | {"execution_day": iso.DAY}, at_most=1) == 1
    connector.restart()
    connector.write()
    assert connector.paid() == ["w-1"]


@pytest.mark.parametrize(
    ("table", "row"),
    [
        ("forgotten", "(forgotten_id, forgotten_until, server) VALUES (gen_random_uuid(), now(), '{}')"),
        (
            "high_water_marks",
            """(mark_id, at, server_started_at, database_oid, outbox_id, link_id)
               VALUES (gen_random_uuid(), now(), '2001-01-01', 1, 0, 0)""",
        ),
    ],
    ids=["unresolved", "unchecked"],
)
def test_no_file_is_written_or_uploaded_during_a_data_loss(connector, monkeypatch, table, row):
    def lose_data(reached):
        if reached == "payments: noted":
            connector.execute(f"INSERT INTO {table} {row}")

    connector.pay("w-1")
    try:
        with monkeypatch.context() as losing:
            losing.setattr(failpoints, "_at_each", lose_data)
            connector.write()
        connector.pay("w-2")
        connector.write()
        assert connector.query("SELECT shop_id FROM stopped_payouts") == ["*"]
        assert list(connector.profile.folders.out.iterdir()) == []
        assert len(connector.kept.names()) == 1
    finally:
        connector.execute(f"DELETE FROM {table}")
    connector.write()
    assert sorted(connector.paid()) == ["w-1", "w-2"]
