"""Pure rules for a destination that is not stored yet. Stored ones stay payable whatever they contain."""

import re
from typing import Final

from schemas.bank_numbers import find_bank_code_problem, is_bic
from schemas.seller_enrolled import BankAccountDestination, IbanDestination

# Older connectors refuse a transfer whose destination has `bic` or `account_type`.
DESTINATION_DETAILS: Final = "0079"


def find_destination_problem(
    destination: IbanDestination | BankAccountDestination, *, is_finalized: bool
) -> str | None:
    """Return `FIELD: problem` if a new destination must be refused."""
    for name in () if is_finalized else ("bic", "account_type"):
        if getattr(destination, name, None) is not None:
            return f"{name}: not supported until Holdfast's upgrade is finalized"
    if isinstance(destination, IbanDestination) or is_bic(destination.bank_code, destination.country):
        return None
    if problem := find_bank_code_problem(destination.country, destination.bank_code):
        return f"bank_code: {problem}, or a BIC"
    if destination.country == "GB" and not re.fullmatch(r"[0-9]{8}", destination.account_number):
        return "account_number: Input should have 8 digits; put zeros before a shorter number"
    return None
