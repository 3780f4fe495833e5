"""An order's page shows its card cases, and calls no refund a complaint."""

from tests.integration.holdfast.console.office import download, text_of
from tests.workflow_support.cards import CardShop, line


def test_a_frozen_refund_is_found_and_explained(office, ada):
    shop = CardShop(office.harness, currency="EUR")
    order = shop.order(splits={"a": 6_000, "b": 4_000})
    shop.settle(line("payment", order))
    shop.notify(order, "re_<b>", "refund refunded", 2_000, shares={"a": 2_000})
    [freeze] = download(ada, f"/disputes.csv?shop={shop.id}")
    for wanted in (freeze["case_id"], freeze["dispute_id"]):
        page = text_of(ada.get("/search", params={"q": wanted}))
        assert "waits because card case re_<b> has no booked line" in page
    assert "re_<b> Refund Refunded a: 20.00 EUR 20.00 EUR" in page
    assert "the buyer pays 40.00 EUR for the part of a, 40.00 EUR for the part of b." in page

    office.harness.execute("UPDATE disputes SET awaits_line_since = now() - interval '15 days'")
    assert f"frozen as {freeze['dispute_id']}" in ada.read("/todo?kind=card_refunds")
    form = ada.get("/actions/dispute-resolve", params={"shop": shop.id, "dispute": freeze["dispute_id"]})
    assert "so enter no refund" in text_of(form)
