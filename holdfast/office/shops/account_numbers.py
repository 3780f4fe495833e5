"""Checks on an account number before it is registered as a collection account or a bank account."""

from schwifty import IBAN
from schwifty.exceptions import SchwiftyException
from sqlalchemy import Connection

from accounting.errors import CommandFailed
from banks.ibans import check_iban, is_qr_iban
from ledger.references import comparable
from workers.shops.collection_store import find_other_bank_of_iban


def is_registry_iban(account_key: str) -> bool:
    """
    Return whether an account number is a valid IBAN in its country's format, and so unique across banks.

    `banks.ibans.is_iban` tests only the check digits. One in 97 domestic numbers of that
    shape passes by chance, and two banks may both use such a number.
    """
    try:
        IBAN(account_key)
    except SchwiftyException, ValueError:
        return False
    return True


def check_new_account(connection: Connection, bank: str, account: str) -> None:
    """Refuse an IBAN that has wrong check digits, or is registered at another bank."""
    try:
        check_iban(account)
    except ValueError as error:
        raise CommandFailed(f"cannot register account {account}: {error}") from None
    key = comparable(account)
    other = find_other_bank_of_iban(connection, bank, key) if is_registry_iban(key) else None
    if other is not None:
        raise CommandFailed(
            f"{account} is already registered at bank {other}; an IBAN can be registered at only one bank"
        )


def check_payable_by_buyers(account: str) -> None:
    """Refuse a QR-IBAN, which may be named with its currency as `IBAN/CHF`."""
    if is_qr_iban(account.partition("/")[0]):
        raise CommandFailed(
            f"buyers cannot pay into {account}: it is a QR-IBAN, for which their banks refuse an order's"
            " reference. Use the account's ordinary IBAN"
        )
