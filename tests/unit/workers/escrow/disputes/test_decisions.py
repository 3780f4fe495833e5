"""What disputes and refunds may do to a hold: tables of every state, without a database."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from uuid import UUID, uuid4

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.commission import Commission
from ledger.released_share import ReleasedShare
from ledger.states import HoldState
from schemas.reasons import Reason
from workers.escrow.disputes.decisions import (
    Freeze,
    GiveBack,
    OrderMoney,
    ProtectedHold,
    RefundCover,
    RefundOf,
    decide_cover,
    decide_delivery,
    decide_dispute,
    decide_late_refund,
    decide_refund,
    decide_resolution,
    freeze,
    give_back,
    name_fees,
    refuse_cancellation,
    unfreeze,
)
from workers.refusals import Refused

OPEN = {HoldState.HELD, HoldState.FROZEN}


def a_hold(
    state: HoldState = HoldState.HELD,
    *,
    seller: str = "s-1",
    amount: int = 100,
    refunded: int = 0,
    disputes: frozenset[UUID] = frozenset(),
) -> ProtectedHold:
    return ProtectedHold(
        hold_id=uuid4(),
        seller_id=seller,
        currency="CNY",
        state=state,
        amount_minor=amount,
        refunded_minor=refunded,
        disputes=disputes,
    )


@pytest.mark.parametrize("state", HoldState)
def test_a_dispute_freezes_open_holds_only(state: HoldState) -> None:
    hold = a_hold(state, refunded=100 if state is HoldState.REFUNDED else 0)
    decision = decide_dispute([hold], None)
    if state in OPEN:
        assert decision == Freeze((hold,))
    else:
        assert isinstance(decision, Refused)
        assert decision.reason is Reason.NOT_REFUNDABLE


def test_dispute_naming_some_sellers_freezes_only_their_holds() -> None:
    first = a_hold(seller="a")
    second = a_hold(seller="b")
    assert decide_dispute([first, second], ["b"]) == Freeze((second,))


def test_dispute_freezes_the_open_holds_and_skips_the_closed_ones() -> None:
    closed = a_hold(HoldState.RELEASED, seller="a")
    open_ = a_hold(seller="b")
    assert decide_dispute([closed, open_], None) == Freeze((open_,))
    assert decide_dispute([closed, open_], ["a", "b"]) == Freeze((open_,))
    assert isinstance(decide_dispute([closed, open_], ["a"]), Refused)


def test_dispute_naming_an_unknown_seller_is_refused_entirely() -> None:
    decision = decide_dispute([a_hold(HoldState.RELEASED)], ["s-1", "stranger"])
    assert isinstance(decision, Refused)
    assert decision.reason is Reason.UNKNOWN_SELLER


@pytest.mark.parametrize(
    ("state", "refunded", "asked", "fits"),
    [
        (HoldState.HELD, 0, 1, True),
        (HoldState.HELD, 0, 100, True),
        (HoldState.HELD, 0, 101, False),
        (HoldState.HELD, 40, 60, True),
        (HoldState.HELD, 40, 61, False),
        (HoldState.FROZEN, 0, 100, True),
        (HoldState.FROZEN, 99, 2, False),
        (HoldState.RELEASED, 0, 1, False),
        (HoldState.RELEASED, 40, 1, False),
        (HoldState.REFUNDED, 100, 1, False),
    ],
)
def test_refund_is_limited_to_the_amount_still_held(
    state: HoldState, refunded: int, asked: int, *, fits: bool
) -> None:
    hold = a_hold(state, refunded=refunded)
    decision = decide_refund([hold], {"s-1": asked})
    if fits:
        assert decision == GiveBack((RefundOf(hold, asked),))
    else:
        assert isinstance(decision, Refused)
        assert decision.reason is Reason.NOT_REFUNDABLE


def test_a_refund_is_all_or_nothing() -> None:
    holds = [a_hold(seller="a"), a_hold(seller="b")]
    assert isinstance(decide_refund(holds, {"a": 100, "b": 101}), Refused)
    fits = decide_refund(holds, {"a": 100, "b": 1})
    assert isinstance(fits, GiveBack)
    assert sum(part.amount_minor for part in fits.parts) == 101


def test_refund_reports_an_unknown_seller_in_preference_to_a_released_hold() -> None:
    decision = decide_refund([a_hold(HoldState.RELEASED)], {"s-1": 1, "stranger": 1})
    assert isinstance(decision, Refused)
    assert decision.reason is Reason.UNKNOWN_SELLER


def test_empty_refund_is_not_refused() -> None:
    assert decide_refund([a_hold(HoldState.REFUNDED, refunded=100)], {}) == GiveBack(())


@pytest.mark.parametrize("state", sorted(OPEN))
def test_fully_refunded_hold_gets_the_refunded_state(state: HoldState) -> None:
    hold = a_hold(state, refunded=40)
    assert give_back(RefundOf(hold, 60)).state is HoldState.REFUNDED
    rest = give_back(RefundOf(hold, 59))
    assert (rest.state, rest.remaining_minor) == (state, 1)


def test_hold_is_unfrozen_when_its_last_dispute_ends() -> None:
    first = uuid4()
    second = uuid4()
    hold = freeze(freeze(a_hold(), first), second)
    assert (hold.state, hold.disputes) == (HoldState.FROZEN, {first, second})
    hold = unfreeze(hold, first)
    assert hold.state is HoldState.FROZEN
    assert unfreeze(hold, second).state is HoldState.HELD


def test_refunded_hold_stays_refunded_when_its_dispute_ends() -> None:
    dispute = uuid4()
    emptied = give_back(RefundOf(freeze(a_hold(), dispute), 100))
    assert unfreeze(emptied, dispute).state is HoldState.REFUNDED


@given(st.lists(st.integers(1, 60), max_size=12))
def test_no_request_sequence_refunds_a_cent_twice(asked: list[int]) -> None:
    hold = a_hold()
    given_back = 0
    for amount in asked:
        decision = decide_refund([hold], {"s-1": amount})
        if isinstance(decision, GiveBack):
            [part] = decision.parts
            hold = give_back(part)
            given_back += amount
        assert hold.refunded_minor == given_back <= hold.amount_minor
        assert (hold.state is HoldState.REFUNDED) == (given_back == hold.amount_minor)


DEADLINE = datetime(2026, 12, 7, 12, tzinfo=UTC)
IN_TIME = DEADLINE - timedelta(microseconds=1)
HELD = a_hold(seller="held")
RELEASED = replace(a_hold(HoldState.RELEASED, seller="released", amount=100_00), refundable_until=DEADLINE)
REFUNDED = a_hold(HoldState.REFUNDED, seller="refunded", amount=60_00, refunded=60_00)
CHARGED_BACK = replace(REFUNDED, seller_id="charged-back", taken_back_minor=60_00)
CANCELLED = a_hold(HoldState.CANCELLED, seller="cancelled")


def reason_of(decision):
    return decision.reason if isinstance(decision, Refused) else None


def test_only_a_card_dispute_freezes_a_fully_charged_back_hold():
    holds = [HELD, REFUNDED, CHARGED_BACK, replace(RELEASED, refunded_minor=1, taken_back_minor=1)]
    assert decide_dispute(holds, None, is_card=True) == Freeze((HELD, CHARGED_BACK))
    assert decide_dispute(holds, None) == Freeze((HELD,))


def test_a_charged_back_hold_records_its_dispute_and_stays_refunded():
    dispute = uuid4()
    assert freeze(CHARGED_BACK, dispute) == replace(CHARGED_BACK, disputes={dispute})


def test_a_hold_without_money_cannot_be_disputed():
    assert reason_of(decide_dispute([a_hold(refunded=100)], None)) is Reason.NOT_REFUNDABLE


@pytest.mark.parametrize(
    ("asked", "refund", "excess"),
    [(20_00, 20_00, 0), (30_00, 30_00, 0), (30_01, 30_00, 1), (60_00, 30_00, 30_00)],
)
def test_card_resolution_refunds_what_is_held_and_reports_the_rest_as_excess(asked, refund, excess):
    hold = a_hold(HoldState.FROZEN, amount=60_00, refunded=30_00)
    decision = decide_resolution([hold, HELD], {hold.hold_id}, ["s-1"], {"s-1": asked})
    assert decision == (GiveBack((RefundOf(hold, refund),)), {"s-1": excess})


@pytest.mark.parametrize(("named", "limit"), [(None, 30_00), ([], 60_00)], ids=["transfer", "card"])
def test_refund_limit_is_held_amount_for_transfers_and_whole_split_for_cards(named, limit):
    hold = a_hold(HoldState.FROZEN, amount=60_00, refunded=30_00)
    within, _ = decide_resolution([hold], {hold.hold_id}, named, {"s-1": limit})
    beyond, _ = decide_resolution([hold], {hold.hold_id}, named, {"s-1": limit + 1})
    assert reason_of(within) is None
    assert reason_of(beyond) == Reason.NOT_REFUNDABLE


@pytest.mark.parametrize("named", [[], ["held", "refunded"]])
def test_card_refund_for_a_fully_refunded_seller_is_reported_entirely_as_excess(named):
    decision = decide_resolution([HELD, REFUNDED], {HELD.hold_id}, named, {"refunded": 60_00})
    assert decision == (GiveBack(()), {"refunded": 60_00})


@pytest.mark.parametrize(("other", "named"), [(REFUNDED, ["held"]), (a_hold(), ["held"]), (RELEASED, [])])
def test_a_resolution_cannot_name_a_seller_outside_its_dispute(other, named):
    decision, _ = decide_resolution([HELD, other], {HELD.hold_id}, named, {other.seller_id: 1})
    assert reason_of(decision) is Reason.UNKNOWN_SELLER


def late_refund(amount=30_00, *, hold=RELEASED, is_funded=True, asked_at=IN_TIME):
    """Refund part of 100.00 that was released with a fee of 10.00, as in docs/shops/refunds.md."""
    share = ReleasedShare(seller_minor=90_00, fee_minor=10_00, commission=Commission(100_00, 1_000))
    return decide_late_refund(hold, share, amount, is_funded=is_funded, asked_at=asked_at)


def test_explicit_refund_fee_shrinks_proportionally_when_the_refund_is_reduced():
    parts = tuple(RefundOf(a_hold(seller=seller), 30) for seller in "abc")
    named = name_fees(GiveBack(parts), {"a": 30, "b": 60, "c": 30}, {"a": 0, "b": 6})
    assert [part.named_fee_minor for part in named.parts] == [0, 3, None]


@pytest.mark.parametrize(
    ("amount", "from_seller", "from_fee"), [(30_00, 27_00, 3_00), (100_00, 90_00, 10_00), (1, 1, 0)]
)
def test_late_refund_is_taken_from_seller_and_fee_in_proportion(amount, from_seller, from_fee):
    part = late_refund(amount)
    assert part.seller_minor == from_seller
    assert part.fee_minor == from_fee
    assert part.is_late is True


@pytest.mark.parametrize(
    "facts",
    [
        {"amount": 100_01},
        {"asked_at": DEADLINE},
        {"is_funded": False},
        {"hold": replace(RELEASED, refundable_until=None)},
        {"hold": replace(RELEASED, refundable_until=None), "asked_at": None},
    ],
)
def test_refund_after_release_is_refused_if_disabled_overdue_unfunded_or_excessive(facts):
    assert reason_of(late_refund(**facts)) is Reason.NOT_REFUNDABLE


def test_deadline_does_not_apply_to_a_refund_the_bank_already_paid():
    assert late_refund(asked_at=None) == RefundOf(RELEASED, 30_00, fee_minor=3_00)


@pytest.mark.parametrize(
    ("available", "cover", "returned_fees", "advance"),
    [
        (90_00, RefundCover(3_00), 0, 0),
        (27_00, RefundCover(3_00), 0, 0),
        (27_00, RefundCover(1_00), 2_00, 0),
        (7_00, RefundCover(23_00, 0, 20_00), 0, 20_00),
        (7_00, RefundCover(3_00, 20_00, 500_00), 0, 20_00),
        (7_00, RefundCover(20_00, 0, 500_00), 3_00, 20_00),
    ],
)
def test_shop_pays_the_sellers_shortfall_on_a_refund_after_release(available, cover, returned_fees, advance):
    parts = decide_cover(
        [late_refund(30_00)], {"released": available}, cover, returned_fees_minor=returned_fees
    )
    assert parts == [RefundOf(RELEASED, 30_00, fee_minor=3_00, advance_minor=advance)]


@pytest.mark.parametrize(
    ("available", "cover", "detail"),
    [
        (26_99, RefundCover(100_00), "seller released is too low"),
        (7_00, RefundCover(100_00, 0, 19_99), "more than the shop may still advance"),
        (27_00, RefundCover(2_99, 100_00), "does not cover the fee"),
        (7_00, RefundCover(22_99, 0, 500_00), "does not cover the advance"),
        (7_00, RefundCover(3_00, 19_99, 500_00), "does not cover the advance"),
    ],
)
def test_late_refund_is_refused_if_one_cent_is_not_covered(available, cover, detail):
    refusal = decide_cover([late_refund(30_00)], {"released": available}, cover)
    assert refusal.reason is Reason.INSUFFICIENT_FUNDS
    assert refusal.detail.endswith(detail)


def test_one_sellers_balance_does_not_cover_anothers_refund():
    parts = [late_refund(30_00), late_refund(30_00, hold=replace(RELEASED, seller_id="other"))]
    covered = decide_cover(parts, {"released": 7_00, "other": 90_00}, RefundCover(26_00, 0, 20_00))
    assert [part.advance_minor for part in covered] == [20_00, 0]


@pytest.mark.parametrize(
    ("recovered", "fees_left", "recovered_left"), [(0, 77_00, 0), (5_00, 82_00, 0), (50_00, 97_00, 30_00)]
)
def test_shop_covers_a_sellers_refund_shortfall_from_clawed_back_money_before_fees(
    recovered, fees_left, recovered_left
):
    cover = RefundCover(100_00, recovered, advance_headroom_minor=500_00)
    cover.spend(RefundOf(RELEASED, 30_00, fee_minor=3_00, advance_minor=20_00))
    assert cover == RefundCover(fees_left, recovered_left, advance_headroom_minor=480_00)


@pytest.mark.parametrize(
    ("sellers", "delivered"),
    [(None, [HELD, RELEASED, CHARGED_BACK]), (["held"], [HELD]), (["held", "refunded"], [HELD])],
)
def test_delivery_skips_refunded_holds_but_includes_held_released_and_charged_back_ones(sellers, delivered):
    assert decide_delivery([HELD, RELEASED, REFUNDED, CHARGED_BACK], sellers) == delivered


@pytest.mark.parametrize(
    ("holds", "sellers", "reason"),
    [
        ([HELD], ["held", "stranger"], Reason.UNKNOWN_SELLER),
        ([HELD, REFUNDED], ["refunded"], Reason.ALREADY_RESOLVED),
        ([CANCELLED], None, Reason.ALREADY_RESOLVED),
    ],
)
def test_delivery_is_refused_for_unknown_sellers_or_closed_holds(holds, sellers, reason):
    assert reason_of(decide_delivery(holds, sellers)) is reason


@pytest.mark.parametrize(
    ("holds", "facts", "shop_may", "operators_may"),
    [
        ([HELD], {}, True, True),
        ([REFUNDED], {"lost_credit": True}, True, True),
        ([HELD], {"has_credit": True}, False, False),
        ([HELD], {"has_refund_at_bank": True}, False, False),
        ([RELEASED], {}, False, False),
        ([RELEASED, HELD], {}, False, True),
        ([RELEASED], {"has_unpaid_refund": True}, False, True),
    ],
)
def test_shop_may_cancel_unpaid_orders_but_only_operators_partly_released_ones(
    holds, facts, shop_may, operators_may
):
    unpaid = OrderMoney(
        has_credit=False, lost_credit=False, has_refund_at_bank=False, has_unpaid_refund=False
    )
    for by_operators, may in ((False, shop_may), (True, operators_may)):
        refusal = refuse_cancellation(holds, replace(unpaid, **facts), by_operators=by_operators)
        assert reason_of(refusal) is (None if may else Reason.ALREADY_RESOLVED)
