"""
Two operators bank by hand on one machine, in Chromium and without root: `make test-one-machine`.

Each reaches the console through an SSH tunnel of their own, as "Every day" says. Root only installs
and restores the machine. With CONSOLE_SCREENSHOTS set to a folder, the screens are saved there.
"""

import shlex
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import httpx
import pytest
from playwright.sync_api import expect

from holdfast.sandbox.ports import choose_ports
from tests.console import banking_by_hand as steps
from tests.console.browser import chromium
from tests.manual.outside_world import World
from tests.manual.root_shell import (
    IBAN,
    PROFILE,
    PUT_IN_THE_ACCOUNT,
    SSH_KEYS,
    USE_A_CLIENT,
    empty_machine,
    go_live,
    make_repository,
    read_commands,
    restore,
)
from tests.workflow_support import iso_files
from tests.workflow_support.by_hand import zipped
from tests.workflow_support.portal import running_portal

pytestmark = pytest.mark.timeout(3600)

[TUNNEL] = [command for command in read_commands("../finance/every-day.md") if command.startswith("ssh ")]
_CONNECT = "exec 3<>/dev/tcp/127.0.0.1/22; cat <&3 & cat >&3; kill $! 2>/dev/null"


class Site:
    """The machine that the host names point to, and its shop."""

    shop_id = "acme"

    def __init__(self, world, folder):
        self.world = world
        self.wait_for_event = world.wait_for_event
        self.withdraw = world.withdraw
        self._folder = folder

    @property
    def machine(self):
        return self.world.shell.machine

    def sell(self, order_id, seller, amount_minor):
        self.world.order(order_id, seller, amount_minor)
        # Unlike a real shop, before the funding: the steps expect a release to follow the statement.
        self.world.deliver(order_id, seller)
        return self.world.find_reference(order_id)

    def count(self, rows):
        return int(self.machine.sql(f"SELECT count(*) FROM {rows}"))

    def check_books(self, operators, day):
        operators.wait_for_text(f"/bank/day?day={day}", "at hausbank Matches")
        operators.check_screen(operators.ada, f"day-{day}")
        checks = f"holdfast audit --full && holdfast reconcile --day {day}"
        command = [*self._ssh("ada"), "ada@escrow", f"bash -lc '{checks}'"]
        checked = subprocess.run(command, capture_output=True, text=True, check=False)
        assert checked.returncode == 0, checked.stdout + checked.stderr

    def fetch_ssh_key(self, name):
        """Its public half was installed by the page."""
        key = self._folder / name
        key.touch(mode=0o600)
        key.write_text(self.machine.run(f"cat {SSH_KEYS}/{name}"))

    def _ssh(self, name):
        """The machine has no network but its own, so a proxy command connects from inside it."""
        proxy = f"nsenter --target={self.machine.init_pid} --net bash -c {shlex.quote(_CONNECT)}"
        host_key = self.machine.run("cat /etc/ssh/ssh_host_ed25519_key.pub")
        (known_hosts := self._folder / "known_hosts").write_text(f"* {host_key}")
        options = [f"ProxyCommand={proxy}", f"UserKnownHostsFile={known_hosts}", "BatchMode=yes"]
        return ["ssh", "-F", "none", "-i", self._folder / name, *(f"-o{option}" for option in options)]

    @contextmanager
    def tunnel(self, name):
        """Yield the operator's login. Only the local port differs from the page's command."""
        port = choose_ports(self._folder / f"{name}.json", ["console"])["console"]
        arguments = TUNNEL.replace("-L 8480:", f"-L {port}:").replace("ada@", f"{name}@").split()[1:]
        url = f"http://127.0.0.1:{port}"
        with subprocess.Popen([*self._ssh(name), "-N", *arguments]) as ssh:
            try:
                with httpx.Client(transport=httpx.HTTPTransport(retries=10)) as http:
                    http.get(f"{url}/login").raise_for_status()
                yield SimpleNamespace(login=name, password=f"{name}s-own-pass-phrase", url=url)
            finally:
                ssh.terminate()

    @contextmanager
    def operators(self, open_tab):
        with self.tunnel("ada") as ada, self.tunnel("ben") as ben:
            yield steps.Operators(open_tab, ada, ben, inspects=True)


def test_manual_banking_pays_each_withdrawal_once_although_the_machine_is_lost(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    make_repository(repository)
    storage.mkdir()
    with ExitStack() as leaving:
        portal = leaving.enter_context(running_portal(tmp_path, IBAN, days=steps.BANK_DAYS))
        open_tab = leaving.enter_context(chromium())
        old = leaving.enter_context(empty_machine(tmp_path / "old", repository, storage))
        old.values[f"nano {PROFILE}"] = PUT_IN_THE_ACCOUNT
        key = go_live(old)
        shop_key = old.machine.run("cat acme.api-key").encode()
        site = Site(World(old, tmp_path), tmp_path)
        site.fetch_ssh_key("ada")
        site.fetch_ssh_key("ben")
        site.world.enrol("s-1")
        site.world.enrol("s-2")

        with site.operators(open_tab) as operators:
            steps.fund_orders_with_an_export(site, operators, portal)
            frozen_id = steps.pay_only_the_seller_who_is_not_frozen(site, operators, portal)
            refuse_an_export_of_an_open_day(operators)
            show_the_largest_export(site, operators)
            steps.let_a_credit_and_a_payment_wait(site, operators, portal)
            end_the_backup(old.machine)
            steps.add_the_credit(site, operators, portal)
            taken_file = operators.pay(portal, steps.SECOND_ACCOUNT)
            old.machine.pull_the_plug()

        new = leaving.enter_context(empty_machine(tmp_path / "new", repository, storage))
        new.machine.run("cat > acme.api-key", shop_key)
        printed = restore(new, key)
        assert "export all days after Holdfast's last statement" in printed
        assert "bank's client" not in printed
        site.world.point_to(new)
        assert site.count("operator_actions WHERE action = 'bank_file_payees_shown'") == 1, (
            "the loss is not real"
        )

        with site.operators(open_tab) as operators:
            operators.wait_for_text("/bank", taken_file)
            operators.check_screen(operators.ada, "bank-during-the-restore")
            operators.confirm_received_files(2, "140.00 EUR")
            steps.add_the_credit(site, operators, portal)
            # The console has done step 4.1.
            while "events replay" not in new.left[0]:
                new.left.popleft()
            new.type_the_rest()
            steps.pay_only_what_is_new_after_the_restore(site, operators, portal, frozen_id)
            rehearse_beside_a_waiting_payment(site, operators, key)
        switch_to_a_client(site)


def refuse_an_export_of_an_open_day(operators):
    tomorrow = datetime.now(UTC).date() + timedelta(days=1)
    statement = iso_files.statement([], "160.00", "160.00", account=IBAN, day=tomorrow)
    operators.send_export(zipped({"today.xml": statement}))
    expect(operators.ada.get_by_text("has not ended at the bank: export up to yesterday")).to_be_visible()


def show_the_largest_export(site, operators):
    """Nearly 10 MiB pass the tunnel, and the units' limits of memory."""
    day = datetime.now(UTC).date() - timedelta(days=30)

    def export(count):
        entries = [
            iso_files.Entry("1.00", day=day, servicer_reference=f"E-{number:06}", text=[f"T-{number:06}"])
            for number in range(count)
        ]
        return iso_files.statement(entries, "0.00", f"{count}.00", account=IBAN, day=day)

    count = 10 * 2**20 // len(export(100)) * 100
    operators.send_export(export(count), "month.xml")
    operators.open_proposal()
    expect(operators.show_entries().get_by_text("T-000000").first).to_be_visible()
    operators.ben.get_by_role("button", name="Reject this proposal").click()
    expect(operators.ben.get_by_text("rejected").first).to_be_visible()
    for unit in ("holdfast-console@1", "holdfast-approvals@1"):
        peak = site.machine.run(f"grep VmHWM /proc/$(systemctl show -P MainPID {unit})/status")
        peak_bytes = int(peak.split()[1]) * 1024
        sys.stdout.write(f"{unit} has used {peak_bytes // 2**20} MiB\n")
        assert peak_bytes < int(site.machine.run(f"systemctl show -P MemoryMax {unit}"))
        assert site.machine.run(f"systemctl show -P NRestarts {unit}") == "0\n"


def end_the_backup(machine):
    """Back up everything so far. After that, the storage gets only the payment files in `kept`."""
    machine.run("systemctl stop holdfast-backup-files.timer; systemctl start holdfast-backup-files")
    current = machine.sql("SELECT pg_walfile_name(pg_switch_wal())").strip()
    archived = f"SELECT last_archived_wal >= '{current}' FROM pg_stat_archiver"
    machine.wait_for(f'test "$(sudo -iu postgres psql -Atc "{archived}")" = t')
    archiver = machine.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver'")
    machine.run(f"kill -STOP {archiver}")


def rehearse_beside_a_waiting_payment(site, operators, key):
    site.withdraw("s-2", 800)
    operators.wait_for_payments("1 payment, in all 8.00 EUR")
    shell = site.world.shell
    shell.open_page(read_commands("restore.md", "Rehearse the restore"))
    shell.type_through("rehearse", given=f"{key}\n")
    assert site.count("connector.payment_files") == 3
    assert site.world.collect() == []


def switch_to_a_client(site):
    shell = site.world.shell
    shell.values[f"nano {PROFILE}"] = USE_A_CLIENT
    shell.open_page(read_commands("connector.md", "Switch from banking by hand"))
    shell.type_the_rest()
    payment = site.world.wait_for_payment()
    assert payment.payee_account == steps.SECOND_ACCOUNT
    assert payment.amount_minor == 800
