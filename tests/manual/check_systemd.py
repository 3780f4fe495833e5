"""
The deploy guide leads to a payout under systemd, also after a reboot: `make test-systemd`.

The file's name keeps it out of other runs. The machine is a container, so `MemoryMax` may not be enforced.
"""

import re
import subprocess
import sys

import pytest

from holdfast.deploy.processes import JOBS
from holdfast.launcher.catalogue import PROCESSES
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.manual.guide_reader import HOSTS, Reader, read_example_profile
from tests.manual.machine import issuing, running_machine
from tests.unit.holdfast.deploy.deployment_files import WRITTEN
from tests.workflow_support import provider_reports

pytestmark = pytest.mark.timeout(3600)


def test_systemd_understands_every_unit(tmp_path):
    units = {}
    for name, text in WRITTEN.items():
        if name.startswith("systemd/"):
            # A program that exists stands in for the one that will.
            path = tmp_path / name.removeprefix("systemd/").replace("@.", "@1.")
            units[path] = re.sub(r"/opt/holdfast/venv/bin/\w+", sys.executable, text)
            path.write_text(units[path])

    def complaints():
        command = ["systemd-analyze", "verify", "--man=no", *units]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return [line for line in done.stderr.splitlines() if "holdfast" in line]

    assert complaints() == []
    misspelt = tmp_path / "holdfast-relay@1.service"
    misspelt.write_text(units[misspelt].replace("KillMode", "KilMode"))
    assert "KilMode" in "".join(complaints())


def test_all_units_pay_out_before_and_after_a_reboot(tmp_path):
    with running_machine(tmp_path) as machine:
        reader = Reader(machine, tmp_path, "/srv/hausbank")
        install(reader)
        wait_until_ready(machine)
        reader.open_for_business()
        reader.fund("o-1")
        reader.wait_for_the_day_close()
        run_the_jobs(machine)
        reader.pay_out("o-1")
        renew_the_certificates(reader)
        machine.reboot()
        wait_until_ready(machine)
        reader.order("o-2")
        reader.fund("o-2")
        reader.pay_out("o-2")
        timers = machine.run("systemctl list-units --plain --no-legend --state=active 'holdfast*.timer'")
        assert len(timers.splitlines()) == len(JOBS) + 2, timers
        # A process may have exited, and been restarted unnoticed.
        assert machine.run("journalctl -u 'holdfast-*@1' | grep 'Failed with result' || true") == ""
        sys.stdout.write(machine.run(_MEMORY))


_MEMORY = """
for pid in $(systemctl show --value -p MainPID 'holdfast-*@1.service'); do cat /proc/$pid/smaps_rollup; done |
    awk '/^Pss:/ { kib += $2 } END { print "the processes use", int(kib / 1024), "MiB" }'
"""


def install(reader):
    reader.machine.run("cat > hausbank.toml", read_example_profile().encode())
    for name, host in HOSTS.items():
        reader.machine.run(issuing(name, host.partition(":")[0]))
    for command in commands_under("Prepare"):
        reader.type(command)
    reader.install_wheels()
    reader.init(commands_under("Install")[2])
    for command in commands_under("Deploy with systemd"):
        reader.type(command)


def wait_until_ready(machine):
    for process in PROCESSES.values():
        machine.wait_for(f"curl -f http://127.0.0.1:{process.host_port}/readyz")
    machine.run(f"curl -fL https://{HOSTS['console']}/ https://{HOSTS['sellers']}/")


def run_the_jobs(machine):
    for job in JOBS:
        machine.run(f"systemctl start holdfast-{job.name}")
    audited_by = machine.sql(
        "SELECT DISTINCT database_login FROM operator_actions WHERE action = 'audited_in_full'"
    )
    assert audited_by == "holdfast_audit_login\n"
    machine.run("ls /var/lib/holdfast-evidence/evidence-*.txt")
    report = "/mnt/reports/download/MerchantAccount/Acme/settlement_detail_report_batch_17.csv"
    machine.run(f"install -D /dev/stdin {report}", provider_reports.ADYEN.encode())
    machine.run("""
        systemd-run python3 -m http.server --bind 127.0.0.1 --directory /mnt 8099
        install -m 600 <(echo a-key) /etc/holdfast/fetch-acme-adyen.key
        echo OPTIONS=--format adyen --merchant-account Acme --first-batch 17 --url http://127.0.0.1:8099 \\
            > /etc/holdfast/fetch-acme-adyen.env
    """)
    machine.wait_for("curl -f http://127.0.0.1:8099/")
    machine.run(
        "systemctl enable --now holdfast-fetch@acme-adyen.timer; systemctl start holdfast-fetch@acme-adyen"
    )
    machine.wait_for("ls /srv/hausbank/done/acme-adyen_17.csv")


def renew_the_certificates(reader):
    machine = reader.machine
    main_pid = "systemctl show -p MainPID holdfast-{}@1".format
    before = {name: machine.run(main_pid(name)) for name in HOSTS}
    is_served = reader.renew_certificate("api", "/etc/holdfast/api")
    # Half a renewal must not take the seller page down.
    machine.run("cp renewed.crt /etc/holdfast/sellers.crt")
    assert machine.attempt("systemctl start holdfast-certificates").returncode != 0
    machine.wait_for(is_served)
    assert [name for name in HOSTS if machine.run(main_pid(name)) != before[name]] == ["api"]
    is_served = reader.renew_certificate("sellers", "/etc/holdfast/sellers")
    machine.run("systemctl start holdfast-certificates")
    machine.wait_for(is_served)
