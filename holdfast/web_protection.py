"""What the sites for browsers share: checks of every request before it is routed, and security headers."""

from collections.abc import Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

from pydantic import HttpUrl
from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from holdfast.web_server import Listener, Network, is_proxy, read_address, read_proxies
from infra.origins import origin_of
from infra.production import is_loopback
from infra.settings import SettingsError, variable_of

ISOLATING_HEADERS: Final[Mapping[str, str]] = {
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}


@dataclass(frozen=True, slots=True)
class Site:
    """A site's settings prefix, such as `console`, its name in messages, and the headers of its responses."""

    name: str
    title: str
    headers: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Exposure:
    """A site's network configuration: how browsers reach it."""

    # The only host name that requests may have; None accepts the names of loopback.
    host: str | None
    is_https: bool
    # If there are any, only they may connect, and they name the client in `X-Forwarded-For`.
    proxies: tuple[Network, ...]
    # The `Origin` that forms must have, as browsers write it; None accepts that of the request's `Host`.
    origin: str | None = None
    # A second `Host` header that is served, as an origin of its own.
    alias: str | None = None


def check_exposure(listener: Listener, listed_proxies: str | None, url: HttpUrl | None) -> Exposure:
    """
    Check that credentials cannot cross a network unencrypted; `url` is the address that browsers open.

    Raises:
        SettingsError: credentials could travel unencrypted, or the settings contradict each other.
    """
    proxies = read_proxies(listener, listed_proxies)
    has_tls = listener.tls_certificate is not None
    variable = f"{variable_of(listener.name)}_URL"
    if url is None and (proxies or not is_loopback(listener.address)):
        raise SettingsError(f"{variable}: is not set (example: https://{listener.name}.example.com)")
    if url is None:
        return Exposure(None, has_tls, proxies)
    if url.path not in {None, "/"} or url.query or url.username:
        raise SettingsError(f"{variable}: must have only a scheme, a host and a port")
    if url.scheme != "https" and (has_tls or proxies or not is_loopback(url.host or "")):
        raise SettingsError(f"{variable}: must be https, except on loopback without TLS")
    return Exposure((url.host or "").strip("[]"), url.scheme == "https", proxies, origin_of(url))


class Protection:
    """ASGI middleware that refuses requests not from the proxy, wrong Host headers and cross-origin forms."""

    def __init__(self, app: ASGIApp, exposure: Exposure, site: Site) -> None:
        self._app = app
        self._site = site
        self._exposure = exposure

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(self._site.headers)
                headers["Cache-Control"] = "no-cache" if scope["path"].startswith("/static/") else "no-store"
                if self._exposure.is_https:
                    headers["Strict-Transport-Security"] = "max-age=31536000"
            await send(message)

        given = Headers(scope=scope)
        refusal = self._refuse(scope, given)
        if refusal is None and self._exposure.proxies:
            scope["client"] = (self._find_client(scope["client"][0], given), 0)
        await (refusal or self._app)(scope, receive, send_with_headers)

    def _find_client(self, peer: str, headers: Headers) -> str:
        """
        Return the last address in `X-Forwarded-For` that is not a listed proxy.

        Each proxy appends the address that it saw, so the client may have written any earlier one.
        """
        client = peer
        for entry in reversed(",".join(headers.getlist("x-forwarded-for")).split(",")):
            if (address := read_address(entry.strip())) is None:
                break
            client = str(address)
            if not is_proxy(client, self._exposure.proxies):
                break
        return client

    def _refuse(self, scope: Scope, headers: Headers) -> PlainTextResponse | None:
        exposure = self._exposure
        site = self._site
        host = headers.get("host", "")
        if exposure.proxies and not is_proxy(scope["client"][0], exposure.proxies):
            return PlainTextResponse(f"Open {site.title} through its proxy.\n", HTTPStatus.FORBIDDEN)
        is_alias = host == exposure.alias
        if not (is_alias or self._is_own(host)):
            message = f"Unknown host. Open the address in {variable_of(site.name)}_URL.\n"
            return PlainTextResponse(message, HTTPStatus.MISDIRECTED_REQUEST)
        # A proxy may drop the port from `Host`, so the configured address decides.
        configured = None if is_alias else exposure.origin
        own_origin = configured or f"{'https' if exposure.is_https else 'http'}://{host}"
        if scope["method"] == "POST" and headers.get("origin", own_origin) != own_origin:
            message = f"The form was sent from another site. Open {site.title} at {own_origin}.\n"
            return PlainTextResponse(message, HTTPStatus.FORBIDDEN)
        return None

    def _is_own(self, host: str) -> bool:
        try:
            parts = urlsplit(f"//{host}")
        except ValueError:
            return False
        name = parts.hostname or ""
        if parts.netloc != host or "@" in host:
            return False
        return is_loopback(name) if self._exposure.host is None else name == self._exposure.host
