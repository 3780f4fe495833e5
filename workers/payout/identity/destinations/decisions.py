"""Pure rules for destinations: which new ones are valid, which have the same number, and which are closed."""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from schwifty import IBAN
from schwifty.exceptions import SchwiftyException

from schemas.bank_numbers import find_bank_code_problem, is_bic
from schemas.seller_enrolled import BankAccountDestination, IbanDestination

# ISO 20022's ClosedAccountNumber and ClosedCreditorAccountNumber.
CLOSED_ACCOUNT_CODES: Final = ("AC04", "AC07")


def find_destination_problem(destination: IbanDestination | BankAccountDestination) -> str | None:
    """Return `FIELD: problem` if a new destination must be refused; a stored one stays payable."""
    if isinstance(destination, IbanDestination) or is_bic(destination.bank_code, destination.country):
        return None
    if problem := find_bank_code_problem(destination.country, destination.bank_code):
        return f"bank_code: {problem}, or a BIC"
    if destination.country == "GB" and not re.fullmatch(r"[0-9]{8}", destination.account_number):
        return "account_number: Input should have 8 digits; put zeros before a shorter number"
    return None


class AccountNumber(NamedTuple):
    """What identifies a bank account, whichever form a seller gave it in."""

    country: str
    number: str


def normalise_number(destination: Mapping[str, Any]) -> AccountNumber:
    """
    Return a stored destination's country and account number, in a form that is the same for its IBAN.

    The bank is left out, because it can be named by its BIC or by a national code.
    """
    number = re.sub(r"[^A-Z0-9]", "", (destination.get("iban") or destination["account_number"]).upper())
    try:
        iban = IBAN(number)
    except SchwiftyException:
        return AccountNumber(destination.get("country", ""), number.lstrip("0"))
    return AccountNumber(iban.country_code, (iban.account_code or str(iban.bban)).lstrip("0"))


def is_closed_account(reason: str | None) -> bool:
    """Return whether a bank's reason, which is a code and perhaps a text, means a closed account."""
    return (reason or "").partition(" ")[0] in CLOSED_ACCOUNT_CODES
