"""Makes the listed card refunds at Stripe. Run it every few minutes: a repeat refunds nothing twice."""

import logging
import os
import sys

from sqlalchemy import Engine, select
from stripe import DEFAULT_API_BASE, StripeClient, StripeError

from examples.webshop.cards import IS_DUE
from examples.webshop.database import card_refunds, connect, orders, separate_cases
from examples.webshop.outbox import find_event
from holdfast_client import RefundBlocked, refund_at_stripe

log = logging.getLogger(__name__)


def make_refunds(engine: Engine, stripe: StripeClient, provider: str) -> bool:
    """Refund this provider's payments; return whether none is left. The log says why one is."""
    with engine.connect() as db:
        payments = db.scalars(select(card_refunds.c.provider_reference).where(IS_DUE).distinct()).all()
    is_done = True
    for payment in payments:
        try:
            _refund_payment(engine, stripe, provider, payment)
        except (RefundBlocked, StripeError) as error:
            log.warning("A refund of %s is not made: %s", payment, error)
            is_done = False
    return is_done


def _refund_payment(engine: Engine, stripe: StripeClient, provider: str, payment: str) -> None:
    with engine.connect() as db:
        order_id = db.scalar(select(orders.c.order_id).filter_by(provider_reference=payment))
        order = find_event(db, "order.paid", order_id).data
        rows = db.execute(card_refunds.select().filter_by(provider_reference=payment)).mappings()
        refunds = {row["event_id"]: row for row in rows}
        separate = db.scalars(select(separate_cases.c.case_id).filter_by(provider_reference=payment)).all()
    if order["provider"] != provider:
        return
    made = refund_at_stripe(stripe, order, refunds, separate=separate)
    with engine.begin() as db:
        for event_id, made_as in made.items():
            # Staff may have recorded something else meanwhile.
            unchanged = {"event_id": event_id, "made_as": refunds[event_id]["made_as"]}
            db.execute(card_refunds.update().filter_by(**unchanged).values(made_as=made_as))


if __name__ == "__main__":
    logging.basicConfig(level=logging.WARNING)
    if missing := [name for name in ("STRIPE_API_KEY", "STRIPE_PROVIDER") if not os.environ.get(name)]:
        sys.exit(f"Set {' and '.join(missing)}: see the README's settings")
    address = os.environ.get("STRIPE_API_URL", DEFAULT_API_BASE)
    client = StripeClient(os.environ["STRIPE_API_KEY"], base_addresses={"api": address})
    sys.exit(0 if make_refunds(connect(), client, os.environ["STRIPE_PROVIDER"]) else 1)
