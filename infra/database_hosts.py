"""
Parse database URLs with libpq, so that validation sees the same hosts as the connection.

No other code parses the URL: any difference between two parsers could bypass the validation.
"""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.pq import PGconn

from infra.urls import UNENCODED_PASSWORD, has_host_after_authority

_SCHEME = re.compile(r"postgres(ql)?(\+\w+)?://")
# libpq ends the password at the first `@`, so a second one would put the rest of it into the host name.
_CREDENTIALS = re.compile(r"[^@/]*@")
_AT_IN_HOST = re.compile(r"[^@/]*(:[^@/]*@|@[^@/?])[^/?]*@")
_DEFAULT_PORT = "5432"
_MAX_PORT = 65_535
# Nothing listens at this path, so libpq validates the parameters but cannot connect.
_NOWHERE = "/nonexistent"
_NEVER_WRITABLE = frozenset({"read-only", "standby"})
_WRITABLE = frozenset({"read-write", "primary"})


class BadDatabaseUrl(ValueError):
    """The URL cannot open a session; the message contains nothing that may be a password."""


@dataclass(frozen=True, slots=True)
class Host:
    """One host that libpq tries: a name, an address or a socket directory; `address` is `hostaddr`."""

    name: str
    address: str
    port: str

    def __str__(self) -> str:
        return f"{self.name or self.address or 'localhost'}:{self.port}"


def conninfo_of(url: str) -> dict[str, str]:
    """
    Return a URL's connection parameters, ignoring any driver name in its scheme.

    Raises:
        BadDatabaseUrl: it is not a URL of PostgreSQL, or libpq does not know a parameter of it.
    """
    scheme = _SCHEME.match(url)
    if scheme is None:
        raise BadDatabaseUrl("must be a URL of PostgreSQL, postgresql://user:password@host:port/database")
    address = url[scheme.end() :]
    credentials = _CREDENTIALS.match(address)
    if _AT_IN_HOST.match(address) or has_host_after_authority(
        address[credentials.end() if credentials else 0 :]
    ):
        raise BadDatabaseUrl(UNENCODED_PASSWORD)
    try:
        found = conninfo_to_dict("postgresql://" + address)
    except psycopg.Error as error:
        raise BadDatabaseUrl(_without_secrets(str(error))) from None
    fields = {name: str(value) for name, value in found.items() if value is not None}
    hosts_of(fields)
    return fields


def hosts_of(fields: Mapping[str, str]) -> tuple[Host, ...]:
    """Return every host that libpq would try to connect to, in order.

    Raises:
        BadDatabaseUrl: the numbers of names, addresses and ports do not match.
    """
    names = fields["host"].split(",") if "host" in fields else []
    addresses = fields["hostaddr"].split(",") if "hostaddr" in fields else []
    count = len(addresses) or len(names) or 1
    ports = fields.get("port", "").split(",")
    if names and addresses and len(names) != len(addresses):
        raise BadDatabaseUrl(f"has {len(names)} hosts and {len(addresses)} addresses (hostaddr)")
    if len(ports) not in {1, count}:
        raise BadDatabaseUrl(f"has {count} hosts and {len(ports)} ports: name one for each, or one for all")
    for port in ports:
        if port and not (port.isascii() and port.isdigit() and 0 < int(port) <= _MAX_PORT):
            raise BadDatabaseUrl(f"has a port that is not a number from 1 to {_MAX_PORT}")
    ports = ports * count if len(ports) == 1 else ports
    return tuple(
        Host(name, address, port or _DEFAULT_PORT)
        for name, address, port in zip(
            names or [""] * count, addresses or [""] * count, ports[:count], strict=True
        )
    )


def check_database_url(url: str) -> str:
    """Validate a database URL for read-write sessions, and return it.

    Raises:
        BadDatabaseUrl: the URL is unusable; the message says why.
    """
    target = conninfo_of(url).get("target_session_attrs", "")
    if target in _NEVER_WRITABLE:
        raise BadDatabaseUrl(f"target_session_attrs={target} never selects a writable server")
    return url


def check_reading_url(url: str) -> str:
    """Validate a database URL for read-only sessions, and return it.

    Raises:
        BadDatabaseUrl: the URL is unusable; the message says why.
    """
    conninfo_of(url)
    return url


def refused_value(url: str) -> str | None:
    """
    Return libpq's error for an invalid value, such as `sslmode=verify-ful`; None if all are valid.

    libpq validates values only on connecting, so connect with the same values to a nonexistent socket.
    """
    fields = conninfo_of(url)
    elsewhere = {"host", "hostaddr", "port", "service", "servicefile", "passfile"}
    values = {name: value for name, value in fields.items() if name not in elsewhere}
    # A dummy password stops libpq from reading a password file.
    nowhere = {"host": _NOWHERE, "password": "-"}
    probe = PGconn.connect_start(make_conninfo(**values | nowhere).encode())
    error_text = probe.error_message.decode(errors="replace").partition("\n")[0]
    probe.finish()
    # libpq looks up PGSERVICE first; that error is not about the URL.
    return None if error_text.startswith("connection to server") or " service " in error_text else error_text


def database_place(url: str) -> str:
    """Describe a database URL by its hosts and name, without user and password."""
    fields = conninfo_of(url)
    return f"{','.join(map(str, hosts_of(fields)))}/{fields.get('dbname', '')}"


def unaimed_hosts(url: str) -> int:
    """Count the hosts of a multi-host URL whose `target_session_attrs` allows a standby; else 0."""
    fields = conninfo_of(url)
    hosts = len(hosts_of(fields))
    target = fields.get("target_session_attrs") or os.environ.get("PGTARGETSESSIONATTRS", "")
    return hosts if hosts > 1 and target not in _WRITABLE else 0


def _without_secrets(error_text: str) -> str:
    """Reduce a parser error to its kind; the text it quotes may be part of the password."""
    unknown = re.search(r'URI query parameter: "([a-z_]+)"', error_text)
    if unknown is not None and "@" not in error_text:
        return f"has a parameter that is unknown to libpq or malformed: {unknown[1]}"
    kind = error_text.partition(': "')[0].partition("\n")[0]
    return f"{kind}; percent-encode special characters in the user name and password"
