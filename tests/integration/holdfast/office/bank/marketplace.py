"""A marketplace that pays its sellers through the connector's folders, on a clock that the test moves."""

import secrets
from collections import Counter
from datetime import UTC, datetime, time, timedelta
from decimal import Decimal
from types import SimpleNamespace

from banks.ibans import check_digits
from banks.iso20022.calendar_store import save_calendar
from banks.iso20022.formats.pain001 import read_payment_file
from banks.iso20022.payments.store import claim_journal
from banks.iso20022.profile import read_profile
from holdfast.office.todo_list import Overdue, find_cases
from tests.integration.command_support.client_accounts import BY_TWO, record_closed_days
from tests.integration.command_support.command_runs import outbox_mark, relay_since
from tests.workflow_support import iso_files as iso
from tests.workflow_support.events import an_event, fresh
from tests.workflow_support.iso_connector import PROFILE, BankOfFiles, Connector, publish, shown
from tests.workflow_support.shops import HandlerShop
from workers.payout.bank_reports.recalled_payments import compare_payees

SALES = 50_000
ACCOUNTS = {"s-a": "DE89370400440532013000", "s-b": "DE02100500000054540402"}
EVIDENCE = ("--evidence", "the bank's letter")
_ISSUED = "PMNT/ICDT/ESCT"


def major(amount_minor):
    return f"{Decimal(amount_minor).scaleb(-2):.2f}"


def debit(amount_minor, **details):
    """Return a debit for `send_statement`; without details it has none of our ids."""
    return -amount_minor, {"code": _ISSUED, "payer": "", **details}


def pauses(market):
    return market.cli("payouts", "status", "--json").json


def open_connector(engine, folder):
    """Return a connector with an empty journal and a new account, at a bank without holidays."""
    number = f"12030000{secrets.randbelow(10**10):010d}"
    profile = PROFILE.replace(iso.OURS, f"DE{check_digits('DE', number)}{number}")
    (folder / "bank.toml").write_text(profile.replace('"Europe/Berlin"', '"UTC"\nholidays = []'))
    connector = Connector(engine, read_profile(folder / "bank.toml"))
    connector.empty_journal()
    with engine.begin() as connection:
        claim_journal(connection, "haus")
        save_calendar(connection, "haus", connector.profile.statement_calendar)
    return connector


class Marketplace:
    """It is Tuesday at 09:00, and the sellers `s-a` and `s-b` can withdraw 500.00 each."""

    def __init__(self, connector, harness, cli, clock):
        self.connector = connector
        self.harness = harness
        self.cli = cli
        self.clock = clock
        self.account = connector.profile.accounts[0].id
        # Every payment file that the bank has got, repeats too.
        self.received = []
        self._balance_minor = 0
        self._statements = 0
        latest = harness.value("SELECT greatest(clock_timestamp(), now())").astimezone(UTC).date()
        self.today = latest + timedelta(days=14 - latest.weekday())
        self._set_clock(time(9))
        self._register_account()
        self.shop = HandlerShop(harness, currency="EUR")
        orders = []
        for seller, iban in ACCOUNTS.items():
            destination = {"type": "iban", "iban": iban, "holder_name": "A Seller"}
            harness.send_seller_requests(self.shop.platform.enrols(seller, destination=destination))
            orders.append(self.shop.order(splits={seller: SALES}))
        self.end_day(*((SALES, {"text": [order["bank_reference"]]}) for order in orders))
        self.shop.release(*orders)

    def _register_account(self):
        self.harness.execute("INSERT INTO banks (bank_id) VALUES ('haus') ON CONFLICT DO NOTHING")
        self.succeed("bank", "account", "add", "haus", self.account, "--currency=EUR", "--purpose=clients")
        self.succeed("bank", "account", "payouts", "haus", self.account)

    def _set_clock(self, at):
        self.now = datetime.combine(self.today, at, UTC)
        self.clock.set(self.now)

    def pass_hours(self, hours):
        self.now += timedelta(hours=hours)
        self.today = self.now.date()
        self.clock.set(self.now)

    # The sellers.

    def withdraw(self, **amounts_minor):
        """Have sellers withdraw, as in `a=1_000`; return the id of the one payment file."""
        before = self.connector.kept.names()
        for letter, amount_minor in amounts_minor.items():
            self.harness.seller_withdraws(
                self.shop.platform.withdraws(f"s-{letter}", amount_minor, currency="EUR")
            )
        self.run_connector()
        [file] = self.connector.kept.names() - before
        return file

    def available(self):
        """Return what each seller can withdraw, less their debt, by their letter."""
        return {seller[-1]: self.shop.has(seller) for seller in ACCOUNTS}

    def payments(self, file):
        return [payment["end_to_end_id"] for payment in shown(self.connector, file)["payments"]]

    def transfer_states(self, file):
        query = "SELECT state FROM transfers WHERE end_to_end_id = :id"
        return [self.harness.value(query, id=payment) for payment in self.payments(file)]

    # The bank and its client.

    def run_client(self):
        for path in self.connector.out():
            self.received.append(read_payment_file(path))
            path.unlink()
        self.run_connector()

    def receive_payment(self, seller, amount_minor):
        """Give the bank a payment of which the connector has no record."""
        payment = SimpleNamespace(payee_account=ACCOUNTS[seller], amount_minor=amount_minor)
        self.received.append(SimpleNamespace(payments=[payment]))

    def paid(self):
        """Return what the bank pays each seller if it executes every file that it has received."""
        totals_minor = Counter()
        for file in self.received:
            for payment in file.payments:
                totals_minor[payment.payee_account] += payment.amount_minor
        return {seller[-1]: totals_minor[iban] for seller, iban in ACCOUNTS.items()}

    def answer(self, file, status="ACTC", **details):
        self.connector.receive(fresh("status"), iso.status_report(file, status, **details))
        self.run_connector()

    def send_statement(self, day, *entries):
        self.connector.receive(fresh("statement"), self.write_statement(day, *entries))

    def write_statement(self, day, *entries):
        """Return the bank's next statement; each entry is a signed amount and its details."""
        opening_minor = self._balance_minor
        self._balance_minor += sum(amount_minor for amount_minor, _ in entries)
        self._statements += 1
        written = [
            iso.Entry(
                major(abs(amount_minor)),
                "CRDT" if amount_minor > 0 else "DBIT",
                day=day,
                **{"servicer_reference": fresh("R"), **details},
            )
            for amount_minor, details in entries
        ]
        return iso.statement(
            written,
            major(opening_minor),
            major(self._balance_minor),
            account=self.account,
            day=day,
            sequence=self._statements,
            message_id=fresh("M"),
        )

    def end_day(self, *entries, has_statement=True):
        """Go to 09:00 on the next business day, when the statement with these entries arrives."""
        day = self.today
        self.today += timedelta(days=3 if day.weekday() == 4 else 1)
        self._set_clock(time(9))
        if has_statement:
            self.send_statement(day, *entries)
        self.run_connector()
        return day

    def end_days(self, count):
        for _ in range(count):
            self.end_day()

    # The processes.

    def run_connector(self):
        """Run the connector's loops, book what it publishes, and have the payout worker ask it."""
        self.write()
        self.connector.reader.recall()
        self.connector.reader.read_new()
        self.book(publish(self.connector))
        self.harness.fire_timers("check_transfer")

    def write(self):
        self.connector.writer.write_due(self.now)

    def book(self, events):
        for event in events:
            self.harness.send_bank_events(
                an_event("/banks/haus", event.type, dict(event.data), event_id=event.id)
            )
        self.harness.fire_timers("match_credits")

    def restart_connector(self, *, loses_journal=False):
        if loses_journal:
            self.connector.forget_everything()
        self.connector.restart()
        self.connector.reader.start()
        compare_payees(self.harness.engine, self.harness.transfer_tools)

    def restore_empty_journal(self):
        """Restart without the journal, whose files then count as written at this test's time."""
        default = "ALTER TABLE connector.payment_files ALTER created_at SET DEFAULT"
        self.connector.execute(f"{default} '{self.now.date()}'")
        self.restart_connector(loses_journal=True)
        self.connector.execute(f"{default} pg_catalog.clock_timestamp()")

    def close_days(self):
        """Run the relay's close of the days; return this account's recorded days."""
        record_closed_days(self.harness)
        query = "SELECT DISTINCT day FROM day_records WHERE subject = :subject"
        return {row.day for row in self.harness.execute(query, subject=f"haus/{self.account}")}

    # The operators.

    def run_with_two_operators(self, *arguments):
        return self.cli(*arguments, *BY_TWO)

    def succeed(self, *arguments):
        result = self.run_with_two_operators(*arguments)
        assert result.exit_code == 0, result.err
        return result

    def resume_payouts(self):
        mark = outbox_mark(self.harness)
        result = self.cli.approved("payouts", "resume", "--why", "checked")
        assert result.exit_code == 0, result.err
        relay_since(self.harness, mark)

    def refusal(self, *arguments):
        result = self.run_with_two_operators(*arguments)
        assert result.exit_code == 1, result.out + result.err
        return result.err

    def propose(self, *arguments):
        """Have `ada` propose a command; return the proposal's number."""
        result = self.cli.as_operator("ada", *arguments, "--why", "a letter", "--json")
        assert result.exit_code == 0, result.err
        return str(result.json["proposal"])

    def approve(self, proposal):
        return self.cli.as_operator("grace", "proposal", "approve", proposal)

    def debits_in_suspense(self):
        listed = self.cli("suspense", "list", "--kind=debit", "--json").json
        lines = self.connector.query("SELECT statement_line FROM connector.lines")
        return [entry for entry in listed if entry["statement_line"] in lines]

    def to_do(self, kind):
        with self.harness.engine.connect() as connection:
            return find_cases(connection, kind, Overdue(86_400, 86_400), None).items

    def reconciles(self, day):
        """Whether the day is explained, with nothing in transit or in suspense."""
        result = self.cli("reconcile", "--account", self.account, "--day", str(day), "--json").json
        in_suspense = [item for item in result["open"] if item["what"].endswith("in_suspense")]
        return result["ok"] and not result["in_transit"] and not in_suspense


class RestartableBank(BankOfFiles):
    """A bank adapter that keeps working when the connector restarts."""

    def __init__(self, connector):
        self._connector = connector

    @property
    def _book(self):
        return self._connector.book
