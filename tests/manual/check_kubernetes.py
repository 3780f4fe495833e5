"""
The deploy guide leads to a payout on Kubernetes, also after every pod was replaced: `make test-kubernetes`.

Needs the programs of conda-forge's packages `kubernetes` and `etcd` on the PATH.
"""

import json
import re
import sys
from contextlib import contextmanager

import pytest

from holdfast.deploy.manifests import DEFAULT_IMAGE
from holdfast.deploy.processes import JOBS
from holdfast.launcher.catalogue import PROCESSES
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.manual import images
from tests.manual import kubernetes_node as node
from tests.manual.guide_reader import HOSTS, Reader, read_example_profile
from tests.manual.machine import ADDRESS, TIMEOUT_SECONDS, issuing, running_machine
from tests.workflow_support import provider_reports

pytestmark = pytest.mark.timeout(3600)

_BANK = f"{node.DISKS}/folders-holdfast-bank-0"
_INTERFACE = """
[interface]
listen = "0.0.0.0"
certificate = "files/tls.crt"
certificate_key = "files/tls.key"
"""
_EDITS = f"""
cd deploy/kubernetes
sed -i /autoscaling.yaml/d workers/kustomization.yaml
sed -i s/console.example.com/{HOSTS["console"]}/ console/console.yaml
# All pods must fit on one small node.
sed -i 's/cpu: 250m/cpu: 10m/' */*.yaml
"""
_PROVIDER = f"""
import http.server, os, ssl
tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
tls.load_cert_chain("servers.crt", "servers.key")
os.chdir("/mnt")
server = http.server.HTTPServer(("{ADDRESS}", 8099), http.server.SimpleHTTPRequestHandler)
server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
_WORKLOADS = "kubectl get deployments,statefulsets -o name"


def test_all_pods_pay_out_before_and_after_they_are_replaced(tmp_path):
    options = images.machine_options(tmp_path) + node.machine_options(tmp_path)
    with running_machine(tmp_path, *options) as machine:
        servers = dict.fromkeys(("db.example.com", "mq.example.com"), ADDRESS)
        reader = Reader(machine, tmp_path, _BANK, servers)
        images.build(machine)
        node.load_image(machine, DEFAULT_IMAGE)
        reader.install_wheels()
        prepare(reader)
        node.start(machine)
        deploy(reader)
        reader.open_for_business()
        reader.fund("o-1")
        reader.wait_for_the_day_close()
        run_the_jobs(machine)
        reader.pay_out("o-1")
        outages = machine.sql("TABLE outages")
        with orders_arriving(machine):
            replace_the_pods(machine)
        machine.run("kubectl apply -k deploy/kubernetes/after-update")
        wait_for_job(machine, "holdfast-contract")
        reader.order("o-2")
        reader.fund("o-2")
        reader.pay_out("o-2")
        assert_no_container_restarted(machine)
        assert machine.sql("TABLE outages") == outages


def prepare(reader):
    machine = reader.machine
    profile = re.sub(r"signing_key = .*", "", read_example_profile().partition("[folders]")[0])
    machine.run("cat > profile.toml", (profile + _INTERFACE).encode())
    for name, host in (HOSTS | {"connector": "holdfast-bank"}).items():
        machine.run(issuing(name, host.partition(":")[0]))
    reader.init_for_containers("--for kubernetes --out secrets", ".")
    reader.type("holdfast deploy write deploy")
    machine.run(_EDITS)


def deploy(reader):
    machine = reader.machine
    for command in commands_under("Deploy with Kubernetes"):
        reader.type(command)
    # As KEDA would.
    for workload in machine.run(_WORKLOADS).split():
        if PROCESSES[workload.partition("/holdfast-")[2]].max_replicas > 1:
            machine.run(f"kubectl scale --replicas=2 {workload}")
    machine.wait_for("kubectl get pvc chain-holdfast-relay-1 kept-holdfast-bank-0 folders-holdfast-bank-0")
    node.provide_disks(machine)
    services = node.publish_services(machine)
    # As a load balancer would.
    for name, host in HOSTS.items():
        machine.run(f"echo connect-to = {host}:{services[f'holdfast-{name}']}:443 >> .curlrc")
    for workload in machine.run(_WORKLOADS).split():
        wait_for_rollout(machine, workload)
    for name in ("console", "sellers"):
        machine.wait_for(f"curl -fL https://{HOSTS[name]}/")


def wait_for_rollout(machine, workload):
    machine.run(f"kubectl rollout status --timeout={TIMEOUT_SECONDS}s {workload}")


def wait_for_job(machine, name):
    conditions = f"kubectl get job {name} -o 'jsonpath={{.status.conditions[*].type}}'"
    machine.wait_for(f"{conditions} | grep -E 'Complete|Failed'")
    assert "Complete" in machine.run(conditions), machine.run(f"kubectl logs job/{name}")


def run_the_jobs(machine):
    report = "/mnt/reports/download/MerchantAccount/Acme/settlement_detail_report_batch_17.csv"
    machine.run(f"install -D /dev/stdin {report}", provider_reports.ADYEN.encode())
    machine.run("cat > provider.py; systemd-run --same-dir python3 provider.py", _PROVIDER.encode())
    machine.wait_for(f"curl -f https://{ADDRESS}:8099/")
    options = f'adyen, --merchant-account, Acme, --first-batch, "17", --url, "https://{ADDRESS}:8099"'
    machine.run(f"""
        sed -i -e 's|stripe, --since, "[^"]*"|{options}|' -e s/acme-stripe/acme-adyen/g \\
            deploy/kubernetes/fetch/fetch.yaml
        grep -F {ADDRESS}:8099 deploy/kubernetes/fetch/fetch.yaml
        kubectl create secret generic holdfast-fetch --from-literal=acme-adyen=a-key
        kubectl apply -k deploy/kubernetes/fetch
        kubectl set env cronjob/holdfast-fetch SSL_CERT_FILE=/etc/holdfast/tls/ca.pem
    """)
    for name in (*(job.name for job in JOBS), "fetch"):
        machine.run(f"kubectl create job --from=cronjob/holdfast-{name} {name}")
        wait_for_job(machine, name)
    machine.run(f"ls {node.DISKS}/holdfast-evidence/evidence-*.txt")
    machine.wait_for(f"ls {_BANK}/done/acme-adyen_17.csv")


@contextmanager
def orders_arriving(machine):
    """Send up to two orders a second, and never repeat one. Each must be accepted, and held once."""
    order = commands_under("The first order")[-1].replace("o-1", "load-'$number'")
    script = f"""
        for number in $(seq 3600); do
            if [ -e enough ]; then break; fi
            {order} --cacert ca.pem -sS --max-time 45 -o /dev/null -w '%{{http_code}}\\n' >> statuses
            sleep 0.5
        done
    """
    machine.run("cat > load; systemd-run --unit=load --same-dir --uid=root bash load", script.encode())
    machine.wait_for("test -s statuses")
    yield
    machine.run("systemctl is-active load; touch enough")
    machine.wait_for("! systemctl is-active load")
    statuses = machine.run("cat statuses").split()
    assert [status for status in statuses if not status.startswith("2")] == [], machine.run(
        "journalctl -u load"
    )
    held = "SELECT count(DISTINCT order_id), sum(amount_minor) FROM holds WHERE order_id LIKE 'load-%'"
    machine.wait_for(
        f'runuser -u postgres -- psql -At holdfast -c "{held}"'
        f" | grep -x '{len(statuses)}|{1250 * len(statuses)}'"
    )
    sys.stdout.write(f"{len(statuses)} orders were held\n")


def replace_the_pods(machine):
    for replicas in (4, 2):
        machine.run(f"kubectl scale --replicas={replicas} deployment/holdfast-escrow")
        wait_for_rollout(machine, "deployment/holdfast-escrow")
    assert_no_container_restarted(machine)
    for workload in machine.run(_WORKLOADS).split():
        machine.run(f"kubectl rollout restart {workload}")
        wait_for_rollout(machine, workload)
    machine.wait_for("test -z \"$(kubectl get pods -o 'jsonpath={..deletionTimestamp}')\"")


def assert_no_container_restarted(machine):
    for pod in json.loads(machine.run("kubectl get pods -o json"))["items"]:
        restarts = sum(container["restartCount"] for container in pod["status"].get("containerStatuses", ()))
        assert restarts == 0, machine.run(f"kubectl logs --previous {pod['metadata']['name']}")
