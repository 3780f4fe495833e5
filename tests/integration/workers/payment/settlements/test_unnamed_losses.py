"""A card loss that names no seller. The cart is A 60.00 and B 40.00, without commission; B's item is lost."""

import time
from itertools import permutations
from unittest.mock import patch

import pytest
from msgspec import structs

from accounting.errors import CommandFailed
from holdfast.office.cards.loss_commands import DismissLoss
from holdfast.office.cards.unnamed_losses import find_unnamed_losses
from tests.integration.workers.payment.settlements.card_support import emitted, of, paid, request, scan, send
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import audit_findings, line, notice_reported
from tests.workflow_support.events import an_event, order_paid

B = {"b": 40_00}
LINE_OF = {"dispute lost": "chargeback", "refund refunded": "refund"}


@pytest.fixture
def shop(new_shop):
    shop = new_shop(fee_bps=0)
    shop.deposit(100_00)
    return shop


@pytest.fixture
def order(shop):
    return paid(shop, a=60_00, b=40_00)


@pytest.fixture(scope="module", autouse=True)
def _audited(engine):
    yield
    assert audit_findings(engine) == {}
    assert find_violations(engine) == {}


def withdrawable(shop, order):
    """End the protection period, and return what A and B can withdraw then."""
    shop.release(order)
    return [of(shop, seller).get("available", 0) for seller in "ab"]


def listed(shop):
    """Return the case and the amount of each of the shop's to-do items."""
    with shop.harness.engine.connect() as connection:
        return [
            (loss.case, loss.amount) for loss in find_unnamed_losses(connection, shop.id, limit=9, offset=0)
        ]


def warning(shop):
    return emitted(shop, "notice.accepted")[-1].get("warning", "")


def lose(shop, order, amount=40_00, **notice):
    shop.settle(line("chargeback", order, -amount))
    shop.notify(order, "x", "dispute lost", amount, **notice)


def resolution(shop):
    data = {"dispute_id": emitted(shop, "hold.frozen")[-1]["dispute_id"], "refunds": []}
    return an_event(f"/shops/{shop.id}", "dispute.resolved", data)


def replayed(make_event, *, minutes_ago):
    with patch("time.time", return_value=time.time() - 60 * minutes_ago):
        return structs.replace(make_event(), is_replayed=True)


@pytest.mark.parametrize("state", LINE_OF)
@pytest.mark.parametrize("steps", list(permutations(["notice", "line", "shares"])), ids="-".join)
def test_nobody_is_paid_until_the_seller_is_named(shop, order, state, steps):
    for number, step in enumerate(steps):
        if step == "line":
            shop.settle(line(LINE_OF[state], order, -40_00))
        else:
            shop.notify(order, "x", state, 40_00, shares=B if step == "shares" else None)
            assert ("names no seller" in warning(shop)) is ("shares" not in steps[: number + 1])
        if "notice" in steps[: number + 1] and "shares" not in steps[: number + 1]:
            assert withdrawable(shop, order) == [0, 0]
    assert withdrawable(shop, order) == [60_00, 0]
    assert listed(shop) == []


def test_freeze_of_an_open_dispute_is_kept_after_its_loss(shop, order):
    shop.notify(order, "x", "dispute open", 40_00)
    assert warning(shop) == ""
    lose(shop, order, minute=1)
    scan(shop)
    assert withdrawable(shop, order) == [0, 0]
    assert [event["change"] for event in emitted(shop, "dispute.accepted")] == ["opened"]


def test_notice_that_precedes_its_order_freezes_it(shop):
    order = shop.order_data(splits={"a": 60_00, "b": 40_00})
    shop.notify(order, "x", "dispute lost", 40_00)
    shop.settle(line("payment", order), line("chargeback", order, -40_00))
    shop.harness.send_orders(order_paid(shop.id, order))
    shop.scan()
    assert of(shop, "a") == {"held": 60_00}
    assert withdrawable(shop, order) == [0, 0]
    assert listed(shop) == [("x", 40_00)]


@pytest.mark.parametrize("loss_id", ["x", "another"])
@pytest.mark.parametrize("is_line_first", [False, True])
def test_assignment_ends_the_freeze(shop, order, loss_id, is_line_first):
    shop.notify(order, "x", "dispute lost", 40_00)
    if is_line_first:
        shop.settle(line("chargeback", order, -40_00))
    assert withdrawable(shop, order) == [0, 0]
    shop.assign(order, loss_id, B)
    if not is_line_first:
        shop.settle(line("chargeback", order, -40_00))
    assert withdrawable(shop, order) == [60_00, 0]
    assert listed(shop) == []


def test_partly_named_loss_waits_for_the_rest(shop, order):
    lose(shop, order, shares={"b": 30_00})
    assert "`shares` for its whole amount" in warning(shop)
    assert withdrawable(shop, order) == [0, 0]
    shop.notify(order, "x", "dispute lost", 40_00, shares={"a": 10_00, "b": 30_00})
    assert withdrawable(shop, order) == [50_00, 10_00]


def test_partly_assigned_loss_waits_for_the_rest(shop, order):
    lose(shop, order)
    shop.assign(order, "x", {"b": 30_00})
    shop.notify(order, "x", "dispute lost", 40_00, minute=1)
    assert "`loss.assigned` for the rest" in warning(shop)
    assert withdrawable(shop, order) == [0, 0]
    shop.assign(order, "rest", {"b": 10_00})
    assert withdrawable(shop, order) == [60_00, 0]


def test_open_complaint_about_another_seller_does_not_name_the_loss(shop, order):
    send(
        shop, "dispute.opened", dispute_id="own", order_id=order["order_id"], reason="late", seller_ids=["a"]
    )
    lose(shop, order)
    assert withdrawable(shop, order) == [0, 0]


@pytest.mark.parametrize("steps", list(permutations(["resolution", "line", "another notice"])), ids="-".join)
def test_resolution_without_refunds_lets_all_share_the_loss(shop, order, steps):
    shop.notify(order, "x", "dispute lost", 40_00)
    for step in steps:
        if step == "resolution":
            shop.harness.send_buyer_requests(resolution(shop))
        elif step == "line":
            shop.settle(line("chargeback", order, -40_00))
        else:
            shop.notify(order, "x", "dispute lost", 40_00, minute=1)
    assert withdrawable(shop, order) == [36_00, 24_00]
    assert listed(shop) == []


@pytest.mark.parametrize("is_overtaken", [False, True])
@pytest.mark.parametrize(
    ("first_state", "paid_out"), [("dispute lost", [36_00, 24_00]), ("dispute open", [0, 0])]
)
def test_replayed_resolution_counts_only_if_the_case_was_lost_by_then(
    shop, order, is_overtaken, first_state, paid_out
):
    shop.settle(line("chargeback", order, -40_00))
    newer = notice_reported(shop.id, order, "x", "dispute lost", 40_00, minute=5)
    first = replayed(lambda: notice_reported(shop.id, order, "x", first_state, 40_00), minutes_ago=60)
    if is_overtaken:
        shop.harness.send_buyer_requests(newer)
    shop.harness.send_buyer_requests(first)
    shop.harness.send_buyer_requests(replayed(lambda: resolution(shop), minutes_ago=30))
    if not is_overtaken:
        shop.harness.send_buyer_requests(newer)
    assert withdrawable(shop, order) == paid_out


def test_replayed_notice_does_not_undo_newer_shares(shop, order):
    lose(shop, order, shares=B, minute=1)
    older = replayed(lambda: notice_reported(shop.id, order, "x", "dispute lost", 40_00), minutes_ago=60)
    shop.harness.send_buyer_requests(older)
    assert withdrawable(shop, order) == [60_00, 0]


@pytest.mark.parametrize("steps", list(permutations(["request", "notice", "line"])), ids="-".join)
def test_declared_refund_asks_nothing(shop, order, steps):
    for step in steps:
        if step == "request":
            request(shop, order, B)
        elif step == "notice":
            shop.notify(order, "r", "refund refunded", 40_00)
        else:
            shop.settle(line("refund", order, -40_00))
    assert withdrawable(shop, order) == [60_00, 0]
    assert listed(shop) == []


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize(
    ("splits", "amount", "left"),
    [({"a": 100_00}, 40_00, [60_00, 0]), ({"a": 60_00, "b": 40_00}, 100_00, [0, 0])],
)
def test_one_seller_or_the_loss_of_everything_asks_nothing(shop, splits, amount, left, is_released):
    order = paid(shop, **splits)
    if is_released:
        shop.release(order)
    shop.notify(order, "x", "dispute lost", amount)
    assert warning(shop) == ""
    shop.settle(line("chargeback", order, -amount))
    assert withdrawable(shop, order) == left
    assert listed(shop) == []
    assert [event["change"] for event in emitted(shop, "dispute.accepted")] in ([], ["opened", "resolved"])


@pytest.mark.parametrize("steps", list(permutations(["notice", "line"])), ids="-".join)
def test_loss_after_the_release_is_listed_until_its_seller_is_named(shop, order, steps):
    shop.release(order)
    for step in steps:
        if step == "line":
            shop.settle(line("chargeback", order, -40_00))
        else:
            shop.notify(order, "x", "dispute lost", 40_00)
    assert "names no seller" in warning(shop)
    assert listed(shop) == [("x", 40_00)]
    shop.notify(order, "x", "dispute lost", 40_00, shares=B)
    assert withdrawable(shop, order) == [60_00, 0]
    assert listed(shop) == []


def test_loss_is_listed_beside_its_freeze_if_one_seller_is_released(shop, order):
    send(
        shop, "dispute.opened", dispute_id="own", order_id=order["order_id"], reason="late", seller_ids=["b"]
    )
    shop.release(order)
    shop.notify(order, "x", "dispute lost", 40_00)
    send(shop, "dispute.resolved", dispute_id="own", refunds=[])
    shop.settle(line("chargeback", order, -40_00))
    assert withdrawable(shop, order) == [60_00, 0]
    assert listed(shop) == [("x", 40_00)]
    shop.harness.send_buyer_requests(resolution(shop))
    assert withdrawable(shop, order) == [36_00, 24_00]
    assert listed(shop) == []


@pytest.mark.parametrize("ending", ["assignment", "resolution", "reversal", "won"])
def test_loss_without_a_case_is_listed_until_it_is_explained(shop, order, ending):
    shop.settle(line("chargeback", order, -40_00))
    assert listed(shop) == [(None, 40_00)]
    if ending == "assignment":
        shop.assign(order, "x", B)
    elif ending == "resolution":
        send(shop, "dispute.opened", dispute_id="own", order_id=order["order_id"], reason="late")
        send(shop, "dispute.resolved", dispute_id="own", refunds=[{"seller_id": "b", "amount": 40_00}])
    elif ending == "reversal":
        shop.settle(line("chargeback_reversal", order, 40_00))
    else:
        shop.notify(order, "x", "dispute won", 40_00, shares=B)
    assert listed(shop) == []


def test_dismissed_loss_stays_shared_and_a_further_one_is_listed(shop, order):
    dismiss = DismissLoss(shop=shop.id, order=order["order_id"], why="the parcel was lost")
    shop.settle(line("chargeback", order, -40_00))
    shop.command(dismiss)
    assert withdrawable(shop, order) == [36_00, 24_00]
    shop.notify(order, "x", "dispute lost", 40_00)
    assert listed(shop) == []
    with pytest.raises(CommandFailed, match="no listed loss"):
        shop.command(dismiss)
    shop.settle(line("refund", order, -10_00))
    assert listed(shop) == [("x", 10_00)]
