"""Key rotation on a running system: old keys work until they expire, and all data stays readable."""

import base64
import secrets
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from infra.crypto.encryption import Vault
from infra.keys.own import find_own_public_keys
from infra.keys.senders import KeyStore
from schemas.envelope import SIGNATURE_HEADER
from tests.integration.command_support.command_runs import Holdfast, a_public_key
from tests.workflow_support.events import SellersPlatform, fresh
from tests.workflow_support.harness import ENCRYPTION_KEY, Harness
from tests.workflow_support.passkeys import Device
from workers.payout.worker import requests_by_purpose


def _reload_keys(harness: Harness) -> None:
    """Make the harness reload its keys, as a worker does within a second."""
    harness.keys = KeyStore(harness.engine, harness.vault, cache_seconds=0.001)
    requests = requests_by_purpose(harness.vault, cooling_off_seconds=86_400)
    harness.password_tools = replace(harness.password_tools, requests=requests, opener=harness.keys.opener)
    harness.transfer_tools = replace(harness.transfer_tools, vault=harness.vault)


def _public(harness: Harness, use: str) -> list[dict[str, str]]:
    with harness.engine.connect() as connection:
        return [key for key in find_own_public_keys(connection)["keys"] if key["use"] == use]


def test_request_sealed_to_an_old_key_is_accepted_until_it_expires(cli: Holdfast, harness: Harness) -> None:
    before = harness.platform(harness.a_shop())
    seller = harness.a_seller(before, available=10_000)
    rotated = cli("keys", "rotate", "--use", "enc", "--reason", "yearly", "--by", "ada", "--json")
    assert rotated.exit_code == 0, rotated.err
    old = rotated.json["enc"]["old"][0]
    new = rotated.json["enc"]["kid"]
    assert [key["kid"] for key in _public(harness, "enc")] == [new, old], "the newest is offered first"
    _reload_keys(harness)
    after = SellersPlatform(before.shop, _public(harness, "enc")[0])
    for platform in (before, after):
        assert harness.seller_withdraws(platform.withdraws(seller, 10))[0].type == "withdrawal.accepted"
    harness.execute("UPDATE holdfast_keys SET not_after = clock_timestamp() WHERE kid = :old", old=old)
    _reload_keys(harness)
    emitted = harness.seller_withdraws(before.withdraws(seller, 10))
    assert (emitted[0].type, emitted[0].data["reason"]) == ("withdrawal.rejected", "invalid_data")
    assert harness.seller_withdraws(after.withdraws(seller, 10))[0].type == "withdrawal.accepted"
    [action] = harness.execute(
        "SELECT operator, reason FROM operator_actions WHERE action = 'own_key_rotated'"
    )
    assert (action.operator, action.reason) == ("ada", "yearly")


def test_queued_request_whose_key_expired_is_refused_without_counting_a_failure(
    cli: Holdfast, harness: Harness
) -> None:
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.execute("UPDATE sellers SET failed_attempts = 4 WHERE seller_id = :s", s=seller)
    harness.book_withdrawals(platform.withdraws(seller, 10))
    assert cli("keys", "rotate", "--use", "enc", "--overlap-hours", "0", "--why", "stolen").exit_code == 0
    _reload_keys(harness)
    harness.run()
    assert harness.emitted[-1].data["reason"] == "invalid_data"
    [row] = harness.execute(
        "SELECT failed_attempts, locked_until, locked_by_failures FROM sellers WHERE seller_id = :s", s=seller
    )
    assert tuple(row) == (4, None, False)


def test_key_list_shows_the_expiry_of_rotated_keys(cli: Holdfast, harness: Harness) -> None:
    assert cli("keys", "rotate", "--why", "yearly").exit_code == 0
    listed = cli("keys", "list", "--json").json
    for use in ("enc", "sig"):
        current, *older = [key for key in listed if key["use"] == use]
        assert current["good"] is True
        assert current["not_after"] is None
        assert older
        assert all(key["not_after"] for key in older)
    assert "private" not in str(listed)
    assert cli("keys", "list").exit_code == 0


def test_rotation_without_overlap_ends_the_old_keys_at_once(cli: Holdfast, harness: Harness) -> None:
    stolen = {key["kid"] for use in ("enc", "sig") for key in _public(harness, use)}
    assert cli("keys", "rotate", "--overlap-hours", "0", "--why", "stolen").exit_code == 0
    left = [key["kid"] for use in ("enc", "sig") for key in _public(harness, use)]
    assert len(left) == 2
    assert not stolen & set(left)


def test_events_are_signed_by_both_keys_during_an_overlap(cli: Holdfast, harness: Harness) -> None:
    assert cli("keys", "rotate", "--use", "sig", "--why", "yearly").exit_code == 0
    _reload_keys(harness)
    headers = harness.keys.signer().headers("e-1", b"{}", datetime.now(UTC))
    signatures = headers[SIGNATURE_HEADER].split(" ")
    content = f"e-1.{headers['webhook-timestamp']}.{{}}".encode()
    keys = _public(harness, "sig")
    assert len(keys) == len(signatures) == 2
    for key, signature in zip(keys, signatures, strict=True):
        raw = base64.urlsafe_b64decode(key["x"] + "=")
        Ed25519PublicKey.from_public_bytes(raw).verify(
            base64.b64decode(signature.removeprefix("v1a,")), content
        )


def test_reencrypt_moves_all_secrets_to_the_new_encryption_key(
    cli: Holdfast, harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    harness.send_seller_requests(platform.verdict(seller))
    hmac = "whsec_" + base64.b64encode(secrets.token_bytes(32)).decode()
    shop = platform.shop
    assert cli("topology", "apply").exit_code == 0
    assert cli("shop", "update", shop, "--require-passkey").exit_code == 0
    harness.send_seller_requests(platform.sets_passkey(seller, Device()))
    added = cli("shop", "key", "add", shop, "--scope", "orders", "--hmac-file", "-", stdin=hmac)
    assert added.exit_code == 0, added.err
    webhook = ("shop", "webhook", "set", shop, "--url", "https://shop.invalid/")
    assert cli(*webhook).exit_code == 0
    assert cli("shop", "key", "add", shop, "--scope", "sellers", "--ed25519", a_public_key()).exit_code == 0
    new_key = base64.b64encode(secrets.token_bytes(32)).decode()
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", new_key)
    without = cli("keys", "reencrypt", "--why", "left a backup in a taxi")
    assert without.exit_code == 1
    assert "HOLDFAST_OLD_ENCRYPTION_KEYS" in without.err
    monkeypatch.setenv("HOLDFAST_OLD_ENCRYPTION_KEYS", ENCRYPTION_KEY)
    first = cli("keys", "reencrypt", "--why", "left a backup in a taxi", "--json")
    assert first.exit_code == 0, first.err
    assert all(count >= 1 for count in first.json["moved"].values())
    again = cli("keys", "reencrypt", "--why", "left a backup in a taxi", "--json")
    assert set(again.json["moved"].values()) == {0}
    # Only the owner may re-encrypt Holdfast's private keys.
    assert cli("migrate").exit_code == 0
    # The old key is taken away: everything opens with the new one alone, and only with that.
    monkeypatch.delenv("HOLDFAST_OLD_ENCRYPTION_KEYS")
    harness.vault = Vault(new_key)
    _reload_keys(harness)
    sender = harness.keys.sender("shop", shop)
    assert sender is not None
    assert {key.scheme for key in sender.keys} == {"v1", "v1a"}
    harness.keys.signer()
    emitted = harness.seller_withdraws(platform.withdraws(seller, 4_000, withdrawal_id=fresh("w")))
    assert [event.type for event in emitted][:2] == ["withdrawal.accepted", "payout.submitted"]
    # Back, for whatever test comes next in this database.
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setenv("HOLDFAST_OLD_ENCRYPTION_KEYS", new_key)
    assert cli("keys", "reencrypt", "--why", "the test is over").exit_code == 0
    assert cli("migrate").exit_code == 0
