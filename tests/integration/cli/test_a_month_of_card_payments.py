"""A shop moves to Holdfast: a month of Stripe's reports and the bank's statements, read by the connector."""

import subprocess
import sys
from datetime import timedelta
from decimal import Decimal

import pytest

from banks.keys import make_signing_key
from schemas.envelope import parse_message
from tests.integration.banks.iso20022.test_connector_process import START_SECONDS, environment
from tests.integration.cli.test_safeguarding import BY_TWO, safeguarded
from tests.workflow_support import iso_files as iso
from tests.workflow_support.cards import CardShop, audit_findings
from tests.workflow_support.days import today
from tests.workflow_support.events import an_event, fresh, refund_requested
from tests.workflow_support.inbound import Inbound, wait_for
from tests.workflow_support.iso_connector import PROFILE
from workers.payment.settlements.commands import AddProvider

__all__ = ["environment"]

STRIPE = "GB33BUKB20201555555555"
HEADER = (
    "automatic_payout_id,balance_transaction_id,currency,gross,fee,net,reporting_category,payment_intent_id"
)


def major(minor):
    return str(Decimal(minor).scaleb(-2))


def stripe_report(name, rows):
    lines = [
        f"{name},{fresh('txn')},eur,{major(gross)},{major(fee)},{major(gross - fee)},{category},"
        + order.get("provider_reference", "")
        for category, order, gross, fee in rows
    ]
    return "\n".join([HEADER, *lines]).encode()


def cancelled_order(shop):
    order = shop.order(4_000)
    event = an_event(f"/shops/{shop.id}", "order.cancelled", {"order_id": order["order_id"]})
    shop.harness.send_buyer_requests(event)
    return order


class Bank:
    """Delivers files to the connector's process, and books what it publishes."""

    def __init__(self, harness, inbound, incoming):
        self.harness, self.inbound, self.incoming = harness, inbound, incoming
        self.balance, self.days, self.published = 0, 0, {}
        self.start = today() - timedelta(days=30)

    def statements(self, until, amount, text, other):
        """Deliver the daily statements up to this day of the month, which has one entry; return its id."""
        files, last = {}, self.start + timedelta(days=until)
        debit = {"direction": "DBIT", "code": "PMNT/RDDT/ESDD", "payer": iso.OURS, "payee": other}
        parties = debit if amount < 0 else {"payer": other}
        entry = iso.Entry(major(abs(amount)), text=[text], day=last, servicer_reference=fresh("R"), **parties)
        while self.days <= until:
            day, opening = self.start + timedelta(days=self.days), self.balance
            self.days, self.balance = self.days + 1, opening + (amount if day == last else 0)
            files[f"{day}.xml"] = iso.statement(
                [entry] if day == last else [],
                *(major(opening), major(self.balance)),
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
        wait_for(lambda: self.receive() >= before + events, START_SECONDS)
        published = list(self.published.values())[before:]
        self.harness.send_bank_events(*(an_event(one.source, one.type, one.data) for one in published))
        self.harness.fire_timers("match_credits")
        return [one.data for one in published]

    def receive(self):
        """Take the waiting messages, which may be batches; return the number of distinct events so far."""
        for _, properties, body in iter(self.inbound.take, None):
            self.published |= {event.id: event for event in parse_message(body, properties.content_type)}
        return len(self.published)


@pytest.fixture
def bank(set_up, harness, environment, broker_url, tmp_path):
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    added = set_up("bank", "account", "add", "sim", iso.OURS, "--currency", "EUR", "--purpose", "clients")
    assert added.exit_code == 0, added.err
    (tmp_path / "bank.toml").write_text(PROFILE.replace("haus", "sim").replace("Europe/Berlin", "UTC"))
    make_signing_key(tmp_path / "bank.key")
    inbound = Inbound(broker_url)
    with (tmp_path / "bank.log").open("w") as log:
        command = [sys.executable, "-m", "banks.iso20022"]
        process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        try:
            wait_for((tmp_path / "ready").exists, START_SECONDS)
            yield Bank(harness, inbound, tmp_path / "in")
        finally:
            process.terminate()
            process.wait(30)
            inbound.close()


def test_a_month_reconciles_with_at_most_one_approval_per_settlement(set_up, harness, bank):
    shop = CardShop(harness, currency="EUR")
    shop.command(AddProvider(name=shop.provider, shop=shop.id, format="stripe", payer_account=STRIPE))
    deposit = bank.statements(0, 30_000, "deposit", iso.BUYERS)
    assert set_up("shop", "deposit", "sim", deposit, "--shop", shop.id, *BY_TWO).exit_code == 0
    earlier = {"provider_reference": "pi_before"}
    sold, shops_own = [], []

    def sales(count):
        orders = [shop.order(10_000) for _ in range(count)]
        sold.extend(orders)
        return [("charge", order, 10_000, 175) for order in orders]

    def payout(name, day, *rows):
        """Deliver a payout's report and bank entry, and approve its earlier sales with one command."""
        bank.deliver({f"{shop.provider}_{name}.csv": stripe_report(name, rows)}, events=1)
        bank.statements(day, sum(gross - fee for *_, gross, fee in rows), "STRIPE", STRIPE)
        shops_own.extend((gross if order in (earlier, {}) else 0) - fee for _, order, gross, fee in rows)
        assert "provider_deduction" not in {shop.why(order) for order in sold}
        assert 0 not in shop.credited(*sold), "no order waits for the approval"
        if any(order is earlier for _, order, *_ in rows):
            ran = set_up("provider", "resolve", shop.provider, name, "--all", "--to-shop", *BY_TWO)
            assert ran.exit_code == 0, ran.err
            harness.relay()
        ran = set_up("reconcile", "--account", iso.OURS, "--day", str(bank.start + timedelta(day)), "--json")
        assert ran.exit_code == 0, ran.out
        assert (ran.json["closing"], ran.json["difference"], ran.json["in_transit"]) == (bank.balance, 0, [])

    at_once, later = cancelled_order(shop), cancelled_order(shop)
    payout(
        "po_1",
        7,
        *sales(5),
        *[("refund", earlier, -2_000, 0)] * 5,
        ("dispute", earlier, -3_000, 1_500),
        ("charge", earlier, 2_500, 60),
        *(("charge", at_once, 4_000, 85), ("refund", at_once, -4_000, 0)),
        ("fee", {}, -200, 0),
    )
    payout("po_2", 14, *sales(3), ("charge", later, 4_000, 85))
    harness.send_buyer_requests(refund_requested(shop.id, sold[0], {"s-1": 3_000}))
    returned = [("refund", later, -4_000, 0), ("refund", sold[0], -3_000, 0), ("refund", earlier, -900, 0)]
    payout("po_3", 21, *returned)
    payout("po_4", 30, *sales(2), ("refund", sold[1], -500, 0), ("refund_failure", sold[1], 500, 0))

    assert set_up("reconcile", "--full").exit_code == 0
    assert [one["state"] for one in set_up("provider", "settlements", "--json").json] == ["booked"] * 4
    assert shop.balances() == {
        "bank_cash": -bank.balance,
        "held": 10 * 10_000 - 3_000,
        "fees": 30_000 + sum(shops_own),
    }
    assert (safeguarded(set_up, "EUR")["difference"], audit_findings(harness.engine)) == (0, {})
