"""
The escrow pool: holds each seller's share for the protection period, and then releases or refunds it.

    queue           actor                  does
    escrow.hold     hold_funds             creates an order's holds, and sets the timer for their release
    escrow.release  release_hold           ends the protection period: makes a due hold's money available
    escrow.release  settle_clawbacks       takes a chargeback from holds, refunds and sellers, or undoes that
    escrow.release  update_cases           applies card notices that waited, and ends their freezes
    escrow.release  expire_orders          cancels orders that were not paid in time
    escrow.dispute  receive_escrow_events  books disputes, refunds, order updates, losses, notices, credits

Emits: `order.held`, `order.closed`, `hold.*`, `seller.debited`, `seller.debit_reversed`, `seller.debt_paid`,
and the answers `dispute.*`, `refund.accepted`, `refund.rejected`, `delivery.rejected`,
`cancellation.rejected`, `postponement.*`, `loss.*`, `notice.*` and `credit.*`.

Subjects, lowest first. Each imports only those listed before it; `pyproject.toml` has the exceptions.

    interruptions  outages and pauses of releases
    holds          creates and releases holds
    clawbacks      takes money back from sellers, after a chargeback or on an operator's command
    credits        credits to sellers
    postponements  later deadlines for deliveries
    disputes       disputes, refund requests, deliveries, cancellations and expiry
    card_orders    who bears a card order's losses
    notices        card refunds and disputes, as their providers announce them
    intake         passes a shop's events to these subjects
    worker         declares the actors

Tables, by the package that writes them:

    interruptions/  api_check outages release_pauses
    holds/          holds
    clawbacks/      claims taken_parts
    credits/        seller_credits
    disputes/       dispute_holds disputes
    card_orders/    losses unnamed_losses
    notices/        card_notices

Start reading at `holds/handlers.py`. `holds/release_conditions.py` lists all that a release waits for.
"""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
