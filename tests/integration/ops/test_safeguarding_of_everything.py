"""What has to be safeguarded is the cash that there is, whatever has happened to it."""

from datetime import UTC, datetime

from sqlalchemy import Engine, text

from infra.books.platform_balance import find_platform_balance
from infra.books.safeguarding import read_requirement
from tests.integration.ops.rich_history import history

__all__ = ["history"]


def test_requirement_and_cash_differ_by_what_is_named(history: Engine) -> None:
    """By the house's own money, debits that nobody can explain, and what shops lack."""
    with history.connect() as connection:
        found = read_requirement(connection, "CNY", datetime.now(UTC).date())
        balances = {
            row.account: int(row.minor)
            for row in connection.execute(
                text("SELECT account, sum(net_minor) AS minor FROM balance_lines GROUP BY account")
            )
        }
        open_debits = connection.execute(
            text(
                "SELECT coalesce(sum(amount_minor), 0) FROM bank_debits"
                " WHERE credit_id IS NULL AND booked_as IS NULL"
            )
        ).scalar_one()
        owns = {}
        for shop in connection.execute(text("SELECT shop_id FROM shops")).scalars():
            own = find_platform_balance(connection, shop, "CNY")
            owns[shop] = own.fees_minor + own.recovered_minor - own.owed_minor - own.lost_minor
    cash = -balances["bank_cash"] - balances.get("cash_transit", 0)
    house = sum(balances.get(account, 0) for account in ("own_money", "income", "costs"))
    lacking = -sum(minor for minor in owns.values() if minor < 0)
    assert found.minor == cash - house + open_debits + lacking
    assert found.by["shops"] == sum(minor for minor in owns.values() if minor > 0)
