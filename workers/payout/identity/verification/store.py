"""
SQL for verdicts on sellers' identities, and for their verified names.

Every verdict is kept. The view `seller_verifications` has the one that counts for each seller, so the order
in which they were recorded makes no difference.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, select, text, update

from infra.postgres.arrays import text_array
from infra.postgres.bulk import insert_rows
from infra.postgres.lookups import FENCE
from infra.postgres.tables import seller_verdicts, verified_names
from ledger.ids import SellerId, ShopId
from ledger.states import Verification
from workers.business_keys import SellerKey
from workers.payout.gate.store import gate_sql
from workers.payout.identity.destinations.store import DestinationKey

_GIVEN: Final = "unnest(CAST(:shops AS text[]), CAST(:sellers AS text[])) AS given(shop_id, seller_id)"
_GIVEN_DESTINATIONS: Final = """
    unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:destinations AS text[]))
        AS given(shop_id, seller_id, destination_id)"""
_IS_GIVEN: Final = (
    "(shop_id, seller_id, destination_id) = (given.shop_id, given.seller_id, given.destination_id)"
)
_NAME_OF_VERDICT: Final = """
    LEFT JOIN LATERAL (
        SELECT name_encrypted FROM verified_names
        WHERE (shop_id, seller_id, verdict_id) = (given.shop_id, given.seller_id, v.verdict_id) LIMIT 1
    ) AS n ON true"""


def _state_sql(verdict: str, now: str) -> str:
    return f"""CASE WHEN {verdict}.status IS DISTINCT FROM 'verified' THEN 'unverified'
                    WHEN {verdict}.valid_until <= {now} THEN 'expired' ELSE 'verified' END"""


def verification_state_sql(shop: str, seller: str, now: str = "statement_timestamp()") -> str:
    """SQL for a seller's `Verification`, given qualified columns; NULL if the shop does not require one."""
    return f"""(
        SELECT coalesce((SELECT {_state_sql("verdict", now)} FROM seller_verifications AS verdict
                         WHERE (verdict.shop_id, verdict.seller_id) = ({shop}, {seller})), 'unverified')
        FROM shops AS requiring
        WHERE requiring.shop_id = {shop} AND requiring.verification_since IS NOT NULL AND {seller} <> '')"""


def is_unverified_sql(shop: str, seller: str) -> str:
    """SQL for whether a seller must not be paid for lack of a valid verification; never NULL."""
    return f"coalesce({verification_state_sql(shop, seller)} <> 'verified', false)"


def _keys(sellers: Collection[SellerKey]) -> dict[str, object]:
    return {
        "shops": text_array([shop for shop, _ in sellers]),
        "sellers": text_array([seller for _, seller in sellers]),
    }


def find_verifications(
    connection: Connection, sellers: Iterable[SellerKey], *, at: datetime | None = None
) -> dict[SellerKey, Verification]:
    """Return the states of the sellers whose shops require verification; `at` is the time for expiry."""
    keys = set(sellers)
    if not keys:
        return {}
    now = "coalesce(CAST(:at AS timestamptz), statement_timestamp())"
    rows = connection.execute(
        text(
            f"SELECT given.*, {verification_state_sql('given.shop_id', 'given.seller_id', now)} FROM {_GIVEN}"
        ),
        {**_keys(keys), "at": at},
    )
    return {(shop, seller): Verification(state) for shop, seller, state in rows if state is not None}


def find_unverified(
    connection: Connection, sellers: Iterable[SellerKey], *, at: datetime | None = None
) -> set[SellerKey]:
    """Return the sellers who must not be paid for lack of a valid verification."""
    states = find_verifications(connection, sellers, at=at)
    return {seller for seller, state in states.items() if state is not Verification.VERIFIED}


def find_verification(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> Verification | None:
    """Return a seller's state; None if the shop does not require verification."""
    return find_verifications(connection, [(shop_id, seller_id)]).get((shop_id, seller_id))


@dataclass(frozen=True, slots=True)
class CurrentVerdict:
    """The verdict that counts for a seller, as `holdfast seller show --json` prints it."""

    state: str
    decided_at: datetime
    valid_until: datetime | None
    reference: str | None
    by_operators: bool


def find_verdict(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> CurrentVerdict | None:
    """Return the verdict that counts for a seller, for display; None if there is none."""
    row = connection.execute(
        text(f"""
            SELECT {_state_sql("v", "statement_timestamp()")} AS state, decided_at, valid_until, reference,
                   event_id IS NULL AS by_operators
            FROM seller_verifications AS v WHERE (shop_id, seller_id) = (:shop, :seller)
        """),
        {"shop": shop_id, "seller": seller_id},
    ).one_or_none()
    return None if row is None else CurrentVerdict(**row._asdict())


@dataclass(frozen=True, slots=True)
class IdentityVerdict:
    """A verdict to record; `event_id` is None for one by operators."""

    verdict_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    status: str
    decided_at: datetime
    valid_until: datetime | None
    reference: str | None
    event_id: str | None


def insert_verdicts(connection: Connection, verdicts: Sequence[IdentityVerdict], *, now: datetime) -> None:
    insert_rows(
        connection, seller_verdicts, [{**asdict(verdict), "recorded_at": now} for verdict in verdicts]
    )


def insert_names(
    connection: Connection, names: Sequence[tuple[IdentityVerdict, bytes]], *, now: datetime
) -> None:
    rows = [
        {
            **{column: getattr(verdict, column) for column in ("shop_id", "seller_id", "verdict_id")},
            "name_encrypted": encrypted,
            "recorded_at": now,
        }
        for verdict, encrypted in names
    ]
    insert_rows(connection, verified_names, rows)


def lift_revocation(connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime) -> None:
    """End the precedence of an operator's `unverified` verdict over all others."""
    connection.execute(
        update(seller_verdicts)
        .filter_by(shop_id=shop_id, seller_id=seller_id, status="unverified", event_id=None, lifted_at=None)
        .values(lifted_at=now)
    )


class NamedVerdict(NamedTuple):
    shop_id: ShopId
    seller_id: SellerId
    verdict_id: UUID
    status: str
    decided_at: datetime
    recorded_at: datetime
    name_encrypted: bytes | None


def list_verdicts(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[NamedVerdict]:
    """Return all of a seller's verdicts with their encrypted names, the earliest decision first."""
    v = seller_verdicts.c
    n = verified_names.c
    is_its_name = (n.shop_id == v.shop_id) & (n.seller_id == v.seller_id) & (n.verdict_id == v.verdict_id)
    rows = connection.execute(
        select(v.shop_id, v.seller_id, v.verdict_id, v.status, v.decided_at, v.recorded_at, n.name_encrypted)
        .outerjoin_from(seller_verdicts, verified_names, is_its_name)
        .where(v.shop_id == shop_id, v.seller_id == seller_id)
        .order_by(v.decided_at, v.verdict_id)
    )
    return [NamedVerdict(**row._asdict()) for row in rows]


class Holder(NamedTuple):
    shop_id: ShopId
    seller_id: SellerId
    destination_id: str
    details_encrypted: bytes
    verdict_id: UUID
    name_encrypted: bytes | None


def find_holders(connection: Connection, keys: Collection[DestinationKey]) -> list[Holder]:
    """Return destinations with their sellers' verified names, if their shops require verification."""
    rows = connection.execute(
        text(f"""
            SELECT given.*, d.details_encrypted, v.verdict_id, n.name_encrypted
            FROM {_GIVEN_DESTINATIONS}
            JOIN shops AS s ON s.shop_id = given.shop_id AND s.verification_since IS NOT NULL
            CROSS JOIN LATERAL (
                SELECT details_encrypted FROM destinations WHERE {_IS_GIVEN} AND removed_at IS NULL LIMIT 1
            ) AS d
            CROSS JOIN LATERAL (
                SELECT verdict_id, status FROM seller_verifications
                WHERE (shop_id, seller_id) = (given.shop_id, given.seller_id) LIMIT 1) AS v
            {_NAME_OF_VERDICT}
            WHERE v.status = 'verified'
        """),
        _destination_keys(keys),
    )
    return [Holder(**row._asdict()) for row in rows]


class ApprovedMismatch(NamedTuple):
    shop_id: ShopId
    seller_id: SellerId
    destination_id: str
    verdict_id: UUID
    name_encrypted: bytes | None


def find_approved_mismatches(
    connection: Connection, keys: Collection[DestinationKey]
) -> list[ApprovedMismatch]:
    """Return the verdicts despite whose names operators have approved a payout to these destinations."""
    rows = connection.execute(
        text(f"""
            SELECT given.*, v.verdict_id, n.name_encrypted FROM {_GIVEN_DESTINATIONS}
            CROSS JOIN LATERAL (
                SELECT DISTINCT mismatched_verdict AS verdict_id FROM withdrawals
                WHERE {_IS_GIVEN} AND reserved_at IS NOT NULL AND mismatched_verdict IS NOT NULL
                  -- An approved withdrawal may still be cooling off.
                  AND (state = 'accepted' OR state = 'pending' AND pending_reason = 'cooling_off')
            ) AS v
            {_NAME_OF_VERDICT}
        """),
        _destination_keys(keys),
    )
    return [ApprovedMismatch(**row._asdict()) for row in rows]


def _destination_keys(keys: Collection[DestinationKey]) -> dict[str, object]:
    sellers = [(shop_id, seller_id) for shop_id, seller_id, _ in keys]
    destination_ids = [destination_id for _, _, destination_id in keys]
    return {**_keys(sellers), "destinations": text_array(destination_ids)}


def find_in_force_since(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> datetime | None:
    """Return since when the seller's present verdict has applied; None if there is none."""
    return connection.execute(
        text("""
            SELECT greatest(recorded_at, verification_since)
            FROM seller_verifications JOIN shops USING (shop_id)
            WHERE (shop_id, seller_id) = (:shop, :seller)
        """),
        {"shop": shop_id, "seller": seller_id},
    ).scalar_one_or_none()


def find_unsent_transfers(
    connection: Connection, sellers: Collection[SellerKey]
) -> tuple[list[UUID], list[UUID]]:
    """Return the payout ids of these sellers' transfers to submit, and of those to compare names for."""
    rows = connection.execute(
        text(f"""
            SELECT g.key, t.state FROM {_GIVEN}
            CROSS JOIN LATERAL (
                SELECT payout_id FROM withdrawals
                WHERE (shop_id, seller_id) = (given.shop_id, given.seller_id) AND reserved_at IS NOT NULL
                {FENCE}) AS w
            CROSS JOIN LATERAL (
                SELECT * FROM transfers WHERE payout_id = w.payout_id AND ended_at IS NULL LIMIT 1) AS t
            CROSS JOIN LATERAL {gate_sql("t")} AS g
            WHERE t.state = 'ready' AND g.verdict <> 'wait' OR g.reason = 'name_check'
            ORDER BY g.key
        """),
        _keys(sellers),
    ).all()
    return [key for key, state in rows if state == "ready"], [key for key, state in rows if state != "ready"]


def count_unverified(connection: Connection, shop_id: str) -> tuple[int, int]:
    """Count a shop's sellers who have enrolled or had money: those who are not verified, and all."""
    row = connection.execute(
        text(f"""
            SELECT count(*) FILTER (WHERE {_state_sql("v", "statement_timestamp()")} <> 'verified'), count(*)
            FROM (SELECT seller_id FROM sellers WHERE shop_id = :shop
                  UNION SELECT seller_id FROM balance_lines WHERE shop_id = :shop AND seller_id <> ''
            ) AS known
            LEFT JOIN seller_verifications AS v ON v.shop_id = :shop AND v.seller_id = known.seller_id
        """),
        {"shop": shop_id},
    ).one()
    return row[0], row[1]
