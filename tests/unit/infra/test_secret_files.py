"""Every secret setting can come from a file."""

import base64
import os

import pytest

from infra.settings import SECRET_SETTINGS, Settings, SettingsError, load_settings, parse_settings

KEY = base64.b64encode(bytes(range(32))).decode()
VALUES = {
    "BROKER_URL": "amqps://user:secret@mq.invalid/holdfast",
    "BROKER_MANAGEMENT_URL": "https://user:secret@mq.invalid/",
    "DATABASE_URL": "postgresql://user:secret@db.invalid/holdfast",
    "QUERY_DATABASE_URL": "postgresql://user:secret@replica.invalid/holdfast",
    "BANK_URL": "https://user:secret@bank.invalid/",
    "ENCRYPTION_KEY": KEY,
    "OLD_ENCRYPTION_KEYS": KEY,
    "PASSWORD_PEPPERS": f"1:{KEY}",
    "SELLERS_SIGNING_KEY": KEY,
}


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    for name, value in VALUES.items():
        (tmp_path / name).write_text(f"{value}\r\n")
        monkeypatch.delenv(f"HOLDFAST_{name}", raising=False)
        monkeypatch.setenv(f"HOLDFAST_{name}_FILE", str(tmp_path / name))


def test_files_give_the_same_settings_as_variables():
    direct = load_settings(**{name.lower(): value for name, value in VALUES.items()})
    assert load_settings() == direct
    assert parse_settings(os.environ).model_dump() == direct.model_dump()
    hidden = {
        name for name, field in Settings.model_fields.items() if not field.repr or "Secret" in str(field)
    }
    assert hidden <= set(SECRET_SETTINGS) == {name.lower() for name in VALUES}


def test_parse_settings_ignores_the_current_process_environment(monkeypatch):
    monkeypatch.setenv("HOLDFAST_BATCH_BOUND", "7")
    assert parse_settings({f"HOLDFAST_{name}": value for name, value in VALUES.items()}).batch_bound != 7


def test_missing_empty_or_doubly_configured_secret_file_is_reported(tmp_path, monkeypatch):
    path = tmp_path / "ENCRYPTION_KEY"
    path.write_text("\n")
    with pytest.raises(SettingsError, match="HOLDFAST_ENCRYPTION_KEY_FILE: the file is empty"):
        load_settings()
    path.unlink()
    with pytest.raises(
        SettingsError, match="HOLDFAST_ENCRYPTION_KEY_FILE: cannot read the file: No such file"
    ):
        load_settings()
    load_settings(encryption_key=KEY)  # a command that needs no key
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", KEY)
    with pytest.raises(SettingsError, match="HOLDFAST_ENCRYPTION_KEY_FILE are both set"):
        load_settings()


def test_unreadable_ca_file_is_reported():
    with pytest.raises(SettingsError, match=r"HOLDFAST_BANK_URL: cannot load cacertfile /nowhere\.pem"):
        load_settings(bank_url="https://bank.invalid/?cacertfile=/nowhere.pem")
