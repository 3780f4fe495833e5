"""
Alerts, the heartbeat and rehearsals on an installed machine: `make test-one-machine`.

The tests share the machine and run in order, because the rules keep their real delays.
"""

import json
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.manual.alert_receivers import HTTP_PORT, SMTP_PORT
from tests.manual.root_shell import (
    SCRIPT,
    RootShell,
    check_alertmanager_is_restricted,
    empty_machine,
    go_live,
    make_repository,
    read_commands,
)

pytestmark = pytest.mark.timeout(3600)

RECEIVED = "/srv/receivers"
HEARTBEAT_PATH = "/beat?machine=1&tags[]=up"
SMTP_PASSWORD = "it's a $ecret & #1"
SCRATCH_CLUSTER = "/var/lib/postgresql/17/rehearsal"
_START_RECEIVERS = rf"""
mkdir {RECEIVED}
cd {RECEIVED}
cat > receivers.py
touch heartbeats webhook email
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=localhost \
    -addext subjectAltName=DNS:localhost -keyout relay.key -out relay.crt
cat relay.crt >> /etc/ssl/certs/ca-certificates.crt
printf '%s\n' '[Service]' 'ExecStart=python3 {RECEIVED}/receivers.py {RECEIVED}' \
    '[Install]' 'WantedBy=multi-user.target' > /etc/systemd/system/receivers.service
systemctl enable --now receivers
"""
_SETTINGS = f"""
HEARTBEAT_URL=http://127.0.0.1:{HTTP_PORT}{HEARTBEAT_PATH}
ALERT_WEBHOOK_URL=http://127.0.0.1:{HTTP_PORT}/alerts
ALERT_EMAIL_TO=on-call@market.test
ALERT_EMAIL_FROM=holdfast@market.test
SMTP_RELAY=localhost:{SMTP_PORT}
SMTP_USER=holdfast
SMTP_PASSWORD={SMTP_PASSWORD}
"""
# The database and its log would fit, but not with a fifth to spare.
_SHRINK_THE_DISK = """
cd /var/lib/postgresql
mount --bind --mkdir 17/main /run/main
mount -t tmpfs -o size=1250M tmpfs 17
mount --bind --mkdir /run/main 17/main
"""
_LIST_ALERTS = "amtool --alertmanager.url=http://127.0.0.1:9093 alert query"
_FORGE_A_POSTING = """
INSERT INTO postings (posting_id, kind, cause_id, shop_id, seller_id, currency, debit, credit,
                      amount_minor, booked_at)
VALUES (gen_random_uuid(), 'release', gen_random_uuid(), 'acme', 's-1', 'EUR', 'held', 'available',
        1250, now())
"""


class Installation(NamedTuple):
    shell: RootShell
    backup_key: str


@pytest.fixture(scope="module")
def installation(tmp_path_factory):
    folder = tmp_path_factory.mktemp("alerts")
    make_repository(folder / "repository")
    (folder / "storage").mkdir()
    with empty_machine(folder / "machine", folder / "repository", folder / "storage") as shell:
        backup_key = go_live(shell)
        shell.machine.run(_START_RECEIVERS, Path(__file__).with_name("alert_receivers.py").read_bytes())
        yield Installation(shell, backup_key)


@pytest.fixture
def shell(installation):
    return installation.shell


@pytest.fixture
def machine(shell):
    return shell.machine


def read_received(machine, name):
    return machine.run(f"cat {RECEIVED}/{name}").splitlines()


def wait_for_alert(machine, name, job=""):
    machine.wait_for(f"grep -x 'firing {f'{name} {job}'.strip()}' {RECEIVED}/webhook")
    machine.wait_for(f"grep 'on-call@market.test .FIRING.* {name}' {RECEIVED}/email")
    if name != "HoldfastTestAlert":
        machine.wait_for(f"grep -x {name} {RECEIVED}/webhook-actions")
        machine.wait_for(f"grep {name} {RECEIVED}/email-actions")


def query(machine, expression):
    answer = machine.run(
        f"curl -fsS http://127.0.0.1:9090/api/v1/query --data-urlencode 'query={expression}'"
    )
    return [series["metric"] for series in json.loads(answer)["data"]["result"]]


def back_up(machine):
    """Run the backup, which must succeed; return why it withheld the heartbeat, or "" if it sent it."""
    # The timer's own run could have seen the machine before the test's change.
    machine.run("systemctl stop holdfast-backup-files.timer holdfast-backup-files")
    machine.run(f"truncate --size=0 {RECEIVED}/heartbeats")
    log = machine.run("""
        since=$EPOCHREALTIME
        systemctl reset-failed holdfast-backup-files || true
        systemctl start holdfast-backup-files
        journalctl --sync
        journalctl --identifier=holdfast-backup --since="@$since" --output=cat
    """)
    causes = "\n".join(line for line in log.splitlines() if "the heartbeat is withheld" in line)
    assert read_received(machine, "heartbeats") == ([] if causes else [HEARTBEAT_PATH]), log
    return causes


def rehearse(installation, exit_code=0):
    [command] = read_commands("restore.md", "Rehearse the restore")
    return installation.shell.type(command, given=f"{installation.backup_key}\n", exit_code=exit_code)


def start_rehearsal(installation):
    """Start one, and kill the script while the scratch cluster runs."""
    is_running = f"test -e {SCRATCH_CLUSTER}/postmaster.pid"
    installation.shell.kill(f"{SCRIPT} rehearse", is_running, given=f"{installation.backup_key}\n")


def wait_until_dropped(machine):
    machine.wait_for(f"test ! -e {SCRATCH_CLUSTER} -a ! -e /etc/postgresql/17/rehearsal")
    assert machine.attempt("pgrep --full '[1]7/rehearsal'").stdout == b""


def test_install_sends_a_test_alert_and_opens_no_port(machine):
    machine.run("journalctl --sync; journalctl -u heartbeat | grep HoldfastTestAlert")
    addresses = machine.run("ss -Hltun | awk '{ print $5 }'").split()
    ports = {address.rpartition(":")[2] for address in addresses}
    outside = [address for address in addresses if not address.startswith(("127.", "[::1]:"))]
    assert {address.rpartition(":")[2] for address in outside} == {"22", "80", "443"}
    assert ports >= {"9090", "9093", "15692"}
    assert ports.isdisjoint({"9094", "9100"})


def test_operators_reach_prometheus_but_not_alertmanager(machine):
    check_alertmanager_is_restricted(machine)


def test_on_a_healthy_machine_only_the_heartbeat_fires(machine):
    # This also has the alerts that are still waiting for their delay.
    only_heartbeat = 'count(ALERTS) == 1 and on () ALERTS{alertname="HoldfastHeartbeat"}'
    machine.wait_for(f"promtool query instant http://127.0.0.1:9090 '{only_heartbeat}' | grep =")
    assert query(machine, "up == 0") == []
    assert query(machine, "rabbitmq_detailed_queue_messages_ready") != []
    fired = query(machine, 'count_over_time(ALERTS{alertstate="firing"}[1h])')
    assert [alert["alertname"] for alert in fired] == ["HoldfastHeartbeat"]


def test_wrong_smtp_password_fails_the_test_alert_and_withholds_the_heartbeat(shell, machine):
    machine.run("cat >> /etc/holdfast/machine.conf", _SETTINGS.encode())
    machine.run(f"cat > {RECEIVED}/login", b"holdfast\nanother password\n")
    assert "535 wrong password" in shell.type(f"{SCRIPT} install", exit_code=1)
    assert "the last alert by email was not delivered" in back_up(machine)
    assert read_received(machine, "email") == []

    machine.run(f"cat > {RECEIVED}/login", f"holdfast\n{SMTP_PASSWORD}\n".encode())
    shell.type(f"{SCRIPT} install")
    wait_for_alert(machine, "HoldfastTestAlert")
    assert back_up(machine) == ""
    # The next tests pass the alert's two minutes.
    machine.run("systemctl stop holdfast-payout@1")


def test_backup_keeps_deleted_statements_and_includes_ssh_keys(installation, machine):
    machine.run("""
        runuser -u ada -- sh -c 'mkdir -p ~/.ssh; echo ssh-ed25519 ADA > ~/.ssh/authorized_keys'
        runuser -u ben -- sh -c 'mkdir -p ~/.ssh; ln -sf /etc/holdfast/admin.password ~/.ssh/authorized_keys'
        cd /mnt/backup/done
        touch -d '50 days ago' old.xml
        touch young.xml
    """)
    back_up(machine)
    assert machine.run("ls /mnt/backup/done").split() == ["old.xml", "young.xml"]
    machine.run(r"sed -i '/^\[folders\]/a keep_done_days = 40' /var/lib/holdfast-bank/profile.toml")
    back_up(machine)
    assert machine.run("ls /mnt/backup/done").split() == ["young.xml"]
    unpack = (
        'age -d -i - "$(ls /mnt/backup/secrets/* | tail -1)" | tar -xO etc/holdfast/{commit,operator-keys}'
    )
    commit = machine.run("git -C /opt/holdfast/source rev-parse HEAD")
    assert machine.run(unpack, installation.backup_key.encode()) == f"{commit}ssh-ed25519 ADA\n"


def test_restore_rehearsal_fails_without_the_backup_key_or_enough_disk_space(installation, shell, machine):
    other_key = machine.run("age-keygen | tail -1")
    assert "does not open" in shell.type(f"{SCRIPT} rehearse", given=other_key, exit_code=1)
    machine.run(_SHRINK_THE_DISK)
    assert "a fifth of the disk" in rehearse(installation, exit_code=1)
    assert machine.run("ls /var/lib/postgresql/17; umount --recursive /var/lib/postgresql/17") == "main\n"
    wait_for_alert(machine, "HoldfastRehearsalFailed")


def test_killed_rehearsal_drops_its_cluster_and_passes_when_repeated(installation, machine):
    machine.sql("ALTER SYSTEM SET archive_mode = on")
    machine.run("systemctl start holdfast-backup")
    start_rehearsal(installation)
    machine.run("systemctl kill --signal=KILL holdfast-rehearsal")
    wait_until_dropped(machine)
    assert "The rehearsal has passed" in rehearse(installation)
    wait_until_dropped(machine)
    assert machine.run("find /storage/database/archive -name '*.history*'") == ""
    assert "HoldfastRehearsalFailed" not in machine.run(_LIST_ALERTS)


def test_stopped_payout_worker_sends_an_alert(machine):
    wait_for_alert(machine, "HoldfastPoolGone", "holdfast-payout")
    machine.run("systemctl start holdfast-payout@1")


def test_a_power_cut_leaves_no_scratch_cluster_and_alerts_come_back(installation, machine):
    start_rehearsal(installation)
    machine.pull_the_plug()
    machine.boot()
    check_alertmanager_is_restricted(machine)
    wait_until_dropped(machine)
    machine.wait_for(f"{_LIST_ALERTS} | grep HoldfastRehearsalFailed")
    machine.wait_for(f"{_LIST_ALERTS} | grep HoldfastHeartbeat")


def test_failed_audit_sends_an_alert_and_fails_the_monthly_rehearsal(machine):
    machine.sql(_FORGE_A_POSTING)
    assert machine.attempt("systemctl start holdfast-audit").returncode != 0
    machine.run("systemctl is-active holdfast-rehearsal.timer")
    assert machine.attempt("systemctl start holdfast-rehearsal").returncode != 0
    machine.run("journalctl --sync; journalctl -t holdfast-rehearsal | grep 'audit of the restored database'")
    machine.run("test -e /var/lib/holdfast-machine/rehearsal/unpassed")
    wait_until_dropped(machine)
    wait_for_alert(machine, "HoldfastAuditFailed")


def test_heartbeat_stops_while_alerts_cannot_be_delivered(machine):
    assert back_up(machine) == ""
    machine.run("systemctl stop receivers")
    assert back_up(machine).count("accepts no connection") == 2
    machine.run("systemctl start receivers; systemctl stop prometheus")
    assert "Prometheus does not answer" in back_up(machine)
    machine.run("systemctl start prometheus; systemctl stop prometheus-alertmanager")
    assert "Alertmanager does not answer" in back_up(machine)
    machine.run("systemctl start prometheus-alertmanager")


def test_heartbeat_stops_if_services_are_down_or_the_disk_is_full(shell, machine):
    shell.type("sudo -iu ada holdfast payouts pause --why maintenance")
    machine.run("systemctl stop 'holdfast-*@*.service' rabbitmq-server caddy")
    assert "the API does not answer through Caddy" in back_up(machine)
    machine.run("mount -t tmpfs -o size=100M tmpfs /var/lib/rabbitmq; fallocate -l 89M /var/lib/rabbitmq/a")
    assert "disk" not in back_up(machine)
    machine.run("fallocate -l 2M /var/lib/rabbitmq/b")
    assert "less than a tenth of the disk" in back_up(machine)
    # As on a machine that was set up by hand.
    machine.run("rm /etc/holdfast/alerts.env")
    assert back_up(machine) == ""
