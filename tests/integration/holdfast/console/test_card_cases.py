"""An order's page shows its card cases, and does not present a card refund as a buyer's dispute."""

import re

import pytest

from tests.integration.holdfast.console.chores import cart_with_a_chargeback
from tests.integration.holdfast.console.office import download, text_of
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import dispute_opened


def test_freeze_for_a_card_refund_is_searchable_and_explained(office, ada):
    shop = CardShop(office.harness, currency="EUR")
    order = shop.order(splits={"a": 6_000, "b": 4_000})
    shop.settle(line("payment", order))
    shop.notify(order, "re_<b>", "refund refunded", 2_000, shares={"a": 2_000})
    [freeze] = download(ada, f"/disputes.csv?shop={shop.id}")
    for wanted in (freeze["case_id"], freeze["dispute_id"]):
        page = text_of(ada.get("/search", params={"q": wanted}))
        assert "The share of a is frozen because card refund re_<b> has no booked line" in page
    assert "re_<b> Refund Refunded a: 20.00 EUR 20.00 EUR" in page
    assert "the buyer pays 40.00 EUR for the part of a, 40.00 EUR for the part of b." in page

    office.harness.execute("UPDATE disputes SET awaits_line_since = now() - interval '15 days'")
    assert f"frozen as {freeze['dispute_id']}" in ada.read("/todo?kind=card_refunds")
    form = ada.get("/actions/dispute-resolve", params={"shop": shop.id, "dispute": freeze["dispute_id"]})
    assert "so this refunds nothing" in text_of(form)
    assert "parts." not in form.text


def notified_order(office, case):
    """Return a shop and its order of 50.00, which has a case before the provider's payout."""
    shop = CardShop(office.harness, currency="EUR")
    order = shop.order(50_00)
    shop.notify(order, "c1", case, 50_00)
    return shop, order


@pytest.mark.parametrize(
    ("case", "reason"),
    [
        ("refund refunded", "card refund c1 has no booked line"),
        ("inquiry open", "card inquiry c1 is open"),
        ("dispute open", "card dispute c1 is open"),
        ("dispute lost", "lost card dispute c1 has no booked line"),
    ],
)
def test_frozen_card_order_page_shows_the_freeze_reason_before_the_missing_settlement(
    office, ada, case, reason
):
    shop, order = notified_order(office, case)
    page = ada.read(f"/order?shop={shop.id}&id={order['order_id']}")
    assert page.index(f"The order is frozen because {reason}") < page.index("settlement has not arrived")
    seller_page = ada.read(f"/seller?shop={shop.id}&id=s-1")
    assert "50.00 EUR of the held money is frozen" in seller_page
    assert f"{order['order_id']} it is frozen: {reason}" in seller_page
    [listed] = download(ada, f"/orders.csv?shop={shop.id}")
    assert listed["waits_for"] == "no_credit"


def test_card_refund_is_not_shown_as_a_dispute_to_resolve(office, ada):
    shop, order = notified_order(office, "refund refunded")
    page = ada.read(f"/order?shop={shop.id}&id={order['order_id']}")
    assert f"{order['order_id']} Frozen for a card refund" in page
    assert "Dispute" not in page
    assert "Resolve" not in page
    assert len(download(ada, f"/orders.csv?shop={shop.id}&state=frozen_for_refund")) == 1
    assert download(ada, f"/orders.csv?shop={shop.id}&state=disputed") == []
    assert "Freeze for card refund c1" in ada.read(f"/disputes?shop={shop.id}")


def test_buyers_dispute_beside_a_card_refund_is_shown_as_a_dispute(office, ada):
    shop, order = notified_order(office, "refund refunded")
    office.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1"))
    page = ada.read(f"/order?shop={shop.id}&id={order['order_id']}")
    assert f"{order['order_id']} Disputed" in page
    assert "card refund c1 has no booked line" in page
    assert page.count("Resolve") == 1


def test_overdue_card_freeze_has_a_button_to_end_it(office, ada):
    shop, _ = notified_order(office, "refund refunded")
    assert shop.id not in ada.read("/todo?kind=disputes")
    office.harness.execute(
        "UPDATE disputes SET opened_at = now() - interval '31 days' WHERE shop_id = :shop", shop=shop.id
    )
    page = ada.read("/todo?kind=disputes")
    assert "card refund c1, frozen as c1~" in page
    assert "End the freeze" in page


def test_freeze_that_lacks_only_its_seller_says_so_and_becomes_overdue(office, ada):
    shop, order = cart_with_a_chargeback(office, is_released=False)
    page = ada.read(f"/order?shop={shop.id}&id={order['order_id']}")
    assert "the shop has not said whose item lost card dispute dp_1 concerns" in page
    assert "Ends when the shop names the sellers" in page
    assert "Ends when the shop names the sellers" in ada.read(f"/disputes?shop={shop.id}")
    office.harness.execute(
        "UPDATE disputes SET awaits_line_since = now() - interval '15 days' WHERE shop_id = :shop",
        shop=shop.id,
    )
    assert "it names no seller" in ada.read("/todo?kind=card_refunds")


def test_one_operator_dismisses_a_loss_that_names_no_seller(office, ada):
    shop, order = cart_with_a_chargeback(office, is_released=True)
    assert "Find out whose card losses these are" in ada.read("/")
    listed = ada.get("/todo?kind=unnamed_losses")
    assert f"{order['order_id']} card case dp_1 40.00 EUR Assign Dismiss" in text_of(listed)
    done = ada.run(f"/actions/loss-dismiss?shop={shop.id}", order=order["order_id"], why="lost parcel")
    assert "share its loss of 40.00 EUR" in text_of(done)
    assert order["order_id"] not in ada.read("/todo?kind=unnamed_losses")
    assert [shop.has("a"), shop.has("b")] == [36_00, 24_00]


def test_two_operators_assign_a_loss_that_names_no_seller(office, ada, ben):
    shop, order = cart_with_a_chargeback(office, is_released=True)
    path = f"/actions/loss-assign?shop={shop.id}&order={order['order_id']}&loss=dp_1"
    part_of_b = re.search(r'Take from b, [^<]+<input name="([^"]+)"', ada.get(path).text)[1]
    form = {"order": order["order_id"], "loss": "dp_1", part_of_b: "40.00", "why": "the shop has named b"}
    proposal = ada.run(path, **form)
    ben.approve(proposal.url.params["id"], office.ben.password)
    assert [shop.has("a"), shop.has("b")] == [60_00, 0]
    assert order["order_id"] not in ada.read("/todo?kind=unnamed_losses")
