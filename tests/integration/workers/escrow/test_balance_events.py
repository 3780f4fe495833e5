"""A shop that follows its events misses no change to what is held for a seller, withdrawable or owed."""

import json
from datetime import UTC, datetime

from sqlalchemy import text

from accounting.journal.netting import debit_late_payouts, reserve_with_advance
from accounting.journal.postings import SellerCurrency
from accounting.journal.unit_of_work import UnitOfWork
from ledger.ids import new_id
from tests.integration.command_support.rich_history import history
from tests.workflow_support.shop_books import assert_books_agree

__all__ = ["history"]


def test_every_change_to_a_sellers_balance_emits_an_event_about_them(history):
    with history.connect() as connection:
        kinds = connection.execute(
            text("""
                SELECT p.kind, bool_and(EXISTS (
                    SELECT FROM events AS e
                    WHERE (e.shop_id, e.data ->> 'seller_id', e.xact) = (p.shop_id, p.seller_id, p.xact)))
                FROM postings AS p
                WHERE ARRAY[p.debit, p.credit] && ARRAY['available', 'in_payout', 'receivable', 'held']
                  -- `order.held` and `order.closed` cover all of an order's sellers.
                  AND p.kind NOT IN ('held', 'hold_cancelled')
                GROUP BY p.kind
            """)
        ).all()
    assert len(kinds) > 5
    assert [kind for kind, has_event in kinds if not has_event] == []


def test_books_kept_from_events_match_the_ledger_for_a_full_history(history):
    assert_books_agree(history)


def test_a_payout_beyond_the_balance_reports_the_new_debt(harness):
    shop = harness.a_shop()
    harness.released_order(shop, splits={"s": 100})
    key = SellerCurrency(shop, "s", "CNY")
    with harness.engine.connect() as connection:
        # Never committed: no withdrawal stands behind these payouts.
        work = UnitOfWork(connection, now := datetime.now(UTC), confirmed_until=now)
        debit_late_payouts(work, [(new_id(), key, 130, None)])
        reserve_with_advance(work, new_id(), key, 150)
    assert [(event.type, json.loads(event.data)) for event in work.events] == [
        ("seller.debt_incurred", {"seller_id": "s", "amount": 30, "owed": 30, "currency": "CNY"}),
        ("seller.debt_incurred", {"seller_id": "s", "amount": 50, "owed": 80, "currency": "CNY"}),
    ]
