"""A connector's process, its environment, and the events that it publishes."""

import base64
import json
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import psycopg
import pytest
from sqlalchemy import Engine

from banks.keys import make_signing_key
from holdfast.sandbox.ports import choose_ports
from infra.crypto.signatures import Scheme, VerifyingKey, parse_ed25519_public, verify
from infra.postgres.roles import grant_roles, role_name
from schemas.envelope import parse_message
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import start_process, wait_until
from tests.workflow_support.inbound import Inbound
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.schemas import schema_variable
from workers.payout.bank import HttpBank
from workers.payout.instructions import BankStatus, TransferInstruction

START_SECONDS = 60


@pytest.fixture
def environment(
    engine: Engine, database_url: str, broker_url: str, tmp_path: Path
) -> Iterator[dict[str, str]]:
    """The connector's environment, whose login has no privileges outside its schema."""
    with engine.begin() as connection:
        grant_roles(connection)
    login = f"hf-bank-{secrets.token_hex(4)}"
    password = secrets.token_hex(8)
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


class Running:
    """A connector's process, as its operator and the payout worker see it."""

    def __init__(self, environment, folder, bank, inbound):
        self.environment = environment
        self.folder = folder
        self.bank = bank
        self._inbound = inbound
        self._public_key = make_signing_key(folder / "bank.key")
        self.log = folder / "bank.log"
        self.log.touch()
        self.child = None

    def configure(self, section, terms):
        values = terms.model_dump(mode="json", by_alias=True, exclude_none=True)
        with (self.folder / "bank.toml").open("a") as profile:
            profile.write(f"[{section}]\n")
            profile.writelines(f"{name} = {json.dumps(value)}\n" for name, value in values.items())

    def start(self, module="banks.iso20022", *, until="bank_ready", **variables):
        self.log.write_text("")
        self.child = start_process([module], self.environment | variables, self.log)
        self.wait_for_log(until)

    def wait(self, condition):
        return wait_until(condition, log=self.log.read_text, timeout_s=START_SECONDS)

    def wait_for_log(self, text):
        self.wait(lambda: text in self.log.read_text())

    def pay(self, name):
        account = {"type": "iban", "iban": iso.BUYERS, "holder_name": "A Seller"}
        assert (
            self.bank.submit(
                TransferInstruction(
                    end_to_end_id=name,
                    amount_minor=1000,
                    currency="EUR",
                    destination_id="d",
                    destination=account,
                )
            ).status
            is BankStatus.PENDING
        )

    def settle(self, names, folder, *, read=Path.read_bytes, write=bytes):
        """As the bank: book each payment that arrives, and check that it is paid and reported once."""

        def paid():
            files = [read(path).decode() for path in (folder / "out").glob("HF*")]
            return sorted(name for file in files for name in re.findall("<EndToEndId>(.*?)<", file))

        self.wait(lambda: {*paid()} >= {*names})
        entries = [iso.Entry("10.00", "DBIT", name, code="PMNT/ICDT/ESCT") for name in names]
        (folder / "day").write_bytes(write(iso.statement(entries, f"{10 * len(names)}.00", "0.00")))
        (folder / "day").chmod(0o644)
        (folder / "day").rename(folder / "in/day.xml")
        self.wait(lambda: all(self.bank.find(name).status is BankStatus.SETTLED for name in names))
        assert [debit["end_to_end_id"] for debit in take_batch(self._inbound, self._public_key)] == names
        assert paid() == names
        assert "payment_file_outcome_unknown" not in self.log.read_text()


@pytest.fixture
def running(environment, connector, broker_url, tmp_path):
    """Not started yet, with an empty journal."""
    connector.restart(folders=connector.profile.folders.model_copy(update={"kept": tmp_path / "unused"}))
    bank = HttpBank(environment["HOLDFAST_BANK_URL"], timeout_s=30)
    with closing(bank), closing(Inbound(broker_url)) as inbound:
        running = Running(environment, tmp_path, bank, inbound)
        yield running
        assert running.child is None or running.child.terminate() == 0


def take(inbound: Inbound, public_key: str) -> object:
    """Wait for one event that is signed by the bank; return its data."""
    [data] = take_batch(inbound, public_key)
    return data


def take_batch(inbound: Inbound, public_key: str) -> list[object]:
    _, properties, body = wait_until(inbound.take, timeout_s=START_SECONDS)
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
