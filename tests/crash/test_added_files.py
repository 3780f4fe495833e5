"""An added statement is booked once, and only if approved: after any crash, and after any restore."""

import re
import threading
from pathlib import Path

import pytest

import banks.iso20022.added
from accounting.actions.fields import RawFile
from accounting.errors import Deferred
from holdfast.approvals import store
from holdfast.approvals.executor import Executor
from holdfast.approvals.worker import execute_all
from holdfast.office.bank.files.adding_commands import AddBankFiles
from infra import failpoints
from infra.settings import load_settings
from tests.crash.named_points import read_named_points
from tests.integration.holdfast.approvals.staff import Staff
from tests.integration.holdfast.console import office as console_office
from tests.workflow_support import iso_files as iso
from tests.workflow_support.by_hand import BankByHand, zipped
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import ENCRYPTION_KEY
from tests.workflow_support.iso_connector import TABLES, Died, dying_at, written

PLACES = [
    *(f"bank files add: {place}" for place in read_named_points().places_of_a_step),
    *(
        place
        for path in sorted(Path(banks.iso20022.added.__path__[0]).glob("*.py"))
        for place in re.findall(r'failpoint\("([^"]+)"\)', path.read_text())
    ),
    "statements: read",
    "statements: booked",
    "statements: archived",
]
RESTORED = ["proposals", *(f"connector.{table}" for table in TABLES.split(", "))]
STEPS = ["submit", "preview", "approve", "execute", "deliver", "read", "delete"]


@pytest.fixture(scope="module")
def staff(database_url):
    """Operators without a running `approvals` process: the test takes each of its steps."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HOLDFAST_DATABASE_URL", database_url)
        patch.setenv("HOLDFAST_BROKER_URL", "amqp://unused@unused.invalid/")
        patch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
        patch.setattr(console_office, "fill", lambda _engine: None)
        patch.setattr(console_office, "execute_all", lambda *_given: None)
        with console_office.open_office(database_url) as office:
            yield Staff(office)


class Story:
    """A ZIP with a credit of 200.00, the debit of one payment and the rejection of another."""

    def __init__(self, staff, bank):
        self.staff = staff
        self.bank = bank
        self.number = None
        file = written(bank, "w-1", "w-2")
        debit = iso.Entry("10.00", "DBIT", end_to_end_id="w-1", code="PMNT/ICDT/ESCT")
        self.export = zipped(
            {
                "status.xml": iso.status_report(file, payments=[("w-2", "RJCT")]),
                "statement.xml": iso.statement(
                    [iso.Entry("200.00", text=["ACME-100001"]), debit], "0", "190"
                ),
            }
        )

    def submit(self):
        command = AddBankFiles(upload=RawFile.of("export.zip", self.export))
        self.number = self.staff.operator(self.staff.ada).submit(command)

    def execute(self):
        engine = self.bank.engine
        with engine.connect() as connection:
            request = store.find_next(connection, [])
        if request is None:
            return
        executor = Executor(engine, load_settings())
        try:
            executor.take(request)
        except Deferred:
            self.bank.previewer.answer_next()
            executor.take(request)

    preview = execute

    def approve(self):
        if self.staff.state_of(self.number) == "proposed":
            self.staff.operator(self.staff.ben).approve(self.number)

    def deliver(self):
        self.bank.delivery.deliver()

    delete = deliver

    def read(self):
        self.bank.reader.read_new()

    def take(self, steps):
        for step in steps:
            getattr(self, step)()

    def lines(self):
        return sorted((line["amount"], line["statement_line"]) for line in self.bank.emitted())

    def assert_booked_once(self):
        assert sorted(self.bank.amounts()) == [1_000, 20_000]
        assert self.bank.state("w-1") == ("settled", None)
        assert self.bank.state("w-2") == ("rejected", "AC04")
        assert self.bank.query("SELECT state FROM connector.received_files") == ["read", "read"]
        assert self.bank.query("SELECT file FROM connector.added_files") == []
        assert self.bank.query("SELECT proposal_id FROM proposals WHERE sealed IS NOT NULL") == []


@pytest.fixture
def story(staff, tmp_path):
    bank = BankByHand.in_folder(staff.harness.engine, tmp_path)
    yield Story(staff, bank)
    bank.kept.close()


@pytest.mark.parametrize("place", PLACES)
def test_added_statement_is_booked_once_after_a_crash(story, monkeypatch, place):
    story.take(["submit", "preview", "approve"])
    with monkeypatch.context() as dying:
        dying.setattr(failpoints, "_at_each", dying_at(place))
        with pytest.raises(Died):
            story.take(["execute", "deliver", "read", "delete"])
    story.bank.restart()
    story.take(["execute", "deliver", "read", "delete"])
    story.assert_booked_once()


@pytest.mark.parametrize("place", PLACES[: len(read_named_points().places_of_a_step)])
def test_crash_during_the_preview_books_nothing(story, monkeypatch, place):
    story.submit()
    with monkeypatch.context() as dying:
        dying.setattr(failpoints, "_at_each", dying_at(place))
        with pytest.raises(Died):
            story.preview()
    story.take(["deliver", "read", "preview", "deliver", "read"])
    assert story.lines() == []
    story.take(STEPS[2:])
    story.assert_booked_once()


def back_up(bank):
    """Copy the proposals and the journal; return a function that restores them."""
    for number, table in enumerate(RESTORED):
        bank.execute(f"CREATE TABLE backup_{number} AS TABLE {table}")

    def restore():
        statements = ["SET LOCAL session_replication_role = replica", f"TRUNCATE {', '.join(RESTORED)}"]
        for number, table in enumerate(RESTORED):
            statements.append(f"INSERT INTO {table} OVERRIDING SYSTEM VALUE TABLE backup_{number}")
            statements.append(f"DROP TABLE backup_{number}")
        bank.execute("; ".join(statements))

    return restore


@pytest.mark.parametrize("loses_done", [False, True], ids=["", "and the folder done is lost"])
@pytest.mark.parametrize("step", STEPS[:-1])
def test_added_statement_is_booked_once_after_a_restore_to_any_step(story, step, loses_done):
    position = STEPS.index(step)
    story.take(STEPS[:position])
    restore = back_up(story.bank)
    story.take(STEPS[position:])
    published = story.lines()
    restore()
    for path in story.bank.profile.folders.done.glob("*.xml") if loses_done else ():
        path.unlink()
    story.bank.restart()
    story.bank.reader.start()
    # Operators repeat what the restore has undone.
    story.take(STEPS[position:])
    story.bank.read_added()
    story.assert_booked_once()
    assert story.lines() == published


def test_statement_is_not_rebooked_when_a_restore_brings_back_its_rows(story):
    story.take(STEPS[:-1])
    restore = back_up(story.bank)
    story.delete()
    restore()
    story.bank.restart()
    story.bank.read_added()
    story.assert_booked_once()


def test_file_of_an_expired_proposal_is_erased_without_a_retention_run(story):
    story.take(["submit", "preview"])
    story.bank.execute("UPDATE proposals SET expires_at = now() - interval '25 hours'")
    stopping = threading.Event()
    approvals = threading.Thread(target=execute_all, args=(story.bank.engine, load_settings(), stopping))
    approvals.start()
    try:
        wait_until(
            lambda: not story.bank.query("SELECT 1 FROM proposals WHERE sealed IS NOT NULL"),
            what="the file is erased",
        )
    finally:
        stopping.set()
        approvals.join()
