"""
The page for one machine leads to a payout, and its backup restores on another: `make test-one-machine`.

The file's name keeps it out of other runs. The packages are preloaded, Caddy is its own authority, a mounted
folder is the storage, and a day lasts five seconds.
"""

import re
import sys
from datetime import UTC, datetime
from typing import NamedTuple

import pytest

from tests.manual.outside_world import ACCOUNTS, World
from tests.manual.root_shell import empty_machine, make_repository, read_commands

pytestmark = pytest.mark.timeout(3600)

SET_UP = read_commands("one-machine.md")
REHEARSAL = read_commands("restore.md", "Rehearse the restore")
RESTORE = read_commands("restore.md", "Restore on an empty machine")
_SHORTEN_THE_WAITS = r"""
sed -i 's/^write_at = .*/every_seconds = 2/; /^\[statements\]/a every_business_day = false' \
    /var/lib/holdfast-bank/profile.toml
printf 'HOLDFAST_PROTECTION_DAY_SECONDS=5\nHOLDFAST_COOLING_OFF_SECONDS=86400\n' > /etc/holdfast/settings.env
"""
_MEMORY = (
    "cat /proc/[0-9]*/smaps_rollup 2>/dev/null | awk '/^Pss:/ { kib += $2 } END { print int(kib / 1024) }'; :"
)
# A run of this job mounts the storage and archives a segment, which would undo what the test arranges.
_BETWEEN_TWO_RUNS = "systemctl stop holdfast-backup-files.timer; systemctl start holdfast-backup-files"
_HEARTBEATS = "journalctl --sync; journalctl -u heartbeat | grep -c GET"


class Loss(NamedTuple):
    at: datetime
    withdrawal_id: str
    payment: object


def test_each_seller_is_paid_once_although_the_machine_is_lost(tmp_path):
    shared = tmp_path / "repository", tmp_path / "storage"
    make_repository(shared[0])
    shared[1].mkdir()
    with empty_machine(tmp_path / "old", *shared) as old, empty_machine(tmp_path / "new", *shared) as new:
        world = World(old, tmp_path)
        key = go_live(old)
        trade(world)
        memory_mib = measure_memory(old)
        rehearse(old, key)
        lose_the_storage_for_a_while(old)
        world.pay_out("s-2")
        update_the_backup(old)
        # The shop keeps its own key.
        new.machine.run("cat > acme.api-key", old.machine.run("cat acme.api-key").encode())
        loss = lose_the_machine(world)

        restored_to = restore(new, key)
        repeat_what_was_lost(world, new, loss)
        trade_on(world, loss)
        bring_the_old_machine_back(world, old)
        world.point_to(new)
        rehearse(new, key)
        world.collect()

    paid = sorted((one.payee_account, one.amount_minor) for one in world.received)
    assert paid == sorted((account, 1250) for account in ACCOUNTS.values())
    sys.stdout.write(
        f"\ncommands: {len(SET_UP)} to the first payout, {len(REHEARSAL)} to rehearse,"
        f" {len(RESTORE)} to restore\nmemory: {memory_mib} MiB"
        f"\nlost: {(loss.at - restored_to).total_seconds():.0f} seconds of bookings\n"
    )


def go_live(shell):
    """Type the page up to the shop's requests, which `World` sends; return the backup key."""
    shell.open_page(SET_UP[: -len(read_commands("one-machine.md", "7. Pay a seller"))])
    shell.type_up_to("bank profile check")
    shell.machine.run(_SHORTEN_THE_WAITS)
    shell.type_through("holdfast init", given="adas-own-pass-phrase\n" * 2 + "bens-own-pass-phrase\n" * 2)
    key = re.search(r"AGE-SECRET-KEY-\w+", shell.type_through("age-keygen"))[0]
    shell.type_through("holdfast doctor")
    shell.machine.run('. /etc/holdfast/settings.env; test "$HOLDFAST_ENVIRONMENT" = production')
    check_listeners(shell)
    return key


def check_listeners(shell):
    addresses = shell.machine.run("ss -Hltn | awk '{ print $4 }'").split()
    assert {one for one in addresses if not one.startswith(("127.0.0.1:", "[::1]:"))} == {"*:80", "*:443"}
    shell.machine.wait_for("curl -fL http://127.0.0.1:8480/")


def trade(world):
    """Release 12.50 to each seller, and pay the first."""
    for number, seller in enumerate(ACCOUNTS, 1):
        world.enrol(seller)
        world.buy(f"o-{number}", seller)
    for number in range(1, len(ACCOUNTS) + 1):
        world.wait_for_event("hold.released", order_id=f"o-{number}")
    world.pay_out("s-1")


def measure_memory(shell):
    return int(shell.machine.run(f"set +eo pipefail; {_MEMORY}"))


def rehearse(shell, key):
    timelines = "find /storage/database -name '*.history'"
    before = shell.machine.run(timelines)
    shell.open_page(REHEARSAL)
    assert shell.type_through("tar --compare", given=f"{key}\n") == ""
    shell.type_through("pg_dropcluster")
    assert shell.machine.run(timelines) == before
    # Nothing on the storage can be read without the key.
    secret = "sed -n 's/^HOLDFAST_ENCRYPTION_KEY=//p' /etc/holdfast/payout.env"
    assert shell.machine.attempt(f'grep -rqF -e "$({secret})" -e {key} /storage').returncode == 1


def lose_the_storage_for_a_while(shell):
    """Nothing is written below the empty mount point, and only a working backup sends a heartbeat."""
    machine = shell.machine
    machine.run(_BETWEEN_TWO_RUNS)
    beats = int(machine.run(_HEARTBEATS))
    machine.run("umount --lazy /mnt/backup")
    for arguments in ("database", "files", "is-owner", "kept /etc/hosts a.xml", "take-over"):
        command = f"HEARTBEAT_URL=http://127.0.0.1:8099/ holdfast-backup {arguments}"
        assert "nothing is mounted" in shell.type(command, exit_code=1)
    assert (machine.run("ls -A /mnt/backup"), int(machine.run(_HEARTBEATS))) == ("", beats)
    machine.run("systemctl start holdfast-backup-files; mountpoint /mnt/backup")
    assert int(machine.run(_HEARTBEATS)) > beats


def update_the_backup(shell):
    """As an upgrade does: while Holdfast runs, and from an environment in another folder."""
    write, copy = (one for one in SET_UP if re.search("deploy write|deploy/systemd", one))
    shell.type(f"ln -s venv /opt/holdfast/next; /opt/holdfast/next/bin/python -m {write} --force; {copy}")
    shell.machine.run("grep /opt/holdfast/next /etc/systemd/system/holdfast-relay@.service")
    shell.type("/opt/holdfast/deploy/backup/holdfast-backup start")
    shell.machine.run("systemctl is-active holdfast-bank@1; systemctl is-active holdfast-backup-files.timer")


def lose_the_machine(world):
    """Right after `archive_timeout` has archived a segment, take an order and pay a seller."""
    machine = world.shell.machine
    machine.run(_BETWEEN_TWO_RUNS)
    current = machine.sql("SELECT pg_walfile_name(pg_current_wal_insert_lsn())").strip()
    archived = f"SELECT last_archived_wal >= '{current}' FROM pg_stat_archiver"
    machine.wait_for(f'test "$(sudo -iu postgres psql -Atc "{archived}")" = t')
    world.buy("o-5", "s-1")
    withdrawal = world.wait_for_event("withdrawal.accepted", withdrawal_id=world.withdraw("s-3"))
    payment = world.wait_for_payment()
    at = datetime.now(UTC)
    machine.pull_the_plug()
    return Loss(at, withdrawal["withdrawal_id"], payment)


def restore(shell, key):
    """Type the page until Holdfast runs; return the time of the last restored booking."""
    shell.open_page(RESTORE)
    shell.type_through("tar -x", given=f"{key}\n")
    restored_to = datetime.fromisoformat(shell.type_through("export RESTORED_TO").strip())
    for lost in ("withdrawals WHERE seller_id = 's-3'", "payments WHERE order_id = 'o-5'"):
        assert shell.machine.sql(f"SELECT count(*) FROM {lost}") == "0\n", "the loss is not real"
    shell.type_up_to("events replay")
    check_listeners(shell)
    return restored_to


def repeat_what_was_lost(world, shell, loss):
    world.point_to(shell)
    world.deliver_statements()
    world.debit(loss.payment)
    shell.type_through("events replay")
    for number, seller in enumerate([*ACCOUNTS, "s-1"], 1):
        world.order(f"o-{number}", seller)
    world.wait_for_event("order.funded", order_id="o-5")
    assert loss.payment.end_to_end_id in shell.type_through("recover report", exit_code=1)
    shell.values["--seller s-1"] = "--seller s-3"
    shell.values["seller show acme s-1"] = "seller show acme s-3"
    shell.values["--withdrawal w-1"] = f"--withdrawal {loss.withdrawal_id}"
    destination = re.search(r"page-\w+", shell.type_through("seller show"))[0]
    shell.values["--destination d-1"] = f"--destination {destination}"
    shell.type_through("holdfast doctor")


def trade_on(world, loss):
    world.wait_for_event("payout.settled", withdrawal_id=loss.withdrawal_id)
    for seller in ("s-2", "s-3"):
        again = world.withdraw(seller)
        world.wait_for_event("withdrawal.rejected", withdrawal_id=again, reason="insufficient_funds")
    world.pay_out("s-4")
    world.wait_for_event("hold.released", order_id="o-5")
    world.shell.type("holdfast audit --full && holdfast reconcile")


def bring_the_old_machine_back(world, old):
    """It still owes s-4 the 12.50 and accepts the withdrawal, but cannot hand the bank a file."""
    old.machine.boot()
    world.point_to(old)
    withdrawal_id = world.withdraw("s-4")
    world.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal_id)
    unsent = "SELECT FROM connector.transfers WHERE message_id IS NULL"
    old.machine.wait_for(f"sudo -iu postgres psql holdfast -c '{unsent}' | grep '1 row'")
    # Repeated failures are not all logged, so see the first attempt of a new process.
    started = old.machine.run("systemctl restart holdfast-bank@1; systemctl show -P MainPID holdfast-bank@1")
    old.machine.wait_for(f"journalctl _PID={started.strip()} | grep 'does not own'")
    assert world.collect() == []
    old.machine.power_off()
