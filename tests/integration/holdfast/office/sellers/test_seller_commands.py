"""Operator commands for sellers: unlocking, limits and freezes, all recorded."""

import pytest

from tests.integration.command_support.command_runs import Holdfast, actions_on
from tests.integration.conftest import harness, platform
from tests.workflow_support.events import WRONG_PASSWORD, SellersPlatform, fresh
from tests.workflow_support.harness import Harness, command_of
from workers.payout.identity.passwords import handlers as password_handlers

# Overrides this pool's fixtures, whose bank settles nothing.
__all__ = ["harness", "platform"]

WHY = ("--why", "because")


# Locks.


def test_unlocking_clears_failed_attempts_and_is_recorded(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=1_000)
    shop = platform.shop
    harness.execute(
        "UPDATE sellers SET failed_attempts = 15, locked_by_failures = true WHERE seller_id = :s", s=seller
    )
    assert cli("seller", "show", shop, seller, "--json").json["locked"] is True
    assert cli.approved("seller", "unlock", shop, seller).exit_code == 2, "a reason is needed"
    ran = cli.approved("seller", "unlock", shop, seller, "--reason", "called back", "--by", "grace")
    assert (ran.exit_code, ran.err) == (0, "")
    assert actions_on(harness, f"{shop}/{seller}") == [("grace", "seller_unlocked", "called back")]
    [emitted, *_] = harness.seller_withdraws(platform.withdraws(seller, 1_000))
    assert emitted.type == "withdrawal.accepted"
    again = cli.approved("seller", "unlock", shop, seller, *WHY)
    assert again.exit_code == 0
    assert "not locked" in again.out
    assert len(actions_on(harness, f"{shop}/{seller}")) == 1


def test_guess_in_progress_during_an_unlock_does_not_lock_again(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=1_000)
    harness.execute("UPDATE sellers SET failed_attempts = 14 WHERE seller_id = :s", s=seller)
    harness.book_withdrawals(platform.withdraws(seller, 1, password=WRONG_PASSWORD))
    password_handlers._count(
        harness.transactions, command_of(harness.commands[0]).attempt_ids, harness.password_tools
    )  # type: ignore[attr-defined]
    assert cli.approved("seller", "unlock", platform.shop, seller, *WHY).exit_code == 0
    harness.run()
    shown = cli("seller", "show", platform.shop, seller, "--json").json
    assert shown["locked"] is False
    assert shown["failed_attempts"] == 0


def test_error_names_the_unknown_seller_or_shop(cli: Holdfast, platform: SellersPlatform) -> None:
    for command in (("seller", "unlock"), ("seller", "show")):
        reason = WHY if command[1] == "unlock" else ()
        for shop, seller in ((platform.shop, "nobody"), ("nowhere", "s-1")):
            ran = cli(*command, shop, seller, *reason)
            assert ran.exit_code == 1
            assert (seller if shop == platform.shop else shop) in ran.err


def test_accounts_are_shown_masked_everywhere(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=1_000)
    cli("seller", "limits", platform.shop, seller, "--currency", "CNY", "--per-withdrawal", "0")
    withdrawal = fresh("w")
    harness.seller_withdraws(platform.withdraws(seller, 1_000, withdrawal_id=withdrawal))
    for command in (
        ("seller", "show", platform.shop, seller),
        ("withdrawal", "list", "--shop", platform.shop),
        ("trace", "--shop", platform.shop, "--withdrawal", withdrawal),
    ):
        for more in ((), ("--json",)):
            printed = cli(*command, *more).out
            assert "370400440532013000" not in printed
            assert "Ada Seller" not in printed
    assert "DE89…3000" in cli("seller", "show", platform.shop, seller).out


# Limits.


def test_limits_are_set_changed_shown_and_cleared_by_command(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    shop = platform.shop
    for command in (("shop", "limits", shop), ("seller", "limits", shop), ("seller", "limits", shop, "s-1")):
        ran = cli(*command, "--currency", "EUR", "--per-day", "500", "--per-hour", "3", *WHY, "--json")
        assert ran.exit_code == 0, ran.err
        expected = {"per_withdrawal": None, "per_day": 500, "per_hour": 3}
        assert ran.json["limits"] == {"EUR": expected}
        ran = cli(*command, "--currency", "EUR", "--per-hour", "none", "--per-withdrawal", "0", "--json")
        assert ran.json["limits"] == {"EUR": {"per_withdrawal": 0, "per_day": 500, "per_hour": None}}
        assert cli(*command, "--json").json == ran.json
        assert "5.00" in cli(*command).out
        assert cli(*command, "--currency", "EUR", "--clear", "--json").json["limits"] == {}
    recorded = harness.execute(
        "SELECT details FROM operator_actions WHERE action = 'withdrawal_limits_changed'"
        " AND subject LIKE '%' || :shop || '%' ORDER BY action_id",
        shop=shop,
    )
    assert len(recorded) == 3 * 3
    assert recorded[0].details["after"]["per_day"] == 500


@pytest.mark.parametrize(
    ("arguments", "expected_text"),
    [
        (("--per-day", "5"), "--currency"),
        (("--currency", "EURO", "--per-day", "5"), "ISO 4217"),
        (("--currency", "EUR", "--per-day", "-1"), "per-day"),
        (("--currency", "EUR", "--per-day", "1.5"), "minor units"),
        (("--currency", "EUR", "--per-hour", "many"), "per-hour"),
        (("--currency", "EUR", "--per-day", "5", "--clear"), "--clear"),
    ],
)
def test_invalid_limit_is_a_usage_error(
    cli: Holdfast, platform: SellersPlatform, arguments: tuple[str, ...], expected_text: str
) -> None:
    ran = cli("shop", "limits", platform.shop, *arguments)
    assert ran.exit_code == 2
    assert expected_text in ran.err


def test_one_operator_freezes_a_seller_and_two_unfreeze(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    subject = (platform.shop, seller)
    assert cli("seller", "freeze", *subject).exit_code == 2, "a reason is needed"
    assert cli("seller", "freeze", platform.shop, "nobody", "--reason", "legal").exit_code == 1
    for expected_text in ("is frozen\n", "already"):
        ran = cli("seller", "freeze", *subject, "--reason", "legal", "--silent")
        assert ran.exit_code == 0
        assert expected_text in ran.out
    harness.seller_withdraws(platform.withdraws(seller, 100, withdrawal_id="w-frozen"))
    traced = cli("trace", "--shop", platform.shop, "--withdrawal", "w-frozen", "--json").json
    assert (traced["state"], traced["why"]) == ("pending", "under_review")
    assert "freeze" in cli("withdrawal", "list", "--shop", platform.shop).out
    refused = cli("withdrawal", "approve", platform.shop, "w-frozen", "--why", "no")
    assert refused.exit_code == 1
    assert "seller unfreeze" in refused.err
    [listed] = cli("seller", "frozen", "--shop", platform.shop, "--json").json
    assert listed["seller"] == seller
    assert listed["reason"] == "legal"
    assert listed["silent"] is True
    assert cli("seller", "unfreeze", *subject).exit_code == 2
    assert cli("seller", "unfreeze", *subject, "--second-operator", "ada").exit_code == 1
    assert cli("seller", "unfreeze", *subject, "--second-operator", "bob").exit_code == 0
    assert cli("seller", "frozen", "--shop", platform.shop, "--json").json == []
    harness.relay()
    traced = cli("trace", "--shop", platform.shop, "--withdrawal", "w-frozen", "--json").json
    assert traced["state"] in {"submitted", "settled"}
