"""The connector's PGP against another implementation, OpenPGP.js, which plays the bank."""

import json
import shutil
import subprocess
import tempfile
import zipfile
from base64 import b64decode, b64encode
from codecs import BOM_UTF8
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from io import BytesIO
from pathlib import Path

import pytest
from prometheus_client import REGISTRY
from pydantic import ValidationError
from structlog.testing import capture_logs

from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.payments import file_store
from banks.iso20022.profile import Pgp
from banks.iso20022.transport.pgp import Keyring
from banks.iso20022.watch import report_key_expiry
from banks.startup_errors import CannotStart
from infra import failpoints
from tests.integration.banks.iso20022.connector_process import environment, running
from tests.workflow_support import iso_files as iso
from tests.workflow_support.iso_connector import Died, dying_at
from tests.workflow_support.provider_reports import GENERIC

__all__ = ["environment", "running"]

PASSPHRASE = "größer als 密码"
STATEMENT = iso.statement([iso.Entry("10.00", text=["ACME-1"])], "0.00", "10.00")


class OpenPgp:
    def __init__(self, process, folder):
        self.process = process
        self.folder = folder
        self.keys = {
            "ours": self.ask("key", name="ours"),
            "locked": self.ask("key", name="locked", passphrase=PASSPHRASE),
            # As most banks have it: RSA, and a subkey that signs.
            "bank": self.ask("key", name="bank", type="rsa", rsaBits=2048, subkeys=[{}, {"sign": True}]),
            "other": self.ask("key", name="other"),
            "stranger": self.ask("key", name="stranger"),
            "expired": self.ask("key", name="expired", daysOld=10, days=5),
            "expiring": self.ask(
                "key", name="expiring", days=900, subkeys=[{"keyExpirationTime": 20 * 86_400}]
            ),
        }
        for name, key in self.keys.items():
            (folder / name).write_text(key["private"])
        known = ("bank", "other", "expired", "expiring")
        (folder / "bank.asc").write_text("".join(self.keys[name]["public"] for name in known))

    def ask(self, request, **values):
        print(json.dumps({"request": request, **values}), file=self.process.stdin, flush=True)
        answer = json.loads(self.process.stdout.readline())
        assert "error" not in answer, answer
        return answer["result"]

    def write(self, content, to=("ours",), by=("bank",), form="binary", **options):
        to = [self.keys[name]["public"] for name in to]
        by = [self.keys[name]["private"] for name in by]
        return b64decode(
            self.ask("write", content=b64encode(content).decode(), to=to, by=by, format=form, **options)
        )

    def read(self, path, by="ours", form="binary"):
        keys = {"key": self.keys["bank"]["private"], "by": self.keys[by]["public"]}
        answer = self.ask("read", content=b64encode(path.read_bytes()).decode(), format=form, **keys)
        return answer["filename"], b64decode(answer["content"])

    def terms(self, ours="ours", bank="bank", signers=None, **changes):
        terms = {
            "key_file": self.folder / ours,
            "fingerprint": self.keys[ours]["fingerprint"].lower(),
            "bank_key_file": self.folder / "bank.asc",
            "bank_fingerprint": self.keys[bank]["fingerprint"],
            "bank_signers": signers and [self.keys[name]["fingerprint"] for name in signers],
        }
        return Pgp.model_validate(terms | changes)


@pytest.fixture(scope="module")
def pgp(tmp_path_factory):
    folder = tmp_path_factory.mktemp("openpgp")
    shutil.copytree(Path(__file__).with_name("openpgp"), folder, dirs_exist_ok=True)
    npm = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--silent"]
    subprocess.run(npm, cwd=folder, check=True, timeout=100)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(["node", "bank.mjs"], cwd=folder, **pipes) as process:
        yield OpenPgp(process, folder)


@pytest.fixture
def configure(connector, pgp):
    with ExitStack() as keyrings:

        def configure(**changes):
            terms = pgp.terms(**changes)
            connector.keyring = keyrings.enter_context(closing(Keyring(terms)))
            folders = connector.profile.folders.model_copy(update={"name": "{message_id}.xml.pgp"})
            connector.restart(pgp=terms, folders=folders)

        yield configure


def zipped(**members):
    with zipfile.ZipFile(content := BytesIO(), "w") as archive:
        for name, member in members.items():
            archive.writestr(name, member)
    return content.getvalue()


def refusals(connector):
    return dict(
        connector.query("SELECT ARRAY[file, sentence] FROM connector.received_files WHERE state <> 'read'")
    )


def retry(connector):
    with connector.engine.begin() as connection:
        for name in refusals(connector):
            assert file_store.retry_bank_file(connection, name)
    connector.reader.read_new()


def restore(connector):
    connector.forget_everything()
    connector.reader.start()


def amounts(connector):
    return [line["amount"] for line in connector.emitted()]


@pytest.mark.parametrize(("ours", "form"), [("ours", "binary"), ("locked", "armored")])
def test_the_bank_reads_a_signed_payment_file_and_the_archive_has_plaintext(
    connector, pgp, configure, ours, form
):
    (pgp.folder / "passphrase").write_text(f"{PASSPHRASE}\n")
    passphrase = pgp.folder / "passphrase" if ours == "locked" else None
    configure(ours=ours, armor=form == "armored", passphrase_file=passphrase)
    connector.pay("w-1")
    with pytest.MonkeyPatch.context() as dying:
        dying.setattr(failpoints, "_at_each", dying_at("payments: prepared"))
        with pytest.raises(Died):
            connector.write()
    connector.forget_everything()
    connector.restart()
    connector.write()
    [file] = connector.kept.names()
    [sent] = connector.profile.folders.out.iterdir()
    assert sent.name == f"{file}.xml.pgp"
    assert pgp.read(sent, ours, form) == (f"{file}.xml", connector.kept.path(file).read_bytes())
    connector.receive("answer.pgp", pgp.write(iso.status_report(file, "RJCT"), to=[ours], form=form))
    assert connector.state("w-1")[0] == "rejected"


def test_bank_files_are_booked_once_and_reread_without_keys_after_restore(connector, pgp, configure):
    configure()
    days = [
        iso.statement([iso.Entry(f"{n}.00", text=["x"])], str(n), str(2 * n), sequence=n) for n in range(1, 6)
    ]
    connector.receive("1.xml.pgp", pgp.write(days[0]))
    connector.receive("1-again.xml.pgp", pgp.write(days[0]))
    connector.receive("2.xml.asc", pgp.write(days[1], to=["stranger", "ours"], form="armored"))
    connector.receive("3.tmp.pgp", pgp.write(days[2], to=[]))
    connector.receive("4.zip.gpg", pgp.write(zipped(a=days[3])))
    connector.receive("5.zip", zipped(a=pgp.write(days[4])))
    assert amounts(connector) == [100, 200, 300, 400, 500]
    assert refusals(connector) == {}
    assert (connector.profile.folders.done / "1.xml").read_bytes() == days[0]
    configure(ours="stranger", bank="other")
    restore(connector)
    assert sorted(amounts(connector)) == [100, 200, 300, 400, 500]
    assert refusals(connector) == {}


def test_nothing_is_booked_without_the_banks_signature(connector, pgp, configure):
    configure(signers=["bank", "expired"])
    signed = pgp.write(STATEMENT, to=[])
    files = {
        "plain": (STATEMENT, "has no PGP signature"),
        "unsigned": (pgp.write(STATEMENT, by=[]), "has no PGP signature"),
        "unsigned-zip": (pgp.write(zipped(a=STATEMENT), by=[]), "has no PGP signature"),
        "other-key-in-the-ring": (pgp.write(STATEMENT, by=["other"]), "not in pgp.bank_signers"),
        "our-key": (pgp.write(STATEMENT, by=["ours"]), "not in pgp.bank_signers"),
        "stranger": (pgp.write(STATEMENT, by=["stranger"]), "no public key"),
        "expired": (pgp.write(STATEMENT, to=[], by=["expired"], daysAgo=8), "has expired"),
        "altered": (signed.replace(b"10.00", b"90.00"), "signature bad"),
        "appended": (signed + pgp.write(STATEMENT, to=[], by=["other"]), ""),
        "cut": (pgp.write(STATEMENT)[:-10], ""),
        "for-somebody-else": (pgp.write(STATEMENT, to=["stranger"]), "which is not in pgp.key_file"),
    }
    for name, (content, _) in files.items():
        connector.receive(name, content)
    connector.receive("archive.zip", zipped(a=STATEMENT + b"\n"))
    for _ in range(2):
        refused = refusals(connector)
        assert refused.keys() == {*files, "archive.a"}
        assert {
            name: refused[name] for name, (_, reason) in files.items() if reason not in refused[name]
        } == {}
        retry(connector)
    restore(connector)
    assert amounts(connector) == []
    assert [path for path in connector.profile.folders.done.rglob("*") if path.is_file()] == []


def test_a_refused_file_is_booked_once_the_profile_has_its_key(connector, pgp, configure):
    connector.receive("1.xml.pgp", pgp.write(STATEMENT))
    assert "add [pgp]" in refusals(connector)["1.xml.pgp"]
    configure(bank="other")
    retry(connector)
    assert "not in pgp.bank_signers" in refusals(connector)["1.xml.pgp"]
    configure(bank="other", signers=["other", "bank"])
    retry(connector)
    assert amounts(connector) == [1000]
    assert refusals(connector) == {}


def test_verified_file_refused_for_its_content_can_be_retried(connector, pgp, configure):
    configure()
    connector.receive("1.xml.pgp", pgp.write(STATEMENT.replace(iso.OURS.encode(), iso.BUYERS.encode(), 1)))
    assert "not in the profile" in refusals(connector)["1.xml"]
    connector.restart(any_account=True)
    retry(connector)
    assert amounts(connector) == [1000]
    assert refusals(connector) == {}


def test_providers_reports_need_no_signature(connector, pgp, configure):
    configure()
    connector.receive("1.csv", GENERIC.encode())
    connector.receive("2.zip", zipped(a=GENERIC + "\n"))
    connector.receive("3.csv.pgp", pgp.write(f"{GENERIC}\n\n".encode(), by=[]))
    assert (
        connector.query("SELECT kind FROM connector.received_files WHERE state = 'read'") == ["generic"] * 3
    )


def test_signatures_are_not_checked_when_no_bank_signers_are_configured(connector, pgp, configure):
    configure(signers=[])
    connector.receive("1.xml", STATEMENT)
    for by in ([], ["stranger"]):
        connector.receive("1.xml.pgp", pgp.write(STATEMENT, by=by))
    assert amounts(connector) == [1000]
    assert refusals(connector) == {}


def test_a_file_waits_while_the_banks_key_has_expired(connector, pgp, configure):
    configure(bank="expired")
    connector.pay("w-1")
    with pytest.raises(OSError, match="check the keys' expiry"):
        connector.write()
    assert list(connector.profile.folders.out.iterdir()) == []
    configure()
    connector.write()
    [sent] = connector.profile.folders.out.iterdir()
    assert b">w-1<" in pgp.read(sent)[1]


@pytest.mark.release
def test_a_running_connector_survives_the_cleaning_of_the_temporary_folder(running, pgp):
    def clean():
        [keyring] = Path(temporary).glob("holdfast-pgp-*")
        shutil.rmtree(keyring, ignore_errors=True)

    running.configure("pgp", pgp.terms())
    # The path of the agent's socket must be short.
    with tempfile.TemporaryDirectory() as temporary:
        running.start(TMPDIR=temporary)
        clean()
        running.pay("w-1")
        running.settle(
            ["w-1"],
            running.folder,
            read=lambda path: pgp.read(path)[1],
            write=lambda day: clean() or pgp.write(day),
        )
        assert running.child.terminate() == 0
        assert list(Path(temporary).iterdir()) == []


def test_a_keyring_that_loses_single_files_is_restored(pgp, tmp_path):
    (tmp_path / "day").write_bytes(pgp.write(STATEMENT))
    with closing(Keyring(pgp.terms())) as keyring:
        for pattern in ("pubring.kbx", "*.key"):
            for path in list(Path(keyring._home.name).rglob(pattern)):
                path.unlink()
            assert keyring.decrypt(tmp_path / "day", tmp_path / "plain")


def test_ascii_armored_key_and_message_are_accepted_with_a_byte_order_mark(
    connector, pgp, configure, tmp_path
):
    (tmp_path / "bank.asc").write_bytes(BOM_UTF8 + pgp.keys["bank"]["public"].encode())
    configure(bank_key_file=tmp_path / "bank.asc")
    connector.receive("1.asc", BOM_UTF8 + pgp.write(STATEMENT, form="armored").replace(b"\n", b"\r\n"))
    assert amounts(connector) == [1000]
    assert refusals(connector) == {}


def test_undecryptable_message_raises_an_error_that_names_the_cause(pgp, tmp_path, monkeypatch):
    monkeypatch.setattr("banks.iso20022.transport.pgp.MAX_FILE_BYTES", 100_000)
    (tmp_path / "keys").write_text(pgp.keys["ours"]["private"] + pgp.keys["locked"]["private"])
    terms = pgp.terms(key_file=tmp_path / "keys")
    with closing(Keyring(terms)) as keyring:
        # OpenPGP.js refuses to write one without an integrity packet.
        old = ["--rfc2440", "--cipher-algo=AES", "--sign", "--local-user", terms.fingerprint]
        for content, cause in (
            (keyring._gpg.encrypt(STATEMENT, terms.fingerprint, extra_args=old).data, "no integrity packet"),
            (
                keyring._gpg.sign(STATEMENT, keyid=terms.fingerprint, detach=True, clearsign=False).data,
                "detached",
            ),
            (pgp.write(bytes(200_000)), "past the limit"),
            (pgp.write(STATEMENT, to=["locked"]), "does not unlock"),
            (pgp.write(STATEMENT, to=["stranger", "ours"], by=[])[:-10], "damaged or incomplete"),
        ):
            (tmp_path / "day").write_bytes(content)
            with pytest.raises(Unreadable, match=cause):
                keyring.decrypt(tmp_path / "day", tmp_path / "plain")


def test_a_subkey_that_expires_soon_is_reported(pgp):
    with closing(Keyring(pgp.terms(bank="expiring"))) as keyring, capture_logs() as logs:
        report_key_expiry(keyring.expires_at, datetime.now(UTC))
    ours, expiring = (pgp.keys[name]["fingerprint"] for name in ("ours", "expiring"))
    remaining = [
        REGISTRY.get_sample_value("holdfast_bank_pgp_key_remaining_seconds", {"fingerprint": fingerprint})
        / 86_400
        for fingerprint in (ours, expiring)
    ]
    assert remaining == [float("inf"), pytest.approx(20, abs=0.1)]
    assert [(line["event"], line["fingerprint"]) for line in logs] == [("pgp_key_expires", expiring)]


def test_wrong_pgp_key_prevents_startup_with_an_error_that_names_the_setting(pgp, monkeypatch):
    for changes, message in (
        ({"key_file": pgp.folder / "none"}, "pgp.key_file: .*No such file"),
        ({"bank_key_file": pgp.folder / "bank.mjs"}, "pgp.bank_key_file: .* has no key"),
        ({"key_file": pgp.folder / "stranger"}, "pgp.fingerprint: .* has no private key"),
        ({"bank": "stranger"}, "pgp.bank_fingerprint: .* has no primary key"),
        ({"signers": ["stranger"]}, "pgp.bank_signers: .* has no primary key"),
        ({"ours": "locked"}, "check pgp.passphrase_file"),
    ):
        with pytest.raises(CannotStart, match=message):
            Keyring(pgp.terms(**changes))
    for changes, message in (
        ({"fingerprint": "8A9012E7"}, "full fingerprint"),
        ({"bank": "ours"}, "your own key"),
    ):
        with pytest.raises(ValidationError, match=message):
            pgp.terms(**changes)
    monkeypatch.setenv("PATH", str(pgp.folder))
    with pytest.raises(CannotStart, match="install GnuPG"):
        Keyring(pgp.terms())
