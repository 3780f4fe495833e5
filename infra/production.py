"""
Checks for settings that are forbidden in production.

Pure functions from URLs and flags to error messages. Each message starts with the offending variable and
never repeats its value, because URLs carry passwords.
"""

import ipaddress
from collections.abc import Iterator, Mapping
from itertools import pairwise
from urllib.parse import parse_qs, unquote, urlsplit

from infra.database_hosts import conninfo_of, hosts_of

# Defaults of installers, images and examples, and common placeholders.
_WELL_KNOWN_PASSWORDS = frozenset(
    {"admin", "changeme", "default", "example", "guest", "holdfast", "password", "postgres", "rabbitmq"}
    | {"root", "secret", "test", "123456", "change-me"}
)
_MIN_PASSWORD_CHARACTERS = 12
# An hour, in which a seller can notice a new password or destination and have it stopped.
_MIN_COOLING_OFF_SECONDS = 3_600
# The contract's 30 days.
_MAX_SIGNATURE_AGE_SECONDS = 30 * 86_400
# OWASP's weakest equal choices for Argon2id: 7 MiB, and memory times iterations of about 34 MiB.
_MIN_ARGON2_MEMORY_KIB = 7_168
_MIN_ARGON2_WORK_KIB = 35_840


def is_loopback(host: str) -> bool:
    """Whether what is sent to this host never leaves the machine; a path is a Unix socket."""
    host = host.strip("[]")
    if host == "localhost" or host.startswith("/"):
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def broker_problems(url: str) -> Iterator[str]:
    """Report problems with HOLDFAST_BROKER_URL in production."""
    parts = urlsplit(url)
    if set(parse_qs(parts.query, keep_blank_values=True)) - {"cacertfile"}:
        yield "HOLDFAST_BROKER_URL may carry no parameter but cacertfile in production"
    if parts.scheme != "amqps" and not is_loopback(parts.hostname or ""):
        yield "HOLDFAST_BROKER_URL must be amqps:// in production, unless RabbitMQ is on this machine"
    user = unquote(parts.username or "")
    if user in {"", "guest"}:
        yield "HOLDFAST_BROKER_URL must name a dedicated user in production, not guest"
    yield from _password_problems("HOLDFAST_BROKER_URL", user, unquote(parts.password or ""))


def database_problems(variable: str, url: str) -> Iterator[str]:
    """Report problems with a PostgreSQL URL in production."""
    given = conninfo_of(url)
    if given.keys() & {"service", "servicefile"}:
        # Parameters from a service file would bypass these checks.
        yield f"{variable} must not name a service file's entry in production: put all parameters in the URL"
    places = [host.address or host.name for host in hosts_of(given)]
    if not all(places):
        # libpq would fall back to PGHOST, which is not checked.
        yield f"{variable} must name each of its hosts in production"
    # The certificate is for the name, and libpq connects to the address: to skip TLS, both must be local.
    names_and_addresses = [part for host in hosts_of(given) for part in (host.name, host.address) if part]
    if not all(map(is_loopback, names_and_addresses)) and given.get("sslmode") != "verify-full":
        yield (
            f"{variable} must have sslmode=verify-full in production, unless PostgreSQL is on this machine"
        )
    if given.get("user") == "postgres":
        yield f"{variable} must name a dedicated user in production, not postgres"
    password = given.get("password", "")
    # Peer authentication, a client certificate or a password file needs no password in the environment.
    by_other_means = given.keys() & {"passfile", "sslcert"} or all(place.startswith("/") for place in places)
    if password or not by_other_means:
        yield from _password_problems(variable, given.get("user", ""), password)


def libpq_problems(environment: Mapping[str, str]) -> Iterator[str]:
    """Report libpq environment variables that could redirect a connection away from the URL's host."""
    # With PGHOSTADDR libpq connects there, also where the URL says localhost and therefore needs no TLS.
    for name in ("PGHOSTADDR", "PGSERVICE", "PGSERVICEFILE"):
        if environment.get(name):
            yield f"{name} must not be set in production: name the host in HOLDFAST_DATABASE_URL"


def http_problems(variable: str, url: str) -> Iterator[str]:
    """Report problems with an HTTP URL in production."""
    parts = urlsplit(url)
    if parts.scheme != "https" and not is_loopback(parts.hostname or ""):
        yield f"{variable} must be https in production"


def encryption_key_problems(variable: str, raw: bytes) -> Iterator[str]:
    """Report an encryption key that is evidently not random."""
    if len(set(raw)) == 1:
        yield f"{variable} must be random: it is one repeated byte"
    elif len({(after - before) % 256 for before, after in pairwise(raw)}) == 1:
        yield f"{variable} must be random: its bytes count up, as a placeholder's do"
    elif raw.isascii() and raw.decode("ascii").isprintable():
        yield f"{variable} must be random: it is readable text"


def floor_problems(
    *, cooling_off_s: int, signature_max_age_s: int, argon2_memory_kib: int, argon2_iterations: int
) -> Iterator[str]:
    """Report security settings that are weaker than production allows."""
    if cooling_off_s < _MIN_COOLING_OFF_SECONDS:
        yield f"HOLDFAST_COOLING_OFF_SECONDS must be at least {_MIN_COOLING_OFF_SECONDS} in production"
    if signature_max_age_s > _MAX_SIGNATURE_AGE_SECONDS:
        yield (
            f"HOLDFAST_SIGNATURE_MAX_AGE_SECONDS must be at most {_MAX_SIGNATURE_AGE_SECONDS} in production"
        )
    if argon2_memory_kib < _MIN_ARGON2_MEMORY_KIB:
        yield f"HOLDFAST_ARGON2_MEMORY_KIB must be at least {_MIN_ARGON2_MEMORY_KIB} in production"
    if argon2_memory_kib * argon2_iterations < _MIN_ARGON2_WORK_KIB:
        yield (
            f"HOLDFAST_ARGON2_ITERATIONS times HOLDFAST_ARGON2_MEMORY_KIB must be at least"
            f" {_MIN_ARGON2_WORK_KIB} in production"
        )


def _password_problems(variable: str, user: str, password: str) -> Iterator[str]:
    if not password:
        yield f"{variable} must carry a password in production"
    elif password.lower() in _WELL_KNOWN_PASSWORDS or password == user:
        yield f"{variable} carries a well-known password"
    elif len(password) < _MIN_PASSWORD_CHARACTERS:
        yield f"{variable} carries a password of fewer than {_MIN_PASSWORD_CHARACTERS} characters"
