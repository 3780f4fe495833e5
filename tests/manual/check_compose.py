"""
The deploy guide leads to a payout with Docker and the Compose file, also after a reboot: `make test-compose`.

Needs `docker-compose` 2.24 or newer on the PATH.
"""

import json
import shutil

import pytest

from holdfast.deploy.processes import JOBS
from holdfast.launcher.catalogue import PROCESSES
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.manual import images
from tests.manual.guide_reader import HOSTS, Reader, read_example_profile
from tests.manual.machine import ADDRESS, issuing, running_machine

pytestmark = pytest.mark.timeout(3600)

_COMPOSE = "docker compose --project-directory deploy"
_INTERFACE = '[interface]\nlisten = "0.0.0.0"\ncertificate = "tls.crt"\ncertificate_key = "tls.key"\n'


def test_all_services_pay_out_before_and_after_a_reboot(tmp_path):
    compose = shutil.which("docker-compose")
    assert compose is not None, "docker-compose is not on the PATH"
    options = images.machine_options(tmp_path)
    options += [f"--bind-ro={compose}:/usr/local/lib/docker/cli-plugins/docker-compose"]
    with running_machine(tmp_path, *options) as machine:
        servers = dict.fromkeys(("db.example.com", "mq.example.com"), ADDRESS)
        reader = Reader(machine, tmp_path, "deploy/bank", servers)
        install(reader)
        wait_until_scraped(machine)
        reader.open_for_business()
        reader.fund("o-1")
        reader.wait_for_the_day_close()
        for job in JOBS:
            machine.run(f"{_COMPOSE} run --rm -T {job.name}")
        machine.run("ls /var/lib/docker/volumes/holdfast_evidence/_data/evidence-*.txt")
        reader.pay_out("o-1")
        machine.wait_for(reader.renew_certificate("api", "deploy/api/tls"))
        machine.reboot()
        wait_until_scraped(machine)
        reader.order("o-2")
        reader.fund("o-2")
        reader.pay_out("o-2")


def install(reader):
    machine = reader.machine
    images.build(machine)
    machine.run("docker build --tag prometheus -", b'FROM base\nENTRYPOINT ["/usr/bin/prometheus"]')
    reader.install_wheels()
    reader.type("holdfast deploy write deploy; mkdir deploy/{bank,api,sellers,console}")
    profile = read_example_profile().partition("[folders]")[0] + _INTERFACE
    machine.run("cat > deploy/bank/profile.toml", profile.encode())
    for name, host in (HOSTS | {"bank": "bank"}).items():
        machine.run(issuing(f"deploy/{name}/tls", host.partition(":")[0]))
    reader.init_for_containers("--for compose --out deploy/secrets", "deploy/bank")
    for command in commands_under("Deploy with Compose"):
        reader.type(f"export PROMETHEUS_IMAGE=prometheus; {command}")


def wait_until_scraped(machine):
    query = json.dumps('query=sum(up{job=~"holdfast-.*"})')
    machine.wait_for(
        f"curl -f http://127.0.0.1:9090/api/v1/query --data-urlencode {query} | grep '\"{len(PROCESSES)}\"'"
    )
    machine.wait_for(
        f"curl -fL https://{HOSTS['console']}/ https://{HOSTS['sellers']}/ https://{HOSTS['api']}/v1/keys"
    )
