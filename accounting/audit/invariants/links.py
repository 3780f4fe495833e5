"""Links to the seller page are those that shops signed."""

from typing import Final

from accounting.audit.invariants.check import Check
from accounting.audit.invariants.signed_content import LINK_HASH

_LINKS_MATCH_THEIR_EVENTS: Final = f"""
    SELECT 'link of ' || l.shop_id || '/' || l.seller_id AS example,
           l.expires_at > l.created_at + interval '30 minutes' OR NOT EXISTS (
               SELECT FROM inbox AS i
               WHERE (i.source, i.event_id) = ('/shops/' || l.shop_id || '#sellers', l.event_id)
                 AND (i.type, i.received_at) = ('seller.link_requested', l.created_at)
                 AND i.content_hash = {LINK_HASH}
           ) AS broken
    FROM seller_links AS l
"""

CHECKS: Final = (
    Check(
        6,
        "links_match_their_events",
        "each link to the seller page is one that its shop signed, and lasts at most 30 minutes",
        _LINKS_MATCH_THEIR_EVENTS,
    ),
)
