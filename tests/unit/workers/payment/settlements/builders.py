"""Settlement lines and card orders for tests. Amounts are minor units, so `100_00` is 100.00."""

import itertools
from datetime import UTC, datetime
from functools import partial
from uuid import UUID

from msgspec import structs

from accounting.cards.orders import CardOrder, add_lines
from ledger.cards.division import decide_position
from ledger.cards.totals import Position, Totals
from ledger.states import LineState
from schemas.provider_settled import LineKind
from workers.payment.settlements.records import StoredLine

NOW = datetime(2026, 11, 24, tzinfo=UTC)
_numbers = itertools.count(1)


def new_id():
    return UUID(int=next(_numbers))


def line(kind, gross, *, fee=0, order=None, **fields):
    """A waiting line with its own id. `gross` is signed, as in a report."""
    key = new_id()
    waiting = StoredLine(
        line_key=key,
        line_id=f"txn_{key.int}",
        kind=kind,
        gross_minor=gross,
        fee_minor=fee,
        state=LineState.WAITING,
        is_fee_open=fee != 0,
        is_suspended=False,
        is_for_shop=False,
        settles_refund=False,
        bookings=0,
        payment_id=order and order.payment_id,
        entry_id=None,
        booked_at=NOW,
        received_at=NOW,
    )
    return structs.replace(waiting, **fields)


def _deduction(kind, amount, **fields):
    return line(kind, -amount, **fields)


# These all take a positive amount.
payment = partial(line, LineKind.PAYMENT)
capture_reversal = partial(_deduction, LineKind.CAPTURE_REVERSAL)
refund = partial(_deduction, LineKind.REFUND)
refund_reversal = partial(line, LineKind.REFUND_REVERSAL)
chargeback = partial(_deduction, LineKind.CHARGEBACK)
chargeback_reversal = partial(line, LineKind.CHARGEBACK_REVERSAL)


def card_order(*applied, amount=100_00, declared=0, reimbursed=0, **totals):
    """An order for which these lines are already booked."""
    order = CardOrder(
        payment_id=new_id(),
        shop_id="acme",
        order_id="o-17",
        currency="EUR",
        totals=Totals(
            amount_minor=amount,
            paid_minor=0,
            declared_minor=declared,
            deducted_minor=0,
            reimbursed_minor=reimbursed,
            **totals,
        ),
        position=Position(),
        follows_totals=True,
        was_reversed=False,
        exposed_minor=0,
        refunds=(),
        taken_from_refunds_minor=0,
        applied=(),
    )
    return booked(
        order,
        applied,
        add_lines(
            order.totals, [(provider_line.kind, provider_line.gross_minor) for provider_line in applied]
        ),
    )


def paid_order(*applied, **terms):
    """An order of 100.00 whose payment is booked, as are these further lines."""
    return card_order(payment(100_00), *applied, **terms)


def booked(order, lines, totals):
    """The order as it is read back after these lines are booked."""
    applied = (
        *order.applied,
        *((provider_line.line_id, provider_line.kind, provider_line.gross_minor) for provider_line in lines),
    )
    return structs.replace(order, totals=totals, position=decide_position(totals), applied=applied)
