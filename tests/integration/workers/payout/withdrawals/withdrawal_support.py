"""Shared helpers for the withdrawal tests."""

from typing import Any

from infra.messaging.outbox import CommandRow
from tests.workflow_support.books import balance
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD, SellersPlatform
from tests.workflow_support.harness import EmittedEvent, Harness

NEW_PASSWORD = "an entirely new one"
ACCEPTED = ("withdrawal.accepted", None)
COOLING_OFF = ("withdrawal.pending", "cooling_off")
OVER_LIMIT = ("withdrawal.pending", "over_limit")


def withdrawal_answers(emitted: list[EmittedEvent]) -> list[tuple[str, str | None]]:
    return [(e.type, e.data.get("reason")) for e in emitted if e.type.startswith("withdrawal.")]


def money(harness: Harness, platform: SellersPlatform, seller: str) -> tuple[int, int]:
    """Return the seller's available and in-payout balances."""
    accounts = balance(harness.engine, platform.shop, seller)
    return accounts.get("available", 0), accounts.get("in_payout", 0)


def change_password(harness: Harness, platform: SellersPlatform, seller: str) -> None:
    [emitted] = harness.send_seller_requests(
        platform.changes_password(seller, old=PASSWORD, new=NEW_PASSWORD)
    )
    assert emitted.type == "seller.accepted"
    harness.emitted.clear()


def a_cooling_withdrawal(
    harness: Harness, platform: SellersPlatform, amount: int = 4_000
) -> tuple[str, list[EmittedEvent]]:
    seller = harness.a_seller(platform, available=10_000)
    change_password(harness, platform, seller)
    return seller, harness.seller_withdraws(platform.withdraws(seller, amount, password=NEW_PASSWORD))


def let_time_pass(harness: Harness, seller: str) -> None:
    """End the cooling-off of all the seller's withdrawals immediately."""
    rows = harness.execute("SELECT withdrawal_id FROM withdrawals WHERE seller_id = :s", s=seller)
    harness.end_cooling_off(*(row.withdrawal_id for row in rows))


def set_limits(
    harness: Harness, shop: str, seller: str | None = None, *, scope: str = "seller", **limits: int
) -> None:
    harness.execute(
        """
        INSERT INTO withdrawal_limits
            (shop_id, scope, seller_id, currency, per_withdrawal_minor, per_day_minor, per_hour_count)
        VALUES (:shop, :scope, :seller, 'CNY', :per_withdrawal, :per_day, :per_hour)
        """,
        shop=shop,
        scope=scope,
        seller=seller or "",
        **{name: limits.get(name) for name in ("per_withdrawal", "per_day", "per_hour")},
    )


def payout_of(harness: Harness, seller: str) -> Any:
    return harness.value("SELECT payout_id FROM withdrawals WHERE seller_id = :s", s=seller)


def timer_about(harness: Harness, seller: str, state: str) -> Any:
    payout_id = harness.value(
        "SELECT payout_id FROM withdrawals WHERE seller_id = :s AND state = :state", s=seller, state=state
    )
    return CommandRow("payout.bank", "resume_withdrawal", f'{{"payout_ids": ["{payout_id}"]}}')


def rejected(reason: str) -> list[tuple[str, str | None]]:
    return [("withdrawal.rejected", reason)]


def failures(harness: Harness, platform: SellersPlatform, seller: str) -> int:
    return harness.value(
        "SELECT failed_attempts FROM sellers WHERE (shop_id, seller_id) = (:shop, :seller)",
        shop=platform.shop,
        seller=seller,
    )


def drain(harness: Harness) -> None:
    """Run the deferred password checks until none is left."""
    while any(row.command == "check_password" for row in harness.delayed):
        harness.fire_timers("check_password")


def guess(
    harness: Harness, platform: SellersPlatform, seller: str, times: int
) -> list[tuple[str, str | None]]:
    answers: list[tuple[str, str | None]] = []
    for _ in range(times):
        answers += withdrawal_answers(
            harness.seller_withdraws(platform.withdraws(seller, 1, password=WRONG_PASSWORD))
        )
    return answers
