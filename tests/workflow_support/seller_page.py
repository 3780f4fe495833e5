"""The seller page with a login that has only its role: as a process, or in a thread on a harness's books."""

import base64
import secrets
import sys
from contextlib import contextmanager

import httpx
import psycopg

from holdfast.sandbox.ports import choose_ports
from holdfast.sellers.app import create_app
from holdfast.sellers.buyer_page.app import add_buyer_page
from holdfast.sellers.endpoints import SellerPage
from holdfast.web_protection import check_exposure
from holdfast.web_server import Listener, listening
from infra.crypto.page_keys import public_page_key, read_page_key
from infra.postgres.roles import grant_roles, role_name
from infra.rabbitmq.publisher import Publisher
from infra.settings import Settings
from schemas.seller_link_requested import link_id_of
from tests.workflow_support.canaries import plant
from tests.workflow_support.harness import ENCRYPTION_KEY, database_engine
from tests.workflow_support.outsider import fresh
from tests.workflow_support.shortcuts import cheap_verifier
from tests.workflow_support.system import Process

RETURN_URL = "https://acme.example.com/account"


@contextmanager
def _own_login(owner_url):
    login = fresh("hf-sellers")
    password = plant(secrets.token_hex(16))
    verifier = cheap_verifier(password)
    with database_engine(owner_url) as engine, engine.begin() as connection:
        grant_roles(connection)
    with psycopg.connect(owner_url, autocommit=True) as connection:
        connection.execute(
            f"CREATE ROLE \"{login}\" LOGIN PASSWORD '{verifier}' IN ROLE {role_name('sellers')}"
        )
    try:
        yield f"postgresql://{login}:{password}@{owner_url.rpartition('@')[2]}"
    finally:
        with psycopg.connect(owner_url, autocommit=True) as connection:
            connection.execute(f'DROP ROLE "{login}"')


def _new_seed():
    return plant(base64.b64encode(secrets.token_bytes(32)).decode())


@contextmanager
def serving_page(database_url, broker_url):
    """Serve the page in a thread; yield its address."""
    settings = Settings.model_validate(
        {"broker_url": broker_url, "database_url": database_url, "encryption_key": ENCRYPTION_KEY}
    )
    listener = Listener(name="sellers", address="127.0.0.1", port=0, tls_certificate=None, tls_key=None)
    publisher = Publisher(broker_url, name="holdfast-sellers")
    with _own_login(database_url) as own_url, database_engine(own_url) as engine:
        page = SellerPage(
            settings=settings,
            engine=engine,
            lookups=engine,
            publisher=publisher,
            key=read_page_key(_new_seed()),
        )
        exposure = check_exposure(listener, None, None)
        app = add_buyer_page(create_app(page, exposure), engine, exposure)
        with listening(app, listener, drain_seconds=1) as (url, _):
            yield url
    publisher.close()


def visitor(url, token):
    """Return an HTTP client that carries a link's token, as the page's script does."""
    return httpx.Client(
        base_url=url, headers={"Authorization": f"Bearer {token}"}, timeout=60, trust_env=False
    )


class PageProcess(Process):
    """A `sellers` process beside a running system, without the encryption key."""

    def __init__(self, system, folder, database_url):
        port = choose_ports(folder / "sellers.json", ["http"])["http"]
        self.url = f"http://localhost:{port}"
        self.log_file = folder / "sellers.log"
        self._system = system
        self._seed = _new_seed()
        secret = ("HOLDFAST_ENCRYPTION_KEY", "HOLDFAST_PASSWORD_PEPPERS", "HOLDFAST_BANK_URL")
        variables = {name: value for name, value in system.environment.items() if name not in secret} | {
            "HOLDFAST_DATABASE_URL": database_url,
            "HOLDFAST_SELLERS_PORT": str(port),
            "HOLDFAST_SELLERS_URL": self.url,
            "HOLDFAST_SELLERS_SIGNING_KEY": self._seed,
        }
        super().__init__("sellers", [sys.executable, "-m", "holdfast.sellers"], variables, folder)

    def accept_passkeys(self):
        """Restart the payout worker with this page's address."""
        worker = self._system.processes["payout"]
        assert worker.stop() == 0, worker.log
        worker.use(HOLDFAST_SELLERS_URL=self.url)
        worker.start()
        worker.wait_until_ready()

    def a_shop(self, *terms, name="Acme Market"):
        shop = self._system.a_shop(*terms)
        key = public_page_key(self._seed)
        self._system.holdfast("shop", "page", "enable", shop.id, "--name", name, "--ed25519", key)
        return shop

    @staticmethod
    def a_link(shop, seller, **more):
        """Request a link as an AMQP shop does; return its token."""
        token = plant(secrets.token_urlsafe(32))
        data = {"link_id": link_id_of(token), "seller_id": seller, "return_url": RETURN_URL, **more}
        shop.send_event("seller.link_requested", data)
        shop.wait_for_event("seller.link_created", link_id=data["link_id"])
        return token


@contextmanager
def running_page(system, folder):
    with _own_login(system.environment["HOLDFAST_DATABASE_URL"]) as url:
        page = PageProcess(system, folder, url)
        page.start()
        try:
            page.wait_until_ready()
            yield page
            assert page.stop() == 0, page.log
            assert "sellers_request_failed" not in page.log_file.read_text(), page.log
        finally:
            page.kill()
