"""What the simulation must reach, and what it leaves out. Tests fail for anything that is neither."""

from itertools import product

from tests.marketplace.clock import DAY_SECONDS

FIXED_SEED = 1
FIXED_ORDERS = 80

EXCLUDED_OPTIONS = {
    "shop update": {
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

# The notices that Holdfast must have accepted: each state of a case, and each way in which one can come.
REQUIRED_NOTICES = {
    "refund refunded",
    "refund failed",
    "inquiry open",
    "inquiry ended",
    "dispute open",
    "dispute ended",
    "dispute lost",
    "dispute won",
    "late",
    "repeated",
    "out of order",
    "after a missing one",
    "during a suspension",
    "before its order",
    "without an order",
    "before the release",
    "after the release",
    "for no seller",
    "naming nobody",
    "warned that it names nobody",
    "beside another case",
}


def find_returns(world):
    """Return which of `REQUIRED_RETURNS` Holdfast's events confirm for a finished run."""
    found = set()
    for order in (order for shop in world.shops.values() for order in shop.orders.values()):
        method = "card" if order.is_card else "transfer"
        for item in order.items:
            names = ["pre-order"] if order.events("postponement.accepted") else []
            for event in order.events("hold.refunded", seller_id=item.seller.id):
                articles = [article.name for article in item.returned if article.price == event["amount"]]
                found |= {(name, method, event.data.get("after_release", False)) for name in names + articles}
    return found


def find_notices(world):
    """Return which of `REQUIRED_NOTICES` a finished run has had."""
    orders = [order for shop in world.shops.values() for order in shop.orders.values()]
    return {
        name
        for case in (case for order in orders for case in order.cases)
        for number, notice in enumerate(case.notices)
        for name, applies in _describe(
            case, notice, [notice.webhook for notice in case.notices[:number]]
        ).items()
        if applies
    }


def _describe(case, notice, sent_before):
    webhook = notice.webhook
    sent = [notice.webhook for notice in case.notices]
    place = case.webhooks.index(webhook)
    waits = "order_id" not in notice.answer.data
    return {
        f"{webhook.kind} {webhook.outcome}": True,
        "late": notice.sent_at > webhook.occurred_at + DAY_SECONDS,
        "repeated": webhook in sent_before,
        "out of order": webhook not in sent_before
        and any(webhook in sent_before for webhook in case.webhooks[place:]),
        "after a missing one": any(webhook not in sent for webhook in case.webhooks[:place]),
        "during a suspension": notice.was_suspended,
        "before its order": waits and case.item,
        "without an order": waits and not case.item,
        "before the release": case.order.events("hold.frozen") and not notice.was_released,
        "after the release": notice.was_released,
        "for no seller": not case.item and not waits,
        "naming nobody": case.item and not webhook.names_seller and len(case.order.items) > 1,
        "warned that it names nobody": "names no seller" in notice.answer.data.get("warning", ""),
        "beside another case": case.item
        and any(other.item for other in case.order.cases if other is not case),
    }
