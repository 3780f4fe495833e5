"""National rules for the numbers of banks and accounts, where a mistake can be recognised."""

import re

# Each country's system of bank codes, from ISO 20022's ExternalClearingSystemIdentification1Code.
CLEARING_SYSTEMS = {
    "AT": "ATBLZ", "AU": "AUBSB", "CA": "CACPA", "CH": "CHBCC", "CN": "CNAPS", "DE": "DEBLZ", "ES": "ESNCC",
    "GB": "GBDSC", "GR": "GRBIC", "HK": "HKNCC", "IE": "IENCC", "IN": "INFSC", "IT": "ITNCC", "JP": "JPZGN",
    "NZ": "NZNCC", "PL": "PLKNR", "PT": "PTNCC", "RU": "RUCBC", "SE": "SESBA", "SG": "SGIBG", "TH": "THCBC",
    "TW": "TWNCC", "US": "USABA", "ZA": "ZANCC",
}  # fmt: skip
# As pain.001.001.03 defines it, which is stricter than later versions: one bad BIC would void a whole file.
STRICT_BIC = re.compile(r"[A-Z]{6}[A-Z2-9][A-NP-Z0-9](?:[A-Z0-9]{3})?", re.IGNORECASE | re.ASCII)
_US_WEIGHTS = (3, 7, 1) * 3


def is_bic(bank_code: str, country: str) -> bool:
    """Whether a bank code is the BIC of a bank, in this country; in any, if that is empty."""
    pattern = rf"[A-Z]{{4}}{country or '[A-Z]{2}'}[A-Z0-9]{{2}}(?:[A-Z0-9]{{3}})?"
    return bool(re.fullmatch(pattern, bank_code.upper()))


def find_bank_code_problem(country: str, bank_code: str) -> str | None:
    """Return what is wrong with a US routing number or a UK sort code; None for other countries."""
    digits = bank_code.replace("-", "")
    if country == "US" and not (
        re.fullmatch(r"[0-9]{9}", digits)
        and sum(int(digit) * weight for digit, weight in zip(digits, _US_WEIGHTS, strict=True)) % 10 == 0
    ):
        return "Input should be a routing number of 9 digits with a valid checksum"
    if country == "GB" and not re.fullmatch(r"[0-9]{6}", digits):
        return "Input should be a sort code of 6 digits"
    return None
