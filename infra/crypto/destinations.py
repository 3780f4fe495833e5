"""
Masking of payout destinations: enough to recognise an account, too little to use it.

The full destination is stored only encrypted; the masked form may be shown, but never enters the hash chain.
"""

import json
from collections.abc import Mapping
from typing import Final
from uuid import UUID

from ledger.ids import SellerId, ShopId

# Takes the place of the masked number once a destination is overwritten.
ERASED_MASK: Final = "erased"
_ELLIPSIS: Final = "…"
_SHOWN_AT_EACH_END: Final = 4
# At most one third of a short account number is shown, so that the rest cannot be guessed.
_SHOWN_PART: Final = 3


def destination_context(shop_id: ShopId, seller_id: SellerId, destination_id: str) -> str:
    """Return the encryption context that binds a destination to its row, so it cannot be moved."""
    return json.dumps(["destination", shop_id, seller_id, destination_id])


def verified_name_context(shop_id: str, seller_id: str, verdict_id: UUID) -> str:
    """Return the encryption context that binds a verified name to its verdict."""
    return json.dumps(["verified name", shop_id, seller_id, str(verdict_id)])


def mask_destination(destination: Mapping[str, object]) -> str:
    """
    Return `DE89…3000` for an IBAN, `US …6789` for another account; never the holder's name.

    Args:
        destination: `type` is `iban` (then `iban`) or `bank_account` (then `country`, `account_number`).

    Raises:
        ValueError: the destination's type is unknown.
    """
    match destination.get("type"):
        case "iban":
            return mask_iban(str(destination["iban"]))
        case "bank_account":
            return f"{destination['country']} {mask_account(str(destination['account_number']))}"
        case _:
            raise ValueError("a destination is an iban or a bank_account")


def mask_iban(iban: str) -> str:
    """Return country, check digits and the last four: `DE89…3000`. The shortest IBAN has 15 characters."""
    compact = "".join(iban.split()).upper()
    if len(compact) <= _SHOWN_PART * _SHOWN_AT_EACH_END:
        return mask_account(compact)
    return f"{compact[:_SHOWN_AT_EACH_END]}{_ELLIPSIS}{compact[-_SHOWN_AT_EACH_END:]}"


def mask_account(number: str) -> str:
    """Return the end of an account number, never more than a third of it: `…6789`."""
    compact = "".join(number.split())
    shown = min(_SHOWN_AT_EACH_END, len(compact) // _SHOWN_PART)
    return _ELLIPSIS + (compact[-shown:] if shown else "")
