"""Holdfast's signing and decryption keys: created once, rotated, and encrypted at rest."""

import base64
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from sqlalchemy import Engine, text

from infra.crypto.encryption import DecryptionFailed, Vault
from infra.crypto.own_keys import KeyUse, generate_own_key
from infra.crypto.sealed import seal
from infra.keys.own import NoOwnKey, add_own_key, ensure_own_keys, find_own_keys, find_own_public_keys
from infra.keys.senders import KeyStore
from tests.integration.infra.keys.gates import VAULT
from tests.integration.infra.keys.registered_keys import SteppedClock


def signs_first_with(keys: KeyStore, public_jwk: Mapping[str, str]) -> bool:
    """Return whether a message signed now has this key's signature first."""
    now = datetime.now(UTC)
    headers = keys.signer().headers("m", b"body", now)
    encoded = headers["webhook-signature"].split()[0].removeprefix("v1a,")
    key = Ed25519PublicKey.from_public_bytes(base64.urlsafe_b64decode(public_jwk["x"] + "="))
    try:
        key.verify(base64.b64decode(encoded), f"m.{int(now.timestamp())}.".encode() + b"body")
    except InvalidSignature:
        return False
    return True


def test_missing_own_keys_raise_an_error_that_suggests_migrate(engine: Engine, keys: KeyStore) -> None:
    with engine.connect() as connection, connection.begin() as transaction:
        connection.execute(text("DELETE FROM holdfast_keys"))
        transaction.commit()
    for ask in (keys.signer, keys.opener):
        with pytest.raises(NoOwnKey, match="holdfast migrate"):
            ask()


def test_concurrent_callers_create_own_keys_only_once(engine: Engine) -> None:
    def ensure(_: int) -> None:
        with engine.begin() as connection:
            ensure_own_keys(connection, VAULT)

    with engine.begin() as connection:
        connection.execute(text("DELETE FROM holdfast_keys"))
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(ensure, range(8)))
    with engine.connect() as connection:
        assert [len(find_own_keys(connection, VAULT, use)) for use in KeyUse] == [1, 1]


def test_published_keys_match_the_active_ones_and_have_no_private_part(
    engine: Engine, keys: KeyStore
) -> None:
    with engine.begin() as connection:
        ensure_own_keys(connection, VAULT)
        published = find_own_public_keys(connection)["keys"]
        stored = connection.execute(text("SELECT private_encrypted FROM holdfast_keys")).scalars().all()
        private = [key.private_jwk["d"] for use in KeyUse for key in find_own_keys(connection, VAULT, use)]
    by_use = {key["use"]: key for key in published}
    assert signs_first_with(keys, by_use["sig"])
    assert keys.opener().open(seal({"a": 1}, by_use["enc"])) == b'{"a": 1}'
    assert all("d" not in key for key in published)
    assert not any(d.encode() in bytes(envelope) for d in private for envelope in stored)


def test_after_rotation_new_key_signs_and_old_key_still_decrypts(
    engine: Engine, keys: KeyStore, clock: SteppedClock
) -> None:
    with engine.begin() as connection:
        ensure_own_keys(connection, VAULT)
        old = find_own_keys(connection, VAULT, KeyUse.SEAL)[0]
        token = seal({"a": 1}, old.public_jwk)
    keys.signer(), keys.opener()
    new = {use: generate_own_key(use) for use in KeyUse}
    with engine.begin() as connection:
        for pair in new.values():
            add_own_key(connection, VAULT, pair)
    clock.seconds += 1
    assert signs_first_with(keys, new[KeyUse.SIGN].public_jwk)
    assert keys.opener().open(token) == b'{"a": 1}'
    assert keys.opener().open(seal({"b": 2}, new[KeyUse.SEAL].public_jwk)) == b'{"b": 2}'


def test_own_keys_cannot_be_read_with_another_encryption_key(engine: Engine) -> None:
    with engine.begin() as connection:
        ensure_own_keys(connection, VAULT)
    stranger = Vault(base64.b64encode(bytes(32)).decode())
    with pytest.raises(DecryptionFailed):
        KeyStore(engine, stranger, cache_seconds=1.0).signer()
