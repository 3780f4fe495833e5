"""A restore has lost operators' refund of 20.00 of an order of 100.00. Everyone must be paid once."""

import re
import shlex
from datetime import UTC, datetime

import pytest

from tests.integration.command_support.command_runs import books_are_right, outbox_mark, relay_since
from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.command_support.lost_transfers import WHY
from tests.workflow_support.events import dispute_opened, dispute_resolved, refund_requested
from tests.workflow_support.shops import HandlerShop
from workers.escrow.disputes.operator_decisions import ACTIONS
from workers.escrow.disputes.refunds import refund_key_of
from workers.ordering.lost_decision_store import OperatorDecision, list_parts
from workers.payout.instructions import BankStatus
from workers.recovery.high_water_store import ListedAction

BY_TWO = (*WHY, "--second-operator", "bob")
REFUND_ID = "operators~1"


class Restored:
    def __init__(self, cli, harness, bank):
        self.cli = cli
        self.harness = harness
        self.bank = bank
        self.shop = HandlerShop(harness)
        self.order = self.shop.order(100_00)
        self.shop.entry(100_00, self.order["bank_reference"])

    def lose(self, origin, subject_id, amount_minor=20_00, *, new_period=False):
        """Record the loss of a decision whose refund the bank has paid."""
        decision = OperatorDecision(
            shop_id=self.shop.id,
            order_id=self.order["order_id"],
            origin=origin,
            subject_id=subject_id,
            currency="CNY",
            parts=list_parts({"s-1": amount_minor} if amount_minor else {}, {}),
            new_period=new_period,
        )
        self.transfer_id = refund_key_of(self.shop.id, origin, subject_id).hex
        if amount_minor:
            self.bank.statuses[self.transfer_id] = BankStatus.SETTLED
            self.bank.amounts[self.transfer_id] = (amount_minor, "CNY")
        action = ListedAction(
            datetime.now(UTC), "sam", ACTIONS[origin], f"{self.shop.id}/{subject_id}", decision
        )
        with self.harness.engine.begin() as connection:
            record_a_loss(connection, (action,))

    def run(self, *arguments):
        mark = outbox_mark(self.harness)
        ran = self.cli(*arguments)
        relay_since(self.harness, mark)
        return ran

    def refund(self, refund_id, amount):
        order = ("--order", self.order["order_id"])
        return self.run(
            "refund", "request", self.shop.id, refund_id, *order, f"--part=s-1={amount} CNY", *BY_TWO
        )

    def findings(self):
        decisions = self.cli("recover", "report", "--json").json["decisions"]
        return [
            decision["what"]
            for decision in decisions
            if decision["subject"].startswith(self.shop.id) or decision["subject"] == self.transfer_id
        ]

    def repeat(self):
        """Run the command that the report prints."""
        lines = self.cli("recover", "report").out.splitlines()
        [command] = [line for line in lines if line.startswith("  holdfast")]
        ran = self.run(*shlex.split(command)[1:], "--operator", "ada", "--second-operator", "bob")
        assert ran.exit_code == 0, ran.err

    def paid_to_buyer(self):
        """A resumption also sends the other tests' refunds to this bank."""
        booked = self.harness.execute(
            "SELECT end_to_end_id FROM refunds WHERE shop_id = :id", id=self.shop.id
        )
        transfer_ids = {self.transfer_id, *(row.end_to_end_id for row in booked)}
        return sum(self.bank.amounts[transfer_id][0] for transfer_id in transfer_ids)


@pytest.fixture
def restored(cli, make_harness, bank):
    harness = make_harness(bank)
    yield Restored(cli, harness, bank)
    harness.execute(
        "UPDATE forgotten SET state = 'ended', ended_at = now(), ended_by = '', ended_why = ''"
        " WHERE state <> 'ended'"
    )


def test_lost_refund_keeps_its_order_held_until_it_is_repeated(restored):
    shop = restored.shop
    restored.lose("refund", REFUND_ID)
    shop.release(restored.order)
    assert shop.has("s-1") == 0
    assert restored.findings() == ["decision_lost", "transfer_unknown_to_us"]
    assert "1 decision_lost" in restored.run("recover", "resume", *BY_TWO).err

    restored.repeat()
    assert shop.has("s-1") == 80_00
    assert restored.findings() == []


@pytest.mark.parametrize(("refund_id", "amount"), [("operators~2", "20.00"), (REFUND_ID, "25.00")])
def test_lost_refund_cannot_be_repeated_differently(restored, refund_id, amount):
    restored.lose("refund", REFUND_ID)
    refused = restored.refund(refund_id, amount)
    assert refused.exit_code == 1
    assert "Repeat it first, unchanged" in refused.err


def test_lost_refund_is_repeated_although_a_later_dispute_is_replayed_first(restored):
    shop = restored.shop
    restored.lose("refund", REFUND_ID)
    restored.harness.send_buyer_requests(dispute_opened(shop.id, restored.order, dispute_id="d-1"))
    restored.repeat()
    assert "dispute resolve" in restored.refund("operators~2", "5.00").err

    restored.harness.send_buyer_requests(dispute_resolved(shop.id, "d-1"))
    shop.release(restored.order)
    assert shop.has("s-1") == 80_00
    assert restored.paid_to_buyer() == 20_00


def test_shop_cannot_refund_what_a_lost_refund_has_taken(restored):
    restored.lose("refund", REFUND_ID)
    send = restored.harness.send_buyer_requests
    [rejected] = send(refund_requested(restored.shop.id, restored.order, {"s-1": 80_01}))
    assert rejected.data["reason"] == "not_refundable"
    answers = send(refund_requested(restored.shop.id, restored.order, {"s-1": 80_00}))
    assert "refund.accepted" in [answer.type for answer in answers]
    restored.repeat()
    assert restored.findings() == []


@pytest.mark.parametrize("refund_minor", [0, 20_00])
@pytest.mark.parametrize("shops_refunds", [{}, {"s-1": 30_00}])
def test_shops_losing_resolution_loses_again(restored, refund_minor, shops_refunds):
    shop = restored.shop
    restored.harness.send_buyer_requests(dispute_opened(shop.id, restored.order, dispute_id="d 1"))
    restored.lose("dispute", "d 1", refund_minor)
    [rejected] = restored.harness.send_buyer_requests(dispute_resolved(shop.id, "d 1", shops_refunds))
    assert rejected.data["reason"] == "already_resolved"
    assert "decision_lost" in restored.findings()

    restored.repeat()
    shop.release(restored.order)
    assert shop.has("s-1") == 100_00 - refund_minor
    assert restored.findings() == []


def test_lost_resolution_is_repeated_with_its_new_period(restored):
    shop = restored.shop
    restored.harness.send_buyer_requests(dispute_opened(shop.id, restored.order, dispute_id="d-1"))
    restored.lose("dispute", "d-1", 0, new_period=True)
    assert "--new-period" in restored.run("dispute", "resolve", shop.id, "d-1", *BY_TWO).err

    restored.repeat()
    assert restored.harness.value("SELECT renewed_at FROM holds WHERE shop_id = :id", id=shop.id)
    assert restored.findings() == []


def test_payouts_stay_stopped_if_the_money_of_a_lost_refund_is_released(cli, restored):
    shop = restored.shop
    shop.release(restored.order)
    restored.lose("refund", REFUND_ID)
    assert restored.findings() == ["decision_overtaken", "transfer_unknown_to_us"]
    assert "not_refundable" in restored.refund(REFUND_ID, "20.00").err

    clawback = ("--shop", shop.id, "--seller", "s-1", "--order", restored.order["order_id"])
    assert restored.run("clawback", "add", *clawback, "--amount", "20.00 CNY", *BY_TWO).exit_code == 0
    debit = shop.entry(-20_00, end_to_end_id=restored.transfer_id, kind="transfer")
    assert restored.run("book", "write-off", "sim", debit, "--no-payout", *BY_TWO).exit_code == 0
    assert restored.findings() == ["decision_overtaken"]
    refused = restored.run("recover", "resume", *BY_TWO)
    assert "--override decision_overtaken=1" in refused.err
    # This test's bank lacks the other tests' transfers, which are findings too.
    overrides = re.search(r"`(--override [^`]+)`", refused.err)[1].split()
    assert restored.run("recover", "resume", *overrides, *BY_TWO).exit_code == 0
    assert shop.has("s-1") == 80_00
    assert restored.paid_to_buyer() == 20_00
    books_are_right(cli)


def test_new_decision_waits_for_a_replay(restored):
    restored.harness.execute(
        "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (now(), now(), 'ada', 'restored')"
    )
    refused = restored.refund(REFUND_ID, "20.00")
    restored.harness.execute("UPDATE replays SET state = 'finished', finished_at = now()")
    assert "lost events are being replayed" in refused.err
