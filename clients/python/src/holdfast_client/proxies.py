"""Names the proxy variables behind an error. Their values can hold a password, and are never quoted."""

import os
from urllib.request import getproxies

import httpx

# httpx raises these for a variable that it cannot use, even if that does not apply to the API's address.
PROXY_ERRORS = (httpx.InvalidURL, ImportError, ValueError)


def describe_unusable_proxy() -> str:
    """Return the cause and the remedy, once creating an httpx client has raised one of `PROXY_ERRORS`."""
    proxies = getproxies()
    for scheme in ("http", "https", "all"):
        if not (url := proxies.get(scheme)):
            continue
        try:
            httpx.HTTPTransport(proxy=url if "://" in url else f"http://{url}").close()
        except ImportError:
            return f"{_variable(scheme)} names a SOCKS proxy. Install httpx[socks], or unset the variable"
        except PROXY_ERRORS:
            return (
                f"{_variable(scheme)} is not a proxy's URL. Give it the form http://HOST:PORT, and"
                " percent-encode special characters in a password"
            )
    return (
        f"{_variable('no')} has an entry that httpx cannot read, such as an IPv6 range or an address in"
        " brackets. Remove that entry"
    )


def mention_proxy(scheme: str) -> str:
    """Return a suffix for a connection's error if a proxy is set for this scheme, or else nothing."""
    proxies = getproxies()
    for candidate in (scheme, "all"):
        if proxies.get(candidate):
            return f" ({_variable(candidate)} is set)"
    return ""


def _variable(scheme: str) -> str:
    """Return the variable in the spelling that counts: lower case wins."""
    lower_case = f"{scheme}_proxy"
    spellings = [name for name in os.environ if name.lower() == lower_case]
    return max(spellings, default="the system's proxy setting")
