"""Separates a bank's reason code from its free text, which may name the payee."""

import re

# ISO 20022's code for a reason that is given as text.
NARRATIVE = "NARR"
# Such as R03, 901 or ACCOUNT_CLOSED. Names have no digit or underscore, and accounts have more digits.
_OWN_CODE = re.compile(r"(?=.*[0-9_])(?!(?:[^0-9]*[0-9]){7})[A-Za-z0-9_.-]{1,35}")
_ISO_CODE = re.compile(r"[A-Z]{4}")


def reason_code(reason: str) -> str:
    """Return the code with which a bank's reason begins: `NARR` if there is only text, and empty for none."""
    if not reason.strip():
        return ""
    words = re.split(r"[\s/:,]+", reason.strip())
    is_code = _OWN_CODE.fullmatch(words[0]) or (len(words) == 1 and _ISO_CODE.fullmatch(words[0]))
    return words[0] if is_code else NARRATIVE
