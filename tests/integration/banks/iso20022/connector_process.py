"""The environment of a connector's process, and the events that it publishes."""

import base64
import os
import secrets
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import psycopg
import pytest
from sqlalchemy import Engine

from holdfast.sandbox.ports import choose_ports
from infra.crypto.signatures import Scheme, VerifyingKey, parse_ed25519_public, verify
from infra.postgres.roles import grant_roles, role_name
from schemas.envelope import parse_message
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.inbound import Inbound
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.schemas import schema_variable

START_SECONDS = 60


@pytest.fixture
def environment(
    engine: Engine, database_url: str, broker_url: str, tmp_path: Path
) -> Iterator[dict[str, str]]:
    """The connector's own: its login may do nothing outside of its schema."""
    with engine.begin() as connection:
        grant_roles(connection)
    login, password = f"hf-bank-{secrets.token_hex(4)}", secrets.token_hex(8)
    with psycopg.connect(database_url, autocommit=True) as connection:
        role = f"CREATE ROLE \"{login}\" LOGIN PASSWORD '{password}' IN ROLE {role_name('bank')}"
        connection.execute(role.encode())
    port = choose_ports(tmp_path / "port.json", ["bank"])["bank"]
    (tmp_path / "bank.toml").write_text(PROFILE)
    yield {
        "PATH": os.environ["PATH"],
        **schema_variable(),
        "HOLDFAST_BROKER_URL": broker_url,
        "HOLDFAST_DATABASE_URL": f"postgresql://{login}:{password}@{database_url.rpartition('@')[2]}",
        "HOLDFAST_ENCRYPTION_KEY": base64.b64encode(secrets.token_bytes(32)).decode(),
        "HOLDFAST_BANK_URL": f"http://payout:an%20open%20word@127.0.0.1:{port}",
        "HOLDFAST_BANK_PROFILE": str(tmp_path / "bank.toml"),
        "HOLDFAST_READY_FILE": str(tmp_path / "ready"),
    }
    with psycopg.connect(database_url, autocommit=True) as connection:
        connection.execute(f'DROP ROLE "{login}"'.encode())


def take(inbound: Inbound, public_key: str) -> object:
    """Wait for one event that is signed by the bank; return its data."""
    [data] = take_batch(inbound, public_key)
    return data


def take_batch(inbound: Inbound, public_key: str) -> list[object]:
    _, properties, body = wait_until(inbound.take, patience=START_SECONDS)
    verify(
        body=body,
        headers=properties.headers,  # type: ignore[attr-defined]  # pika's own
        keys=[VerifyingKey("k", Scheme.ED25519, frozenset(), parse_ed25519_public(public_key))],
        now=datetime.now(UTC),
        max_age_s=60,
        max_ahead_s=5,
        scopes=None,
    )
    events = parse_message(body, properties.content_type)  # type: ignore[attr-defined]
    assert {event.source for event in events} == {"/banks/haus"}
    return [event.data for event in events]
