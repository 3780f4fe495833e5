"""An insecure setting stops a start in production. The error names the variable and shows no secret."""

import base64
import hashlib

import pytest

from accounting.actions.policy import Resource
from holdfast.environment import Environment
from infra.settings import SettingsError, load_settings

GOOD = {
    "environment": "production",
    "broker_url": "amqps://payment:a-long-enough-one@broker.example/holdfast?cacertfile=/etc/ca.pem",
    "database_url": "postgresql://payment:a-long-enough-one@db.example/holdfast?sslmode=verify-full",
    "bank_url": "https://bank.example",
    "encryption_key": base64.b64encode(hashlib.sha256(b"drawn by chance").digest()).decode(),
}


def test_production_accepts_verified_tls_with_dedicated_users() -> None:
    assert load_settings(**GOOD).environment == "production"


@pytest.mark.parametrize(
    "given",
    [
        {"broker_url": "amqp://payment:a-long-enough-one@127.0.0.1/holdfast"},
        {"broker_url": "amqp://payment:a-long-enough-one@[::1]/holdfast"},
        {"database_url": "postgresql://payment:a-long-enough-one@localhost/holdfast"},
        {"database_url": "postgresql://payment@db.example/h?sslmode=verify-full&sslcert=/c&sslkey=/k"},
        {"bank_url": "http://127.0.0.1:9000"},
    ],
    ids=str,
)
def test_local_connections_need_no_tls(given: dict[str, str]) -> None:
    assert load_settings(**{**GOOD, **given})


WRONG = [
    ("PROTECTION_DAY_SECONDS", "5"),
    ("BROKER_URL", "amqp://payment:hidden-password@broker.example/holdfast"),
    ("BROKER_URL", "amqps://payment:hidden-password@broker.example/h?ssl_options={'verify_mode':0}"),
    ("BROKER_URL", "amqps://guest:hidden-password@broker.example/holdfast"),
    ("BROKER_URL", "amqp://guest:hidden-password@127.0.0.1/holdfast"),
    ("BROKER_URL", "amqps://broker.example/holdfast"),
    ("BROKER_URL", "amqps://payment:@broker.example/holdfast"),
    ("BROKER_URL", "amqps://payment:Changeme@broker.example/holdfast"),
    ("BROKER_URL", "amqps://payment:payment@broker.example/holdfast"),
    ("BROKER_URL", "amqps://payment:short@broker.example/holdfast"),
    ("DATABASE_URL", "postgresql://payment:hidden-password@db.example/holdfast"),
    ("DATABASE_URL", "postgresql://payment:hidden-password@db.example/holdfast?sslmode=require"),
    ("DATABASE_URL", "postgresql://payment:hidden-password@db.example/holdfast?sslmode=verify-ca"),
    ("DATABASE_URL", "postgresql://payment:hidden-password@localhost/h?host=db.example"),
    ("DATABASE_URL", "postgresql://payment:hidden-password@localhost/h?hostaddr=192.0.2.1"),
    ("DATABASE_URL", "postgresql://payment:hidden-password@localhost,db.example/h"),
    ("DATABASE_URL", "postgresql://payment:hidden-password@localhost/h?service=elsewhere"),
    ("DATABASE_URL", "postgresql://payment:hidden-password@localhost/h?servicefile=/etc/elsewhere"),
    ("DATABASE_URL", "postgresql://payment:postgres@127.0.0.1/holdfast"),
    ("DATABASE_URL", "postgresql://payment@127.0.0.1/holdfast"),
    ("BANK_URL", "http://bank.example"),
    ("BROKER_MANAGEMENT_URL", "http://watcher:hidden-password@broker.example:15672"),
    ("DATABASE_URL", "postgresql://postgres:hidden-password@db.example/holdfast?sslmode=verify-full"),
    ("ENCRYPTION_KEY", base64.b64encode(bytes(32)).decode()),
    ("ENCRYPTION_KEY", base64.b64encode(bytes(range(32))).decode()),
    ("ENCRYPTION_KEY", base64.b64encode(b"change-me-to-32-random-bytes-now").decode()),
]


@pytest.mark.parametrize(("variable", "value"), WRONG, ids=[f"{v}-{n}" for n, (v, _) in enumerate(WRONG)])
def test_production_refuses_an_insecure_setting_and_names_the_variable(variable: str, value: str) -> None:
    with pytest.raises(SettingsError, match=f"HOLDFAST_{variable}[ :]") as refused:
        load_settings(**{**GOOD, variable.lower(): value})
    assert "hidden-password" not in str(refused.value)
    assert value not in str(refused.value)


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("COOLING_OFF_SECONDS", "0"),
        ("COOLING_OFF_SECONDS", "3599"),
        ("SIGNATURE_MAX_AGE_SECONDS", "3153600000"),
        ("SIGNATURE_MAX_AGE_SECONDS", "2592001"),
        ("ARGON2_MEMORY_KIB", "8"),
        ("ARGON2_ITERATIONS", "1"),
    ],
)
def test_production_refuses_weak_cooling_off_signature_age_or_argon2_settings(
    variable: str, value: str
) -> None:
    with pytest.raises(SettingsError, match=f"HOLDFAST_{variable} .*in production"):
        load_settings(**{**GOOD, variable.lower(): value})


def test_production_accepts_protection_settings_at_their_minimum() -> None:
    floors = {"cooling_off_seconds": "3600", "argon2_memory_kib": "7168", "argon2_iterations": "5"}
    assert load_settings(**{**GOOD, **floors})


def test_development_accepts_insecure_settings() -> None:
    assert load_settings(
        **{
            **GOOD,
            "environment": "development",
            "broker_url": "amqp://guest:guest@broker.example",
            "database_url": "postgresql://u@db.example/h",
            "protection_day_seconds": "1",
        }
    )


def test_key_cache_longer_than_a_second_is_refused() -> None:
    with pytest.raises(SettingsError, match="HOLDFAST_KEY_CACHE_SECONDS"):
        load_settings(**{**GOOD, "key_cache_seconds": "1.1"})


def test_command_without_resources_needs_no_settings_in_production(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("BROKER_URL", "DATABASE_URL", "ENCRYPTION_KEY"):
        monkeypatch.delenv(f"HOLDFAST_{name}", raising=False)
    monkeypatch.setenv("HOLDFAST_ENVIRONMENT", "production")
    assert Environment(Resource.NOTHING)


@pytest.mark.parametrize("variable", ["PGHOSTADDR", "PGSERVICE", "PGSERVICEFILE"])
def test_production_refuses_libpq_variables_that_override_the_url(
    variable: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For example, PGHOSTADDR could send a localhost connection, which needs no TLS, to a remote host."""
    monkeypatch.setenv(variable, "198.51.100.7")
    with pytest.raises(SettingsError, match=f"{variable} must not be set in production") as refused:
        load_settings(**GOOD)
    assert "198.51.100.7" not in str(refused.value)
    assert load_settings(**{**GOOD, "environment": "development"})
