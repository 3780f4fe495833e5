"""Explanations of the reason codes that banks and Holdfast store with a failed or rejected request."""

import re
from collections.abc import Mapping
from typing import Final

# The ISO 20022 status and return reasons that occur for credit transfers.
_ISO_20022: Final[Mapping[str, str]] = {
    "AB05": "the receiving bank did not answer in time",
    "AB06": "an intermediary bank did not answer in time",
    "AB08": "the receiving bank is offline",
    "AC01": "the account number is wrong",
    "AC02": "the paying account's number is wrong",
    "AC03": "the recipient's account number is wrong",
    "AC04": "the account is closed",
    "AC06": "the account is blocked",
    "AC07": "the recipient's account is closed",
    "AG01": "the account does not accept this kind of transfer",
    "AG02": "the bank does not accept the transaction code",
    "AG03": "the paying account cannot make this kind of transfer",
    "AM01": "the amount is zero",
    "AM02": "the amount is above the bank's maximum",
    "AM03": "the bank does not accept the currency",
    "AM04": "the paying account lacks funds",
    "AM05": "the bank took it for a duplicate",
    "AM09": "the amount is not the expected one",
    "AM14": "the amount is above the limit agreed with the bank",
    "BE01": "the recipient's name does not match the account",
    "BE04": "the recipient's address is missing or wrong",
    "BE07": "the paying account's address is missing",
    "BE22": "the recipient's name cannot be written in the bank's characters",
    "CANC": "it was cancelled",
    "CNOR": "the recipient's bank cannot be reached in this scheme",
    "CUST": "the customer asked to cancel it",
    "DNOR": "the paying bank is not a member of this scheme",
    "DT01": "the date is not valid",
    "DUPL": "it duplicates another payment",
    "ED05": "settlement between the banks failed",
    "FF01": "the file's format is not valid",
    "FOCR": "it was returned after a request to cancel it",
    "FRAD": "fraud is suspected",
    "MD01": "there is no mandate",
    "MD06": "the payer asked for a refund",
    "MD07": "the account holder has died",
    "MS02": "the recipient refused it without a reason",
    "MS03": "the bank gave no reason",
    "NARR": "the bank explains it in its own text",
    "RC01": "the bank identifier (BIC) is wrong",
    "RC08": "the bank code belongs to no known clearing system",
    "RR01": "regulation requires the payer's account or id",
    "RR02": "regulation requires the payer's name or address",
    "RR03": "regulation requires the recipient's name or address",
    "RR04": "a regulation forbids it",
    "TECH": "a technical problem occurred",
    "TM01": "it missed the bank's cut-off time",
}
_OWN: Final[Mapping[str, str]] = {
    "below_minimum": "the amount was below the minimum withdrawal",
    "iban_required": "the bank's profile pays only accounts with an IBAN",
    "insufficient_funds": "the seller's withdrawable balance was too low",
    "locked": "the seller was locked after wrong passwords",
    "name_mismatch": "the account is not in the seller's verified name",
    "not_credited": "the buyer's payment never reached the bank",
    "not_made": "operators recorded that the bank never made it",
    "not_verified": "the seller was not verified",
    "over_limit": "over a withdrawal limit",
    "paid_again": "the buyer paid the money in again",
    "schedules_disabled": "the shop no longer offered scheduled payouts",
    "under_review": "operators rejected it in review",
    "unknown_schedule": "its schedule had ended",
}
_CODE: Final = re.compile(r"[A-Z]{2}[A-Z0-9]{2}")
_NAME: Final = re.compile(r"[a-z]+(_[a-z]+)+")


def explain_last_code(text: str) -> str:
    """Explain the reason that follows a text's last colon."""
    subject, colon, code = text.rpartition(": ")
    return f"{subject}{colon}{explain(code)}"


def explain(reason: str | None) -> str:
    """Return a reason in words. A bank's code is kept for reference: `AC04: the account is closed`."""
    code, _, rest = (reason or "").partition(" ")
    if code in _ISO_20022:
        return f"{code}: {_ISO_20022[code]}" + (f"; {rest}" if rest else "")
    if rest:
        return f"{code} {rest}"
    if _CODE.fullmatch(code):
        return f"the bank's code {code}; ask the bank what it means"
    return _OWN.get(code) or (code.replace("_", " ") if _NAME.fullmatch(code) else code)
