"""A batch leaves out a withdrawal that has its own review, or a warning that the proposal lacks."""

from dataclasses import replace

import pytest

from holdfast.office.payouts.batches.decisions import Mentioned, explain_reasons, find_reasons, find_resets
from tests.unit.workers.payout.withdrawals.review_facts import WITHOUT_WARNINGS
from workers.payout.withdrawals.reviews.decisions import Cause, ReviewWarning

MONDAY = "2027-02-22 09:00:00 UTC"
TUESDAY = "2027-02-23 09:00:00 UTC"
# The proposal warned of Ann's shared account, Bob's password reset, and a key revoked on Monday.
MENTIONED = Mentioned(sharing={"ann"}, reset={"bob"}, key_revoked_at=MONDAY)


@pytest.mark.parametrize(
    ("seller_id", "warning"),
    [
        ("ann", ReviewWarning(Cause.SHARED_ACCOUNT, "carol")),
        ("bob", ReviewWarning(Cause.PASSWORD_RESET, TUESDAY)),
        ("carol", ReviewWarning(Cause.KEY_REVOKED, MONDAY)),
    ],
)
def test_withdrawal_stays_in_the_batch_if_the_proposal_showed_its_warning(seller_id, warning):
    assert find_reasons(seller_id, WITHOUT_WARNINGS, [warning], MENTIONED) == set()


@pytest.mark.parametrize(
    ("seller_id", "warning"),
    [
        ("bob", ReviewWarning(Cause.SHARED_ACCOUNT, "carol")),
        ("ann", ReviewWarning(Cause.PASSWORD_RESET, TUESDAY)),
        ("carol", ReviewWarning(Cause.KEY_REVOKED, TUESDAY)),
    ],
)
def test_withdrawal_is_excluded_if_its_warning_arose_after_the_proposal(seller_id, warning):
    assert find_reasons(seller_id, WITHOUT_WARNINGS, [warning], MENTIONED) == {warning.cause}


def test_withdrawal_stays_in_the_batch_despite_an_unshown_shop_limit_warning():
    warning = ReviewWarning(Cause.SHOP_LIMIT)

    assert find_reasons("ann", WITHOUT_WARNINGS, [warning], MENTIONED) == set()


def test_withdrawal_with_a_name_mismatch_is_excluded_when_a_batch_is_proposed():
    warning = ReviewWarning(Cause.NAME_MISMATCH)

    assert find_reasons("ann", WITHOUT_WARNINGS, [warning], mentioned=None) == {"name_mismatch"}


def test_withdrawal_already_under_individual_review_is_excluded_from_the_batch():
    facts = replace(WITHOUT_WARNINGS, has_review=True)

    assert find_reasons("ann", facts, [], mentioned=None) == {"review_begun"}


def test_withdrawal_proposed_for_rejection_is_excluded_for_that_reason_alone():
    facts = replace(WITHOUT_WARNINGS, has_review=True, is_rejection_proposed=True)
    warning = ReviewWarning(Cause.REJECTION_PROPOSED)

    assert find_reasons("ann", facts, [warning], mentioned=None) == {"rejection_proposed"}


def test_password_resets_of_a_stored_batch_are_found_by_seller():
    batch = {
        "approved": [{"withdrawal": "w-1", "seller": "ann"}, {"withdrawal": "w-2", "seller": "bob"}],
        "warnings": {"w-1": ["shared_account (carol)"], "w-2": [f"password_reset ({TUESDAY})", "per_day"]},
    }

    assert find_resets(batch) == {"bob": ReviewWarning(Cause.PASSWORD_RESET, TUESDAY)}


def test_batch_stored_without_warnings_has_no_password_resets():
    batch = {"approved": [{"withdrawal": "w-1", "seller": "ann"}]}

    assert find_resets(batch) == {}


@pytest.mark.parametrize(
    ("reason", "next_step"),
    [
        ("review_begun", "finish that review"),
        ("no_longer_in_review", "needs nothing more"),
        ("password_reset", "a new batch can approve"),
        ("key_revoked", "a new batch can approve"),
        ("shared_account", "a new batch can approve"),
    ],
)
def test_reason_that_needs_no_review_is_explained(reason, next_step):
    [explanation] = explain_reasons({reason, "frozen"})
    assert explanation.startswith(f"{reason}: ")
    assert next_step in explanation
