"""A web server presents a renewed certificate at once, and has the memory for all its TLS connections."""

import re
import socket
import ssl
import tracemalloc
from contextlib import ExitStack, contextmanager
from urllib.parse import urlsplit

import pytest
from prometheus_client import REGISTRY
from starlette.responses import Response

from holdfast.deploy.processes import memory_limit_mib
from holdfast.gateway.connections import BoundedProtocol
from holdfast.launcher.catalogue import PROCESSES
from holdfast.web_server import Listener, listening
from infra.server_certificate import load_certificate
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa


@contextmanager
def serving(certificate, key):
    """Yield a function that sends a request on a new connection, which stays open."""
    listener = Listener(name="api", address="127.0.0.1", port=0, tls_certificate=certificate, tls_key=key)
    with (
        listening(Response(), listener, drain_seconds=1, http=BoundedProtocol, interface="asgi3") as (url, _),
        ExitStack() as leaving,
    ):

        def connect(ca):
            plain = socket.create_connection(("127.0.0.1", urlsplit(url).port), timeout=60)
            context = ssl.create_default_context(cafile=ca.file)
            # For an address, the client sends no server name.
            return request(leaving.enter_context(context.wrap_socket(plain, server_hostname="127.0.0.1")))

        yield connect


def request(client):
    client.sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    assert client.recv(1_000).startswith(b"HTTP/1.1 200")
    return client


def test_renewed_certificate_is_served_once_its_key_is_also_present(tmp_path):
    old = ThrowawayCa(tmp_path, "old")
    new = ThrowawayCa(tmp_path, "new")
    (certificate, key) = old.issue("127.0.0.1")
    (new_certificate, new_key) = new.issue("127.0.0.1")
    with serving(certificate, key) as connect:
        earlier = connect(old)
        new_certificate.replace(certificate)
        connect(old)
        key.unlink()
        connect(old)
        key.symlink_to(new_key)
        connect(new)
        request(earlier)
        remaining = REGISTRY.get_sample_value("holdfast_tls_certificate_remaining_seconds", {"server": "api"})
        assert remaining == pytest.approx(86_400, abs=3_600)


def test_error_names_the_unusable_certificate_or_key_file(tmp_path):
    certificate, key = ThrowawayCa(tmp_path, "ca").issue("a")
    _, other_key = ThrowawayCa(tmp_path, "other").issue("a")
    for files, expected in (
        ((certificate, tmp_path), f"cannot read {tmp_path}:"),
        ((key, key), f"{key} is not a certificate"),
        ((certificate, other_key), f"{other_key} is not the unencrypted key of {certificate}"),
    ):
        with pytest.raises(OSError, match=re.escape(expected)):
            load_certificate(*files)


def test_maximum_number_of_tls_connections_fits_the_deployed_memory_limit(tmp_path):
    ca = ThrowawayCa(tmp_path, "ca")
    count = 50
    with serving(*ca.issue("127.0.0.1")) as connect:
        connect(ca)
        tracemalloc.start()
        try:
            for _ in range(count):
                connect(ca)
            python_bytes = tracemalloc.get_traced_memory()[0] / count
        finally:
            tracemalloc.stop()
    # What tracemalloc does not see: OpenSSL's buffers, and the rest of a busy process.
    needed_mib = BoundedProtocol.MAX_CONNECTIONS * (python_bytes + (48 << 10)) / (1 << 20) + 400
    assert needed_mib < min(memory_limit_mib(PROCESSES[name]) for name in ("api", "sellers"))
