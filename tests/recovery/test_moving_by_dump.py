"""
An installation moves to a new PostgreSQL cluster with the commands of docs/operate/move.md.

It has production's roles and logins, but a day lasts a second, so that no time needs to be backdated and the
whole audit must pass. Run it with `-s` to read each command's output.
"""

import re
import shutil
from contextlib import closing

import psycopg
import pytest

from holdfast.deploy.urls import login_of
from holdfast.launcher.env_files import read_file
from holdfast.sandbox.ports import remembered_ports
from holdfast.sandbox.postgres import SUPERUSER, PrivatePostgres
from holdfast.sandbox.programs import find_database
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.integration.holdfast.deploy.machine import PASSWORDS, Machine
from tests.integration.holdfast.deploy.plain_servers import HOST, PlainServers
from tests.recovery.manual_site import Site, an_order, open_for_business
from tests.recovery.transaction_ids import GROW_OLD
from tests.workflow_support.child_processes import wait_until

pytestmark = [pytest.mark.release, pytest.mark.timeout(1800)]

# Owners, grants and settings, by name.
RIGHTS = """
    SELECT oid::regclass::text, relowner::regrole::text,
           unnest(coalesce(relacl, acldefault('r', relowner)))::text
    FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'v', 'S')
    UNION SELECT attrelid::regclass::text, attname, unnest(attacl)::text FROM pg_attribute
    UNION SELECT oid::regprocedure::text, proowner::regrole::text,
                 unnest(coalesce(proacl, acldefault('f', proowner)))::text
        FROM pg_proc WHERE oid >= 16384
    UNION SELECT nspname, nspowner::regrole::text, unnest(nspacl)::text FROM pg_namespace
    UNION SELECT datname, datdba::regrole::text, unnest(datacl)::text FROM pg_database
        WHERE datname = 'holdfast'
    UNION SELECT 'setting', setrole::regrole::text, unnest(setconfig) FROM pg_db_role_setting
    UNION SELECT 'member', roleid::regrole::text, member::regrole::text FROM pg_auth_members
    ORDER BY 1, 2, 3
"""


def port_of(server):
    return remembered_ports(server.folder / "ports.json")["server"]


class MovingSite(Site):
    """A site with a second, empty cluster."""

    def __init__(self, machine, new):
        super().__init__(machine)
        self.old = self.servers.postgres
        self.new = new
        passwords = self.folder / "pgpass"
        passwords.write_text(
            "".join(
                f"*:{port_of(server)}:*:*:{login_of(server.url('')).password}\n" for server in (self.old, new)
            )
        )
        passwords.chmod(0o600)
        programs = find_database()
        path = f"{programs.folder}:{machine.variables['PATH']}"
        machine.variables |= programs.environment() | {"PATH": path, "PGPASSFILE": str(passwords)}
        self.values |= {
            "admin:PASSWORD@new.example.com": f"admin:{self.servers.password}@new.example.com",
            "@new.example.com:5432": f"@{HOST}:{port_of(new)}",
            "s/@db.example.com:5432": f"s/@{HOST}:{port_of(self.old)}",
            "host=db.example.com port=5432": f"host={HOST} port={port_of(self.old)}",
            "host=new.example.com port=5432": f"host={HOST} port={port_of(new)}",
            "user=postgres": f"user={SUPERUSER}",
            "ROLE postgres": f"ROLE {SUPERUSER}",
            "holdfast init": "holdfast init --development",
        }

    def follow(self, *commands, **options):
        """Type commands into the page's shell. The test itself starts and stops the processes."""
        *connections, _folder = commands_under("Prepare the move")
        return self.run(
            "\n".join(["set -e", *connections, "cd move", *commands]), "systemctl() { :; }", **options
        )

    def sell(self, shop, amount_minor):
        shop.send_event("order.paid", an_order(f"o-{amount_minor}", amount_minor))
        self.send_statement((f"{amount_minor / 100:.2f}", {"structured": f"ACME{amount_minor}"}))
        shop.wait_for_event("hold.released", order_id=f"o-{amount_minor}")


@pytest.fixture
def site(tmp_path):
    for name in ("servers", "machine"):
        (tmp_path / name).mkdir()
    servers = PlainServers(tmp_path / "servers")
    new = PrivatePostgres(tmp_path / "servers" / "new", settings=servers.postgres.settings)
    with servers.running():
        servers.reset()
        servers.sql("CREATE DATABASE holdfast OWNER admin")
        try:
            new.start()
            new.wait_until_ready()
            yield MovingSite(Machine(servers, tmp_path / "machine", "http://127.0.0.1"), new)
        finally:
            new.kill()
            shutil.rmtree(new.folder, ignore_errors=True)


def test_each_seller_is_paid_once_across_a_move(site):
    *_, init, run = commands_under("Install")
    (site.folder / "etc/settings.env").write_text("HOLDFAST_PROTECTION_DAY_SECONDS=1\n")
    bank_key = re.search(r"--ed25519 (\S+)", site.run(init, types=PASSWORDS.values()))[1]
    site.sql(
        "ALTER DATABASE holdfast SET work_mem = '8MB'; ALTER ROLE ada IN DATABASE holdfast SET jit = off"
    )
    site.sql(GROW_OLD)
    with site.machine.running(run):
        shop = open_for_business(site, bank_key)
        trade_before(site, shop)
    with closing(shop):
        # This request waits in the broker during the move.
        shop.withdraws("s-1", 2_000, currency="EUR")
        move(site)
        with site.machine.running(run):
            trade_after(site, shop)


def trade_before(site, shop):
    """Leave a balance that is rolled up, and a payout that the bank has received but not booked."""
    shop.enrols("s-1")
    shop.wait_for_event("seller.accepted")
    site.sell(shop, 10_000)
    shop.withdraws("s-1", 4_000, currency="EUR")
    wait_until(site.payments, what="the payment file")
    wait_until(lambda: site.sql("SELECT 1 FROM subtotals"), what="a rollup")


def move(site):
    rights = site.sql(RIGHTS)
    roles = site.servers.roles()
    site.run(commands_under("Prepare the move")[-1])
    site.follow(*commands_under("1. Stop all writers"), *commands_under("Return to the old server"))
    with closing(
        psycopg.connect(read_file(site.folder / "etc/payout.env")["HOLDFAST_DATABASE_URL"])
    ) as missed:
        site.follow(*commands_under("1. Stop all writers"))
        with pytest.raises(psycopg.OperationalError):
            missed.execute("SELECT")
    assert "if it has moved" in site.as_owner("holdfast audit", exit_code=1)
    load_without_roles(site)

    site.follow(*commands_under("2. Copy the roles and the database"))
    close_old, open_new, *switch = commands_under("3. Switch over")
    site.follow(close_old, open_new)
    site.old.stop()
    site.old.start()
    site.old.wait_until_ready()
    assert re.search("is closed .*if it has moved", site.as_owner("holdfast audit", exit_code=1))
    site.servers.postgres = site.new
    try:
        assert site.sql(RIGHTS) == rights
        assert site.servers.roles() == roles
    finally:
        site.servers.postgres = site.old
    site.sql = lambda statement: query(site.new, statement)
    assert "postings from another server were adapted" in site.follow(*switch)


def query(server, statement):
    with psycopg.connect(server.url("holdfast"), autocommit=True) as connection:
        return connection.execute(statement.encode()).fetchall()


def load_without_roles(site):
    """Loading only the database gives errors that cite the page, and `init` creates no conflicting roles."""
    with psycopg.connect(site.new.url("postgres"), autocommit=True) as new:
        new.execute(f"CREATE ROLE admin LOGIN CREATEROLE PASSWORD '{site.servers.password}'".encode())
        new.execute("CREATE DATABASE holdfast OWNER admin")
        site.follow('pg_dump -d "$OLD dbname=holdfast" -s -O -x | psql -q "$NEW dbname=holdfast" > /dev/null')
        shutil.copytree(site.folder / "etc", site.folder / "saved")
        *_, readdress, load, rebuild, init = commands_under("3. Switch over")
        assert "docs/operate/move.md" in site.follow(readdress, load, rebuild, exit_code=1)
        assert "docs/operate/move.md" in site.follow(init, exit_code=1)
        shutil.copytree(site.folder / "saved", site.folder / "etc", dirs_exist_ok=True)
        new.execute("DROP DATABASE holdfast WITH (FORCE)")
        new.execute("DROP ROLE admin")


def trade_after(site, shop):
    _start, doctor, audit = commands_under("4. Start and check")
    site.as_owner(doctor)
    assert "not checked" not in site.as_owner(audit)
    wait_until(lambda: len(site.payments()) >= 2, what="the file of the request that waited")
    for payment in site.payments():
        details = {"end_to_end_id": payment.end_to_end_id, "code": "PMNT/ICDT/ESCT"}
        site.send_statement((f"-{payment.amount_minor / 100:.2f}", details))
    shop.wait_for_events(lambda event: event.type == "payout.settled", 2)
    site.sell(shop, 5_000)
    # The new cluster reaches the old one's transaction ids, and nothing may count or be chained twice.
    with psycopg.connect(site.new.url("holdfast"), autocommit=True) as connection:
        connection.execute(GROW_OLD.encode())
        connection.execute(GROW_OLD.encode())
    site.pay_out(shop, "s-1", 8_000)

    assert sorted(payment.amount_minor for payment in site.payments()) == [2_000, 4_000, 8_000]
    assert site.sql("SELECT seller_id, available_minor FROM available_balances") == [("s-1", 1_000)]
    assert site.sql("SELECT 1 FROM forgotten") == []
    site.as_owner(f"{audit} && holdfast reconcile")
