"""The stored review cause hides no other warning, and no warning expires while its withdrawal waits."""

from dataclasses import MISSING, fields, replace
from datetime import timedelta

import pytest

from holdfast.office.payouts.batches.decisions import find_reasons
from tests.unit.workers.payout.withdrawals.review_facts import NOW, WITHOUT_WARNINGS
from workers.payout.withdrawals.decisions import Limits, Usage
from workers.payout.withdrawals.reviews.decisions import (
    AccountChecks,
    Cause,
    ReviewFacts,
    ReviewWarning,
    find_unseen,
    find_warnings,
)

STORED = ("per_withdrawal", "per_day", "per_hour", "name_mismatch", "account_refused", "new_after_reset")
STORED += ("password_changed",)
FACTS = {
    "reset_requested": {"reset_requested_at": NOW},
    "new_after_reset": {"is_new_after_reset": True},
    "password_reset": {"reset_at": NOW},
    "password_changed": {"password_replaced_at": NOW},
    "key_revoked": {"key_revoked_at": NOW},
    "name_mismatch": {"had_name_mismatch": True},
    "account_refused": {"is_refused": True},
    "rejection_proposed": {"is_rejection_proposed": True},
    "account_removed": {"is_removed": True},
    "not_verified": {"is_unverified": True},
    "frozen": {"is_frozen": True},
    "debt": {"has_debt": True},
    "seller_limit": {"seller_limits": Limits(per_day_minor=100), "seller_usage": Usage(11)},
    "shop_limit": {"shop_limits": Limits(per_withdrawal_minor=89)},
}


def facts(**given):
    return replace(WITHOUT_WARNINGS, **given)


def test_review_facts_have_no_default_values():
    """
    With a default, a field that the database query forgot to fill would silently mean that there
    is no warning.
    """
    optional = [
        fact.name
        for fact in fields(ReviewFacts)
        if fact.default is not MISSING or fact.default_factory is not MISSING
    ]
    assert optional == []


def causes(*arguments):
    return {warning.cause for warning in find_warnings(*arguments)}


@pytest.mark.parametrize("stored", STORED)
def test_review_shows_its_stored_reason_and_every_current_warning(stored):
    for cause, given in FACTS.items():
        assert causes(facts(stored_cause=stored, **given)) == {stored, cause}
    checks = AccountChecks(is_name_mismatch=True, is_refused=True, shared_with=["bob"])
    found = causes(facts(stored_cause=stored), checks)
    assert found == {stored, "name_mismatch", "account_refused", "shared_account"}


def test_every_review_cause_has_a_message_and_a_parseable_label():
    assert {*FACTS, *STORED, "shared_account"} == set(Cause)
    for cause in Cause:
        for warning in (ReviewWarning(cause), ReviewWarning(cause, "a (b), c")):
            assert ReviewWarning.from_label(warning.label) == warning
            assert warning.message


@pytest.mark.parametrize("cause", ["reset_requested", "password_reset", "key_revoked"])
@pytest.mark.parametrize(
    ("days_ago", "waited_days", "is_shown"), [(29, 0, True), (30, 0, False), (40, 41, True), (40, 39, False)]
)
def test_warning_shows_events_from_the_last_30_days_or_since_the_request(
    cause, days_ago, waited_days, is_shown
):
    given = dict.fromkeys(FACTS[cause], NOW - timedelta(days=days_ago))
    found = causes(facts(requested_at=NOW - timedelta(days=waited_days), **given))
    assert found == ({cause} if is_shown else set())


def test_password_change_after_proposal_is_a_new_warning_unlike_limits_or_freezes():
    seen = find_warnings(facts(password_replaced_at=NOW - timedelta(hours=1)))
    later = facts(**FACTS["password_changed"], **FACTS["seller_limit"], **FACTS["frozen"])
    assert find_unseen(seen, seen) == []
    assert [warning.label for warning in find_unseen(find_warnings(later), seen)] == [
        "password_changed (2027-03-01 00:00:00 UTC)"
    ]


def test_shared_account_warning_lists_ten_sellers_and_counts_the_others():
    [warning] = find_warnings(facts(), AccountChecks(shared_with="abcdefghijkl"))
    assert warning.detail == "a, b, c, d, e, f, g, h, i, j and 2 more"


def test_batch_approval_is_allowed_only_for_the_listed_warnings():
    approved = {cause for cause in Cause if not find_reasons("ann", facts(), [ReviewWarning(cause)], None)}
    limits = {"per_withdrawal", "per_day", "per_hour", "shop_limit"}
    assert approved == limits | {"password_reset", "shared_account", "key_revoked"}
