"""
The deploy guide leads to a payout with Docker and the Compose file, also after a reboot: `make test-compose`.

Docker runs inside the test's machine, and no image is pulled: Holdfast's and Prometheus's are built on a
copy of the machine's own Debian. Needs `docker-compose` 2.24 or newer on the PATH.
"""

import json
import re
import shutil
import subprocess

import pytest

from holdfast.deploy.manifests import DEFAULT_IMAGE
from holdfast.deploy.processes import JOBS
from holdfast.launcher.catalogue import PROCESSES
from tests.integration.deploy.install_page import commands_under
from tests.manual.guide_reader import HOSTS, Reader, read_example_profile
from tests.manual.machine import ADDRESS, CHECKOUT, issuing, running_machine

pytestmark = pytest.mark.timeout(3600)

_COMPOSE = "docker compose --project-directory deploy"
_IMAGES = f"""
systemctl enable --now docker
printf '[global]\\nno-index = true\\nfind-links = /wheels\\n' > /etc/pip.conf
: > /etc/apt/sources.list
tar -c --exclude=usr/lib/{{erlang,postgresql,rabbitmq}} --exclude='usr/*bin/'{{docker,containerd}}'*' \\
    -C / bin etc lib lib64 sbin usr var/lib/{{apt,dpkg}} wheels --no-recursion tmp var/cache/apt |
    docker import - base
printf 'FROM base\\nENTRYPOINT ["/usr/bin/prometheus"]' | docker build --tag prometheus -
cd holdfast
export DOCKER_BUILDKIT=1
docker build -f holdfast/deploy/files/Dockerfile --build-arg BASE=base --tag {DEFAULT_IMAGE} .
"""
_INTERFACE = '[interface]\nlisten = "0.0.0.0"\ncertificate = "tls.crt"\ncertificate_key = "tls.key"\n'


def test_all_services_pay_out_before_and_after_a_reboot(tmp_path):
    compose = shutil.which("docker-compose")
    assert compose is not None, "docker-compose is not on the PATH"
    (tmp_path / "docker").mkdir()
    # What an engine needs inside a container. Its overlays cannot be stored on the machine's overlay.
    options = ["--capability=all", "--system-call-filter=add_key keyctl bpf"]
    options += [f"--bind={tmp_path}/docker:/var/lib/docker"]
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
    files = subprocess.check_output(["sh", "-c", "git ls-files -z | tar -c --null -T -"], cwd=CHECKOUT)
    machine.run("mkdir holdfast; tar -x -C holdfast", files)
    machine.run(_IMAGES)
    reader.install_wheels()
    machine.run("holdfast deploy write deploy; mkdir deploy/{bank,api,sellers,console}")
    profile = read_example_profile().partition("[folders]")[0] + _INTERFACE
    machine.run("cat > deploy/bank/profile.toml", profile.encode())
    for name, host in (HOSTS | {"bank": "bank"}).items():
        machine.run(issuing(f"deploy/{name}/tls", host.partition(":")[0]))
    init = re.sub(r"--(bank|api|console)-url \S+", "", commands_under("Install")[2])
    init = init.replace("/var/lib/holdfast-bank", "deploy/bank")
    reader.init(init.replace("--out /etc/holdfast", "--for compose --out deploy/secrets"))
    for command in commands_under("Compose"):
        reader.type(f"export PROMETHEUS_IMAGE=prometheus; {command}")


def wait_until_scraped(machine):
    query = json.dumps('query=sum(up{job=~"holdfast-.*"})')
    machine.wait_for(
        f"curl -f http://127.0.0.1:9090/api/v1/query --data-urlencode {query} | grep '\"{len(PROCESSES)}\"'"
    )
    machine.wait_for(
        f"curl -fL https://{HOSTS['console']}/ https://{HOSTS['sellers']}/ https://{HOSTS['api']}/v1/keys"
    )
