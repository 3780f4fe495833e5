"""
The deploy guide's rehearsal leads to a settled payout, with a rotation of passwords on the way.

Part of `make test-staging`. Needs psql, openssl and rabbitmqctl. A day lasts two seconds instead of a minute.
The file's name keeps it out of other runs.
"""

import json
import re
import shlex
import ssl
from contextlib import ExitStack

import httpx
import psycopg
import pytest
from pika.exceptions import ProbableAuthenticationError

from holdfast.deploy.urls import login_of
from holdfast.launcher.env_files import read_file
from holdfast.sandbox.ports import choose_ports, remembered_ports
from holdfast.sandbox.programs import find_broker
from infra.rabbitmq.amqp import connect
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.integration.holdfast.deploy.machine import PASSWORDS, Machine, running_endpoint
from tests.integration.holdfast.deploy.plain_servers import HOST, PlainServers
from tests.manual.guide_reader import page_request
from tests.workflow_support import iso_files
from tests.workflow_support.child_processes import CHECKOUT, wait_until
from tests.workflow_support.http_api import ACCOUNT

pytestmark = pytest.mark.timeout(1800)


@pytest.fixture
def machine(tmp_path):
    for name in ("servers", "machine"):
        (tmp_path / name).mkdir()
    servers = PlainServers(tmp_path / "servers")
    with servers.running(), running_endpoint() as endpoint:
        servers.reset()
        servers.sql("CREATE DATABASE holdfast OWNER admin")
        (tmp_path / "machine" / "holdfast").symlink_to(CHECKOUT)
        yield Machine(servers, tmp_path / "machine", f"http://127.0.0.1:{endpoint.server_port}")


def test_rehearsal_pays_a_seller_after_a_password_rotation(machine):
    _pip, short_day, profile = commands_under("Rehearse without a bank")
    machine.run(f"{short_day.replace('=60', '=2')} && {profile}")
    *_, init, run = commands_under("Install")
    # Without TLS, as on the page.
    init = init.replace("127.0.0.1:8700", f"127.0.0.1:{machine.servers.ports['bank']}")
    printed = machine.run(f"{init} --installation staging --development", types=PASSWORDS.values())
    port = choose_ports(machine.folder / "mock-bank.json", ["http"])["http"]
    start, empty, pay, advance = (
        command.replace("8090", str(port)) for command in commands_under("Play the bank")
    )
    with ExitStack() as leaving:
        with machine.running(run):
            reference = open_for_business(machine, re.search(r"--ed25519 (\S+)", printed)[1])
            bank = leaving.enter_context(machine.start(f"exec {start.removesuffix('&')}"))
            leaving.callback(bank.terminate)
            for command in (empty, pay.replace("REFERENCE", reference), advance):
                machine.run(f"{command} --fail")
            wait_for(machine, "hold.released")
            rotate(machine)
            machine.run(init.partition(" --ca-file")[0] + " --development")
        with machine.running(run):
            ask_on_the_page(machine, "seller.enrolled", "destination_id", {}, destination=ACCOUNT)
            destination = wait_for(machine, "seller.accepted")["data"]["destination_id"]
            wanted = {"amount": 1250, "currency": "EUR", "destination_id": destination}
            ask_on_the_page(machine, "withdrawal.requested", "withdrawal_id", wanted)
            payments = f"curl -f http://127.0.0.1:{port}/_mock/payments"
            wait_until(lambda: json.loads(machine.run(payments)), what="the payment file", poll_seconds=1)
            machine.run(advance)
            assert wait_for(machine, "payout.settled")["data"]["amount"] == 1250
            log_in, load, doctor, verify = commands_under("Check the installation")
            machine.run(f"{log_in}; {load}; {doctor} && {verify} && holdfast reconcile && holdfast audit")


def open_for_business(machine, bank_key):
    """Follow the page up to the buyer's payment, each command in a new shell; return the reference."""
    keygen, create, approve, order = commands_under("The first order")
    for command in (keygen, f"{create} --unpaid-days 0", approve, order):
        machine.run(command)
    log_in, *register = commands_under("Add the bank")
    log_in_again, enable, instructions, _link = commands_under("The first payout")
    for shown in (*(f"{log_in}; {command}" for command in register), f"{log_in_again}; {enable}"):
        command = shown.replace(iso_files.OURS, "NL41MOCK0000000001").replace("BYLADEM1001", "MOCKNL2A")
        proposal = json.loads(machine.run(f"BANK_PUBLIC_KEY={bank_key}; {command} --json"))["proposal"]
        machine.run(approve.replace("approve 1", f"approve {proposal}"))
    return json.loads(machine.run(instructions))["reference"]


def rotate(machine):
    """Change both of escrow's passwords; the old ones then fail."""
    generate, in_database, in_broker = commands_under("Rotate a process's passwords")
    for_database, for_broker = machine.run(generate).split()
    machine.run(in_database, types=[for_database])
    node = machine.servers.rabbitmq
    variables = node._environment(remembered_ports(node.folder / "ports.json"))
    on_the_node = shlex.join(["env", *(f"{name}={value}" for name, value in variables.items())])
    machine.run(f"{on_the_node} {find_broker().folder}/{in_broker}", types=[for_broker])
    file = machine.folder / "etc" / "escrow.env"
    database_url, broker_url = (
        read_file(file)[f"HOLDFAST_{server}_URL"] for server in ("DATABASE", "BROKER")
    )
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        psycopg.connect(database_url)
    with pytest.raises(ProbableAuthenticationError), connect(broker_url, name="test"):
        pass
    text = file.read_text().replace(login_of(database_url).password, for_database)
    file.write_text(text.replace(login_of(broker_url).password, for_broker))


def ask_the_api(machine, path):
    key = '-H "Authorization: Bearer $(cat acme.api-key)"'
    return json.loads(machine.run(f"curl -f https://escrow.example.com:8470/v1/{path} {key}"))


def wait_for(machine, type_):
    def find():
        return next(
            (event for event in ask_the_api(machine, "events")["events"] if event["type"] == type_), None
        )

    return wait_until(find, what=type_, log=(machine.folder / "run.log").read_text, poll_seconds=1)


def ask_on_the_page(machine, type_, id_field, data, **secret):
    token = json.loads(machine.run(commands_under("The first payout")[3]))["url"].partition("#")[2]
    httpx.post(
        f"https://{HOST}:{machine.sellers_port}/api/requests",
        json=page_request(ask_the_api(machine, "keys")["keys"], type_, id_field, data, secret),
        headers={"Authorization": f"Bearer {token}", "Host": HOST},
        verify=ssl.create_default_context(cafile=machine.servers.ca.file),
        trust_env=False,
        timeout=60,
    ).raise_for_status()
