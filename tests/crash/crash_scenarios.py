"""
All crash scenarios, each from the first message to the expected final state.

A scenario does not know where the process will crash: it sends events and waits, as shops do. `begin` starts
the process that will crash; anything before that call prepares the state that the failpoint needs.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from tests.crash.card_scenarios import (
    a_cart_pays_its_fee_and_one_seller_bears_a_loss,
    a_refund_completes_a_short_capture,
    notices_freeze_one_seller_until_the_chargeback,
)
from tests.crash.crash_sites import DAY_SECONDS, LONG_DAY_SECONDS, Begin, Site
from tests.crash.credit_scenarios import (
    a_providers_settlement_funds_an_order,
    a_second_reference_funds_an_order,
    an_order_that_two_credits_pay_is_refunded,
    an_unmatched_credit_is_returned,
    standing_rules_return_a_surplus_and_cancel_an_order,
    the_shop_bears_a_small_shortage,
)
from tests.crash.message_scenarios import (
    a_platform_sends_queries,
    lost_messages_are_replayed,
    unauthenticated_and_malformed_messages,
)
from tests.crash.order_scenarios import (
    a_buyer_gets_the_money_back,
    a_timer_was_lost,
    an_order_is_held_funded_and_released,
    operators_correct_a_refund,
    the_bank_reverses_a_credit,
    the_relay_publishes_a_dead_workers_outbox,
)
from tests.crash.webhook_scenarios import a_shop_gets_webhooks
from tests.crash.withdrawal_scenarios import (
    a_passkey_is_replaced,
    a_payout_is_returned,
    a_schedule_runs,
    a_seller_is_verified,
    a_seller_withdraws,
    a_withdrawal_has_cooled_off,
)


@dataclass(frozen=True, slots=True)
class Scenario:
    """It visits every failpoint of the steps in `transactions`, and the failpoints `others` outside steps."""

    play: Callable[[Site, Begin], None]
    transactions: tuple[str, ...]
    others: tuple[str, ...] = ()
    day_seconds: int = DAY_SECONDS


SCENARIOS = (
    Scenario(
        an_order_is_held_funded_and_released,
        (
            "receive_orders",
            "receive_bank_events",
            "match_credits",
            "hold_funds",
            "release_hold",
            "resume_deferred",
        ),
        (
            "outbox: before publish",
            "outbox: confirmed",
            "batch: before acknowledge",
            "batch: acknowledged",
        ),
    ),
    Scenario(the_relay_publishes_a_dead_workers_outbox, (), ("relay: leased",)),
    Scenario(a_timer_was_lost, ("sweep",), day_seconds=LONG_DAY_SECONDS),
    Scenario(
        lost_messages_are_replayed,
        ("replay_release",),
        ("replay: before publish", "replay: published"),
    ),
    Scenario(
        a_seller_withdraws,
        (
            "receive_seller_events",
            "receive_withdrawals",
            "order_password_checks",
            "count_password",
            "decide_password",
            "send_transfer",
            "book_transfer",
        ),
        (
            "password: before check",
            "password: checked",
            "transfer: before bank",
            "transfer: bank answered",
        ),
    ),
    # Reporting is among the first things that a process does, so a slow machine needs a scenario with time.
    # A status query needs the bank's first answer booked, so it cannot share a run with crashes of sending.
    Scenario(a_withdrawal_has_cooled_off, ("resume_withdrawals", "report_disputes", "ask_transfer")),
    Scenario(a_schedule_runs, ("decide_runs",)),
    Scenario(a_seller_is_verified, ("receive_verdicts",)),
    Scenario(
        a_payout_is_returned,
        ("ask_for_returns", "read_returns", "book_returns", "book_lines"),
        ("returns: bank answered",),
    ),
    Scenario(
        a_buyer_gets_the_money_back,
        ("receive_recourse", "send_refund", "book_refund"),
        ("refund: before bank", "refund: bank answered"),
        day_seconds=LONG_DAY_SECONDS,
    ),
    Scenario(a_buyer_gets_the_money_back, ("ask_refund",), day_seconds=LONG_DAY_SECONDS),
    Scenario(operators_correct_a_refund, ("correct_refund",), day_seconds=LONG_DAY_SECONDS),
    Scenario(
        an_unmatched_credit_is_returned,
        ("send_credit_back", "book_credit_return"),
        ("credit return: before bank", "credit return: bank answered"),
    ),
    Scenario(an_unmatched_credit_is_returned, ("ask_credit_return",)),
    Scenario(an_order_that_two_credits_pay_is_refunded, ("split_refund",), day_seconds=LONG_DAY_SECONDS),
    Scenario(a_second_reference_funds_an_order, ("match_other_references",)),
    # A shop bears what its fees can cover, and has some where money was released.
    Scenario(the_shop_bears_a_small_shortage, ("accept_shortages",)),
    Scenario(standing_rules_return_a_surplus_and_cancel_an_order, ("return_due_credits", "expire_orders")),
    Scenario(a_providers_settlement_funds_an_order, ("apply_settlements",)),
    Scenario(
        a_cart_pays_its_fee_and_one_seller_bears_a_loss,
        ("release_with_fee", "receive_credits", "receive_losses"),
    ),
    Scenario(a_refund_completes_a_short_capture, ("rebook_orders",), day_seconds=LONG_DAY_SECONDS),
    Scenario(notices_freeze_one_seller_until_the_chargeback, ("receive_notices", "update_cases")),
    Scenario(the_bank_reverses_a_credit, ("settle_claims",)),
    Scenario(a_platform_sends_queries, ("answer_questions",)),
    Scenario(
        a_shop_gets_webhooks,
        (),
        ("webhook: before record", "webhook: recorded", "webhook: before request", "webhook: answered"),
        # This length of day gives it sites of its own: a full audit may report other scenarios' shortcuts.
        day_seconds=2 * DAY_SECONDS,
    ),
    Scenario(
        unauthenticated_and_malformed_messages,
        ("record_messages",),
        (
            "quarantine: before publish",
            "quarantine: confirmed",
            "retry: before publish",
            "retry: confirmed",
        ),
    ),
)
# These take other branches through steps that a scenario above already visits.
VARIANTS = (
    Scenario(
        a_passkey_is_replaced,
        ("receive_seller_events", "count_password", "decide_password"),
        ("password: before check", "password: checked"),
    ),
)


@dataclass(frozen=True, slots=True)
class CrashCase:
    """One run of a scenario, in which the process crashes at each of `points`."""

    name: str
    scenario: Scenario
    points: frozenset[str]


def crash_cases_of(scenario: Scenario, places_of_a_step: Sequence[str]) -> Iterator[CrashCase]:
    """Yield a case for each failpoint that all steps share, and spread the other failpoints over them."""
    for number, place in enumerate(places_of_a_step):
        points = {f"{name}: {place}" for name in scenario.transactions}
        points.update(scenario.others[number :: len(places_of_a_step)])
        if points:
            yield CrashCase(", ".join(sorted(points)), scenario, frozenset(points))


def paired_cases_of(scenario: Scenario, places_of_a_step: Sequence[str]) -> Iterator[CrashCase]:
    """
    Yield the same deaths in half as many runs of the scenario, if it has at most one step.

    A death before the commit leaves the step's work undone, so the next process can die after committing it.
    With several steps, one wait of the scenario would span too many restarts.
    """
    cases = list(crash_cases_of(scenario, places_of_a_step))
    if len(cases) < len(places_of_a_step) or len(scenario.transactions) > 1:
        yield from cases
        return
    case_of = dict(zip(places_of_a_step, cases, strict=True))
    for first, second in (("before begin", "committed"), ("before commit", "followed up")):
        points = case_of[first].points | case_of[second].points
        yield CrashCase(", ".join(sorted(points)), scenario, points)
