"""SQL for password attempts and for sellers' password hashes, passkeys, failure counts and lockouts."""

from collections.abc import Iterable, Sequence
from dataclasses import astuple, dataclass
from datetime import date, datetime
from typing import Any, Final, NamedTuple, cast
from uuid import UUID

from sqlalchemy import Connection, select, text, update

from infra.crypto.passkeys import StoredPasskey
from infra.postgres.arrays import uuid_array
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import password_attempts, sellers
from ledger.ids import SellerId, ShopId
from ledger.states import AttemptState, Purpose
from workers.business_keys import SellerKey
from workers.ordering.recovery_store import is_set_aside_sql
from workers.ordering.replay_store import awaits_message_sql, is_held_sql, waits_for_replay
from workers.payout.identity.destinations.store import DestinationKey
from workers.payout.identity.passwords.decisions import Count, may_enrol_again

# In the order of `StoredPasskey`.
_PASSKEY_COLUMNS: Final = ("passkey_id", "passkey_host", "passkey_set_at", "passkey_encrypted")


@dataclass(frozen=True, slots=True)
class Seller:
    shop_id: ShopId
    seller_id: SellerId
    password_hash: str
    failed_attempts: int
    locked_until: datetime | None
    locked_by_failures: bool
    password_reset_until: datetime | None
    is_erased: bool = False
    passkey: StoredPasskey | None = None

    def is_barred(self, purpose: Purpose, now: datetime) -> bool:
        """Return whether erasure bars a request. It bars all but the enrolment after a password reset."""
        is_reset = may_enrol_again(password_reset_until=self.password_reset_until, now=now)
        return self.is_erased and not (is_reset and purpose is Purpose.ENROLMENT)


def find_sellers(connection: Connection, keys: Iterable[SellerKey]) -> dict[SellerKey, Seller]:
    return _read_sellers(connection, keys, "")


def lock_sellers(connection: Connection, keys: Iterable[SellerKey]) -> dict[SellerKey, Seller]:
    """Lock sellers in key order until the transaction ends; deciding a password attempt needs this lock."""
    return _read_sellers(connection, keys, "FOR UPDATE")


def _read_sellers(connection: Connection, keys: Iterable[SellerKey], locking: str) -> dict[SellerKey, Seller]:
    ordered = sorted(set(keys))
    return {
        (row.shop_id, row.seller_id): _as_seller(row._asdict())
        for row in connection.execute(
            text(f"""
                SELECT shop_id, seller_id, password_hash, failed_attempts, locked_until, locked_by_failures,
                       password_reset_until, erased_at IS NOT NULL AS is_erased,
                       passkey_id, passkey_host, passkey_set_at, passkey_encrypted
                FROM sellers
                WHERE (shop_id, seller_id) IN (
                    SELECT * FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]))
                )
                ORDER BY shop_id, seller_id {locking}
            """),
            {"shops": [shop for shop, _ in ordered], "sellers": [seller for _, seller in ordered]},
        )
    }


def _as_seller(row: dict[str, Any]) -> Seller:
    id_, host, set_at, encrypted = map(row.pop, _PASSKEY_COLUMNS)
    return Seller(**row, passkey=set_at and StoredPasskey(id_, host, set_at, encrypted))


@dataclass(frozen=True, slots=True)
class NewAttempt:
    attempt_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    purpose: str
    event_id: str
    answer_id: UUID
    payout_id: UUID | None
    destination_id: str | None
    sealed: str
    state: str
    requested_at: datetime
    is_replayed: bool
    signed_on: date | None = None
    sealed_id: UUID | None = None
    arrived_after: datetime | None = None
    first_signed_at: datetime | None = None
    passkey_signature: str | None = None


@dataclass(frozen=True, slots=True)
class PasswordAttempt:
    """A locked password attempt that is not decided yet."""

    attempt_id: UUID
    shop_id: ShopId
    seller_id: SellerId
    purpose: Purpose
    event_id: str
    answer_id: UUID
    payout_id: UUID | None
    destination_id: str | None
    sealed: str
    counted: bool
    # Set if its repeats are compared.
    sealed_id: UUID | None = None
    first_signed_at: datetime | None = None
    passkey_signature: str | None = None
    is_replayed: bool = False

    @property
    def seller_key(self) -> SellerKey:
        return self.shop_id, self.seller_id


def insert_attempts(
    connection: Connection, rows: Sequence[NewAttempt], *, skip_existing: bool = False
) -> None:
    insert_rows(
        connection,
        password_attempts,
        [{name: getattr(row, name) for name in row.__slots__} for row in rows],
        skip_existing=skip_existing,
    )


def find_open_attempts_in_turn(
    connection: Connection, attempt_ids: Sequence[UUID]
) -> list[tuple[UUID, SellerKey]]:
    """
    Return the undecided attempts with their sellers, round-robin by shop, unless a replay holds them.

    Within a shop the order is round-robin by seller, each seller's oldest attempt first. Ties are broken at
    random on every call, because any fixed order could starve some sellers.

    A seller's oldest waiting withdrawal is included even if it was not given: its own command may find the
    seller busy at every retry. Only a recovery can make it wait where a later withdrawal does not.
    """
    return [
        (row.attempt_id, (row.shop_id, row.seller_id))
        for row in connection.execute(
            text(f"""
                WITH given AS (
                    SELECT attempt_id, shop_id, seller_id, requested_at, place, purpose, state
                    FROM unnest(CAST(:ids AS uuid[])) WITH ORDINALITY AS ids (attempt_id, place)
                    JOIN password_attempts AS a USING (attempt_id)
                    WHERE state IN ('waiting', 'counted') AND NOT {is_held_sql("a")}
                ), overtaken AS (
                    SELECT oldest.* FROM (
                        SELECT shop_id, seller_id, min(requested_at) AS since FROM given
                        WHERE purpose = 'withdrawal' AND state = 'waiting' GROUP BY shop_id, seller_id
                    ) AS g CROSS JOIN LATERAL (
                        SELECT attempt_id, shop_id, seller_id, requested_at, 0, purpose, state
                        FROM password_attempts AS a
                        WHERE (a.shop_id, a.seller_id) = (g.shop_id, g.seller_id) AND a.requested_at < g.since
                          AND a.purpose = 'withdrawal' AND a.state = 'waiting' AND NOT {waits_for_replay("a")}
                          AND NOT {is_set_aside_sql("a.payout_id")}
                        ORDER BY a.requested_at LIMIT 1
                    ) AS oldest
                )
                SELECT attempt_id, shop_id, seller_id FROM (
                    SELECT *, row_number() OVER (PARTITION BY shop_id, seller_id ORDER BY requested_at, place)
                        AS of_seller
                    FROM (TABLE given UNION ALL TABLE overtaken) AS attempts
                ) AS open
                ORDER BY row_number() OVER (PARTITION BY shop_id ORDER BY of_seller, random()), random()
            """),
            {"ids": list(attempt_ids)},
        )
    ]


def lock_open_attempts(connection: Connection, attempt_ids: Iterable[UUID]) -> list[PasswordAttempt]:
    """Lock attempts that are not decided yet, oldest first; call `lock_sellers` before."""
    return _lock_attempts(connection, "attempt_id = ANY(CAST(:ids AS uuid[]))", attempt_ids)


def lock_held_attempts(connection: Connection, answer_ids: Iterable[UUID]) -> list[PasswordAttempt]:
    """Lock the attempts that will get these answers, if they wait for a replay to reach their messages."""
    is_wanted = "answer_id IN (SELECT unnest(CAST(:ids AS uuid[])))"
    return _lock_attempts(connection, f"{is_wanted} AND {awaits_message_sql('a')}", answer_ids)


def _lock_attempts(connection: Connection, condition: str, ids: Iterable[UUID]) -> list[PasswordAttempt]:
    rows = connection.execute(
        text(f"""
            SELECT attempt_id, shop_id, seller_id, purpose, event_id, answer_id, payout_id, destination_id,
                   sealed, state = 'counted' AS counted, sealed_id, first_signed_at, passkey_signature,
                   is_replayed
            FROM password_attempts AS a WHERE {condition} AND state IN ('waiting', 'counted')
            ORDER BY requested_at, attempt_id FOR UPDATE
        """),
        {"ids": uuid_array(ids)},
    )
    return [PasswordAttempt(**dict[str, Any](row._asdict(), purpose=Purpose(row.purpose))) for row in rows]


def mark_replayed(connection: Connection, attempt_id: UUID, *, signed_at: datetime | None) -> None:
    """Record that a replay has reached a locked attempt, and when its first message was signed."""
    connection.execute(
        text("""
            UPDATE password_attempts
            SET is_replayed = true, first_signed_at = :at,
                signed_on = CASE WHEN signed_on IS NOT NULL THEN
                    least(signed_on, CAST(CAST(:at AS timestamptz) AT TIME ZONE 'UTC' AS date)) END
            WHERE attempt_id = :id
        """),
        {"id": attempt_id, "at": signed_at},
    )


def mark_passed_over(connection: Connection, attempt_id: UUID) -> None:
    """Record that a replay has met another request under a locked attempt's id; it stays held to the end."""
    connection.execute(
        update(password_attempts)
        .filter_by(attempt_id=attempt_id)
        .values(first_signed_at=password_attempts.c.requested_at)
    )


def replace_sealed(
    connection: Connection, attempt_id: UUID, sealed: str, *, sealed_id: UUID | None, signature: str | None
) -> None:
    connection.execute(
        update(password_attempts)
        .filter_by(attempt_id=attempt_id)
        .values(sealed=sealed, sealed_id=sealed_id, passkey_signature=signature)
    )


def find_sellers_being_checked(
    connection: Connection, keys: Iterable[SellerKey], *, besides: Iterable[UUID]
) -> set[SellerKey]:
    """Return sellers whose password another worker is checking right now."""
    ordered = sorted(set(keys))
    return {
        (row.shop_id, row.seller_id)
        for row in connection.execute(
            text("""
                SELECT DISTINCT shop_id, seller_id FROM password_attempts
                WHERE state = 'counted' AND (shop_id, seller_id) IN (
                    SELECT * FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]))
                ) AND NOT attempt_id = ANY(CAST(:besides AS uuid[]))
            """),
            {
                "shops": [shop for shop, _ in ordered],
                "sellers": [seller for _, seller in ordered],
                "besides": list(besides),
            },
        )
    }


def find_destinations_being_added(
    connection: Connection, keys: Iterable[DestinationKey]
) -> set[DestinationKey]:
    """Return those of the (shop, seller, destination) keys whose enrolment is about to be decided."""
    shops, sellers, destinations = map(list, zip(*keys, strict=True))
    rows = connection.execute(
        text(f"""
                SELECT shop_id, seller_id, destination_id
                FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:destinations AS text[]))
                    AS given(shop_id, seller_id, destination_id)
                WHERE (shop_id, seller_id, destination_id) IN (
                    SELECT shop_id, seller_id, destination_id FROM password_attempts AS a
                    WHERE state IN ('waiting', 'counted') AND purpose = 'enrolment'
                      AND NOT {is_held_sql("a")})
            """),
        {"shops": shops, "sellers": sellers, "destinations": destinations},
    )
    return {(row.shop_id, row.seller_id, row.destination_id) for row in rows}


def mark_counted(
    connection: Connection, counts: Sequence[tuple[PasswordAttempt, Count]], *, now: datetime
) -> None:
    """Record attempts as failures before their passwords are checked; at most one attempt per seller."""
    connection.execute(
        text("""
            UPDATE password_attempts SET state = 'counted', counted_at = :now
            WHERE attempt_id = ANY(CAST(:ids AS uuid[])) AND state = 'waiting'
        """),
        {"ids": [attempt.attempt_id for attempt, _ in counts], "now": now},
    )
    connection.execute(
        text("""
            UPDATE sellers SET failed_attempts = given.failures, locked_until = given.until,
                               locked_by_failures = given.for_good
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:failures AS int[]),
                        CAST(:untils AS timestamptz[]), CAST(:for_good AS boolean[]))
                AS given(shop_id, seller_id, failures, until, for_good)
            WHERE (sellers.shop_id, sellers.seller_id) = (given.shop_id, given.seller_id)
        """),
        {
            "shops": [attempt.shop_id for attempt, _ in counts],
            "sellers": [attempt.seller_id for attempt, _ in counts],
            "failures": [count.failed_attempts for _, count in counts],
            "untils": [count.locked_until for _, count in counts],
            "for_good": [count.locked_for_good for _, count in counts],
        },
    )


def mark_decided(
    connection: Connection, attempt_ids: Sequence[UUID], *, accepted: bool, now: datetime
) -> None:
    """Close attempts and erase their encrypted payloads."""
    connection.execute(
        text("""
            UPDATE password_attempts
            SET state = :state, decided_at = :now, sealed = NULL, passkey_signature = NULL
            WHERE attempt_id = ANY(CAST(:ids AS uuid[]))
        """),
        {
            "ids": list(attempt_ids),
            "state": (AttemptState.ACCEPTED if accepted else AttemptState.REFUSED).value,
            "now": now,
        },
    )


class Sealed(NamedTuple):
    """An attempt's state, and the id of its ciphertext if its repeats are compared."""

    state: AttemptState
    sealed_id: UUID | None

    @property
    def is_open(self) -> bool:
        return self.state in {AttemptState.WAITING, AttemptState.COUNTED}


def find_sealed(connection: Connection, attempt_ids: Iterable[UUID]) -> dict[UUID, Sealed]:
    """Return those of the attempts that exist. This reads only columns that the HTTP processes may read."""
    rows = connection.execute(
        text("""
            SELECT attempt_id, state, sealed_id FROM password_attempts
            WHERE attempt_id = ANY(CAST(:ids AS uuid[]))
        """),
        {"ids": list(attempt_ids)},
    )
    return {row.attempt_id: Sealed(AttemptState(row.state), row.sealed_id) for row in rows}


def find_purpose(connection: Connection, attempt_id: UUID) -> Purpose | None:
    purpose = connection.scalar(select(password_attempts.c.purpose).filter_by(attempt_id=attempt_id))
    return None if purpose is None else Purpose(purpose)


def find_fingerprint(connection: Connection, attempt_id: UUID) -> str | None:
    return cast(
        "str | None",
        connection.scalar(select(password_attempts.c.fingerprint).filter_by(attempt_id=attempt_id)),
    )


def write_fingerprint(connection: Connection, attempt_id: UUID, fingerprint: str) -> None:
    connection.execute(
        update(password_attempts).filter_by(attempt_id=attempt_id).values(fingerprint=fingerprint)
    )


def count_mismatch(connection: Connection, attempt_id: UUID, *, limit: int) -> None:
    """Count a repeat with other content, and delete the fingerprint at the limit. Lock the seller first."""
    connection.execute(
        text("""
            UPDATE password_attempts SET mismatches = mismatches + 1,
                                         fingerprint = CASE WHEN mismatches + 1 < :limit THEN fingerprint END
            WHERE attempt_id = :id
        """),
        {"id": attempt_id, "limit": limit},
    )


def mark_waiting(connection: Connection, attempt_ids: Sequence[UUID]) -> None:
    """Reopen locked attempts with a correct password, so that their sellers' other attempts get a turn."""
    connection.execute(
        text("UPDATE password_attempts SET state = 'waiting' WHERE attempt_id = ANY(CAST(:ids AS uuid[]))"),
        {"ids": list(attempt_ids)},
    )


def clear_failures(connection: Connection, keys: Sequence[SellerKey]) -> None:
    """Reset these sellers' failure counts and lift the resulting lockouts, after a correct password."""
    connection.execute(
        text("""
            UPDATE sellers SET failed_attempts = 0, locked_until = NULL, locked_by_failures = false
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[])) AS given(shop_id, seller_id)
            WHERE (sellers.shop_id, sellers.seller_id) = (given.shop_id, given.seller_id)
        """),
        {"shops": [shop for shop, _ in keys], "sellers": [seller for _, seller in keys]},
    )


def undo_count(connection: Connection, keys: Sequence[SellerKey]) -> None:
    """
    Undo `mark_counted` for attempts that were not guesses.

    A counted seller was not locked out before, so any lockout is cleared.
    """
    connection.execute(
        text("""
            UPDATE sellers SET failed_attempts = greatest(failed_attempts - 1, 0), locked_until = NULL,
                               locked_by_failures = false
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[])) AS given(shop_id, seller_id)
            WHERE (sellers.shop_id, sellers.seller_id) = (given.shop_id, given.seller_id)
        """),
        {"shops": [shop for shop, _ in keys], "sellers": [seller for _, seller in keys]},
    )


def change_password(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    *,
    password_hash: str,
    password_witness: bytes,
    uses_reset: bool,
    now: datetime,
) -> None:
    """Store a new password. Using a reset closes it, removes the passkey, and ends an erasure."""
    connection.execute(
        update(sellers)
        .filter_by(shop_id=shop_id, seller_id=seller_id)
        .values(
            password_hash=password_hash,
            password_witness=password_witness,
            password_changed_at=now,
            password_reset_until=None,
            erased_at=None,
            **dict.fromkeys(_PASSKEY_COLUMNS if uses_reset else ()),
        )
    )


def write_passkey(connection: Connection, key: SellerKey, passkey: StoredPasskey) -> None:
    """Store a locked seller's passkey in place of any other."""
    shop_id, seller_id = key
    values = dict(zip(_PASSKEY_COLUMNS, astuple(passkey), strict=True))
    connection.execute(update(sellers).filter_by(shop_id=shop_id, seller_id=seller_id).values(values))


def replace_hashes(connection: Connection, hashes: Sequence[tuple[SellerKey, str, str, bytes]]) -> None:
    """Store rehashed passwords: (seller, the hash that was checked, the new hash, its MAC)."""
    connection.execute(
        text("""
            UPDATE sellers SET password_hash = given.new, password_witness = given.witness
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:old AS text[]),
                        CAST(:new AS text[]), CAST(:witnesses AS bytea[]))
                 AS given(shop_id, seller_id, old, new, witness)
            WHERE (sellers.shop_id, sellers.seller_id) = (given.shop_id, given.seller_id)
              AND sellers.password_hash = given.old
        """),
        {
            "shops": [shop for (shop, _), _, _, _ in hashes],
            "sellers": [seller for (_, seller), _, _, _ in hashes],
            "old": [old for _, old, _, _ in hashes],
            "new": [new for _, _, new, _ in hashes],
            "witnesses": [witness for _, _, _, witness in hashes],
        },
    )


def insert_seller(
    connection: Connection,
    shop_id: ShopId,
    seller_id: SellerId,
    *,
    password_hash: str,
    password_witness: bytes,
    now: datetime,
) -> bool:
    """
    Enrol a seller; return False if another message did so concurrently.

    The row records whether money was already held for the seller.
    """
    money_waited: bool = connection.execute(
        text("SELECT EXISTS (SELECT FROM balance_lines WHERE (shop_id, seller_id) = (:shop, :seller))"),
        {"shop": shop_id, "seller": seller_id},
    ).scalar_one()
    return bool(
        insert_rows(
            connection,
            sellers,
            [
                {
                    "shop_id": shop_id,
                    "seller_id": seller_id,
                    "password_hash": password_hash,
                    "password_witness": password_witness,
                    "enrolled_at": now,
                    "password_changed_at": now,
                    "money_waited": money_waited,
                }
            ],
            skip_existing=True,
            returning=("seller_id",),
        )
    )


def mark_money_waited(connection: Connection, keys: Iterable[SellerKey]) -> None:
    """Record that these sellers, if enrolled, had money before they enrolled. It locks them."""
    enrolled = lock_sellers(connection, keys)
    connection.execute(
        text("""
            UPDATE sellers SET money_waited = true
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[])) AS given (shop_id, seller_id)
            WHERE (sellers.shop_id, sellers.seller_id) = (given.shop_id, given.seller_id) AND NOT money_waited
        """),
        {"shops": [shop for shop, _ in enrolled], "sellers": [seller for _, seller in enrolled]},
    )


def erase_password(connection: Connection, shop_id: ShopId, seller_id: SellerId, *, now: datetime) -> None:
    """Mark a seller as erased, even one who never enrolled, and remove password hashes and the passkey."""
    connection.execute(
        text("""
            INSERT INTO sellers
                (shop_id, seller_id, password_hash, enrolled_at, password_changed_at, erased_at)
            VALUES (:shop, :seller, '', :now, :now, :now)
            ON CONFLICT (shop_id, seller_id) DO UPDATE
            SET password_hash = '', password_witness = NULL, erased_at = :now, password_reset_until = NULL,
                failed_attempts = 0, locked_until = NULL, locked_by_failures = false,
                passkey_set_at = NULL, passkey_id = NULL, passkey_host = NULL, passkey_encrypted = NULL
        """),
        {"shop": shop_id, "seller": seller_id, "now": now},
    )
    connection.execute(
        text("""
            UPDATE password_attempts SET fingerprint = NULL
            WHERE (shop_id, seller_id) = (:shop, :seller) AND sealed_id IS NOT NULL
        """),
        {"shop": shop_id, "seller": seller_id},
    )
