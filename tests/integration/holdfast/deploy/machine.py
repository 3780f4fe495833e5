"""A shell that runs the deploy guide's commands against private servers, and a shop's webhook endpoint."""

import os
import re
import shutil
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote

import httpx

from holdfast.deploy.processes import WEB_SERVERS
from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.ports import choose_ports
from tests.integration.holdfast.deploy.install_page import PROFILE
from tests.integration.holdfast.deploy.plain_servers import HOST
from tests.workflow_support.child_processes import wait_until

PASSWORDS = {"ada": "ada's own pass phrase", "ben": "ben's own pass phrase"}
BIN = Path(sys.executable).parent


class Machine:
    """
    A shell on the machine that Holdfast is installed on. It replaces the page's example values with the
    test's.
    """

    def __init__(self, servers, folder, endpoint):
        self.servers = servers
        self.folder = folder
        self.sellers_port = choose_ports(folder / "page.json", ["sellers"])["sellers"]
        # Without root, curl is not in a system folder.
        self.variables = {"PATH": f"{BIN}:{os.environ['PATH']}", "CURL_CA_BUNDLE": str(servers.ca.file)}
        self._ours = {
            "/etc/holdfast": str(folder / "etc"),
            "/var/lib/holdfast-bank": str(folder / "bank"),
            "postgresql://admin:PASSWORD@db.example.com:5432/holdfast": servers.database_url(),
            **{
                f"postgresql://{name}:PASSWORD@db.example.com:5432/holdfast": servers.database_url(
                    name, quote(password)
                )
                for name, password in PASSWORDS.items()
            },
            "https://acme.example.com": endpoint,
            "escrow.example.com:8470": f"{HOST}:{servers.ports['api']}",
            **dict.fromkeys(("payouts.example.com:8490", "console.example.com:8480"), HOST),
            "https://admin:PASSWORD@mq.example.com:15671": servers.management_url,
            "amqps://mq.example.com:5671/holdfast": servers.broker_url,
            # With TLS, as if the connector were on another machine.
            "http://127.0.0.1:8700": f"https://{HOST}:{servers.ports['bank']}",
        }
        shutil.copy(servers.ca.file, folder / "ca.pem")
        (folder / "etc").mkdir()
        for name in WEB_SERVERS:
            shutil.copy(servers.certificate, folder / "etc" / f"{name}.crt")
            shutil.copy(servers.key, folder / "etc" / f"{name}.key")
        (folder / "bank").mkdir()
        interface = f'[interface]\ncertificate = "{servers.certificate}"\ncertificate_key = "{servers.key}"\n'
        (folder / "bank" / "profile.toml").write_text(PROFILE + interface)

    def start(self, command, **options):
        ours = re.sub("|".join(map(re.escape, self._ours)), lambda found: self._ours[found[0]], command)
        # Its own session has no terminal, so passwords are read from standard input.
        return subprocess.Popen(
            ["sh", "-c", ours],
            cwd=self.folder,
            env=self.variables,
            start_new_session=True,
            text=True,
            **options,
        )

    def run(self, command, *, types=(), exit_code=0):
        process = self.start(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        printed, errors = process.communicate(
            "".join(f"{password}\n{password}\n" for password in types), timeout=200
        )
        assert process.returncode == exit_code, printed + errors
        return printed

    @contextmanager
    def running(self, command):
        """Run the workers on free ports, until all are ready; afterwards they must stop cleanly."""
        ports = choose_ports(self.folder / "ports.json", [process.name for process in PROCESSES.values()])
        for process in PROCESSES.values():
            path = self.folder / "etc" / f"{process.name}.env"
            path.write_text(path.read_text().replace(f"'{process.host_port}'", str(ports[process.name])))
        for name, port in {"console": 0, "sellers": self.sellers_port}.items():
            with (self.folder / "etc" / f"{name}.env").open("a") as file:
                file.write(f"HOLDFAST_{name.upper()}_PORT={port}\n")
        # The page takes the API's certificate for one that the system trusts.
        with (self.folder / "etc" / "relay.env").open("a") as file:
            file.write(f"SSL_CERT_FILE={self.servers.ca.file}\n")
        log = self.folder / "run.log"
        with log.open("w") as output:
            workers = self.start(f"exec {command}", stdout=output, stderr=output)
        try:
            for name, port in ports.items():
                wait_until(
                    lambda port=port: workers.poll() is not None or is_ready(port),
                    what=f"{name} is ready",
                    log=log.read_text,
                    poll_seconds=0.3,
                )
            assert workers.poll() is None, log.read_text()
            yield
        finally:
            workers.send_signal(signal.SIGTERM)
            exit_code = workers.wait(90)
        assert exit_code == 0, log.read_text()


def is_ready(port):
    try:
        return httpx.get(f"http://127.0.0.1:{port}/readyz", trust_env=False).is_success
    except httpx.TransportError:
        return False


class Endpoint(BaseHTTPRequestHandler):
    """A shop's webhook endpoint; it keeps each request in its server's `received`."""

    def do_POST(self):
        self.server.received.append(
            (self.rfile.read(int(self.headers["content-length"])), dict(self.headers))
        )
        self.send_response(204)
        self.end_headers()


@contextmanager
def running_endpoint():
    with ThreadingHTTPServer(("127.0.0.1", 0), Endpoint) as server:
        server.received = []
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()
