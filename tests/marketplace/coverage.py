"""What the simulation must reach, and what it leaves out. Tests fail for anything that is neither."""

from itertools import product

FIXED_SEED, FIXED_ORDERS = 1, 80

EXCLUDED_OPTIONS = {
    "shop add": {
        "--reference-prefix": "every shop has one",
        "--collection-account": "it only replaces the prefix in finding a credit's shop",
        "--bank": "it belongs to --collection-account",
        "--grace-days": "it concerns only a shop that traded without a prefix",
        "--currency": "all amounts are given in euros",
    },
    "seller limits": {
        "--currency": "all amounts are given in euros",
        "--per-day": "it leads to the same review as --per-withdrawal",
        "--per-hour": "it leads to the same review as --per-withdrawal",
        "--clear": "it is no term",
    },
}
EXCLUDED_EVENTS = {}

# What buyers got back: by its name, the payment method, and whether the money was released by then.
REQUIRED_RETURNS = set(
    product(("goods", "postage", "book", "toy", "pre-order"), ("transfer", "card"), (False, True))
)


def find_returns(world):
    """Return which of `REQUIRED_RETURNS` Holdfast's events confirm for a finished run."""
    found = set()
    for order in (order for shop in world.shops.values() for order in shop.orders.values()):
        method = "card" if order.is_card else "transfer"
        for item in order.items:
            names = ["pre-order"] if order.events("postponement.accepted") else []
            for event in order.events("hold.refunded", seller_id=item.seller.id):
                articles = [one.name for one in item.returned if one.price == event["amount"]]
                found |= {(name, method, event.data.get("after_release", False)) for name in names + articles}
    return found
