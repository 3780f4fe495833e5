"""IBANs (ISO 13616): their check digits and countries, and finding them in text."""

import re

from schwifty import IBAN
from stdnum.iso7064 import mod_97_10

from schemas.countries import COUNTRIES

_SHAPE = re.compile(r"[A-Z]{2}[0-9]{2}[A-Z0-9]{11,30}")
# Swiss and Liechtenstein IBANs whose bank number is from 30000 to 31999.
_QR_IBAN = re.compile(r"(?:CH|LI)[0-9]{2}3[01][0-9]{3}[A-Z0-9]{12}")
_EEA_CODES = "AT BE BG CY CZ DE DK EE ES FI FR GR HR HU IE IS IT LI LT LU LV MT NL NO PL PT RO SE SI SK"
# Territories have the IBANs of their country: Jersey's begin with GB.
_OTHER_SEPA_CODES = "AD AL CH GB GI MC MD ME MK RS SM VA"
EEA = frozenset(_EEA_CODES.split())
SEPA_AREA = EEA | frozenset(_OTHER_SEPA_CODES.split())


def _compact(number: str) -> str:
    return "".join(number.split()).upper()


def is_iban(number: str) -> bool:
    """Whether a number has an IBAN's form and check digits."""
    compact = _compact(number)
    if not (number.isascii() and _SHAPE.fullmatch(compact)):
        return False
    return mod_97_10.is_valid(compact[4:] + compact[:4])


def is_other_account(shown: str, sent: str) -> bool:
    """Whether a bank shows another account than was sent, and not that one in another form.

    `DE89 3704 0044 0532 0130 00` may be shown as `532013000`, as `37040044/532013000` or as `DE89****3000`.
    """
    if is_iban(shown) and is_iban(sent):
        return _compact(shown) != _compact(sent)
    return not (_is_part_of(shown, sent) or _is_part_of(sent, shown))


def _is_part_of(number: str, other: str) -> bool:
    """Whether the other number has each group of this one's digits, apart from leading zeros."""
    other_digits = re.sub("[^0-9]", "", other)
    return all(group.lstrip("0") in other_digits for group in re.findall("[0-9]+", number))


def is_qr_iban(number: str) -> bool:
    """Whether a number is a QR-IBAN, which accepts only payments with the reference of a Swiss QR-bill."""
    return is_iban(number) and _QR_IBAN.fullmatch(_compact(number)) is not None


def check_digits(country: str, account: str) -> str:
    """Return the two digits that make an IBAN of a country's code and a national account number."""
    return mod_97_10.calc_check_digits(account + country)


def find_ibans(text: str) -> list[str]:
    """Return the words of a text that are IBANs, with the length and format of their country."""
    words = re.findall(rf"(?<![A-Za-z0-9]){_SHAPE.pattern}(?![A-Za-z0-9])", text)
    return [word for word in words if is_iban(word) and IBAN(word, allow_invalid=True).is_valid]


def iban_country(number: str) -> str:
    """Return the country of an IBAN; empty for any other number."""
    return _compact(number)[:2] if is_iban(number) else ""


def check_iban(number: str) -> str:
    """
    Return an account number unchanged, unless it is a mistyped IBAN.

    Raises:
        ValueError: it has an IBAN's form and wrong check digits.
    """
    compact = _compact(number)
    if _SHAPE.fullmatch(compact) and compact[:2] in COUNTRIES and not is_iban(compact):
        raise ValueError(f"the IBAN's check digits {compact[2:4]} do not match the rest: it is mistyped")
    return number
