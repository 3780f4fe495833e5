"""Resetting a forgotten password needs the platform's event and two operators; the new password cools off."""

from collections.abc import Callable

import pytest

from accounting.errors import CommandFailed
from holdfast.office.sellers.password_commands import ResetPassword
from tests.integration.command_support.command_runs import Holdfast, Ran
from tests.integration.conftest import harness, platform
from tests.workflow_support.commands import execute
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, SellersPlatform, fresh
from tests.workflow_support.harness import DAY_SECONDS, EmittedEvent, Harness, command_of
from tests.workflow_support.races import side_by_side
from workers.payout.identity.passwords import handlers as password_handlers

# Overrides this pool's fixtures, whose bank settles nothing.
__all__ = ["harness", "platform"]

NEW_PASSWORD = "an entirely new one"
OTHER_IBAN = {"type": "iban", "iban": "GB82WEST12345698765432", "holder_name": "Ada Seller"}


@pytest.fixture
def seller(harness: Harness, platform: SellersPlatform) -> str:
    return harness.a_seller(platform, available=1_000)


Reset = Callable[..., Ran]


@pytest.fixture
def reset(cli: Holdfast, platform: SellersPlatform, seller: str) -> Reset:
    """Return a function that runs `seller reset-password` for this seller as the given operator."""

    def run_reset(by: str, *more: str) -> Ran:
        return cli(
            "seller", "reset-password", platform.shop, seller, "--why", f"{by} called", "--by", by, *more
        )

    return run_reset


@pytest.fixture
def request_id(harness: Harness, platform: SellersPlatform, seller: str) -> str:
    """The id of the rejected enrolment by which the platform requests a reset."""
    event = platform.enrols(seller, password=NEW_PASSWORD)
    assert first_answer(harness.send_seller_requests(event)) == ("seller.rejected", "wrong_password")
    return event.envelope.id


@pytest.fixture
def open_reset_id(reset: Reset, request_id: str) -> str:
    for name in ("ada", "grace"):
        assert reset(name, "--event", request_id).exit_code == 0
    return request_id


def first_answer(emitted: list[EmittedEvent]) -> tuple[str, str | None]:
    return emitted[0].type, emitted[0].data.get("reason")


def try_withdrawal(
    harness: Harness, platform: SellersPlatform, seller: str, password: str
) -> tuple[str, str | None]:
    return first_answer(harness.seller_withdraws(platform.withdraws(seller, 1, password=password)))


REFUSED = ("withdrawal.rejected", "wrong_password")
WITHDRAWAL_ACCEPTED = ("withdrawal.accepted", None)


def test_reset_approved_by_two_operators_allows_a_new_password_with_review_and_cooling_off(
    harness, platform, *, seller, request_id, reset, cli
):
    harness.execute(
        "UPDATE sellers SET failed_attempts = 15, locked_by_failures = true WHERE seller_id = :s", s=seller
    )
    first = reset("ada", "--event", request_id)
    assert first.exit_code == 0
    assert "second operator" in first.out
    assert (
        first_answer(harness.send_seller_requests(platform.enrols(seller, password=NEW_PASSWORD)))[1]
        == "locked"
    )
    second = reset("grace", "--event", request_id)
    assert (second.exit_code, second.err) == (0, "")
    assert try_withdrawal(harness, platform, seller, PASSWORD) == REFUSED, (
        "the old password is good for nothing"
    )
    emitted = harness.send_seller_requests(platform.enrols(seller, password=NEW_PASSWORD))
    assert first_answer(emitted) == ("seller.accepted", None)
    assert try_withdrawal(harness, platform, seller, PASSWORD) == REFUSED
    [waits] = harness.seller_withdraws(platform.withdraws(seller, 1, password=NEW_PASSWORD))
    assert (waits.type, waits.data["reason"]) == ("withdrawal.pending", "under_review")
    approval = ("withdrawal", "approve", platform.shop, waits.data["withdrawal_id"], "--why", "confirmed")
    for name in ("ada", "grace"):
        assert cli(*approval, "--by", name).exit_code == 0
    assert (
        harness.value(
            "SELECT extract(epoch FROM pending_until - password_changed_at) FROM withdrawals"
            " JOIN sellers USING (shop_id, seller_id) WHERE seller_id = :s AND state = 'pending'",
            s=seller,
        )
        == DAY_SECONDS
    )
    actions = harness.execute(
        "SELECT operator, action, reason FROM operator_actions WHERE subject = :s ORDER BY action_id",
        s=f"{platform.shop}/{seller}",
    )
    assert [tuple(row) for row in actions] == [
        ("ada", "password_reset_proposed", "ada called"),
        ("grace", "password_reset_opened", "grace called"),
    ]


def test_single_operator_cannot_open_a_reset_by_repeating_the_command(
    harness: Harness,
    platform: SellersPlatform,
    *,
    seller: str,
    request_id: str,
    cli: Holdfast,
    reset: Reset,
) -> None:
    for name in ("ada", "ada", " Ada "):
        assert reset(name, "--event", request_id).exit_code == 0
    shown = cli("seller", "show", platform.shop, seller, "--json").json
    assert shown["password_reset_until"] is None
    assert [proposal["proposed_by"] for proposal in shown["password_resets_proposed"]] == ["ada"]
    assert (
        first_answer(harness.send_seller_requests(platform.enrols(seller, password=NEW_PASSWORD)))[1]
        == "wrong_password"
    )
    assert try_withdrawal(harness, platform, seller, PASSWORD) == WITHDRAWAL_ACCEPTED


def test_reset_requires_a_rejected_enrolment_of_the_same_seller_and_shop(
    harness: Harness, platform: SellersPlatform, seller: str, reset: Reset
) -> None:
    other_shop = harness.platform(harness.a_shop())
    harness.send_seller_requests(other_shop.enrols(seller))
    of_another_shop = other_shop.enrols(seller, password=NEW_PASSWORD)
    another_seller = harness.a_seller(platform)
    of_another_seller = platform.enrols(another_seller, password=NEW_PASSWORD)
    accepted = platform.enrols(seller)
    withdrawal = platform.withdraws(seller, 1, password=WRONG_PASSWORD)
    harness.send_seller_requests(of_another_seller, accepted)
    harness.seller_withdraws(withdrawal)
    other_shop_answer = harness.send_seller_requests(of_another_shop)
    assert first_answer(other_shop_answer)[1] == "wrong_password"
    for event in (of_another_shop, of_another_seller, accepted, withdrawal):
        ran = reset("ada", "--event", event.envelope.id)
        assert ran.exit_code == 1
        assert ran.err.count("\n") == 1
    assert reset("ada", "--event", "e-unknown").exit_code == 1
    assert reset("ada").exit_code == 2
    assert harness.value("SELECT count(*) FROM password_resets WHERE seller_id = :s", s=seller) == 0


def test_request_that_expired_or_predates_the_last_change_must_be_repeated(
    harness: Harness, platform: SellersPlatform, seller: str, request_id: str, reset: Reset
) -> None:
    assert reset("ada", "--event", request_id).exit_code == 0
    ago = "- interval '8 days'"
    harness.execute(f"UPDATE inbox SET received_at = received_at {ago} WHERE event_id = :e", e=request_id)
    harness.execute(
        f"UPDATE sellers SET enrolled_at = enrolled_at {ago}, password_changed_at = enrolled_at {ago}"
        " WHERE seller_id = :s",
        s=seller,
    )
    assert "more than 7 days old" in reset("grace", "--event", request_id).err
    again = platform.enrols(seller, password=NEW_PASSWORD)
    harness.send_seller_requests(again)
    harness.send_seller_requests(
        platform.changes_password(seller, old=PASSWORD, new="remembered it after all")
    )
    assert "changed after" in reset("ada", "--event", again.envelope.id).err


def test_event_that_opened_a_password_reset_cannot_open_a_second_one(
    harness: Harness, platform: SellersPlatform, seller: str, open_reset_id: str, reset: Reset
) -> None:
    assert (
        first_answer(harness.send_seller_requests(platform.enrols(seller, password=NEW_PASSWORD)))[0]
        == "seller.accepted"
    )
    ran = reset("ada", "--event", open_reset_id)
    assert ran.exit_code == 1
    assert "already been decided" in ran.err


def test_a_new_password_ends_the_reset(
    harness: Harness, platform: SellersPlatform, seller: str, open_reset_id: str, reset: Reset
) -> None:
    """The second of two concurrent enrolments needs the password that the first one set."""
    events = [platform.enrols(seller, password=f"{NEW_PASSWORD} {number}") for number in range(2)]
    side_by_side(*[lambda event=event: harness.send_seller_requests(event) for event in events])
    while harness.delayed:
        harness.fire_timers("check_password")
    answers = [
        first_answer([emitted])
        for emitted in harness.emitted
        if emitted.data.get("event_id") != open_reset_id
    ]
    assert sorted(answer for answer in answers if answer[0].startswith("seller.")) == [
        ("seller.accepted", None),
        ("seller.rejected", "wrong_password"),
    ]
    assert "no reset is proposed or open" in reset("ada", "--cancel").out


def test_reset_sends_pending_withdrawals_to_review_and_rejects_unchecked_ones(
    cli: Holdfast,
    harness: Harness,
    platform: SellersPlatform,
    *,
    seller: str,
    request_id: str,
    reset: Reset,
) -> None:
    cli("seller", "limits", platform.shop, seller, "--currency", "CNY", "--per-withdrawal", "100")
    waiting = fresh("w")
    booked = fresh("w")
    harness.seller_withdraws(platform.withdraws(seller, 500, withdrawal_id=waiting))
    harness.book_withdrawals(platform.withdraws(seller, 1, withdrawal_id=booked))
    reset("ada", "--event", request_id)
    assert "1 of its withdrawals now wait for review" in reset("grace", "--event", request_id).out
    harness.run()
    states = {
        row.withdrawal_id: (row.state, row.reason)
        for row in harness.execute(
            "SELECT withdrawal_id, state, reason FROM withdrawals WHERE seller_id = :s", s=seller
        )
    }
    assert states == {waiting: ("pending", None), booked: ("rejected", "wrong_password")}
    for name in ("ada", "grace"):
        cli("withdrawal", "approve", platform.shop, waiting, "--why", "known", "--by", name)
    assert harness.value("SELECT state FROM withdrawals WHERE withdrawal_id = :w", w=waiting) == "accepted", (
        "its password was right when it was asked for"
    )


def test_password_check_in_progress_fails_when_a_reset_opens(
    harness: Harness, platform: SellersPlatform, seller: str, request_id: str, reset: Reset
) -> None:
    """
    The password is checked outside any transaction, so a reset can invalidate the stored hash while
    the check is running.
    """
    reset("ada", "--event", request_id)
    harness.book_withdrawals(platform.withdraws(seller, 1))
    turns, _ = password_handlers._count(
        harness.transactions, command_of(harness.commands[0]).attempt_ids, harness.password_tools
    )  # type: ignore[attr-defined]
    results = [password_handlers._check(turn, harness.password_tools) for turn in turns]
    checked = [result for result in results if result]
    assert [result.ok for result in checked] == [True]
    assert reset("grace", "--event", request_id).exit_code == 0
    password_handlers._decide(harness.transactions, checked, harness.password_tools)
    assert first_answer(harness.emitted[-1:]) == REFUSED
    assert harness.value("SELECT failed_attempts FROM sellers WHERE seller_id = :s", s=seller) == 0


def test_enrolment_in_progress_sets_no_password_if_the_reset_is_cancelled(
    harness: Harness, platform: SellersPlatform, seller: str, open_reset_id: str, reset: Reset
) -> None:
    harness.book_seller_requests(platform.enrols(seller, password=NEW_PASSWORD))
    turns, _ = password_handlers._count(
        harness.transactions, command_of(harness.commands[0]).attempt_ids, harness.password_tools
    )  # type: ignore[attr-defined]
    results = [password_handlers._check(turn, harness.password_tools) for turn in turns]
    checked = [result for result in results if result]
    assert "the old password is valid" in reset("ada", "--cancel").out
    password_handlers._decide(harness.transactions, checked, harness.password_tools)
    assert first_answer(harness.emitted[-1:]) == ("seller.rejected", "wrong_password")
    assert try_withdrawal(harness, platform, seller, PASSWORD) == WITHDRAWAL_ACCEPTED


def let_lapse(harness, seller, event_id):
    harness.execute("UPDATE password_resets SET valid_until = now() WHERE event_id = :e", e=event_id)
    harness.execute(
        "UPDATE sellers SET password_reset_until = (SELECT valid_until FROM password_resets"
        " WHERE event_id = :e) WHERE seller_id = :s",
        e=event_id,
        s=seller,
    )


def test_expired_reset_leaves_no_valid_password_until_another_reset(
    harness, platform, *, seller, open_reset_id, reset, cli
):
    let_lapse(harness, seller, open_reset_id)
    assert "no password works" in cli("seller", "show", platform.shop, seller).out
    assert try_withdrawal(harness, platform, seller, PASSWORD) == REFUSED
    assert "nothing is changed" in reset("ada", "--cancel").out
    asks = [platform.enrols(seller, password=password) for password in (PASSWORD, NEW_PASSWORD)]
    assert [first_answer(harness.send_seller_requests(request))[1] for request in asks] == [
        "wrong_password"
    ] * 2

    for name in ("ada", "grace"):
        assert reset(name, "--event", asks[0].envelope.id).exit_code == 0
    assert "stays invalid" in reset("ada", "--cancel").out
    assert try_withdrawal(harness, platform, seller, PASSWORD) == REFUSED

    for name in ("ada", "grace"):
        assert reset(name, "--event", asks[1].envelope.id).exit_code == 0
    assert (
        first_answer(harness.send_seller_requests(platform.enrols(seller, password=NEW_PASSWORD)))[1] is None
    )
    assert try_withdrawal(harness, platform, seller, NEW_PASSWORD) == ("withdrawal.pending", "under_review")


def test_enrolment_in_progress_sets_no_password_if_the_reset_expires(
    harness, platform, seller, open_reset_id
):
    harness.book_seller_requests(platform.enrols(seller, password=NEW_PASSWORD))
    attempts = command_of(harness.commands[0]).attempt_ids
    [turn], _ = password_handlers._count(harness.transactions, attempts, harness.password_tools)
    checked = password_handlers._check(turn, harness.password_tools)
    let_lapse(harness, seller, open_reset_id)
    password_handlers._decide(harness.transactions, [checked], harness.password_tools)
    assert first_answer(harness.emitted[-1:]) == ("seller.rejected", "wrong_password")


def test_cancelled_reset_proposal_cannot_be_approved(request_id: str, reset: Reset) -> None:
    reset("ada", "--event", request_id)
    assert "the old password is valid" in reset("grace", "--cancel").out
    assert reset("grace", "--event", request_id).exit_code == 1


def test_a_known_destination_with_other_details_leaves_the_reset_open(
    harness: Harness, platform: SellersPlatform, seller: str, open_reset_id: str
) -> None:
    wrong = platform.enrols(seller, password="never to be taken", destination=OTHER_IBAN)
    assert first_answer(harness.send_seller_requests(wrong)) == ("seller.rejected", "conflicting_duplicate")
    assert try_withdrawal(harness, platform, seller, "never to be taken") == REFUSED
    added = platform.enrols(seller, password=NEW_PASSWORD, destination_id="d-2", destination=OTHER_IBAN)
    assert first_answer(harness.send_seller_requests(added)) == ("seller.accepted", None)


def test_two_concurrent_approvals_open_one_reset(
    harness: Harness, platform: SellersPlatform, seller: str, request_id: str, reset: Reset
) -> None:
    reset("ada", "--event", request_id)

    def run_reset(by: str) -> None:
        command = ResetPassword(shop=platform.shop, seller=seller, event=request_id, why="because")
        try:
            execute(harness, command, operator=by)
        except CommandFailed as refused:
            assert "already been decided" in str(refused)  # noqa: PT017 - one of both is refused

    side_by_side(lambda: run_reset("grace"), lambda: run_reset("eve"))
    count_opened = (
        "SELECT count(*) FROM operator_actions WHERE action = 'password_reset_opened' AND subject = :s"
    )
    assert harness.value(count_opened, s=f"{platform.shop}/{seller}") == 1
