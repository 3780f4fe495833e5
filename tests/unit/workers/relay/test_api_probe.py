"""The relay's check that the API is reachable, and the setting for its URL."""

import socket
import ssl
import threading
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from holdfast.gateway.routes import KEYS_PATH, READY_PARAMETER
from infra.settings import SettingsError, parse_settings
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa
from workers.relay.api_check import ApiProbe

# A reserved name, which only the parameter `address` leads to the test's server.
HOST = "escrow.shop.test"
CHECKED_PATH = f"{KEYS_PATH}?{READY_PARAMETER}=true"
KEYS = b'{"keys":[]}'


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.requests.append((self.headers["Host"], self.path))
        with suppress(OSError):
            self.server.respond(self)

    def log_message(self, *_arguments):
        pass


def answering(status=200, body=KEYS):
    def respond(handler):
        handler.send_response(status)
        handler.send_header("Content-Length", str(len(body)))
        handler.send_header("Location", "/elsewhere")
        handler.end_headers()
        handler.wfile.write(body)

    return respond


class Proxy(ThreadingHTTPServer):
    """A stand-in for the TLS proxy in front of the API."""

    def __init__(self, ca, respond):
        super().__init__(("127.0.0.1", 0), Handler)
        self.respond = respond
        self.requests = []
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(*ca.issue(HOST))
        self.socket = self.tls.wrap_socket(self.socket, server_side=True)
        self.host = f"{HOST}:{self.server_port}"
        self.url = f"https://{self.host}/?address=127.0.0.1&cacertfile={ca.file}"


@pytest.fixture
def ca(tmp_path):
    return ThrowawayCa(tmp_path, "ca")


@pytest.fixture
def serve(ca):
    with ExitStack() as leaving:

        def start(respond):
            proxy = leaving.enter_context(Proxy(ca, respond))
            threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
            leaving.callback(proxy.shutdown)
            return proxy

        yield start


@pytest.fixture
def closed_port():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield unused.getsockname()[1]


def test_probe_connects_to_the_given_address_with_the_public_host_name(serve):
    proxy = serve(answering())
    assert ApiProbe(proxy.url).find_problem() is None
    assert proxy.requests == [(proxy.host, CHECKED_PATH)]


@pytest.mark.parametrize(
    ("path", "prefix"), [("/escrow/", "/escrow"), ("/v1", ""), ("/v1/", ""), ("/escrow/v1", "/escrow")]
)
def test_the_probe_keeps_a_path_prefix_and_does_not_repeat_the_version(serve, path, prefix):
    proxy = serve(answering())
    assert ApiProbe(proxy.url.replace("/?", f"{path}?")).find_problem() is None
    assert proxy.requests == [(proxy.host, prefix + CHECKED_PATH)]


def test_the_probe_ignores_proxy_variables(serve, monkeypatch, closed_port):
    monkeypatch.delenv("no_proxy", raising=False)
    monkeypatch.delenv("NO_PROXY", raising=False)
    monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{closed_port}")
    assert ApiProbe(serve(answering()).url).find_problem() is None


@pytest.mark.parametrize(
    ("respond", "problem"),
    [
        (answering(502), "status 502"),
        (answering(302), "status 302"),
        (answering(body=b"<h1>Back soon</h1>"), "the answer is not that of Holdfast's API"),
        (answering(body=b" " * (2 << 20) + KEYS), "the answer is not that of Holdfast's API"),
    ],
    ids=["api stopped", "redirect", "maintenance page", "too large"],
)
def test_unexpected_status_or_body_is_reported(serve, respond, problem):
    assert ApiProbe(serve(respond).url).find_problem() == problem


def test_refused_connection_is_reported(closed_port):
    assert "refused" in ApiProbe(f"http://127.0.0.1:{closed_port}").find_problem()


def test_certificate_that_expires_between_checks_is_reported(serve, ca):
    proxy = serve(answering())
    probe = ApiProbe(proxy.url)
    assert probe.find_problem() is None
    proxy.tls.load_cert_chain(*ca.issue(HOST, days=-1 / 1_440))
    assert "certificate has expired" in probe.find_problem()


def test_certificate_for_another_host_name_is_reported(serve, ca):
    proxy = serve(answering())
    proxy.tls.load_cert_chain(*ca.issue("127.0.0.1"))
    assert "Hostname mismatch" in ApiProbe(proxy.url).find_problem()


def never_answer(handler):
    handler.rfile.read(1)


def trickle(handler):
    handler.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
    while not threading.Event().wait(0.02):
        handler.wfile.write(b" ")


@pytest.mark.parametrize("respond", [never_answer, trickle])
def test_response_that_never_completes_is_reported_as_a_timeout(serve, respond):
    assert ApiProbe(serve(respond).url, timeout_seconds=0.2).find_problem() == "no answer within 0.2 seconds"


def read_setting(value):
    variables = {
        "HOLDFAST_BROKER_URL": "amqp://127.0.0.1",
        "HOLDFAST_DATABASE_URL": "postgresql:///holdfast",
        "HOLDFAST_ENCRYPTION_KEY": "A" * 43 + "=",
        "HOLDFAST_API_CHECK_URL": value,
    }
    return parse_settings(variables).api_check_url


def test_an_empty_setting_switches_the_check_off():
    assert read_setting("") is None


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        (HOST, "valid URL"),
        (f"https://ada:secret@{HOST}", "no user"),
        (f"https://{HOST}/?adress=127.0.0.1", "only the parameters address and cacertfile"),
        (f"https://{HOST}/?address=127.0.0.1&address=::1", "once each"),
        (f"https://{HOST}/?address=caddy", "must be an IP address"),
        (f"https://{HOST}/?cacertfile=/missing.pem", "cannot load cacertfile"),
    ],
)
def test_a_wrong_setting_is_refused_with_its_cause(value, cause):
    with pytest.raises(SettingsError, match=f"HOLDFAST_API_CHECK_URL: .*{cause}"):
        read_setting(value)
