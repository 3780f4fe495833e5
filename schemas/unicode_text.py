"""Text rules that do not depend on the Python version.

Each Python version has its own Unicode tables: 14 in Python 3.11, 17 in 3.15. Workers on different versions
could normalise one password differently. So text is normalised as in Unicode 14, and control characters and
line separators are listed here instead of looked up.
"""

import re
import unicodedata
from typing import Final

# Code points newer than Unicode 14 that take part in composition or canonical order (Unicode 15 to 17).
# To Unicode 14 they are unassigned: they keep their place, and nothing composes across them.
NEWER_THAN_UNICODE_14: Final = (
    "\U00000897\U000105c9\U000105d2\U000105da\U000105e4\U00010d69-\U00010d6d\U00010efd-\U00010eff"
    "\U00011382-\U00011385\U0001138b\U0001138e\U00011390-\U00011391\U000113b8\U000113bb\U000113c2"
    "\U000113c5\U000113c7-\U000113c9\U000113ce-\U000113d0\U00011f41-\U00011f42\U0001611e-\U00016129"
    "\U0001612f\U00016d63\U00016d67-\U00016d6a\U0001e08f\U0001e4ec-\U0001e4ef\U0001e5ee-\U0001e5ef"
    "\U00001acf-\U00001add\U00001ae0-\U00001aeb\U00010efa-\U00010efb\U0001e6e3\U0001e6e6\U0001e6ee-\U0001e6ef"
    "\U0001e6f5"
)
_NEWER: Final = re.compile(f"([{NEWER_THAN_UNICODE_14}])")
# Unicode fixes these categories for ever (Cc, Cs, Zl, Zp).
_UNPRINTABLE: Final = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")


def nfc(text: str) -> str:
    """Return the text in Unicode 14's normalization form C, whichever Unicode this Python knows."""
    if _NEWER.search(text) is None:
        return unicodedata.normalize("NFC", text)
    return "".join(unicodedata.normalize("NFC", part) for part in _NEWER.split(text))


def is_one_line(text: str) -> bool:
    """Whether the text has no control character, line or paragraph separator, or lone surrogate."""
    return _UNPRINTABLE.search(text) is None


# Characters that banks do not accept in a payment: invisible direction and joining marks, private use areas,
# symbols and emoji. Listed explicitly, for the reason above.
_UNNAMEABLE: Final = (
    "[\u00a9\u00ad\u00ae\u0600-\u0605\u061c\u06dd\u070f\u08e2\u180e\u200b-\u200f\u202a-\u202e\u2060-\u206f\u20e3"
    "\u2122\u2190-\u2bff\u3030\ue000-\uf8ff\ufdd0-\ufdef\ufe00-\ufe0f\ufeff\ufff9-\uffff"
    "\U000110bd\U000110cd\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U0001f000-\U0001fbff"
    "\U000e0000-\U000e007f\U000f0000-\U0010ffff]"
)
# The ranges of letters and digits, including unassigned code points. `isalnum` would depend on the Python
# version.
_LETTER: Final = (
    "[0-9A-Za-z\u00aa\u00b5\u00ba\u00c0-\u00d6\u00d8-\u00f6\u00f8-\u02c1\u0370-\u1aaf\u1b00-\u1dbf\u1e00-\u1fff\u2c00-\u2ddf"
    "\u3005-\u3007\u3021-\u3029\u3031-\u3035\u3040-\ud7ff\uf900-\ufdff\ufe70-\ufefe\uff10-\uff19\uff21-\uff3a\uff41-\uff5a"
    "\uff66-\uffdc\U00010000-\U0001cfff\U0001d400-\U0001efff\U00020000-\U0003ffff]"
)


def is_nameable(text: str) -> bool:
    """Whether a bank could accept this name: it has a letter or digit, and no forbidden character."""
    # Both patterns take milliseconds to compile, and most processes never use them.
    return bool(re.search(_LETTER, text)) and is_one_line(text) and not re.search(_UNNAMEABLE, text)
