"""Senders' keys in the database: which senders are known, and which keys are valid by its clock."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from uuid import UUID

import pytest
from sqlalchemy import Engine, text

from infra.crypto.encryption import DecryptionFailed
from infra.crypto.signatures import Scheme
from infra.keys import senders
from infra.keys.senders import KeyStore, add_sender_key, list_sender_keys
from tests.integration.infra.keys.gates import VAULT
from tests.integration.infra.keys.registered_keys import PUBLIC, SECRET, revoke


def set_times(engine: Engine, key_id: UUID, **intervals: str) -> None:
    """Move a key's times relative to the database's clock."""
    with engine.begin() as connection:
        for name, interval in intervals.items():
            connection.execute(
                text(
                    f"UPDATE sender_keys SET {name} = clock_timestamp() + CAST(:i AS interval)"
                    " WHERE key_id = :k"
                ),
                {"i": interval, "k": key_id},
            )


def test_registered_shop_is_loaded_with_its_keys(keys: KeyStore, shop: str, add: Callable[..., UUID]) -> None:
    ed25519 = add(scopes=("sellers", "orders"))
    hmac = add(Scheme.HMAC_SHA256, SECRET)
    record = keys.sender("shop", shop)
    assert record is not None
    assert record.active
    found = {key.key_id: key for key in record.keys}
    assert found[str(ed25519)].material == PUBLIC
    assert found[str(ed25519)].scopes == {"orders", "sellers"}
    assert found[str(ed25519)].scheme is Scheme.ED25519
    assert found[str(hmac)].material == SECRET
    assert found[str(hmac)].scheme is Scheme.HMAC_SHA256


def test_shop_without_keys_is_loaded_with_no_keys(keys: KeyStore, shop: str) -> None:
    record = keys.sender("shop", shop)
    assert record is not None
    assert record.keys == ()


def test_suspended_shop_is_loaded_as_inactive(engine: Engine, keys: KeyStore, shop: str) -> None:
    with engine.begin() as connection:
        connection.execute(text("UPDATE shops SET state = 'suspended' WHERE shop_id = :id"), {"id": shop})
    record = keys.sender("shop", shop)
    assert record is not None
    assert not record.active


def test_bank_key_does_not_belong_to_a_shop_with_the_same_id(
    engine: Engine, keys: KeyStore, shop: str
) -> None:
    with engine.begin() as connection:
        connection.execute(text("INSERT INTO banks (bank_id) VALUES (:id)"), {"id": shop})
        key_id = add_sender_key(
            connection,
            VAULT,
            kind="bank",
            sender_id=shop,
            scheme=Scheme.ED25519,
            material=PUBLIC,
            scopes=(),
        )
    bank = keys.sender("bank", shop)
    same_named_shop = keys.sender("shop", shop)
    assert bank is not None
    assert [key.key_id for key in bank.keys] == [str(key_id)]
    assert same_named_shop is not None
    assert same_named_shop.keys == ()


@pytest.mark.parametrize("kind", ["shop", "bank"])
def test_unregistered_sender_is_not_found(keys: KeyStore, kind: str) -> None:
    assert keys.sender(kind, "nobody") is None


@pytest.mark.parametrize(
    "times",
    [
        {"revoked_at": "0 seconds"},
        {"revoked_at": "1 hour"},
        {"not_after": "0 seconds"},
        {"not_after": "-1 hour"},
        {"not_before": "1 hour"},
    ],
    ids=str,
)
def test_revoked_expired_or_future_key_is_not_active(
    engine: Engine, keys: KeyStore, shop: str, add: Callable[..., UUID], times: dict[str, str]
) -> None:
    set_times(engine, add(), **times)
    record = keys.sender("shop", shop)
    assert record is not None
    assert record.keys == ()


def test_key_within_its_validity_period_is_active(
    engine: Engine, keys: KeyStore, shop: str, add: Callable[..., UUID]
) -> None:
    set_times(engine, add(), not_before="-1 hour", not_after="1 hour")
    record = keys.sender("shop", shop)
    assert record is not None
    assert len(record.keys) == 1


def test_key_is_revoked_only_for_its_own_sender_and_only_once(
    engine: Engine, shop: str, add: Callable[..., UUID]
) -> None:
    key_id = add()
    with engine.begin() as connection:
        assert not revoke(connection, "shop", "another-shop", key_id)
        assert not revoke(connection, "bank", shop, key_id)
        assert revoke(connection, "shop", shop, key_id)
        assert not revoke(connection, "shop", shop, key_id)


def test_keys_per_sender_are_limited_and_an_ended_key_frees_a_slot(
    engine: Engine, shop: str, add: Callable[..., UUID]
) -> None:
    ids = [add(Scheme.HMAC_SHA256, bytes([number]) * 32) for number in range(1, 9)]
    with pytest.raises(senders.TooManyKeys, match="revoke one first"):
        add(Scheme.HMAC_SHA256, bytes([9]) * 32)
    with engine.begin() as connection:
        assert revoke(connection, "shop", shop, ids[0])
    assert add(Scheme.HMAC_SHA256, bytes([9]) * 32)


def test_hmac_secret_is_stored_encrypted_and_bound_to_its_row(
    engine: Engine, keys: KeyStore, shop: str, add: Callable[..., UUID]
) -> None:
    first = add(Scheme.HMAC_SHA256, SECRET)
    second = add(Scheme.HMAC_SHA256, b"another-secret-0123456789abcdef")
    with engine.begin() as connection:
        rows = connection.execute(text("SELECT key_id, secret_encrypted FROM sender_keys")).all()
        stored = {row.key_id: bytes(row.secret_encrypted) for row in rows if row.secret_encrypted}
        assert not any(SECRET in envelope for envelope in stored.values())
        connection.execute(
            text("UPDATE sender_keys SET secret_encrypted = :moved WHERE key_id = :key"),
            {"moved": stored[second], "key": first},
        )
    with pytest.raises(DecryptionFailed):
        keys.sender("shop", shop)


def test_key_list_contains_no_secret(engine: Engine, shop: str, add: Callable[..., UUID]) -> None:
    key_id = add(Scheme.HMAC_SHA256, SECRET)
    revoked = add()
    with engine.begin() as connection:
        revoke(connection, "shop", shop, revoked)
        listed = {row["key_id"]: row for row in list_sender_keys(connection, "shop", shop)}
    assert listed[key_id]["active"]
    assert not listed[revoked]["active"]
    assert "secret" not in " ".join(name for row in listed.values() for name in row)
    assert SECRET.decode() not in json.dumps(listed[key_id], default=str)


@pytest.mark.parametrize("key", [(Scheme.ED25519, PUBLIC), (Scheme.HMAC_SHA256, SECRET)], ids=["v1a", "v1"])
def test_adding_the_same_key_twice_stores_it_once(
    engine: Engine, keys: KeyStore, shop: str, add: Callable[..., UUID], key: tuple[Scheme, bytes]
) -> None:
    """Otherwise a leaked key that was added twice would stay valid after one revocation."""
    with ThreadPoolExecutor(4) as pool:
        ids = set(pool.map(lambda _: add(*key), range(8)))
    assert len(ids) == 1
    with engine.begin() as connection:
        revoke(connection, "shop", shop, ids.pop())
    record = keys.sender("shop", shop)
    assert record is not None
    assert record.keys == ()


@pytest.mark.parametrize("scopes", [("everything",), ("orders", "}"), ("",)])
def test_a_scope_that_does_not_exist_is_refused(add: Callable[..., UUID], scopes: tuple[str, ...]) -> None:
    with pytest.raises(ValueError, match="scopes"):
        add(scopes=scopes)
