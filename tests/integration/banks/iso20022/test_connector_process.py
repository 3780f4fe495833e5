"""The connector as its own process, with no more rights than it has in production."""

import base64
import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import httpx
import psycopg
import pytest
from sqlalchemy import Engine

from banks.iso20022.formats.pain001 import read_payment_file
from banks.keys import make_signing_key
from holdfast.sandbox.ports import choose_ports
from infra.crypto.signatures import Scheme, VerifyingKey, parse_ed25519_public, verify
from infra.postgres.roles import grant_roles, role_name
from schemas.bank_credited import BankCredited
from schemas.bank_debited import BankDebited
from schemas.bank_statement_closed import BankStatementClosed
from schemas.envelope import parse_message
from tests.workflow_support import iso_files as iso
from tests.workflow_support.inbound import Inbound, wait_for
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.schemas import schema_variable
from workers.payout.bank import HttpBank
from workers.payout.instructions import BankStatus, TransferInstruction

START_SECONDS = 60
SOLD = TransferInstruction(
    "w-1", 1000, "EUR", "d-1", {"type": "iban", "iban": iso.BUYERS, "holder_name": "A Seller"}
)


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


def test_payouts_out_and_credits_in_by_the_real_client_and_broker(
    environment: dict[str, str], broker_url: str, tmp_path: Path
) -> None:
    public_key = make_signing_key(tmp_path / "bank.key")
    inbound = Inbound(broker_url)
    command = [sys.executable, "-m", "banks.iso20022"]
    log = (tmp_path / "bank.log").open("w")
    process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
    try:
        wait_for((tmp_path / "ready").exists, START_SECONDS)
        second = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert (second.returncode, "another connector is using" in second.stderr) == (2, True)

        url = environment["HOLDFAST_BANK_URL"]
        stranger = httpx.get(url.replace("payout:an%20open%20word@", "") + "/transfers/w-1")
        assert stranger.status_code == httpx.codes.UNAUTHORIZED
        bank = HttpBank(url, timeout_s=5)
        assert bank.find("w-1").word is BankStatus.NEVER_SEEN
        assert bank.submit(SOLD).word is BankStatus.PENDING
        wait_for(lambda: any((tmp_path / "out").glob("*.xml")), START_SECONDS)
        [file] = (tmp_path / "out").glob("*.xml")
        assert [payment.end_to_end_id for payment in read_payment_file(file).payments] == ["w-1"]

        entries = [
            iso.Entry("10.00", "DBIT", "w-1", code="PMNT/ICDT/ESCT"),
            iso.Entry("12.50", text=["ACME-1"]),
        ]
        (tmp_path / "in" / "day.xml").write_bytes(iso.statement(entries, "100.00", "102.50"))
        wait_for(lambda: bank.find("w-1").word is BankStatus.SETTLED, START_SECONDS)
        bank.close()

        emitted = [take(inbound, public_key) for _ in entries]
        debited, credited = BankDebited.model_validate(emitted[0]), BankCredited.model_validate(emitted[1])
        assert (debited.kind, debited.end_to_end_id, debited.amount) == ("transfer", "w-1", 1000)
        assert (credited.kind, credited.bank_reference, credited.amount) == ("payment", "ACME-1", 1250)
        assert credited.booked_at.date() == iso.DAY
        closed = BankStatementClosed.model_validate(take(inbound, public_key))
        assert (closed.opening, closed.closing, closed.entries) == (10_000, 10_250, len(entries))
        assert (closed.to, closed.statement_id) == (iso.DAY, credited.statement_id)
    finally:
        process.terminate()
        exit_code = process.wait(30)
        log.close()
        inbound.close()
    assert exit_code == 0, (tmp_path / "bank.log").read_text()


def take(inbound: Inbound, public_key: str) -> object:
    """Wait for one event that is signed by the bank; return its data."""
    found: list[tuple[object, object, bytes]] = []
    wait_for(lambda: bool((got := inbound.take()) and not found.append(got)), START_SECONDS)
    [(_, properties, body)] = found
    verify(
        body=body,
        headers=properties.headers,  # type: ignore[attr-defined]  # pika's own
        keys=[VerifyingKey("k", Scheme.ED25519, frozenset(), parse_ed25519_public(public_key))],
        now=datetime.now(UTC),
        max_age_s=60,
        max_ahead_s=5,
        scopes=None,
    )
    [event] = parse_message(body, properties.content_type)  # type: ignore[attr-defined]
    assert event.source == "/banks/haus"
    return event.data
