"""The safeguarding requirement takes several SQL statements, and trading continues between them."""

from contextlib import closing

import pytest
from sqlalchemy import event, text
from sqlalchemy.exc import DBAPIError

from accounting.safeguarding.store import read_requirement
from tests.workflow_support.days import today
from tests.workflow_support.harness import Harness
from tests.workflow_support.shops import HandlerShop


def test_unpaid_orders_arriving_mid_calculation_do_not_change_the_safeguarding_requirement(engine):
    with closing(Harness(engine)) as harness, engine.connect() as connection:
        shop = HandlerShop(harness)
        unpaid = []
        shop.entry(10_000, shop.order(10_000)["bank_reference"])
        event.listen(connection, "after_cursor_execute", lambda *_: unpaid.append(shop.order(700)))
        assert read_requirement(connection, shop.currency, today()).minor == 10_000
        assert len(unpaid) > 2


def test_reading_the_safeguarding_requirement_fails_in_a_transaction_without_a_snapshot(engine):
    with engine.connect() as connection:
        connection.execute(text("SELECT count(*) FROM postings"))
        with pytest.raises(DBAPIError, match="ISOLATION LEVEL"):
            read_requirement(connection, "EUR", today())
