"""Funding policies and the exposure limit, as in docs/finance/ledger.md."""

from uuid import UUID

import pytest

from ledger.release_conditions import Waiting, find_fitting, is_backed

DUE = [Waiting(UUID(int=1), 200_00), Waiting(UUID(int=2), 150_00), Waiting(UUID(int=3), 50_00)]


@pytest.mark.parametrize(
    ("headroom", "released"),
    [(-1, 0), (199_99, 0), (200_00, 1), (300_00, 1), (350_00, 2), (399_99, 2), (400_00, 3)],
)
def test_holds_are_released_in_order_until_one_exceeds_the_exposure_limit(headroom, released):
    assert find_fitting(DUE, room_minor=headroom) == {hold.hold_id for hold in DUE[:released]}


@pytest.mark.parametrize(
    ("announced", "funded", "backed"),
    [(False, False, False), (False, True, True), (True, False, True), (True, True, True)],
)
def test_release_needs_a_bank_credit_unless_the_shops_policy_allows_unfunded_releases(
    announced, funded, backed
):
    assert is_backed(announced=announced, funded=funded, charged_back=False) is backed


@pytest.mark.parametrize("announced", [False, True])
def test_chargeback_or_unresolved_debit_blocks_escrow_release_under_both_funding_policies(announced):
    assert not is_backed(announced=announced, funded=True, charged_back=True)
    assert not is_backed(announced=announced, funded=True, charged_back=False, awaits_debit=True)
