"""Messages replayed together are independent, and those that depend on a release are replayed separately."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from itertools import combinations
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from infra.rabbitmq.kept_inbound import KeptMessage
from infra.rabbitmq.messages import Delivery
from schemas.handling import ReplayKind
from workers.recovery.replay.windows import (
    RequestedWithdrawal,
    RetainedMessage,
    first_window,
    latest,
    parse_retained,
    split_into_stages,
)

SIGNED_AT = 1_795_000_000


def kept(
    type_: str, data: object, *, event_id: str = "e-1", offset: int = 0, **headers: Any
) -> RetainedMessage:
    body = {"specversion": "1.0", "id": event_id, "source": "/shops/acme", "type": type_, "data": data}
    return parse_retained(
        KeptMessage(
            offset,
            Delivery(
                queue_name="inbound.kept",
                exchange="holdfast.inbound",
                routing_key=type_,
                body=json.dumps(body).encode(),
                content_type="application/cloudevents+json",
                headers={"webhook-timestamp": str(SIGNED_AT)} | headers,
            ),
        )
    )


def order(order_id: str) -> RetainedMessage:
    return kept("order.paid", {"order_id": order_id}, event_id=f"e-{order_id}")


def dispute(order_id: str) -> RetainedMessage:
    return kept("dispute.opened", {"order_id": order_id, "dispute_id": f"d-{order_id}"}, event_id="e-d")


def withdrawal(seller: str, number: int = 1) -> RetainedMessage:
    data = {"withdrawal_id": f"w-{seller}-{number}", "seller_id": seller, "currency": "EUR", "amount": 5}
    return kept("withdrawal.requested", data, event_id=f"e-{seller}-{number}")


def debit() -> RetainedMessage:
    return kept("bank.debited", {"statement_line": "l-1"}, event_id="e-debit")


def windows(messages):
    found = []
    for stage in split_into_stages(messages):
        while stage:
            found.append(first_window(stage))
            for message in found[-1]:
                stage.remove(message)
    return found


def test_independent_orders_are_replayed_in_one_window() -> None:
    orders = [order(f"o-{number}") for number in range(5)]
    assert windows(orders) == [orders]


def test_dispute_is_replayed_alone_after_its_order() -> None:
    messages = [order("o-1"), dispute("o-1"), dispute("o-3"), order("o-2")]
    assert windows(messages) == [[message] for message in messages]


def test_enrolment_is_replayed_before_the_sellers_withdrawal() -> None:
    enrolled = kept("seller.enrolled", {"seller_id": "s-1"}, event_id="e-s")
    assert windows([enrolled, withdrawal("s-1")]) == [[enrolled], [withdrawal("s-1")]]


def test_withdrawals_of_one_seller_are_replayed_in_sequence() -> None:
    first = withdrawal("s-1")
    second = withdrawal("s-1", 2)
    other = withdrawal("s-2")
    assert windows([first, second, other]) == [[first, other], [second]]


def test_duplicate_event_is_replayed_in_a_later_window() -> None:
    assert windows([order("o-1"), order("o-1"), order("o-2")]) == [
        [order("o-1"), order("o-2")],
        [order("o-1")],
    ]


def test_orders_with_one_reference_are_replayed_in_their_original_sequence() -> None:
    """
    The sequence decides which of the two orders is rejected for reusing the reference, and the
    replay must reject the same one as before.
    """
    first, second = (
        kept("order.paid", {"order_id": id_, "bank_reference": reference}, event_id=id_)
        for id_, reference in (("o-1", "RF18 5390"), ("o-2", "rf185390"))
    )
    assert windows([first, second]) == [[first], [second]]


def test_interleaved_orders_and_withdrawals_are_replayed_as_all_orders_then_all_withdrawals() -> None:
    orders = [order(f"o-{number}") for number in range(100)]
    withdrawals = [withdrawal(f"s-{number}") for number in range(100)]
    assert windows([sample for pair in zip(orders, withdrawals, strict=True) for sample in pair]) == [
        orders,
        withdrawals,
    ]


def test_debit_is_replayed_after_an_earlier_withdrawal() -> None:
    assert windows([withdrawal("s-1"), debit()]) == [[withdrawal("s-1")], [debit()]]


def test_debit_is_replayed_after_earlier_orders_and_credits_and_before_later_credits() -> None:
    credit, again = (
        kept("bank.credited", {"statement_line": line}, event_id=line) for line in ("l-0", "l-2")
    )
    assert windows([order("o-1"), credit, debit(), again]) == [[order("o-1"), credit], [debit()], [again]]


def test_forged_timestamp_is_ignored_for_the_latest_signing_time() -> None:
    forged = kept("order.paid", {"order_id": "o-2"}, **{"webhook-timestamp": str(SIGNED_AT + 3_600)})
    assert latest([order("o-1"), forged], lambda sample: sample != forged) == datetime.fromtimestamp(
        SIGNED_AT, UTC
    )


def test_parsed_withdrawal_has_its_seller_and_signing_time() -> None:
    asked = withdrawal("s-1")
    assert (asked.kind, asked.withdrawals) == (
        ReplayKind.WITHDRAWAL,
        (
            RequestedWithdrawal(
                shop_id="acme",
                seller_id="s-1",
                currency="EUR",
                amount_minor=5,
                signed_at=datetime.fromtimestamp(SIGNED_AT, UTC),
            ),
        ),
    )
    assert latest([asked], lambda _: True) == datetime.fromtimestamp(SIGNED_AT, UTC)


def test_unreadable_message_has_no_dependencies() -> None:
    garbage = parse_retained(
        KeptMessage(
            0,
            Delivery(
                queue_name="q",
                exchange="holdfast.inbound",
                routing_key="order.paid",
                body=b"{",
                content_type="text/plain",
            ),
        )
    )
    assert (garbage.kind, garbage.events, garbage.signed_at) == (ReplayKind.INFLOW, (), None)


@pytest.mark.parametrize("seller", ["\x00", "\ud800", "", "x" * 65, 5, None])
@pytest.mark.parametrize("amount", [True, 1.5, "5", None])
def test_planning_ignores_a_withdrawal_with_a_malformed_seller_id_or_amount(
    seller: object, amount: object
) -> None:
    outside = {"withdrawal_id": "w", "currency": "EUR"}
    for data in (
        outside | {"seller_id": seller, "amount": 5},
        outside | {"seller_id": "s", "amount": amount},
    ):
        asked = kept("withdrawal.requested", data)
        assert asked.withdrawals == ()
        assert ("seller_id", "/shops/acme", seller) not in asked.subjects


@given(st.text(max_size=40))
def test_arbitrary_timestamp_header_is_parsed_as_a_utc_time_or_ignored(text: str) -> None:
    read = kept("order.paid", {"order_id": "o-1"}, **{"webhook-timestamp": text})
    assert read.signed_at is None or read.signed_at.tzinfo is UTC


_SAMPLES = [
    order("o-1"),
    order("o-2"),
    dispute("o-1"),
    debit(),
    withdrawal("s-1"),
    withdrawal("s-2"),
    kept("seller.enrolled", {"seller_id": "s-1"}),
]


def may_overtake(later, earlier):
    kinds = (later.kind, earlier.kind)
    return later.subjects.isdisjoint(earlier.subjects) and (
        set(kinds) <= {ReplayKind.INFLOW, ReplayKind.FACT}
        or kinds
        in {(ReplayKind.INFLOW, ReplayKind.WITHDRAWAL), (ReplayKind.WITHDRAWAL, ReplayKind.WITHDRAWAL)}
    )


@given(st.lists(st.sampled_from(_SAMPLES)))
def test_each_message_is_replayed_once_and_after_its_dependencies(samples) -> None:
    messages = [
        replace(sample, message=replace(sample.message, offset=offset))
        for offset, sample in enumerate(samples)
    ]
    placed = sorted(
        (sample.message.offset, position)
        for position, window in enumerate(windows(messages))
        for sample in window
    )
    assert [offset for offset, _ in placed] == list(range(len(messages)))
    for (earlier, first), (later, second) in combinations(placed, 2):
        assert first < second or may_overtake(messages[later], messages[earlier])
