"""Links to the seller page and the buyer's page."""

import base64
import hashlib
import re
from datetime import datetime
from secrets import token_urlsafe

from holdfast_client.events import Event, SellerLink
from holdfast_client.keys import SigningKey
from holdfast_client.lenient import Id

_PROBLEM_URL = re.compile(r"https://[A-Za-z0-9._:\[\]-]+([/?#][!-~]*)?")
_MAX_URL_CHARACTERS = 512
_LOCALE = re.compile(r"[A-Za-z]{2,3}([_-][A-Za-z0-9]{1,8})*")


class LinkRequest:
    """A new token. `data` is the event that registers it, and has only its hash."""

    TYPE = "seller.link_requested"

    def __init__(self, seller_id: Id, page_url: str | None, return_url: str, locale: str | None) -> None:
        token = token_urlsafe(32)
        self._url = f"{_require(page_url)}/#{token}"
        link_id = hashlib.sha256(token.encode()).hexdigest()
        self.data = {"link_id": link_id, "seller_id": seller_id, "return_url": return_url, "locale": locale}

    def link(self, answer: Event) -> SellerLink:
        return SellerLink(self._url, datetime.fromisoformat(answer.data["expires_at"]))


def make_buyer_link(
    key: SigningKey, *, shop: str, order_id: str, page_url: str | None, problem_url: str, locale: str | None
) -> str:
    if not _PROBLEM_URL.fullmatch(problem_url) or len(problem_url) > _MAX_URL_CHARACTERS:
        raise ValueError(
            f"problem_url must be an https address of at most {_MAX_URL_CHARACTERS} ASCII characters,"
            " without spaces or a user name"
        )
    if locale is not None and not _LOCALE.fullmatch(locale):
        raise ValueError("locale must be a language tag, such as de or de-CH")
    content = f"{shop}\n{order_id}\n{problem_url}".encode()
    token = base64.urlsafe_b64encode(key.sign_buyer_link(content) + content).rstrip(b"=").decode()
    language = f"?locale={locale}" if locale else ""
    return f"{_require(page_url)}/order/{token}{language}"


def _require(page_url: str | None) -> str:
    if not page_url:
        raise ValueError("page_url is required, unless the shop's file has it")
    return page_url.rstrip("/")
