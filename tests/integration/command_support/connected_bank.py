"""A bank and a provider whose files reach the handlers through the connector's process."""

import subprocess
import sys
from datetime import timedelta
from decimal import Decimal

import pytest

from banks.keys import make_signing_key
from schemas.envelope import parse_message
from tests.integration.banks.iso20022.connector_process import START_SECONDS
from tests.workflow_support import iso_files as iso
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.days import today
from tests.workflow_support.events import an_event, fresh
from tests.workflow_support.inbound import Inbound
from tests.workflow_support.iso_connector import PROFILE

STRIPE = "GB33BUKB20201555555555"
HEADER = (
    "automatic_payout_id,balance_transaction_id,currency,customer_facing_currency,gross,fee,net,"
    "reporting_category,payment_intent_id"
)


def major(minor):
    return str(Decimal(minor).scaleb(-2))


def stripe_report(name, rows):
    lines = [
        f"{name},{fresh('txn')},eur,eur,{major(gross)},{major(fee)},{major(gross - fee)},{category},"
        + order.get("provider_reference", "")
        for category, order, gross, fee in rows
    ]
    return "\n".join([HEADER, *lines]).encode()


class Bank:
    """Delivers files to the connector's process, and books what it publishes."""

    def __init__(self, harness, inbound, incoming):
        self.harness = harness
        self.inbound = inbound
        self.incoming = incoming
        self.balance = 0
        self.days = 0
        self.published = {}
        self.start = today() - timedelta(days=30)

    def statements(self, until, amount, text, other):
        """Deliver the daily statements up to this day of the month, which has one entry; return its id."""
        files = {}
        last = self.start + timedelta(days=until)
        debit = {"direction": "DBIT", "code": "PMNT/RDDT/ESDD", "payer": iso.OURS, "payee": other}
        parties = debit if amount < 0 else {"payer": other}
        entry = iso.Entry(major(abs(amount)), text=[text], day=last, servicer_reference=fresh("R"), **parties)
        while self.days <= until:
            day = self.start + timedelta(days=self.days)
            opening = self.balance
            self.days = self.days + 1
            self.balance = opening + (amount if day == last else 0)
            files[f"{day}.xml"] = iso.statement(
                [entry] if day == last else [],
                major(opening),
                major(self.balance),
                day=day,
                sequence=self.days,
                message_id=f"M-{self.days}",
            )
        published = self.deliver(files, events=len(files) + 1)
        return next(data["statement_line"] for data in published if "statement_line" in data)

    def deliver(self, files, *, events):
        for name, content in files.items():
            (written := self.incoming.parent / name).write_bytes(content)
            written.rename(self.incoming / name)
        before = len(self.published)
        wait_until(lambda: self.receive() >= before + events, timeout_s=START_SECONDS)
        published = list(self.published.values())[before:]
        self.harness.send_bank_events(
            *(an_event(event.source, event.type, event.data) for event in published)
        )
        self.harness.fire_timers("match_credits")
        return [event.data for event in published]

    def receive(self):
        """Take the waiting messages, which may be batches; return the number of distinct events so far."""
        for _, properties, body in iter(self.inbound.take, None):
            self.published |= {event.id: event for event in parse_message(body, properties.content_type)}
        return len(self.published)


@pytest.fixture
def bank(cli, harness, environment, broker_url, tmp_path):
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    added = cli("bank", "account", "add", "sim", iso.OURS, "--currency", "EUR", "--purpose", "clients")
    assert added.exit_code == 0, added.err
    (tmp_path / "bank.toml").write_text(PROFILE.replace("haus", "sim").replace("Europe/Berlin", "UTC"))
    make_signing_key(tmp_path / "bank.key")
    inbound = Inbound(broker_url)
    with (tmp_path / "bank.log").open("w") as log:
        command = [sys.executable, "-m", "banks.iso20022"]
        process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        try:
            wait_until((tmp_path / "ready").exists, timeout_s=START_SECONDS)
            yield Bank(harness, inbound, tmp_path / "in")
        finally:
            process.terminate()
            process.wait(30)
            inbound.close()
