"""
A machine that was set up by 0.10.1's page upgrades, rolls back and restores: `make test-one-machine`.

The file's name keeps it out of other runs. The machine goes through 0.12.0, and 0.13.0 on Python 3.14.
Its next upgrade is to another version number, and the last to another commit of that version. All machines
here have Debian 12, as earlier releases required.
"""

import re
import subprocess
import sys
from itertools import pairwise
from typing import NamedTuple

import pytest

from tests.integration.holdfast.deploy.install_page import commands_under
from tests.manual.outside_world import ACCOUNTS, World
from tests.manual.root_shell import (
    COMMIT_OF_0_12,
    COMMIT_OF_0_13,
    SCRIPT,
    check_fetching,
    check_protocol_and_updates,
    empty_machine,
    go_live,
    go_live_as_0_10,
    go_through,
    make_repository,
    read_commands,
    read_pythons,
    restore,
)
from tests.workflow_support.child_processes import wait_until

pytestmark = pytest.mark.timeout(3600)

PULL, UPGRADE, FINALIZE = read_commands("upgrade.md", "One machine")
ROLL_BACK = [*commands_under("Roll back one machine"), *commands_under("Check the rollback")]
OLD_RELEASE = "holdfast 0.13.0\n"
OLD_PYTHON = "/opt/python-3.14/bin/python3.14"
NEW_VERSION = "99.0.0"
NEW_RELEASE = f"holdfast {NEW_VERSION}\n"
ORDER_OF_REPLACEMENT = (
    ("approvals",),
    ("payment", "bank-events", "escrow", "payout", "query", "exporter"),
    ("relay",),
    ("bank", "webhooks", "api", "sellers", "console"),
)
# The health ports of all processes.
ALL_ARE_READY = "for port in {9464..9476}; do curl -f 127.0.0.1:$port/readyz; done"
_EDIT_FILES = """
echo '# Our own note.' | tee -a /var/lib/holdfast-bank/profile.toml /etc/profile.d/holdfast.sh
echo '# Our own note.' >> /opt/holdfast/deploy/monitoring/alerts/money.yaml
"""
# After a replay of so many pages, PostgreSQL spreads its first checkpoint over minutes.
_FILL_PAGES = "sudo -iu postgres psql -c 'CREATE TABLE filler AS SELECT generate_series(1, 1000000)'"
_ADDED_RULE = """
groups:
  - name: added
    rules:
      - {alert: AddedByTheUpgrade, expr: vector(0) > 1}
"""


class Release(NamedTuple):
    commit: str

    @property
    def environment(self):
        return f"/opt/holdfast/venv-{self.commit[:12]}"


def test_refused_machine_of_0_10_still_restores(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    old = Release(make_repository(repository)[COMMIT_OF_0_13])
    storage.mkdir()
    with empty_machine(tmp_path / "machine", repository, storage, debian=12) as shell:
        key = go_live_as_0_10(shell)
        begin_to_trade(World(shell, tmp_path, fee_bps=0))
        publish_new_version(repository)
        shell.type(PULL)
        assert f"checkout {old.commit[:8]}" in shell.type(UPGRADE, exit_code=1)
        shell.machine.run(
            'test ! -e /etc/holdfast/commit; test "$(ls -d /opt/holdfast/venv*)" = /opt/holdfast/venv'
        )
        back_up_the_files(shell)
        shell.machine.pull_the_plug()

    check_restore(tmp_path, "storage", key, "holdfast 0.10.1\n")


def test_machine_of_0_10_upgrades_through_0_13_and_a_backup_from_meanwhile_restores(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    commits = make_repository(repository)
    old = Release(commits[COMMIT_OF_0_13])
    storage.mkdir()
    with empty_machine(tmp_path / "machine", repository, storage, debian=12) as shell:
        world = World(shell, tmp_path, fee_bps=0)
        key = go_live_as_0_10(shell)
        first = publish_new_version(repository)
        shell.type(PULL)
        upgrade_to_earlier_release(shell, Release(commits[COMMIT_OF_0_12]))
        upgrade_to_earlier_release(shell, old)
        payment = begin_to_trade(world)
        copy_storage(storage, tmp_path / "before")

        check_refusals(shell, old)
        kill_at_the_migration(shell, key, old, first)
        copy_storage(storage, tmp_path / "during")
        finish_the_upgrade(shell, key, old, first)
        world.debit(payment)
        world.buy("o-2", "s-2")

        roll_back(shell, old)
        add_alerts(shell)
        second = publish_new_rule(repository)
        upgrade_again(shell, key, old, second)
        finalize(shell, old, first)
        finish_trading(world)

    check_refusal_on_debian_13(tmp_path, key)
    check_restore(tmp_path, "before", key, OLD_RELEASE)
    assert check_restore(tmp_path, "during", key, NEW_RELEASE) == first.commit
    sys.stdout.write(f"\ncommands: {len(read_commands('upgrade.md', 'One machine'))} to upgrade\n")


def test_a_machine_that_the_script_has_installed_upgrades(tmp_path):
    repository = tmp_path / "repository"
    storage = tmp_path / "storage"
    make_repository(repository)
    storage.mkdir()
    with empty_machine(tmp_path / "machine", repository, storage, debian=12) as shell:
        key = go_live(shell)
        check_protocol_and_updates(shell)
        assert "already runs" in shell.type(UPGRADE)
        release = publish_new_version(repository)
        # The heartbeat service is down meanwhile.
        shell.machine.run("sed -i s/:8099/:8098/ /etc/holdfast/backup.env")
        shell.open_page([PULL, UPGRADE, FINALIZE])
        assert "the heartbeat service does not answer" in shell.type_through(UPGRADE)
        shell.type_the_rest()
        check_upgraded(shell, key, release)
        check_fetching(shell)
        assert "has passed" in shell.type(f"{SCRIPT} rehearse", given=f"{key}\n")
        update_python(shell)


def update_python(shell):
    """The running processes keep their build until the reboot, and the next update deletes it."""
    [old_python] = read_pythons(shell)
    [update_and_reboot] = read_commands("one-machine.md", "Security updates")
    update = update_and_reboot.removesuffix("; reboot")
    shell.type(update)
    assert read_pythons(shell) == {old_python}
    shell.machine.reboot()
    shell.machine.wait_for(ALL_ARE_READY)
    [new_python] = read_pythons(shell)
    assert new_python != old_python
    shell.type(update)
    shell.machine.run(f"test ! -e {old_python}; test -e {new_python}")


def publish(repository):
    """Commit on `main`, and bring the branch that the machine follows there."""
    identity = "-c user.name=test -c user.email=test@example.com"
    script = f"git add -A && git {identity} commit -qm next && git branch -qf previous && git rev-parse HEAD"
    return Release(subprocess.check_output(["sh", "-c", script], cwd=repository, text=True).strip())


def publish_new_version(repository):
    project = repository / "pyproject.toml"
    project.write_text(re.sub(r"(?m)^version = .*", f'version = "{NEW_VERSION}"', project.read_text()))
    return publish(repository)


def publish_new_rule(repository):
    (repository / "holdfast/deploy/files/monitoring/alerts/added.yaml").write_text(_ADDED_RULE)
    return publish(repository)


def copy_storage(storage, copy):
    """Copy the files that exist now. One that the machine is writing may be gone a moment later."""
    copied = subprocess.run(["cp", "--archive", storage, copy], capture_output=True, text=True, check=False)
    assert all("No such file" in line for line in copied.stderr.splitlines()), copied.stderr


def log_in_again(shell):
    shell.machine.run("rm /run/variables")
    shell.type(". /etc/profile.d/holdfast.sh")


def read_archived_commit(shell, key):
    newest = '"$(ls /storage/secrets/* | tail -1)"'
    return shell.machine.run(f"age -d -i - {newest} | tar -xO etc/holdfast/commit", key.encode()).strip()


def read_environments(shell):
    """Return the environments from which Holdfast's processes run."""
    return set(re.findall(r"(?m)^(/opt/holdfast/[^/]+)/bin/", shell.machine.run("ps -eo args")))


def read_start_time(shell, process):
    show = f"systemctl show -P ExecMainStartTimestampMonotonic holdfast-{process}@1"
    return int(shell.machine.run(show))


def begin_to_trade(world):
    """Leave a payout at the bank, and an order unfunded; return the payout."""
    world.enrol("s-1")
    world.enrol("s-2")
    world.buy("o-1", "s-1")
    world.order("o-2", "s-2")
    world.wait_for_event("hold.released", order_id="o-1")
    world.withdraw("s-1")
    payment = world.wait_for_payment()
    world.shell.machine.run(_EDIT_FILES)
    world.shell.machine.run(_FILL_PAGES)
    back_up_the_files(world.shell)
    return payment


def back_up_the_files(shell):
    # The first command may only join a run of the timer.
    shell.machine.run("systemctl start holdfast-backup-files; systemctl start holdfast-backup-files")


def upgrade_to_earlier_release(shell, release):
    [replaced] = read_environments(shell)
    go_through(shell, release.commit)
    log_in_again(shell)
    assert read_environments(shell) == {release.environment}
    shell.machine.run(f"rm -r {replaced}")


def check_refusals(shell, old):
    machine = shell.machine
    git = "git -C /opt/holdfast/source -c user.name=test -c user.email=test@example.com"
    machine.run(f"{git} commit --quiet --allow-empty --message=local")
    assert "a restore could not install it" in shell.type(UPGRADE, exit_code=1)
    machine.run(f"{git} reset --quiet --hard HEAD~")

    machine.run(f"{git} rm --quiet -r infra/postgres/migrations/versions")
    machine.run(f"{git} commit --quiet --message=other; {git} update-ref refs/remotes/origin/other HEAD")
    assert "lacks migration" in shell.type(UPGRADE, exit_code=1)
    machine.run(f"{git} update-ref -d refs/remotes/origin/other; {git} reset --quiet --hard HEAD~")

    machine.run("mv /usr/local/bin/micromamba /root")
    assert "needs micromamba to install Python 3.15" in shell.type(UPGRADE, exit_code=1)
    machine.run("mv /root/micromamba /usr/local/bin")

    machine.run("mv /etc/holdfast/backup.recipients /root")
    assert "holdfast-backup-files.service failed" in shell.type(UPGRADE, exit_code=1)
    machine.run("mv /root/backup.recipients /etc/holdfast")
    assert machine.run("cat /etc/holdfast/commit") == f"{old.commit}\n"
    assert machine.run("ls -d /opt/holdfast/venv*") == f"{old.environment}\n"


def kill_at_the_migration(shell, key, old, release):
    backups = "ls -d /storage/database/backup/holdfast/2* | wc -l"
    backups_before = int(shell.machine.run(backups))
    shell.kill(UPGRADE, when=f"test -e {release.environment}/bin/pip")
    assert int(shell.machine.run(backups)) > backups_before
    shell.kill(UPGRADE, when="pgrep -f '/bin/holdfas[t] init'")
    assert read_archived_commit(shell, key) == release.commit
    assert shell.machine.run("cat /storage/release") == OLD_RELEASE
    assert read_environments(shell) == {old.environment}
    # As after an attempt with another commit. The next run must put this one back into the backup.
    shell.machine.run("git -C /opt/holdfast/source rev-parse HEAD~ > /etc/holdfast/commit")


def finish_the_upgrade(shell, key, old, release):
    machine = shell.machine
    profile = machine.run("cat /var/lib/holdfast-bank/profile.toml")
    shell.kill(UPGRADE, when="grep -q 'Replacing the relays' /run/output")
    assert read_environments(shell) == {old.environment, release.environment}
    assert "upgrade has not finished" in shell.type(FINALIZE, exit_code=1)

    assert "You can still roll back" in shell.type(UPGRADE)
    check_upgraded(shell, key, release)
    start_times = [[read_start_time(shell, process) for process in group] for group in ORDER_OF_REPLACEMENT]
    for earlier, later in pairwise(start_times):
        assert max(earlier) < min(later)
    assert machine.run("cat /var/lib/holdfast-bank/profile.toml") == profile
    machine.run("grep 'Our own' /etc/profile.d/holdfast.sh")
    machine.run("grep 'Our own' /opt/holdfast/previous/deploy/monitoring/alerts/money.yaml")


def check_upgraded(shell, key, release):
    assert read_environments(shell) == {release.environment}
    assert read_pythons(shell) == {
        shell.machine.run("readlink -f /opt/holdfast-python/3.15/bin/python3").strip()
    }
    assert shell.machine.run("cat /storage/release") == NEW_RELEASE
    passes = "SELECT decided_until IS NOT NULL AND problem IS NULL FROM api_check"
    wait_until(lambda: shell.machine.sql(passes) == "t\n", "a check passes")
    assert read_archived_commit(shell, key) == release.commit
    assert shell.machine.run("sudo -iu ada which holdfast") == f"{release.environment}/bin/holdfast\n"


def roll_back(shell, old):
    shell.open_page(ROLL_BACK)
    shell.type_through("systemctl restart")
    shell.machine.wait_for(ALL_ARE_READY)
    log_in_again(shell)
    shell.type_the_rest()
    assert read_environments(shell) == {old.environment}
    assert read_pythons(shell) == {OLD_PYTHON}
    assert "was rolled back" in shell.type(FINALIZE, exit_code=1)


def add_alerts(shell):
    [edit_settings] = read_commands("one-machine.md", "2. Edit the settings")
    shell.type(edit_settings)
    shell.type(f"{SCRIPT} install")
    shell.machine.wait_for("journalctl -u heartbeat | grep HoldfastTestAlert")


def upgrade_again(shell, key, old, release):
    shell.type(PULL)
    shell.type(UPGRADE)
    check_upgraded(shell, key, release)
    assert "AddedByTheUpgrade" in shell.machine.run("curl -f 127.0.0.1:9090/api/v1/rules")
    shell.machine.run(f"grep {old.environment}/bin /opt/holdfast/previous/systemd/holdfast-relay@.service")

    shell.machine.run("git -C /opt/holdfast/source checkout --quiet HEAD~")
    assert "is older than the installed" in shell.type(UPGRADE, exit_code=1)
    shell.machine.run("git -C /opt/holdfast/source checkout --quiet previous")


def finalize(shell, old, older):
    machine = shell.machine
    machine.run(
        f"systemd-run --unit=old-job -p Type=exec {older.environment}/bin/python -m http.server -b 127.0.0.1"
    )
    assert "an older release still runs" in shell.type(FINALIZE, exit_code=1)
    machine.run("systemctl stop old-job")

    shell.kill(FINALIZE, when="pgrep -f '/bin/holdfas[t] migrate'")
    shell.kill(FINALIZE, when="grep -q 'Backing up' /run/output")
    assert "The upgrade is final" in shell.type(FINALIZE)
    assert "No such file" in shell.type(ROLL_BACK[0], exit_code=1)
    machine.run(f"rm -r {old.environment} {older.environment}; systemctl start holdfast-backup-files")


def finish_trading(world):
    world.wait_for_event("payout.settled", seller_id="s-1")
    world.wait_for_event("hold.released", order_id="o-2")
    world.pay_out("s-2")
    paid = [(payment.payee_account, payment.amount_minor) for payment in world.received]
    assert paid == [(ACCOUNTS["s-1"], 1250), (ACCOUNTS["s-2"], 1250)]
    world.shell.machine.run("systemctl start holdfast-audit")


def check_refusal_on_debian_13(folder, key):
    with empty_machine(folder / "wrong-system", folder / "repository", folder / "during") as shell:
        list_files = "find /storage /etc/postgresql /var/lib/holdfast* -printf '%p %s %C@\\n' || true"
        shell.open_page(read_commands("restore.md", "Restore on an empty machine"))
        shell.type_up_to("holdfast-machine restore")
        before = shell.machine.run(list_files)
        printed = shell.type_through("holdfast-machine restore", given=f"{key}\n", exit_code=1)
        assert "Run restore on an empty Debian 12" in printed
        assert shell.machine.run(list_files) == before


def check_restore(folder, storage_name, key, release):
    """Restore a copy of the storage on an empty machine; return the commit that it has installed."""
    with empty_machine(
        folder / f"from-{storage_name}", folder / "repository", folder / storage_name, debian=12
    ) as shell:
        restore(shell, key)
        assert shell.machine.run("sudo -iu ada holdfast --version") == release
        assert shell.machine.run("cat /storage/release") == release
        assert shell.machine.sql("SELECT order_id FROM payments ORDER BY 1") == "o-1\no-2\n"
        assert shell.machine.sql("SELECT seller_id FROM withdrawals") == "s-1\n"
        return shell.machine.run("cat /etc/holdfast/commit").strip()
