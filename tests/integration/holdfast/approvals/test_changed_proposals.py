"""Something happens between a proposal and its approval, which must do what was shown, or fail."""

import pytest

from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.shops.terms.commands import UpdateShop
from holdfast.office.suspense.commands import AssignCredit, UndoMatch
from tests.integration.holdfast.approvals.cases import World
from tests.workflow_support.banks import NO_ANSWER
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import refund_requested
from tests.workflow_support.shops import HandlerShop

WHY = ("--why", "ticket 1")


@pytest.fixture(scope="module")
def environment(environment, broker_url):
    """`shop update` declares the shop's queue."""
    return environment | {"HOLDFAST_BROKER_URL": broker_url}


@pytest.fixture(autouse=True)
def _two_operators_for_everything(staff):
    staff.harness.execute("UPDATE deployment SET production = true; DELETE FROM bounds")


def propose(staff, *arguments):
    number, _ = staff.propose(staff.ada, *arguments, *WHY)
    return number


def approve(staff, number):
    return staff.run(staff.ben, "proposal", "approve", number)


def test_repayment_takes_no_more_of_a_credit_than_was_shown(staff):
    shop = HandlerShop(staff.harness)
    shop.enrol("s-1")
    shop.command(AddClawback(shop=shop.id, seller="s-1", amount="30.00 CNY", why="first"))
    repay = ("suspense", "repay", "sim", shop.entry(50_00), "--shop", shop.id, "--seller", "s-1")
    number = propose(staff, *repay)
    shop.command(AddClawback(shop=shop.id, seller="s-1", amount="20.00 CNY", why="second"))

    assert "amount was 30.00 CNY, and is now 50.00 CNY" in approve(staff, number).err
    assert shop.has("s-1") == -50_00
    assert approve(staff, propose(staff, *repay)).exit_code == 0
    assert shop.has("s-1") == 0


def test_undoing_a_match_leaves_the_order_that_its_credit_has_funded_since(staff):
    shop = HandlerShop(staff.harness)
    wrong = shop.order()
    right = shop.order()
    credit = shop.entry(100_00, wrong["bank_reference"])
    number = propose(staff, "suspense", "undo", "sim", credit)
    shop.command(UndoMatch(bank="sim", line=credit, why="x"))
    shop.command(AssignCredit(bank="sim", line=credit, shop=shop.id, order=right["order_id"], why="x"))

    assert f"order was {wrong['order_id']}, and is now {right['order_id']}" in approve(staff, number).err
    assert shop.credited(wrong, right) == [0, 100_00]


def test_clawback_does_not_add_to_a_later_refund_of_its_order(staff):
    shop = HandlerShop(staff.harness)
    shop.command(UpdateShop(shop=shop.id, refund_days=14))
    order = shop.order()
    shop.entry(100_00, order["bank_reference"])
    shop.release(order)
    clawback = ("--shop", shop.id, "--seller", "s-1", "--order", order["order_id"], "--amount", "40.00 CNY")
    number = propose(staff, "clawback", "add", *clawback)
    staff.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 40_00}))

    assert "share was 100.00 CNY, and is now 60.00 CNY" in approve(staff, number).err
    assert shop.has("s-1") == 60_00


def test_accepted_change_is_the_one_that_was_shown(staff):
    shop = staff.harness.a_shop(fee_bps=1_000)
    number = propose(staff, "actions", "accept", f"shops/{shop}")
    staff.harness.execute("UPDATE shops SET fee_bps = 9000 WHERE shop_id = :shop", shop=shop)
    assert "row.fee was 10%, and is now 90%" in approve(staff, number).err


@pytest.mark.parametrize(
    ("meanwhile", "refusal", "fee_bps"),
    [
        ({"fee_bps": 500}, "ada changed one of these terms", 500),
        ({"refund_days": 30}, "", 1_200),
    ],
    ids=["the same term", "another term"],
)
def test_new_term_replaces_only_the_value_that_was_shown(staff, meanwhile, refusal, fee_bps):
    shop = staff.harness.a_shop(fee_bps=1_000)
    assert staff.run(staff.ada, "topology", "apply").exit_code == 0
    number = propose(staff, "shop", "update", shop, "--fee-bps", "1200")
    execute(staff.harness, UpdateShop(shop=shop, **meanwhile))

    assert refusal in approve(staff, number).err
    assert staff.harness.value("SELECT fee_bps FROM shops WHERE shop_id = :shop", shop=shop) == fee_bps


def test_cancelled_card_refund_returns_only_what_was_shown(staff):
    shop = CardShop(staff.harness)
    shop.settle(line("payment", order := shop.order()))
    staff.harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 30_00}, refund_id="r-1"))
    number = propose(staff, "refund", "cancel", "--shop", shop.id, "--refund", "r-1")
    shop.settle(line("refund", order, -10_00))
    assert "parts.s-1 was 30.00 CNY, and is now 20.00 CNY" in approve(staff, number).err


def test_pause_ends_although_more_payouts_wait_than_were_shown(staff):
    world = World(staff, "payouts resume")
    number = propose(staff, *world.case().maker)
    with world.at_a_bank(NO_ANSWER) as harness:
        harness.seller_withdraws(world.platform.withdraws(world.seller(), 40_00))
    assert approve(staff, number).exit_code == 0
