"""An installation with real processes, whose two operators bank by hand."""

import json
import secrets
import shutil
from contextlib import closing
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from holdfast.sandbox.ports import choose_ports
from infra.postgres.roles import role_name
from tests.console import banking_by_hand as steps
from tests.recovery.restored_system import database_time
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import PASSWORD, fresh, order_data
from tests.workflow_support.shortcuts import cheap_verifier
from tests.workflow_support.system import Process, System, Terminal, forked_command, sql
from tests.workflow_support.takes import PROFILE_BY_HAND


def wait_for_success(terminal, *arguments, printing=""):
    def succeeds():
        exit_code, printed = terminal.run(arguments)
        return exit_code == 0 and printing in printed

    wait_until(succeeds, " ".join(arguments), log=lambda: terminal.run(arguments)[1], poll_seconds=0.5)


class Site:
    """Every process has a login with only its own role, and the console has none."""

    def __init__(self, postgres, broker, folder):
        self._postgres = postgres
        self._broker = broker
        self._folder = folder
        self._disk = folder / "disk"
        self._copy = folder / "copy"
        self._place = postgres.url("holdfast").rpartition("@")[2]
        self.system = System(broker_url=broker.url, database_url=postgres.url("holdfast"), folder=folder)

    def open(self):
        system = self.system
        system.holdfast("migrate")
        profile = self._write_profile()
        self._add_process("bank", self._add_login("bank"), HOLDFAST_BANK_PROFILE=str(profile))
        self._add_process("approvals", self._add_login("approvals"))
        port = choose_ports(self._folder / "console.json", ["http"])["http"]
        self._add_process("console", f"postgresql://{self._place}", HOLDFAST_CONSOLE_PORT=str(port))
        system.start(timeout_s=180)
        account = ("sim", iso.OURS, "--currency", "EUR", "--purpose", "clients")
        system.holdfast("bank", "account", "add", *account)
        self._shop = system.a_shop("--unpaid-days", "0")
        self.shop_id = self._shop.id
        self.wait_for_event = self._shop.wait_for_event
        self._enrol("s-1", steps.FIRST_ACCOUNT)
        self._enrol("s-2", steps.SECOND_ACCOUNT)
        self.ada = self._operator("ada", port)
        self.ben = self._operator("ben", port)
        self._postgres.back_up()

    def _write_profile(self):
        self._disk.mkdir()
        self._copy.mkdir()
        bank = f'id = "sim"\nsigning_key = "{self._folder}/bank.key"'
        copy_command = json.dumps(["cp", "{path}", f"{self._copy}/{{name}}"])
        path = self._disk / "bank.toml"
        path.write_text(PROFILE_BY_HAND.replace('id = "haus"', bank) + f"copy_command = {copy_command}\n")
        return path

    def _operator(self, name, console_port):
        database_url = self.system.operators.urls[name]
        parts = urlsplit(database_url)
        return SimpleNamespace(
            login=parts.username,
            password=parts.password,
            database_url=database_url,
            url=f"http://127.0.0.1:{console_port}",
        )

    def _add_login(self, role):
        login = fresh(f"hf-{role}")
        password = secrets.token_hex(8)
        verifier = cheap_verifier(password)
        sql(self.system, f"CREATE ROLE \"{login}\" LOGIN PASSWORD '{verifier}' IN ROLE {role_name(role)}")
        return f"postgresql://{login}:{password}@{self._place}"

    def _add_process(self, name, database_url, **variables):
        environment = self.system.environment | {"HOLDFAST_DATABASE_URL": database_url} | variables
        self.system.processes[name] = Process(name, forked_command(name), environment, self._folder)

    def _send_sealed(self, type_, outside, **secret):
        event_id, data = self._shop.seals(outside | {"destination_id": "d-1"}, password=PASSWORD, **secret)
        self._shop.send_event(type_, data, event_id=event_id)

    def _enrol(self, seller, iban):
        account = {"type": "iban", "iban": iban, "holder_name": "A Seller"}
        self._send_sealed("seller.enrolled", {"seller_id": seller}, destination=account)
        self.wait_for_event("seller.accepted", seller_id=seller)

    def sell(self, order_id, seller, amount_minor):
        reference = f"{self._shop.prefix}{order_id[-1]}"
        order = order_data(splits={seller: amount_minor}, currency="EUR")
        self._shop.send_event("order.paid", order | {"order_id": order_id, "bank_reference": reference})
        self.wait_for_event("order.held", order_id=order_id)
        return reference

    def withdraw(self, seller, amount_minor):
        withdrawal_id = fresh("w")
        request = {"withdrawal_id": withdrawal_id, "seller_id": seller}
        self._send_sealed("withdrawal.requested", request | {"amount": amount_minor, "currency": "EUR"})
        return withdrawal_id

    def count(self, rows):
        [(count,)] = sql(self.system, f"SELECT count(*) FROM {rows}")
        return count

    def check_books(self, _operators, day):
        """The console would show the day only a minute later."""
        environment = self.system.environment | {"HOLDFAST_DATABASE_URL": self.ada.database_url}
        with closing(Terminal(environment)) as terminal:
            wait_for_success(terminal, "reconcile", "--day", str(day), "--json", printing='"ok": true')
            exit_code, printed = terminal.run(["audit"])
        assert exit_code == 0, printed

    def kept_copies(self, file):
        return [folder / f"{file}.xml" for folder in (self._disk / "kept", self._copy)]

    def back_up(self):
        shutil.copytree(self._disk / "done", self._folder / "done")
        self._backed_up_at = database_time(self._postgres)

    def lose_the_machine(self):
        """Only the database's archive, the copy of `kept` and the backup of `done` survive."""
        for process in self.system.processes.values():
            process.kill()
        self._postgres.archive_all()
        self._postgres.restore(self._backed_up_at)
        for name in ("kept", "done"):
            shutil.rmtree(self._disk / name)
        shutil.copytree(self._copy, self._disk / "kept")
        shutil.copytree(self._folder / "done", self._disk / "done")
        self._broker.is_lost()

    def restore(self):
        system = self.system
        since = self._backed_up_at.isoformat()
        system.holdfast_of_the_owner(
            ("topology", "apply"), ("recover", "declare", "--since", since, "--why", "the machine was lost")
        )
        self._shop.reconnect()
        for process in system.processes.values():
            process.start()
        for process in system.processes.values():
            process.wait_until_ready()

    def end_the_data_loss(self):
        as_ada = self.system.environment | {"HOLDFAST_DATABASE_URL": self.ada.database_url}
        with closing(Terminal(as_ada)) as terminal:
            wait_for_success(terminal, "releases", "resume", "--why", "nothing is left to resend")
        with closing(Terminal(self.system.environment)) as terminal:
            wait_for_success(terminal, "recover", "report")
        by_two = ("--operator", "ada", "--second-operator", "ben", "--why", "all transfers are known")
        self.system.holdfast_of_the_owner(("recover", "resume", *by_two))


@pytest.fixture
def site(postgres, broker, tmp_path):
    site = Site(postgres, broker, tmp_path)
    with closing(site.system):
        site.open()
        yield site
