"""Releases around interruptions, replays and the exposure limit. `test_decisions` has the ordinary cases."""

from datetime import UTC, datetime, timedelta
from uuid import UUID

import pytest
from msgspec.structs import replace

from ledger.commission import Commission
from ledger.states import HoldState
from workers.escrow.holds.decisions import Funding
from workers.escrow.holds.release_conditions import (
    AwaitCredit,
    AwaitExposureLimit,
    Hold,
    NoAction,
    Release,
    StartPeriod,
    Wait,
    decide_release,
    last_allowed_at,
)


def at(hour):
    return None if hour is None else datetime(2026, 11, 23, hour, tzinfo=UTC)


ID = UUID(int=1)
DUE_AT_11 = Hold(
    hold_id=ID,
    shop_id="acme",
    order_id="o-1",
    seller_id="s-1",
    currency="EUR",
    state=HoldState.HELD,
    remaining_minor=80_00,
    commission=Commission(80_00, 250),
    release_at=at(11),
    funding=Funding.CONFIRMED,
    funded=True,
)


def decide(hold, hour, **facts):
    return decide_release(hold, now=at(hour), confirmed_until=at(hour), **facts)


def test_hold_due_during_an_outage_waits_out_the_post_outage_delay():
    hold = replace(DUE_AT_11, delayed_until=at(14))
    assert decide(hold, 13) == Wait(ID, until=at(14))
    assert decide(hold, 14) == Release(hold, fee_minor=2_00)


@pytest.mark.parametrize(
    "hold", [replace(DUE_AT_11, release_at=at(12)), replace(DUE_AT_11, delayed_until=at(12))]
)
def test_hold_waits_until_api_health_is_known_past_its_due_time(hold):
    assert decide(hold, 14, api_decided_until=at(12)) == Wait(ID, until=at(14) + timedelta(seconds=1))
    assert decide(hold, 14, api_decided_until=at(13)) == Release(hold, fee_minor=2_00)


@pytest.mark.parametrize(
    ("hour", "expected"), [(10, Wait(ID, at(11))), (11, NoAction(ID)), (12, NoAction(ID))]
)
def test_paused_hold_keeps_its_timer_and_is_not_released(hour, expected):
    assert decide(replace(DUE_AT_11, is_paused=True), hour) == expected


def test_due_hold_funded_late_starts_its_protection_period_instead_of_being_released():
    assert decide(replace(DUE_AT_11, must_start_period=True), 12) == StartPeriod(ID)


def test_an_unresolved_debit_blocks_a_funded_hold():
    assert decide(replace(DUE_AT_11, awaits_debit=True), 12) == AwaitCredit(ID)


@pytest.mark.parametrize(
    ("funded", "within_limit", "expected"),
    [(False, False, AwaitExposureLimit), (False, True, Release), (True, False, Release)],
)
def test_exposure_limit_blocks_a_release_only_if_no_bank_credit_has_arrived(funded, within_limit, expected):
    hold = replace(DUE_AT_11, funding=Funding.ANNOUNCED, funded=funded)
    assert isinstance(decide(hold, 12, within_limit=within_limit), expected)


@pytest.mark.parametrize(
    ("credited", "restored_to", "due"),
    [
        (None, 15, 11),
        (9, 15, 11),
        (13, 15, 13),
        (15, 15, 15),
        (16, 15, 11),  # booked again after the restore, so its first time is unknown
        (13, None, 11),
    ],
)
def test_hold_waits_until_replay_reaches_its_due_time_and_restored_bank_credit(credited, restored_to, due):
    hold = replace(DUE_AT_11, allowed_at=at(credited))
    assert isinstance(decide(hold, 20, restored_to=at(restored_to), due_until=at(due - 1)), Wait)
    assert isinstance(decide(hold, 20, restored_to=at(restored_to), due_until=at(due)), Release)


@pytest.mark.parametrize(
    ("facts", "hour"),
    [
        ({}, 11),
        ({"allowed_at": at(9)}, 11),
        ({"allowed_at": at(13)}, 13),
        ({"allowed_at": at(13), "delayed_until": at(14)}, 14),
        ({"was_blocked": True}, 20),  # nothing records when the block ended
    ],
)
def test_hold_counts_as_releasable_from_the_time_its_last_condition_was_met(facts, hour):
    assert last_allowed_at(replace(DUE_AT_11, **facts), now=at(20)) == at(hour)
