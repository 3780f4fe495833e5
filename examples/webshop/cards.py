"""
Passes card refunds and disputes on to Holdfast, as docs/shops/card-webhooks.md describes.

Webhooks arrive in any order, and more than once. So a webhook only updates its case, and `send_next_events`
derives what to send from the case and from Holdfast's answers so far.
"""

import logging
from dataclasses import asdict

from sqlalchemy import Connection, Row

from examples.webshop.database import cases, find_cases, lock_order, lock_payment, orders, payments
from examples.webshop.outbox import ACCEPTED, find_event, send_once
from examples.webshop.providers import Notice
from examples.webshop.shares import choose_limits, share_out
from examples.webshop.shipping import update_shipments

CURRENCY = "EUR"
# Decides between two outcomes of the same second.
PRECEDENCE = ("open", "ended", "lost", "won")

log = logging.getLogger(__name__)


def receive(db: Connection, notice: Notice) -> None:
    """Apply a webhook, or keep it for its order. A provider would retry one that is refused."""
    key = {"provider_reference": notice.provider_reference}
    early = lock_payment(db, **key).early_notices
    order = lock_order(db, **key)
    if order is None:
        log.warning("No order has the payment %r yet; keeping its webhook", notice.provider_reference)
        if asdict(notice) not in early:
            db.execute(payments.update().filter_by(**key).values(early_notices=[*early, asdict(notice)]))
        return
    if notice.kind == "cancellation":
        db.execute(orders.update().filter_by(**key).values(is_cancelled=True))
    elif notice.currency == CURRENCY:
        _update_case(db, order, notice)
    else:
        log.error("A webhook of order %s is not in %s: pass on %s by hand", order.order_id, CURRENCY, notice)
    send_next_events(db, order.order_id)
    update_shipments(db, order.order_id)


def _update_case(db: Connection, order: Row, notice: Notice) -> None:
    known = db.execute(cases.select().filter_by(case_id=notice.case_id)).first()
    case = known or _add_case(db, order, notice)
    if (case.kind, notice.kind) == ("dispute", "inquiry"):
        return
    if (case.kind, notice.kind) == ("inquiry", "dispute"):
        case = _escalate(db, order, case, notice.amount)
    change = {"is_made": case.is_made or notice.kind != "refund" or notice.outcome == "lost"}
    if _is_news(notice, case):
        change |= {"outcome": notice.outcome, "outcome_at": notice.at, "amount": notice.amount}
        if notice.amount != case.amount or (case.outcome == "won" and notice.outcome != "won"):
            change |= {"round": case.round + 1, "superseded": [*case.superseded, [case.round, case.amount]]}
    elif notice.amount not in {case.amount, *(amount for _, amount in case.superseded)}:
        change["superseded"] = [*case.superseded, [0, notice.amount]]
    db.execute(cases.update().filter_by(case_id=case.case_id).values(change))


def _escalate(db: Connection, order: Row, inquiry: Row, amount: int) -> Row:
    """Turn an inquiry into an open dispute. If its amount differs, choose again among the same sellers."""
    chosen = choose_limits(order, find_cases(db, order.order_id), "dispute", amount)
    limits = {seller: chosen.get(seller, 0) for seller in inquiry.limits}
    change = {"kind": "dispute", "outcome": "open", "outcome_at": 0, "amount": amount, "superseded": []}
    if amount != inquiry.amount and amount <= sum(limits.values()):
        change["limits"] = limits
    return db.execute(cases.update().filter_by(case_id=inquiry.case_id).values(change).returning(cases)).one()


def _is_news(notice: Notice, case: Row) -> bool:
    """Return whether a notice has the latest outcome by the provider's clock. Nothing reopens a case."""
    theirs = notice.at, PRECEDENCE.index(notice.outcome)
    return notice.outcome != "open" and theirs > (case.outcome_at, PRECEDENCE.index(case.outcome))


def _add_case(db: Connection, order: Row, notice: Notice) -> Row:
    earlier = find_cases(db, order.order_id)
    row = {"request_id": notice.case_id, "limits": choose_limits(order, earlier, notice.kind, notice.amount)}
    refunds = [case for case in earlier if case.kind == "refund"]
    standing = {case.request_id for case in refunds if case.outcome != "won"}
    for failed in refunds if notice.kind == "refund" else ():
        if failed.request_id not in standing and failed.amount == notice.amount:
            # The failed refund is made again. Its money is still reserved, so it needs no second request.
            row = {"request_id": failed.request_id, "limits": failed.limits}
    row |= {
        "case_id": notice.case_id,
        "order_id": order.order_id,
        "kind": notice.kind,
        "amount": notice.amount,
    }
    return db.execute(cases.insert().returning(cases), row).one()


def send_next_events(db: Connection, order_id: str) -> None:
    """Store the events that an order's webhooks need now. Calling this again changes nothing."""
    order = lock_order(db, order_id=order_id)
    if find_event(db, "order.paid", order_id).answer != ACCEPTED:
        return
    cancellation = "order.cancelled", order_id, {"order_id": order_id}
    if order.is_cancelled and send_once(db, order_id, *cancellation) in {None, ACCEPTED}:
        return
    for case in db.execute(cases.select().filter_by(order_id=order_id, is_made=True)).all():
        pass_on = _pass_on_refund if case.kind == "refund" else _pass_on_dispute
        # Each seller has events of their own, because one's money may be released while another's is held.
        for number, (seller, amount) in enumerate(share_out(case.amount, case.limits).items(), 1):
            needs_loss = pass_on(db, case, f"{case.request_id}-{number}", seller, amount)
            if case.kind == "inquiry":
                continue  # it takes no money, so its share would attract another case's deduction
            loss_id = f"{case.case_id}-{number}"
            for round_, earlier in case.superseded:
                share = seller, share_out(earlier, case.limits)[seller]
                _assign(db, order_id, f"{loss_id}-{round_}", *share, withdraw=True)
            if needs_loss:
                _assign(
                    db, order_id, f"{loss_id}-{case.round}", seller, amount, withdraw=case.outcome == "won"
                )


def _pass_on_refund(db: Connection, case: Row, refund_id: str, seller: str, amount: int) -> bool:
    """Request a refund; return True if it is rejected, as it is after the release."""
    if not amount:
        return False
    refunds = [{"seller_id": seller, "amount": amount}]
    data = {"refund_id": refund_id, "order_id": case.order_id, "refunds": refunds}
    return send_once(db, case.order_id, "refund.requested", refund_id, data) not in {None, ACCEPTED}


def _pass_on_dispute(db: Connection, case: Row, dispute_id: str, seller: str, amount: int) -> bool:
    """Open a dispute and, once it is over, resolve it. Return True if no resolution declares its loss."""
    order_id = case.order_id
    opening = {
        "dispute_id": dispute_id,
        "order_id": order_id,
        "reason": "card dispute",
        "seller_ids": [seller],
    }
    opened = send_once(db, order_id, "dispute.opened", dispute_id, opening)
    if opened != ACCEPTED:
        return opened is not None
    if case.outcome == "open":
        # It is resolved already if it was a closed inquiry.
        return find_event(db, "dispute.resolved", dispute_id) is not None
    refunds = [{"seller_id": seller, "amount": amount}] if case.outcome == "lost" and amount else []
    resolved = send_once(
        db, order_id, "dispute.resolved", dispute_id, {"dispute_id": dispute_id, "refunds": refunds}
    )
    # The resolution that counts is the first one stored, whatever the outcome is by now.
    if not find_event(db, "dispute.resolved", dispute_id).data["refunds"]:
        return True
    if resolved == ACCEPTED and case.outcome == "won":
        log.warning("Dispute %s is won after its resolution: ask operators to cancel its refund", dispute_id)
        send_once(db, order_id, "loss.withdrawn", dispute_id, {"loss_id": dispute_id, "order_id": order_id})
    return resolved not in {None, ACCEPTED}


def _assign(db: Connection, order_id: str, prefix: str, seller: str, amount: int, *, withdraw: bool) -> None:
    """Make a seller bear what the provider deducts. A withdrawn share does so until the reversal arrives."""
    if not amount:
        return
    loss = {"loss_id": f"{prefix}-{amount}", "order_id": order_id}
    shares = [{"seller_id": seller, "amount": amount}]
    send_once(db, order_id, "loss.assigned", loss["loss_id"], loss | {"shares": shares})
    if withdraw:
        send_once(db, order_id, "loss.withdrawn", loss["loss_id"], loss)
