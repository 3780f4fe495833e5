"""The figures of the form that attributes cash to an account."""

from sqlalchemy import Connection, select

from accounting.actions.form import Figures, Values
from infra.postgres.tables import bank_accounts
from ledger.references import comparable


def read_account_currency(connection: Connection, values: Values) -> Figures:
    account_key = comparable(values.get("account", ""))
    query = select(bank_accounts.c.currency).filter_by(
        bank_id=values.get("bank", ""), account_key=account_key
    )
    return Figures(currency=connection.scalar(query) or "")
