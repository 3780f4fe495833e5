"""
The page for one machine leads to a payout, and its backup restores on another: `make test-one-machine`.

The file's name keeps it out of other runs. The packages are preloaded, Caddy is its own authority, a mounted
folder is the storage, and a day lasts five seconds. The bank has a client with folders. One machine runs at
a time.
"""

import re
import shlex
import subprocess
import sys
from datetime import UTC, datetime
from typing import NamedTuple

import pytest

from tests.manual.outside_world import ACCOUNTS, World
from tests.manual.root_shell import (
    DOMAIN,
    HEARTBEAT_URL,
    PASSWORDS,
    SCRIPT,
    check_fetching,
    check_protocol_and_updates,
    empty_machine,
    find_backup_key,
    make_repository,
    prepare_to_install,
    read_commands,
    read_set_up,
    restore,
)

pytestmark = pytest.mark.timeout(3600)

SET_UP = read_set_up()
REHEARSAL = read_commands("restore.md", "Rehearse the restore")
RESTORE = read_commands("restore.md", "Restore on an empty machine")
IMPORT = read_commands("restore.md", "Import a lost payout")
RETURN = read_commands("restore.md", "Return to the old machine")
[END_THE_LOSS] = [command for command in RESTORE if "recover resume" in command]

_SETTINGS = "/etc/holdfast/machine.conf"
_PROFILE = "/var/lib/holdfast-bank/profile.toml"
_GIT = "git -C /opt/holdfast/source -c user.name=test -c user.email=test@example.com"
_SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl ada"
_MEMORY = (
    "cat /proc/[0-9]*/smaps_rollup 2>/dev/null | awk '/^Pss:/ { kib += $2 } END { print int(kib / 1024) }'; :"
)
# A run of this job mounts the storage and archives a segment, which would undo what the test arranges.
_BETWEEN_TWO_RUNS = "systemctl stop holdfast-backup-files.timer; systemctl start holdfast-backup-files"
_HEARTBEATS = f"journalctl --sync; journalctl -u heartbeat | grep -cF '{HEARTBEAT_URL.partition('8099')[2]}'"
_LIST_FILES = "find /etc /opt /srv /storage /var/lib -name .git -prune -o -printf '%p %s %C@\\n'"
# No other machine has these: one is in PostgreSQL's settings, and one only in its catalog.
_USE_OTHER_LOCALES = """
printf '%s UTF-8\\n' de_DE.UTF-8 sv_SE.UTF-8 >> /etc/locale.gen
locale-gen
echo "lc_time = 'de_DE.UTF-8'" > /etc/postgresql/17/main/conf.d/locale.conf
systemctl restart postgresql@17-main
sudo -iu postgres createdb --template template0 --locale sv_SE.UTF-8 reports
systemctl start holdfast-backup
"""


class Payout(NamedTuple):
    seller: str
    withdrawal_id: str
    payment: object


def test_each_seller_is_paid_once_although_the_machine_is_lost(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    snapshot = tmp_path / "snapshot"
    abandoned = tmp_path / "abandoned"
    make_repository(repository)
    storage.mkdir()
    with empty_machine(tmp_path / "old", repository, storage) as old:
        prepare_to_install(old)
        check_refusals_of_install(old)
        key = install_with_interruptions(old)
        world = World(old, tmp_path)
        trade(world)
        memory_mib = measure_memory(old)
        customize(old)
        rehearse(old, key)
        lose_the_storage_for_a_while(old)
        copy_storage(storage, snapshot)
        settled_payout = pay_out(world, "s-2")
        shop_key = old.machine.run("cat acme.api-key").encode()
        lost_payout = lose_the_machine(world)
        lost_at = datetime.now(UTC)

        # Three different things may happen from here on, each in a world of its own.
        with empty_machine(tmp_path / "new", repository, storage) as new:
            new.machine.run("cat > acme.api-key", shop_key)
            restored_to = restore_with_interruptions(new, key)
            copy_storage(storage, abandoned)
            recover(world.fork(), new, lost_payout)
            rehearse(new, key)

        with empty_machine(tmp_path / "from-snapshot", repository, snapshot) as new:
            new.machine.run("cat > acme.api-key", shop_key)
            recover_from_snapshot(world.fork(), new, key, [settled_payout, lost_payout])

        storage.rename(tmp_path / "used")
        abandoned.rename(storage)
        return_to_the_old_machine(world, old, lost_payout)
        rehearse(old, key)

    to_run = next(number for number, command in enumerate(SET_UP, 1) if SCRIPT in command)
    sys.stdout.write(
        f"\ncommands: {to_run} to a running machine, {len(SET_UP)} with bank, shop and cards,"
        f" {len(REHEARSAL)} to rehearse, {len(RESTORE)} to restore and {len(IMPORT)} for each lost payout"
        f"\nmemory: {memory_mib} MiB"
        f"\nlost: {(lost_at - restored_to).total_seconds():.0f} seconds of bookings\n"
    )


def assert_refused(shell, verb, message, *, arrange=":", given=""):
    """Arrange something in a mount namespace, which ends with the command."""
    command = f"{arrange}; {_LIST_FILES} > /run/before; {SCRIPT} {verb} && exit 1"
    command += f"; {_LIST_FILES} | diff /run/before -"
    printed = shell.type(f"unshare --mount bash -c {shlex.quote(command)}", given=given)
    assert message in printed
    assert "==>" not in printed


def type_arranged(shell, arrange, command):
    """The command must fail. What is arranged in its mount namespace ends with it."""
    return shell.type(f"unshare --mount bash -c {shlex.quote(f'{arrange}; {command}')}", exit_code=1)


def edited(path, expression):
    return f"sed '{expression}' {path} > /run/edited; mount --bind /run/edited {path}"


def check_refusals_of_install(shell):
    refusals = {
        "needs Debian 13": edited("/etc/os-release", "s/13/14/"),
        "needs 4 GiB": edited("/proc/meminfo", "/^MemTotal/c MemTotal: 2000000 kB"),
        "MiB free": "mount -t tmpfs -o size=1G none /var/lib/postgresql",
        "DOMAIN in": edited(_SETTINGS, f"s/{DOMAIN}/example.com/"),
        "HEARTBEAT_URL in": edited(_SETTINGS, "s,127.0.0.1:8099/heartbeat,heartbeat.example.com/,"),
        "SMTP_RELAY in": edited(_SETTINGS, "/^ALERT_WEBHOOK_URL/d"),
        "two different logins": edited(_SETTINGS, "s/ada ben/ada ada/"),
        "reserved": edited(_SETTINGS, "s/ada ben/ada root/"),
        "is no setting": edited(_SETTINGS, "s/^DOMAIN/DOMIAN/"),
        "example's IBAN": f"mount --bind /opt/holdfast/source/examples/banks/by-hand.toml {_PROFILE}",
        "example's holder": edited(_PROFILE, "s/Acme Market/Lantern Marketplace/"),
        "example's BIC": edited(_PROFILE, "s/COLSDE33XXX/BYLADEM1001/"),
        "nothing is mounted": "umount /mnt/backup",
        "needs micromamba": "mount -t tmpfs none /usr/local/bin",
        "storage belongs to another": "mount -t tmpfs none /mnt/backup; touch /mnt/backup/owner",
        "data in PostgreSQL": "cd /var/lib/postgresql/17/main; mount -t tmpfs none base; mkdir base/16384",
    }
    for message, arrange in refusals.items():
        assert_refused(shell, "install", message, arrange=arrange)
    assert_refused(shell, "restore", "has no backup")
    shell.machine.run(f"{_GIT} commit --quiet --allow-empty --message=local; {_GIT} tag local")
    assert_refused(shell, "install", "a restore could not install it")
    shell.machine.run(f"{_GIT} tag --delete local; {_GIT} reset --quiet --hard HEAD~")


def install_with_interruptions(shell):
    """Interrupt the script in five steps; return the backup key."""
    install = shell.left[0]
    profile = shell.machine.run(f"cat {_PROFILE}")
    shell.kill(install, when="test -e /opt/holdfast/venv/bin/pip")
    by_hand = "cd /var/lib/postgresql/17/main; mount -t tmpfs none base; mkdir base/16384"
    assert "would replace its data" in type_arranged(shell, by_hand, install)
    shell.kill(install, when="grep -q 'Creating the PostgreSQL' /run/output")
    # The connection is lost while the key is on the screen.
    unconfirmed_key = find_backup_key(shell.type(install, exit_code=1))
    key = find_backup_key(
        shell.kill(install, when="test -e /etc/holdfast/set-up.env", given=f"stored\n{PASSWORDS}")
    )
    assert key != unconfirmed_key
    # As if the first backup had been killed before it owned the storage.
    shell.machine.run("mkdir -p /mnt/backup/{database,secrets,kept}")
    shell.kill(install, when="test -e /mnt/backup/owner", given=PASSWORDS)
    printed = shell.type_through("holdfast-machine install")
    for command in shell.left:
        if "holdfast bank" in command:
            typed = shell.fill_in(command).removeprefix("as-operator ada ")
            assert re.sub(r"\\\n *", "", typed) in printed
    shell.type_the_rest()
    assert re.sub(r"copy_command.*\n", "", shell.machine.run(f"cat {_PROFILE}")) == profile
    check_installation(shell)
    return key


def check_installation(shell):
    machine = shell.machine
    shell.type(". /etc/profile.d/holdfast.sh")
    machine.run('. /etc/holdfast/settings.env; test "$HOLDFAST_ENVIRONMENT" = production')
    shell.type("(set -a; . /etc/holdfast/settings.env; . /etc/holdfast/set-up.env; holdfast doctor)")
    assert machine.sql("SELECT datcollate FROM pg_database WHERE datname = 'holdfast'") == "C.UTF-8\n"
    check_listeners_and_alerts(shell)
    check_fetching(shell)
    assert "belongs to another installation" in shell.type(f"{SCRIPT} restore", exit_code=1)
    processes = "systemctl show -P MainPID holdfast-relay@1 postgresql@17-main; cat /etc/holdfast/backup.*"
    before = machine.run(processes)
    assert "only applies" in shell.type(f"{SCRIPT} install")
    assert machine.run(processes) == before


def check_listeners_and_alerts(shell):
    outside = set()
    for line in shell.machine.run("ss -Hltunp").splitlines():
        address, port = line.split()[4].rsplit(":", 1)
        if address not in {"127.0.0.1", "[::1]"}:
            outside.add((re.search(r'"(.*?)"', line)[1], port))
    assert outside == {("sshd", "22"), ("caddy", "80"), ("caddy", "443")}
    shell.machine.wait_for("curl -fL http://127.0.0.1:8480/")
    shell.machine.run("journalctl -u heartbeat | grep HoldfastTestAlert")
    assert int(shell.machine.run(_HEARTBEATS)) > 0
    check_protocol_and_updates(shell)


def trade(world):
    """Pay in the buffer and the deposit, release a sale to each seller, and pay the first."""
    world.pay_in("book funding")
    world.pay_in("shop deposit")
    for number, seller in enumerate(ACCOUNTS, 1):
        world.enrol(seller)
        world.buy(f"o-{number}", seller)
        world.wait_for_event("order.funded", order_id=f"o-{number}")
        world.deliver(f"o-{number}", seller)
    for number in range(1, len(ACCOUNTS) + 1):
        world.wait_for_event("hold.released", order_id=f"o-{number}")
    world.pay_out("s-1")


def pay_out(world, seller):
    withdrawal_id = world.pay_out(seller)
    return Payout(seller, withdrawal_id, world.received[-1])


def measure_memory(shell):
    return int(shell.machine.run(f"set +eo pipefail; {_MEMORY}"))


def customize(shell):
    """Add what a restore must bring back."""
    shell.machine.run("sudo -iu ada sh -c 'cat > .ssh/authorized_keys'", _SSH_KEY.encode())
    shell.machine.run(_USE_OTHER_LOCALES)


def rehearse(shell, key):
    timelines = "find /mnt/backup/database -name '*.history'"
    before = shell.machine.run(timelines)
    shell.open_page(REHEARSAL)
    assert "level=WARN" not in shell.type_through("rehearse", given=f"{key}\n")
    assert shell.machine.run(timelines) == before
    # Nothing on the storage can be read without the key.
    secret = "sed -n 's/^HOLDFAST_ENCRYPTION_KEY=//p' /etc/holdfast/payout.env"
    assert shell.machine.attempt(f'grep -rqF -e "$({secret})" -e {key} /mnt/backup').returncode == 1


def lose_the_storage_for_a_while(shell):
    """Nothing is written below the empty mount point, and only a working backup sends a heartbeat."""
    machine = shell.machine
    machine.run(_BETWEEN_TWO_RUNS)
    beats = int(machine.run(_HEARTBEATS))
    machine.run("umount --lazy /mnt/backup")
    for arguments in ("database", "files", "is-owner", "kept /etc/hosts a.xml", "take-over"):
        command = f"HEARTBEAT_URL='{HEARTBEAT_URL}' holdfast-backup {arguments}"
        assert "nothing is mounted" in shell.type(command, exit_code=1)
    assert machine.run("ls -A /mnt/backup") == ""
    assert int(machine.run(_HEARTBEATS)) == beats
    machine.run("systemctl start holdfast-backup-files; mountpoint /mnt/backup")
    assert int(machine.run(_HEARTBEATS)) > beats


def copy_storage(storage, target):
    """As the storage's own snapshot does."""
    errors = subprocess.run(["cp", "-a", storage, target], capture_output=True, text=True, check=False).stderr
    # A temporary file may vanish meanwhile.
    assert all("No such file" in line for line in errors.splitlines()), errors


def lose_the_machine(world):
    """Right after `archive_timeout` has archived a segment, take an order and pay a seller."""
    machine = world.shell.machine
    machine.run(_BETWEEN_TWO_RUNS)
    current = machine.sql("SELECT pg_walfile_name(pg_current_wal_insert_lsn())").strip()
    archived = f"SELECT last_archived_wal >= '{current}' FROM pg_stat_archiver"
    machine.wait_for(f'test "$(sudo -iu postgres psql -Atc "{archived}")" = t')
    # A busy host may need more than the next minute for the rest. The next boot undoes this.
    archiver = machine.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver'")
    machine.run(f"kill -STOP {archiver}")
    world.buy("o-5", "s-1")
    withdrawal = world.wait_for_event("withdrawal.accepted", withdrawal_id=world.withdraw("s-3"))
    payment = world.wait_for_payment()
    machine.pull_the_plug()
    return Payout("s-3", withdrawal["withdrawal_id"], payment)


def restore_with_interruptions(shell, key):
    """Kill the script in the middle of five steps; return the time of the last restored booking."""
    machine = shell.machine
    shell.open_page(RESTORE)
    shell.type_up_to("holdfast-machine restore")
    command = shell.left[0]
    assert_refused(shell, "restore", "nothing is mounted", arrange="umount /mnt/backup")
    on_debian_12 = f"{edited('/etc/os-release', 's/13/12/')}; mount -t tmpfs none /etc/postgresql"
    assert_refused(shell, "restore", "on an empty Debian 13", arrange=on_debian_12, given=f"{key}\n")
    owner = machine.run("cat /mnt/backup/owner")
    wrong_key = find_backup_key(machine.run("age-keygen"))
    printed = shell.type(command, given=f"{wrong_key}\n", exit_code=1)
    assert re.search(r"last write: +\d{4}-", printed)
    assert "does not open" in printed
    assert machine.run("cat /mnt/backup/owner") == owner

    shell.kill(command, when="test -e /opt/holdfast/venv/bin/pip", given=f"{key}\n")
    shell.kill(command, when="test -e /var/lib/postgresql/17/main/backup.manifest")
    check_guards_of_a_continued_restore(shell, command)
    shell.kill(command, when="grep -q 'Ending the database' /run/output")
    # PostgreSQL forgets how far it has replayed.
    machine.run("systemctl restart postgresql@17-main")
    shell.kill(command, when="grep -q 'Declaring the loss' /run/output")
    shell.kill(command, when="systemctl -q is-active holdfast-relay@1")
    assert "has had another owner" in type_arranged(shell, take_the_storage_back(), command)
    machine.run("echo '# edited' >> /etc/holdfast/settings.env")
    machine.sql("CREATE ROLE created_after_the_start")
    printed = shell.type_through("holdfast-machine restore")
    assert "nothing was changed" in shell.type(command)
    machine.run("grep '# edited' /etc/holdfast/settings.env")
    machine.sql("DROP ROLE created_after_the_start")

    for lost in ("withdrawals WHERE seller_id = 's-3'", "payments WHERE order_id = 'o-5'"):
        assert machine.sql(f"SELECT count(*) FROM {lost}") == "0\n", "the loss is not real"
    assert "bank files confirm --none-in-transit --count" in printed
    assert "Set up the bank's client" in printed
    check_restored_files(shell)
    check_listeners_and_alerts(shell)
    check_fetching(shell)
    return datetime.fromisoformat(re.search(r"is restored to (\S+)\. ", printed)[1])


def take_the_storage_back():
    """As after the old machine's take-over, and then one by hand on this machine."""
    on_the_storage = edited("/mnt/backup/owner", "s/since/again since/")
    return f"{on_the_storage}; mount --bind /run/edited /var/lib/holdfast-backup/owner"


def check_guards_of_a_continued_restore(shell, command):
    machine = shell.machine
    started_by_hand = "cd /var/lib/holdfast-kept; mount -t tmpfs none hausbank; mkdir hausbank/.local"
    assert "would replace its data" in type_arranged(shell, started_by_hand, command)
    assert "has had another owner" in type_arranged(shell, take_the_storage_back(), command)

    log_files = machine.run("ls /mnt/backup/database/archive/holdfast/*/*/????????????????????????-*").split()
    machine.run(f"mv {log_files[-2]} /root/log-file")
    assert "not replayed to its end" in shell.type(command, given="no\n", exit_code=1)
    machine.run(f"mv /root/log-file {log_files[-2]}")

    # Now the newest file is damaged, and the operator also names the commit to install.
    machine.run(f"cp -p {log_files[-1]} /root/log-file; truncate --size=100 {log_files[-1]}")
    machine.run("git -C /repository rev-parse --short HEAD > /etc/holdfast/commit")
    printed = shell.type(command, given="no\n", exit_code=1)
    assert "not replayed to its end" in printed
    assert "that made the backup\ncommit " in printed
    machine.run(f"mv /root/log-file {log_files[-1]}")


def check_restored_files(shell):
    machine = shell.machine
    assert machine.run("sudo -iu ada cat .ssh/authorized_keys").strip() == _SSH_KEY
    machine.run("sudo -iu postgres psql reports -c 'SELECT 1'")
    machine.run("git -C /repository rev-parse HEAD | cmp - /etc/holdfast/commit")
    statements = machine.run("cd /mnt/backup/done; find . -name '*.xml'")
    assert statements
    assert machine.run("cd /srv/hausbank/done; find . -name '*.xml' | sort").split() == sorted(
        statements.split()
    )
    # Even without its statements, a machine takes none from the backup.
    without_statements = "mount -t tmpfs -o mode=755 none /srv/hausbank/done; holdfast-backup files"
    machine.run(f"unshare --mount sh -ec '{without_statements}'")
    assert machine.run("cd /mnt/backup/done; find . -name '*.xml'") == statements


def repeat_what_was_lost(world, shell, lost_payout):
    """Type step 4, and open the owner's shell."""
    world.deliver_statements()
    world.debit(lost_payout.payment)
    shell.type_through("events replay")
    for number, seller in enumerate([*ACCOUNTS, "s-1"], 1):
        world.order(f"o-{number}", seller)
    world.wait_for_event("order.funded", order_id="o-5")
    assert shell.machine.sql("SELECT state FROM holds WHERE order_id = 'o-5'") == "held\n"
    shell.type_up_to("recover resume")


def import_payout(shell, payout):
    show, propose, approve = (command.replace("s-1", payout.seller) for command in IMPORT)
    destination = re.search(r"page-\w+", shell.type(show))[0]
    propose = propose.replace("--withdrawal w-1", f"--withdrawal {payout.withdrawal_id}")
    shell.type(propose.replace("--destination d-1", f"--destination {destination}"))
    shell.type(approve)
    # Until the payout worker has compared its account, the import is a finding too.
    report = "$(. /run/variables; holdfast recover report || true)"
    shell.machine.wait_for(f"[[ {report} != *transfer_not_compared* ]]")


def assert_loss_stays_open(shell, finding):
    """Paste step 5 too early."""
    assert "payouts cannot resume" in shell.type(END_THE_LOSS, exit_code=1)
    assert finding in shell.type("holdfast recover report", exit_code=1)
    assert shell.machine.sql("SELECT count(*) FROM forgotten WHERE state <> 'ended'") == "1\n"


def recover(world, shell, lost_payout):
    world.point_to(shell)
    world.confirm_received_files()
    repeat_what_was_lost(world, shell, lost_payout)
    shell.type(IMPORT[1], exit_code=1)
    assert_loss_stays_open(shell, lost_payout.payment.end_to_end_id)
    import_payout(shell, lost_payout)
    shell.type_the_rest()
    trade_on(world, [lost_payout])


def recover_from_snapshot(world, shell, key, payouts):
    """Two payouts have left since the snapshot."""
    assert "Payments are in doubt" in restore(shell, key)
    world.point_to(shell)
    [owners_shell] = [command for command in RESTORE if "set-up.env" in command]
    shell.type(owners_shell)
    assert_loss_stays_open(shell, "payments_in_doubt")
    assert "doubt" in shell.type(END_THE_LOSS, exit_code=1)

    world.confirm_received_files(missing=[payout.payment for payout in payouts])
    repeat_what_was_lost(world, shell, payouts[-1])
    first, second = payouts
    assert_loss_stays_open(shell, first.payment.end_to_end_id)
    import_payout(shell, first)
    assert_loss_stays_open(shell, second.payment.end_to_end_id)
    # Operators may override a finding, but only by naming it. The pause still holds.
    shell.left.remove(END_THE_LOSS)
    printed = shell.type(f"{END_THE_LOSS} --override transfer_unknown_to_us=1")
    assert f"overridden: transfer_unknown_to_us {second.payment.end_to_end_id}" in printed
    import_payout(shell, second)
    shell.type_the_rest()
    trade_on(world, payouts)


def trade_on(world, imported_payouts):
    world.wait_for_event("order.funded", order_id="o-5")
    world.deliver("o-5", "s-1")
    for payout in imported_payouts:
        world.wait_for_event("payout.settled", withdrawal_id=payout.withdrawal_id)
    for seller in ("s-2", "s-3"):
        again = world.withdraw(seller)
        world.wait_for_event("withdrawal.rejected", withdrawal_id=again, reason="insufficient_funds")
    world.pay_out("s-4")
    world.wait_for_event("hold.released", order_id="o-5")
    world.shell.type("holdfast audit --full && holdfast reconcile")
    assert_each_seller_is_paid_once(world)


def assert_each_seller_is_paid_once(world):
    world.collect()
    paid = sorted((payment.payee_account, payment.amount_minor) for payment in world.received)
    assert paid == sorted((account, 1125) for account in ACCOUNTS.values())


def return_to_the_old_machine(world, old, last_payout):
    """The new machine was destroyed before it paid anyone. The old one can pay only with an empty storage."""
    machine = old.machine
    machine.boot()
    world.point_to(old)
    world.debit(last_payout.payment)
    withdrawal_id = world.withdraw("s-4")
    world.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal_id)
    unsent = "SELECT FROM connector.transfers WHERE message_id IS NULL"
    machine.wait_for(f"sudo -iu postgres psql holdfast -c '{unsent}' | grep '1 row'")
    # Repeated failures are not all logged, so see the first attempt of a new process.
    started = machine.run("systemctl restart holdfast-bank@1; systemctl show -P MainPID holdfast-bank@1")
    machine.wait_for(f"journalctl _PID={started.strip()} | grep 'does not own'")
    assert "Return to the old machine" in old.type("holdfast-backup take-over", exit_code=1)
    assert world.collect() == []

    old.values["nano /etc/fstab"] = "mkdir /empty && sed -i 's,^/storage,/empty,' /etc/fstab"
    old.open_page(RETURN)
    old.type_the_rest()
    world.debit(world.wait_for_payment())
    world.wait_for_event("payout.settled", withdrawal_id=withdrawal_id)
    assert_each_seller_is_paid_once(world)
