"""Helpers for withdrawals that wait for a batch approval."""

from tests.integration.holdfast.approvals.cases import World
from tests.integration.workers.payout.withdrawals.withdrawal_support import set_limits

WHY = ("--why", "ticket 1")


def withdrawals_in_review(staff, **amounts):
    """Return a world and the sellers of these withdrawals, which are all over the shop's limit."""
    world = World(staff, "")
    set_limits(staff.harness, world.shop, scope="shop", per_day=1_000)
    return world, {name: withdraw(world, name, amount) for name, amount in amounts.items()}


def withdraw(world, name, amount):
    world.harness.seller_withdraws(
        world.platform.withdraws(seller := world.seller(), amount, withdrawal_id=name)
    )
    return seller


def accepted(world):
    query = "SELECT withdrawal_id FROM withdrawals JOIN transfers USING (payout_id) WHERE shop_id = :shop"
    return {name for (name,) in world.harness.execute(query, shop=world.shop)}


def freeze(world, seller):
    ran = world.staff.run(world.staff.sam, "seller", "freeze", world.shop, seller, "--reason", "review", *WHY)
    assert ran.exit_code == 0, ran.err
