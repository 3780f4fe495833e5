"""Checks of every request before it is routed, and the security headers of every response."""

from collections.abc import Mapping
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from holdfast.console.config import Exposure
from holdfast.web_server import is_proxy, read_address
from infra.production import is_loopback

# The console has no script at all. Pico draws its icons from `data:` images.
_POLICY: Final = (
    "default-src 'none'; style-src 'self'; img-src 'self' data:; form-action 'self'; frame-ancestors 'none';"
    " base-uri 'none'"
)
HEADERS: Final[Mapping[str, str]] = {
    "Content-Security-Policy": _POLICY,
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}


class Protection:
    """ASGI middleware that refuses requests not from the proxy, wrong Host headers and cross-origin forms."""

    def __init__(self, app: ASGIApp, exposure: Exposure) -> None:
        self._app = app
        self._exposure = exposure

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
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
        exposure, host = self._exposure, headers.get("host", "")
        if exposure.proxies and not is_proxy(scope["client"][0], exposure.proxies):
            return PlainTextResponse("Open the console through its proxy.\n", HTTPStatus.FORBIDDEN)
        if not self._is_own(host):
            message = "Unknown host. Open the address in HOLDFAST_CONSOLE_URL.\n"
            return PlainTextResponse(message, HTTPStatus.MISDIRECTED_REQUEST)
        # A proxy may drop the port from `Host`, so the configured address decides.
        own_origin = exposure.origin or f"{'https' if exposure.is_https else 'http'}://{host}"
        if scope["method"] == "POST" and headers.get("origin", own_origin) != own_origin:
            message = f"The form was sent from another site. Open the console at {own_origin}.\n"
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
