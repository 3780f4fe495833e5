"""`holdfast doctor` warns of the certificates that connections depend on, and of no others."""

import socket
import ssl
import threading
from contextlib import ExitStack, suppress

import pytest

from holdfast.doctor.certificates import check_certificates
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa

HOST = "127.0.0.1"


def answer(listener, context):
    """Agree to TLS as PostgreSQL does, and complete the handshake."""
    with suppress(OSError), listener.accept()[0] as plain:
        plain.recv(8)
        plain.sendall(b"S")
        context.wrap_socket(plain, server_side=True).close()


@pytest.fixture
def examine(monkeypatch):
    """Serve each pair of files on a port; return the results for a database URL that names them all."""
    monkeypatch.setenv("HOLDFAST_BROKER_URL", "amqp://user:password@127.0.0.1/")
    monkeypatch.delenv("HOLDFAST_BROKER_MANAGEMENT_URL", raising=False)

    def run(query, *pairs):
        with ExitStack() as stack:
            listeners = [stack.enter_context(socket.create_server((HOST, 0))) for _ in pairs]
            hosts = ",".join(f"{HOST}:{listener.getsockname()[1]}" for listener in listeners) or HOST
            for listener, pair in zip(listeners, pairs, strict=True):
                if pair is None:
                    listener.close()
                    continue
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                context.load_cert_chain(*pair)
                threading.Thread(target=answer, args=(listener, context), daemon=True).start()
            monkeypatch.setenv("HOLDFAST_DATABASE_URL", f"postgresql://user:password@{hosts}/db?{query}")
            return list(check_certificates())

    return run


def trusting(file):
    return f"sslmode=verify-full&sslrootcert={file}"


@pytest.mark.parametrize(
    ("authority_days", "server_days", "expected"),
    [
        (11, 11, "ok: none expires within 10 days"),
        (11, 10, "warning: the certificate of the database at 127.0.0.1:"),
        (10, 11, "warning: the authority CN=ca expires on "),
    ],
)
def test_expiring_certificate_is_a_warning_ten_days_ahead(
    examine, tmp_path, authority_days, server_days, expected
):
    ca = ThrowawayCa(tmp_path, "ca", days=authority_days)
    [found] = examine(trusting(ca.file), ca.issue(HOST, days=server_days))
    assert f"{found.level}: {found.detail}".startswith(expected)


def test_expiring_ca_is_reported_while_any_host_still_uses_it(examine, tmp_path):
    old = ThrowawayCa(tmp_path, "old")
    new = ThrowawayCa(tmp_path, "new", days=90)
    (both := tmp_path / "both.pem").write_text(old.file.read_text() + new.file.read_text())
    [found] = examine(trusting(both), new.issue(HOST), old.issue(HOST, days=90))
    assert found.detail.startswith("the authority CN=old expires")
    assert [finding.level for finding in examine(trusting(both), new.issue(HOST))] == ["ok"]


def test_expiring_database_client_certificate_is_reported(examine, tmp_path):
    ca = ThrowawayCa(tmp_path, "ca", days=90)
    client, _ = ca.issue("ada", days=3)
    [found] = examine(f"{trusting(ca.file)}&sslcert={client}", ca.issue(HOST))
    assert found.detail.startswith(f"the certificate of the database login in {client} expires")


def test_unreachable_host_or_untrusted_certificate_is_a_warning(examine, tmp_path):
    ca = ThrowawayCa(tmp_path, "ca", days=90)
    other = ThrowawayCa(tmp_path, "other", days=90)
    refused, down = examine(trusting(ca.file), other.issue(HOST), None)
    assert (refused.level, down.level) == ("warning", "warning")
    assert "is refused: unable to get local issuer" in refused.detail
    assert down.detail.startswith("not checked for the database at")


@pytest.mark.parametrize("query", ["", "sslmode=require"])
def test_certificate_is_not_checked_if_the_url_does_not_verify_it(examine, query):
    assert examine(query) == []
