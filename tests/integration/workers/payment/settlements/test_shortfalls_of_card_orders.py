"""A card chargeback counts against safeguarding on the bank's day, although it is booked a day later."""

from contextlib import closing

import pytest

from infra.settings import DAY_SECONDS, PausePayoutsOn
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.days import today, yesterday
from tests.workflow_support.events import statement_closed, statement_data
from tests.workflow_support.harness import Harness, database_engine
from workers.payment.statement_entries.store import close_statements
from workers.relay.days import Days


@pytest.mark.parametrize(
    ("currency", "withdrawn", "others", "difference"),
    [
        ("EUR", 18_000, 0, -13_000),
        ("USD", 18_000, 5, -13_000),
        ("GBP", 5_000, 0, 0),
        ("CHF", 5_001, 5, -1),
    ],
)
def test_days_statement_pauses_payouts_if_a_chargeback_leaves_a_safeguarding_shortfall(  # noqa: PLR0917
    clock, database_url, currency, withdrawn, others, difference
):
    with database_engine(database_url) as engine, closing(Harness(engine)) as harness:
        clock.run()
        clock.step(-DAY_SECONDS)
        harness.execute("DELETE FROM shortfall_pauses")
        harness.execute(
            "INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, pays_out,"
            " added_at) VALUES ('sim', :c, :c, :c, 'clients', false, true, clock_timestamp())",
            c=currency,
        )
        on_entries = {"booked_at": f"{yesterday()}T00:00:00Z", "account": currency}
        shop = CardShop(harness, currency=currency, fee_bps=1_000, on_entries=on_entries)
        platform = harness.platform(shop.id)
        harness.send_seller_requests(platform.enrols("s-1"))
        shop.deposit(5_000)
        sale = shop.order(20_000)
        orders = [shop.order(5_000) for _ in range(others)]
        shop.settle(line("payment", sale))
        shop.release(sale)
        harness.book_withdrawals(platform.withdraws("s-1", withdrawn, currency=currency))
        harness.handle(*harness.commands)
        harness.commands.clear()

        clock.run()
        shop.settle(line("chargeback", sale, -20_000), *(line("payment", order, fee=100) for order in orders))
        closing_minor = 5_000 + 4_900 * others
        statement = statement_data(currency, str(yesterday()), closing_minor, currency=currency)
        harness.send_bank_events(statement_closed(statement))
        with engine.begin() as connection:
            close_statements(connection)
        Days(engine, PausePayoutsOn.SHORTFALL, settled_seconds=0).record()

        query = "SELECT difference_minor FROM day_records WHERE kind = 'safeguarding' AND currency = :c"
        assert harness.value(query, c=currency) == difference
        assert shop.surplus(today()) == difference
        assert len(harness.execute("SELECT FROM shortfall_pauses")) == (difference < 0)
