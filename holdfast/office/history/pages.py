"""The pages of one record: an order, a withdrawal, a shop's payout, a statement entry or a transfer."""

from datetime import UTC, datetime
from typing import Final

from sqlalchemy import Connection
from starlette.responses import Response

from holdfast.console.formats import action_label, words
from holdfast.console.web import PageError, Visit, page
from holdfast.office.history.bank_trail import locate_transfers, trace_entry, trace_transfer
from holdfast.office.history.headlines import describe_share, headline, payout_state
from holdfast.office.history.order_history import trace_order
from holdfast.office.history.timeline import History, TimelineEntry
from holdfast.office.history.withdrawal_history import trace_shop_payout, trace_withdrawal
from holdfast.office.payouts.facts import read_warning_facts
from holdfast.office.payouts.resolvable_transfers import find_resolvable
from holdfast.office.refunds.decision_store import find_next_refund_id
from holdfast.office.refunds.form_store import find_refundable_shares
from holdfast.office.suspense.lists import SuspenseFilter, sum_suspense
from ledger.ids import OrderId, SellerId, ShopId
from workers.query.listing.lists import ListFilter
from workers.query.records.kept import find_kept
from workers.query.records.order_details import OrderDetails, read_order_details
from workers.query.records.refunds import REFUNDS
from workers.query.records.status import OrderStatus, WithdrawalStatus


def show_order(visit: Visit) -> Response:
    shop = ShopId(visit.need("shop"))
    order = OrderId(visit.need("id"))
    with visit.reading() as connection:
        history = trace_order(connection, shop, order, outbox=False)
        details = read_order_details(connection, shop, order) if history.status else None
        keys = [refund["refund_key"] for refund in history.states["refunds"]]
        refunds = REFUNDS.find(connection, keys, ListFilter())
        with_cases = (
            [history.status] if isinstance(history.status, OrderStatus) and details and details.cases else []
        )
        kept = find_kept(connection, with_cases)
        resolvable = _find_resolvable(visit, connection, history)
        is_refundable = bool(find_refundable_shares(connection, shop, order))
        new_refund_id = find_next_refund_id(connection, shop, order) if is_refundable else None
    return _show_history(
        visit,
        "order",
        history,
        resolvable=resolvable,
        details=details,
        refunds=refunds,
        kept=kept,
        new_refund_id=new_refund_id,
    )


def show_withdrawal(visit: Visit) -> Response:
    shop = ShopId(visit.need("shop"))
    id_ = visit.need("id")
    with visit.reading() as connection:
        history = trace_withdrawal(connection, shop, id_, outbox=False)
        status = history.status
        warnings = []
        if isinstance(status, WithdrawalStatus) and status.warnings is not None:
            warnings = read_warning_facts(connection, shop, id_, SellerId(status.seller_id))
        resolvable = _find_resolvable(visit, connection, history)
    return _show_history(visit, "withdrawal", history, warnings=warnings, resolvable=resolvable)


def _find_resolvable(visit: Visit, connection: Connection, history: History) -> set[str]:
    unknown_seconds = visit.console.settings.end_unknown_after_seconds
    return find_resolvable(connection, history.whereabouts, unknown_seconds=unknown_seconds)


def show_shop_payout(visit: Visit) -> Response:
    with visit.reading() as connection:
        history = trace_shop_payout(connection, ShopId(visit.need("shop")), visit.need("id"), outbox=False)
    return _show_history(visit, "payout", history, payout_state(history))


def _show_history(
    visit: Visit,
    what: str,
    history: History,
    state: str | None = None,
    details: OrderDetails | None = None,
    **more: object,
) -> Response:
    state = history.status.shown if history.status else state
    shop = visit.need("shop")
    id_ = visit.need("id")
    if history.is_empty:
        raise PageError.not_found(f"{what} {id_} in shop {shop}")
    return visit.render(
        "history",
        what=what,
        shop=shop,
        id=id_,
        state=state,
        history=history,
        timeline=_timeline(history),
        headline=headline(history, state, details),
        describe_share=describe_share,
        details=details,
        now=datetime.now(UTC),
        **more,
    )


def _timeline(history: History) -> list[TimelineEntry]:
    """Return the state changes, operators' actions and failed processing steps, in order."""
    actions = [
        TimelineEntry(
            action["acted_at"],
            f"{action_label(action['action'])} by {action['operator']}",
            action["reason"],
        )
        for action in history.actions
    ]
    failures = [
        TimelineEntry(
            dead_letter["first_seen_at"],
            "a processing step failed",
            f"its message is {words(dead_letter['state'])}",
        )
        for dead_letter in history.dead_letters
    ]
    return sorted([*history.milestones(), *actions, *failures], key=lambda entry: entry.at)


def show_entry(visit: Visit) -> Response:
    bank = visit.need("bank")
    entry = visit.need("id")
    with visit.reading() as connection:
        trail = trace_entry(connection, bank, entry)
        is_unmatched = bool(sum_suspense(connection, SuspenseFilter(bank_id=bank, statement_line=entry)))
        whereabouts = locate_transfers(connection, trail) if trail else {}
    if trail is None:
        raise PageError.not_found(f"entry {entry} of bank {bank}")
    return visit.render(
        "trail",
        what="Statement entry",
        id=entry,
        bank=bank,
        trail=trail,
        unmatched=is_unmatched,
        whereabouts=whereabouts,
    )


def show_transfer(visit: Visit) -> Response:
    with visit.reading() as connection:
        trail = trace_transfer(connection, visit.need("id"))
        whereabouts = locate_transfers(connection, trail) if trail else {}
    if trail is None:
        raise PageError.not_found(f"transfer {visit.need('id')}")
    return visit.render(
        "trail",
        what="Transfer",
        id=visit.need("id"),
        bank=None,
        trail=trail,
        unmatched=False,
        whereabouts=whereabouts,
    )


ROUTES: Final = (
    page("/order", show_order),
    page("/withdrawal", show_withdrawal),
    page("/payout", show_shop_payout),
    page("/entry", show_entry),
    page("/transfer", show_transfer),
)
