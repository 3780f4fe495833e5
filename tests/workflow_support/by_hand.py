"""A connector to which operators add bank files manually, and builders for those files."""

import threading
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from accounting.actions.fields import RawFile
from banks.iso20022.added.delivery import Delivery
from banks.iso20022.added.dry_run import DryRun, run_dry
from banks.iso20022.added.preview import Upload
from banks.iso20022.added.previewing import Previewer
from banks.iso20022.profile import read_profile
from banks.iso20022.server import watch_journal
from holdfast.office.bank.files.adding_commands import AddBankFiles
from tests.workflow_support.commands import execute
from tests.workflow_support.iso_connector import PROFILE, Bank

_POLL_SECONDS = 0.02


class BankByHand(Bank):
    """A connector without its threads, whose profile has `bank.by_hand` unless a test sets it off."""

    by_hand = True
    signing_key = Ed25519PrivateKey.generate()

    @classmethod
    def in_folder(cls, engine, folder):
        (folder / "bank.toml").write_text(PROFILE)
        bank = cls(engine, read_profile(folder / "bank.toml"))
        bank.empty_journal()
        bank.configure()
        return bank

    def open(self):
        super().open()
        terms = self.profile.bank.model_copy(update={"by_hand": self.by_hand})
        profile = self.profile.model_copy(update={"bank": terms})
        watch_journal(self.engine, profile, self.vault)
        self.delivery = Delivery(self.engine, profile, self.signing_key)
        self.delivery.publish_terms()
        # In this process: a new interpreter for each upload would take most of the tests' time.
        run = partial(run_dry, self.engine, self.vault)
        self.previewer = Previewer(
            self.engine, profile, self.delivery, catch_up=self.reader.catch_up, run=run
        )

    def dry_run(self, content, *, run=None, **options):
        """Return the answer to a dry run of an upload."""
        run = run or partial(run_dry, self.engine, self.vault)
        with TemporaryDirectory() as folder:
            return run(
                DryRun(Upload("export", content, **options), self.profile, self.delivery.terms, Path(folder))
            )

    def answering(self):
        """Answer requests for a dry run during a block."""
        return repeating(lambda: self.previewer.answer_next())  # noqa: PLW0108 - a restart replaces it

    def add(self, harness, content, name="export"):
        """Add an upload as approved by two operators; return the command's result."""
        with self.answering():
            return execute(harness, AddBankFiles(upload=RawFile.of(name, content)), prepares=True)

    def read_added(self):
        """Make two passes of the reading loop: one reads the approved files, and the next deletes them."""
        for _ in range(2):
            self.reader.recall()
            self.delivery.deliver()
            self.reader.read_new()

    def amounts(self):
        return [line["amount"] for line in self.emitted()]


@contextmanager
def repeating(work):
    """Do some work again and again in a thread, during a block."""
    stopping = threading.Event()

    def repeat():
        while not stopping.wait(_POLL_SECONDS):
            work()

    with ThreadPoolExecutor(1) as pool:
        repeated = pool.submit(repeat)
        try:
            yield
        finally:
            stopping.set()
            repeated.result()


def answering_dry_runs(engine, profile, vault, delivery):
    """Answer requests for a dry run during a block, as a connector that does nothing else."""
    previewer = Previewer(
        engine, profile, delivery, catch_up=lambda: None, run=partial(run_dry, engine, vault)
    )
    return repeating(previewer.answer_next)


def zipped(members, compression=zipfile.ZIP_DEFLATED):
    """Return a ZIP with these contents, by name."""
    packed = BytesIO()
    with zipfile.ZipFile(packed, "w", compression) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return packed.getvalue()


def as_report(statement):
    """Turn a camt.053 of `iso_files.statement` into a camt.052."""
    report = statement.replace(b"BkToCstmrStmt", b"BkToCstmrAcctRpt").replace(b"camt.053", b"camt.052")
    return report.replace(b"<Stmt>", b"<Rpt>").replace(b"</Stmt>", b"</Rpt>")
