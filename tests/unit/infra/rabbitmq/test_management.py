"""Validation of the management API's URL, whose password is never shown."""

from pathlib import Path

import pytest

from holdfast.sandbox.installation import Installation
from infra.settings import SettingsError, load_settings

OTHERS = {
    "broker_url": "amqps://u:a-long-password@broker/",
    "database_url": "postgresql://u:a-long-password@database/holdfast?sslmode=verify-full",
    "encryption_key": "A" * 42 + "E=",
}


def test_management_url_without_credentials_is_refused() -> None:
    with pytest.raises(SettingsError, match=r"HOLDFAST_BROKER_MANAGEMENT_URL: .*user and password"):
        load_settings(**OTHERS, broker_management_url="https://broker:15671")


def test_production_refuses_a_plain_http_management_url() -> None:
    url = "http://watcher:hidden@broker:15672"
    with pytest.raises(SettingsError, match="HOLDFAST_BROKER_MANAGEMENT_URL must be https") as refused:
        load_settings(**OTHERS, environment="production", broker_management_url=url)
    assert "hidden" not in str(refused.value)


@pytest.mark.parametrize("url", ["https://w:hidden@broker:15671", "http://w:hidden@127.0.0.1:15672"])
def test_production_accepts_https_or_loopback_and_hides_the_password(url: str) -> None:
    settings = load_settings(**OTHERS, environment="production", broker_management_url=url)
    assert str(settings.broker_management_url).startswith(url)
    assert "hidden" not in repr(settings)


def test_local_installation_with_an_external_broker_has_no_management_url(tmp_path: Path) -> None:
    caller = {"HOLDFAST_BROKER_URL": "amqp://u:p@elsewhere/", "HOLDFAST_BROKER_MANAGEMENT_URL": ""}
    assert Installation(tmp_path, caller=caller).broker_management_url is None
