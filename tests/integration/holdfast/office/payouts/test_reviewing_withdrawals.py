"""Two operators approve or reject a withdrawal in manual review, once."""

from prometheus_client import REGISTRY

from accounting.errors import CommandFailed
from holdfast.office.payouts.commands import ApproveWithdrawal
from tests.integration.command_support.command_runs import Holdfast, Ran, actions_on
from tests.integration.conftest import harness, platform
from tests.workflow_support.books import balance
from tests.workflow_support.commands import execute
from tests.workflow_support.events import PASSWORD, SellersPlatform, fresh
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import met_at_a_lock
from workers.relay.reconciler import report_manual_reviews

# Overrides this pool's fixtures, whose bank settles nothing.
__all__ = ["harness", "platform"]


def money(harness: Harness, shop: str, seller: str) -> tuple[int, int]:
    accounts = balance(harness.engine, shop, seller)
    return accounts.get("available", 0), accounts.get("in_payout", 0)


def an_over_limit_withdrawal(cli: Holdfast, harness: Harness, platform: SellersPlatform) -> tuple[str, str]:
    seller = harness.a_seller(platform, available=10_000)
    cli("seller", "limits", platform.shop, seller, "--currency", "CNY", "--per-withdrawal", "1000")
    withdrawal = fresh("w")
    [emitted] = harness.seller_withdraws(platform.withdraws(seller, 4_000, withdrawal_id=withdrawal))
    assert emitted.data["reason"] == "over_limit"
    return seller, withdrawal


def decide(cli: Holdfast, verdict: str, platform: SellersPlatform, withdrawal: str, by: str) -> Ran:
    return cli("withdrawal", verdict, platform.shop, withdrawal, "--reason", f"{by} looked", "--by", by)


def test_two_operators_approve_and_the_money_is_sent(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    seller, withdrawal = an_over_limit_withdrawal(cli, harness, platform)
    [listed] = cli("withdrawal", "list", "--shop", platform.shop, "--json").json
    assert (listed["withdrawal"], listed["over_limit"], listed["until"]) == (
        withdrawal,
        "per_withdrawal",
        None,
    )
    for by, expected_text in (
        ("ada", "second operator"),
        ("Ada", "already"),
        ("ada ", "already"),
        ("\uff21da", "already"),
    ):
        ran = decide(cli, "approve", platform, withdrawal, by)
        assert ran.exit_code == 0, ran.err
        assert expected_text in ran.out
        harness.relay()
        assert money(harness, platform.shop, seller) == (6_000, 4_000)
    report_manual_reviews(harness.transactions, dispute_alarm_seconds=1)
    assert (REGISTRY.get_sample_value("holdfast_withdrawals_in_review") or 0) >= 1
    [listed] = cli("withdrawal", "list", "--json", "--shop", platform.shop).json
    assert (listed["proposed"], listed["proposed_by"]) == ("approve", "ada")
    ran = decide(cli, "approve", platform, withdrawal, "bob")
    assert "goes to the bank" in ran.out
    harness.relay()
    assert [e.type for e in harness.emitted[-3:]] == [
        "withdrawal.accepted",
        "payout.submitted",
        "payout.settled",
    ]
    assert money(harness, platform.shop, seller) == (6_000, 0)
    assert actions_on(harness, f"{platform.shop}/{withdrawal}") == [
        ("ada", "withdrawal_reviewed", "ada looked"),
        ("bob", "withdrawal_approved", "bob looked"),
    ]
    for verdict in ("approve", "reject"):
        late = decide(cli, verdict, platform, withdrawal, "carol")
        assert late.exit_code == 1
        assert "it is accepted" in late.err
    timeline = cli("trace", "--shop", platform.shop, "--withdrawal", withdrawal).out
    assert "ada proposed to approve" in timeline
    assert "bob confirmed" in timeline


def test_two_operators_reject_and_the_money_is_restored(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    seller, withdrawal = an_over_limit_withdrawal(cli, harness, platform)
    # One for and one against decide nothing.
    decide(cli, "approve", platform, withdrawal, "ada")
    assert "second operator" in decide(cli, "reject", platform, withdrawal, "bob").out
    assert money(harness, platform.shop, seller) == (6_000, 4_000)
    rejected = decide(cli, "reject", platform, withdrawal, "ada").out
    assert ".00 CNY: rejected; its money is available again" in rejected
    harness.relay()
    assert (harness.emitted[-1].type, harness.emitted[-1].data["reason"]) == (
        "withdrawal.rejected",
        "over_limit",
    )
    assert money(harness, platform.shop, seller) == (10_000, 0)


def test_operators_list_and_reject_an_accepted_withdrawal_that_is_unsent(cli, harness, platform):
    seller = harness.a_seller(platform, available=10_000)
    withdrawal = fresh("w")
    cli("payouts", "pause", "--shop", platform.shop, "--why", "x", "--by", "ada")
    harness.seller_withdraws(platform.withdraws(seller, 4_000, withdrawal_id=withdrawal))
    frozen = cli("seller", "freeze", platform.shop, seller, "--reason=legal", "--why=x", "--by=ada")
    assert f"stopped: withdrawal {platform.shop}/{withdrawal}, 40.00 CNY to d-1" in frozen.out
    [listed] = cli("payouts", "list", "--shop", platform.shop, "--json").json
    assert (listed["reference"], listed["stage"], listed["verdict"]) == (withdrawal, "holdfast", "wait")
    assert "wait (frozen)" in cli("payouts", "list", "--seller", seller).out
    assert "second operator" in decide(cli, "reject", platform, withdrawal, "ada").out
    assert "available again" in decide(cli, "reject", platform, withdrawal, "bob").out
    harness.relay()
    assert (harness.emitted[-1].type, harness.emitted[-1].data["reason"]) == ("payout.failed", "cancelled")
    assert money(harness, platform.shop, seller) == (10_000, 0)
    assert cli("payouts", "list", "--shop", platform.shop).out == "nothing is unsent\n"


def test_two_concurrent_approvals_pay_once(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    """
    Two operators give the second approval at the same time. The later one finds the withdrawal
    already accepted.
    """
    seller, withdrawal = an_over_limit_withdrawal(cli, harness, platform)
    decide(cli, "approve", platform, withdrawal, "ada")
    command = ApproveWithdrawal(shop=platform.shop, withdrawal=withdrawal, why="checked")

    def approve(by: str) -> str:
        try:
            return execute(harness, command, operator=by).text[0]
        except CommandFailed as failed:
            return str(failed)

    outputs = met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM withdrawals WHERE withdrawal_id = :w FOR UPDATE",
        lambda: approve("bob"),
        lambda: approve("carol"),
        w=withdrawal,
    )
    assert sorted("goes to the bank" in output for output in outputs) == [False, True]
    assert sorted("it is accepted" in output for output in outputs) == [False, True]
    harness.run()
    assert money(harness, platform.shop, seller) == (6_000, 0)


def test_cooling_withdrawal_can_be_rejected_but_not_approved_early(
    cli: Holdfast, harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    harness.send_seller_requests(platform.changes_password(seller, old=PASSWORD, new="stolen by now"))
    withdrawal = fresh("w")
    harness.seller_withdraws(
        platform.withdraws(seller, 4_000, password="stolen by now", withdrawal_id=withdrawal)
    )
    hurried = decide(cli, "approve", platform, withdrawal, "ada")
    assert hurried.exit_code == 1
    assert "cools off until" in hurried.err
    # One proposed rejection holds it, and two approvals return it to its cooling-off.
    decide(cli, "reject", platform, withdrawal, "ada")
    decide(cli, "approve", platform, withdrawal, "bob")
    assert "after its cooling-off period" in decide(cli, "approve", platform, withdrawal, "carol").out
    decide(cli, "reject", platform, withdrawal, "ada")
    decide(cli, "reject", platform, withdrawal, "bob")
    harness.relay()
    assert (harness.emitted[-1].type, harness.emitted[-1].data["reason"]) == (
        "withdrawal.rejected",
        "cooling_off",
    )
    assert money(harness, platform.shop, seller) == (10_000, 0)


def test_error_names_the_unknown_withdrawal(cli: Holdfast, platform: SellersPlatform) -> None:
    ran = decide(cli, "approve", platform, "w-none", "ada")
    assert ran.exit_code == 1
    assert "no withdrawal w-none" in ran.err
