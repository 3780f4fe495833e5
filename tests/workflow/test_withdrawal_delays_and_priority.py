"""On real services: a withdrawal's cooling-off, approval by two operators, and floods of password checks."""

import statistics
import time
import timeit
from collections.abc import Iterator
from datetime import datetime

import pytest

from infra.crypto.passwords import Passwords
from infra.settings import Settings
from tests.workflow_support.outsider import Shop, fresh, order_data
from tests.workflow_support.system import COOLING_OFF_SECONDS, System

pytestmark = pytest.mark.release

# Checking a flood takes the worker's threads this many seconds, and so many times as long as one withdrawal
# takes by itself, on a machine that is busy with other things.
FLOOD_SECONDS = 4.0
FLOOD_PER_WITHDRAWAL = 5
THREADS = 2


def length_of_a_flood(seconds: float) -> int:
    """Return how many password checks last as long as a flood should on this machine."""
    defaults = {
        name: Settings.model_fields[f"argon2_{name}"].default for name in ("iterations", "parallelism")
    }
    memory_kib = Settings.model_fields["argon2_memory_kib"].default
    passwords = Passwords(memory_kib=memory_kib, **defaults)
    # The median, so that one pause of this process does not shorten the flood.
    each = statistics.median(timeit.repeat(lambda: passwords.verify(None, "incorrect horse"), number=1))
    return min(1_000, int(seconds * THREADS / each))


def a_seller(system: System, shop: Shop, amount: int = 10_000) -> str:
    """Enrol a seller with an available balance."""
    seller = fresh("s")
    order = order_data(splits={seller: amount})
    # Before the order: a seller for whom money is held already would have to cool off.
    shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller))
    shop.send_event("order.paid", order)
    shop.wait_for_event("hold.released", order_id=order["order_id"])
    return seller


@pytest.fixture
def long_cooling_off(system: System) -> Iterator[None]:
    """Long enough for a busy machine to withdraw and to look at the balances meanwhile."""
    payout = system.processes["payout"]

    def restart(seconds: int) -> None:
        payout.stop()
        payout.use(HOLDFAST_COOLING_OFF_SECONDS=str(seconds))
        payout.start()
        payout.wait_until_ready()

    restart(15)
    yield
    restart(COOLING_OFF_SECONDS)


@pytest.mark.usefixtures("long_cooling_off")
def test_withdrawal_to_a_new_account_is_paid_automatically_after_cooling_off(system: System) -> None:
    shop = system.a_shop("--funding", "announced")
    seller = a_seller(system, shop)
    shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller, destination_id="d-2"))
    withdrawal = shop.withdraws(seller, 4_000, destination_id="d-2")
    pending = shop.wait_for_event("withdrawal.pending", withdrawal_id=withdrawal, reason="cooling_off")
    assert system.balances(shop, seller) == {"held": 0, "available": 6_000, "in_payout": 4_000, "paid_out": 0}
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)
    settled = shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
    accepted_at = system.holdfast_json("trace", "--shop", shop.id, "--withdrawal", withdrawal)["withdrawals"][
        0
    ]
    assert datetime.fromisoformat(accepted_at["decided_at"]) >= datetime.fromisoformat(pending.data["until"])
    assert system.accepted_by_bank(settled.data["end_to_end_id"]) == 1


def test_withdrawal_over_the_limit_is_paid_after_two_operators_approve(system: System) -> None:
    shop = system.a_shop("--funding", "announced")
    seller = a_seller(system, shop)
    system.holdfast("shop", "limits", shop.id, "--currency", "CNY", "--per-day", "5000")
    approved, rejected = (shop.withdraws(seller, amount) for amount in (5_001, 4_999))
    shop.wait_for_event("withdrawal.pending", withdrawal_id=approved, reason="over_limit")
    # This one is below the limit, and the one in review does not delay it.
    shop.wait_for_event("payout.settled", withdrawal_id=rejected)
    for name in ("ada", "bob"):
        system.holdfast(
            "withdrawal", "approve", shop.id, approved, "--why", "known buyer", "--operator", name
        )
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=approved)
    shop.wait_for_event("payout.settled", withdrawal_id=approved)
    assert system.balances(shop, seller)["paid_out"] == 10_000


def test_flood_of_password_checks_does_not_delay_other_shops(system: System) -> None:
    """A seller of another shop is paid while the flood is still being checked."""
    flooding, other = (system.a_shop("--funding", "announced") for _ in range(2))
    seller = a_seller(system, other)
    began = time.monotonic()
    other.wait_for_event("payout.settled", withdrawal_id=other.withdraws(seller, 4_000))
    by_itself = time.monotonic() - began
    flood = length_of_a_flood(FLOOD_SECONDS + FLOOD_PER_WITHDRAWAL * by_itself)
    events = []
    for _ in range(flood):
        outside = {
            "withdrawal_id": fresh("w"),
            "seller_id": fresh("nobody"),
            "amount": 1,
            "currency": "CNY",
            "destination_id": "d-1",
        }
        event_id, data = flooding.seals(outside, password="incorrect horse")
        events.append(flooding.event("withdrawal.requested", data, event_id=event_id))
    for start in range(0, flood, 100):
        flooding.publish(flooding.message(*events[start : start + 100], batch=True))
    flooding.wait_for_event("withdrawal.rejected")
    other.wait_for_event("payout.settled", withdrawal_id=other.withdraws(seller, 4_000))
    answered = flooding.count_distinct_received("withdrawal.rejected")
    assert answered < flood, "it was paid before the flood was through"
    flooding.wait_for_events(lambda event: event.data.get("reason") == "unknown_seller", flood)
