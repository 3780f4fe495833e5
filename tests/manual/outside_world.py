"""The shop, its sellers and the bank of `check_one_machine.py`, whose records outlive Holdfast's machine."""

import copy
import json
from datetime import UTC, datetime
from decimal import Decimal

from banks.iso20022.formats.pain001 import read_payment_file
from tests.manual.guide_reader import page_request
from tests.manual.machine import TIMEOUT_SECONDS
from tests.manual.root_shell import DOMAIN, FEE_BPS, IBAN, read_booking
from tests.workflow_support import iso_files
from tests.workflow_support.child_processes import wait_until

ACCOUNTS = {
    "s-1": "DE89370400440532013000",
    "s-2": "DE02100500000054540402",
    "s-3": "DE02500105170137075030",
    "s-4": "DE02300209000106531065",
}
PRICE_MINOR = 1250
PAGES_FIGURES = "--count 2 --total '300.00 EUR'"
_OWN_MONEY_MINOR = 10_000
_FOLDER = "/srv/hausbank"
_API = f"https://escrow.{DOMAIN}/v1"
_AS_THE_SHOP = '-H "Authorization: Bearer $(cat acme.api-key)"'


def _as_decimal(amount_minor):
    return f"{Decimal(amount_minor) / 100:.2f}"


class World:
    """An order is for 12.50 by default. `shell` is that of the machine which the host names point to."""

    def __init__(self, shell, folder, *, fee_bps=FEE_BPS):
        self.shell = shell
        self._folder = folder
        self.net_minor = PRICE_MINOR - PRICE_MINOR * fee_bps // 10_000
        self.events = []
        self.received = []
        self.destinations = {}
        self._statements = []
        self._balance_minor = 0
        self._cursor = ""
        self._files = []

    def _curl(self, command):
        done = self.shell.machine.attempt(f"{command} --silent --fail-with-body")
        # The seller page sends no body while a request is unanswered, as it may be just after a boot.
        return json.loads(done.stdout) if done.returncode == 0 and done.stdout else None

    def _wait(self, met, what):
        log = self.shell.machine.read_log
        return wait_until(met, what=what, log=log, timeout_s=TIMEOUT_SECONDS, poll_seconds=0.5)

    def _call(self, command):
        return self._wait(lambda: self._curl(command), command)

    def point_to(self, shell):
        self.shell = shell
        self._cursor = ""
        self.events = []

    def fork(self):
        """Return a world with the same past, in which something else happens from now on."""
        world = copy.copy(self)
        world.events = list(self.events)
        world.received = list(self.received)
        world._statements = list(self._statements)
        world._files = list(self._files)
        return world

    def wait_for_event(self, type_, **data):
        def find():
            if page := self._curl(f"curl {_API}/events {_AS_THE_SHOP} -G -d '{self._cursor}'"):
                self.events += page["events"]
                self._cursor = f"cursor={page['next']}"
            return [
                event
                for event in self.events
                if event["type"] == type_ and data.items() <= event["data"].items()
            ]

        return self._wait(find, f"{type_} {data}")[0]["data"]

    def _ask_on_the_page(self, seller, type_, id_field, data, **secret):
        wanted = json.dumps({"seller_id": seller, "return_url": f"https://acme.{DOMAIN}/account"})
        link = self._call(f"curl {_API}/seller-links {_AS_THE_SHOP} --json '{wanted}'")
        token = link["url"].partition("#")[2]
        keys = self._call(f"curl {_API}/keys")["keys"]
        sent = page_request(keys, type_, id_field, data, secret, seller_id=seller)
        request = f"curl https://payouts.{DOMAIN}/api/requests -H 'Authorization: Bearer {token}'"
        # The shop's events have the answer too.
        self._call(f"{request} --json '{json.dumps(sent)}'")
        return sent["id"]

    def enrol(self, seller):
        account = {"type": "iban", "iban": ACCOUNTS[seller], "holder_name": "Ada Seller"}
        self.destinations[seller] = self._ask_on_the_page(
            seller, "seller.enrolled", "destination_id", {}, destination=account
        )
        self.wait_for_event("seller.accepted", seller_id=seller)

    def order(self, order_id, seller, price_minor=PRICE_MINOR):
        order = {
            "order_id": order_id,
            "buyer_id": "b-7",
            "amount": price_minor,
            "currency": "EUR",
            "paid_at": "2026-11-23T08:00:00Z",
            "splits": [{"seller_id": seller, "amount": price_minor}],
            "protection_days": 3,
        }
        request = f"curl {_API}/order.paid {_AS_THE_SHOP} -H 'Idempotency-Key: paid-{order_id}'"
        assert self._call(f"{request} --json '{json.dumps(order)}'")["type"] == "order.held"

    def deliver(self, order_id, seller):
        delivery = {"order_id": order_id, "seller_ids": [seller]}
        request = f"curl {_API}/order.delivered {_AS_THE_SHOP} -H 'Idempotency-Key: delivered-{order_id}'"
        [answer] = self._call(f"{request} --json '{json.dumps(delivery)}'")
        assert answer["type"] == "hold.scheduled"

    def find_reference(self, order_id):
        instructions = self._call(f"curl '{_API}/payment-instructions?order_id={order_id}' {_AS_THE_SHOP}")
        return instructions["reference"]

    def withdraw(self, seller, amount_minor=None):
        amount_minor = amount_minor or self.net_minor
        wanted = {"amount": amount_minor, "currency": "EUR", "destination_id": self.destinations[seller]}
        return self._ask_on_the_page(seller, "withdrawal.requested", "withdrawal_id", wanted)

    def collect(self):
        """Take the files that are in `out`, as the bank's client does; return their payments."""
        machine = self.shell.machine
        payments = []
        for name in machine.attempt(f"ls {_FOLDER}/out/*.xml").stdout.decode().split():
            (file := self._folder / "payment.xml").write_text(machine.run(f"cat {name}; rm {name}"))
            received_file = read_payment_file(file)
            self._files.append((datetime.now(UTC).date(), received_file))
            payments += received_file.payments
        self.received += payments
        return payments

    def count_received_files(self):
        """Return the bank's figures, as options of `holdfast bank files confirm`."""
        files = [file for day, file in self._files if day >= self.shell.list_start]
        total_minor = sum(payment.amount_minor for file in files for payment in file.payments)
        return f"--count {len(files)} --total '{_as_decimal(total_minor)} EUR'"

    def write_received_files(self, payments):
        """Give Ada a list of the files that have these payments; return its option."""
        rows = ["file,end_to_end_id,amount,currency,account"]
        for _, file in self._files:
            [payment] = file.payments
            if payment in payments:
                amount = _as_decimal(payment.amount_minor)
                rows.append(f"{file.message_id},{payment.end_to_end_id},{amount},EUR,{payment.payee_account}")
        self.shell.machine.run("cat > /home/ada/received.csv", "\n".join(rows).encode())
        return "--list received.csv"

    def confirm_received_files(self, missing=()):
        """Type the restore's step 4.1. The restored `kept` lacks the files of the `missing` payments."""
        shell = self.shell
        shell.type_up_to("bank files confirm")
        command = shell.left.popleft().replace(PAGES_FIGURES, self.count_received_files())
        if missing:
            assert "payments of each missing file" in shell.type(command, exit_code=1)
            command += f" {self.write_received_files(missing)}"
        shell.type(command)
        shell.type_through("proposal approve")

    def wait_for_payment(self):
        [payment] = self._wait(self.collect, "a payment file")
        return payment

    def pay_out(self, seller):
        withdrawal_id = self.withdraw(seller)
        self.debit(self.wait_for_payment())
        self.wait_for_event("payout.settled", withdrawal_id=withdrawal_id)
        return withdrawal_id

    def buy(self, order_id, seller):
        self.order(order_id, seller)
        self.book(PRICE_MINOR, text=[self.find_reference(order_id)])

    def pay_in(self, phrase):
        """Transfer 100.00 of our own money, and book it with the page's command that contains `phrase`."""
        show, propose, approve = read_booking(phrase)
        self.book(_OWN_MONEY_MINOR, text=[phrase])
        [entry] = self._wait(lambda: json.loads(self.shell.machine.run(f"{show} --json")), "the transfer")
        assert entry["statement_line"] in self.shell.type(show)
        self.shell.type(propose.replace("ENTRY", entry["statement_line"]))
        self.shell.type(approve)

    def debit(self, payment):
        self.book(-payment.amount_minor, end_to_end_id=payment.end_to_end_id, code="PMNT/ICDT/ESCT")

    def book(self, amount_minor, **details):
        """Deliver a statement with one entry, which is a debit if the amount is negative."""
        number = len(self._statements) + 1
        day = datetime.now(UTC).date()
        balances = _as_decimal(self._balance_minor), _as_decimal(self._balance_minor + amount_minor)
        self._balance_minor += amount_minor
        direction = "CRDT" if amount_minor > 0 else "DBIT"
        amount = _as_decimal(abs(amount_minor))
        entry = iso_files.Entry(amount, direction, day=day, servicer_reference=f"E-{number}", **details)
        self._statements.append(
            iso_files.statement(
                [entry], *balances, account=IBAN, day=day, sequence=number, message_id=f"M-{number}"
            )
        )
        self.deliver_statements(number)

    def deliver_statements(self, first=1):
        for number, content in enumerate(self._statements[first - 1 :], first):
            self.shell.machine.run(
                f"cat > {_FOLDER}/new; mv {_FOLDER}/new {_FOLDER}/in/{number}.xml", content
            )
