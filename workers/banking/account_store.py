"""SQL for the bank accounts that Holdfast's operator holds. `account_key` is the normalised number."""

from collections.abc import Mapping
from datetime import date, datetime
from typing import Final, TypedDict, cast

from sqlalchemy import Connection, Table, func, insert, select, text, update

from accounting.reconciliation.store import find_operating_accounts, read_balance
from infra.postgres.tables import bank_accounts, collection_accounts
from ledger.references import comparable

_ACCOUNTS = select(
    bank_accounts.c.bank_id.label("bank"),
    bank_accounts.c.account,
    bank_accounts.c.currency,
    bank_accounts.c.purpose,
    bank_accounts.c.opening_minor.label("opening"),
    bank_accounts.c.opening_day.label("as_of"),
    bank_accounts.c.pays_out.label("payouts"),
    bank_accounts.c.added_at,
    bank_accounts.c.ended_at,
)

# The action with which operators answer that an account had no entries through a day.
QUIET_DAYS_CONFIRMED: Final = "quiet_days_confirmed"


class RegisteredAccount(TypedDict):
    """A bank account, as the JSON output has it."""

    bank: str
    account: str
    currency: str
    purpose: str
    # The balance at the end of the day `as_of`, in minor units.
    opening: int | None
    as_of: date | None
    # Whether payouts in its currency are made from it.
    payouts: bool
    added_at: datetime
    ended_at: datetime | None


def lock_bank_account(connection: Connection, bank_id: str, account_key: str) -> RegisteredAccount | None:
    locked = _ACCOUNTS.filter_by(bank_id=bank_id, account_key=account_key).with_for_update()
    row = connection.execute(locked).mappings().one_or_none()
    return None if row is None else cast("RegisteredAccount", dict(row))


def find_bank_accounts(connection: Connection) -> list[RegisteredAccount]:
    ordered = _ACCOUNTS.order_by(bank_accounts.c.bank_id, bank_accounts.c.account)
    return [cast("RegisteredAccount", dict(row)) for row in connection.execute(ordered).mappings()]


class AccountWithCash(TypedDict):
    """A `RegisteredAccount` with its `cash` in minor units, or the cash that names no account."""

    bank: str | None
    account: str | None
    currency: str
    purpose: str | None
    opening: int | None
    as_of: date | None
    payouts: bool
    added_at: datetime | None
    ended_at: datetime | None
    cash: int


def find_accounts_with_cash(connection: Connection, as_of: datetime | None) -> list[AccountWithCash]:
    """
    Return the bank accounts with their ledger cash balances, now or from postings before `as_of`.

    From the end of its opening day, an account's cash is its opening balance plus what was booked since, as
    in the reconciliation. Cash that names no account comes last, by currency, with neither bank nor account.
    """
    cash = "SELECT account, currency, net_minor FROM cash_lines"
    if as_of is not None:
        cash = """
            SELECT account, currency, CASE debit WHEN 'bank_cash' THEN amount_minor ELSE -amount_minor END
                   AS net_minor
            FROM postings WHERE 'bank_cash' IN (debit, credit) AND booked_at < :as_of
        """
    booked = {
        (row.account, row.currency): int(row.minor)
        for row in connection.execute(
            text(f"""
                SELECT account, currency, sum(net_minor) AS minor FROM ({cash}) AS cash
                GROUP BY account, currency ORDER BY account, currency
            """),
            {} if as_of is None else {"as_of": as_of},
        )
    }
    for operating in find_operating_accounts(connection, None):
        if operating.opening_day is not None and (as_of is None or as_of.date() > operating.opening_day):
            booked[f"{operating.bank_id}/{operating.key}", operating.currency] = read_balance(
                connection, operating, before=as_of
            )
    accounts: list[AccountWithCash] = []
    for registered in find_bank_accounts(connection):
        ledger_account = f"{registered['bank']}/{comparable(registered['account'])}"
        accounts.append({**registered, "cash": booked.get((ledger_account, registered["currency"]), 0)})
    return accounts + [
        _describe_unassigned(currency, cash_minor)
        for (account, currency), cash_minor in booked.items()
        if account is None and cash_minor
    ]


def _describe_unassigned(currency: str, cash_minor: int) -> AccountWithCash:
    return AccountWithCash(
        bank=None,
        account=None,
        purpose=None,
        opening=None,
        as_of=None,
        added_at=None,
        ended_at=None,
        currency=currency,
        cash=cash_minor,
        payouts=False,
    )


def insert_bank_account(
    connection: Connection,
    bank_id: str,
    account: str,
    *,
    currency: str,
    purpose: str,
    is_iban: bool,
    opening_minor: int | None,
    opening_day: date | None,
) -> None:
    connection.execute(
        insert(bank_accounts).values(
            bank_id=bank_id,
            account_key=comparable(account),
            account=account,
            currency=currency,
            purpose=purpose,
            is_iban=is_iban,
            opening_minor=opening_minor,
            opening_day=opening_day,
        )
    )


def end_bank_account(connection: Connection, bank_id: str, account_key: str) -> None:
    account = update(bank_accounts).filter_by(bank_id=bank_id, account_key=account_key)
    connection.execute(account.values(ended_at=func.clock_timestamp(), pays_out=False))


def receive_into(
    connection: Connection,
    bank_id: str,
    account_key: str,
    *,
    shop_id: str | None,
    currency: str,
    details: Mapping[str, str | None],
) -> list[str]:
    """
    Make this the account that buyers pay a currency into; return those that were until now.

    With `shop_id` it is a collection account of that shop. The caller holds `lock_ownership`.
    """
    table: Table = bank_accounts if shop_id is None else collection_accounts
    accounts = update(table) if shop_id is None else update(table).filter_by(shop_id=shop_id)
    replaced = accounts.filter_by(receives_currency=currency).values(receives_currency=None)
    before = list(connection.scalars(replaced.returning(table.c.account)))
    chosen = accounts.filter_by(bank_id=bank_id, account_key=account_key)
    connection.execute(chosen.values(receives_currency=currency, **details))
    return before


def pay_out_from(connection: Connection, bank_id: str, account_key: str, *, currency: str) -> None:
    """Make this account the only payout account for a currency."""
    # Two statements, because the unique index is checked row by row.
    accounts = update(bank_accounts)
    connection.execute(accounts.filter_by(currency=currency, pays_out=True).values(pays_out=False))
    connection.execute(accounts.filter_by(bank_id=bank_id, account_key=account_key).values(pays_out=True))
