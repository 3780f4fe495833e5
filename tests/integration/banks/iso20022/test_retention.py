"""The connector's retention causes no duplicate booking or payment, and keeps payers who can be refunded."""

import threading
from datetime import UTC, datetime, timedelta

import pytest

from accounting.retention.personal_data import blank_bank_texts
from banks.iso20022.payments import retention_store
from banks.iso20022.statements.feed import JournalFeed
from holdfast.approvals.records import read_records
from holdfast.office.suspense.commands import SplitCredit
from tests.integration.banks.iso20022.release_0_3 import FILES, credit, page
from tests.workflow_support import iso_files as iso
from tests.workflow_support.banks import NO_ANSWER, REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    an_event,
    bank_credited,
    dispute_opened,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.statement_files import entry, statement, tx

A = "ACME-100001"


@pytest.fixture
def bank(bank):
    bank.keep_for_30_days(fresh("bank"))
    return bank


def retain(bank, days=31):
    bank.closed()
    bank.grow_old(days)
    bank.apply_retention()


def debited(end_to_end_id, euros):
    paid = entry(f"-{euros}.00", tx(f"{euros}.00", e2e=end_to_end_id, payer=""), reference=end_to_end_id)
    return statement("100", f"{100 - euros}", paid, id_=end_to_end_id)


def left(bank):
    """Return how many payers, texts and files are left."""
    [payers] = bank.query("SELECT count(payer) FROM connector.lines")
    assert bank.query("SELECT count(payer_masked) FROM connector.lines") == [payers]
    return payers, sum("text" in line for line in bank.emitted()), len([*bank.profile.folders.done.iterdir()])


def test_an_approver_sees_a_payers_masked_account(bank, harness):
    bank.send(statement("0", "5", entry("5.00", tx("5.00", "rent", payer="AT611904300234573201"))))
    [data] = bank.emitted()
    bank_id = bank.profile.bank.id
    harness.send_bank_events(bank_credited(data, bank=bank_id))
    options = {"bank": bank_id, "line": data["statement_line"]}
    with harness.engine.connect() as connection:
        [record] = read_records(
            connection, command="suspense return", content=options, proposed_at=None, effect=None
        )
    assert dict(record.facts)["Payer's account"] == "AT61…3201"


def test_entries_whose_text_retention_erased_are_not_booked_again_from_later_files(bank):
    plain = entry("5.00", tx("5.00", f"{A} from Ida Quill"))
    with_id = entry("7.00", tx("7.00", "ACME-100002 from Ida Quill"), reference="R-1")
    day = statement("0", "17", plain, plain, with_id)
    bank.send(day)
    retain(bank, days=29)
    assert left(bank) == (3, 3, 1)
    retain(bank, days=2)
    assert left(bank) == (0, 0, 0)
    lines = bank.emitted()
    more_detail = entry("7.00", tx("7.00", "ACME-100002 from Ida Quill", id_="T-1"), reference="R-1")
    bank.send(day, day + b"\n", statement("0", "17", plain, plain, more_detail, id_="S-2"))
    assert bank.emitted() == lines
    bank.send(statement("0", "22", plain, plain, with_id, plain, id_="S-3"))
    assert bank.booked() == [(500, A), (500, A), (700, "ACME-100002"), (500, A)]
    retain(bank)
    assert left(bank) == (0, 0, 0)


def test_earlier_releases_files_are_indexed_for_duplicates_before_deletion(bank, released):
    bank.keep_for_30_days(fresh("bank"))
    retain(bank)
    assert left(bank) == (0, 0, 0)
    more = (
        page(25, 50, 2, "MM", *credit(25, A)),
        page(50, 115, 3, "MF", *credit(40, "ACME-100002"), *credit(25, A)),
    )
    bank.send(page(0, 25, 1, "FM", *credit(25, A)) + b"".join(more))
    assert bank.booked()[len(released) :] == [(2500, A)]


def test_earlier_releases_file_is_kept_if_it_cannot_be_indexed(bank, released):
    bank.keep_for_30_days(fresh("bank"))
    (bank.profile.folders.done / "equal.sta").write_bytes(FILES["equal.sta"][:40])
    retain(bank)
    assert [path.name for path in bank.profile.folders.done.iterdir()] == ["equal.sta"]


def test_payment_file_whose_payees_retention_erased_still_prevents_paying_twice(bank):
    for id_, amount in (("w-1", 1000), ("w-2", 2000), ("w-3", 3000)):
        bank.pay(id_, amount, type="iban", iban=iso.BUYERS, holder_name=f"Ida {amount}")
    bank.write()
    [message_id] = bank.kept.names()
    path = bank.kept.path(message_id)
    original = path.read_bytes()
    bank.send(debited("w-1", 10), iso.status_report(message_id, payments=[("w-3", "RJCT")]))
    retain(bank, days=20)
    assert path.read_bytes() == original
    retain(bank, days=20)
    assert [name in path.read_text() for name in ("Ida 1000", "Ida 2000", "Ida 3000")] == [False, True, False]
    bank.send(debited("w-2", 20))
    for _ in range(2):
        bank.apply_retention()
        assert [text for text in ("Ida", "<Cdtr", "<RmtInf", iso.BUYERS) if text in path.read_text()] == []
        blanked = path.read_bytes()
        # As from the folder's backup.
        path.write_bytes(original)
    path.write_bytes(blanked)

    bank.forget_everything()
    bank.writer.start()
    for id_, amount in (("w-1", 1000), ("w-2", 2000), ("w-3", 3000)):
        assert bank.pay(id_, amount)["amount"] == amount
    bank.write()
    assert bank.paid() == ["w-1", "w-2", "w-3"]
    assert bank.kept.names() == {message_id}


def test_a_damaged_payment_file_is_left_as_it_is(bank):
    bank.pay("w-1")
    bank.write()
    [message_id] = bank.kept.names()
    bank.send(debited("w-1", 10))
    damaged = bank.kept.path(message_id).read_bytes()[:-50]
    bank.kept.path(message_id).write_bytes(damaged)
    retain(bank, days=40)
    assert bank.kept.path(message_id).read_bytes() == damaged


class Payments:
    """Credits of 100.00 EUR, each from a file of its own, that reach Holdfast through the connector."""

    def __init__(self, bank, make_harness):
        self.bank = bank
        self.make_harness = make_harness
        self.lines = {}
        self.harness = make_harness(ScriptedBank())

    def order(self, amount=10_000, *, refund_days=0, shop=None):
        shop = shop or self.harness.a_shop()
        self.harness.execute("UPDATE shops SET refund_days = :n WHERE shop_id = :s", n=refund_days, s=shop)
        number = self.harness.value("SELECT count(*) FROM payments")
        order = order_data(currency="EUR", bank_reference=f"ACME-2{number:05}", splits={"s-1": amount})
        self.harness.send_orders(order_paid(shop, order))
        return shop, order

    def credit(self, name, reference, *, arrives=True):
        opening = 100 * len(self.lines)
        paid = entry("100.00", tx("100.00", f"{reference} {name}"), reference=f"R-{opening}")
        self.bank.receive(name, statement(f"{opening}", f"{opening + 100}", paid, id_=f"S-{opening}"))
        feed = JournalFeed(self.bank.engine)
        [event] = feed.wait(threading.Event(), 1, 0)
        self.bank.closed()
        self.lines[name] = event.data["statement_line"]
        if arrives:
            self.harness.send_bank_events(
                an_event(f"/banks/{self.bank.profile.bank.id}", event.type, event.data)
            )

    def paid_order(self, name, **terms):
        shop, order = self.order(**terms)
        self.credit(name, order["bank_reference"])
        return shop, order

    def release(self, shop, order):
        self.harness.pass_protection(shop, order["order_id"])
        self.harness.release(
            self.harness.value("SELECT hold_id FROM holds WHERE order_id = :o", o=order["order_id"])
        )

    def refunded(self, name, answer):
        shop, order = self.paid_order(name)
        harness = self.make_harness(ScriptedBank(submit=[answer]))
        harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 10_000}))

    def split(self, name, *, releases):
        shop = self.harness.a_shop()
        orders = [self.order(5_000, shop=shop) for _ in range(2)]
        self.credit(name, "ACME-999998")
        options = {"bank": self.bank.profile.bank.id, "line": self.lines[name], "shop": shop}
        options["order"] = [order["order_id"] for _, order in orders]
        execute(self.harness, SplitCredit.decode(options, why="one payment"))
        for shop_and_order in orders[:releases]:
            self.release(*shop_and_order)

    def spared(self, *, days_later):
        """Apply retention at a later time; return the credits that keep their payer and their text."""
        now = datetime.now(UTC) + timedelta(days=days_later)
        before = now - timedelta(days=30)
        bank_id = self.bank.profile.bank.id
        blank_bank_texts(self.bank.engine, before=before, now=now)
        with self.bank.engine.begin() as connection:
            retention_store.erase_payers(connection, bank_id, after=0, before=before, now=now)
        payers = self.bank.query("SELECT statement_line FROM connector.lines WHERE payer IS NOT NULL")
        texts = self.bank.query(
            f"SELECT coalesce(part_of, statement_line) FROM bank_credits"
            f" WHERE text <> '' AND bank_id = '{bank_id}'"
        )
        assert {*payers} == {*texts, self.lines["lost"]}
        return {name for name, line in self.lines.items() if line in payers}


def test_payer_data_is_retained_while_a_refund_is_possible(bank, make_harness):
    payments = Payments(bank, make_harness)
    payments.release(*payments.paid_order("released"))
    payments.release(*payments.paid_order("refundable", refund_days=200))
    payments.paid_order("held")
    payments.harness.send_buyer_requests(dispute_opened(*payments.paid_order("disputed"), dispute_id="d-1"))
    payments.credit("suspense", "ACME-999999")
    payments.credit("lost", "ACME-999997", arrives=False)
    for name, answer in (("refunded", SETTLED), ("refused", REJECTED), ("unanswered", NO_ANSWER)):
        payments.refunded(name, answer)
    payments.split("half", releases=1)
    payments.split("split", releases=2)
    still_open = {"held", "disputed", "suspense", "lost", "refused", "unanswered", "half"}

    assert payments.spared(days_later=29) == {*payments.lines}
    assert payments.spared(days_later=31) == still_open | {"refunded", "refundable"}
    retain(bank)
    assert {path.name for path in bank.profile.folders.done.iterdir()} == still_open | {
        "refunded",
        "refundable",
    }
    assert payments.spared(days_later=91) == still_open | {"refundable"}
    assert payments.spared(days_later=201) == still_open
    refund = {"type": "return_of_credit", "bank_reference": A, "statement_line": payments.lines["suspense"]}
    assert bank.pay("r-1", 10_000, **refund)["state"] == "pending"
