"""While payouts are paused, no new transfer is submitted; afterwards each is submitted once."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from prometheus_client import REGISTRY

from holdfast.office.payouts.pause_commands import PausePayouts
from tests.integration.command_support.command_runs import Holdfast, actions_on
from tests.integration.conftest import harness, platform
from tests.workflow_support.banks import NEVER_SEEN, NO_ANSWER, PENDING, SETTLED, ScriptedBank
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    SellersPlatform,
    bank_credited,
    credit_data,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import side_by_side
from workers.relay.reconciler import report_manual_reviews, sweep

# Overrides this pool's fixtures, whose bank settles nothing.
__all__ = ["harness", "platform"]

WHY = ("--why", "because")


@pytest.fixture
def resume_after(cli: Holdfast) -> Any:
    """Lift every pause after the test, so that none affects the next one."""
    yield
    cli.approved("payouts", "resume", *WHY)


def test_pause_holds_new_transfers_until_payouts_resume(
    cli: Holdfast, harness: Harness, platform: SellersPlatform, resume_after: None
) -> None:
    bank: Any = harness.bank
    other = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    free = harness.a_seller(other, available=10_000)
    assert (
        cli("payouts", "pause", "--shop", platform.shop, "--reason", "an odd payout", "--by", "ada").exit_code
        == 0
    )
    assert "an odd payout" in " ".join(cli("doctor").out.split())
    [emitted] = harness.seller_withdraws(platform.withdraws(seller, 4_000))
    assert emitted.type == "withdrawal.accepted", "withdrawals are still judged"
    assert bank.submitted == []
    assert harness.seller_withdraws(other.withdraws(free, 1_000))[-1].type == "payout.settled"
    found = sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _q: 0)
    assert found["resting_transfers"] == 0, "it is not lost, it waits"
    assert cli("payouts", "pause", *WHY).exit_code == 0
    assert len(cli("payouts", "status", "--json").json) == 2
    report_manual_reviews(harness.transactions, dispute_alarm_seconds=1)
    assert REGISTRY.get_sample_value("holdfast_payout_pauses") == 2
    # All shops resume, except the one that has its own pause.
    assert "leaving:" not in cli.approved("payouts", "resume", *WHY).out
    harness.relay()
    assert len(bank.submitted) == 1
    ran = cli.approved("payouts", "resume", "--shop", platform.shop, "--reason", "explained", "--by", "bob")
    assert ran.out.count("leaving: withdrawal") == 1
    harness.relay()
    assert harness.emitted[-1].type == "payout.settled"
    assert actions_on(harness, platform.shop) == [
        ("ada", "payouts_paused", "an odd payout"),
        ("bob", "payouts_resumed", "explained"),
    ]
    assert "were not paused" in cli.approved("payouts", "resume", *WHY).out


def test_in_flight_transfers_are_polled_while_paused_and_never_resent(
    cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness], resume_after: None
) -> None:
    bank = ScriptedBank(submit=[NO_ANSWER, NO_ANSWER, SETTLED], find=[SETTLED, NEVER_SEEN, NEVER_SEEN])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    sellers = [harness.a_seller(platform, available=10_000) for _ in range(2)]
    for seller in sellers:
        harness.seller_withdraws(platform.withdraws(seller, 4_000))
    assert len(bank.submitted) == 2
    cli("payouts", "pause", *WHY)
    emitted = harness.fire_timers("check_transfer")
    assert [e.type for e in emitted] == ["payout.submitted", "payout.settled"], "one had arrived"
    assert len(bank.submitted) == 2, "the other had not, and is not sent while paused"
    cli.approved("payouts", "resume", *WHY)
    harness.relay()
    assert harness.emitted[-1].type == "payout.settled"
    ids = [transfer.end_to_end_id for transfer in bank.submitted]
    assert len(ids) == 3
    assert len(set(ids)) == 2, "sent again under its one id"


def test_refunds_wait_for_the_end_of_a_pause_too(
    cli: Holdfast, harness: Harness, platform: SellersPlatform, resume_after: None
) -> None:
    bank: Any = harness.bank
    order = order_data(splits={"s-1": 500})
    harness.send_orders(order_paid(platform.shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    cli("payouts", "pause", *WHY)
    emitted = harness.send_buyer_requests(refund_requested(platform.shop, order, {"s-1": 500}))
    assert "refund.accepted" in [e.type for e in emitted]
    assert bank.submitted == []
    assert sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _q: 0)["resting_refunds"] == 0
    assert cli.approved("payouts", "resume", *WHY).out.count("leaving: refund") == 1
    harness.relay()
    assert harness.emitted[-1].type == "refund.settled"


def test_transfer_racing_a_pause_is_either_sent_first_or_held(
    cli: Holdfast, make_harness: Callable[[ScriptedBank], Harness], resume_after: None
) -> None:
    """Once the pause command has returned, no submission begins."""
    harness = make_harness(ScriptedBank(submit=[PENDING], find=[PENDING]))
    bank: Any = harness.bank
    platform = harness.platform(harness.a_shop())
    for _ in range(4):
        seller = harness.a_seller(platform, available=10_000)
        harness.book_withdrawals(platform.withdraws(seller, 4_000))
        check = [row for row in harness.commands if row.command == "check_password"]
        harness.commands.clear()
        harness.handle(*check)
        submit = list(harness.commands)
        harness.commands.clear()
        before = len(bank.submitted)
        side_by_side(partial(harness.handle, *submit), partial(execute, harness, PausePayouts(why="a race")))
        sent = len(bank.submitted) - before
        state = harness.value(
            "SELECT t.state FROM transfers AS t JOIN withdrawals USING (payout_id) WHERE seller_id = :s",
            s=seller,
        )
        assert (sent, state) in {(1, "submitted"), (0, "ready")}
        harness.handle(*submit)
        assert len(bank.submitted) == before + sent, "after it has returned, never"
        cli.approved("payouts", "resume", *WHY)
        harness.relay()
        assert len(bank.submitted) == before + 1
