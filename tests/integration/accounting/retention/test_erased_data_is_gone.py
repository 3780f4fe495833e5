"""After erasure and retention no planted name or account is left, and the audit and the chain still hold."""

import gzip
import json
import subprocess
import threading
from datetime import UTC, datetime

import pytest
import structlog

from accounting.retention.personal_data import overwrite_payees
from banks.iso20022.profile import read_profile
from banks.iso20022.statements.feed import JournalFeed
from holdfast.office.sellers.commands import FreezeSeller
from holdfast.office.sellers.erasure.commands import EraseSeller
from holdfast.office.sellers.export import SECTIONS
from holdfast.sandbox.postgres import _server_environment
from holdfast.sandbox.programs import find_database
from infra.crypto.destinations import mask_iban
from infra.postgres.tables import metadata
from tests.integration.accounting.retention.retention_support import catch_up, sign_chain
from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.command_support.lost_transfers import ListingBank
from tests.integration.command_support.proven import runner
from tests.workflow_support import iso_files as iso
from tests.workflow_support.canaries import spellings
from tests.workflow_support.commands import execute
from tests.workflow_support.events import an_event, order_data, order_paid
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, Harness, database_engine
from tests.workflow_support.iso_connector import PROFILE, Bank
from tests.workflow_support.stepped_clock import stepped_clock
from workers.recovery import restore_reconciliation
from workers.recovery.high_water_store import ListedAction

SELLER = "s-erased"
REFERENCE = "ACME-424242"
PAID = {"type": "iban", "iban": "DE75512108001245126199", "holder_name": "Zebedee Quillfeather"}
UNPAID = {"type": "iban", "iban": "DE12500105170648489890", "holder_name": "Xanthippe Inkpot"}
BUYER = "Ottoline Vexworth"
BUYERS_IBAN = "DE91100000000123456789"
VERIFIED = "Zebedee Ignatius Quillfeather"
PLANTED = {
    "verified name": VERIFIED,
    **{
        f"{name} {key}": account[key]
        for name, account in (("paid", PAID), ("unpaid", UNPAID))
        for key in ("iban", "holder_name")
    },
    "paid mask": mask_iban(PAID["iban"]),
    "unpaid mask": mask_iban(UNPAID["iban"]),
    "buyer": BUYER,
    "buyer iban": BUYERS_IBAN,
}
_CIPHERTEXTS = {
    "paid account": "SELECT encode(details_encrypted, 'hex') FROM destinations WHERE destination_id = 'd-1'",
    "other account": "SELECT encode(details_encrypted, 'hex') FROM destinations WHERE destination_id = 'd-2'",
    "name": "SELECT encode(name_encrypted, 'hex') FROM verified_names",
    "password hash": "SELECT password_hash FROM sellers",
    "password MAC": "SELECT encode(password_witness, 'hex') FROM sellers",
    "payer": "SELECT encode(payer, 'hex') FROM connector.lines WHERE is_credit",
}
_RETAINED = ("MESSAGES", "PAYEES", "BANK_TEXTS", "ARCHIVES")


@pytest.fixture(scope="module")
def clock(database_url):
    with stepped_clock(database_url) as clock:
        clock.run()
        yield clock


@pytest.fixture(scope="module")
def engine(database_url, clock):
    with database_engine(database_url) as engine:
        yield engine


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    return tmp_path_factory.mktemp("archive")


def pg_dump(url):
    programs = find_database()
    command = [programs.folder / "pg_dump", url]
    return subprocess.run(command, env=_server_environment(programs), capture_output=True, check=True).stdout


class Installation:
    """Holdfast's handlers, a connector and the command line on one database, with all that they print."""

    def __init__(self, harness, database_url, archive, folder, *, run, capsys):
        self.harness = harness
        self.url = database_url
        self.archive = archive
        self.folder = folder
        self.run = run
        self._capsys = capsys
        self.log = ""
        self.secrets = dict(PLANTED)
        (folder / "bank.toml").write_text(PROFILE)
        self.bank = Bank(harness.engine, read_profile(folder / "bank.toml"))
        self.bank.configure()
        self.bank.keep_for_30_days()

    def holdfast(self, *arguments, exit_code=0):
        self.log += "".join(self._capsys.readouterr())
        ran = self.run(self.url, *arguments)
        # The command has silenced the log.
        structlog.reset_defaults()
        assert ran.exit_code == exit_code, ran.err + ran.out
        self.log += ran.err if "export" in arguments else ran.err + ran.out
        return ran

    def deliver(self, name, content):
        """Give the connector a bank file, and book the entries that it publishes."""
        self.bank.receive(name, content)
        feed = JournalFeed(self.harness.engine)
        while events := feed.wait(threading.Event(), 100, 0):
            self.harness.send_bank_events(
                *(an_event("/banks/haus", event.type, event.data) for event in events)
            )
            feed.mark_published(events, "")

    def retain(self):
        catch_up(self.harness)
        self.holdfast("retention", "run")

    def search(self):
        """Return the secrets that each place shows, as text, in hexadecimal or in base64."""
        dump = pg_dump(self.url)
        self.log += "".join(self._capsys.readouterr())
        places = {
            "dump": dump,
            "archives": b"".join(
                gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
                for path in self.archive.iterdir()
            ),
            "logs": self.log.encode(),
            "folders": b"".join(path.read_bytes() for path in self.folder.rglob("*") if path.is_file()),
        }
        found = {
            place: {
                name
                for name, secret in self.secrets.items()
                if any(s.encode() in content for s in spellings(secret))
            }
            for place, content in places.items()
        }
        return {place: names for place, names in found.items() if names}


@pytest.fixture
def installation(
    harness,
    database_url,
    archive,
    tmp_path,
    *,
    monkeypatch,
    capsys,
):
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_ARCHIVE_FOLDER", str(archive))
    for name in _RETAINED:
        monkeypatch.setenv(f"HOLDFAST_RETAIN_{name}_DAYS", "30")
    installed = Installation(
        harness,
        database_url,
        archive,
        tmp_path,
        run=runner(monkeypatch, capsys),
        capsys=capsys,
    )
    yield installed
    installed.bank.kept.close()


def sell_and_withdraw(at: Installation, clock, harness: Harness):
    """A hundred days ago, a buyer paid and the seller withdrew it all; return the shop and the files."""
    clock.step(-100 * DAY_SECONDS)
    platform = harness.platform(shop := harness.a_shop())
    enrolments = [
        platform.enrols(SELLER, destination=PAID),
        platform.enrols(SELLER, destination=UNPAID, destination_id="d-2"),
        platform.verdict(SELLER, name=VERIFIED, decided_at="2020-01-01T00:00:00Z"),
    ]
    for number, enrolment in enumerate(enrolments):
        harness.send_seller_requests(enrolment)
        at.secrets[f"sealed {number}"] = enrolment.envelope.data["sealed"]
    harness.send_orders(
        order_paid(shop, order_data(currency="EUR", bank_reference=REFERENCE, splits={SELLER: 10_000}))
    )
    credit = iso.Entry("100.00", text=[f"{REFERENCE} from {BUYER}"], payer=BUYERS_IBAN)
    files = {"credit.xml": iso.statement([credit], "0.00", "100.00").replace(b"A Buyer", BUYER.encode())}
    at.deliver("credit.xml", files["credit.xml"])
    clock.step(4 * DAY_SECONDS)
    harness.fire_timers()
    harness.seller_withdraws(platform.withdraws(SELLER, 10_000, currency="EUR"))
    [transfer] = harness.bank.submitted
    at.bank.pay(transfer.end_to_end_id, 10_000, **PAID)
    at.bank.write()
    for path in at.bank.out():
        # The bank collects it.
        path.unlink()
    debit = iso.Entry(
        "100.00",
        "DBIT",
        transfer.end_to_end_id,
        [f"Payout to {PAID['holder_name']}"],
        code="PMNT/ICDT/ESCT",
        payer="",
        payee=PAID["iban"],
    )
    files["debit.xml"] = iso.statement([debit], "100.00", "0.00", sequence=2)
    at.deliver("debit.xml", files["debit.xml"])
    at.secrets |= {name: harness.value(query) for name, query in _CIPHERTEXTS.items()}
    return shop, files


def assert_everything_is_found(at, shop):
    assert at.search() == {
        "dump": {
            *_CIPHERTEXTS,
            "sealed 0",
            "sealed 1",
            "sealed 2",
            "paid mask",
            "unpaid mask",
            "buyer",
            "paid holder_name",
        },
        "folders": {"paid iban", "paid holder_name", "buyer", "buyer iban"},
    }
    exported = at.holdfast("seller", "export", shop, SELLER).json
    assert [destination["account"]["holder_name"] for destination in exported["destinations"]] == [
        PAID["holder_name"],
        UNPAID["holder_name"],
    ]
    assert [verified["holder_name"] for verified in exported["verified_names"]] == [VERIFIED]


def test_erasure_and_retention_leave_no_personal_data_and_the_audit_passes(
    installation, clock, harness, archive, tmp_path_factory
):
    at = installation
    shop, files = sell_and_withdraw(at, clock, harness)
    assert_everything_is_found(at, shop)
    catch_up(harness)
    heads = tmp_path_factory.mktemp("heads") / "heads.jsonl"
    heads.write_text("\n".join(map(json.dumps, at.holdfast("chain", "heads", "--json").json)))

    execute(harness, EraseSeller(shop=shop, seller=SELLER, why="requested"))
    retained = {"name", "paid account", "paid mask", "paid holder_name", "payer", "buyer"}
    # The payout is not 30 days old yet.
    overwrite_payees(harness.engine, before=harness.value("SELECT clock_timestamp() - interval '30 days'"))
    assert at.search()["dump"] == retained

    clock.run()
    at.bank.grow_old(100)
    harness.execute("SELECT note_full_audit(0, true)")
    at.retain()
    assert at.search()["archives"] == {"buyer", "paid holder_name"}
    for _ in range(2):
        at.retain()
    at.bank.apply_retention()
    assert at.search() == {}
    assert [
        event
        for event in ("passwords_checked", "bank_file_read", "bank_retention_applied")
        if event not in at.log
    ] == []

    postings = harness.value("SELECT count(*) FROM postings")
    for name, content in files.items():
        at.deliver(name, content)
    at.bank.apply_retention()
    assert at.search() == {}
    assert harness.value("SELECT count(*) FROM postings") == postings
    sign_chain(harness)
    at.holdfast("audit", "--archive", str(archive))
    at.holdfast("chain", "verify", "--against", str(heads))
    exported = at.holdfast("seller", "export", shop, SELLER).json
    assert [(destination["account"], destination["masked"]) for destination in exported["destinations"]] == [
        (None, "erased")
    ] * 2

    # Only Holdfast's signature excuses a missing file.
    harness.execute("UPDATE archives SET deleted_at = deleted_at + interval '1 second'")
    assert "is missing" in at.holdfast("audit", "--archive", str(archive), exit_code=1).out
    harness.execute("UPDATE archives SET deleted_at = deleted_at - interval '1 second'")


def test_an_export_has_no_secret_and_reveals_no_silent_freeze(installation, harness, monkeypatch):
    platform = harness.platform(shop := harness.a_shop())
    seller, other = (harness.a_seller(platform, available=10_000) for _ in range(2))
    freeze = FreezeSeller(shop=shop, seller=seller, reason="legal", silent=True, why="a court order")
    execute(harness, freeze, operator="ingrid")  # The default, "ada", also occurs in random hexadecimal ids.
    harness.seller_withdraws(platform.withdraws(seller, 4_000))
    ran = installation.holdfast("seller", "export", shop, seller)
    assert [word for word in ("legal", "court", "silent", "argon2", "ingrid", other) if word in ran.out] == []
    assert [(balance["available"], balance["in_payout"]) for balance in ran.json["balances"]] == [
        (6_000, 4_000)
    ]
    assert [row["amount_minor"] for row in (*ran.json["holds"], *ran.json["withdrawals"])] == [10_000, 4_000]
    assert "withdrawal.pending" in {event["type"] for event in ran.json["events"]}
    internal = installation.holdfast("seller", "export", shop, seller, "--internal")
    assert internal.json["freezes"][0]["is_silent"] is True
    assert "a court order" in internal.out
    assert "has no seller" in installation.holdfast("seller", "export", shop, "nobody", exit_code=1).err
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", "B" * 43 + "=")
    assert "cannot decrypt" in installation.holdfast("seller", "export", shop, seller, exit_code=1).err


def test_seller_export_covers_every_table_with_seller_id_except_derived_totals():
    named = {name for name, table in metadata.tables.items() if "seller_id" in table.columns}
    only_sums = {"available_balances", "receivables", "subtotals", "bound_uses"}
    assert named - {section.table for section in SECTIONS.values()} == only_sums


def test_the_recovery_report_lists_lost_erasures_until_they_are_repeated(
    installation, harness, archive, monkeypatch
):
    monkeypatch.setenv("HOLDFAST_BANK_URL", "http://127.0.0.1:9")
    monkeypatch.setattr(restore_reconciliation, "HttpBank", lambda *_given, **_named: ListingBank())
    platform = harness.platform(shop := harness.a_shop())
    listed = harness.a_seller(platform)
    marked = harness.a_seller(platform)
    # A restore has undone both erasures: retention had listed one, and the broker's marks have the other.
    (archive / ".erasures.json").write_text(json.dumps({f"{shop}/{listed}": datetime.now(UTC).isoformat()}))
    catch_up(harness)
    assert "has lost 1 erasure" in installation.holdfast("retention", "run").err
    with harness.engine.begin() as connection:
        record_a_loss(
            connection, (ListedAction(datetime.now(UTC), "ada", "seller_erased", f"{shop}/{marked}"),)
        )
    harness.execute("UPDATE forgotten SET state = 'replayed'")
    harness.execute("UPDATE forgotten SET state = 'ended', ended_at = now(), ended_by = 'holdfast'")

    def lost():
        report = installation.run(installation.url, "recover", "report", "--json").json
        return {erasure["seller"] for erasure in report["lost_erasures"]}

    assert lost() == {listed, marked}
    execute(harness, EraseSeller(shop=shop, seller=listed, why="requested"))
    assert lost() == {marked}
    assert marked in installation.run(installation.url, "recover", "report").out
    (archive / ".erasures.json").write_text("{")
    assert "is damaged" in installation.run(installation.url, "recover", "report").err
    assert lost() == {marked}
