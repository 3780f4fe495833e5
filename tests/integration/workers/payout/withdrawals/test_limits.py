"""A withdrawal over a limit goes to manual review; concurrent withdrawals cannot bypass the limit."""

from typing import Any

from infra.postgres.namespace import lock_seed
from infra.settings import read_schema
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    OVER_LIMIT,
    money,
    set_limits,
    timer_about,
    withdrawal_answers,
)
from tests.workflow_support.events import WRONG_PASSWORD, SellersPlatform
from tests.workflow_support.harness import Harness, command_of
from tests.workflow_support.races import met_at_a_lock
from workers.payout.identity.passwords import handlers as password_handlers


def test_withdrawal_over_the_per_withdrawal_limit_waits_indefinitely_for_review(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    set_limits(harness, platform.shop, seller, per_withdrawal=1_000)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1_000))) == [ACCEPTED]
    emitted = harness.seller_withdraws(platform.withdraws(seller, 1_001))
    assert withdrawal_answers(emitted) == [OVER_LIMIT]
    assert "until" not in emitted[0].data
    assert money(harness, platform, seller) == (10_000 - 2_001, 2_001)
    assert [row for row in harness.delayed if row.command == "resume_withdrawal"] == []
    harness.handle(timer_about(harness, seller, "pending"))
    assert withdrawal_answers(harness.emitted[-1:]) == [OVER_LIMIT], "no alarm moves it"


def test_daily_limit_counts_withdrawals_of_the_utc_day(harness: Harness, platform: SellersPlatform) -> None:
    seller = harness.a_seller(platform, available=10_000)
    set_limits(harness, platform.shop, seller, per_day=1_000)
    for amount, expected in ((600, ACCEPTED), (401, OVER_LIMIT), (400, ACCEPTED), (1, OVER_LIMIT)):
        assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, amount))) == [expected]
    # Midnight of UTC passes.
    harness.execute(
        "UPDATE withdrawals SET reserved_at = date_trunc('day', clock_timestamp(), 'UTC') - interval '1 s'"
        " WHERE seller_id = :s",
        s=seller,
    )
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1_000))) == [ACCEPTED]


def test_hourly_limit_counts_withdrawals_of_the_last_sixty_minutes(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    set_limits(harness, platform.shop, seller, per_hour=2)
    for expected in (ACCEPTED, ACCEPTED, OVER_LIMIT):
        assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == [expected]
    harness.execute(
        "UPDATE withdrawals SET reserved_at = reserved_at - interval '60 minutes' WHERE seller_id = :s",
        s=seller,
    )
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 1))) == [ACCEPTED]


def test_per_seller_limits_override_the_defaults(harness: Harness, platform: SellersPlatform) -> None:
    trusted, other = (harness.a_seller(platform, available=10_000) for _ in range(2))
    set_limits(harness, platform.shop, scope="sellers", per_withdrawal=100)
    set_limits(harness, platform.shop, trusted, per_withdrawal=5_000)
    for seller, expected in ((trusted, ACCEPTED), (other, OVER_LIMIT)):
        assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 5_000))) == [expected]
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(trusted, 5_000))) == [ACCEPTED], (
        "none a day"
    )


def test_shop_limit_applies_to_the_total_of_its_own_sellers(
    harness: Harness, platform: SellersPlatform
) -> None:
    elsewhere = harness.platform(harness.a_shop())
    sellers = [harness.a_seller(platform, available=10_000) for _ in range(3)]
    stranger = harness.a_seller(elsewhere, available=10_000)
    set_limits(harness, platform.shop, scope="shop", per_day=2_000)
    emitted = harness.seller_withdraws(
        *[platform.withdraws(seller, 1_000) for seller in sellers], elsewhere.withdraws(stranger, 10_000)
    )
    assert sorted(withdrawal_answers(emitted), key=str) == [ACCEPTED] * 3 + [OVER_LIMIT], "in one batch too"


def test_concurrent_withdrawals_cannot_exceed_a_sellers_limit(
    harness: Harness, platform: SellersPlatform
) -> None:
    """Six withdrawals are checked at the same time, and the daily limit allows three of them."""
    seller = harness.a_seller(platform, available=10_000)
    set_limits(harness, platform.shop, seller, per_day=3_000)
    harness.book_withdrawals(*[platform.withdraws(seller, 1_000) for _ in range(6)])
    _check_all_at_once(harness, "SELECT 1 FROM sellers WHERE seller_id = :seller FOR UPDATE", seller=seller)
    assert sorted(withdrawal_answers(harness.emitted), key=str) == [ACCEPTED] * 3 + [OVER_LIMIT] * 3


def test_concurrent_sellers_cannot_exceed_their_shops_limit(
    harness: Harness, platform: SellersPlatform
) -> None:
    sellers = [harness.a_seller(platform, available=10_000) for _ in range(6)]
    set_limits(harness, platform.shop, scope="shop", per_hour=3)
    harness.book_withdrawals(*[platform.withdraws(seller, 1_000) for seller in sellers])
    _check_all_at_once(
        harness,
        "SELECT pg_advisory_xact_lock(hashtextextended('withdrawal limits ' || :shop || ' CNY', :seed))",
        seed=lock_seed(read_schema()),
        shop=platform.shop,
    )
    assert sorted(withdrawal_answers(harness.emitted), key=str) == [ACCEPTED] * 3 + [OVER_LIMIT] * 3


def _check_all_at_once(harness: Harness, lock: str, **values: object) -> None:
    [row] = harness.commands
    harness.commands.clear()
    harness.emitted.clear()
    command: Any = command_of(row)
    singles = [type(command)(attempt_ids=(id_,)) for id_ in command.attempt_ids]
    met_at_a_lock(
        harness.engine,
        lock,
        *[
            lambda single=single: password_handlers.check_passwords(
                harness.transactions, [single], tools=harness.password_tools
            )
            for single in singles
        ],
        **values,
    )
    harness.run()
    while any(row.command == "check_password" for row in harness.delayed):
        harness.fire_timers("check_password")


def test_wrong_password_is_rejected_even_if_the_amount_exceeds_a_limit(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    set_limits(harness, platform.shop, seller, per_withdrawal=1)
    emitted = harness.seller_withdraws(platform.withdraws(seller, 5_000, password=WRONG_PASSWORD))
    assert withdrawal_answers(emitted) == [("withdrawal.rejected", "wrong_password")]
    assert money(harness, platform, seller) == (10_000, 0)
