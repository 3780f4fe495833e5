"""
The console behind a real oauth2-proxy: `make test-oauth2-proxy`. The file's name keeps it out of other runs.

Needs oauth2-proxy on the PATH; conda-forge has it. Its configuration and the console's settings are those of
docs/operate/security.md, with local addresses. The identity provider is a stand-in on loopback.
"""

import json
import os
import re
import secrets
import shutil
import socket
import ssl
import subprocess
import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from joserfc import jwt
from joserfc.jwk import RSAKey

from tests.integration.holdfast.console.certificates import a_certificate
from tests.integration.holdfast.console.office import Browser, open_office, text_of
from tests.workflow_support.child_processes import wait_until

GUIDE = (Path(__file__).parents[2] / "docs/operate/security.md").read_text(encoding="utf-8")
KEY = RSAKey.generate_key(2048, auto_kid=True)


class Provider(BaseHTTPRequestHandler):
    """OpenID Connect's code flow. It signs in the person in the header `X-Person`; the code is the token."""

    def do_GET(self):
        issuer = f"http://127.0.0.1:{self.server.server_port}"
        url = urlsplit(self.path)
        asked = dict(parse_qsl(url.query))
        email = self.headers["X-Person"]
        if url.path == "/keys":
            self.answer(200, {"keys": [KEY.as_dict(private=False)]})
        elif url.path != "/authorize":
            paths = {"authorization_endpoint": "/authorize", "token_endpoint": "/token", "jwks_uri": "/keys"}
            self.answer(200, {"issuer": issuer} | {name: issuer + path for name, path in paths.items()})
        elif email is None:
            self.answer(401, {"error": "sign in first"})
        else:
            claims = {"iss": issuer, "aud": asked["client_id"], "sub": email, "email": email}
            claims |= {"email_verified": True, "exp": int(time.time()) + 600}
            code = jwt.encode({"alg": "RS256", "kid": KEY.kid}, claims, KEY)
            back = f"{asked['redirect_uri']}?{urlencode({'code': code, 'state': asked['state']})}"
            self.answer(302, {}, Location=back)

    def do_POST(self):
        code = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))["code"]
        self.answer(200, {"access_token": "a", "token_type": "Bearer", "expires_in": 600, "id_token": code})

    def answer(self, status, body, **headers):
        self.send_response(status)
        for name, value in ({"Content-Type": "application/json"} | headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


def documented(language, replacements):
    [block] = re.findall(rf"```{language}\n(.*?)```", GUIDE.partition("## Add a second factor")[2], re.DOTALL)
    for old, new in replacements.items():
        block = block.replace(old, str(new))
    return block


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture(scope="module")
def office(database_url):
    with open_office(database_url) as office:
        yield office


@pytest.fixture(scope="module")
def issuer():
    with ThreadingHTTPServer(("127.0.0.1", 0), Provider) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def browser_of(office, issuer, tmp_path_factory):
    """Yield a function that opens the proxy's address as the person whom the provider will sign in."""
    program = shutil.which("oauth2-proxy")
    folder = tmp_path_factory.mktemp("proxy")
    assert program, "oauth2-proxy is not on the PATH"
    a_certificate(folder)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    public = f"https://127.0.0.1:{port}"
    local = {"https://console.example.com": public, "https://login.example.com": issuer}
    local |= {"0.0.0.0:443": f"127.0.0.1:{port}", "/etc/oauth2-proxy/console.": f"{folder}/"}
    local |= {"=ada,": f"={office.ada.login},", "=ben\n": f"={office.ben.login}\n"}
    settings = dict(line.removeprefix("HOLDFAST_").split("=", 1) for line in documented("sh", local).split())
    given = {f"OAUTH2_PROXY_{name}_SECRET": secrets.token_hex(16) for name in ("CLIENT", "COOKIE")}
    context = ssl.create_default_context(cafile=folder / "crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT

    @contextmanager
    def browser_of(email, **headers):
        with Browser(
            public, verify=context, headers=headers | ({"X-Person": email} if email else {})
        ) as browser:
            browser.headers["Origin"] = public
            yield browser

    with office.another_console(**settings) as console:
        (folder / "proxy.toml").write_text(documented("toml", local | {"http://127.0.0.1:8480": console}))
        command = [program, "--config", folder / "proxy.toml"]
        with subprocess.Popen(command, env={"PATH": os.environ["PATH"]} | given) as process:
            try:
                wait_until(lambda: process.poll() is not None or listens(port), what="oauth2-proxy listens")
                yield browser_of
            finally:
                process.terminate()


def test_two_people_propose_and_approve_through_the_proxy(office, browser_of):
    with browser_of("ada@example.com") as ada, browser_of("ben@example.com") as ben:
        assert "Owed to sellers" in text_of(ada.log_in(office.ada.login, office.ada.password))
        proposed = ada.run(
            "/actions/clawback?shop=lantern&seller=s-1", amount="1200", currency="EUR", why="x"
        )
        ben.log_in(office.ben.login, office.ben.password)
        assert "approved and executed" in ben.approve(proposed.url.params["id"], office.ben.password).text


def test_console_is_unreachable_without_signing_in_at_the_provider(browser_of):
    with browser_of(None, **{"X-Forwarded-Email": "ada@example.com"}) as nobody:
        assert nobody.get("/login").json() == {"error": "sign in first"}


@pytest.mark.parametrize("headers", [{}, {"X-Forwarded-Email": "ben@example.com"}])
def test_colleagues_password_is_refused_under_ones_own_identity(office, browser_of, headers):
    with browser_of("ada@example.com", **headers) as ada:
        refused = ada.log_in(office.ben.login, office.ben.password)
    assert refused.status_code == 403
    assert "belongs to somebody else" in refused.text


def test_person_without_a_console_login_gets_an_explanation(browser_of):
    with browser_of("eve@example.com") as eve:
        assert "eve@example.com has no login here" in text_of(eve.get("/"))
