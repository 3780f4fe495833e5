"""Shared helpers for the verification tests."""

from datetime import UTC, datetime, timedelta

from pydantic import SecretStr

from accounting.audit.run import CHECKS
from holdfast.office.shops.terms.commands import UpdateShop
from tests.workflow_support.commands import execute
from tests.workflow_support.harness import ENCRYPTION_KEY
from workers.payout.identity.verification.store import find_verification

NOT_VERIFIED = ("withdrawal.rejected", "not_verified")
UNDER_REVIEW = ("withdrawal.pending", "under_review")
_AUDITED = {
    "nothing_left_to_unverified_sellers",
    "other_holders_were_reviewed",
    "verdicts_were_signed",
    "reviews_had_two_names",
    "what_waited_is_as_told",
    "every_fact_has_its_event",
    "payouts_follow_the_bank",
    "transfers_are_asked_for",
    "removed_destinations_are_unused",
}
_BEGAN = datetime.now(UTC)


def ago(minutes):
    return (_BEGAN - timedelta(minutes=minutes)).isoformat()


def ahead(seconds):
    return (datetime.now(UTC) + timedelta(seconds=seconds)).isoformat()


def run(harness, command, **more):
    """Execute an operator's command, and handle what follows."""
    result = execute(harness, command, encryption_key=SecretStr(ENCRYPTION_KEY), **more)
    harness.run()
    return result


def require(harness, platform, requirement="required"):
    return run(harness, UpdateShop(shop=platform.shop, verification=requirement))


def a_verified_seller(harness, platform, **verdict):
    require(harness, platform)
    seller = harness.a_seller(platform, available=10_000)
    harness.send_seller_requests(platform.verdict(seller, decided_at=ago(60), **verdict))
    return seller


def accept_only(harness, request):
    """Accept a withdrawal, and return the commands that would submit its transfer."""
    harness.book_withdrawals(request)
    [check], harness.commands = harness.commands, []
    harness.handle(check)
    assert harness.emitted[-1].type == "withdrawal.accepted"
    submissions, harness.commands = harness.commands, []
    return submissions


def state_of(harness, platform, seller):
    with harness.engine.connect() as connection:
        return find_verification(connection, platform.shop, seller)


def paid(harness):
    return [transfer.amount_minor for transfer in harness.bank.submitted]


def violations(harness):
    found = {
        check.name: harness.execute(f"SELECT example FROM ({check.statement}) AS c WHERE broken IS NOT FALSE")
        for check in CHECKS
        if check.name in _AUDITED
    }
    assert found.keys() == _AUDITED
    return {name: rows for name, rows in found.items() if rows}
