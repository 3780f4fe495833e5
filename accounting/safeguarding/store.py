"""
The safeguarding requirement: the money of buyers, sellers and shops due in client accounts at day's end.

docs/finance/safeguarding.md defines each figure. `read_requirement` reads the facts from one snapshot of the
postings, never from the rollup, and the pure functions of `decisions` allocate them.

Take a released sale of 200.00 with a commission of 20.00, whose seller has withdrawn 50.00. The bank recalls
the 200.00 on Monday, and Holdfast books the recall and its clawback on Tuesday. For Monday:

1. `find_cutoff` finds the cash postings whose bank day is on the other side of midnight. The recall counts.
   The clawback moves no cash, so it does not.
2. `read_balances`, `read_suspense` and `read_in_transit` add up the accounts, the credits in suspense and the
   settlements that midnight divides: `available` is 130.00, and `fees` 20.00.
3. `find_unfunded_orders` finds that 200.00 are missing.
4. `allocate_missing` takes that off what is still in escrow. Nothing is, so the shop has lost 200.00.
5. `find_later_clawbacks` finds the later clawbacks of money released by then: one, which took 130.00.
6. `allocate_clawbacks` counts those of the day's reversals, up to what the seller had: 130.00 move from the
   seller to the shop.
7. `sum_requirement` adds up the shops, none below 0: 20.00 + 130.00 - 200.00 count as 0.00.

Nothing is owed, but the bank's balance is -50.00, so the shortfall is 50.00.

A card loss that waits for its sellers' names has no clawback yet. `find_exposed_shares` and
`find_covered_minor` then replace steps 5 and 6, and count what its sellers could withdraw on that day. They
still do once the loss is divided, so that the day's figures stay.

Memory holds each shop's balances, the ids of step 1, the clawbacks of step 5, and 1,000 orders at a time.

A change must keep the figures that earlier releases printed. If a new kind of cause changes an order's money,
add it to `CAUSES_OF_ORDERS`; tests/unit/accounting/safeguarding/test_order_causes.py fails until then.
"""

from collections import defaultdict
from collections.abc import Sequence
from datetime import date
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.reconciliation.manual_refund_store import sum_in_transit
from accounting.reconciliation.store import Item
from accounting.safeguarding.balance_store import read_balances, read_in_transit, read_suspense
from accounting.safeguarding.clawback_store import find_exposed_shares, find_later_clawbacks
from accounting.safeguarding.cutoff_store import find_cutoff
from accounting.safeguarding.decisions import (
    Requirement,
    ShopFacts,
    Unfunded,
    allocate_clawbacks,
    allocate_missing,
    sum_requirement,
)
from accounting.safeguarding.order_store import find_unfunded_orders
from ledger.cards.undivided import find_covered_minor


def find_currencies(connection: Connection) -> list[str]:
    """Return the currencies in which client money is, or should be, held."""
    return list(
        connection.execute(
            text("""
                SELECT currency FROM bank_accounts WHERE purpose = 'clients'
                UNION SELECT currency FROM balance_lines ORDER BY currency
            """)
        ).scalars()
    )


def require_snapshot(connection: Connection) -> None:
    """Make the transaction read one snapshot. PostgreSQL refuses if it has already read without one."""
    connection.execute(text("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"))


def read_requirement(connection: Connection, currency: str, day: date) -> Requirement:
    """Compute the client money owed at the end of a day. The transaction must be new, or REPEATABLE READ."""
    require_snapshot(connection)
    cutoff = find_cutoff(connection, currency, day)
    balances = read_balances(connection, cutoff)
    in_transit = read_in_transit(connection, cutoff)
    clawbacks = find_later_clawbacks(connection, cutoff)
    exposed = find_exposed_shares(connection, cutoff)

    unfunded: dict[str, Unfunded] = defaultdict(Unfunded)
    to_claw_back: dict[UUID, int] = {clawback.payment_id: 0 for clawback in clawbacks}
    to_claw_back |= {share.payment_id: 0 for shares in exposed.values() for share in shares}
    for order in find_unfunded_orders(connection, cutoff):
        allocated = allocate_missing(order)
        unfunded[order.shop_id] += allocated
        if order.payment_id in to_claw_back:
            to_claw_back[order.payment_id] = allocated.to_claw_back_minor
    clawed = allocate_clawbacks(clawbacks, to_claw_back)
    for shop_id, shares in exposed.items():
        clawed[shop_id].from_sellers_minor += find_covered_minor(to_claw_back, shares)

    shops = (
        ShopFacts(accounts, unfunded[shop_id], clawed[shop_id], in_transit[shop_id])
        for shop_id, accounts in balances.by_shop.items()
    )
    # A refund that was paid by hand gets its account from its debit, which takes some days.
    unnamed_minor = balances.unnamed_minor + sum_in_transit(connection, currency, day)
    return Requirement(sum_requirement(shops, read_suspense(connection, cutoff)), unnamed_minor)


def find_operator_funds_booked(
    connection: Connection, currency: str, day: date, *, since: date | None = None
) -> Sequence[Item]:
    """Return the operator's funds paid in or withdrawn (negative) on a day, or since another day."""
    return [
        Item(what=kind, id=statement_line, amount_minor=amount_minor)
        for kind, statement_line, amount_minor in connection.execute(
            text("""
                SELECT p.kind, coalesce(c.statement_line, d.statement_line),
                       CASE p.kind WHEN 'own_money_in' THEN p.amount_minor ELSE -p.amount_minor END
                FROM postings AS p
                LEFT JOIN bank_credits AS c ON c.credit_id = p.cause_id
                LEFT JOIN bank_debits AS d ON d.debit_id = p.cause_id
                WHERE p.kind IN ('own_money_in', 'own_money_out') AND p.currency = :currency
                  AND p.booked_at >= CAST(CAST(:since AS date) AS timestamp) AT TIME ZONE 'UTC'
                  AND p.booked_at < CAST(CAST(:day AS date) + 1 AS timestamp) AT TIME ZONE 'UTC'
                ORDER BY p.booked_at, p.posting_id
            """),
            {"currency": currency, "day": day, "since": since or day},
        )
    ]
