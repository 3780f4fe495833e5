"""Every stop, at every stage of every kind of transfer, as the bank's files show it."""

from collections.abc import Callable
from dataclasses import dataclass
from unittest.mock import patch

import pytest

from accounting.actions.errors import CommandFailed
from banks.iso20022.transport.folders import NothingSent
from infra.rabbitmq.topology import PAYOUT_BANK
from tests.integration.workers.payout.gate.market import (
    CREDIT_RETURN,
    EVERYTHING,
    OF_SHOP,
    REFUND,
    REFUND_PARTS,
    SHOP_PAYOUT,
    SPLIT_REFUND,
    WITHDRAWAL,
    Market,
)
from tests.workflow_support.races import while_paused
from workers.messages import SendCreditBack
from workers.payout.pauses.commands import PausePayouts, ResumePayouts, submit_waiting
from workers.payout.sellers.commands import FreezeSeller, RemoveDestination, UnfreezeSeller
from workers.payout.transfers.platform_payout_commands import RejectShopPayout
from workers.payout.verification.commands import UnverifySeller, VerifySeller
from workers.payout.withdrawals.commands import ApproveWithdrawal, RejectWithdrawal
from workers.shops.bank_files.commands import DiscardBankFile


@dataclass(frozen=True)
class Stop:
    """What a stop catches, and how it ends: by `lift`, or with failures for these reasons."""

    make: Callable[[Market], object]
    caught: set[int]
    lift: Callable[[Market], object] | None = None
    failures: tuple[str, ...] = ()
    reports: bool = True


def _review(market, verdict):
    return verdict(shop=market.shop, withdrawal=f"w-{WITHDRAWAL}", why="x")


def _lose_data(market):
    market.harness.execute(
        "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
        " VALUES (gen_random_uuid(), now(), '{}')"
    )


def _recover(market):
    market.harness.execute("UPDATE forgotten SET state = 'ended', ended_at = now(), ended_by = 'ada'")
    with market.harness.transactions.begin("recover") as work:
        submit_waiting(work, market.shop)
    _resend_return(market)


def _resume_all(market):
    market.run(ResumePayouts(why="x"))
    _resend_return(market)


def _resend_return(market):
    """As the overdue scan does."""
    waiting = market.harness.execute("SELECT return_id FROM credit_returns WHERE state = 'ready'")
    with market.harness.transactions.begin("sweep") as work:
        work.command_for_each(
            PAYOUT_BANK, [id_ for (id_,) in waiting], lambda ids: SendCreditBack(return_ids=ids)
        )


STOPS = {
    "pause": Stop(
        lambda m: m.run(PausePayouts(shop=m.shop, why="x")),
        OF_SHOP,
        lambda m: m.run(ResumePayouts(shop=m.shop, why="x")),
    ),
    "pause of all": Stop(lambda m: m.run(PausePayouts(why="x")), EVERYTHING, _resume_all, reports=False),
    "data loss": Stop(_lose_data, EVERYTHING, _recover, reports=False),
    "freeze": Stop(
        lambda m: m.run(FreezeSeller(**m.whom, reason="legal")),
        {WITHDRAWAL},
        lambda m: m.run(UnfreezeSeller(**m.whom)),
    ),
    "unverify": Stop(
        lambda m: m.run(UnverifySeller(**m.whom)),
        {WITHDRAWAL},
        lambda m: m.run(VerifySeller(**m.whom, reference="r")),
    ),
    "reset": Stop(Market.reset_password, {WITHDRAWAL}, lambda m: m.by_two(_review(m, ApproveWithdrawal))),
    "removal": Stop(
        lambda m: m.run(RemoveDestination(**m.whom, destination="d-1")),
        {WITHDRAWAL},
        failures=("destination_removed",),
    ),
    "rejection": Stop(
        lambda m: m.by_two(_review(m, RejectWithdrawal)), {WITHDRAWAL}, failures=("cancelled",), reports=False
    ),
    "shop's rejection": Stop(
        lambda m: m.run(RejectShopPayout(shop=m.shop, reference="fees", why="x")),
        {SHOP_PAYOUT},
        reports=False,
    ),
    "debt": Stop(
        lambda m: m.charge_back(m.order), {WITHDRAWAL}, failures=("insufficient_funds",), reports=False
    ),
    "chargeback": Stop(
        lambda m: m.charge_back(m.refunded, "haus"), {REFUND}, failures=("charged_back",), reports=False
    ),
}


def commit_file(market):
    """Have the connector create its file, and fail before the first byte leaves."""
    market.submit()
    with (
        patch("banks.iso20022.transport.folders.OutFolder.upload", side_effect=NothingSent("away")),
        pytest.raises(NothingSent),
    ):
        market.connector.write()


def discard_file(market):
    [file] = market.connector.query(
        "SELECT message_id FROM connector.payment_files WHERE upload_stage = 'not_started'"
    )
    return market.run(DiscardBankFile(file=file, why="x"))


def reported(market, result, key):
    amounts = {one.end_to_end_id: one.amount for one in market.before}
    return {amounts[id_] for id_ in result.data[key]}


@pytest.mark.parametrize("stage", ["holdfast", "connector", "file"])
@pytest.mark.parametrize("name", STOPS)
def test_a_stop_before_the_upload_wins(market, name, stage):
    stop = STOPS[name]
    market.with_every_kind()
    {"holdfast": lambda: None, "connector": market.submit, "file": lambda: commit_file(market)}[stage]()
    market.before = market.open_transfers().values()
    assert {one.stage for one in market.before} == {stage}
    result = stop.make(market)
    if stop.reports:
        is_whole = stage == "holdfast" and stop.caught >= REFUND_PARTS
        expected = stop.caught - REFUND_PARTS | {SPLIT_REFUND} if is_whole else stop.caught
        assert (reported(market, result, "stopped"), result.data["may_be_at_bank"]) == (expected, [])
    if stage == "file":
        assert market.go_on() == set(), "a file never changes, so all of it waits"
        if name != "data loss":
            discard_file(market)
    assert market.go_on() == EVERYTHING - stop.caught
    # A refund that was never submitted waits for its order to be paid again.
    assert market.failures() == ([] if (name, stage) == ("chargeback", "holdfast") else list(stop.failures))
    if stop.lift is not None:
        stop.lift(market)
        assert market.go_on() == EVERYTHING
    else:
        assert market.open_transfers().keys() == OF_SHOP - stop.caught
    assert market.violations() == []


def test_a_credit_that_the_bank_has_reversed_is_not_also_returned_by_the_connector(market):
    market.with_every_kind().submit()
    market.charge_back(market.stray, "haus")
    assert market.go_on() == EVERYTHING - {CREDIT_RETURN}
    unmatched = "SELECT count(*) FROM bank_debits WHERE credit_id IS NULL AND bank_reference = :reference"
    assert market.harness.value(unmatched, reference=market.stray["bank_reference"]) == 0
    assert market.violations() == []


@pytest.mark.parametrize(
    "name", [name for name, stop in STOPS.items() if stop.reports or "rejection" in name]
)
def test_a_stop_that_races_the_start_of_the_upload_is_told_that_it_came_too_late(market, name):
    stop, results = STOPS[name], []
    market.with_every_kind().submit()
    market.before = market.open_transfers().values()

    def make():
        if stop.reports:
            results.append(stop.make(market))
        else:
            with pytest.raises(CommandFailed, match="has been sent"):
                stop.make(market)

    # The writer has read the verdicts, and has not recorded the start yet.
    while_paused(
        market.harness.engine, "banks.iso20022.payments.upload_store.advance", market.connector.write, make
    )
    assert (market.go_on(), market.failures()) == (EVERYTHING, [])
    for result in results:
        assert (result.data["stopped"], reported(market, result, "may_be_at_bank")) == ([], stop.caught)


@pytest.mark.parametrize(
    ("name", "at"),
    [
        ("freeze", "workers.payout.sellers.commands.with_stop_report"),
        ("pause", "workers.payout.pauses.commands.with_stop_report"),
        ("removal", "workers.payout.withdrawals.processing.end_schedules"),
        ("reset", "workers.payout.passwords.commands.with_stop_report"),
    ],
)
def test_an_upload_waits_for_a_stop_that_is_about_to_commit(market, name, at):
    market.with_every_kind().submit()
    while_paused(market.harness.engine, at, lambda: STOPS[name].make(market), market.connector.write)
    assert market.at_bank() == set()
    discard_file(market)
    assert market.go_on() == EVERYTHING - STOPS[name].caught


def test_no_stop_returns_money_that_the_bank_has(market):
    assert market.with_every_kind().go_on() == EVERYTHING
    for name in ("debt", "chargeback", "reset", "unverify", "freeze", "removal"):
        STOPS[name].make(market)
        assert (market.go_on(), market.failures()) == (EVERYTHING, [])
    assert market.money()["in_payout"] == WITHDRAWAL


def test_a_file_is_uploaded_when_the_stop_that_caught_it_ends(market):
    market.withdraw()
    commit_file(market)
    with pytest.raises(CommandFailed, match="no stop holds"):
        discard_file(market)
    STOPS["freeze"].make(market)
    assert market.go_on() == set()
    STOPS["freeze"].lift(market)
    assert (market.go_on(), len(market.connector.kept.names())) == ({WITHDRAWAL}, 1)
