"""
The encoding that a file's first bytes state, as appendix F of XML 1.0 describes it.

`lenient_text` reads stored files with these functions, so their results must not change.
"""

import re
from typing import Final

# By byte order mark, or by the zeros between the first characters.
_WIDE: Final = (
    (rb"\xff\xfe\x00\x00|\x00\x00\xfe\xff", "utf-32"),
    (rb"\xff\xfe|\xfe\xff", "utf-16"),
    (rb"(?:[^\x00]\x00){2}", "utf-16-le"),
    (rb"(?:\x00[^\x00]){2}", "utf-16-be"),
)
_DECLARED: Final = re.compile(rb"""\s*<\?xml[^>]*?encoding\s*=\s*["']([A-Za-z0-9_.-]{1,40})["']""")


def wide_encoding(head: bytes) -> str | None:
    """Return the form of UTF-16 or UTF-32 that a file's first bytes show; None for any other encoding."""
    return next((encoding for pattern, encoding in _WIDE if re.match(pattern, head)), None)


def declared_encoding(head: bytes) -> str | None:
    """Return the encoding in the XML declaration with which a file begins."""
    declared = _DECLARED.match(head)
    return None if declared is None else declared[1].decode()
