"""The console's settings. It has no database login, broker user or encryption key of its own."""

import base64
import os
import secrets
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote, urlencode

from holdfast.web_server import Listener, Network, read_proxies
from infra.database_hosts import BadDatabaseUrl, conninfo_of
from infra.production import is_loopback
from infra.settings import ENCRYPTION_KEY_BYTES, Settings, SettingsError, load_settings, read_secret

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


@dataclass(frozen=True, slots=True)
class Exposure:
    """The console's network configuration: how browsers reach it."""

    # The only host name that requests may have; None accepts the names of loopback.
    host: str | None
    is_https: bool
    # If there are any, only they may connect, and they name the client in `X-Forwarded-For`.
    proxies: tuple[Network, ...]
    # The `Origin` that forms must have, as browsers write it; None accepts that of the request's `Host`.
    origin: str | None = None


def with_login(database_url: str, login: str, password: str) -> str:
    """
    Return the URL of the same database for another login.

    libpq then refuses a server that admits the session without checking the password, as `trust` does.
    """
    fields = conninfo_of(database_url) | {
        "user": login,
        "password": password,
        "require_auth": "scram-sha-256",
    }
    return f"postgresql://?{urlencode(fields, quote_via=quote)}"


def load_console_settings() -> Settings:
    """
    Read the settings, replacing every credential with a placeholder that opens nothing.

    Raises:
        SettingsError: a variable is missing or wrong.
    """
    given = {
        "broker_url": f"amqps://unused:{secrets.token_hex()}@unused.invalid/",
        "encryption_key": base64.b64encode(secrets.token_bytes(ENCRYPTION_KEY_BYTES)).decode(),
    }
    if url := read_secret("database_url", os.environ):
        try:
            given["database_url"] = with_login(url, "unused", secrets.token_hex())
        except BadDatabaseUrl as error:
            raise SettingsError(f"HOLDFAST_DATABASE_URL: {error}") from None
    return load_settings(**given)


def listener_of(settings: Settings) -> Listener:
    tls = settings.console_tls_certificate, settings.console_tls_key
    return Listener("console", settings.console_address, settings.console_port, *tls)


def read_exposure(settings: Settings) -> Exposure:
    """
    Check that passwords cannot cross a network unencrypted.

    Raises:
        SettingsError: passwords could travel unencrypted, or the settings contradict each other.
    """
    proxies = read_proxies(listener_of(settings), settings.console_proxies)
    has_tls, url = settings.console_tls_certificate is not None, settings.console_url
    is_local = is_loopback(settings.console_address)
    if url is None and (proxies or not is_local):
        raise SettingsError("HOLDFAST_CONSOLE_URL: is not set (example: https://console.example.com)")
    if url is None:
        return Exposure(None, has_tls, proxies)
    if url.path not in {None, "/"} or url.query or url.username:
        raise SettingsError("HOLDFAST_CONSOLE_URL: must have only a scheme, a host and a port")
    if url.scheme != "https" and (has_tls or proxies or not is_loopback(url.host or "")):
        raise SettingsError("HOLDFAST_CONSOLE_URL: must be https, except on loopback without TLS")
    port = "" if url.port == _DEFAULT_PORTS[url.scheme] else f":{url.port}"
    origin = f"{url.scheme}://{url.host}{port}"
    return Exposure((url.host or "").strip("[]"), url.scheme == "https", proxies, origin)
