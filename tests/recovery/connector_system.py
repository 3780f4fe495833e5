"""A whole system that pays through the ISO 20022 connector, and a bank that executes every file it gets."""

import json
import secrets
import shutil
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal

from banks.iso20022.formats.pain001 import read_payment_file
from infra.postgres.roles import role_name
from tests.recovery.restored_system import database_time, report
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.outsider import PASSWORD, fresh, order_data
from tests.workflow_support.system import WORKERS, Process, System, forked_command, sql

ACCOUNTS = {"s-a": "DE89370400440532013000", "s-b": "DE02100500000054540402"}
SALES = 100_000
BY_TWO = ("--operator", "ada", "--second-operator", "bob", "--why", "restored")
STEP_TIMEOUT_SECONDS = 120


class Site:
    """Sellers `s-a` and `s-b` have 1,000.00 each at `moment`, when the connector's folders are backed up."""

    def __init__(self, postgres, broker, folder):
        self.postgres = postgres
        self.broker = broker
        self.folder = folder
        self.system = System(broker_url=broker.url, database_url=postgres.url("holdfast"), folder=folder)
        self.disk, self.copy, self.received = (folder / name for name in ("disk", "copy", "received"))
        self._balance = Decimal(0)
        self._statements = 0

    def open(self, *, with_copy=False, statements=""):
        """`statements` has keys for that section of the profile."""
        system = self.system
        for directory in (self.disk, self.copy, self.received):
            directory.mkdir()
        profile = PROFILE.replace('id = "haus"', f'id = "sim"\nsigning_key = "{self.folder}/bank.key"')
        if with_copy:
            profile += f"copy_command = {json.dumps(['cp', '{path}', f'{self.copy}/{{name}}'])}\n"
        (self.disk / "bank.toml").write_text(f"{profile}[statements]\n{statements}")
        system.holdfast("migrate")
        login = fresh("hf-bank")
        password = secrets.token_hex(8)
        sql(system, f"CREATE ROLE \"{login}\" LOGIN PASSWORD '{password}' IN ROLE {role_name('bank')}")
        place = self.postgres.url("holdfast").rpartition("@")[2]
        own = {
            "HOLDFAST_BANK_PROFILE": str(self.disk / "bank.toml"),
            "HOLDFAST_DATABASE_URL": f"postgresql://{login}:{password}@{place}",
        }
        self.connector = Process("bank", forked_command("bank"), system.environment | own, self.folder)
        system.processes["bank"] = self.connector
        system.start(timeout_s=180)
        self.postgres.back_up()
        self.shop = shop = system.a_shop()
        for seller, iban in ACCOUNTS.items():
            destination = {"type": "iban", "iban": iban, "holder_name": "A Seller"}
            outside = {"seller_id": seller, "destination_id": "d-1"}
            event_id, data = shop.seals(outside, password=PASSWORD, destination=destination)
            shop.send_event("seller.enrolled", data, event_id=event_id)
        order = order_data(splits=dict.fromkeys(ACCOUNTS, SALES), currency="EUR")
        order["bank_reference"] = shop.prefix + "1"
        shop.send_event("order.paid", order)
        self.deliver(self.statement(("2000.00", {"structured": order["bank_reference"]})))
        shop.wait_for_events(lambda event: event.type == "hold.released", len(ACCOUNTS))
        self.wait(lambda: [*(self.disk / "done").glob("*.xml")], "the statement is archived")
        for name in ("kept", "done"):
            shutil.copytree(
                self.disk / name, self.folder / "backup" / name, ignore=shutil.ignore_patterns(".stamp.*")
            )
        self.moment = database_time(self.postgres)
        return self

    def wait(self, condition, what):
        return wait_until(
            condition,
            what=what,
            log=lambda: self.connector.log,
            timeout_s=STEP_TIMEOUT_SECONDS,
            poll_seconds=0.2,
        )

    # The shop.

    def request(self, withdrawal, seller, amount):
        outside = {"withdrawal_id": withdrawal, "seller_id": seller, "amount": amount, "currency": "EUR"}
        event_id, data = self.shop.seals(outside | {"destination_id": "d-1"}, password=PASSWORD)
        self.shop.send_event("withdrawal.requested", data, event_id=event_id)
        return self.shop.published[-1]

    def pay(self, withdrawal, seller, amount):
        """Return the request of a withdrawal that has reached the bank."""
        before = self.paid()[seller]
        request = self.request(withdrawal, seller, amount)
        self.wait(lambda: self.paid()[seller] >= before + amount, f"the bank has {withdrawal}")
        return request

    def available(self):
        return dict(sql(self.system, "SELECT seller_id, available_minor FROM available_balances"))

    # The bank.

    def files(self):
        """Collect the files from `out`, and return all that the bank has ever received, repeats too."""
        for path in (self.disk / "out").glob("*.xml"):
            path.rename(self.received / f"{datetime.now(UTC):%H%M%S%f}.xml")
        return [read_payment_file(path) for path in sorted(self.received.iterdir())]

    def paid(self):
        sellers = {iban: seller for seller, iban in ACCOUNTS.items()}
        totals = Counter()
        for payment in (payment for file in self.files() for payment in file.payments):
            totals[sellers[payment.payee_account]] += payment.amount_minor
        return totals

    def statement(self, *entries):
        opening = self._balance
        day = datetime.now(UTC).date()
        self._balance += sum(Decimal(amount) for amount, _ in entries)
        self._statements = number = self._statements + 1
        lines = [
            iso.Entry(
                amount.lstrip("-"),
                "DBIT" if amount.startswith("-") else "CRDT",
                day=day,
                servicer_reference=f"E-{number}-{position}",
                **details,
            )
            for position, (amount, details) in enumerate(entries)
        ]
        balances = f"{opening:.2f}", f"{self._balance:.2f}"
        return iso.statement(lines, *balances, day=day, sequence=number, message_id=f"M-{number}")

    def debits(self, files):
        """Return a statement with one debit for each file, which names none of its payments."""
        totals = {file.message_id: sum(payment.amount_minor for payment in file.payments) for file in files}
        return self.statement(
            *(
                (f"-{minor / 100:.2f}", {"batch": name, "code": "PMNT/ICDT/ESCT"})
                for name, minor in totals.items()
            )
        )

    def deliver(self, statement):
        (self.folder / "statement").write_bytes(statement)
        (self.folder / "statement").rename(self.disk / "in" / f"{fresh('statement')}.xml")

    def list_of_the_bank(self):
        rows = [
            f"{file.message_id},{payment.end_to_end_id},"
            f"{payment.amount_minor / 100:.2f},EUR,{payment.payee_account}\n"
            for file in self.files()
            for payment in file.payments
        ]
        (self.folder / "received.csv").write_text(
            "".join(["file,end_to_end_id,amount,currency,account\n", *rows])
        )
        return str(self.folder / "received.csv")

    # The operators.

    def register_account(self):
        account = ("sim", iso.OURS, "--why", "the client account")
        terms = ("--currency=EUR", "--purpose=clients", "--opening", "0", "--as-of", "2026-01-01")
        self.system.holdfast("bank", "account", "add", *account, *terms)
        self.system.holdfast("bank", "account", "payouts", *account)

    def await_checkpoint(self):
        """Wait until the broker has a checkpoint from after now."""
        query = "SELECT count(*) FROM high_water_marks WHERE at > %s"
        now = database_time(self.postgres)
        self.wait(lambda: sql(self.system, query, now)[0][0] > 1, "two more checkpoints")

    def restore_database(self, *, stopping=WORKERS):
        self.await_checkpoint()
        self.postgres.archive_all()
        for name in stopping:
            if self.system.processes[name].is_running:
                self.system.processes[name].kill()
        self.postgres.restore(self.moment)

    def restore_folders(self, kept):
        self.files()
        for name in ("kept", "done", "out", "in"):
            shutil.rmtree(self.disk / name)
        shutil.copytree(kept, self.disk / "kept")
        shutil.copytree(self.folder / "backup" / "done", self.disk / "done")
        (self.disk / "in").mkdir()

    def rebuild_broker(self):
        self.broker.is_lost()
        self.system.holdfast("topology", "apply")
        self.system.holdfast("shop", "update", self.shop.id, "--protection-days", "3")
        self.shop.reconnect()
        self.shop.received.clear()

    def start_processes(self):
        stopped = [process for process in self.system.processes.values() if not process.is_running]
        for process in stopped:
            process.start()
        for process in stopped:
            process.wait_until_ready()

    def start(self):
        self.start_processes()
        self.wait(lambda: sql(self.system, "SELECT 1 FROM forgotten"), "the loss is recorded")

    def await_findings(self, **expected):
        def are_found():
            return {what: len(found) for what, found in report(self.system)[1].items()} == expected

        try:
            self.wait(are_found, f"the report has {expected}")
        except AssertionError as error:
            error.add_note(str(report(self.system)))
            raise

    def refuses(self, *arguments):
        exit_code, printed = self.system._terminal.run(arguments)
        assert exit_code == 1, printed
        return printed

    def figures_of_the_bank(self):
        total = f"{sum(self.paid().values()) / 100:.2f} EUR"
        return ("--count", str(len(self.files())), "--total", total)

    def confirm_command(self, *options):
        return ("bank", "files", "confirm", "--none-in-transit", *options, "--evidence", "a letter", *BY_TWO)

    def confirm_figures(self):
        self.system.holdfast(*self.confirm_command(*self.figures_of_the_bank()))

    def confirm_list(self):
        listed = ("--list", self.list_of_the_bank())
        self.system.holdfast(*self.confirm_command(*self.figures_of_the_bank(), *listed))

    def import_payout(self, withdrawal, seller):
        named = (
            "--shop",
            self.shop.id,
            "--withdrawal",
            withdrawal,
            "--seller",
            seller,
            "--destination",
            "d-1",
        )
        return ("recover", "import", "payout", *named, *BY_TWO)

    def check_books(self, **paid):
        """Pay each seller the rest, which any repeated payment would precede. All must then be settled."""
        assert self.available() == {seller: SALES - paid[seller[-1]] for seller in ACCOUNTS}
        before = len(self.files())
        for seller in ACCOUNTS:
            self.pay(f"rest-{seller}", seller, SALES - paid[seller[-1]])
        self.deliver(self.debits(self.files()[before:]))
        unfinished = """
            SELECT 1 FROM transfers WHERE ended_at IS NULL
            UNION ALL SELECT 1 FROM bank_debits WHERE booked_as IS NULL AND credit_id IS NULL
        """
        self.wait(lambda: not sql(self.system, unfinished), "all is settled, and no debit is in suspense")
        assert self.paid() == dict.fromkeys(ACCOUNTS, SALES)
        # An assigned debit is offset by a credit, and replaced by its payments' debits.
        debited = "SELECT sum(amount_minor) FROM bank_debits WHERE credit_id IS NULL"
        assert sql(self.system, debited) == [(2 * SALES,)]
        is_ok, found = report(self.system)
        assert is_ok, found
        assert self.system.broken_promises() == []

    def check_day(self):
        unclosed = "SELECT FROM bank_statements WHERE closed_at IS NULL"
        self.wait(lambda: not sql(self.system, unclosed), "all closed")
        day = self.system.holdfast_json("reconcile", "--account", iso.OURS)
        assert day["closing"] == day["ledger"] == 0
        assert day["open"] == []
