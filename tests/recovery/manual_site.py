"""An installation that is operated with the manual's commands, with its bank and its first shop."""

import io
import json
import re
import shlex
from contextlib import redirect_stdout, suppress
from datetime import UTC, datetime
from decimal import Decimal
from urllib.parse import quote

import pytest
from amqp import AMQPError

from banks.iso20022.formats.pain001 import read_payment_file
from holdfast.cli import app as cli
from holdfast.deploy.urls import login_of
from holdfast.sandbox.ports import remembered_ports
from holdfast.sandbox.programs import find_broker
from tests.integration.holdfast.deploy.install_page import commands_under, read_page
from tests.integration.holdfast.deploy.machine import PASSWORDS
from tests.workflow_support import iso_files, outsider
from tests.workflow_support.child_processes import wait_until

_APPROVAL = re.compile(r"holdfast proposal approve \d+")


def commands_of(page, heading=""):
    """Return the commands of a page, or of one of its main sections, in their order and each on one line."""
    blocks = re.findall(r"```console\n(.*?)```", read_page(page, heading), re.DOTALL)
    return re.findall(r"^ *\$ (.+)", re.sub(r"\\\n\s*", "", "".join(blocks)), re.MULTILINE)


class Site:
    """The installation's shells and its bank. `values` replace the pages' examples."""

    def __init__(self, machine):
        self.machine = machine
        self.servers = machine.servers
        self.folder = machine.folder
        self.values = {}
        self._balance = Decimal(0)
        self._statements = 0
        self._owner = commands_of("recover.md", "Before you start")[0]
        self._ada = commands_under("Add the bank")[0]

    def run(self, command, shell=":", **options):
        for example, ours in self.values.items():
            command = command.replace(example, ours)
        printed = self.machine.run(f"exec 2>&1; {shell}; {command}", **options)
        print(f"{datetime.now(UTC):%T} $ {command}\n{printed}")  # noqa: T201 - the rehearsal's transcript
        return printed

    def as_owner(self, command, **options):
        return self.run(command, self._owner, **options)

    def as_ada(self, command):
        """Run an operator's command, and have Ben approve it if it becomes a proposal."""
        printed = self.run(command, self._ada)
        if proposal := _APPROVAL.search(printed):
            return self.run(proposal[0], self._ada.replace("//ada:", "//ben:"))
        return printed

    def prepare(self, command, operator="ada"):
        """Like `as_ada`, but in this process, which saves the seconds of each command's start."""
        url = self.servers.database_url(operator, quote(PASSWORDS[operator]))
        with pytest.MonkeyPatch.context() as shell, redirect_stdout(io.StringIO()) as printed:
            shell.setenv("HOLDFAST_DATABASE_URL", f"{url}?sslmode=verify-full&sslrootcert=ca.pem")
            shell.delenv("HOLDFAST_DATABASE_SCHEMA", raising=False)
            shell.chdir(self.folder)
            assert cli.main(shlex.split(command)[1:]) == 0, command
        if proposal := _APPROVAL.search(printed.getvalue()):
            self.prepare(proposal[0], "ben")

    def on_broker(self, command, **options):
        node = self.servers.rabbitmq
        variables = node._environment(remembered_ports(node.folder / "ports.json"))
        exports = shlex.join(["export", *(f"{name}={value}" for name, value in variables.items())])
        return self.run(command, f"{exports}; PATH={find_broker().folder}:$PATH", **options)

    def sql(self, statement):
        return self.servers.sql(statement, "holdfast")

    def deliver(self, name, content):
        (self.folder / name).write_bytes(content)
        (self.folder / name).rename(self.folder / "bank" / "in" / name)

    def send_statement(self, *entries):
        """Each entry is an amount, negative for a debit, and its details. The statements are all today's."""
        opening = self._balance
        day = datetime.now(UTC).date()
        self._balance += sum(Decimal(amount) for amount, _ in entries)
        self._statements += 1
        number = self._statements
        lines = [
            iso_files.Entry(
                amount.lstrip("-"),
                "DBIT" if amount.startswith("-") else "CRDT",
                day=day,
                servicer_reference=f"E-{number}-{position}",
                **details,
            )
            for position, (amount, details) in enumerate(entries)
        ]
        balances = f"{opening:.2f}", f"{self._balance:.2f}"
        content = iso_files.statement(lines, *balances, day=day, sequence=number, message_id=f"M-{number}")
        self.deliver(f"{number}.xml", content)

    def entry_of(self, amount_minor):
        query = f"SELECT statement_line FROM bank_credits WHERE amount_minor = {amount_minor}"
        return wait_until(lambda: self.sql(query), what=f"the credit of {amount_minor}")[0][0]

    def payments(self):
        """Return every payment that the connector has ever handed to the bank."""
        files = (self.folder / "bank" / "out").glob("*.xml")
        return [payment for file in files for payment in read_payment_file(file).payments]

    def pay_out(self, shop, seller, amount_minor, **password):
        """Withdraw, and let the bank pay; return the withdrawal's id and its request."""
        withdrawal = shop.withdraws(seller, amount_minor, currency="EUR", **password)
        shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)
        [payment] = wait_until(
            lambda: [payment for payment in self.payments() if payment.amount_minor == amount_minor],
            what="its file",
        )
        details = {"end_to_end_id": payment.end_to_end_id, "code": "PMNT/ICDT/ESCT"}
        self.send_statement((f"-{amount_minor / 100:.2f}", details))
        shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
        return withdrawal, shop.published[-1]

    def audit(self, command):
        """Only the safeguard log may object, to the times that `trade` has backdated."""
        printed = self.as_owner(command, exit_code=1)
        broken = dict(re.findall(r"^Does not hold.*\n +(\w+): (.+)", printed, re.MULTILINE))
        assert broken.keys() == {"changes_are_on_record", "safeguards_match_their_log"}
        changed = set(re.findall(r": ([\w, ]+) changed", " ".join(broken.values())))
        assert changed == {"enrolled_at, password_changed_at", "added_at"}

    def import_user(self, command, login):
        """The import is asynchronous, so wait until its user can connect."""

        def can_connect():
            with suppress(AMQPError, OSError):
                outsider.Amqp(self.servers.rabbitmq.url_of(login.name, login.password)).close()
                return True

        self.on_broker(command)
        wait_until(can_connect, what=f"{login.name} can connect", poll_seconds=1)

    def findings(self):
        report = json.loads(self.machine.run(f"{self._owner}; holdfast recover report --json; :"))
        return sorted((decision["what"], decision["detail"].split()[0]) for decision in report["decisions"])


def open_for_business(site, bank_key):
    key = outsider.Ed25519Key()
    url = site.servers.broker_url
    site.prepare(
        f"holdfast shop create acme --period-starts funding --broker-url {url} --ed25519 {key.public}"
    )
    for command in commands_under("Add the bank")[1:3]:
        site.prepare(command.replace('"$BANK_PUBLIC_KEY"', bank_key))
    site.prepare("holdfast provider add acme-cards --shop acme --format generic")
    site.prepare("holdfast shop limits acme --per-day '50000.00 EUR' --why 'moving in'")
    site.servers.rabbitmq.load(json.loads((site.folder / "acme.holdfast.broker-user.json").read_text()))
    given = json.loads((site.folder / "acme.holdfast.json").read_text())
    login = login_of(given["broker_url"])
    url = site.servers.rabbitmq.url_of(login.name, login.password)
    return outsider.Shop(url, "acme", key, given["keys"])


def an_order(order_id, amount_minor, **fields):
    fields |= {"order_id": order_id, "currency": "EUR", "bank_reference": f"ACME{amount_minor}"}
    return outsider.order_data(splits={"s-1": amount_minor}, **fields)
