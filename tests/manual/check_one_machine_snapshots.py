"""
A machine that is rolled back to a snapshot pays nothing, and the storage shows no account.

Part of `make test-one-machine`. A snapshot is the machine's disk after a power cut.
"""

import hashlib
import re
import subprocess

import pytest

from tests.integration.holdfast.deploy.install_page import read_page
from tests.manual.check_one_machine import END_THE_LOSS, copy_storage
from tests.manual.outside_world import ACCOUNTS, PAGES_FIGURES, World
from tests.manual.root_shell import (
    COMMIT_OF_0_12,
    COMMIT_OF_0_13,
    SCRIPT,
    check_alertmanager_is_restricted,
    empty_machine,
    find_backup_key,
    go_live,
    go_through,
    make_repository,
    read_commands,
    restore,
)
from tests.workflow_support import iso_files

pytestmark = pytest.mark.timeout(3600)

[REPLACE_THE_KEY] = [command for command in read_commands("../runbook.md") if "age-keygen" in command]
[FETCH_THE_FILE_KEY] = [command for command in read_commands("../runbook.md") if "files.key" in command]
DECRYPT = re.search(r"rsync .* decrypt .*", read_page("recover.md"))[0]
_ROLLED_BACK = "this machine was rolled back"
_KEPT = "/var/lib/holdfast-kept/hausbank"
# Releases up to 0.13 write it, and take it as proof that the copy has every payment file.
_MARKER = "kept/restored-from-copy"
_DONE = "/srv/hausbank/done"
_COUNT_HEARTBEATS = "journalctl --sync; journalctl -b -u heartbeat | { grep -c 'GET /heartbeat' || true; }"


def test_rolled_back_machine_pays_nothing_and_its_successor_pays_once(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    make_repository(repository)
    storage.mkdir()
    with empty_machine(tmp_path / "old", repository, storage) as old:
        machine = old.machine
        first_key = go_live(old)
        shop_key = machine.run("cat acme.api-key")
        world = World(old, tmp_path)
        release_sales(world, ["s-1", "s-2", "s-4"])
        withdraw_without_the_connector(world, "s-1")
        machine.take_snapshot("payout waits")
        payment = world.wait_for_payment()
        machine.take_snapshot("payout has left")

        roll_back(world, storage, "payout waits")
        copy_storage(storage, tmp_path / "before-statement")
        before_statement = world.fork()
        machine.roll_back_to("payout has left")
        world.debit(payment)
        world.wait_for_event("payout.settled", seller_id="s-1")
        machine.run("systemctl start holdfast-backup-files")
        machine.take_snapshot("payout has settled")

        roll_back(world, storage, "payout waits")
        copy_storage(storage, tmp_path / "after-statement")
        after_statement = world.fork()
        machine.roll_back_to("payout has settled")
        lose_and_fetch_the_file_key(old, first_key)
        second_key = find_backup_key(old.type(REPLACE_THE_KEY))
        approve_a_resend(world, "s-2")
        machine.take_snapshot("resend waits")
        resent_payment = world.wait_for_payment()
        machine.run("systemctl start holdfast-backup-files")

        roll_back(world, storage, "resend waits")
        assert find_readable_accounts(storage) == []

    for name, fork, key, unbooked, sellers in (
        ("storage", world, second_key, [resent_payment], ["s-4"]),
        ("before-statement", before_statement, first_key, [payment], ["s-2", "s-4"]),
        ("after-statement", after_statement, first_key, [], ["s-2", "s-4"]),
    ):
        with empty_machine(tmp_path / f"from-{name}", repository, tmp_path / name) as new:
            recover(fork, new, key, shop_key, unbooked)
            for seller in sellers:
                fork.pay_out(seller)
            assert_paid_once(fork, ["s-1", "s-2", "s-4"])
            assert "has passed" in new.type(f"{SCRIPT} rehearse", given=f"{key}\n")
            assert find_readable_accounts(tmp_path / name) == []


def test_upgrade_from_0_12_encrypts_the_storage_and_shuts_out_older_snapshots(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    commits = make_repository(repository, previous_commit=COMMIT_OF_0_12)
    storage.mkdir()
    with empty_machine(tmp_path / "old", repository, storage, debian=12) as old:
        machine = old.machine
        old.values["git clone"] = "git clone --branch previous"
        # As on that release's page.
        old.values["--fee-bps"] = "--postpone-days 60 --fee-bps"
        key = go_live(old)
        shop_key = machine.run("cat acme.api-key")
        world = World(old, tmp_path)
        release_sales(world, ["s-1", "s-2"])
        world.pay_out("s-1")
        # The first command may only join a run of the timer.
        machine.run("systemctl start holdfast-backup-files; systemctl start holdfast-backup-files")
        assert {path.parent.name for path in find_readable_accounts(storage)} == {"kept", "done"}
        copy_storage(storage, tmp_path / "plain")
        before_upgrade = world.fork()
        withdraw_without_the_connector(world, "s-2")
        # The machine lacks a statement, as after an incomplete restore.
        statement = machine.run(f"cat {_DONE}/2.xml; rm {_DONE}/2.xml; systemctl start holdfast-bank@1")
        payment = world.wait_for_payment()
        machine.take_snapshot("before the upgrade")

        old.type("git -C /opt/holdfast/source checkout --quiet main")
        assert "has passed" in old.type(f"{SCRIPT} rehearse", given=f"{key}\n")
        go_through(old, commits[COMMIT_OF_0_13])
        old.type(f"{SCRIPT} upgrade")
        check_alertmanager_is_restricted(machine)
        assert find_readable_accounts(storage) == []
        assert "has passed" in old.type(f"{SCRIPT} rehearse", given=f"{key}\n")
        check_decrypting_by_hand(old)
        check_rehearsal_finds_damage(old, key)

        machine.pull_the_plug()
        before = read_storage(storage)
        machine.roll_back_to("before the upgrade")
        assert "does not own" in old.type("holdfast-backup files", exit_code=1)
        assert "it was rolled back" in machine.run("cat /mnt/backup/owner")
        machine.pull_the_plug()
        assert read_storage(storage) == before

    with empty_machine(tmp_path / "from-upgraded", repository, storage, debian=12) as new:
        recover(world, new, key, shop_key, [payment])
        assert new.machine.run(f"cat {_DONE}/2.xml") == statement
        assert_paid_once(world, ["s-1", "s-2"])
        assert "has passed" in new.type(f"{SCRIPT} rehearse", given=f"{key}\n")

    with empty_machine(tmp_path / "from-plain", repository, tmp_path / "plain", debian=12) as new:
        assert (tmp_path / "plain" / _MARKER).exists()
        recover(before_upgrade, new, key, shop_key, [], is_old_release=True)
        before_upgrade.pay_out("s-2")
        assert_paid_once(before_upgrade, ["s-1", "s-2"])
        assert "has passed" in new.type(f"{SCRIPT} rehearse", given=f"{key}\n")


def release_sales(world, sellers):
    world.pay_in("book funding")
    for seller in sellers:
        world.enrol(seller)
        world.buy(f"sale-{seller}", seller)
        world.wait_for_event("order.funded", order_id=f"sale-{seller}")
        world.deliver(f"sale-{seller}", seller)
    for seller in sellers:
        world.wait_for_event("hold.released", order_id=f"sale-{seller}")


def withdraw_without_the_connector(world, seller):
    """The backup has the withdrawal, and the payout leaves when the connector starts."""
    machine = world.shell.machine
    machine.run("systemctl stop holdfast-bank@1")
    world.wait_for_event("withdrawal.accepted", withdrawal_id=world.withdraw(seller))
    machine.run("systemctl start holdfast-backup-files; systemctl start holdfast-backup-files")


def approve_a_resend(world, seller):
    """The bank's client has lost a file. It leaves again when the connector starts."""
    shell = world.shell
    machine = shell.machine
    world.withdraw(seller)
    machine.wait_for("ls /srv/hausbank/out/*.xml")
    file = re.search(r"<MsgId>(\w+)<", machine.run("cd /srv/hausbank/out; cat *.xml; rm *.xml"))[1]
    machine.wait_for(f"grep submitted /mnt/backup/kept/{file}.upload")
    machine.run("systemctl stop holdfast-bank@1")
    # Operators may resend only after a day without an answer.
    machine.sql(
        "UPDATE connector.payment_files SET handed_over_at = now() - interval '25 hours'"
        f" WHERE message_id = '{file}'"
    )
    shell.type(f"sudo -iu ada holdfast bank files resolve {file} --outcome resend --evidence letter")
    shell.type("sudo -iu ben holdfast proposal approve N")


def roll_back(world, storage, snapshot):
    """Nobody declares the loss. The machine gets every statement, and root tries every way to write."""
    shell = world.shell
    machine = shell.machine
    machine.pull_the_plug()
    before = read_storage(storage)
    machine.roll_back_to(snapshot)
    machine.wait_for(f"journalctl -b -u holdfast-bank@1 | grep '{_ROLLED_BACK}'")
    world.deliver_statements()
    machine.wait_for('test -z "$(ls /srv/hausbank/in)"')
    machine.sql("SELECT pg_switch_wal()")
    machine.wait_for(f"grep '{_ROLLED_BACK}' /var/log/postgresql/*-main.log")
    for arguments in ("database", "files", "is-owner", "kept /etc/hosts a.xml", "take-over"):
        assert _ROLLED_BACK in shell.type(f"holdfast-backup {arguments}", exit_code=1)
    assert _ROLLED_BACK in shell.type("/opt/holdfast/deploy/backup/holdfast-backup start", exit_code=1)
    for verb in ("install", "rehearse", "upgrade"):
        assert _ROLLED_BACK in shell.type(f"{SCRIPT} {verb}", exit_code=1)
    assert "on an empty Debian" in shell.type(f"{SCRIPT} restore", exit_code=1)
    shell.type("systemctl start holdfast-backup-files", exit_code=1)
    assert machine.run(_COUNT_HEARTBEATS) == "0\n"
    assert world.collect() == []
    machine.pull_the_plug()
    assert read_storage(storage) == before


def read_storage(storage):
    files = [path for path in storage.rglob("*") if path.is_file()]
    return {path: (path.stat().st_ctime_ns, hashlib.sha256(path.read_bytes()).digest()) for path in files}


def find_readable_accounts(storage):
    secrets = [*ACCOUNTS.values(), iso_files.BUYERS, "Ada Seller"]
    command = ["grep", "-rlsF", *(f"--regexp={secret}" for secret in secrets), storage]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    return [storage / name for name in found.stdout.splitlines()]


def lose_and_fetch_the_file_key(shell, backup_key):
    shell.machine.run("rm /etc/holdfast/backup-files.key")
    assert "The file key is lost" in shell.type("holdfast-backup files", exit_code=1)
    shell.type(FETCH_THE_FILE_KEY, given=f"{backup_key}\n")
    shell.type("holdfast-backup files")


def check_decrypting_by_hand(shell):
    shell.type(DECRYPT.replace(_KEPT, "/root/kept"))
    shell.machine.run(f"diff -r -x .local -x .lock -x restored-from-copy {_KEPT} /root/kept")


def check_rehearsal_finds_damage(shell, key):
    """The runbook's remedy for a damaged statement is to delete its copy."""
    shell.machine.run(
        "truncate --size=-1 /mnt/backup/done/1.xml; touch -r {/srv/hausbank,/mnt/backup}/done/1.xml"
    )
    assert "1.xml cannot be decrypted" in shell.type(f"{SCRIPT} rehearse", given=f"{key}\n", exit_code=1)
    shell.machine.run("rm /mnt/backup/done/1.xml; systemctl start holdfast-backup-files")
    shell.machine.run("test -e /mnt/backup/done/1.xml")


def recover(world, shell, key, shop_key, unbooked_payments, *, is_old_release=False):
    """Follow the restore's page, while the bank books the payments that it has got."""
    shell.machine.run("cat > acme.api-key", shop_key.encode())
    printed = restore(shell, key)
    shell.machine.run(f"test ! -e /storage/{_MARKER}; test ! -e {_KEPT}/restored-from-copy")
    world.point_to(shell)
    if is_old_release:
        whole_list = world.write_received_files(world.received)
        assert f"bank files confirm {whole_list}" in printed
        shell.values[f"--none-in-transit {PAGES_FIGURES}"] = whole_list
        shell.type_through("proposal approve")
    else:
        world.confirm_received_files()
    world.deliver_statements()
    for payment in unbooked_payments:
        world.debit(payment)
    shell.type_up_to(END_THE_LOSS)
    shell.machine.wait_for(". /run/variables; holdfast recover report")
    shell.type_the_rest()


def assert_paid_once(world, sellers):
    for seller in sellers:
        world.wait_for_event("payout.settled", seller_id=seller)
    world.collect()
    paid = sorted((payment.payee_account, payment.amount_minor) for payment in world.received)
    assert paid == sorted((ACCOUNTS[seller], world.net_minor) for seller in sellers)
