"""Verification on the command line, under operators' own logins."""

import pytest

from tests.integration.conftest import harness, platform
from tests.integration.workers.payout.identity.verification.verification_support import accept_only, ago

# Overrides this pool's fixtures, whose bank settles nothing.
__all__ = ["harness", "platform"]

WHY = ("--why", "ticket 1")
BOB = ("--second-operator", "bob")

pytestmark = pytest.mark.usefixtures("topology")


def test_verifying_needs_two_operators_and_unverifying_needs_one(cli, harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    subject = (platform.shop, seller)
    assert "stops 1 of 1 sellers" in cli("shop", "update", platform.shop, "--verification", "required").out
    again = cli("shop", "update", platform.shop, "--verification", "required", "--json").json
    assert (again["verification"], again["sellers_stopped"]) == ("required", 1)
    assert "unverified: there is no verdict" in cli("seller", "show", *subject).out
    harness.send_seller_requests(platform.verdict(seller, decided_at=ago(2)))
    harness.send_seller_requests(platform.verdict(seller, "unverified", decided_at=ago(1)))
    verify = ("seller", "verify", *subject, "--reference", "case-1", *WHY)
    assert cli(*verify).exit_code != 0, "one operator is not enough"
    assert cli(*verify, "--valid-until", "2020-01-01", *BOB).exit_code == 1
    assert cli(*verify, "--valid-until", "2999-01-01", *BOB).exit_code == 0
    assert "valid until 2999-01-01 00:00:00 UTC, reference case-1" in cli("seller", "show", *subject).out

    submissions = accept_only(harness, platform.withdraws(seller, 100, withdrawal_id="w"))
    assert cli("seller", "unverify", *subject, *WHY).exit_code == 0
    assert cli("seller", "show", *subject, "--json").json["verification"] == "unverified"
    harness.handle(*submissions)
    trace = ("trace", "--shop", platform.shop, "--withdrawal", "w")
    assert "the seller is not verified" in cli(*trace).out

    assert cli("seller", "verify", *subject, "--reference", "case-2", *WHY, *BOB).exit_code == 0
    harness.relay()
    assert cli(*trace, "--json").json["state"] == "settled"


def test_without_a_verified_name_the_first_payout_needs_review(cli, harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    cli("shop", "update", platform.shop, "--verification", "required")
    assert cli("seller", "verify", platform.shop, seller, "--reference", "case-1", *WHY, *BOB).exit_code == 0
    harness.seller_withdraws(platform.withdraws(seller, 100, withdrawal_id="w"))
    assert "review (name_mismatch)" in cli("withdrawal", "list", "--shop", platform.shop).out


def test_reviewers_see_a_name_mismatch_without_the_name(cli, harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    cli("shop", "update", platform.shop, "--verification", "required")
    harness.send_seller_requests(platform.verdict(seller, name="Eve Stranger"))
    harness.seller_withdraws(platform.withdraws(seller, 100, withdrawal_id="w"))
    assert "review (name_mismatch)" in cli("withdrawal", "list", "--shop", platform.shop).out
    traced = cli("trace", "--shop", platform.shop, "--withdrawal", "w").out
    assert "not in the seller's verified name" in traced
    assert "Stranger" not in traced
