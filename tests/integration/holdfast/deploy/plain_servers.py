"""A PostgreSQL and a RabbitMQ with TLS from a private CA, and nothing of Holdfast."""

import secrets
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx
import psycopg

from holdfast.sandbox.ports import choose_ports, remembered_ports
from holdfast.sandbox.postgres import PrivatePostgres
from holdfast.sandbox.rabbitmq import USER, PrivateRabbitMQ
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa

HOST = "localhost"


class _TlsRabbitMQ(PrivateRabbitMQ):
    more_settings = ""
    plugins = ("rabbitmq_management",)

    def _write_configuration(self, ports):
        super()._write_configuration(ports)
        with (self.folder / "rabbitmq.conf").open("a") as file:
            file.write(self.more_settings)
        (self.folder / "enabled_plugins").write_text(f"[{', '.join(self.plugins)}].\n")


class PlainServers:
    """Servers of their own, because logins and broker users belong to a whole server."""

    def __init__(self, folder: Path) -> None:
        self.ca = ThrowawayCa(folder, "ca", days=30)
        self.certificate, self.key = self.ca.issue(HOST)
        self.password = secrets.token_hex(12)
        self.ports = choose_ports(folder / "ports.json", ["amqps", "https", "bank", "api"])
        self.rabbitmq = _TlsRabbitMQ(folder / "rabbitmq")
        self.rabbitmq.more_settings = f"""
            listeners.ssl.1 = 127.0.0.1:{self.ports["amqps"]}
            ssl_options.certfile = {self.certificate}
            ssl_options.keyfile = {self.key}
            ssl_options.verify = verify_none
            ssl_options.fail_if_no_peer_cert = false
            management.ssl.ip = 127.0.0.1
            management.ssl.port = {self.ports["https"]}
            management.ssl.certfile = {self.certificate}
            management.ssl.keyfile = {self.key}
        """.replace("    ", "")
        key = folder / "postgres.key"
        rules = folder / "pg_hba.conf"
        shutil.copy(self.key, key)
        rules.write_text("hostssl all all 127.0.0.1/32 scram-sha-256\n")
        settings = {"ssl": "on", "ssl_cert_file": self.certificate, "ssl_key_file": key, "hba_file": rules}
        self.postgres = PrivatePostgres(folder / "postgres", settings=settings | {"log_statement": "ddl"})
        self.postgres._give_to_server(key)

    @contextmanager
    def running(self) -> Iterator[None]:
        with ExitStack() as leaving:
            for server in (self.rabbitmq, self.postgres):
                leaving.callback(shutil.rmtree, server.folder, ignore_errors=True)
                leaving.callback(server.kill if server is self.postgres else server.stop)
                server.start()
            self.postgres.wait_until_ready()
            self.rabbitmq.wait_until_ready()
            self.api("PUT", "users/admin", {"password": self.password, "tags": "administrator"})
            yield

    def reset(self) -> None:
        """Remove every trace of an installation, and leave an administrator who has only CREATEROLE."""
        for vhost in self.api("GET", "vhosts"):
            self.api("DELETE", f"vhosts/{vhost['name']}")
        for user in self.broker_users():
            self.api("DELETE", f"users/{user}")
        self.sql("DROP DATABASE IF EXISTS holdfast WITH (FORCE)")
        if roles := self.roles():
            self.sql(f"DROP ROLE {', '.join(sorted(roles, key=lambda role: role.endswith('admin')))}")
        self.sql(f"CREATE ROLE admin LOGIN CREATEROLE PASSWORD '{self.password}'")

    def database_url(self, login: str = "admin", password: str | None = None) -> str:
        port = remembered_ports(self.postgres.folder / "ports.json")["server"]
        return f"postgresql://{login}:{password or self.password}@{HOST}:{port}/holdfast"

    @property
    def management_url(self) -> str:
        return f"https://admin:{self.password}@{HOST}:{self.ports['https']}"

    @property
    def broker_url(self) -> str:
        return f"amqps://{HOST}:{self.ports['amqps']}/holdfast"

    def sql(self, statement: str, database: str = "postgres") -> list[tuple]:
        """Run a statement as the superuser."""
        with psycopg.connect(self.postgres.url(database), autocommit=True) as connection:
            cursor = connection.execute(statement.encode())
            return cursor.fetchall() if cursor.description else []

    def api(self, method: str, path: str, body: object = None):
        url = f"{self.rabbitmq.management_url}/api/{path}"
        response = httpx.request(method, url, json=body, trust_env=False, timeout=60).raise_for_status()
        return response.json() if response.content else None

    def roles(self) -> dict[str, str | None]:
        """Return each role's password verifier."""
        query = (
            "SELECT rolname, rolpassword FROM pg_authid WHERE rolname !~ '^pg_' AND rolname <> current_user"
        )
        return dict(self.sql(query))

    def broker_users(self) -> dict[str, str]:
        """Return each user's password hash."""
        users = {user["name"]: user["password_hash"] for user in self.api("GET", "users")}
        return {name: digest for name, digest in users.items() if name not in {USER, "admin"}}
