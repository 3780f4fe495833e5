"""Private RabbitMQ, one node or a cluster: own ports, name service, cookie, data and logs; loopback only."""

import secrets
import signal
import subprocess
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import pika
from pika.exceptions import AMQPError

from holdfast.launcher.process_records import (
    find_running,
    kill_group,
    last_lines,
    start_background,
    stop_recorded,
)
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.ports import LOOPBACK, choose_ports, remembered_ports
from holdfast.sandbox.programs import Programs, find_broker
from infra.files import secret, write_whole
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.topology import MAX_MESSAGE_BYTES

USER = "holdfast"
DEFAULT_VHOST = "holdfast"
_NODE_NAME = "holdfast@localhost"
_POLL_SECONDS = 0.05
# A node boots for seconds, and each attempt to connect takes processor time from it.
_BOOT_POLL_SECONDS = 0.2
_IMPORT_SECONDS = 30
_MAX_REASON_CHARACTERS = 500
# The output of `erl_call` when it cannot reach the node.
_NOT_CONNECTED = "failed to connect to node"
_CONNECTING_TRIES = 5
# The timeouts that docs/operate/servers.md gives for a cluster. Brokers before 4.3 ignore the second one.
_CLUSTER_TIMEOUTS = "-kernel net_ticktime 15 -rabbit consumer_disconnected_timeout 1000"
_NOT_INSTALLED = "RabbitMQ is not installed: run `holdfast up`, or set HOLDFAST_BROKER_URL to your server"


def _programs() -> Programs:
    found = find_broker()
    if found is None:
        raise LocalServiceError(_NOT_INSTALLED)
    return found


@dataclass(frozen=True, slots=True)
class Membership:
    """A node's cluster membership. All nodes share the cookie, password and name service in `shared`."""

    name: str
    everybody: tuple[str, ...]
    shared: Path


class PrivateRabbitMQ:
    """One RabbitMQ node with all its state in `folder`, except what a cluster's members share."""

    def __init__(self, folder: Path, *, member: Membership | None = None) -> None:
        """Configure the node; nothing runs or is written before `start`."""
        self.folder = folder.resolve()
        self.log = self.folder / "server.log"
        self.name = member.name if member else _NODE_NAME
        self.member = member
        self._record = self.folder / "server.pid.json"
        self._ports = self.folder / "ports.json"
        self._shared = member.shared.resolve() if member else self.folder
        self._names = _NameService(self._shared)
        self._home = self._shared / "home"

    @property
    def is_running(self) -> bool:
        return find_running(self._record) is not None

    def url(self, vhost: str = DEFAULT_VHOST) -> str:
        """Return the administrator's AMQP URL for a vhost; the node need not be running."""
        return self.url_of(USER, self._password(), vhost)

    def url_of(self, user: str, password: str, vhost: str = DEFAULT_VHOST) -> str:
        """Return a user's URL of a vhost."""
        port = remembered_ports(self._ports).get("amqp", 0)
        return f"amqp://{quote(user)}:{quote(password)}@{LOOPBACK}:{port}/{quote(vhost, safe='')}"

    @property
    def management_url(self) -> str | None:
        """Return the administrator's management API URL; None until the node has started with that API."""
        return self.management_url_of(USER, self._password())

    def management_url_of(self, user: str, password: str) -> str | None:
        """Return a user's URL of the management API; None before the first start with one."""
        port = remembered_ports(self._ports).get("management")
        return f"http://{quote(user)}:{quote(password)}@{LOOPBACK}:{port}" if port else None

    def start(self) -> None:
        """Start the node without waiting for it."""
        if self.is_running:
            return
        programs = _programs()
        if self.member is None:
            self._names.stop()
        self._names.start()
        ports = choose_ports(self._ports, ["amqp", "distribution", "management"])
        self._write_configuration(ports)
        environment = self._environment(ports)
        start_background(
            [programs.folder / "rabbitmq-server"],
            record=self._record,
            log=self.log,
            environment=environment,
            folder=self.folder,
        )

    def wait_until_ready(self, *, timeout_s: float = 300) -> None:
        """Wait until the node accepts connections, which can take minutes on a busy machine."""
        deadline = time.monotonic() + timeout_s
        parameters = pika.URLParameters(self.url())
        parameters.socket_timeout = parameters.blocked_connection_timeout = 5
        while True:
            try:
                BrokerConnection(parameters).close()
            except (AMQPError, OSError) as error:
                if not self.is_running or time.monotonic() > deadline:
                    raise LocalServiceError(
                        f"RabbitMQ did not start, see {self.log}:\n{last_lines(self.log)}"
                    ) from error
                time.sleep(_BOOT_POLL_SECONDS)
            else:
                return

    def stop(self) -> None:
        """Stop the node, keeping its messages."""
        stop_recorded(self._record, signal.SIGTERM, timeout_s=40)
        if self.member is None:
            self._names.stop()

    def kill(self) -> None:
        """Kill the node and its child processes with SIGKILL, to simulate a power cut."""
        running = find_running(self._record)
        if running is not None:
            kill_group(running)

    def load(self, definitions: Mapping[str, Any]) -> None:
        """
        Import definitions of users, rights and objects, as an operator does.

        Raises:
            LocalServiceError: the management API rejects the definitions.
        """
        url = f"http://{LOOPBACK}:{remembered_ports(self._ports)['management']}/api/definitions"
        try:
            answer = httpx.post(
                url,
                # Keep the credentials out of the URL, which appears in errors.
                auth=(USER, self._password()),
                json=definitions,
                timeout=_IMPORT_SECONDS,
                trust_env=False,
            )
        except httpx.HTTPError as error:
            raise LocalServiceError(
                f"RabbitMQ can't be given definitions ({error}), see {self.log}"
            ) from None
        if answer.is_error:
            reason = answer.text[:_MAX_REASON_CHARACTERS]
            raise LocalServiceError(
                f"RabbitMQ did not import definitions ({answer.status_code}: {reason}), see {self.log}"
            )

    def _evaluate(self, expression: str) -> None:
        """Evaluate an Erlang expression that returns `ok` in the node.

        `rabbitmqctl` takes seconds per command because it boots its own VM; `erl_call` takes milliseconds.
        Both read the cookie from HOME.
        """
        environment = self._environment(remembered_ports(self._ports))
        programs = _programs()
        fast = programs.which("erl_call")
        if fast is not None:
            command = [fast, "-sname", self.name, "-e"]
            given = expression + "\n"
        else:
            command = [str(programs.folder / "rabbitmqctl"), "--quiet", "eval", expression]
            given = None
        for _ in range(_CONNECTING_TRIES):
            done = subprocess.run(  # noqa: S603 - the command is ours, no shell is involved
                command,
                input=given,
                check=False,
                capture_output=True,
                text=True,
                env=environment,
                cwd=self.folder,
                timeout=60,
            )
            # The handshake with a busy node may time out; nothing was evaluated in that case.
            if _NOT_CONNECTED not in done.stderr:
                break
            time.sleep(_POLL_SECONDS)
        if done.returncode != 0 or done.stdout.strip() not in {"ok", "{ok, ok}"}:
            raise LocalServiceError(f"RabbitMQ refused {expression}: {done.stdout} {done.stderr}".strip())

    def _password(self) -> str:
        return secret(self._shared / "password", lambda: secrets.token_urlsafe(24))

    def _write_configuration(self, ports: dict[str, int]) -> None:
        self._home.mkdir(parents=True, exist_ok=True)
        cookie = self._home / ".erlang.cookie"
        secret(cookie, lambda: secrets.token_hex(24))
        cookie.chmod(0o400)
        settings = {
            "listeners.tcp.1": f"{LOOPBACK}:{ports['amqp']}",
            "default_user": USER,
            "default_pass": self._password(),
            "default_vhost": DEFAULT_VHOST,
            "max_message_size": str(MAX_MESSAGE_BYTES),
            "log.file.level": "info",
            "log.console": "false",
            # The management API is only asked which objects exist; statistics would cost CPU time.
            "management.tcp.ip": LOOPBACK,
            "management.tcp.port": str(ports["management"]),
            "management_agent.disable_metrics_collector": "true",
        }
        if self.member is not None:
            settings |= {
                "cluster_formation.peer_discovery_backend": "classic_config",
                # One seed for all: on 4.x a new node waits 11 s for each listed one that does not answer.
                "cluster_formation.classic_config.nodes.1": self.member.everybody[0],
                # What docs/operate/servers.md asks of every cluster: the smaller side stops serving, so
                # that exchanges and bindings can't come to differ (a node with Khepri does so by itself and
                # leaves this unread); and not every queue's leader on one node.
                "cluster_partition_handling": "pause_minority",
                "queue_leader_locator": "balanced",
            }
        text = "".join(f"{name} = {value}\n" for name, value in settings.items())
        write_whole(self.folder / "rabbitmq.conf", text, mode=0o600)
        write_whole(self.folder / "enabled_plugins", "[rabbitmq_management].\n")
        # A container's /etc/hosts may lack `localhost`, by which nodes find each other.
        names = '{host, {127,0,0,1}, ["localhost"]}.\n{lookup, [file, native]}.\n'
        write_whole(self.folder / "inetrc", names)

    def _environment(self, ports: dict[str, int]) -> dict[str, str]:
        """Return a node's complete environment; nothing is inherited from the caller or the system."""
        loopback_only = "-kernel inet_dist_use_interface {127,0,0,1}"
        # File names in UTF-8: without it RabbitMQ 3.10 can't start in a folder such as `дом`.
        any_folder = "+fnl"
        timeouts = _CLUSTER_TIMEOUTS if self.member else ""
        return {
            **_programs().environment(),
            "LANG": "C.UTF-8",
            "HOME": str(self._home),
            "ERL_INETRC": str(self.folder / "inetrc"),
            "ERL_EPMD_ADDRESS": LOOPBACK,
            "ERL_EPMD_PORT": str(self._names.port),
            "RABBITMQ_NODENAME": self.name,
            "RABBITMQ_DIST_PORT": str(ports["distribution"]),
            "RABBITMQ_CONF_ENV_FILE": str(self.folder / "no-rabbitmq-env.conf"),
            "RABBITMQ_CONFIG_FILE": str(self.folder / "rabbitmq.conf"),
            "RABBITMQ_ADVANCED_CONFIG_FILE": str(self.folder / "no-advanced.config"),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(self.folder / "enabled_plugins"),
            "RABBITMQ_MNESIA_BASE": str(self.folder / "mnesia"),
            "RABBITMQ_LOG_BASE": str(self.folder / "log"),
            "RABBITMQ_PID_FILE": str(self.folder / "server.pid"),
            # The start script then execs the node, so that the recorded process is the node itself. Without a
            # terminal there is no input to allow.
            "RABBITMQ_ALLOW_INPUT": "1",
            "RABBITMQ_SERVER_START_ARGS": "-noinput +B i",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"{loopback_only} {any_folder} {timeouts}".strip(),
            "RABBITMQ_CTL_ERL_ARGS": loopback_only,
        }


class RabbitMQCluster:
    """A local RabbitMQ cluster of several nodes; each quorum queue has a replica on three of them."""

    def __init__(self, folder: Path, *, size: int = 3) -> None:
        """Configure the cluster; nothing runs or is written before `start`."""
        names = tuple(f"holdfast-{number}@localhost" for number in range(1, size + 1))
        shared = folder / "shared"
        self.nodes = tuple(
            PrivateRabbitMQ(folder / f"node-{number}", member=Membership(name, names, shared))
            for number, name in enumerate(names, start=1)
        )
        self._names = _NameService(shared.resolve())

    def start(self) -> None:
        """Start every node and return when all accept connections."""
        first, *others = self.nodes
        new = not first.folder.exists()
        first.start()
        if new:
            # The other nodes then join this one instead of each forming its own cluster.
            first.wait_until_ready()
        for node in others:
            node.start()
        for node in self.nodes:
            try:
                node.wait_until_ready()
            except LocalServiceError:
                if node.is_running:
                    raise
                # A RabbitMQ 3.10 node may exit while syncing feature flags with another booting node. Restart
                # it, as a service manager would.
                node.start()
                node.wait_until_ready()

    def kill(self) -> None:
        """Kill every node at once, to simulate a power cut."""
        for node in self.nodes:
            node.kill()

    def stop(self) -> None:
        """Stop every node, keeping its messages."""
        for node in self.nodes:
            node.stop()
        self._names.stop()


class _NameService:
    """Erlang's name service (epmd), by which the nodes of one folder find each other."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._record = folder / "names.pid.json"
        self._ports = folder / "names-port.json"

    @property
    def port(self) -> int:
        return remembered_ports(self._ports).get("names", 0)

    def start(self) -> None:
        if find_running(self._record) is not None:
            return
        programs = _programs()
        program = programs.which("epmd")
        if program is None:
            raise LocalServiceError(_NOT_INSTALLED)
        self._folder.mkdir(parents=True, exist_ok=True)
        port = choose_ports(self._ports, ["names"])["names"]
        start_background(
            [program, "-address", LOOPBACK, "-port", str(port)],
            record=self._record,
            log=self._folder / "names.log",
            environment=programs.environment(),
            folder=self._folder,
        )

    def stop(self) -> None:
        stop_recorded(self._record, timeout_s=5)
