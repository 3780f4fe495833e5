"""The console starts only where passwords cannot cross a network unencrypted, and holds no credential."""

import os

import pytest

from holdfast.console.config import load_console_settings, read_exposure
from holdfast.console.identities import read_identities
from holdfast.console.server import main
from infra.database_hosts import conninfo_of
from infra.settings import SettingsError

PUBLIC = {"ADDRESS": "192.0.2.1", "URL": "https://console.example.com"}
TLS = {"TLS_CERTIFICATE": __file__, "TLS_KEY": __file__}


@pytest.fixture
def configure(monkeypatch):
    for name in [name for name in os.environ if name.startswith("HOLDFAST_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv(
        "HOLDFAST_DATABASE_URL", "postgresql://owner:the-secret@db.invalid/books?sslmode=verify-full"
    )

    def configure(variables):
        for name, value in variables.items():
            monkeypatch.setenv(f"HOLDFAST_CONSOLE_{name}", value)
        return load_console_settings()

    return configure


@pytest.mark.parametrize(
    ("variables", "named"),
    [
        (PUBLIC, "HOLDFAST_CONSOLE_ADDRESS: is not loopback"),
        ({"ADDRESS": ""}, "HOLDFAST_CONSOLE_ADDRESS: is not loopback"),
        (TLS | {"ADDRESS": "192.0.2.1"}, "HOLDFAST_CONSOLE_URL: is not set"),
        ({"PROXIES": "192.0.2.7"}, "HOLDFAST_CONSOLE_URL: is not set"),
        (PUBLIC | {"PROXIES": "192.0.2.7", "URL": "http://console.example.com"}, "must be https"),
        ({"URL": "http://console.example.com"}, "must be https"),
        ({"URL": "https://example.com/console"}, "only a scheme, a host and a port"),
        (PUBLIC | {"PROXIES": "0.0.0.0/0"}, "not every address"),
        (PUBLIC | {"PROXIES": "proxy"}, "HOLDFAST_CONSOLE_PROXIES"),
        (PUBLIC | {"TLS_KEY": __file__}, "both or neither"),
    ],
)
def test_console_refuses_to_start_with_unsafe_or_incomplete_network_settings(configure, variables, named):
    with pytest.raises(SettingsError, match=named):
        read_exposure(configure(variables))
    assert main() == 2


@pytest.mark.parametrize("variables", [PUBLIC | TLS, PUBLIC | {"PROXIES": "192.0.2.7, 2001:db8::/64"}])
def test_listening_on_a_public_address_is_allowed_with_tls_or_a_proxy(configure, variables):
    exposure = read_exposure(configure(variables))
    assert exposure.host == "console.example.com"
    assert exposure.is_https is True


PROXIED = PUBLIC | {"PROXIES": "192.0.2.7"}
NAMED = {"IDENTITY_HEADER": "X-Forwarded-Email", "IDENTITIES": "ada@example.com=ada"}


@pytest.mark.parametrize(
    ("variables", "named"),
    [
        (PUBLIC | TLS | NAMED, "needs HOLDFAST_CONSOLE_PROXIES"),
        (PROXIED | {"IDENTITIES": "ada@example.com=ada"}, "both or neither"),
        (PROXIED | {"IDENTITY_HEADER": "X-Forwarded-Email"}, "both or neither"),
        (PROXIED | NAMED | {"IDENTITY_HEADER": "X Email"}, "is no header name"),
        (PROXIED | NAMED | {"IDENTITIES": "ada@example.com"}, "is not IDENTITY=LOGIN"),
        (PROXIED | NAMED | {"IDENTITIES": "ada@example.com=ada, Ada@example.com=ben"}, "has two logins"),
    ],
)
def test_incomplete_or_invalid_proxy_identity_settings_are_refused(configure, variables, named):
    with pytest.raises(SettingsError, match=named):
        read_identities(configure(variables))
    assert main() == 2


def test_credentials_in_the_database_url_are_dropped(configure):
    fields = conninfo_of(configure({}).database_url)
    assert (fields["host"], fields["dbname"], fields["sslmode"]) == ("db.invalid", "books", "verify-full")
    assert not {"owner", "the-secret"} & {*fields.values()}
