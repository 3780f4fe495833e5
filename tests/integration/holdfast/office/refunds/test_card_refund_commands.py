"""`holdfast refund cancel`, `provider overcharges` and `provider correct`."""

from tests.integration.command_support.client_accounts import BY_TWO
from tests.integration.conftest import harness
from tests.workflow_support.cards import CardShop
from tests.workflow_support.earlier_releases import overcharged_order

# Overrides this pool's fixtures, whose bank settles nothing.
__all__ = ["harness"]


def test_two_operators_correct_an_overcharge_and_cancel_the_rest_of_its_refund(cli, harness):
    shop = CardShop(harness, currency="EUR")
    order = overcharged_order(shop, 5_000, refund_id="r-1")

    assert cli("provider", "overcharges", "--json").json == [
        {"shop": shop.id, "order": order["order_id"], "currency": "EUR", "amount": 10_000}
        | {"declared": 5_000, "deducted": 3_000, "twice": 3_000, "remedy": "correct"}
    ]
    assert "30.00 EUR" in cli("provider", "overcharges", "--shop", shop.id).out
    assert cli("provider", "overcharges", "--shop", harness.a_shop(), "--json").json == []
    assert "no card order o-0" in cli("provider", "correct", shop.id, "o-0", *BY_TWO).err

    for arguments, held, printed in (
        (("provider", "correct", shop.id, order["order_id"]), 5_000, "get 30.00 EUR back"),
        (("refund", "cancel", "--shop", shop.id, "--refund", "r-1"), 7_000, "20.00 EUR is returned"),
    ):
        before = shop.balances()
        alone = cli(*arguments, "--why", "x", "--operator", "ada")
        assert alone.exit_code != 0
        assert "two operators" in alone.err
        assert shop.balances() == before
        assert printed in cli(*arguments, *BY_TWO).out
        assert shop.balances()["held"] == held
        assert cli(*arguments, *BY_TWO).exit_code == 1
    assert cli("provider", "overcharges", "--json").json == []
    assert "cancelled" in cli("trace", "--shop", shop.id, "--order", order["order_id"]).out
