"""SQL for links to the seller page. A token is never stored, and never sent to the database."""

from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, select, text, update

from infra.postgres.arrays import text_array
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import seller_links
from ledger.ids import SellerId, ShopId
from schemas.event_data import AGENT_SCOPE
from schemas.seller_link_requested import link_id_of


def _is_page_key(key: str) -> str:
    return f"{key}.sender_kind = 'shop' AND '{AGENT_SCOPE}' = ANY({key}.scopes) AND {key}.revoked_at IS NULL"


def _is_active_page_key(key: str) -> str:
    return f"""{_is_page_key(key)} AND {key}.not_before <= clock_timestamp()
        AND ({key}.not_after IS NULL OR clock_timestamp() < {key}.not_after)"""


def _is_unrevoked(link: str) -> str:
    """
    Return the SQL condition that nothing but its expiry has ended a link.

    Revoking the shop's key that requested it does. So does disabling the page: enabling it again registers a
    key that is younger than the link.
    """
    return f"""{link}.ended_at IS NULL
        AND NOT EXISTS (
            SELECT FROM sender_keys AS signer
            WHERE signer.key_id = {link}.key_id AND signer.revoked_at IS NOT NULL)
        AND EXISTS (
            SELECT FROM sender_keys AS older
            WHERE older.sender_id = {link}.shop_id AND {_is_page_key("older")}
              AND older.not_before <= {link}.created_at)"""


@dataclass(frozen=True, slots=True)
class Link:
    link_id: str
    shop_id: ShopId
    seller_id: SellerId
    event_id: str
    key_id: UUID | None
    return_url: str
    locale: str | None
    created_at: datetime
    expires_at: datetime


@dataclass(frozen=True, slots=True)
class LiveLink:
    """A link that opens the page now."""

    link_id: str
    shop_id: ShopId
    shop_name: str
    seller_id: SellerId
    return_url: str
    locale: str | None
    expires_at: datetime


class Arrival(NamedTuple):
    """A request of the seller page, with the earliest time at which it can have reached the broker."""

    shop_id: str
    seller_id: str
    earliest_at: datetime
    is_replayed: bool


_LINK_COLUMNS: Final = [seller_links.c[name] for name in Link.__dataclass_fields__]


def insert_links(connection: Connection, links: Sequence[Link]) -> dict[str, Link]:
    """Add the links whose ids are new, the first of each id; return the stored links by id."""
    new = {link.link_id: link for link in reversed(links)}
    insert_rows(connection, seller_links, [asdict(new[id_]) for id_ in sorted(new)], skip_existing=True)
    stored = connection.execute(select(*_LINK_COLUMNS).where(seller_links.c.link_id.in_(new)))
    return {row.link_id: Link(**row._asdict()) for row in stored}


def find_live_link(connection: Connection, token: str) -> LiveLink | None:
    """Return the link that a token opens now; None if it is unknown or over, or its shop is suspended."""
    row = connection.execute(
        text(f"""
            SELECT link_id, shop_id, coalesce(s.page_name, shop_id), seller_id, return_url, locale, expires_at
            FROM seller_links AS l JOIN shops AS s USING (shop_id)
            WHERE link_id = :id AND clock_timestamp() < expires_at AND {_is_unrevoked("l")}
              AND s.state = 'active'
              AND EXISTS (
                  SELECT FROM sender_keys AS k WHERE k.sender_id = l.shop_id AND {_is_active_page_key("k")})
        """),
        {"id": link_id_of(token)},
    ).one_or_none()
    if row is None:
        return None
    link_id, shop_id, shop_name, seller_id, return_url, locale, expires_at = row
    return LiveLink(
        link_id=link_id,
        shop_id=shop_id,
        shop_name=shop_name,
        seller_id=seller_id,
        return_url=return_url,
        locale=locale,
        expires_at=expires_at,
    )


def find_linked(connection: Connection, arrivals: Sequence[Arrival]) -> list[bool]:
    """
    Return for each request whether its seller may have had a live link when it arrived.

    A replayed request's arrival is unknown. It may have been in time for every link that was not drained at
    the restore point.
    """
    return list(
        connection.scalars(
            text(f"""
                SELECT EXISTS (
                    SELECT FROM seller_links AS l
                    WHERE (l.shop_id, l.seller_id) = (given.shop_id, given.seller_id)
                      AND (given.earliest_at < l.expires_at
                           OR given.is_replayed AND (l.drained_at IS NULL OR l.drained_at > (
                               SELECT since FROM replays ORDER BY replay_id DESC LIMIT 1)))
                      AND {_is_unrevoked("l")})
                FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:times AS timestamptz[]),
                            CAST(:replayed AS boolean[]))
                    WITH ORDINALITY AS given(shop_id, seller_id, earliest_at, is_replayed, place)
                ORDER BY place
            """),
            {
                "shops": [arrival.shop_id for arrival in arrivals],
                "sellers": [arrival.seller_id for arrival in arrivals],
                "times": [arrival.earliest_at for arrival in arrivals],
                "replayed": [arrival.is_replayed for arrival in arrivals],
            },
        )
    )


def find_shops_with_page(connection: Connection, shop_ids: Collection[str]) -> set[str]:
    """Return those of these shops whose seller page is enabled."""
    return set(
        connection.scalars(
            text(f"""
                SELECT sender_id FROM sender_keys AS k
                WHERE sender_id = ANY(CAST(:shops AS text[])) AND {_is_active_page_key("k")}
            """),
            {"shops": text_array(list(shop_ids))},
        )
    )


def find_page_shops(connection: Connection, public_key: bytes) -> set[str]:
    """Return the shops for which a `sellers` process with this raw public key may sign now."""
    return set(
        connection.scalars(
            text(f"""
                SELECT sender_id FROM sender_keys AS k WHERE public_key = :key AND {_is_active_page_key("k")}
            """),
            {"key": public_key},
        )
    )


def end_links(connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime) -> int:
    """End a seller's links, also for requests that are still queued; return how many were ended."""
    links = update(seller_links).filter_by(shop_id=shop_id, seller_id=seller_id, ended_at=None)
    return connection.execute(links.values(ended_at=now)).rowcount


def mark_drained(connection: Connection, *, processed_until: datetime, limit: int) -> int:
    """Mark the links that expired before the watermark of the page's queues; return how many."""
    return connection.execute(
        text("""
            UPDATE seller_links SET drained_at = clock_timestamp()
            WHERE link_id IN (
                SELECT link_id FROM seller_links WHERE drained_at IS NULL AND expires_at <= :until
                LIMIT :limit FOR UPDATE SKIP LOCKED)
        """),
        {"until": processed_until, "limit": limit},
    ).rowcount


def delete_old_links(connection: Connection, *, limit: int) -> int:
    """Delete links that expired more than 90 days ago; return how many."""
    return int(
        connection.execute(text("SELECT delete_old_seller_links(:limit)"), {"limit": limit}).scalar_one()
    )
