"""The safeguarding requirement equals the cash held, after every kind of movement."""

from collections import Counter
from datetime import UTC, datetime

import pytest
from sqlalchemy import Engine, text

from accounting.journal.platform_balance import find_platform_balance
from accounting.journal.postings import roll_up_postings
from accounting.safeguarding.store import read_requirement, require_snapshot
from holdfast.office.books.journal import report_journal
from tests.integration.accounting.safeguarding.requirement_in_full import assert_equal_on_each_day
from tests.integration.command_support.rich_history import history

__all__ = ["history"]


def test_safeguarding_requirement_differs_from_cash_only_by_known_components(history: Engine) -> None:
    """The known components are the operator's own money, unexplained debits, and the shops' deficits."""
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
    operators_money = sum(balances.get(account, 0) for account in ("own_money", "income", "costs"))
    lacking = -sum(minor for minor in owns.values() if minor < 0)
    assert found.minor == cash - operators_money + open_debits + lacking
    assert found.by["shops"] == sum(minor for minor in owns.values() if minor > 0)


@pytest.mark.parametrize("seed", range(6))
def test_safeguarding_requirement_equals_a_full_recalculation_wherever_a_day_ends(
    history: Engine, seed: int
) -> None:
    """
    Postings and statement entries are spread over several days at random, so that a day can end
    between any two steps of an order.
    """
    ids = {"postings": "posting_id", "bank_credits": "credit_id", "bank_debits": "debit_id"}
    with history.connect() as connection:
        require_snapshot(connection)
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        for table, id_ in ids.items():
            connection.execute(
                text(f"""
                    UPDATE {table} SET booked_at = now() + interval '1 day'
                        * least(0, hashtextextended(CAST({id_} AS text), :seed) % 4)
                """),
                {"seed": seed},
            )
        assert_equal_on_each_day(connection, range(-4, 1))
        assert_equal_on_each_day(connection, range(9, 10))


def test_deleting_the_balance_rollup_does_not_change_the_safeguarding_requirement(history: Engine) -> None:
    """
    The relay's database login may write the rollup tables. If the requirement were read from them,
    that login could hide a shortfall.
    """
    today = datetime.now(UTC).date()
    with history.connect() as connection:
        require_snapshot(connection)
        roll_up_postings(connection)
        before = read_requirement(connection, "CNY", today)
        assert connection.execute(text("DELETE FROM subtotals")).rowcount
        connection.execute(text("DELETE FROM cash_subtotals"))
        assert read_requirement(connection, "CNY", today) == before


def test_the_journals_cash_adds_up_to_each_bank_entry(history: Engine) -> None:
    entries = """
        SELECT bank_id || '/' || statement_line, amount_minor FROM bank_credits WHERE part_of IS NULL
        UNION ALL
        SELECT bank_id || '/' || statement_line, -amount_minor FROM bank_debits WHERE part_of IS NULL
    """
    cash = Counter()
    with history.connect() as connection:
        for row in report_journal(connection, None, None, None).records:
            if row["account"] == "bank_cash" and row["bank_entry"]:
                cash[row["bank_entry"].partition("~")[0]] += row["debit"] - row["credit"]
        assert dict(cash) == dict(connection.execute(text(entries)).all())
