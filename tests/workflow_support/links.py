"""The seller page's key and links, for handler tests."""

import secrets

from msgspec import structs

from infra.crypto.page_keys import read_page_key
from infra.crypto.signatures import sign_v1a
from infra.messaging.signed_messages import SignedMessage
from ledger.ids import new_id
from schemas.envelope import SIGNATURE_HEADER
from schemas.seller_link_requested import link_id_of
from tests.workflow_support.events import an_event

RETURN_URL = "https://acme.example.com/account"
_PAGE_KEY = read_page_key("cGFnZSBrZXkgb2YgaGFuZGxlciB0ZXN0cyBvbmx5LiE=")
_key_ids = {}


def enable_page(harness, shop):
    """Register the page's key for a shop, as `holdfast shop page enable` does."""
    _key_ids[shop] = new_id()
    harness.execute(
        """
        INSERT INTO sender_keys (key_id, sender_kind, sender_id, scheme, public_key, scopes, not_before)
        VALUES (:id, 'shop', :shop, 'v1a', :key, '{agent}', clock_timestamp())
        """,
        id=_key_ids[shop],
        shop=shop,
        key=_PAGE_KEY.public_key().public_bytes_raw(),
    )


def link_requested(shop, seller, token=None, *, event_id=None, **changes):
    data = {"link_id": link_id_of(token or secrets.token_urlsafe(32)), "seller_id": seller}
    data |= {"return_url": RETURN_URL, **changes}
    return an_event(f"/shops/{shop}", "seller.link_requested", data, event_id=event_id)


def add_link(harness, shop, seller, **changes):
    """Request a link; return its token."""
    token = secrets.token_urlsafe(32)
    [answer] = harness.send_seller_requests(link_requested(shop, seller, token, **changes))
    assert answer.type == "seller.link_created", answer
    return token


def by_agent(event):
    """Return an event as the page's key signs it."""
    message = event.message
    signature = sign_v1a(_PAGE_KEY, message.webhook_id, message.timestamp, message.body)[SIGNATURE_HEADER]
    key_id = str(_key_ids.get(event.sender_id, new_id()))
    signed = SignedMessage(
        webhook_id=message.webhook_id,
        timestamp=message.timestamp,
        signature=signature,
        key_id=key_id,
        body=message.body,
    )
    return structs.replace(event, message=signed, is_agent=True)
