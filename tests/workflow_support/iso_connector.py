"""A connector without its threads: the test triggers each step."""

import asyncio
import json
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import httpx
import pytest
from sqlalchemy import Engine, text

from banks.interface import Answer
from banks.iso20022.book import JournalBook
from banks.iso20022.formats.pain001 import read_payment_file
from banks.iso20022.payments.file_store import find_bank_file
from banks.iso20022.payments.writing import PaymentWriter
from banks.iso20022.profile import Profile, read_profile
from banks.iso20022.retention import RetentionPass, RetentionProgress
from banks.iso20022.server import create_app, watch_journal
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.feed import JournalFeed
from banks.iso20022.statements.reading import FileReader
from banks.iso20022.transport.folders import OutFolder, make_folders
from banks.iso20022.transport.kept_files import KeptFiles
from banks.iso20022.transport.pgp import Keyring
from banks.iso20022.transport.sftp import SftpSide
from banks.iso20022.watch import statement_problems
from banks.wire import TransferRequest
from infra import failpoints
from infra.crypto.encryption import Vault
from infra.postgres.advisory_locks import AdvisoryLock
from tests.workflow_support import iso_files as iso
from tests.workflow_support.harness import ensure_deployment
from workers.payout.bank import HttpBank
from workers.payout.instructions import BankStatus, ReturnedTransfer, TransferAnswer, TransferInstruction

PROFILE = f"""
[bank]
id = "haus"
time_zone = "Europe/Berlin"
[[accounts]]
id = "{iso.OURS}"
currency = "EUR"
holder = "The House"
[payments]
initiating_party = "The House"
every_seconds = 1
[folders]
settle_seconds = 0
"""
TABLES = (
    "returns, transfers, payment_files, announced_returns, received_files, lines, statements, open_batches,"
    " breakdowns, extracts, settlement_parts, loss_checks, payment_decisions, payee_mismatches,"
    " file_requests, file_answers, debited_ids,"
    " added_files, reading_terms, previews, payer_requests"
)


class Died(BaseException):
    """Interrupts the work in progress, as a crash of the process would."""


def dying_at(place: str) -> Callable[[str], None]:
    def end(reached: str) -> None:
        if reached == place:
            raise Died(place)

    return end


def die(connector, place, work=None):
    """Do the work, by default a pass of the writer, until it reaches a crash point; return whether it did."""
    with pytest.MonkeyPatch.context() as dying:
        dying.setattr(failpoints, "_at_each", dying_at(place))
        try:
            (work or connector.write)()
        except Died:
            return True
    return False


@dataclass
class Connector:
    """A connector without its threads: the test triggers each step."""

    engine: Engine
    profile: Profile
    vault: Vault = field(default_factory=lambda: Vault("A" * 43 + "="))
    keyring: Keyring | None = None

    def __post_init__(self) -> None:
        ensure_deployment(self.engine)
        make_folders(self.profile.folders)
        self.open()

    def open(self) -> None:
        self.progress: RetentionProgress | None = None
        self.kept = KeptFiles(self.profile.folders.kept)
        side = SftpSide(self.profile.sftp) if self.profile.sftp else OutFolder(self.profile.folders.out)
        self.writer = PaymentWriter(
            engine=self.engine,
            vault=self.vault,
            profile=self.profile,
            kept=self.kept,
            bank_side=side,
            keyring=self.keyring,
        )
        self.book = JournalBook(
            engine=self.engine,
            vault=self.vault,
            profile=self.profile,
            kept=self.kept,
            recall=self.writer.recall,
        )
        self.reader = FileReader(
            engine=self.engine,
            vault=self.vault,
            profile=self.profile,
            bank_side=side,
            recall_payments=self.writer.recall,
            keyring=self.keyring,
        )

    def restart(self, **changes: Any) -> None:
        """Start again as a new process would, with these parts of the profile replaced."""
        self.kept.close()
        self.profile = self.profile.model_copy(update=changes)
        self.open()
        self.writer.start()

    def pay(self, end_to_end_id: str, amount: int = 1000, **destination: Any) -> dict[str, Any]:
        there = destination or {"type": "iban", "iban": iso.BUYERS, "holder_name": "A Seller"}
        content = {"end_to_end_id": end_to_end_id, "amount": amount, "currency": "EUR", "destination_id": "d"}
        request = TransferRequest.model_validate_json(json.dumps({**content, "destination": there}))
        return dict(self.book.submit(request).answer)

    def write(self) -> int:
        return self.writer.write_due(datetime.now(UTC) + timedelta(seconds=5))

    def apply_retention(self) -> None:
        retention = RetentionPass(
            engine=self.engine,
            profile=self.profile,
            kept=self.kept,
            now=datetime.now(UTC),
            progress=self.progress,
        )
        self.progress = retention.progress
        list(retention.steps())

    def run_round(self) -> None:
        """Run each loop of the process once, except the daily retention; publish nothing."""
        self.write()
        self.reader.recall()
        self.reader.read_new()
        JournalFeed(self.engine).wait(threading.Event(), 100, 0)
        watch_journal(self.engine, self.profile, self.vault)

    def grow_old(self, days: int) -> None:
        """Move the times that retention reads into the past."""
        self.progress = None
        for table, column in (
            ("lines", "told_at"),
            ("received_files", "received_at"),
            ("payment_files", "execution_day"),
            ("breakdowns", "read_at"),
        ):
            self.execute(f"UPDATE connector.{table} SET {column} = {column} - interval '{days} days'")

    def state(self, end_to_end_id: str) -> tuple[Any, Any]:
        answer = self.book.find(end_to_end_id)
        return answer["state"], answer.get("returned_amount", answer["reason"])

    def out(self) -> list[Path]:
        return sorted(self.profile.folders.out.glob("*.xml"))

    def paid(self) -> list[str]:
        """Every payment that was ever in a file available to the bank."""
        return [payment.end_to_end_id for path in self.out() for payment in read_payment_file(path).payments]

    def receive(self, name: str, content: bytes) -> None:
        (self.profile.folders.incoming / name).write_bytes(content)
        self.reader.read_new()

    def emitted(self) -> list[dict[str, Any]]:
        return [dict(row) for row in self.query("SELECT data FROM connector.lines ORDER BY seq")]

    def query(self, statement: str) -> list[Any]:
        with self.engine.begin() as connection:
            return [*connection.execute(text(statement)).scalars()]

    def execute(self, statement: str) -> None:
        with self.engine.begin() as connection:
            connection.execute(text(statement))

    def end_lock_session(self) -> None:
        """End the session that holds the connector's lock, as the server does after its idle timeout."""
        assert self.query(f"""
            SELECT pg_terminate_backend(pid, 30000) FROM pg_locks JOIN pg_database ON oid = database
            WHERE datname = current_database() AND objid = {AdvisoryLock.BANK_CONNECTOR:d} AND granted
        """) == [True]

    def empty_journal(self) -> None:
        """Remove an earlier test's rows. Unlike a restore, this keeps the sessions' plans."""
        self.execute(";".join(f"DELETE FROM connector.{table}" for table in TABLES.split(", ")))

    def forget_everything(self) -> None:
        """Simulate a database restore to before the connector's first day; the tables get new files."""
        self.execute("TRUNCATE " + ", ".join(f"connector.{table}" for table in TABLES.split(", ")))


class Bank(Connector):
    """A connector whose profile a test can change, with views of what it publishes."""

    def configure(self, statements="", accounts=""):
        path = self.profile.folders.done.parent / "bank.toml"
        path.write_text(f'{PROFILE}{accounts}[statements]\nreferences = ["ACME-[0-9]{{6}}"]\n{statements}')
        self.kept.close()
        self.profile = read_profile(path)
        self.open()

    def keep_for_30_days(self, bank_id="haus"):
        """Switch every retention on; under a new `bank_id`, Holdfast has none of the bank's entries yet."""
        changes = {
            "bank": {"id": bank_id},
            "payments": {"keep_payees_days": 30},
            "folders": {"keep_done_days": 30},
            "statements": {"keep_payers_days": 30, "keep_texts_days": 30},
        }
        self.kept.close()
        self.profile = self.profile.model_copy(
            update={
                name: getattr(self.profile, name).model_copy(update=update)
                for name, update in changes.items()
            }
        )
        self.open()

    def send(self, *contents):
        """Deliver files one by one; return the last one's summary."""
        for content in contents:
            name = f"{len(self.query('SELECT file FROM connector.received_files'))}.dat"
            self.receive(name, content)
        return self.query("SELECT sentence FROM connector.received_files ORDER BY received_at")[-1]

    def booked(self):
        return [(line["amount"], line["bank_reference"]) for line in self.emitted()]

    def closed(self):
        """Publish everything; return the opening and closing balance of each statement that closes."""
        feed = JournalFeed(self.engine)
        closed = []
        while events := feed.wait(threading.Event(), 100, 0):
            closed += [
                (event.data["opening"], event.data["closing"]) for event in events if "closing" in event.data
            ]
            feed.mark_published(events, "")
        return closed

    def breaks(self):
        with self.engine.begin() as connection:
            rows = reading_store.find_statements(connection, days=100_000)
        now = datetime(iso.DAY.year, iso.DAY.month, iso.DAY.day, tzinfo=UTC)
        return [problem.what for problem in statement_problems(rows, self.profile, now)]


def written(connector, *ids):
    """Pay these ids in one new file and return the file's id."""
    before = connector.kept.names()
    for name in ids:
        connector.pay(name)
    connector.write()
    [message_id] = connector.kept.names() - before
    return message_id


def shown(connector, file):
    with connector.engine.begin() as connection:
        return find_bank_file(connection, file)


def publish(connector):
    feed = JournalFeed(connector.engine)
    stopped = threading.Event()
    events = []
    stopped.set()
    while batch := feed.wait(stopped, 256, 0):
        feed.mark_published(batch, "message")
        events += batch
    return events


def http_bank(connector):
    """Return a client of the connector's HTTP interface that calls it in this process."""
    bank = HttpBank("http://127.0.0.1", timeout_s=5)
    bank.close()
    transport = httpx.ASGITransport(create_app(connector.book, None))

    async def serve(request):
        response = await transport.handle_async_request(request)
        return httpx.Response(response.status_code, stream=httpx.ByteStream(await response.aread()))

    bank._client = httpx.Client(
        base_url="http://127.0.0.1",
        transport=httpx.MockTransport(lambda request: asyncio.run(serve(request))),
    )
    return bank


class BankOfFiles:
    """The connector as the payout worker sees it, without HTTP between them."""

    def __init__(self, connector: Connector) -> None:
        self._book = connector.book

    def submit(self, instruction: TransferInstruction) -> TransferAnswer:
        fields = {
            "end_to_end_id": instruction.end_to_end_id,
            "amount": instruction.amount_minor,
            "currency": instruction.currency,
            "destination_id": instruction.destination_id,
            "destination": dict(instruction.destination),
            "from_account": instruction.from_account,
        }
        return _transfer_answer(
            self._book.submit(TransferRequest.model_validate_json(json.dumps(fields))).answer
        )

    def find(self, end_to_end_id: str) -> TransferAnswer:
        return _transfer_answer(self._book.find(end_to_end_id))

    def returns_after(self, _position: int, _limit: int) -> Sequence[ReturnedTransfer]:
        return []


def _transfer_answer(answer: Answer) -> TransferAnswer:
    return TransferAnswer(BankStatus(str(answer["state"])), None if answer["reason"] is None else "refused")
