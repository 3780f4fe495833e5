"""
Links to the buyer's page. Nothing stores one: its token has the content, and the shop's signature of it.

A token is the base64url of the public key's first bytes, the signature and the content. The Python client
makes the same, and links in buyers' mailboxes must keep working, so the format never changes.
"""

import base64
import re
from dataclasses import dataclass, field
from typing import Annotated, Final

from pydantic import Field, HttpUrl

from holdfast.gateway.resources import OrderQuery, Resource
from infra.crypto.bearer_keys import BearerKey
from ledger.ids import OrderId, ShopId
from schemas.fields import EXTERNAL_ID_PATTERN, OWNER_ID_PATTERN, unanchored
from schemas.seller_link_requested import Locale

SCOPE: Final = "orders"
PAGE_PATH: Final = "/order/"
# An event's signed content begins with its id, which has no line feed.
_SIGNED_PREFIX: Final = b"holdfast buyer link\n"
_KEY_HINT_BYTES: Final = 4
_SIGNATURE_BYTES: Final = 64
_MAX_URL_CHARACTERS: Final = 512
# No user name, which could pass for the host.
_URL_PATTERN: Final = r"^https://[A-Za-z0-9._:\[\]-]+([/?#][!-~]*)?$"
_CONTENT: Final = re.compile(
    f"(?P<shop>{unanchored(OWNER_ID_PATTERN)})\n"
    f"(?P<order>{unanchored(EXTERNAL_ID_PATTERN)})\n"
    f"(?P<url>{unanchored(_URL_PATTERN)})"
)


class BuyerLinkQuery(OrderQuery):
    problem_url: Annotated[
        str,
        Field(
            max_length=_MAX_URL_CHARACTERS,
            pattern=_URL_PATTERN,
            description="Your https address at which the buyer reports a problem with this order.",
        ),
    ]
    locale: Annotated[Locale | None, Field(description="The page's language. Default: the browser's.")] = None


class BuyerLink(Resource):
    """A link to the buyer's page for one order. It can be made before the order, and does not expire."""

    url: str
    """The link. Anyone who has it can see the order's page."""


@dataclass(frozen=True, slots=True)
class Token:
    """A well-formed token, whose signature may or may not be valid."""

    shop_id: ShopId
    order_id: OrderId
    problem_url: str
    # The first bytes of the public key, so that only one of the shop's keys is tried.
    key_hint: bytes
    signature: bytes = field(repr=False)
    signed: bytes


def make_link(bearer: BearerKey, query: BuyerLinkQuery, page_url: HttpUrl) -> BuyerLink:
    content = f"{bearer.shop_id}\n{query.order_id}\n{query.problem_url}".encode()
    signature = bearer.private.sign(_SIGNED_PREFIX + content)
    token = base64.urlsafe_b64encode(bearer.public[:_KEY_HINT_BYTES] + signature + content, padded=False)
    language = f"?locale={query.locale}" if query.locale else ""
    return BuyerLink(url=f"{str(page_url).rstrip('/')}{PAGE_PATH}{token.decode()}{language}")


def parse_token(text: str) -> Token | None:
    """Return None if the text is not a token."""
    content_start = _KEY_HINT_BYTES + _SIGNATURE_BYTES
    try:
        raw = base64.urlsafe_b64decode(text, padded=False)
        content = _CONTENT.fullmatch(raw[content_start:].decode())
    except ValueError:
        return None
    if content is None or len(content["url"]) > _MAX_URL_CHARACTERS:
        return None
    return Token(
        shop_id=ShopId(content["shop"]),
        order_id=OrderId(content["order"]),
        problem_url=content["url"],
        key_hint=raw[:_KEY_HINT_BYTES],
        signature=raw[_KEY_HINT_BYTES:content_start],
        signed=_SIGNED_PREFIX + raw[content_start:],
    )
