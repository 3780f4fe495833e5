"""Compare the books that examples/books.py keeps from a shop's events with Holdfast's own rows."""

import random
import runpy
from datetime import UTC, datetime
from pathlib import Path

from sqlalchemy import text

from accounting.journal.balances import read_seller_balances
from accounting.journal.debts import fee_to_return_sql
from workers.query.sellers.sales import sum_sales

EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "examples" / "books.py"))
Books = EXAMPLE["Books"]
ACCOUNTS = ("held", "available", "in_payout", "paid_out", "owed")
_STATES = text("""
    SELECT 'hold', CAST(hold_id AS text), state FROM holds WHERE shop_id = :shop
    UNION ALL
    SELECT 'dispute', dispute_id, replace(state, 'open', 'opened') FROM disputes WHERE shop_id = :shop
    UNION ALL
    SELECT 'funding', order_id, 'funded' FROM payments WHERE shop_id = :shop AND funded_at IS NOT NULL
    UNION ALL
    SELECT 'withdrawal', withdrawal_id,
           CASE WHEN t.state IN ('submitted', 'settled', 'failed', 'returned') THEN t.state ELSE w.state END
    FROM withdrawals AS w LEFT JOIN transfers AS t USING (payout_id)
    WHERE shop_id = :shop AND w.state <> 'checking'
""")
_FEES = text(
    f"SELECT seller_id, currency, sum({fee_to_return_sql('h')}) FROM holds AS h"
    " WHERE shop_id = :shop GROUP BY 1, 2"
)


def keep_books(events):
    books = Books()
    for event in events:
        books.add(event)
    return books


def balances_of(books):
    """Return the balances that are not 0, by seller, currency and account."""
    return {
        (*key, account): minor
        for key, amounts in books.balances().items()
        for account, minor in amounts.items()
        if minor
    }


def read_events(connection, shop):
    rows = connection.execute(
        text("SELECT event_id AS id, type, data FROM events WHERE shop_id = :shop ORDER BY occurred_at, id"),
        {"shop": shop},
    )
    return [dict(row) for row in rows.mappings()]


def _read_commissions(connection, shop):
    """Return each seller's commission, which their movements and their orders must agree on."""
    of_orders = {
        (seller, currency): minor for seller, currency, minor in connection.execute(_FEES, {"shop": shop})
    }
    ever = {"starts": [datetime(2000, 1, 1, tzinfo=UTC)], "end": datetime(2200, 1, 1, tzinfo=UTC)}
    moved = {sale[:2]: sale.figures.fees for sale in sum_sales(connection, shop, [*of_orders], **ever)}
    assert dict.fromkeys(of_orders, 0) | moved == of_orders, (moved, of_orders)
    return {(*key, "commission"): minor for key, minor in moved.items() if minor}


def assert_books_agree(engine, *shops):
    """Deliver these shops' events, or every shop's, forwards, backwards, and shuffled with repeats."""
    with engine.connect() as connection:
        for shop in shops or connection.scalars(text("SELECT shop_id FROM shops")).all():
            balances = {
                (balance.seller_id, balance.currency, account): getattr(balance, account)
                for balance in read_seller_balances(connection, shop)
                for account in ACCOUNTS
                if getattr(balance, account)
            } | _read_commissions(connection, shop)
            states = {(kind, id_): state for kind, id_, state in connection.execute(_STATES, {"shop": shop})}
            events = read_events(connection, shop)
            draw = random.Random(0)  # noqa: S311 - repeatable orders of delivery
            shuffled = [draw.sample(events * 2, 2 * len(events)) for _ in range(3)]
            for delivered in (events, events[::-1], *shuffled):
                books = keep_books(delivered)
                assert balances_of(books) == balances, (balances_of(books), balances)
                kept = {key: state for key, state in books.states().items() if state != "unfunded"}
                assert kept == states, set(kept.items()) ^ set(states.items())
