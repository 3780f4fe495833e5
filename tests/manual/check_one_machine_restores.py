"""
A planned move, and restores that go wrong: a trial, damaged backups, and a copy without the last file.

Part of `make test-one-machine`. Two machines run at a time, and a restore that goes wrong watches the storage
for its real 90 seconds.
"""

import json
import subprocess

import pytest

from tests.manual.check_one_machine import END_THE_LOSS, RESTORE, copy_storage
from tests.manual.machine import CHECKOUT
from tests.manual.outside_world import ACCOUNTS, World
from tests.manual.root_shell import SCRIPT, empty_machine, go_live, make_repository, restore

pytestmark = pytest.mark.timeout(3600)

_WATCH = "one-machine/storage-watch.sh"
_PGBACKREST = "sudo -iu postgres pgbackrest --stanza=holdfast"


def test_seller_is_paid_once_despite_damaged_backups_and_a_copy_without_the_last_file(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    snapshot = tmp_path / "snapshot"
    make_repository(repository)
    storage.mkdir()
    with empty_machine(tmp_path / "new", repository, storage) as new:
        with empty_machine(tmp_path / "old", repository, storage) as old:
            key = go_live(old)
            world = World(old, tmp_path)
            withdrawal_id = let_a_payout_wait(world)
            backups = back_up_again(world)
            copy_storage(storage, snapshot)
            pay_the_waiting_payout(world)
            shop_key = old.machine.run("cat acme.api-key").encode()
            new.machine.run("cat > acme.api-key", shop_key)
            try_a_restore_beside_production(new, old)
            old.machine.pull_the_plug()
        roll_back(storage, snapshot)

        stop_at_a_damaged_log_file(new, key, backups)
        restore_from_the_older_backup(new, backups)
        resume_without_paying_again(world, new, withdrawal_id, missing=world.received)
        new.type(f"{SCRIPT} rehearse", given=f"{key}\n")

        with empty_machine(tmp_path / "third", repository, storage) as third:
            third.machine.run("cat > acme.api-key", shop_key)
            shut_out_and_give_up_a_log_file(third, new, key)
            resume_without_paying_again(world, third, withdrawal_id)
            third.type(f"{SCRIPT} rehearse", given=f"{key}\n")


def test_planned_move_pays_each_seller_once(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    make_repository(repository)
    storage.mkdir()
    with empty_machine(tmp_path / "old", repository, storage) as old:
        key = go_live(old)
        world = World(old, tmp_path)
        withdrawal_id = let_a_payout_wait(world)
        pay_the_waiting_payout(world)
        shop_key = old.machine.run("cat acme.api-key").encode()
    with empty_machine(tmp_path / "new", repository, storage) as new:
        new.machine.run("cat > acme.api-key", shop_key)
        restore(new, key)
        resume_without_paying_again(world, new, withdrawal_id)
        assert "has passed" in new.type(f"{SCRIPT} rehearse", given=f"{key}\n")


def list_backups(shell):
    return json.loads(shell.machine.run(f"{_PGBACKREST} --output=json info"))[0]["backup"]


def let_a_payout_wait(world):
    world.pay_in("book funding")
    world.enrol("s-1")
    world.buy("o-1", "s-1")
    world.wait_for_event("order.funded", order_id="o-1")
    world.deliver("o-1", "s-1")
    world.wait_for_event("hold.released", order_id="o-1")
    world.shell.type("sudo -iu ada holdfast payouts pause --why test")
    withdrawal_id = world.withdraw("s-1")
    world.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal_id)
    return withdrawal_id


def back_up_again(world):
    """Make a second backup, and archive an order that neither has; return both backups."""
    machine = world.shell.machine
    machine.run("systemctl start holdfast-backup")
    world.order("o-2", "s-1")
    machine.run("systemctl start holdfast-backup-files")
    return list_backups(world.shell)


def pay_the_waiting_payout(world):
    world.shell.type("sudo -iu ada holdfast payouts resume --why test")
    world.shell.type("sudo -iu ben holdfast proposal approve N")
    world.debit(world.wait_for_payment())
    world.wait_for_event("payout.settled", seller_id="s-1")


def roll_back(storage, snapshot):
    """Keep the folder itself, which a machine has mounted."""
    subprocess.run(["find", storage, "-mindepth", "1", "-delete"], check=True)
    copy_storage(f"{snapshot}/.", storage)


def open_the_page(shell):
    """Type the restore's page up to the script, whose watch gets its real length back."""
    shell.open_page(RESTORE)
    shell.type_up_to("holdfast-machine restore")
    shell.left.popleft()
    shell.machine.run(f"cat > /opt/holdfast/source/{_WATCH}", (CHECKOUT / _WATCH).read_bytes())


def let_only_the_log_change(shell):
    shell.machine.run("systemctl stop holdfast-backup.timer holdfast-backup-files.timer")
    shell.machine.run("systemctl start holdfast-backup-files")


def try_a_restore_beside_production(spare, production):
    let_only_the_log_change(production)
    open_the_page(spare)
    printed = spare.type(f"{SCRIPT} restore", given="yes\n", exit_code=1)
    assert "holdfast-machine rehearse" in printed
    assert "==>" not in printed
    production.machine.run("holdfast-backup is-owner")


def damage(shell, pattern):
    """Overwrite some bytes in the middle of a file of the database's backup; return its path."""
    [path] = shell.machine.run(f"ls /mnt/backup/database/{pattern}").split()
    shell.machine.run(f"cp -p {path} /root/undamaged")
    shell.machine.run(f"printf %064d 0 | dd of={path} bs=1 seek=$(($(stat -c %s {path}) / 2)) conv=notrunc")
    return path


def stop_at_a_damaged_log_file(shell, key, backups):
    first_log = backups[-1]["archive"]["start"]
    path = damage(shell, f"archive/holdfast/*/*/{first_log}-*")
    printed = shell.type(f"{SCRIPT} restore", given=f"{key}\n\n", exit_code=1)
    assert "for 90 seconds" in printed
    assert "shut it out" not in printed
    assert f"The log file {first_log} in" in printed
    assert "no older backup was chosen" in printed
    shell.machine.run(f"cp -p /root/undamaged {path}")


def restore_from_the_older_backup(shell, backups):
    older, newest = (backup["label"] for backup in backups)
    damage(shell, f"backup/holdfast/{newest}/bundle/1")
    # Otherwise pgBackRest would keep the files of the run before, and not read the damaged ones.
    shell.machine.run("rm -r /var/lib/postgresql/*/main/base")
    printed = shell.type(f"{SCRIPT} restore", given=f"{older}\n")
    assert "Watching" not in printed
    assert f"The backup {newest} in" in printed
    assert "lose them" not in printed
    assert shell.machine.sql("SELECT order_id FROM payments ORDER BY 1") == "o-1\no-2\n"


def resume_without_paying_again(world, shell, withdrawal_id, missing=()):
    world.point_to(shell)
    world.confirm_received_files(missing)
    world.deliver_statements()
    shell.type_up_to(END_THE_LOSS)
    shell.machine.wait_for(". /run/variables; holdfast recover report")
    shell.type_the_rest()
    world.wait_for_event("payout.settled", withdrawal_id=withdrawal_id)
    world.collect()
    assert [payment.payee_account for payment in world.received] == [ACCOUNTS["s-1"]]


def shut_out_and_give_up_a_log_file(shell, stolen, key):
    """The last restore's backup lacks its first log file, so the oldest one is replayed only that far."""
    let_only_the_log_change(stolen)
    oldest, _damaged, newest = list_backups(stolen)
    open_the_page(shell)
    first_log = newest["archive"]["start"]
    shell.machine.run(f"rm /mnt/backup/database/archive/holdfast/*/*/{first_log}-*")
    answers = ["shut it out", key, oldest["label"], "lose them"]
    printed = shell.type(f"{SCRIPT} restore", given="\n".join(answers) + "\n")
    assert f"The log file {first_log} in" in printed
    assert "The replay ends at" in printed
    assert "does not own" in stolen.type("holdfast-backup is-owner", exit_code=1)
    assert shell.machine.sql("SELECT order_id FROM payments ORDER BY 1") == "o-1\no-2\n"
