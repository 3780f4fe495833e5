"""The security headers of the console's responses."""

from collections.abc import Mapping
from typing import Final

from holdfast.web_protection import ISOLATING_HEADERS, Site

# The console has no script at all. Pico draws its icons from `data:` images.
_POLICY: Final = (
    "default-src 'none'; style-src 'self'; img-src 'self' data:; form-action 'self'; frame-ancestors 'none';"
    " base-uri 'none'"
)
HEADERS: Final[Mapping[str, str]] = {"Content-Security-Policy": _POLICY, **ISOLATING_HEADERS}
SITE: Final = Site("console", "the console", HEADERS)
