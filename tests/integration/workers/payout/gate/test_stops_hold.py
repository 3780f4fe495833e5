"""
Every stop (freeze, pause, chargeback and so on) at every stage of every kind of transfer, checked in the
bank's files.
"""

import pytest

from accounting.errors import CommandFailed
from tests.integration.workers.payout.gate.market import (
    CREDIT_RETURN,
    EVERYTHING,
    OF_SHOP,
    REFUND_PARTS,
    SPLIT_REFUND,
    WITHDRAWAL,
)
from tests.integration.workers.payout.gate.stops import STOPS, commit_file, discard_file
from tests.workflow_support.races import while_paused


def reported(market, result, key):
    amounts = {transfer.end_to_end_id: transfer.amount for transfer in market.before}
    return {amounts[id_] for id_ in result.data[key]}


@pytest.mark.matrix(keep=len(STOPS))
@pytest.mark.parametrize("stage", ["connector", "file", "holdfast"])
@pytest.mark.parametrize("name", STOPS)
def test_stop_before_the_upload_keeps_the_transfer_from_the_bank(market, name, stage):
    stop = STOPS[name]
    market.with_every_kind()
    {"holdfast": lambda: None, "connector": market.submit, "file": lambda: commit_file(market)}[stage]()
    market.before = market.open_transfers().values()
    assert {transfer.stage for transfer in market.before} == {stage}
    result = stop.make(market)
    if stop.reports:
        is_whole = stage == "holdfast" and stop.caught >= REFUND_PARTS
        expected = stop.caught - REFUND_PARTS | {SPLIT_REFUND} if is_whole else stop.caught
        assert reported(market, result, "stopped") == expected
        assert result.data["may_be_at_bank"] == []
    if stage == "file":
        assert market.run_all() == set(), "a file never changes, so all of it waits"
        if name != "data loss":
            discard_file(market)
    assert market.run_all() == EVERYTHING - stop.caught
    # A refund that was never submitted waits for its order to be paid again.
    assert market.failures() == ([] if (name, stage) == ("chargeback", "holdfast") else list(stop.failures))
    if stop.lift is not None:
        stop.lift(market)
        assert market.run_all() == EVERYTHING
    else:
        assert market.open_transfers().keys() == OF_SHOP - stop.caught
    assert market.violations() == []


def test_connector_does_not_return_a_credit_that_the_bank_already_reversed(market):
    market.with_every_kind().submit()
    market.charge_back(market.stray, "haus")
    assert market.run_all() == EVERYTHING - {CREDIT_RETURN}
    unmatched = "SELECT count(*) FROM bank_debits WHERE credit_id IS NULL AND bank_reference = :reference"
    assert market.harness.value(unmatched, reference=market.stray["bank_reference"]) == 0
    assert market.violations() == []


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize(
    "name", [name for name, stop in STOPS.items() if stop.reports or "rejection" in name]
)
def test_stop_racing_the_upload_start_reports_that_it_is_too_late(market, name):
    stop = STOPS[name]
    results = []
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
    assert market.run_all() == EVERYTHING
    assert market.failures() == []
    for result in results:
        assert result.data["stopped"] == []
        assert reported(market, result, "may_be_at_bank") == stop.caught


@pytest.mark.parametrize(
    ("name", "at"),
    [
        ("freeze", "holdfast.office.sellers.commands.with_stop_report"),
        ("pause", "holdfast.office.payouts.pause_commands.with_stop_report"),
        ("removal", "workers.payout.withdrawals.processing.end_schedules"),
        ("reset", "holdfast.office.sellers.password_commands.with_stop_report"),
    ],
)
def test_an_upload_waits_for_a_stop_that_is_about_to_commit(market, name, at):
    market.with_every_kind().submit()
    while_paused(market.harness.engine, at, lambda: STOPS[name].make(market), market.connector.write)
    assert market.at_bank() == set()
    discard_file(market)
    assert market.run_all() == EVERYTHING - STOPS[name].caught


def test_stop_after_the_upload_does_not_restore_the_balance(market):
    assert market.with_every_kind().run_all() == EVERYTHING
    for name in ("debt", "chargeback", "reset", "unverify", "freeze", "removal"):
        STOPS[name].make(market)
        assert market.run_all() == EVERYTHING
        assert market.failures() == []
    assert market.money()["in_payout"] == WITHDRAWAL


def test_stopped_file_is_uploaded_once_the_freeze_is_lifted(market):
    market.withdraw()
    commit_file(market)
    with pytest.raises(CommandFailed, match="no stop holds"):
        discard_file(market)
    STOPS["freeze"].make(market)
    assert market.run_all() == set()
    STOPS["freeze"].lift(market)
    assert market.run_all() == {WITHDRAWAL}
    assert len(market.connector.kept.names()) == 1
