"""Who gets into the console, for how long, and what every route refuses."""

import os
import secrets
import socket
import ssl
import struct
import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager

import pytest

from holdfast.console import sessions
from holdfast.console.app import ROUTES
from holdfast.console.protection import HEADERS
from tests.integration.holdfast.console.certificates import a_certificate
from tests.integration.holdfast.console.office import Browser, Clock, text_of, value_of
from tests.workflow_support.harness import unfinalized
from tests.workflow_support.schemas import group_roles, schema_variable

EVERY_ROUTE = [(min(route.methods), route.path.format(name="pause")) for route in ROUTES]
BEHIND_LOGIN = [route for route in EVERY_ROUTE if route[1] != "/login"]
FORMS = [path for method, path in EVERY_ROUTE if method == "POST"]


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def stranger(office, clock):
    """A client of a console of this test's own, whose failed logins count against no other test."""
    with office.another_console(clock) as url, Browser(url) as browser:
        yield browser


def refusal(browser, login, password):
    response = browser.log_in(login, password)
    assert response.url.path == "/login"
    assert browser.get("/").url.path == "/login"
    return response.status_code, text_of(response)


def is_logged_in(browser):
    return browser.get("/approvals").url.path == "/approvals"


def test_every_route_needs_a_login_and_sends_the_security_headers(stranger):
    for method, path in BEHIND_LOGIN:
        response = stranger.request(method, path, follow_redirects=False)
        assert (response.status_code, response.headers["location"].partition("?")[0]) == (303, "/login"), path
    for method, path in [*EVERY_ROUTE, ("GET", "/nowhere"), ("PUT", "/"), ("GET", "/static/console.css")]:
        headers = stranger.request(method, path, follow_redirects=False).headers
        assert {name: headers[name] for name in HEADERS} == HEADERS, path
        assert headers["cache-control"] == ("no-cache" if "static" in path else "no-store")
    policy = HEADERS["Content-Security-Policy"]
    assert "default-src 'none'" in policy
    assert "frame-ancestors 'none'" in policy
    assert "script" not in policy
    assert "unsafe" not in policy


@pytest.mark.parametrize("path", FORMS)
def test_every_form_needs_its_own_token_and_origin(ada, ben, path):
    for token in ("", "é", ben.csrf):
        response = ada.post(path, data={"csrf": token})
        assert response.status_code == 403
        assert "form has expired" in response.text
    for origin in ("http://shop.example", "null", "http://127.0.0.1"):
        response = ada.post(path, data={"csrf": ada.csrf}, headers={"Origin": origin})
        assert response.status_code == 403
        assert "another site" in response.text
    assert is_logged_in(ada)


def test_request_for_a_foreign_host_name_is_refused(ada):
    for host in ("shop.example", "127.0.0.1.shop.example", "shop.example@127.0.0.1", "127.0.0.1/x", "["):
        assert ada.get("/", headers={"Host": host}).status_code == 421, host
    assert ada.get("/login", headers={"Host": "localhost:8480"}).status_code == 200


def test_login_redirects_to_the_requested_page_but_never_off_site(office, stranger):
    asked = stranger.get("/seller?shop=lantern&id=s-1").url
    response = stranger.log_in(office.ada.login, office.ada.password, str(asked))
    assert response.url.raw_path == b"/seller?shop=lantern&id=s-1"
    cookie = response.history[0].headers["set-cookie"]
    assert "HttpOnly" in cookie
    assert "SameSite=lax" in cookie
    assert office.ada.password not in cookie
    for elsewhere in ("//shop.example", "/%5Cshop.example", "https://shop.example", "/%09/shop.example"):
        form = {"csrf": value_of(stranger.get("/login"), "csrf"), "login": office.ada.login}
        form["password"] = office.ada.password
        response = stranger.post(f"/login?next={elsewhere}", data=form, follow_redirects=False)
        assert response.headers["location"] == "/"


def test_requests_run_on_the_operators_own_connection(office, ada, sam):
    assert is_logged_in(ada)
    assert is_logged_in(sam)
    users = office.harness.execute(
        "SELECT usename FROM pg_stat_activity"
        " WHERE application_name = 'holdfast-console' AND datname = current_database()"
    )
    assert {office.ada.login, office.sam.login} <= {user for (user,) in users}
    assert all(user.partition("_")[0] in {"ada", "ben", "sam"} for (user,) in users)


def test_all_wrong_credentials_get_the_same_error(office, stranger, monkeypatch):
    monkeypatch.setenv("PGPASSWORD", office.ada.password)
    monkeypatch.setenv("PGUSER", office.ada.login)
    tries = (
        (office.ada.login, "wrong"),
        ("nobody", "wrong"),
        (office.ada.login, ""),
        ("", office.ada.password),
    )
    for login, password in (*tries, (f"{office.ada.login}&password=x", "' host='"), ("x" * 1_001, "y")):
        status, text = refusal(stranger, login, password)
        assert status == 403
        assert "Wrong login or password" in text


@pytest.mark.parametrize(
    ("name", "roles", "options", "message"),
    [
        ("unregistered", None, "IN ROLE {operator}", "not a registered operator"),
        ("outsider", None, "", "not a registered operator"),
        ("root", ["admin"], "SUPERUSER", "A superuser cannot"),
        ("worker", ["admin"], "IN ROLE {approvals}", "A worker's login cannot"),
    ],
)
def test_only_operators_log_in(office, stranger, name, roles, options, message):  # noqa: PLR0917
    who = office.a_login(name, roles=roles, options=options)
    assert message in refusal(stranger, who.login, who.password)[1]


def test_nobody_logs_in_to_a_database_that_is_too_old(office, stranger):
    who = office.a_login("early", roles=["admin"])
    with unfinalized(office.harness.engine, "0148"):
        assert "holdfast migrate --finalize" in refusal(stranger, who.login, who.password)[1]


def test_database_owner_is_refused_in_production(office, stranger):
    who = office.a_login("owner", roles=["admin"])
    office.administer("ALTER TABLE operators OWNER TO {}", who.login)
    try:
        stranger.log_in(who.login, who.password)
        assert is_logged_in(stranger)
        office.harness.execute("UPDATE deployment SET production = true")
        assert not is_logged_in(stranger)
        assert "owner cannot use the console in production" in refusal(stranger, who.login, who.password)[1]
    finally:
        office.harness.execute("UPDATE deployment SET production = false")
        office.administer("ALTER TABLE operators OWNER TO CURRENT_USER")


@contextmanager
def a_server_that_answers(answer):
    """Listen like a PostgreSQL that answers one connection's start-up message with these bytes."""

    def serve(listener):
        with listener.accept()[0] as client:
            client.recv(1_024)
            client.sendall(answer)
            client.recv(1_024)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, args=(listener,), daemon=True).start()
        yield f"postgresql://127.0.0.1:{listener.getsockname()[1]}/holdfast?sslmode=disable&gssencmode=disable"


def trusting_server():
    """Its pg_hba.conf says `trust`: it admits a session without a password."""
    return a_server_that_answers(b"R" + struct.pack("!ii", 8, 0) + b"Z" + struct.pack("!i", 5) + b"I")


@pytest.mark.parametrize(
    ("message", "status", "shown"),
    [
        ("Passwort-Authentifizierung für Benutzer »ada« fehlgeschlagen", 403, "Wrong login or password"),
        ("mot de passe refusé pour l'utilisateur « ada »", 403, "Wrong login or password"),
        ('ユーザー"ada"のパスワード認証に失敗しました', 403, "Wrong login or password"),
        ("SASL authentication failed", 403, "Wrong login or password"),
        ("Datenbank »holdfast«: Benutzer hat das CONNECT-Privileg nicht", 403, "not a registered operator"),
        ("Datenbank »holdfast« existiert nicht", 503, "The database did not answer"),
        ("das Datenbanksystem startet", 503, "The database did not answer"),
    ],
)
def test_wrong_password_is_recognised_in_any_postgresql_language(office, message, status, shown):
    fields = f"SFATAL\0M{message}\0\0".encode()
    with (
        a_server_that_answers(b"E" + struct.pack("!i", len(fields) + 4) + fields) as database_url,
        office.another_console(database_url=database_url) as url,
        Browser(url) as browser,
    ):
        found = refusal(browser, "ada", "anything")
    assert found[0] == status, found
    assert shown in found[1], found


def test_a_server_that_does_not_check_the_password_admits_nobody(office):
    with (
        trusting_server() as database_url,
        office.another_console(database_url=database_url) as url,
        Browser(url) as browser,
    ):
        assert "PostgreSQL did not check the password" in refusal(browser, "ada", "anything")[1]


@pytest.mark.parametrize(
    "revocation",
    [
        "UPDATE operators SET removed_at = now() WHERE login = '{login}'",
        "ALTER ROLE {login} NOLOGIN",
        "ALTER ROLE {login} VALID UNTIL '2020-01-01'",
        "REVOKE {operator} FROM {login}",
        "GRANT {payout} TO {login}",
    ],
)
def test_the_operator_is_checked_again_on_every_request(office, stranger, revocation):
    who = office.a_login(f"leaver{secrets.token_hex(4)}", roles=["finance"])
    stranger.log_in(who.login, who.password)
    assert is_logged_in(stranger)
    office.administer(revocation.format(login=who.login, **group_roles()))
    assert not is_logged_in(stranger)


def test_logging_out_ends_the_session_on_the_server(office, stranger):
    stranger.log_in(office.ada.login, office.ada.password)
    cookie = stranger.cookies["holdfast-session"]
    assert stranger.submit("/logout").url.path == "/login"
    stranger.cookies.set("holdfast-session", cookie)
    assert not is_logged_in(stranger)


def test_a_session_ends_when_idle_and_after_its_lifetime(office, stranger, clock):
    stranger.log_in(office.ada.login, office.ada.password)
    clock.now += sessions.IDLE_SECONDS
    assert not is_logged_in(stranger)
    stranger.log_in(office.ada.login, office.ada.password)
    ends = clock.now + sessions.LIFETIME_SECONDS
    while clock.now < ends:
        assert is_logged_in(stranger)
        clock.now += sessions.IDLE_SECONDS - 1
    assert not is_logged_in(stranger)


def test_sessions_are_limited_in_number(office, stranger, monkeypatch):
    monkeypatch.setattr(sessions, "MAX_SESSIONS", sessions.MAX_SESSIONS_PER_LOGIN)
    with ExitStack() as leaving:
        browsers = [
            leaving.enter_context(office.logged_in(office.ada, stranger.base_url))
            for _ in range(sessions.MAX_SESSIONS_PER_LOGIN + 1)
        ]
        assert [is_logged_in(browser) for browser in browsers] == [False, True, True, True]
        status, text = refusal(stranger, office.ben.login, office.ben.password)
        assert status == 503
        assert "Too many operators" in text


def test_failed_logins_are_rate_limited(office, stranger, clock):
    for _ in range(5):
        assert refusal(stranger, office.ada.login, "guess")[0] == 403
    assert refusal(stranger, office.ada.login, office.ada.password)[0] == 429
    for number in range(15):
        assert refusal(stranger, f"guess-{number}", "guess")[0] == 403
    assert refusal(stranger, office.ben.login, office.ben.password)[0] == 429
    clock.now += sessions.FAILURE_SECONDS
    stranger.log_in(office.ada.login, office.ada.password)
    assert is_logged_in(stranger)


def test_proxied_console_serves_only_the_proxy_and_limits_by_forwarded_address(office):
    public = {"console_url": "https://console.example.com"}
    headers = {"Host": "console.example.com", "Cookie": "__Host-holdfast-login=t"}
    with office.another_console(console_proxies="192.0.2.0/24", **public) as url, Browser(url) as browser:
        assert browser.get("/login", headers=headers).status_code == 403
    with office.another_console(console_proxies="127.0.0.1", **public) as url, Browser(url) as browser:
        assert browser.get("/login").status_code == 421

        def log_in(password, forwarded):
            form = {"csrf": "t", "login": office.ada.login, "password": password}
            sent = headers | {"X-Forwarded-For": forwarded}
            return browser.post("/login", data=form, headers=sent, follow_redirects=False)

        statuses = [log_in("guess", f"198.51.100.{n}, 192.0.2.1").status_code for n in range(6)]
        assert statuses == [403] * 5 + [429], "what the client wrote before the proxy's entry does not count"
        for same in ("192.0.2.1:4711", "[::ffff:192.0.2.1]:80, 127.0.0.1", "192.0.2.1,127.0.0.1:1"):
            assert log_in(office.ada.password, same).status_code == 429, same
        for port in range(5):
            assert log_in("guess", f"[2001:db8::1]:{port}").status_code == 403
        assert log_in(office.ada.password, "2001:DB8:0::1").status_code == 429
        accepted = log_in(office.ada.password, "192.0.2.2")
        assert accepted.headers["set-cookie"].startswith("__Host-holdfast-session=")
        assert "Secure" in accepted.headers["set-cookie"]
        assert "max-age" in accepted.headers["strict-transport-security"]


def test_login_must_match_the_proxys_identity_header(office):
    ada = office.ada
    ben = office.ben
    settings = {
        "console_url": "https://console.example.com",
        "console_proxies": "127.0.0.1",
        "console_identity_header": "X-Forwarded-Email",
        "console_identities": f"ada@example.com={ada.login}, ben@example.com={ben.login}",
    }
    with office.another_console(**settings) as url, Browser(url) as browser:

        def send(path, *people, session="none=", **form):
            cookie = f"{session}; __Host-holdfast-login=t"
            headers = [("Host", "console.example.com"), ("Cookie", cookie)]
            headers += [("X-Forwarded-Email", f"{name}@example.com") for name in people]
            method, data = ("POST", {"csrf": "t"} | form) if form else ("GET", None)
            return browser.request(method, path, headers=headers, data=data, follow_redirects=False)

        assert value_of(send("/login", "ada"), "login") == ada.login
        for people in ((), ("ben",), ("sam",), ("ada", "ben")):
            refused = send("/login", *people, login=ada.login, password=ada.password)
            assert refused.status_code == 403, people
            assert "holdfast-session" not in str(refused.headers), people
        assert send("/login", "ada", login=ada.login, password="wrong").status_code == 403
        session = send("/login", "Ada", login=ada.login, password=ada.password).headers["set-cookie"]
        session = session.partition(";")[0]
        statuses = [
            send("/shops", *people, session=session).status_code
            for people in (("ada",), (), ("ada",), ("ben",), ("ada",))
        ]
        assert statuses == [200, 403, 200, 303, 303], "in another person's hands the session ends"


def test_console_command_serves_tls_without_credentials_and_stops_on_sigterm(office, tmp_path):
    settings = a_certificate(tmp_path) | {"console_port": "0", "log_format": "json"}
    settings |= {
        "environment": "production",
        "database_url": f"postgresql://{office.database_url.partition('@')[2]}",
    }
    variables = {name: value for name, value in os.environ.items() if not name.startswith("HOLDFAST_")}
    variables |= {f"HOLDFAST_{name.upper()}": value for name, value in settings.items()} | schema_variable()
    command = [sys.executable, "-m", "holdfast.cli.app", "console"]
    with subprocess.Popen(command, env=variables, stderr=subprocess.PIPE, text=True) as process:
        try:
            line = next(line for line in process.stderr if "console_listening" in line)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(tmp_path / "crt")
            with Browser(line.split('"url": "')[1].split('"')[0], verify=context) as browser:
                assert "Owed to sellers" in text_of(browser.log_in(office.ada.login, office.ada.password))
        finally:
            process.terminate()
        assert office.ada.password not in process.stderr.read()
    assert process.returncode == 0
