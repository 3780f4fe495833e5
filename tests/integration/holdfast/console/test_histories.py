"""A history shows only its own subject's actions, though subjects of different kinds may have the same id."""

import pytest

from accounting.actions.store import Action, record_actions
from holdfast.office.history.order_history import trace_order
from holdfast.office.history.withdrawal_history import trace_shop_payout, trace_withdrawal
from holdfast.office.sellers.export import read_section
from tests.integration.holdfast.console.books import a_message
from tests.workflow_support.events import order_data, order_paid

SHOP = "lantern"
# One for each kind of subject that is logged as `SHOP/ID`, if a bank and a provider have the shop's name.
ACTIONS = {
    "order": "order_cancelled",
    "seller": "claim_added",
    "withdrawal": "withdrawal_ended",
    "shop payout": "shop_payout_ended",
    "refund": "refund_requested",
    "entry": "line_booked",
    "settlement": "settlement_matched",
}


def record(office, subject, *names):
    """Log actions whose reason is `because of` and their name."""
    with office.harness.engine.begin() as connection:
        record_actions(connection, [Action("ada", name, subject, f"because of {name}") for name in names])


def shown(page, names):
    return [name for name in names if f"because of {name}" in page]


def test_order_does_not_show_the_clawback_of_a_seller_with_its_id(office, ada):
    order = order_data(order_id="s-3", currency="EUR")
    office.harness.send_orders(order_paid(SHOP, order))
    ada.run(f"/actions/clawback?shop={SHOP}&seller=s-3", amount="1", currency="EUR", why="stolen cards")
    assert "stolen cards" in ada.read(f"/seller?shop={SHOP}&id=s-3")
    assert "stolen cards" not in ada.read(f"/order?shop={SHOP}&id=s-3")


@pytest.mark.parametrize("id_", ["17", "a/17"])
def test_traces_and_exports_have_only_the_actions_of_their_kind(office, id_):
    record(office, f"{SHOP}/{id_}", *ACTIONS.values())
    traces = {"order": trace_order, "withdrawal": trace_withdrawal, "shop payout": trace_shop_payout}
    with office.harness.engine.connect() as connection:
        for kind, trace in traces.items():
            actions = trace(connection, SHOP, id_, outbox=False).actions
            assert [action["action"] for action in actions] == [ACTIONS[kind]]
        exported = read_section(connection, None, SHOP, id_, "operator_actions", internal=True)
        assert [action["action"] for action in exported] == [ACTIONS["seller"]]


def test_seller_page_and_its_link_show_only_the_sellers_actions(office, ada):
    record(office, f"{SHOP}/s-1", *ACTIONS.values())
    assert shown(ada.read(f"/seller?shop={SHOP}&id=s-1"), ACTIONS.values()) == ["claim_added"]
    assert shown(ada.read(f"/activity?subject={SHOP}/s-1&kind=seller"), ACTIONS.values()) == ["claim_added"]
    assert shown(ada.read(f"/activity?subject={SHOP}/s-1"), ACTIONS.values()) == [*ACTIONS.values()]


def test_shop_page_shows_nothing_of_a_bank_provider_or_operator_with_its_name(office, ada):
    names = ("shop_resumed", "bank_key_added", "provider_added", "operator_added", "bank_file_retried")
    record(office, SHOP, *names)
    assert shown(ada.read(f"/shop?id={SHOP}"), names) == ["shop_resumed"]


def test_message_page_shows_nothing_of_a_shop_with_its_id(office, ada):
    record_id = a_message(office.harness, body=b"{}")
    names = ("message_replayed", "shop_added")
    record(office, record_id, *names)
    assert shown(ada.read(f"/quarantine/message?id={record_id}"), names) == ["message_replayed"]
