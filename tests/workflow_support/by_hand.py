"""A connector to which operators add bank files manually, and builders for those files."""

import zipfile
from io import BytesIO

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from banks.iso20022.added.delivery import Delivery
from banks.iso20022.profile import read_profile
from banks.iso20022.server import watch_journal
from tests.workflow_support.iso_connector import PROFILE, Bank


class BankByHand(Bank):
    """A connector without its threads, whose profile has `bank.by_hand` unless a test sets it off."""

    by_hand = True
    signing_key = Ed25519PrivateKey.generate()

    @classmethod
    def in_folder(cls, engine, folder):
        (folder / "bank.toml").write_text(PROFILE)
        bank = cls(engine, read_profile(folder / "bank.toml"))
        bank.forget_everything()
        bank.configure()
        return bank

    def open(self):
        super().open()
        terms = self.profile.bank.model_copy(update={"by_hand": self.by_hand})
        profile = self.profile.model_copy(update={"bank": terms})
        watch_journal(self.engine, profile, self.vault)
        self.delivery = Delivery(self.engine, profile, self.signing_key)
        self.delivery.publish_terms()

    def read_added(self):
        """Make two passes of the reading loop: one reads the approved files, and the next deletes them."""
        for _ in range(2):
            self.reader.recall()
            self.delivery.deliver()
            self.reader.read_new()

    def amounts(self):
        return [line["amount"] for line in self.emitted()]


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
