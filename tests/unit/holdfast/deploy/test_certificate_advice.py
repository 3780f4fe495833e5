"""`holdfast init` gives the remedy that fits the reason for which a certificate is refused."""

import socket
import ssl
import threading
from contextlib import suppress

import pytest

from accounting.errors import CommandFailed
from holdfast.deploy.broker_admin import BrokerAdmin, require_listener
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa


@pytest.fixture(autouse=True)
def _as_strict_as_python_3_13(monkeypatch):
    create = ssl.create_default_context

    def create_strict(**options):
        context = create(**options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", create_strict)


@pytest.mark.parametrize(
    "connect",
    [
        lambda place: require_listener(f"amqps://{place}"),
        lambda place: BrokerAdmin(f"https://admin:secret@{place}", "holdfast").read(),
    ],
    ids=["amqp", "management"],
)
@pytest.mark.parametrize(
    ("fault", "remedy"),
    [
        ("no key usage", "keyUsage=keyCertSign"),
        ("another name", "use a host name that"),
        ("another authority", "--ca-for database"),
        ("no file", "name the certificate authority with --ca-file"),
    ],
)
def test_refused_certificate_is_reported_with_the_matching_remedy(connect, fault, remedy, tmp_path):
    ca = ThrowawayCa(tmp_path, "ca", has_key_usage=fault != "no key usage")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*ca.issue("other.invalid" if fault == "another name" else "127.0.0.1"))
    trusted = ThrowawayCa(tmp_path, "other") if fault == "another authority" else ca
    query = "" if fault == "no file" else f"?cacertfile={trusted.file}"

    def greet():
        with suppress(OSError):
            context.wrap_socket(listener.accept()[0], server_side=True).close()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=greet, daemon=True).start()
        with pytest.raises(CommandFailed, match=remedy):
            connect(f"127.0.0.1:{listener.getsockname()[1]}/{query}")
