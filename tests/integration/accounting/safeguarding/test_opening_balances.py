"""The overview's figures equal those of `safeguarding`, whenever an opening balance is registered."""

from datetime import timedelta

import pytest

from accounting.safeguarding.shortfall_store import find_shortfalls
from holdfast.office.overview.figures import IncomingParts, read_totals
from tests.integration.command_support.client_accounts import a_day_passes, broker_url, safeguarded
from tests.workflow_support.days import today
from tests.workflow_support.events import fresh

__all__ = ["broker_url"]

FIRST_DAY = today() - timedelta(days=2)


@pytest.mark.parametrize(
    ("currency", "is_registered_first", "includes_first_day", "assigned"),
    [
        ("EUR", False, False, None),
        ("USD", True, False, None),
        ("GBP", True, True, None),
        ("CHF", False, True, None),
        ("SEK", False, True, "3000.00 SEK"),
    ],
)
def test_overview_agrees_with_safeguarding(  # noqa: PLR0917
    cli, harness, currency, is_registered_first, includes_first_day, assigned
):
    """The company has 1,777.83. A buyer pays in 3,000.00, and the bank then charges 2,182.83."""
    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    account = fresh("ACC")
    opening, as_of = (477_783, FIRST_DAY) if includes_first_day else (177_783, FIRST_DAY - timedelta(days=1))

    def register():
        terms = (
            "--currency",
            currency,
            "--purpose",
            "clients",
            "--opening",
            str(opening),
            "--as-of",
            str(as_of),
        )
        assert cli.approved("bank", "account", "add", "sim", account, *terms).exit_code == 0

    if is_registered_first:
        register()
    balance = a_day_passes(harness, account, FIRST_DAY, 177_783, 300_000, currency=currency)
    register()
    if assigned:
        terms = ("--amount", assigned, "--id", "opening", "--why", "the first day")
        assert cli.approved("bank", "account", "assign", "sim", account, *terms).exit_code == 0
    balance = a_day_passes(
        harness, account, FIRST_DAY + timedelta(days=1), balance, -218_283, currency=currency
    )

    assert safeguarded(cli, currency)["difference"] == -40_500
    with harness.engine.connect() as connection:
        assert find_shortfalls(connection)[currency] == 40_500
        [total] = [total for total in read_totals(connection, IncomingParts()) if total.currency == currency]
    assert total.cash_at_bank == balance
