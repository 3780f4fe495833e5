"""No part of a password is ever used, or shown, as a host name."""

import pytest

from holdfast.doctor.environment import check_settings
from infra.database_hosts import database_place
from infra.rabbitmq.amqp import connection_parameters
from infra.settings import SettingsError, load_settings, variable_of
from workers.runtime.process import run_worker

GOOD = {
    "broker_url": "amqp://u:p@broker/holdfast",
    "database_url": "postgresql://u:p@db/holdfast",
    "encryption_key": "A" * 42 + "E=",
}
SPLIT = ["p@hidden/x", "p@hidden?x", "123/hidden"]


@pytest.mark.parametrize(
    ("name", "url"),
    [
        *(
            (name, f"postgresql://u:{password}@db:5432/holdfast")
            for name in ("database_url", "query_database_url")
            for password in (*SPLIT, "p@hidden", "hidden@", "@hidden", "p@hidden#x")
        ),
        ("database_url", "postgresql://u@server:hidden@db/holdfast"),
        *(("broker_url", f"amqp://u:{password}@broker/holdfast") for password in (*SPLIT, "p@hidden#x")),
        ("broker_management_url", "http://u:p@hidden/x@broker:15672"),
        ("bank_url", "http://u:p@hidden#x@bank"),
    ],
)
def test_password_with_unescaped_delimiters_is_refused_and_not_echoed(name, url):
    with pytest.raises(SettingsError, match=f"HOLDFAST_{name.upper()}: .*percent-encode") as refused:
        load_settings(**GOOD | {name: url})
    assert "hidden" not in str(refused.value)


@pytest.mark.parametrize(
    ("url", "place"),
    [
        ("postgresql://u:p%40ss@db/holdfast", "db:5432/holdfast"),
        ("postgresql://u:p?s#s@db/holdfast", "db:5432/holdfast"),
        ("postgresql://u:p@db/a@b", "db:5432/a@b"),
        ("postgresql://db/holdfast?user=u@server&password=p@ss", "db:5432/holdfast"),
        ("postgresql://u@@socket/holdfast", "@socket:5432/holdfast"),
    ],
)
def test_an_unambiguous_database_url_is_accepted(url, place):
    assert database_place(load_settings(**GOOD | {"database_url": url}).database_url) == place


def test_broker_password_may_contain_an_unescaped_at_sign():
    settings = load_settings(**GOOD | {"broker_url": "amqp://u:p@ss@broker/a@b"})
    assert str(settings.broker_url) == "amqp://u:p%40ss@broker/a@b"


def test_a_broker_user_without_a_password_is_refused():
    with pytest.raises(ValueError, match="no password"):
        connection_parameters("amqp://u@broker/holdfast", name="test")


@pytest.mark.parametrize(
    ("url", "cause"),
    [
        ("amqp://u@broker.invalid", "names a user but no password"),
        ("amqp://u:@broker.invalid", "names a user but no password"),
        ("amqp://u:hidden@broker.invalid?hartbeat=5", "has an unknown or invalid parameter among: hartbeat"),
        ("amqp://u:p@broker.invalid?tcp_options={hidden", "has an unknown or invalid parameter among: tcp_"),
        ("amqps://u:hidden@broker.invalid?cacertfile=/nowhere.pem", "cannot load cacertfile /nowhere.pem"),
    ],
)
def test_workers_and_doctor_report_an_unusable_broker_url(url, cause, monkeypatch, capfd):
    for name, value in (GOOD | {"broker_url": url, "database_url": "postgresql://u:p@db.invalid/x"}).items():
        monkeypatch.setenv(variable_of(name), value)
    assert run_worker("payment", pytest.fail) == 2
    [diagnosis] = check_settings()
    for message in (capfd.readouterr().err, diagnosis.detail):
        assert f"HOLDFAST_BROKER_URL: {cause}" in message
        assert "hidden" not in message
