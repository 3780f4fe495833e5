"""Pay and refund the orders of a `CardShop`, and read who has the money."""

from collections import Counter, defaultdict

from accounting.journal.platform_balance import find_platform_balance
from holdfast.office.cards.loss_commands import DismissLoss
from holdfast.office.cards.unnamed_losses import find_unnamed_losses
from tests.workflow_support.books import balance
from tests.workflow_support.cards import line
from tests.workflow_support.events import an_event, fresh, refund_requested
from workers.relay.reconciler import sweep

SIGNS = {"payment": 1, "chargeback_reversal": 1, "refund_reversal": 1}
SIGNS |= {"capture_reversal": -1, "chargeback": -1, "refund": -1}


def read(shop, find):
    with shop.harness.engine.connect() as connection:
        return find(connection, shop.id, limit=100)


def emitted(shop, type_):
    return [event.data for event in shop.harness.emitted if (event.shop, event.type) == (shop.id, type_)]


def payable(shop):
    with shop.harness.engine.connect() as connection:
        return find_platform_balance(connection, shop.id, shop.currency).payable_minor("fees")


def paid(shop, **splits):
    order = shop.order(
        splits={name.replace("_", "-"): minor for name, minor in splits.items()} or {"s-1": 10_000}
    )
    shop.settle(line("payment", order))
    return order


def request(shop, order, parts):
    """Request a refund, from `s-1` if `parts` is an amount; return its id."""
    refund_id = fresh("r")
    parts = {"s-1": parts} if isinstance(parts, int) else parts
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, parts, refund_id=refund_id))
    return refund_id


def send(shop, type_, **data):
    return shop.harness.send_buyer_requests(an_event(f"/shops/{shop.id}", type_, data))


def of(shop, seller="s-1"):
    found = balance(shop.harness.engine, shop.id, seller, currency=shop.currency)
    return {name: found[name] for name in ("held", "available", "refundable", "receivable") if name in found}


def refunds(shop):
    query = "SELECT state, open_minor FROM refunds WHERE shop_id = :shop ORDER BY requested_at"
    return [tuple(row) for row in shop.harness.execute(query, shop=shop.id)]


def scan(shop):
    sweep(shop.harness.transactions, grace_seconds=3_600, queue_depth=lambda _: 0)
    shop.harness.run()


def let_all_share(shop):
    """Dismiss each of the shop's losses that waits for its sellers."""
    with shop.harness.engine.connect() as connection:
        losses = find_unnamed_losses(connection, shop.id, limit=10_000, offset=0)
    for loss in losses:
        shop.command(DismissLoss(shop=shop.id, order=loss.order, why="the parcel was lost"))


def sellers_of(shop):
    """Return each seller's accounts; credit balances are positive."""
    found = defaultdict(Counter)
    query = "SELECT seller_id, account, sum(net_minor) FROM balance_lines WHERE shop_id = :shop GROUP BY 1, 2"
    for seller_id, account, minor in shop.harness.execute(query, shop=shop.id):
        found[seller_id][account] = int(minor)
    return found
