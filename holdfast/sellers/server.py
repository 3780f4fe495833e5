"""The `sellers` process: the seller page, the buyer's page, and the scheduler of payouts."""

import threading
from dataclasses import replace
from typing import Final

import structlog
from starlette.types import ASGIApp

from holdfast.gateway.process import Resources, Service, run
from holdfast.sellers.app import create_app
from holdfast.sellers.buyer_page.app import add_buyer_page
from holdfast.sellers.endpoints import SellerPage
from holdfast.sellers.scheduler import run_scheduler
from holdfast.web_protection import check_exposure
from holdfast.web_server import Listener
from infra.crypto.page_keys import read_page_key
from infra.settings import Settings, SettingsError

log = structlog.get_logger(__name__)

_NAME: Final = "sellers"


def main() -> int:
    """Serve until SIGTERM or SIGINT; the exit code is 2 for a wrong configuration."""
    return run(_NAME, _configure)


def _configure(settings: Settings) -> Service:
    listener = Listener(
        name=_NAME,
        address=settings.sellers_address,
        port=settings.sellers_port,
        tls_certificate=settings.sellers_tls_certificate,
        tls_key=settings.sellers_tls_key,
    )
    exposure = check_exposure(listener, settings.sellers_proxies, settings.sellers_url)
    if exposure.origin == f"http://localhost:{listener.port}":
        # Passkeys need the name, but shops' files from an earlier sandbox have the address.
        exposure = replace(exposure, alias=f"127.0.0.1:{listener.port}")
    if settings.sellers_signing_key is None:
        raise SettingsError("HOLDFAST_SELLERS_SIGNING_KEY: is not set (`holdfast init` generates one)")
    key = read_page_key(settings.sellers_signing_key.get_secret_value())

    def create(given: Resources) -> ASGIApp:
        arguments = (given.engine, given.publisher, key, given.stopping)
        threading.Thread(target=run_scheduler, args=arguments, name="scheduler", daemon=True).start()
        page = SellerPage(
            settings=settings, engine=given.engine, lookups=given.lookups, publisher=given.publisher, key=key
        )
        return add_buyer_page(create_app(page, exposure), given.engine, exposure)

    return Service(listener, create, lambda url: log.info("sellers_listening", url=url))
