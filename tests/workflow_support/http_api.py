"""The `api` process beside a running system, and a shop that knows only HTTP."""

import json
import secrets
import signal
import sys
import time
from contextlib import contextmanager
from os import kill

import httpx
import psycopg

from holdfast.sandbox.ports import choose_ports
from infra.postgres.roles import role_name
from tests.workflow_support.canaries import plant
from tests.workflow_support.outsider import TIMEOUT_SECONDS, fresh, order_data
from tests.workflow_support.shortcuts import cheap_verifier
from tests.workflow_support.system import Process

ACCOUNT = {"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Ada Seller"}


class Api(Process):
    """An `api` process without the encryption key; it keeps its port over restarts."""

    def __init__(self, environment, folder, **settings):
        name = fresh("api")
        ports = choose_ports(folder / f"{name}.json", ["http", "metrics"])
        self.port = ports["http"]
        self.url, self.metrics_url = (f"http://127.0.0.1:{ports[purpose]}" for purpose in ("http", "metrics"))
        self.log_file = folder / f"{name}.log"
        secret = ("HOLDFAST_ENCRYPTION_KEY", "HOLDFAST_PASSWORD_PEPPERS", "HOLDFAST_BANK_URL")
        variables = {name: value for name, value in environment.items() if name not in secret}
        settings = {"api_port": self.port, "metrics_port": ports["metrics"], **settings}
        variables |= {f"HOLDFAST_{name.upper()}": str(value) for name, value in settings.items()}
        super().__init__(name, [sys.executable, "-m", "holdfast.gateway"], variables, folder)


@contextmanager
def running_api(system, folder, **settings):
    """Run the API with a login that has only its role."""
    owner = system.environment["HOLDFAST_DATABASE_URL"]
    login = fresh("hf-api")
    password = plant(secrets.token_hex(16))
    verifier = cheap_verifier(password)
    with psycopg.connect(owner, autocommit=True) as connection:
        connection.execute(f"CREATE ROLE \"{login}\" LOGIN PASSWORD '{verifier}' IN ROLE {role_name('api')}")
    url = f"postgresql://{login}:{password}@{owner.rpartition('@')[2]}"
    api = Api(system.environment, folder, **{"database_url": url, **settings})
    api.start()
    try:
        api.wait_until_ready()
        yield api
        assert api.stop() == 0, api.log
        assert "api_request_failed" not in api.log_file.read_text(), api.log
    finally:
        api.kill()
        with psycopg.connect(owner, autocommit=True) as connection:
            connection.execute(f'DROP ROLE "{login}"')


def add_api_key(system, shop_id, *scopes, options=()):
    """Have a key generated; return its id, and the key."""
    given = [argument for scope in scopes or ("orders", "sellers") for argument in ("--scope", scope)]
    printed = system.holdfast("shop", "api-key", "add", shop_id, *given, *options, "--json")
    added, _ = json.JSONDecoder().raw_decode(printed[printed.index("{") :])
    plant(added["api_key"].removeprefix(f"hf_{shop_id}_"))
    return added["key_id"], added["api_key"]


class HttpShop:
    """A shop's requests with one API key."""

    def __init__(self, url, key, *, prefix=""):
        self.key = key
        self.prefix = prefix
        self.http = httpx.Client(
            base_url=url, headers={"Authorization": f"Bearer {key}"}, timeout=60, trust_env=False
        )

    def order(self, **changes):
        return order_data(**{"bank_reference": self.prefix + fresh("R"), **changes})

    def post(self, type_, data, key=None):
        return self.http.post(f"/v1/{type_}", json=data, headers={"Idempotency-Key": key or fresh("e")})

    def ask(self, type_, data, key=None):
        """Repeat a request while its outcome is open, as the documentation tells shops to."""
        key = key or fresh("e")
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (response := self.post(type_, data, key)).status_code in {202, 503}:
            assert time.monotonic() < deadline, response.text
        return response

    def get(self, path, **parameters):
        return self.http.get(f"/v1/{path}", params=parameters)

    def feed(self, cursor="", **parameters):
        """Return all events after a cursor, and the next cursor."""
        events = []
        while True:
            page = self.get("events", cursor=cursor, **parameters).raise_for_status().json()
            events = events + page["events"]
            cursor = page["next"]
            if not page["has_more"]:
                return events, cursor


def an_http_shop(system, api, *terms, days=7):
    """Register a shop; return it as an HTTP client, and as an AMQP client with a signing key of its own."""
    shop = system.a_shop(*terms, days=days)
    return HttpShop(api.url, add_api_key(system, shop.id)[1], prefix=shop.prefix), shop


def problem(response, status):
    assert (response.status_code, response.headers["content-type"]) == (status, "application/problem+json"), (
        response.text
    )
    assert response.json()["status"] == status
    return response.json()


def post_signed(api, message):
    headers = message.headers | {"Content-Type": message.content_type}
    return httpx.post(
        f"{api.url}/v1/events", content=message.body, headers=headers, timeout=60, trust_env=False
    )


@contextmanager
def stalled(process):
    kill(process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        kill(process.pid, signal.SIGCONT)
