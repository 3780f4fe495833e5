"""The console's settings. It has no database login, broker user or encryption key of its own."""

import base64
import os
import secrets
from urllib.parse import quote, urlencode

from holdfast.web_protection import Exposure, check_exposure
from holdfast.web_server import Listener
from infra.database_hosts import BadDatabaseUrl, conninfo_of
from infra.settings import ENCRYPTION_KEY_BYTES, Settings, SettingsError, load_settings, read_secret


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
    return Listener(
        name="console",
        address=settings.console_address,
        port=settings.console_port,
        tls_certificate=settings.console_tls_certificate,
        tls_key=settings.console_tls_key,
    )


def read_exposure(settings: Settings) -> Exposure:
    """
    Check that passwords cannot cross a network unencrypted.

    Raises:
        SettingsError: passwords could travel unencrypted, or the settings contradict each other.
    """
    return check_exposure(listener_of(settings), settings.console_proxies, settings.console_url)
