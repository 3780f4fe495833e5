"""What a released share of 100.00 will still lose, at a commission of 10 %, and which cases count."""

import pytest

from ledger.cards.cases import Case, CaseKind, CaseOutcome
from ledger.cards.expected_losses import decide_expected_loss, lapse_cases
from ledger.cards.totals import Totals
from ledger.commission import Commission
from ledger.released_share import ReleasedShare

COMMISSION = Commission(
    amount_minor=100_00, fee_bps=1_000, split_fee_minor=None, named_minor=None, named_fee_minor=None
)


def dispute(case_id, outcome, amount, *, at=0):
    return Case(case_id, CaseKind.DISPUTE, CaseOutcome(outcome), amount, at, shares=(("A", amount),))


def lapse(*cases, charged_back=0, recent=()):
    totals = Totals(
        amount_minor=100_00,
        paid_minor=100_00,
        declared_minor=0,
        deducted_minor=charged_back,
        charged_back_minor=charged_back,
        cases=cases,
    )
    return list(lapse_cases(totals, recent).cases)


@pytest.mark.parametrize(
    ("seller", "fee", "manual", "will_keep", "loss"),
    [
        (90_00, 10_00, 0, 100_00, 0),
        (90_00, 10_00, 0, 60_00, 36_00),
        (90_00, 10_00, 0, 0, 90_00),
        (54_00, 6_00, 0, 60_00, 0),
        (54_00, 6_00, 0, 0, 54_00),
        (54_00, 6_00, 0, 100_00, 0),
        (50_00, 10_00, 40_00, 0, 50_00),
    ],
)
def test_seller_loses_what_is_not_debited_yet_less_commission(seller, fee, manual, will_keep, loss):
    share = ReleasedShare(seller_minor=seller, fee_minor=fee, commission=COMMISSION, manual_minor=manual)
    assert decide_expected_loss(share, will_keep_minor=will_keep) == loss


def test_recent_case_counts_without_a_line_unless_it_has_ended():
    lost = dispute("dp_1", "lost", 40_00)
    assert lapse(lost, dispute("dp_2", "ended", 20_00), recent={"dp_1", "dp_2"}) == [lost]


def test_old_case_counts_only_as_far_as_it_has_a_line():
    assert lapse(dispute("dp_1", "lost", 40_00)) == []
    assert lapse(dispute("dp_1", "lost", 40_00), charged_back=30_00) == [dispute("dp_1", "lost", 30_00)]


def test_new_case_does_not_take_an_old_ones_line():
    cases = [dispute("dp_1", "ended", 40_00), dispute("dp_2", "lost", 40_00, at=1)]
    assert lapse(*cases, charged_back=40_00, recent={"dp_2"}) == cases


def test_won_case_stays_because_its_reversal_may_be_missing():
    won = dispute("dp_1", "won", 40_00)
    assert lapse(won) == [won]
