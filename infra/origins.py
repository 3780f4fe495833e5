"""The web origin of a configured URL, on which pages and the check of passkeys must agree."""

from typing import Final

from pydantic import HttpUrl

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


def origin_of(url: HttpUrl) -> str:
    """Return an address's origin as browsers write it."""
    port = "" if url.port == _DEFAULT_PORTS[url.scheme] else f":{url.port}"
    return f"{url.scheme}://{url.host}{port}"
