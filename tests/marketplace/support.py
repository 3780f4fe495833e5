"""Support's refunds and resolutions: one operator proposes them, and the other approves."""

from tests.marketplace.promises import money


async def propose_refund(order, item, amount, article=None):
    refund = order.shop.new_id("operators~r")
    command = ("refund", "request", order.shop.id, refund, f"--order={order.id}")
    return await _propose(order, *command, *_options(item, amount, article))


async def propose_resolution(order, dispute, item, amount, article=None):
    command = ("dispute", "resolve", order.shop.id, dispute)
    return await _propose(order, *command, *_options(item, amount, article))


async def propose_correction(order, refund, item, amount):
    """Propose that the buyer gets only `amount` of a refund."""
    options = _options(item, amount, None) if amount else []
    return await _propose(
        order, "refund", "correct", f"--shop={order.shop.id}", f"--refund={refund}", *options
    )


async def approve(order, proposal):
    operators = order.shop.world.operators

    def as_approver(*command):
        return operators.read(*command, login="second")

    await operators.decide(order, "support's decision", "proposal", "approve", proposal, run=as_approver)
    order.changes += 1


async def _propose(order, *command):
    """Return the proposal's number."""
    order.note(f"support proposes: {' '.join(command)}")
    output = await order.shop.world.operators.read(*command, "--why=a complaint")
    return output["proposal"]


def _options(item, amount, article):
    fee = [f"--fee={item.seller.id}={money(article.commission)} EUR"] if article else []
    return [f"--part={item.seller.id}={money(amount)} EUR", *fee]
