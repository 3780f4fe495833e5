"""`holdfast init` on plain servers with TLS; the install page leads to a paid withdrawal."""

# ruff: noqa: PLR0917 - fixtures and parameters

import json
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

import psycopg
import pytest
import yaml
from pika.exceptions import ChannelClosedByBroker
from standardwebhooks import Webhook

from banks.iso20022.formats.pain001 import read_payment_file
from holdfast.cli import app as cli
from holdfast.deploy.installation import Installation, InstallRequest, Platform, locked
from holdfast.deploy.manifests import render_files
from holdfast.deploy.processes import JOBS
from holdfast.deploy.urls import login_of, with_ca_file
from holdfast.deploy.verifiers import make_verifier
from holdfast.doctor.broker import check_topology
from holdfast.launcher.catalogue import PROCESSES, find_process
from holdfast.launcher.env_files import read_file
from holdfast.sandbox.rabbitmq import USER
from infra.crypto.page_keys import public_page_key
from infra.postgres.client_deadlines import BoundedConnection
from infra.postgres.migrate import migrate
from infra.postgres.revisions import deferred_contractions, head_revision
from infra.rabbitmq.amqp import connect
from infra.rabbitmq.management import ManagementApi, ManagementUnavailable
from infra.rabbitmq.topology import MAX_MESSAGE_BYTES
from tests.integration.holdfast.deploy.install_page import PROFILE, commands_under
from tests.integration.holdfast.deploy.machine import PASSWORDS, Machine, running_endpoint
from tests.integration.holdfast.deploy.plain_servers import HOST, PlainServers
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa
from tests.workflow_support import iso_files, outsider
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import database_engine
from tests.workflow_support.plain_shops import PLAIN
from tests.workflow_support.system import Process


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    made = PlainServers(tmp_path_factory.mktemp("servers"))
    with made.running():
        yield made


@pytest.fixture
def endpoint():
    with running_endpoint() as server:
        yield server


def test_install_page_leads_to_an_order_and_a_paid_withdrawal(
    servers, endpoint, tmp_path, monkeypatch, capsys
):
    servers.reset()
    servers.sql("CREATE DATABASE holdfast OWNER admin")
    machine = Machine(servers, tmp_path, f"http://127.0.0.1:{endpoint.server_port}")
    commands = commands_under("Install") + commands_under("The first order")
    assert len(commands) <= 8
    # The first two install the packages, which the tests' own environment has.
    venv, pip, init, run, *to_the_order = commands
    assert (venv.split()[:3], pip.split()[1]) == (["python3.15", "-m", "venv"], "install")
    printed = machine.run(init, types=PASSWORDS.values())
    operator_url = re.search(r"HOLDFAST_DATABASE_URL='(.+)'", printed)[1]
    assert read_file(tmp_path / "etc" / "settings.env") == {
        "HOLDFAST_ENVIRONMENT": "production",
        "HOLDFAST_SELLERS_URL": f"https://{HOST}",
    }

    def run_as(operator, command):
        """Run an operator's command in this process, which saves the seconds of its start."""
        login = f"{operator}:{quote(PASSWORDS[operator])}"
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", operator_url.replace("NAME:PASSWORD", login))
        exit_code = cli.main([*shlex.split(command)[1:], "--json"])
        output = capsys.readouterr()
        assert exit_code == 0, output
        return json.loads(output.out)

    with machine.running(run):
        *_, answer = map(machine.run, to_the_order)
        assert json.loads(answer)["type"] == "order.held"
        wait_until(lambda: endpoint.received, what="the shop's first webhook")
        secret = json.loads((tmp_path / "acme.holdfast.json").read_text())["webhook_secret"]
        assert Webhook(secret).verify(*endpoint.received[0])["type"] == "order.held"
        run_the_jobs(machine, monkeypatch, capsys)
        for command in bank_commands(printed):
            run_as("ben", f"holdfast proposal approve {run_as('ada', command)['proposal']}")
        report = run_as("ada", "holdfast doctor")
        assert not_checked(report) == {"bank", "broker", "encryption"}
        assert "holdfast_audit_login" not in json.dumps(report)
        assert "relays check the API" in json.dumps(report)
        check_as_an_operator(machine)
        key = outsider.Ed25519Key()
        out = tmp_path / "bolt.json"
        onboard = f"holdfast shop create bolt --period-starts payment --protection-days 5 --out {out}"
        proposed = run_as("ada", f"{onboard} --ed25519 {key.public} --broker-url {servers.broker_url}")
        run_as("ben", f"holdfast proposal approve {proposed['proposal']}")
        machine.run("set -a; . /etc/holdfast/set-up.env; holdfast audit")
        servers.rabbitmq.load(json.loads((tmp_path / "bolt.broker-user.json").read_text()))
        given = json.loads(out.read_text())
        login = login_of(given["broker_url"])
        url = servers.rabbitmq.url_of(login.name, login.password)
        reference = json.loads(machine.run(commands_under("The first payout")[2]))["reference"]
        with closing(outsider.Shop(url, "bolt", key, given["keys"])) as shop:
            sell_and_withdraw(servers, shop, tmp_path / "bank", late_reference=reference)
        assert_late_transfer_is_held(servers, endpoint)
    assert_init_asks_only_for_a_new_account(machine, init)
    assert_no_password_is_logged_or_printed(servers, tmp_path / "etc", printed)


def assert_no_password_is_logged_or_printed(servers, folder, printed):
    server_log = servers.postgres.log.read_text()
    assert "CREATE ROLE" in server_log
    stored = [read_file(path).get("HOLDFAST_DATABASE_URL", "") for path in folder.glob("*.env")]
    passwords = {*PASSWORDS.values(), *(login_of(url).password for url in stored)} - {""}
    assert [password for password in passwords if password in server_log + printed] == []


def bank_commands(printed):
    """Return the page's commands, of which `init` has printed the first two."""
    key = re.search(r"--ed25519 (\S+)", printed)[1]
    _log_in, *commands = (
        command.replace('"$BANK_PUBLIC_KEY"', key) for command in commands_under("Add the bank")
    )
    assert re.findall(r"holdfast bank .+", printed) == commands[:2]
    return commands


def assert_init_asks_only_for_a_new_account(machine, init):
    with (machine.folder / "bank" / "profile.toml").open("a") as profile:
        profile.write(f'[[accounts]]\nid = "{iso_files.OURS}"\ncurrency = "USD"\nholder = "The House"\n')
    assert re.findall(r"holdfast bank .+", machine.run(init)) == [
        f"holdfast bank account add hausbank {iso_files.OURS}/USD --currency USD --purpose clients"
    ]


def run_the_jobs(machine, monkeypatch, capsys):
    """Each scheduled job works with its own file, and the audit's login is no operator."""

    def run(login, *arguments):
        with monkeypatch.context() as patch:
            for name, value in read_file(machine.folder / "etc" / f"{login}.env").items():
                patch.setenv(name, value)
            return cli.main(list(arguments)), "".join(capsys.readouterr())

    for job in JOBS:
        folder = [str(machine.folder / job.name)] if job.has_folder else []
        exit_code, printed = run(job.login.name, *job.arguments, *folder)
        assert exit_code == 0 or "no statement has been closed" in printed, printed
    exit_code, printed = run("audit", "shop", "create", *PLAIN, "mine", "--reference-prefix", "MINE")
    assert exit_code == 1, printed
    assert "operator" in printed, printed


def not_checked(report):
    return {check["name"] for check in report["checks"] if check["detail"].startswith("not checked")}


def check_as_an_operator(machine):
    """The page's checks pass with an operator's login, and their broker user can neither read nor publish."""
    log_in, load, doctor, verify = commands_under("Check the installation")
    shell = f"{log_in}; {load}"
    report = json.loads(machine.run(f"{shell}; {doctor} --json"))
    assert not_checked(report) == {"bank", "encryption"}
    assert {"workers", "topology", "broker alarms", "shops"} <= {check["name"] for check in report["checks"]}
    servers = machine.servers
    servers.api("PUT", f"permissions/holdfast/{USER}", dict.fromkeys(("configure", "write", "read"), ".*"))
    servers.api("PUT", "exchanges/holdfast/stray", {"type": "fanout"})
    verdict = json.loads(machine.run(f"{shell}; {verify} --json", exit_code=1))
    assert [finding["name"] for finding in verdict["findings"]] == ["stray"]
    assert "needs the tag `administrator`" in verdict["not_checked"][-1]
    url = read_file(machine.folder / "etc" / "operators.env")["HOLDFAST_BROKER_URL"]
    with connect(url, name="test") as connection:
        for attempt in (
            lambda channel: channel.basic_get("events.acme"),
            lambda channel: channel.queue_purge("payment.intake"),
            lambda channel: channel.queue_bind("events.acme", "holdfast.events", "#"),
            lambda channel: channel.basic_publish("", "payment.intake", b"{}"),
            lambda channel: channel.basic_publish("holdfast.inbound", "order.paid", b"{}"),
        ):
            channel = connection.channel()
            with pytest.raises(ChannelClosedByBroker, match="ACCESS_REFUSED"):
                attempt(channel)


def assert_late_transfer_is_held(servers, endpoint):
    """The page's order was paid on its sixth day, and still gets its full five days of protection."""

    def received():
        return {json.loads(body)["type"] for body, _ in endpoint.received}

    wait_until(lambda: received() & {"hold.scheduled", "hold.released"}, what="the late transfer's effect")
    held = """
        SELECT h.state, h.release_at >= p.funded_at + interval '5 days'
        FROM holds AS h JOIN payments AS p USING (payment_id) WHERE h.shop_id = 'acme'
    """
    assert servers.sql(held, "holdfast") == [("held", True)]


def sell_and_withdraw(servers, shop, bank, *, late_reference):
    today = datetime.now(UTC).date()
    shop.enrols("s-1")
    shop.wait_for_event("seller.accepted")
    shop.send_event("order.paid", outsider.order_data(currency="EUR", bank_reference="BOLT1"))
    shop.wait_for_event("order.held")
    # Production has no short days, so move the hold's start into the past.
    servers.sql(
        """
        SET session_replication_role = replica;
        UPDATE postings SET booked_at = booked_at - interval '6 days';
        UPDATE holds SET held_at = held_at - interval '6 days', release_at = release_at - interval '6 days'
        """,
        "holdfast",
    )
    day = today - timedelta(days=1)
    credit = iso_files.Entry("100.00", text=["BOLT1"], day=day)
    late = iso_files.Entry("12.50", text=[late_reference], day=day, servicer_reference="LATE")
    deliver(bank / "in" / "1.xml", iso_files.statement([credit, late], "0.00", "112.50", day=day))
    shop.wait_for_event("hold.released")
    wanted = {"withdrawal_id": "w-1", "seller_id": "s-1", "amount": 10_000, "currency": "EUR"}
    event_id, data = shop.seals(wanted | {"destination_id": "d-1"}, password=outsider.PASSWORD)
    shop.send_event("withdrawal.requested", data, event_id=event_id)
    shop.wait_for_event("withdrawal.accepted")
    wait_until(lambda: any((bank / "out").glob("*.xml")), what="the payment file")
    [[payment]] = [read_payment_file(path).payments for path in (bank / "out").glob("*.xml")]
    assert (payment.amount_minor, payment.payee_account) == (10_000, "DE89370400440532013000")
    debit = iso_files.Entry("100.00", "DBIT", payment.end_to_end_id, code="PMNT/ICDT/ESCT", day=today)
    deliver(
        bank / "in" / "2.xml",
        iso_files.statement([debit], "112.50", "12.50", day=today, sequence=2, message_id="M-2"),
    )
    shop.wait_for_event("payout.settled", withdrawal_id="w-1")


def deliver(path, content):
    (path.parent.parent / path.name).write_bytes(content)
    (path.parent.parent / path.name).rename(path)


def test_the_management_api_is_verified_against_a_private_authority(servers, monkeypatch):
    def alarms(url):
        with ManagementApi(url, servers.broker_url) as api:
            return api.alarms()

    with pytest.raises(ManagementUnavailable, match="CERTIFICATE_VERIFY_FAILED"):
        alarms(servers.management_url)
    assert alarms(f"{servers.management_url}?cacertfile={servers.ca.file}") == []
    monkeypatch.setenv("SSL_CERT_FILE", str(servers.ca.file))
    assert alarms(servers.management_url) == []


@pytest.fixture
def init(servers, monkeypatch, capsys):
    """Return a function that runs `holdfast init` in this process, and returns its exit code and output."""
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", servers.database_url())
    monkeypatch.setenv("HOLDFAST_BROKER_MANAGEMENT_URL", servers.management_url)

    def run(folder, *options):
        exit_code = cli.main(["init", "--out", str(folder), *map(str, options)])
        printed = capsys.readouterr()
        assert servers.password not in printed.out + printed.err
        return exit_code, printed.out + printed.err

    return run


def state_of(servers, folder):
    files = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    return files, servers.roles(), servers.broker_users()


class TestEmptyServers:
    @pytest.fixture
    def first(self, servers):
        servers.reset()
        servers.sql("CREATE DATABASE holdfast OWNER admin")
        return ("--ca-file", servers.ca.file, "--broker-url", servers.broker_url)

    def test_a_dry_run_lists_the_steps_and_changes_nothing(self, servers, init, first, tmp_path):
        before = state_of(servers, tmp_path)
        exit_code, printed = init(
            tmp_path / "etc", *first, "--operator", "ada", "--operator", "ben", "--dry-run"
        )
        assert exit_code == 0, printed
        for step in ("payout.env", "holdfast_escrow_login", "virtual host holdfast", "holdfast-query (new)"):
            assert step in printed
        assert state_of(servers, tmp_path) == before
        assert servers.api("GET", "vhosts") == []
        assert not (tmp_path / "etc").exists()

    @pytest.mark.parametrize(
        ("prepare", "operators", "expected"),
        [
            ("", ["ada"], "give --operator twice"),
            ("", ["ada", "ADA"], "with different names"),
            ("", ["ada", "ben", "cy"], "only the first two"),
            ("", ["ada", "admin"], "--operator admin: an operator needs a personal login"),
            ("", ["ada", "holdfast_owner"], "--operator holdfast_owner: an operator needs a personal login"),
            (
                "CREATE ROLE holdfast_payout; CREATE ROLE ben LOGIN IN ROLE holdfast_payout",
                ["ada", "ben"],
                "--operator ben: an operator needs a personal login",
            ),
            ("", ["ada", "b" * 64], "would truncate"),
            ("ALTER ROLE admin NOCREATEROLE", ["ada", "ben"], "use an administrator with CREATEROLE"),
            ("DROP DATABASE holdfast", ["ada", "ben"], "CREATE DATABASE holdfast OWNER admin"),
            ("ALTER DATABASE holdfast OWNER TO current_user", ["ada", "ben"], "make admin the owner"),
            ("CREATE ROLE holdfast_relay_login", ["ada", "ben"], "the login holdfast_relay_login exists"),
        ],
    )
    def test_invalid_setup_is_refused_before_any_change(
        self, servers, init, first, tmp_path, prepare, operators, expected
    ):
        servers.sql(prepare)
        before = state_of(servers, tmp_path)
        exit_code, printed = init(tmp_path, *first, *(f"--operator={name}" for name in operators))
        assert exit_code != 0, printed
        assert expected in printed, printed
        assert state_of(servers, tmp_path) == before

    def test_no_stream_is_declared_if_streams_are_off(self, servers, init, first, tmp_path, monkeypatch):
        servers.sql(f"CREATE ROLE ada LOGIN PASSWORD '{servers.password}'")
        (verifier := tmp_path / "ben.verifier").write_text(make_verifier(servers.password))
        monkeypatch.setenv("HOLDFAST_BROKER_STREAMS", "false")
        operators = ("--operator", "ada", "--operator", f"ben={verifier}")
        exit_code, printed = init(tmp_path, *first, *operators, "--for", "kubernetes")
        assert exit_code == 0, printed
        assert "warning" not in printed, printed
        psycopg.connect(servers.database_url("ben")).close()
        written = yaml.safe_load_all((tmp_path / "secrets.yaml").read_text())
        [shared] = [secret for secret in written if secret["metadata"]["name"] == "holdfast-schema"]
        assert shared["data"] == {"HOLDFAST_BROKER_STREAMS": "false"}
        assert shared["metadata"]["namespace"] == "holdfast"
        assert read_file(tmp_path / "settings.env")["HOLDFAST_BROKER_STREAMS"] == "false"
        assert {queue["type"] for queue in servers.api("GET", "queues/holdfast")} == {"quorum"}
        monkeypatch.setenv("HOLDFAST_BROKER_STREAMS", "true")
        assert "has HOLDFAST_BROKER_STREAMS=false, not true" in init(tmp_path)[1]

    def test_init_generates_a_new_seller_page_key_once_both_halves_are_removed(
        self, servers, init, first, tmp_path, monkeypatch, capsys
    ):
        def enable_the_page(*earlier):
            """Start `approvals`, which reads its file only then, and return the key that it registers."""
            variables = read_file(tmp_path / "settings.env") | read_file(tmp_path / "approvals.env")
            variables |= {"HOLDFAST_METRICS_PORT": "0"}
            approvals = Process("approvals", find_process("approvals").command, variables, tmp_path)
            approvals.start()
            with ExitStack() as leaving, monkeypatch.context() as patch:
                leaving.callback(approvals.stop)
                # Its first request makes it import every command.
                patch.setattr("holdfast.approvals.api.WAIT_SECONDS", 50.0)
                approvals.wait_until_ready()

                def run_as(operator, command):
                    url = with_ca_file(servers.database_url(operator), str(servers.ca.file))
                    patch.setenv("HOLDFAST_DATABASE_URL", url)
                    assert cli.main([*command.split(), "--json"]) == 0
                    return json.loads(capsys.readouterr().out)

                for command in (*earlier, "shop page enable acme --name Acme"):
                    approved = run_as("ben", f"proposal approve {run_as('ada', command)['proposal']}")
            return json.dumps(approved)

        (verifier := tmp_path / "verifier").write_text(make_verifier(servers.password))
        assert init(tmp_path, *first, f"--operator=ada={verifier}", f"--operator=ben={verifier}")[0] == 0
        enable_the_page("shop create acme --terms-only --period-starts funding --reference-prefix ACME")
        for name, exit_code in (("sellers", 1), ("approvals", 0)):
            path = tmp_path / f"{name}.env"
            path.write_text(re.sub(r"HOLDFAST_SELLERS_\w+_KEY=.*", "", path.read_text()))
            assert init(tmp_path)[0] == exit_code
        new_key = read_file(tmp_path / "sellers.env")["HOLDFAST_SELLERS_SIGNING_KEY"]
        assert public_page_key(new_key) in enable_the_page()

    def test_init_requires_the_admin_option_on_roles_created_by_another_administrator(
        self, servers, init, first, tmp_path
    ):
        """The option is required from PostgreSQL 16 on. In earlier versions, CREATEROLE is enough."""
        servers.sql("CREATE ROLE holdfast_escrow")
        options = (*first, "--operator", "ada", "--operator", "ben", "--dry-run")
        exit_code, printed = init(tmp_path, *options)
        [(needs_option,)] = servers.sql("SELECT current_setting('server_version_num')::int >= 160000")
        assert exit_code == int(needs_option), printed
        assert ("lacks the ADMIN option" in printed) == needs_option, printed
        for remedy in re.findall(r"GRANT .+", printed):
            servers.sql(remedy)
        assert init(tmp_path, *options)[0] == 0

    def test_untrusted_ca_wrong_port_and_concurrent_run_are_refused(self, servers, init, first, tmp_path):
        exit_code, printed = init(tmp_path)
        assert exit_code == 1, printed
        assert "name the certificate authority with --ca-file" in printed, printed
        closed = f"amqps://{HOST}:{servers.ports['bank']}/holdfast"
        assert "check --broker-url" in init(tmp_path, *first, "--broker-url", closed)[1]
        assert list(tmp_path.iterdir()) == []
        with locked(tmp_path):
            assert "another `holdfast init` is writing" in init(tmp_path, *first)[1]


class TestManagedServers:
    """
    Stand-ins for what hosted servers do: the system trusts their authority, messages may be large, and the
    database speaks German and is behind a pooler that takes user names as `LOGIN.project`.
    """

    @pytest.fixture
    def hosted(self, servers, init, monkeypatch):  # noqa: ARG002 - it sets variables that this replaces
        servers.reset()
        servers.sql("ALTER ROLE admin CREATEDB")
        monkeypatch.setenv("SSL_CERT_FILE", str(servers.ca.file))
        url = with_ca_file(servers.database_url("admin.project"), str(servers.ca.file))
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", url)
        monkeypatch.setattr("getpass.getpass", lambda _prompt: "a typed pass phrase")
        open_directly = BoundedConnection.open

        def open_through_the_pooler(conninfo, options, **named):
            login, _, project = options["user"].rpartition(".")
            if project != "project":
                raise psycopg.OperationalError("FATAL: Tenant or user not found")
            try:
                return open_directly(conninfo, options | {"user": login}, **named)
            except psycopg.OperationalError:
                raise psycopg.OperationalError("FATAL: Verbindung abgelehnt") from None

        monkeypatch.setattr(BoundedConnection, "open", open_through_the_pooler)
        limit = (
            "application:set_env(rabbit, max_message_size, {0}), persistent_term:put(max_message_size, {0})."
        )
        servers.rabbitmq._evaluate(limit.format(16 << 20))
        yield
        servers.rabbitmq._evaluate(limit.format(MAX_MESSAGE_BYTES))

    @pytest.mark.usefixtures("hosted")
    def test_init_succeeds_on_hosted_servers_behind_a_pooler(self, servers, init, tmp_path, monkeypatch):
        folder = tmp_path / "etc"
        options = ("--ca-file", ThrowawayCa(tmp_path, "private").file, "--broker-url", servers.broker_url)
        options += ("--bank-url", "https://localhost:1", "--operator", "ada", "--operator", "ben")
        assert "limit --ca-file to the other servers" in init(folder, *options)[1]
        exit_code, printed = init(folder, *options, "--ca-for", "bank", "--plain-passwords")
        assert exit_code == 0, printed
        assert "warning: the broker accepts messages above" in printed
        assert "postgresql://NAME.project:PASSWORD@" in printed
        payout = read_file(folder / "payout.env")
        assert [name for name in payout if str(folder) in payout[name]] == ["HOLDFAST_BANK_URL"]
        login = login_of(payout["HOLDFAST_DATABASE_URL"])
        assert login.name == "holdfast_payout_login.project"
        assert f"PASSWORD '{login.password}'" in servers.postgres.log.read_text()
        psycopg.connect(servers.database_url("ben", quote("a typed pass phrase"))).close()
        steps = json.loads(init(folder, "--dry-run", "--json")[1])["steps"]
        assert [step.split()[0] for step in steps] == ["migrate", "declare", "check"]
        assert "leave out --ca-for" in init(folder, "--ca-for", "broker")[1]

        wrong = with_ca_file(servers.database_url("admin.project", "wrong"), str(servers.ca.file))
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", wrong)
        assert "Verbindung abgelehnt" in init(folder)[1]

        monkeypatch.setenv("HOLDFAST_BROKER_URL", read_file(folder / "set-up.env")["HOLDFAST_BROKER_URL"])
        assert [(finding.name, finding.level) for finding in check_topology()] == [
            ("topology", "ok"),
            ("message size", "warning"),
        ]


class TestInterruptedInstallation:
    """For Kubernetes, by an administrator who may create the database; `init` dies after every step."""

    @pytest.fixture(scope="class")
    @classmethod
    def folder(cls, servers, tmp_path_factory):
        servers.reset()
        servers.sql("ALTER ROLE admin CREATEDB")
        servers.sql(f"CREATE ROLE ada LOGIN PASSWORD '{servers.password}'")
        folder = tmp_path_factory.mktemp("secrets")
        (folder / "profile.toml").write_text(PROFILE)
        request = InstallRequest(
            folder=folder,
            database_url=servers.database_url(),
            management_url=servers.management_url,
            platform=Platform.KUBERNETES,
            broker_url=servers.broker_url,
            bank_profile=folder / "profile.toml",
            ca_file=servers.ca.file,
            operators={"ada": None, "ben": make_verifier(PASSWORDS["ben"])},
            name="staging",
        )
        done = set()
        before = state_of(servers, folder)
        while steps := [
            step for step in Installation(request).plan(pytest.fail) if step.description not in done
        ]:
            if steps[0].description.startswith("migrate"):
                # As if the first attempt had died halfway.
                migrate(owner_url(servers, folder), to="0010")
            steps[0].run()
            done.add(steps[0].description)
            before, earlier = state_of(servers, folder), before
            for now, then in zip(before, earlier, strict=True):
                assert then.items() <= now.items(), f"a secret was replaced by: {steps[0].description}"
        return folder

    def test_resumed_init_completes_the_installation(self, servers, folder):
        assert servers.sql("SELECT login FROM operators ORDER BY 1", "holdfast") == [("ada",), ("ben",)]
        assert servers.sql("SELECT production FROM deployment", "holdfast") == [(True,)]
        with database_engine(owner_url(servers, folder)) as engine, engine.connect() as connection:
            assert not deferred_contractions(connection)
        for login in (
            servers.database_url("ada"),
            servers.database_url("ben", "ben's%20own%20pass%20phrase"),
        ):
            with psycopg.connect(login) as connection:
                assert connection.execute("SELECT count(*) FROM shops").fetchone() == (0,)

    @pytest.mark.usefixtures("folder")
    def test_a_login_of_another_database_cannot_connect(self, servers):
        """
        Group roles are shared by all databases of a server, so membership in one must not be enough
        to connect.
        """
        servers.sql(
            f"CREATE ROLE foreign_payment LOGIN PASSWORD '{servers.password}' IN ROLE holdfast_payment"
        )
        with pytest.raises(psycopg.OperationalError, match="permission denied for database"):
            psycopg.connect(servers.database_url("foreign_payment"))

    def test_each_process_gets_only_its_own_secrets(self, servers, folder):
        files = {path.stem: read_file(path) for path in folder.glob("*.env") if path.stem != "settings"}
        private = [*(folder / f"{name}.env" for name in files), folder / "secrets.yaml", folder / "bank.key"]
        assert files.pop("operators").keys() == {"HOLDFAST_BROKER_URL", "HOLDFAST_BROKER_MANAGEMENT_URL"}
        assert {path.stat().st_mode & 0o777 for path in private} == {0o600}
        assert not any(servers.password in path.read_text() for path in private)
        assert len({variables["HOLDFAST_DATABASE_URL"] for variables in files.values()}) == len(files)
        assert [name for name in files if "HOLDFAST_PASSWORD_PEPPERS" in files[name]] == ["payout"]
        shared = files["set-up"]["HOLDFAST_ENCRYPTION_KEY"]
        without = {name for name in files if files[name].get("HOLDFAST_ENCRYPTION_KEY") != shared}
        assert without == {"exporter", "bank", "console", "api", "sellers"}
        assert [name for name in files if "HOLDFAST_SELLERS_SIGNING_KEY" in files[name]] == ["sellers"]
        public = public_page_key(files["sellers"]["HOLDFAST_SELLERS_SIGNING_KEY"])
        assert files["approvals"]["HOLDFAST_SELLERS_PUBLIC_KEY"] == public
        assert [login_of(url).name for url in files["console"].values()] == [""]
        for variable in ("HOLDFAST_DATABASE_URL", "HOLDFAST_BROKER_URL", "HOLDFAST_BANK_URL"):
            assert files["payout"][variable].endswith("=/etc/holdfast/tls/ca.pem")

    def test_generated_secrets_are_exactly_those_that_the_kubernetes_manifests_reference(self, folder):
        made = {
            document["metadata"]["name"]: document.get("stringData") or document["data"]
            for document in yaml.safe_load_all((folder / "secrets.yaml").read_text())
        }
        manifests = "".join(render_files().values())
        needed = set(re.findall(r"secretKeyRef: \{name: ([\w-]+), key: ([\w-]+)\}", manifests))
        needed |= {("holdfast-bank", key) for key in re.findall(r"subPath: ([\w-]+), readOnly", manifests)}
        assert "{name: holdfast-approvals, key: sellers-public-key, optional: true}" in manifests
        needed |= {("holdfast-approvals", "sellers-public-key"), ("holdfast-ca", "ca.pem")}
        assert needed == {(name, key) for name in made for key in made[name]}

    def test_later_init_adds_only_what_is_missing(self, servers, init, folder):
        """
        The test simulates an upgrade to a version that adds the `query` process and a broker
        permission for the relay.
        """
        (folder / "query.env").unlink()
        servers.sql("DROP OWNED BY holdfast_query_login; DROP ROLE holdfast_query_login", "holdfast")
        servers.api("DELETE", "users/holdfast-query")
        servers.api("DELETE", "permissions/holdfast/holdfast-relay")
        (folder / "secrets.yaml").unlink()
        before = state_of(servers, folder)
        exit_code, printed = init(folder)
        assert exit_code == 0, printed
        added = [
            dict(now.items() - then.items())
            for now, then in zip(state_of(servers, folder), before, strict=True)
        ]
        assert list(map(set, added)) == [
            {folder / "query.env", folder / "secrets.yaml"},
            {"holdfast_query_login"},
            {"holdfast-query"},
        ]
        written = yaml.safe_load_all((folder / "secrets.yaml").read_text())
        assert {secret["metadata"]["namespace"] for secret in written} == {"holdfast-staging"}
        exit_code, printed = init(folder, "--dry-run", "--json")
        manifests, *checks = json.loads(printed)["steps"]
        assert manifests == f"write {folder}/secrets.yaml"
        assert [step.split()[0] for step in checks] == ["migrate", "declare", "check"]

    def test_init_succeeds_after_a_lost_password_is_reset_as_its_error_advises(self, servers, init, folder):
        before = read_file(folder / "escrow.env")
        (folder / "escrow.env").unlink()
        assert "set a new one with `ALTER ROLE` or `rabbitmqctl change_password`" in init(folder)[1]
        with psycopg.connect(servers.database_url(), autocommit=True) as administrator:
            administrator.execute(f"ALTER ROLE holdfast_escrow_login PASSWORD '{'1f' * 24}'")
        servers.api("PUT", "users/holdfast-escrow", {"password": "1f" * 24, "tags": ""})
        with (folder / "escrow.env").open("w") as file:
            for name in ("HOLDFAST_DATABASE_URL", "HOLDFAST_BROKER_URL"):
                file.write(f"{name}='{before[name].replace(login_of(before[name]).password, '1f' * 24)}'\n")
        exit_code, printed = init(folder)
        assert exit_code == 0, printed
        assert (
            read_file(folder / "escrow.env")["HOLDFAST_ENCRYPTION_KEY"] == before["HOLDFAST_ENCRYPTION_KEY"]
        )

    def test_init_succeeds_after_a_lost_bank_connector_key_is_regenerated_as_advised(self, init, folder):
        (folder / "bank.key").unlink()
        [keygen] = re.findall(r"`python (-m .+?)`", init(folder)[1])
        public_key = subprocess.check_output([sys.executable, *keygen.split()], text=True)
        exit_code, printed = init(folder)
        assert exit_code == 0, printed
        assert f"bank key add hausbank --ed25519 {public_key}" in printed, printed

    def test_init_after_a_rollback_keeps_the_newer_versions_broker_permissions(self, servers, init, folder):
        path = "permissions/holdfast/holdfast-escrow"
        own = servers.api("GET", path)
        newer = own | {"read": f"{own['read']}|^next$"}
        servers.api("PUT", path, newer)
        servers.sql("UPDATE alembic_version SET version_num = '9001'", "holdfast")
        exit_code, printed = init(folder)
        servers.sql(f"UPDATE alembic_version SET version_num = '{head_revision()}'", "holdfast")
        assert exit_code == 0, printed
        assert servers.api("GET", path) == newer, printed
        assert init(folder)[0] == 0
        assert servers.api("GET", path) == own

    def test_second_installation_on_the_same_broker_needs_its_own_schema(
        self, servers, init, folder, tmp_path, monkeypatch
    ):
        (verifier := tmp_path / "verifier").write_text(make_verifier(servers.password))
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", f"{servers.database_url()}_next")
        options = (
            "--ca-file",
            servers.ca.file,
            "--operator",
            f"cy={verifier}",
            "--operator",
            f"di={verifier}",
        )
        options += ("--broker-url", f"{servers.broker_url}-next")
        before = state_of(servers, folder), servers.api("GET", "vhosts/holdfast/permissions")
        exit_code, printed = init(tmp_path / "etc", *options)
        assert exit_code == 1, printed
        assert "another installation with the schema `public`" in printed, printed
        monkeypatch.setenv("HOLDFAST_DATABASE_SCHEMA", "staging")
        exit_code, printed = init(tmp_path / "etc", *options)
        servers.sql("DROP DATABASE holdfast_next WITH (FORCE)")
        assert exit_code == 0, printed
        for now, then in zip(state_of(servers, folder), before[0], strict=True):
            assert then.items() <= now.items()
        assert servers.api("GET", "vhosts/holdfast/permissions") == before[1]

    @pytest.mark.parametrize(
        ("pattern", "line", "replacement", "expected"),
        [
            ("escrow.env", "DATABASE_URL", "", "escrow.env (the login holdfast_escrow_login exists)"),
            ("relay.env", "BROKER_URL", "", "relay.env (the broker user holdfast-relay exists)"),
            ("operators.env", "BROKER_URL", "", "operators.env (the broker user holdfast-monitor exists)"),
            ("payout.env", "PASSWORD_PEPPERS", "", "HOLDFAST_PASSWORD_PEPPERS in"),
            ("*.env", "ENCRYPTION_KEY", "", "HOLDFAST_ENCRYPTION_KEY in"),
            (
                "set-up.env",
                "ENCRYPTION_KEY",
                f"HOLDFAST_ENCRYPTION_KEY={'Ab1+' * 10}cdE=",
                "encrypted under a key",
            ),
            ("escrow.env", "BROKER_URL", "no value", "escrow.env, line 2"),
        ],
    )
    def test_init_refuses_a_lost_or_wrong_secret(
        self, servers, init, folder, tmp_path, pattern, line, replacement, expected
    ):
        shutil.copytree(folder, tmp_path, dirs_exist_ok=True)
        for path in tmp_path.glob(pattern):
            path.write_text(re.sub(f"HOLDFAST_{line}=.*", replacement, path.read_text()))
        before = state_of(servers, tmp_path)
        exit_code, printed = init(tmp_path)
        assert exit_code == 1, printed
        assert expected in printed, printed
        assert state_of(servers, tmp_path) == before

    def test_init_refuses_an_empty_folder_or_conflicting_options(
        self, servers, init, folder, tmp_path, monkeypatch
    ):
        exit_code, printed = init(tmp_path, "--ca-file", servers.ca.file)
        assert exit_code == 1, printed
        assert "secrets that are in use are missing" in printed, printed
        assert list(tmp_path.iterdir()) == []
        assert "says kubernetes: leave out --for" in init(folder, "--for", "host")[1]
        assert "is for https://holdfast-bank:8700" in init(folder, "--bank-url", "https://bank.invalid")[1]
        assert "leave out --bank-profile" in init(folder, "--bank-profile", tmp_path / "other.toml")[1]
        monkeypatch.setenv("HOLDFAST_DATABASE_URL", f"{servers.database_url()}2")
        assert "use another folder for another installation" in init(folder)[1]


class TestTwoInstallationsInOneDatabase:
    """One is in `public` and the other in `north`; each has a shop with the same id."""

    SCHEMAS = ("public", "north")

    @pytest.fixture(scope="class")
    @classmethod
    def folders(cls, servers, tmp_path_factory):
        servers.reset()
        servers.sql("CREATE DATABASE holdfast OWNER admin")
        folders = {schema: tmp_path_factory.mktemp(schema) for schema in cls.SCHEMAS}
        verifier = make_verifier(servers.password)
        for schema, folder in folders.items():
            request = InstallRequest(
                folder=folder,
                database_url=servers.database_url(),
                management_url=servers.management_url,
                platform=Platform.HOST,
                broker_url=f"{servers.broker_url}-{schema}",
                schema=schema,
                ca_file=servers.ca.file,
                operators={f"ada_{schema}": verifier, f"ben_{schema}": verifier},
            )
            for step in Installation(request).plan(pytest.fail):
                step.run()
        return folders

    def test_both_installations_process_an_order_at_the_same_time(
        self, servers, folders, monkeypatch, capsys
    ):
        def run_as(operator, schema, *arguments):
            url = with_ca_file(servers.database_url(f"{operator}_{schema}"), str(servers.ca.file))
            monkeypatch.setenv("HOLDFAST_DATABASE_URL", url)
            monkeypatch.setenv("HOLDFAST_DATABASE_SCHEMA", schema)
            exit_code = cli.main([*map(str, arguments), "--json"])
            output = capsys.readouterr()
            assert exit_code == 0, output
            return json.loads(output.out)

        workers = []
        with ExitStack() as leaving:
            for folder in folders.values():
                for name in ("approvals", "payment", "escrow"):
                    variables = read_file(folder / "settings.env") | read_file(folder / f"{name}.env")
                    variables |= {"HOLDFAST_METRICS_PORT": "0"}
                    workers.append(Process(name, find_process(name).command, variables, folder))
                    workers[-1].start()
                    leaving.callback(workers[-1].stop)
            for worker in workers:
                worker.wait_until_ready()
            for schema, folder in folders.items():
                key = outsider.Ed25519Key()
                scopes = ("--scope", "orders", "--scope", "sellers")
                for command in (
                    ("shop", "create", *PLAIN, "acme", "--protection-days", 5, "--reference-prefix", "ACME"),
                    ("shop", "key", "add", "acme", *scopes, "--ed25519", key.public),
                ):
                    run_as("ben", schema, "proposal", "approve", run_as("ada", schema, *command)["proposal"])
                (password := folder / "acme.password").write_text(servers.password)
                options = (*scopes, "--vhost", f"holdfast-{schema}", "--password-file", password)
                user = run_as("ada", schema, "shop", "broker-user", "acme", *options)
                servers.rabbitmq.load(user)
                url = f"{servers.rabbitmq.url_of(user['users'][0]['name'], servers.password)}-{schema}"
                keys = run_as("ada", schema, "keys", "public")["keys"]
                with closing(outsider.Shop(url, "acme", key, keys)) as shop:
                    shop.send_event(
                        "order.paid", outsider.order_data(order_id=schema, bank_reference="ACME1")
                    )
                    shop.wait_for_event("order.held")
        for schema in folders:
            assert servers.sql(f"SELECT DISTINCT order_id FROM {schema}.holds", "holdfast") == [(schema,)]
            assert run_as("ada", schema, "audit")["ok"]

    @pytest.mark.usefixtures("folders")
    def test_no_broker_user_has_permissions_on_both_installations_virtual_hosts(self, servers):
        users = [row["user"] for row in servers.api("GET", "permissions") if row["user"] != "admin"]
        assert {"holdfast-payment", "holdfast-payment.north"} <= set(users)
        assert len(users) == len(set(users))

    @pytest.mark.parametrize(
        ("own", "foreign"), [("public", "north', 'north_connector"), ("north", "public', 'connector")]
    )
    def test_no_login_has_a_privilege_in_the_other_installations_schema(self, servers, folders, own, foreign):
        """
        Functions in `public` that run with the caller's own privileges are exempt: any login may
        call them.
        """
        urls = [read_file(path).get("HOLDFAST_DATABASE_URL") for path in folders[own].glob("*.env")]
        logins = {login_of(url).name for url in urls if url} - {""} | {f"ada_{own}", f"ben_{own}"}
        assert len(logins) >= len(PROCESSES)
        privileges = """
            SELECT login, name FROM unnest(ARRAY{logins}) AS login, pg_namespace AS n, LATERAL (
                SELECT relname FROM pg_class WHERE relnamespace = n.oid AND (
                    has_table_privilege(login, oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER')
                    OR has_any_column_privilege(login, oid, 'SELECT, INSERT, UPDATE, REFERENCES'))
                UNION SELECT proname FROM pg_proc
                WHERE pronamespace = n.oid AND prosecdef AND has_function_privilege(login, oid, 'EXECUTE')
                UNION SELECT nspname WHERE has_schema_privilege(login, n.oid, 'CREATE')
                    OR nspname <> 'public' AND has_schema_privilege(login, n.oid, 'USAGE')
            ) AS found (name)
            WHERE nspname IN ('{schemas}')
        """
        assert servers.sql(privileges.format(logins=sorted(logins), schemas=own), "holdfast") != []
        assert servers.sql(privileges.format(logins=sorted(logins), schemas=foreign), "holdfast") == []
        other = foreign.partition("'")[0]
        for url, statement in (
            (
                read_file(folders[own] / "payment.env")["HOLDFAST_DATABASE_URL"],
                "INSERT INTO {}.payments DEFAULT VALUES",
            ),
            (owner_url(servers, folders[own]), "SELECT FROM {}.postings"),
            (servers.database_url(f"ada_{own}"), "SELECT {}.note_full_audit(1, true)"),
        ):
            with psycopg.connect(url) as connection, pytest.raises(psycopg.errors.InsufficientPrivilege):
                connection.execute(statement.format(other))

    def test_init_refuses_to_change_schema_or_share_another_installations_virtual_host(
        self, servers, init, folders, tmp_path, monkeypatch
    ):
        exit_code, printed = init(folders["north"], "--dry-run", "--json")
        assert (exit_code, json.loads(printed)["database_schema"]) == (0, "north")
        assert [step.split()[0] for step in json.loads(printed)["steps"]] == ["migrate", "declare", "check"]
        monkeypatch.setenv("HOLDFAST_DATABASE_SCHEMA", "south")
        assert "is for the schema north, not south" in init(folders["north"])[1]
        taken = ("--ca-file", servers.ca.file, "--broker-url", f"{servers.broker_url}-north")
        assert (
            "belongs to the installation of the broker user holdfast-operator.north"
            in init(tmp_path, *taken)[1]
        )


def owner_url(servers, folder):
    return with_ca_file(read_file(folder / "set-up.env")["HOLDFAST_DATABASE_URL"], str(servers.ca.file))
