"""A running console with its database, three operators and the `approvals` process."""

import csv
import html
import re
import secrets
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from io import StringIO

import httpx
import psycopg
import pytest
from psycopg import sql

from holdfast.approvals.worker import execute_all
from holdfast.console import outcomes
from holdfast.console.config import load_console_settings, read_exposure
from holdfast.console.pages import actions
from holdfast.console.server import serving
from holdfast.console.sessions import Sessions
from holdfast.console.web import Console
from holdfast.office.overview import readings
from holdfast.sandbox.operators import register_operators
from infra.keys.own import ensure_own_keys
from infra.keys.vault import open_vault
from infra.postgres.deployment import ensure_day_length
from infra.settings import load_settings
from tests.integration.holdfast.console.books import Books, fill
from tests.workflow_support import canaries
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, Harness, database_engine
from tests.workflow_support.schemas import group_roles
from tests.workflow_support.shortcuts import cheap_verifier


class Clock:
    """The time of a console's sessions, which a test sets."""

    now = 0.0

    def __call__(self):
        return self.now


@dataclass(frozen=True)
class Login:
    name: str
    login: str
    password: str
    url: str


class Browser(httpx.Client):
    """An HTTP client that keeps cookies, follows redirects and fills in the CSRF token."""

    def __init__(self, base_url, **options):
        super().__init__(base_url=base_url, follow_redirects=True, trust_env=False, timeout=60, **options)
        self.csrf = ""

    def log_in(self, login, password, path="/login"):
        self.csrf = value_of(self.get("/login"), "csrf")
        response = self.submit(path, login=login, password=password)
        self.csrf = value_of(response, "csrf") if 'name="csrf"' in response.text else ""
        return response

    def submit(self, path, **form):
        return self.post(path, data={"csrf": self.csrf} | form)

    def read(self, path):
        """Return the visible text of a page that must load."""
        response = self.get(path)
        assert response.status_code == 200, text_of(response)
        assert response.url.path != "/login"
        return text_of(response)

    def run(self, path, password="", **form):
        """Send an action's form and confirm it, unless its review refuses it."""
        review = self.submit(path, **form)
        if review.status_code == 422:
            return review
        assert review.status_code == 200, text_of(review)
        return self.submit("/confirm", token=value_of(review, "token"), password=password)

    def approve(self, number, password, **changes):
        digest = value_of(self.get(f"/proposal?id={number}"), "digest")
        return self.submit(
            f"/proposal/approve?id={number}", **{"password": password, "digest": digest} | changes
        )


def value_of(response, name):
    return html.unescape(re.search(rf'name="{name}" value="([^"]*)"', response.text)[1])


def text_of(response):
    without_inline_tags = re.sub(r"</?(a|strong|code)\b[^>]*>", "", response.text)
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", without_inline_tags)).split())


@dataclass
class Office:
    """ada and ben have every role, and sam only `support`."""

    database_url: str
    leaving: ExitStack
    url: str = ""
    books: Books = field(init=False)
    harness: Harness = field(init=False)
    ada: Login = field(init=False)
    ben: Login = field(init=False)
    sam: Login = field(init=False)

    def a_login(self, name, *, roles=None, options="IN ROLE {operator}") -> Login:
        """Create a database login; with `roles`, also register it as an operator."""
        options = options.format(**group_roles())
        login = f"{name}_{secrets.token_hex(4)}"
        password = canaries.plant(f"p@ss /&{secrets.token_hex(8)}")
        self.administer(f"CREATE ROLE {{}} LOGIN PASSWORD '{cheap_verifier(password)}' {options}", login)
        self.leaving.callback(self.administer, "DROP ROLE {}", login)
        if roles:
            self.harness.execute(
                "INSERT INTO operators (name, person, login, roles, added_by)"
                " VALUES (:name, :name, :login, :roles, '')",
                name=name,
                login=login,
                roles=roles,
            )
        encoded = "".join(f"%{byte:02X}" for byte in password.encode())
        return Login(
            name, login, password, f"postgresql://{login}:{encoded}@{self.database_url.partition('@')[2]}"
        )

    def administer(self, statement, *names):
        with psycopg.connect(self.database_url, autocommit=True) as connection:
            connection.execute(sql.SQL(statement).format(*map(sql.Identifier, names)))

    @contextmanager
    def another_console(self, clock=None, **variables) -> Iterator[str]:
        """Run a console with these settings on a free port, and yield its address."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("HOLDFAST_DATABASE_URL", f"postgresql://{self.database_url.partition('@')[2]}")
            for name, value in ({"console_port": "0"} | variables).items():
                patch.setenv(f"HOLDFAST_{name.upper()}", value)
            settings = load_console_settings()
        with serving(Console(settings, read_exposure(settings), clock and Sessions(settings, clock))) as (
            url,
            _,
        ):
            yield url

    @contextmanager
    def logged_in(self, who, url=None) -> Iterator[Browser]:
        with Browser(url or self.url) as browser:
            response = browser.log_in(who.login, who.password)
            assert response.url.path == "/", text_of(response)
            yield browser


@contextmanager
def open_office(database_url, broker_url="amqp://unused@unused.invalid/") -> Iterator[Office]:
    with ExitStack() as leaving:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("HOLDFAST_DATABASE_URL", database_url)
            patch.setenv("HOLDFAST_BROKER_URL", broker_url)
            patch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
            patch.setenv("HOLDFAST_PROTECTION_DAY_SECONDS", str(DAY_SECONDS))
            settings = load_settings()
        # A slow machine must not turn an outcome into "still queued".
        leaving.enter_context(pytest.MonkeyPatch.context()).setattr(outcomes, "WAIT_SECONDS", 50.0)
        leaving.enter_context(pytest.MonkeyPatch.context()).setattr(actions, "CHECK_SECONDS", 50.0)
        leaving.enter_context(pytest.MonkeyPatch.context()).setattr(readings, "_LONG_WAIT_SECONDS", 50.0)
        office = Office(database_url, leaving)
        engine = leaving.enter_context(database_engine(database_url))
        # Instead of `migrate`, so that the audit takes these books for history from before logins.
        with engine.begin() as connection:
            ensure_day_length(connection, DAY_SECONDS)
            ensure_own_keys(connection, open_vault(settings))
        office.books = fill(engine)
        office.harness = Harness(engine)
        leaving.callback(office.harness.close)
        office.ada = office.a_login("ada")
        office.ben = office.a_login("ben")
        register_operators(
            database_url, [(operator.name, operator.url) for operator in (office.ada, office.ben)]
        )
        office.sam = office.a_login("sam", roles=["support"])
        stopping = threading.Event()
        approvals = threading.Thread(target=execute_all, args=(engine, settings, stopping))
        approvals.start()
        leaving.callback(approvals.join, 30)
        leaving.callback(stopping.set)
        office.url = leaving.enter_context(office.another_console())
        yield office


def pages_of(books):
    """Return a path for every page, by a name."""
    seller = "shop=lantern&seller=s-1"
    return {
        "overview": "/",
        "to-do": "/todo?kind=reviews",
        "search": "/search?q=184.50",
        "order": "/order?shop=lantern&id=o-1002",
        "withdrawal": "/withdrawal?shop=lantern&id=w-1",
        "entry": "/entry?bank=sim&id=L-900",
        "transfer": f"/transfer?id={books.transfer}",
        "approvals": "/approvals",
        "approvals-history": "/approvals?state=decided",
        "seller": "/seller?shop=lantern&id=s-1",
        "statement": "/seller/statement?shop=lantern&id=s-1",
        "clawback": f"/actions/clawback?{seller}&currency=EUR",
        "freeze": f"/actions/freeze?{seller}",
        "suspense": "/suspense",
        "bank": "/bank",
        "bank-day": f"/bank/day?day={books.day}",
        "bank-file": "/bank/file?id=HF-1",
        "bank-taken": "/bank/taken",
        "quarantine": "/quarantine",
        "message": f"/quarantine/message?id={books.message}",
        "activity": "/activity",
        **{
            name: f"/{name}?shop=lantern"
            for name in ("orders", "sellers", "withdrawals", "refunds", "disputes")
        },
        "shops": "/shops",
        "shop": "/shop?id=lantern",
        "reports": "/reports",
        "month": f"/reports/month?month={books.day[:7]}",
    }


def download(browser, path):
    response = browser.get(path)
    assert response.headers["content-type"].startswith("text/csv"), text_of(response)
    return [*csv.DictReader(StringIO(response.content.decode("utf-8-sig")))]
