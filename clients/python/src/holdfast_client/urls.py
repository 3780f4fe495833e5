"""Detects a password that a URL parser would split, and then quote as a host, port or parameter."""

import re

# A virtual host that is merely named `a@b` does not match.
_HOST_AFTER_AUTHORITY = re.compile(r"[^/?#]*(/[^?#]*@[^?#]*[:/]|(/[^?#]*)?\?[^=]*@|[^#]*#.*@)")


def check_login(name: str, url: str) -> None:
    """Raise `ValueError` if an unencoded `/`, `?` or `#` ends a URL's authority before its host."""
    if _HOST_AFTER_AUTHORITY.match(url.partition("://")[2]):
        raise malformed(name)


def malformed(name: str) -> ValueError:
    """Return the error to raise in place of a parser's, which quotes a part of the URL."""
    return ValueError(
        f"{name} is malformed: check its host, port and parameters, and percent-encode special characters in"
        " a password (@ as %40, / as %2F, ? as %3F, # as %23)"
    )
