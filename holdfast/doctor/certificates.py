"""Warn before a certificate expires without which no process could connect to the database or the broker."""

import os
import socket
import ssl
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from cryptography import x509

from accounting.actions.policy import Resource
from accounting.errors import one_line
from holdfast.doctor.diagnosis import Diagnosis, settings_of
from holdfast.doctor.running import DoctorCheck, run_checks
from infra.database_hosts import conninfo_of, hosts_of
from infra.tls import split_ca_file, verifying_context

_NAME: Final = "certificates"
_WARN_AHEAD: Final = timedelta(days=10)
_SOCKET_SECONDS: Final = 2.0
_ALL_SERVERS_SECONDS: Final = 7.0
_TLS_PORTS: Final = {"amqps": 5671, "https": 443}
# PostgreSQL's SSLRequest message: its length, and its code.
_SSL_REQUEST: Final = struct.pack("!II", 8, 80877103)
_PAGE: Final = "docs/operate/rotate-secrets.md"
_RENEW: Final = f'renew the certificate: see "Renew certificates" in {_PAGE}'
_REPLACE: Final = f'replace the authority: see "Replace the certificate authority" in {_PAGE}'


@dataclass(frozen=True, slots=True)
class _Server:
    """A server whose certificate the processes verify."""

    title: str
    host: str
    port: int
    ca_file: str | None
    """None for the system's authorities."""
    address: str = ""
    is_postgres: bool = False

    def __str__(self) -> str:
        return f"{self.title} at {self.host}:{self.port}"


def check_certificates() -> Iterator[Diagnosis]:
    """Check each host of each URL, and so a standby too. Connections that verify nothing have no result."""
    servers: list[_Server] = []
    found: list[Diagnosis] = []
    if (settings := settings_of(Resource.DATABASE)) is not None:
        fields = _with_environment(conninfo_of(settings.database_url))
        servers += _database_servers(fields)
        if servers and "sslcert" in fields:
            found += _check_client(Path(fields["sslcert"]))
    if (settings := settings_of(Resource.BROKER)) is not None:
        servers += _server_of("the broker", str(settings.broker_url))
        servers += _server_of("the management API", str(settings.broker_management_url or ""))
    checks = [DoctorCheck(_NAME, partial(_check_server, server)) for server in servers]
    found += run_checks(checks, seconds=_ALL_SERVERS_SECONDS)
    yield from found
    if servers and not found:
        yield Diagnosis(_NAME, True, f"none expires within {_WARN_AHEAD.days} days")


def _with_environment(fields: dict[str, str]) -> dict[str, str]:
    """Add the parameters that libpq takes from the environment if the URL lacks them."""
    names = ("host", "hostaddr", "port", "sslmode", "sslrootcert", "sslcert")
    from_environment = {name: os.environ.get(f"PG{name.upper()}") for name in names}
    return {name: value for name, value in from_environment.items() if value} | fields


def _database_servers(fields: dict[str, str]) -> Iterator[_Server]:
    mode = fields.get("sslmode", "")
    ca_file = fields.get("sslrootcert")
    # libpq also verifies in the mode `require`, if it has an authority.
    if not (mode.startswith("verify-") or ca_file == "system" or (mode == "require" and ca_file)):
        return
    ca_file = None if ca_file == "system" else ca_file or os.path.expanduser("~/.postgresql/root.crt")  # noqa: PTH111
    for host in hosts_of(fields):
        name = host.address if host.name[:1] in {"", "/", "@"} else host.name
        # A Unix socket has no TLS.
        if name:
            yield _Server(
                title="the database",
                host=name,
                port=int(host.port),
                ca_file=ca_file,
                address=host.address,
                is_postgres=True,
            )


def _server_of(title: str, url: str) -> Iterator[_Server]:
    parts = urlsplit(url)
    if parts.scheme in _TLS_PORTS and parts.hostname:
        yield _Server(title, parts.hostname, parts.port or _TLS_PORTS[parts.scheme], split_ca_file(url)[1])


def _check_server(server: _Server) -> Iterator[Diagnosis]:
    """Give warnings only: if the processes cannot connect, the server's own check reports the error."""
    try:
        chain = _fetch_chain(server)
    except ssl.SSLCertVerificationError as error:
        detail = f"the certificate of {server} is refused: {error.verify_message}"
        yield Diagnosis(_NAME, True, detail, f"renew it, or its authority: see {_PAGE}")
    except OSError as error:
        yield Diagnosis(_NAME, True, f"not checked for {server}: {one_line(error)}", "check that server")
    else:
        yield from _find_expiring(chain, str(server))


def _check_client(file: Path) -> Iterator[Diagnosis]:
    try:
        chain = x509.load_pem_x509_certificates(file.read_bytes())
    except OSError, ValueError:
        yield Diagnosis(_NAME, True, f"not checked: {file} is no readable certificate", "correct `sslcert`")
    else:
        yield from _find_expiring(chain, f"the database login in {file}")


def _find_expiring(chain: Sequence[x509.Certificate], owner: str) -> Iterator[Diagnosis]:
    now = datetime.now(UTC)
    for position, certificate in enumerate(chain):
        ends_at = certificate.not_valid_after_utc
        if ends_at - now < _WARN_AHEAD:
            if position == 0:
                what = f"the certificate of {owner}"
                remedy = _RENEW
            else:
                what = f"the authority {certificate.subject.rfc4514_string()}"
                remedy = _REPLACE
            verb = "expires" if ends_at > now else "expired"
            yield Diagnosis(_NAME, True, f"{what} {verb} on {ends_at:%Y-%m-%d %H:%M} UTC", remedy)


def _fetch_chain(server: _Server) -> list[x509.Certificate]:
    """
    Return the server's certificate and the authorities that it depends on, without logging in.

    The CA file's other authorities are left out: a bundle nearly always has one that is about to expire.
    """
    context = verifying_context(server.ca_file)
    # Only the dates matter here, and libpq has rules of its own for names and extensions.
    context.check_hostname = False
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if server.is_postgres:
        context.verify_flags &= ~ssl.VERIFY_X509_PARTIAL_CHAIN
    with socket.create_connection((server.address or server.host, server.port), _SOCKET_SECONDS) as plain:
        if server.is_postgres:
            plain.sendall(_SSL_REQUEST)
            if plain.recv(1) != b"S":
                raise OSError("it does not offer TLS")
        with context.wrap_socket(plain, server_hostname=server.host) as secure:
            return [
                x509.load_der_x509_certificate(certificate) for certificate in secure.get_verified_chain()
            ]
