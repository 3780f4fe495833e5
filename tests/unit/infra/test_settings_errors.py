"""A missing or malformed setting is reported with an example."""

import pytest

from infra.settings import Settings, SettingsError, load_settings


def test_missing_settings_show_examples_and_how_to_generate_the_key(monkeypatch):
    for name in ("BROKER_URL", "DATABASE_URL", "ENCRYPTION_KEY"):
        monkeypatch.delenv(f"HOLDFAST_{name}", raising=False)
    with pytest.raises(SettingsError) as refused:
        load_settings()
    assert "HOLDFAST_BROKER_URL: is not set (example: amqps://" in str(refused.value)
    assert "HOLDFAST_DATABASE_URL: is not set (example: postgresql://" in str(refused.value)
    assert "openssl rand -base64 32" in str(refused.value)


def test_malformed_setting_error_shows_the_default_and_hides_the_given_value():
    with pytest.raises(SettingsError) as refused:
        load_settings(**dict.fromkeys(Settings.model_fields, "rubbish"))
    message = str(refused.value)
    assert "HOLDFAST_SIGNATURE_MAX_AHEAD_SECONDS: " in message
    assert "(default: 300)" in message
    assert [word for word in ("rubbish", "default: None", "Undefined") if word in message] == []


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"retain_events_days": "29"}, "HOLDFAST_RETAIN_EVENTS_DAYS: .* 30"),
        ({"retain_inbox_days": "399", "retain_messages_days": "30"}, "remembers event ids for 400 days"),
        ({"retain_inbox_days": "400"}, "needs a HOLDFAST_RETAIN_MESSAGES_DAYS"),
        ({"retain_inbox_days": "400", "retain_messages_days": "401"}, "of at most as many days"),
        (
            {"retain_inbox_days": "400", "retain_messages_days": "30", "keep_inbound_seconds": "34560000"},
            "must be longer than HOLDFAST_KEEP_INBOUND_SECONDS",
        ),
        (
            {"retain_events_days": "30", "outbox_retention_seconds": "2592000"},
            "must be longer than HOLDFAST_OUTBOX_RETENTION_SECONDS",
        ),
    ],
)
def test_too_short_or_inconsistent_retention_settings_are_refused(given, message):
    required = {
        "broker_url": "amqp://user:password@127.0.0.1/",
        "database_url": "postgresql://user:password@127.0.0.1/holdfast",
        "encryption_key": "A" * 43 + "=",
    }
    with pytest.raises(SettingsError, match=message):
        load_settings(**required, **given)
