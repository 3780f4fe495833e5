"""A TLS server's certificate, which is read again when its files change."""

import ssl
import threading
import time
from collections.abc import Callable
from pathlib import Path

import structlog
from cryptography import x509

from infra.observability.metrics import TLS_CERTIFICATE_REMAINING_SECONDS

log = structlog.get_logger(__name__)


class BadCertificate(OSError):
    """A certificate or its key cannot be used; the message names the file."""


def load_certificate(certificate: Path, key: Path) -> tuple[ssl.SSLContext, float]:
    """
    Return a server context, and the Unix time at which its certificate expires.

    Raises:
        BadCertificate: a file is unreadable or malformed, or the two do not belong together.
    """
    try:
        # OpenSSL's errors do not say which file it could not open.
        key.open("rb").close()
        expires_at = x509.load_pem_x509_certificate(certificate.read_bytes()).not_valid_after_utc
    except OSError as error:
        raise BadCertificate(f"cannot read {error.filename}: {error.strerror}") from None
    except ValueError:
        raise BadCertificate(f"{certificate} is not a certificate in PEM") from None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        # Without a password, OpenSSL would prompt for one.
        context.load_cert_chain(certificate, key, password="")
    except OSError as error:
        raise BadCertificate(f"{key} is not the unencrypted key of {certificate}: {error}") from None
    return context, expires_at.timestamp()


def context_factory(
    server: str, certificate: Path | None, key: Path | None
) -> Callable[..., ssl.SSLContext] | None:
    """
    Return uvicorn's `ssl_context_factory`, or None without a certificate. Its file may also hold the key.

    Raises:
        BadCertificate: as `load_certificate`.
    """
    if certificate is None:
        return None
    served = _RenewableCertificate(server, certificate, key or certificate)
    return lambda *_: served.context


class _RenewableCertificate:
    """Serves the newest usable pair of files to each new connection, and exports its remaining lifetime."""

    def __init__(self, server: str, certificate: Path, key: Path) -> None:
        self._files = certificate, key
        self._lock = threading.Lock()
        self._seen = self._find_versions()
        self.context, self._expires_at = load_certificate(*self._files)
        self._newest = self.context
        # OpenSSL calls this in every handshake, also if the client sends no server name.
        self.context.sni_callback = self._choose
        TLS_CERTIFICATE_REMAINING_SECONDS.labels(server).set_function(self._find_remaining_seconds)

    def _choose(self, connection: ssl.SSLSocket | ssl.SSLObject, *_: object) -> None:
        self._refresh()
        connection.context = self._newest

    def _find_remaining_seconds(self) -> float:
        self._refresh()
        return self._expires_at - time.time()

    def _refresh(self) -> None:
        with self._lock:
            versions = self._find_versions()
            if versions == self._seen:
                return
            self._seen = versions
            try:
                self._newest, self._expires_at = load_certificate(*self._files)
            except BadCertificate as error:
                # A renewal replaces the two files one after the other.
                log.warning("certificate_not_loaded", problem=str(error))
            else:
                log.info("certificate_loaded", file=str(self._files[0]))

    def _find_versions(self) -> list[tuple[int, int, int]] | None:
        """Follow symbolic links, which is how certbot and Kubernetes replace the files."""
        try:
            return [
                (status.st_ino, status.st_size, status.st_ctime_ns) for status in map(Path.stat, self._files)
            ]
        except OSError:
            return None
