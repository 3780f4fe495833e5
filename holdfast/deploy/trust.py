"""Which servers `holdfast init --ca-file` applies to, and what to do about a certificate that is refused."""

from collections.abc import Collection
from enum import StrEnum
from pathlib import Path
from typing import Final

from accounting.errors import BadUsage
from infra.files import read_text

SERVICES_FILE: Final = "ca-for"

# By OpenSSL's reason, which is never translated.
_STRICT_CHECKS: Final = ("key usage", "key identifier", "basic constraints")


class Service(StrEnum):
    """A server that Holdfast connects to. The broker includes its management API."""

    DATABASE = "database"
    BROKER = "broker"
    BANK = "bank"


def find_services(folder: Path, given: Collection[Service]) -> frozenset[Service]:
    """
    Return the servers that are verified against the CA file: those of the first run, else the given or all.

    Raises:
        BadUsage: the first run named others.
    """
    path = folder / SERVICES_FILE
    if not path.exists():
        return frozenset(given or Service)
    stored = set(read_text(path).split())
    if not stored or not stored <= {*Service} or (given and stored != {*given}):
        raise BadUsage(
            f"{path} says {' '.join(sorted(stored))}: leave out --ca-for, or correct the URLs and that file"
        )
    return frozenset(map(Service, stored))


def certificate_remedy(error: BaseException, *, has_ca_file: bool) -> str | None:
    """Return what to do if the error is a refused certificate of the broker's."""
    reason = str(error).lower()
    if "certificate_verify_failed" not in reason:
        return None
    if any(words in reason for words in _STRICT_CHECKS):
        return (
            "since Python 3.13, certificates must conform to RFC 5280: issue the authority's with critical"
            " basicConstraints and keyUsage=keyCertSign, and the server's with an authorityKeyIdentifier"
        )
    if "mismatch" in reason:
        return "use a host name that the server's certificate lists"
    if "expired" in reason or "not yet valid" in reason:
        return "renew the certificate, or correct this machine's clock"
    if has_ca_file:
        return (
            "add its authority to the CA file; if it is a public one, limit --ca-file to the other servers,"
            " as with --ca-for database"
        )
    return "name the certificate authority with --ca-file"
