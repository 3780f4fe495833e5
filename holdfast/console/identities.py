"""Binds each database login to the person whom an authenticating proxy, such as oauth2-proxy, has named."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from starlette.datastructures import Headers

from infra.settings import Settings, SettingsError

_HEADER: Final = re.compile(r"[A-Za-z][A-Za-z0-9-]*")
_PAIR: Final = re.compile(r"\s*([!-~]+)\s*=\s*([^\s=]+)\s*")


class UnknownIdentity(Exception):
    """The proxy has named nobody, or somebody without a login; the message is shown to them."""


@dataclass(frozen=True, slots=True)
class Identities:
    """The header in which the proxy names the visitor, and each identity's login by its lower case."""

    header: str
    logins: Mapping[str, str]

    def login_of(self, headers: Headers) -> str:
        """
        Return the only login that this request may use. The request must have come from a listed proxy.

        Raises:
            UnknownIdentity: the header is missing or repeated, or names nobody who is listed.
        """
        identities = headers.getlist(self.header)
        if len(identities) != 1 or not identities[0]:
            raise UnknownIdentity(f"The proxy must name you in one `{self.header}` header. Tell an admin.")
        if (login := self.logins.get(identities[0].lower())) is None:
            raise UnknownIdentity(
                f"{identities[0]} has no login here. An admin adds it to `HOLDFAST_CONSOLE_IDENTITIES`."
            )
        return login


def read_identities(settings: Settings) -> Identities | None:
    """
    Return None if no proxy authenticates the console's visitors.

    Raises:
        SettingsError: a setting is invalid, or anybody could send the header.
    """
    header = settings.console_identity_header
    listed = settings.console_identities
    if not header and not listed:
        return None
    if not header or not listed:
        raise SettingsError(
            "HOLDFAST_CONSOLE_IDENTITY_HEADER and HOLDFAST_CONSOLE_IDENTITIES: set both or neither"
        )
    if not _HEADER.fullmatch(header):
        raise SettingsError(
            "HOLDFAST_CONSOLE_IDENTITY_HEADER: is no header name (example: X-Forwarded-Email)"
        )
    if not settings.console_proxies:
        raise SettingsError(
            "HOLDFAST_CONSOLE_IDENTITY_HEADER: needs HOLDFAST_CONSOLE_PROXIES, or anybody could send it"
        )
    logins: dict[str, str] = {}
    for pair in listed.split(","):
        if (found := _PAIR.fullmatch(pair)) is None:
            raise SettingsError(
                f"HOLDFAST_CONSOLE_IDENTITIES: {pair!r} is not IDENTITY=LOGIN (example: ada@example.com=ada)"
            )
        # One person with two logins would be both operators of an approval.
        if logins.setdefault(found[1].lower(), found[2]) != found[2]:
            raise SettingsError(f"HOLDFAST_CONSOLE_IDENTITIES: {found[1]} has two logins")
    return Identities(header, logins)
