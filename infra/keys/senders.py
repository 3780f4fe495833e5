"""
Keys in the database: those of sending shops and banks, and Holdfast's own.

The database's clock decides whether a key is active. Workers cache keys for half a second, one second at
most, so a revocation takes effect everywhere within that time. Unregistered names are looked up once per
batch, so forgeries under invented names cannot flood the database with queries. A signature is never rejected
on the strength of cached keys alone.
"""

import hashlib
import hmac
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import groupby
from typing import Any, Literal, TypedDict
from uuid import UUID

from sqlalchemy import Connection, Engine, text

from infra.crypto.encryption import Vault
from infra.crypto.own_keys import KeyUse, OwnKey
from infra.crypto.sealed import Opener
from infra.crypto.signatures import Scheme, Signer, VerifyingKey
from infra.keys.own import NoOwnKey, find_own_keys
from infra.postgres.arrays import text_array
from infra.postgres.bulk import insert_rows
from infra.postgres.namespace import lock_seed, schema_of
from infra.postgres.polling import poll
from infra.postgres.tables import sender_keys
from ledger.ids import new_id
from schemas.event_data import AGENT_SCOPE

SenderKind = Literal["shop", "bank"]

_MAX_CACHED_SENDERS = 10_000
# Minimum interval between forced refreshes. Verifying a batch of forgeries takes longer, so waits are rare.
FRESH_SECONDS = 0.02
# Every forged message is tried against each key. Rotation needs two; a few more allow for several systems.
MAX_USABLE_KEYS = 8
# How long after its expiry a key's signature may be dated, because the sender's clock may be ahead.
SIGNED_AFTER_EXPIRY = timedelta(minutes=5)
_SHOP_SCOPES = frozenset({"orders", "sellers", "compliance"})


class TooManyKeys(Exception):
    """The sender already has the maximum number of active keys."""


@dataclass(frozen=True, slots=True)
class SenderRecord:
    """A registered sender, its state, and the keys that are active now.

    `expired` has the keys that expired last and were not revoked, each with its expiry.
    """

    active: bool
    keys: tuple[VerifyingKey, ...]
    expired: tuple[tuple[VerifyingKey, datetime], ...] = ()


class _Kept[ValueT]:
    """A single cached value that is rebuilt when it expires."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._value: tuple[float, ValueT] | None = None

    def get(self, build: Callable[[], ValueT]) -> ValueT:
        if self._value is None or self._value[0] <= time.monotonic():
            self._value = (time.monotonic() + self._seconds, build())
        return self._value[1]


class KeyStore:
    """
    Reads keys through a short-lived cache; safe for several threads.

    Args:
        cache_seconds: how long a worker may keep accepting a revoked key.
    """

    def __init__(self, engine: Engine, vault: Vault, *, cache_seconds: float) -> None:
        self._engine = engine
        self._vault = vault
        self._cache_seconds = cache_seconds
        self._lock = threading.Lock()
        # Per sender: the time of the query, and its result.
        self._senders: OrderedDict[tuple[str, str], tuple[float, SenderRecord]] = OrderedDict()
        self._asking_anew = threading.Lock()
        self._ask_anew_at = 0.0
        self._signer: _Kept[Signer] = _Kept(cache_seconds)
        self._opener: _Kept[Opener] = _Kept(cache_seconds)

    def sender(self, kind: str, sender_id: str) -> SenderRecord | None:
        """Return a shop or bank with its active keys; None if it is not registered."""
        return self.senders([(kind, sender_id)]).get((kind, sender_id))

    def senders(self, names: Iterable[tuple[str, str]]) -> dict[tuple[str, str], SenderRecord]:
        """
        Return those of these senders that are registered, by kind and id, with their active keys.

        There is no negative caching: each call looks up all unknown names again, in one query. A sender is
        therefore known as soon as it is registered, and invented names cost one query per batch and no
        memory.
        """
        found, missing = self._kept(names, since=time.monotonic() - self._cache_seconds)
        return found | self._read(missing) if missing else found

    def senders_since(
        self, names: Iterable[tuple[str, str]], moment: float
    ) -> dict[tuple[str, str], SenderRecord]:
        """
        Like `senders`, but return records read after `moment` on this process's monotonic clock.

        Call this before a final rejection: a key registered before the message was sent must be seen. Records
        that other callers have read since `moment` are reused. Queries are limited to one per
        `FRESH_SECONDS`, and callers wait their turn, so forgeries cannot flood the database.
        """
        with self._asking_anew:
            found, missing = self._kept(names, since=moment)
            if not missing:
                return found
            if (wait := self._ask_anew_at - time.monotonic()) > 0:
                time.sleep(wait)
            self._ask_anew_at = time.monotonic() + FRESH_SECONDS
            return found | self._read(missing)

    def _kept(
        self, names: Iterable[tuple[str, str]], *, since: float
    ) -> tuple[dict[tuple[str, str], SenderRecord], list[tuple[str, str]]]:
        """Return the cached records that were read after `since`, and the remaining names."""
        wanted = set(names)
        with self._lock:
            kept = {name: self._senders[name] for name in wanted & self._senders.keys()}
        found = {name: record for name, (asked_at, record) in kept.items() if asked_at > since}
        return found, sorted(wanted - found.keys())

    def _read(self, missing: Sequence[tuple[str, str]]) -> dict[tuple[str, str], SenderRecord]:
        # Timestamp before the query, so that a revocation that it just misses is bounded by the cache time.
        asked_at = time.monotonic()
        records = poll(self._engine, lambda connection: find_senders(connection, self._vault, missing))
        with self._lock:
            for name in missing:
                self._senders.pop(name, None)
            self._senders |= {name: (asked_at, record) for name, record in records.items()}
            while len(self._senders) > _MAX_CACHED_SENDERS:
                self._senders.popitem(last=False)
        return records

    def signer(self) -> Signer:
        """Return the signer for Holdfast's events, which uses every unexpired signing key."""
        return self._signer.get(
            lambda: Signer.from_jwks([key.private_jwk for key in self._own_keys(KeyUse.SIGN)])
        )

    def opener(self) -> Opener:
        """Return the decrypter for encrypted payloads, which accepts any unexpired key."""
        return self._opener.get(lambda: Opener([key.private_jwk for key in self._own_keys(KeyUse.SEAL)]))

    def _own_keys(self, use: KeyUse) -> list[OwnKey]:
        keys = poll(self._engine, lambda connection: find_own_keys(connection, self._vault, use))
        if not keys:
            raise NoOwnKey(f"Holdfast has no key for '{use.value}': run `holdfast migrate`")
        return keys


def find_senders(
    connection: Connection, vault: Vault, names: Sequence[tuple[str, str]]
) -> dict[tuple[str, str], SenderRecord]:
    """Read the registered senders among `names` (kind, id), with the keys active by the database's clock."""
    rows = connection.execute(
        text("""
            SELECT kind, id, coalesce(s.state, 'active') = 'active' AS active,
                   key_id, scheme, public_key, secret_encrypted, k.scopes,
                   CASE WHEN not_after <= clock_timestamp() THEN not_after END AS expired_at
            FROM unnest(CAST(:kinds AS text[]), CAST(:ids AS text[])) AS given(kind, id)
            LEFT JOIN shops AS s ON kind = 'shop' AND s.shop_id = id
            LEFT JOIN banks AS b ON kind = 'bank' AND b.bank_id = id
            LEFT JOIN sender_keys AS k
                ON sender_kind = kind AND sender_id = id AND revoked_at IS NULL
               AND not_before <= clock_timestamp()
            WHERE s.shop_id IS NOT NULL OR b.bank_id IS NOT NULL
            ORDER BY kind, id, k.created_at DESC
        """),
        {
            "kinds": text_array([kind for kind, _ in names]),
            "ids": text_array([sender_id for _, sender_id in names]),
        },
    )
    return {
        name: _sender_record(list(group), vault)
        for name, group in groupby(rows, key=lambda row: (row.kind, row.id))
    }


def _sender_record(rows: Sequence[Any], vault: Vault) -> SenderRecord:
    keys = [row for row in rows if row.key_id is not None]
    expired = sorted((row for row in keys if row.expired_at), key=lambda row: row.expired_at, reverse=True)
    return SenderRecord(
        bool(rows[0].active),
        tuple(_verifying_key(row, vault) for row in keys if row.expired_at is None),
        tuple((_verifying_key(row, vault), row.expired_at) for row in expired[:MAX_USABLE_KEYS]),
    )


def _verifying_key(row: Any, vault: Vault) -> VerifyingKey:  # noqa: ANN401 - a result row
    return VerifyingKey(
        str(row.key_id),
        Scheme(row.scheme),
        frozenset(row.scopes),
        bytes(row.public_key)
        if row.public_key is not None
        else vault.decrypt(bytes(row.secret_encrypted), secret_context(row.key_id)),
    )


def add_sender_key(
    connection: Connection,
    vault: Vault,
    *,
    kind: SenderKind,
    sender_id: str,
    scheme: Scheme,
    material: bytes,
    scopes: Sequence[str],
    not_before: datetime | None = None,
    not_after: datetime | None = None,
    is_bearer: bool = False,
) -> UUID:
    """
    Register a key; an HMAC secret is stored encrypted. Idempotent for the same key and scopes.

    `material` is the raw public key or secret. The key is valid from `not_before`, by default now, until just
    before `not_after`, by default for ever. With `is_bearer`, the HTTP API accepts its private half.

    Raises:
        ValueError: a scope that this sender can't have, an empty validity period, or a key with another use.
        TooManyKeys: every forged message is tried with every active key, so their number is bounded.
    """
    is_agent = kind == "shop" and list(scopes) == [AGENT_SCOPE]
    if not (is_agent or set(scopes) <= (_SHOP_SCOPES if kind == "shop" else frozenset())):
        raise ValueError(
            "a shop's key may have the scopes orders, sellers and compliance, a bank's key has none"
        )
    _lock_sender(connection, kind, sender_id)
    if kind == "shop":
        _refuse_other_use(connection, sender_id, material, is_bearer=is_bearer, is_agent=is_agent)
    known = _find_same_key(
        connection, vault, kind=kind, sender_id=sender_id, scheme=scheme, material=material, scopes=scopes
    )
    if known is not None:
        return known
    now = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
    if not_after is not None and not_after <= max(not_before or now, now):
        raise ValueError("the key would end before it begins")
    if _count_usable_keys(connection, kind, sender_id) >= MAX_USABLE_KEYS:
        raise TooManyKeys(f"{kind} {sender_id} has {MAX_USABLE_KEYS} keys in use: revoke one first")
    key_id = new_id()
    row = {
        "key_id": key_id,
        "sender_kind": kind,
        "sender_id": sender_id,
        "scheme": scheme.value,
        **_material_columns(vault, key_id, scheme, material),
        "scopes": "{" + ",".join(sorted(scopes)) + "}",
        "not_before": not_before or now,
        "not_after": not_after,
        "is_bearer": is_bearer,
    }
    insert_rows(connection, sender_keys, [row])
    return key_id


def _lock_sender(connection: Connection, kind: SenderKind, sender_id: str) -> None:
    """
    Serialize the transactions that add a key for one sender.

    Otherwise two concurrent commands could both insert the same key, and revoking one row would leave the key
    valid.
    """
    connection.execute(
        text("SELECT pg_advisory_xact_lock(hashtextextended(:sender, :seed))"),
        {"sender": f"{kind}/{sender_id}", "seed": lock_seed(schema_of(connection))},
    )


def _refuse_other_use(
    connection: Connection, shop_id: str, material: bytes, *, is_bearer: bool, is_agent: bool
) -> None:
    """
    Keep API keys, signing keys and the seller page's key apart.

    The API sees an API key, so its signatures prove no origin, and the page's key must have no other scope.
    """
    others = connection.execute(
        text("""
            SELECT public_key, is_bearer, :agent = ANY(scopes) AS is_agent FROM sender_keys
            WHERE sender_kind = 'shop' AND sender_id = :id AND scheme = 'v1a'
        """),
        {"id": shop_id, "agent": AGENT_SCOPE},
    )
    for row in others:
        if bytes(row.public_key) == material and (row.is_bearer, row.is_agent) != (is_bearer, is_agent):
            use = "an API key" if row.is_bearer else "its page's key" if row.is_agent else "a signing key"
            raise ValueError(f"shop {shop_id} has registered this key as {use}: generate another one")


def _material_columns(vault: Vault, key_id: UUID, scheme: Scheme, material: bytes) -> dict[str, bytes | None]:
    if scheme is Scheme.ED25519:
        return {"public_key": material, "secret_encrypted": None}
    return {"public_key": None, "secret_encrypted": vault.encrypt(material, secret_context(key_id))}


def _find_same_key(
    connection: Connection,
    vault: Vault,
    *,
    kind: SenderKind,
    sender_id: str,
    scheme: Scheme,
    material: bytes,
    scopes: Sequence[str],
) -> UUID | None:
    """Find this key among the unrevoked ones; secrets are decrypted for the comparison."""
    rows = connection.execute(
        text("""
            SELECT key_id, public_key, secret_encrypted FROM sender_keys
            WHERE sender_kind = :kind AND sender_id = :id AND scheme = :scheme AND revoked_at IS NULL
              AND (not_after IS NULL OR clock_timestamp() < not_after)
              AND scopes = CAST(:scopes AS text[])
        """),
        {"kind": kind, "id": sender_id, "scheme": scheme.value, "scopes": sorted(scopes)},
    )
    for row in rows:
        stored = (
            bytes(row.public_key)
            if row.public_key is not None
            else vault.decrypt(bytes(row.secret_encrypted), secret_context(row.key_id))
        )
        if hmac.compare_digest(stored, material):
            return UUID(str(row.key_id))
    return None


def _count_usable_keys(connection: Connection, kind: SenderKind, sender_id: str) -> int:
    return int(
        connection.execute(
            text("""
                SELECT count(*) FROM sender_keys
                WHERE sender_kind = :kind AND sender_id = :id AND revoked_at IS NULL
                  AND (not_after IS NULL OR clock_timestamp() < not_after)
            """),
            {"kind": kind, "id": sender_id},
        ).scalar_one()
    )


class SenderKeySummary(TypedDict):
    """A sender's key as commands print it in JSON. A shared secret has no `fingerprint`."""

    key_id: UUID
    scheme: str
    scopes: list[str]
    created_at: datetime
    not_before: datetime
    not_after: datetime | None
    revoked_at: datetime | None
    is_bearer: bool
    active: bool
    fingerprint: str | None


def list_sender_keys(connection: Connection, kind: SenderKind, sender_id: str) -> list[SenderKeySummary]:
    """Return the non-secret metadata of a sender's keys."""
    return [
        SenderKeySummary(
            key_id=row.key_id,
            scheme=row.scheme,
            scopes=row.scopes,
            created_at=row.created_at,
            not_before=row.not_before,
            not_after=row.not_after,
            revoked_at=row.revoked_at,
            is_bearer=row.is_bearer,
            active=row.active,
            fingerprint=None if row.public_key is None else key_fingerprint(bytes(row.public_key)),
        )
        for row in connection.execute(
            text("""
                SELECT key_id, scheme, scopes, created_at, not_before, not_after, revoked_at, is_bearer,
                       public_key,
                       revoked_at IS NULL AND not_before <= clock_timestamp()
                           AND (not_after IS NULL OR clock_timestamp() < not_after) AS active
                FROM sender_keys WHERE sender_kind = :kind AND sender_id = :id ORDER BY created_at
            """),
            {"kind": kind, "id": sender_id},
        )
    ]


def key_fingerprint(public: bytes) -> str:
    """Return the first 16 hexadecimal digits of the SHA-256 of a raw Ed25519 public key."""
    return hashlib.sha256(public).hexdigest()[:16]


def secret_context(key_id: UUID) -> str:
    """Bind an encrypted HMAC secret to its row."""
    return f"sender key {key_id}"
