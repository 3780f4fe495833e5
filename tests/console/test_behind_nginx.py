"""The console behind two real nginx servers: one ends TLS on a port of its own, and one balances."""

import http.client
import os
import shutil
import socket
import ssl
import subprocess
import time
from contextlib import closing
from urllib.parse import urlsplit

import httpx
import pytest
from playwright.sync_api import expect

from tests.console.browser import log_in
from tests.integration.holdfast.console.certificates import a_certificate
from tests.integration.holdfast.console.office import Browser

# The outer server appends the client's port, as some load balancers do. `$host` has no port.
CONFIGURATION = """
daemon off; master_process off; pid {folder}/pid; error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy; fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi; scgi_temp_path {folder}/scgi;
    server {{
        listen 127.0.0.1:{outer} ssl;
        ssl_certificate {folder}/crt; ssl_certificate_key {folder}/key;
        location / {{
            proxy_pass http://127.0.0.1:{inner};
            proxy_set_header Host $host;
            proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for:$remote_port;
        }}
    }}
    server {{
        listen 127.0.0.1:{inner};
        location / {{
            proxy_pass {console};
            proxy_set_header Host $host;
            proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        }}
    }}
}}
"""
# The web server's own default is five seconds.
IDLE_SECONDS = 7


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture
def proxied(office, tmp_path):
    """Yield the public address of a console behind nginx."""
    nginx = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    assert nginx, "nginx is not installed: run `make test-console`"
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        outer = first.getsockname()[1]
        inner = second.getsockname()[1]
        public = f"https://127.0.0.1:{outer}"
    a_certificate(tmp_path)
    with office.another_console(console_url=public, console_proxies="127.0.0.1") as console:
        file = tmp_path / "nginx.conf"
        file.write_text(CONFIGURATION.format(folder=tmp_path, outer=outer, inner=inner, console=console))
        with subprocess.Popen([nginx, "-e", "stderr", "-p", tmp_path, "-c", file]) as process:
            try:
                deadline = time.monotonic() + 30
                while not (listens(outer) and listens(inner)):
                    assert process.poll() is None
                    assert time.monotonic() < deadline
                    time.sleep(0.05)
                yield public
            finally:
                process.terminate()


def client_at(address, public, folder):
    """Return a client that connects from this loopback address, on a new connection for each request."""
    context = ssl.create_default_context(cafile=folder / "crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    transport = httpx.HTTPTransport(verify=context, local_address=address)
    return Browser(public, transport=transport, headers={"Connection": "close", "Origin": public})


def test_forms_work_although_the_proxy_drops_the_port_from_the_host(office, open_tab, proxied):
    tab = log_in(open_tab(proxied, ignore_https_errors=True), office.sam)
    tab.get_by_role("link", name="Bank", exact=True).click()
    tab.get_by_role("link", name="Pause payouts").click()
    tab.get_by_label("Reason").fill("Through the proxy")
    tab.get_by_role("button", name="Review").click()
    tab.locator("#confirm").click()
    expect(tab.get_by_role("row", name="All shops")).to_contain_text("Through the proxy")
    assert tab.url == f"{proxied}/bank"


def test_a_form_from_another_port_of_the_same_host_is_refused(office, proxied, tmp_path):
    with client_at("127.0.0.2", proxied, tmp_path) as browser:
        browser.headers["Origin"] = "https://127.0.0.1"
        response = browser.log_in(office.ada.login, office.ada.password)
    assert response.status_code == 403
    assert f"Open the console at {proxied}" in response.text


def test_login_limit_is_per_client_address_and_ignores_forged_headers(office, proxied, tmp_path):
    with client_at("127.0.0.2", proxied, tmp_path) as forgetful:
        statuses = []
        for number in range(6):
            forgetful.headers["X-Forwarded-For"] = f"198.51.100.{number}"
            statuses.append(forgetful.log_in(office.ada.login, "wrong").status_code)
    assert statuses == [403] * 5 + [429]
    with client_at("127.0.0.3", proxied, tmp_path) as colleague:
        assert colleague.log_in(office.ada.login, office.ada.password).url.path == "/"


def test_console_keeps_an_idle_connection_open_beyond_the_default_five_seconds(office):
    with closing(http.client.HTTPConnection(urlsplit(office.url).netloc, timeout=30)) as connection:
        connection.request("GET", "/login")
        connection.getresponse().read()
        connection.sock.settimeout(IDLE_SECONDS)
        with pytest.raises(TimeoutError):
            connection.sock.recv(1)
