"""A database URL is parsed as libpq does, and an invalid one stops a process before it connects."""

import base64
import hashlib

import pytest

from holdfast import failures
from infra.database_hosts import BadDatabaseUrl, conninfo_of, database_place, unaimed_hosts
from infra.settings import Settings, SettingsError, load_settings

PASSWORD = "a-long-enough-one"
KEY = base64.b64encode(hashlib.sha256(b"drawn by chance").digest()).decode()


def settings(url: str, environment: str = "development") -> Settings:
    return load_settings(
        broker_url="amqps://payment:a-long-enough-one@broker.example/",
        encryption_key=KEY,
        database_url=url,
        environment=environment,
    )


@pytest.mark.parametrize(
    ("url", "place"),
    [
        (
            f"postgresql://u:{PASSWORD}@h1:5001,h2:5002/db?target_session_attrs=read-write",
            "h1:5001,h2:5002/db",
        ),
        (f"postgresql://u:{PASSWORD}@h1,h2:5002/db", "h1:5432,h2:5002/db"),
        (f"postgresql://u:{PASSWORD}@/db?host=h1,h2&port=5001,5002", "h1:5001,h2:5002/db"),
        (f"postgresql:///db?host=h1,h2&port=5001&user=u&password={PASSWORD}", "h1:5001,h2:5001/db"),
        (f"postgres://u:{PASSWORD}@[::1]:5001,h2/db", "::1:5001,h2:5432/db"),
        (f"postgresql+psycopg://u:{PASSWORD}@h1,h2/db", "h1:5432,h2:5432/db"),
        ("postgresql://u@%2Frun%2Fpostgresql/db", "/run/postgresql:5432/db"),
        (f"postgresql://u:{PASSWORD}@/db?hostaddr=192.0.2.1,192.0.2.2", "192.0.2.1:5432,192.0.2.2:5432/db"),
    ],
)
def test_every_libpq_url_form_is_accepted_and_all_hosts_are_reported(url: str, place: str) -> None:
    assert failures.database_place(settings(url)) == place
    assert database_place(url) == place


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("sslmode=verify-ful", "invalid sslmode value"),
        ("sslmod=verify-full", "sslmod"),
        ("target_session_attrs=readwrite", "invalid target_session_attrs value"),
        ("target_session_attrs=standby", "never selects a writable server"),
        ("channel_binding=yes", "invalid channel_binding value"),
        ("port=1,2", "1 hosts and 2 ports"),
        ("host=h1,h2&port=1,2,3", "2 hosts and 3 ports"),
        ("port=65536", "port"),
        ("host=h1,h2&hostaddr=192.0.2.1", "2 hosts and 1 addresses"),
    ],
)
def test_invalid_url_stops_the_start_and_names_the_variable(query: str, message: str) -> None:
    """The process exits with code 2 and a message, because waiting for the server cannot fix the URL."""
    with pytest.raises(SettingsError, match="HOLDFAST_DATABASE_URL") as refused:
        settings(f"postgresql://u:{PASSWORD}@h1/db?{query}")
    assert message in str(refused.value)
    assert PASSWORD not in str(refused.value)


@pytest.mark.parametrize(
    "url",
    [
        f"postgresql://u:%zz{PASSWORD}@h1/db",
        f"postgresql://u:{PASSWORD}@[::1/db",
        f"mysql://u:{PASSWORD}@h1/db",
        f"host=h1 password={PASSWORD}",
        f"postgresql://u@h1/db?sslmode=require&pass={PASSWORD}@",
        f"postgresql://u@h1/db?{PASSWORD}@h",
    ],
)
def test_error_for_an_unparsable_url_does_not_show_the_password(url: str) -> None:
    with pytest.raises(BadDatabaseUrl) as refused:
        conninfo_of(url)
    assert PASSWORD not in str(refused.value)


TLS = "sslmode=verify-full"


@pytest.mark.parametrize(
    "url",
    [
        f"postgresql://u:{PASSWORD}@127.0.0.1,db.example/h",
        f"postgresql://u:{PASSWORD}@/h?host=localhost,db.example",
        f"postgresql://u:{PASSWORD}@/h?host=localhost,localhost&hostaddr=127.0.0.1,192.0.2.1",
        # libpq takes all before the last `@` for user and password.
        "postgresql://localhost:5001,u:a-long-enough-one@db.example/h",
        f"postgresql://u:{PASSWORD}@db.example,/h?{TLS}",
        f"postgresql://u:{PASSWORD}@/h?{TLS}",
        f"postgresql://u@db1.example,db2.example/h?{TLS}",
    ],
)
def test_production_validates_every_host(url: str) -> None:
    with pytest.raises(SettingsError, match="HOLDFAST_DATABASE_URL"):
        settings(url, environment="production")


def test_production_accepts_several_hosts_with_verified_tls() -> None:
    url = f"postgresql://u:{PASSWORD}@db1.example:5001,db2.example/h?{TLS}&target_session_attrs=read-write"
    assert settings(url, environment="production").database_url == url


@pytest.mark.parametrize(
    ("url", "unaimed"),
    [
        ("postgresql://h1/db", 0),
        ("postgresql://h1,h2/db", 2),
        ("postgresql://h1,h2/db?target_session_attrs=any", 2),
        ("postgresql://h1,h2/db?target_session_attrs=prefer-standby", 2),
        ("postgresql://h1,h2/db?target_session_attrs=read-write", 0),
        ("postgresql://h1,h2/db?target_session_attrs=primary", 0),
    ],
)
def test_several_hosts_are_flagged_unless_target_session_attrs_selects_the_primary(
    url: str, unaimed: int
) -> None:
    assert unaimed_hosts(url) == unaimed


def test_pgtargetsessionattrs_variable_also_selects_the_primary(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PGTARGETSESSIONATTRS", "read-write")
    assert unaimed_hosts("postgresql://h1,h2/db") == 0
