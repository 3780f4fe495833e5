"""Data encrypted at rest decrypts only with our key and only in its own row."""

import base64

import pytest
from hypothesis import given
from hypothesis import strategies as st

from infra.crypto.destinations import mask_account, mask_destination, mask_iban
from infra.crypto.encryption import BadEncryptionKey, DecryptionFailed, Vault

KEY = base64.b64encode(bytes(range(32))).decode()
NEW_KEY = base64.b64encode(bytes(range(32, 64))).decode()
VAULT = Vault(KEY)
PLAINTEXT = b"DE89370400440532013000"


@given(st.binary(max_size=5_000), st.text(st.characters(exclude_categories=["Cs"]), min_size=1))
def test_decryption_returns_the_plaintext(plaintext: bytes, context: str) -> None:
    assert VAULT.decrypt(VAULT.encrypt(plaintext, context), context) == plaintext


def test_ciphertext_moved_to_another_row_cannot_be_decrypted() -> None:
    envelope = VAULT.encrypt(PLAINTEXT, "destination acme s-1 d-1")
    with pytest.raises(DecryptionFailed):
        VAULT.decrypt(envelope, "destination acme s-2 d-1")


def test_the_same_plaintext_never_gives_the_same_ciphertext() -> None:
    assert len({VAULT.encrypt(PLAINTEXT, "row") for _ in range(100)}) == 100


def test_flipping_any_ciphertext_bit_fails_decryption() -> None:
    envelope = VAULT.encrypt(PLAINTEXT, "row")
    for position in range(len(envelope)):
        for bit in range(8):
            changed = bytearray(envelope)
            changed[position] ^= 1 << bit
            with pytest.raises(DecryptionFailed):
                VAULT.decrypt(bytes(changed), "row")


@given(st.binary(max_size=60))
def test_arbitrary_bytes_fail_decryption(envelope: bytes) -> None:
    with pytest.raises(DecryptionFailed):
        VAULT.decrypt(envelope, "row")


def test_a_shortened_ciphertext_is_refused() -> None:
    envelope = VAULT.encrypt(PLAINTEXT, "row")
    for length in range(len(envelope)):
        with pytest.raises(DecryptionFailed):
            VAULT.decrypt(envelope[:length], "row")


def test_old_key_still_decrypts_after_rotation_and_new_key_encrypts() -> None:
    old = VAULT.encrypt(PLAINTEXT, "row")
    rotated = Vault(NEW_KEY, [KEY])
    assert rotated.decrypt(old, "row") == PLAINTEXT
    assert not old.startswith(rotated.current_prefix)
    assert rotated.encrypt(PLAINTEXT, "row").startswith(rotated.current_prefix)


def test_old_ciphertext_cannot_be_decrypted_without_the_old_key() -> None:
    with pytest.raises(DecryptionFailed):
        Vault(NEW_KEY).decrypt(VAULT.encrypt(PLAINTEXT, "row"), "row")


def test_encryption_without_a_context_is_refused() -> None:
    with pytest.raises(ValueError, match="context"):
        VAULT.encrypt(PLAINTEXT, "")


@pytest.mark.parametrize("key", ["", "SECRET!", "U0VDUkVU", base64.b64encode(bytes(31)).decode(), "ключ"])
def test_malformed_key_is_refused_and_not_echoed(key: str) -> None:
    with pytest.raises(BadEncryptionKey) as caught:
        Vault(key)
    assert not key or key not in str(caught.value)


def test_ciphertext_contains_neither_key_nor_plaintext() -> None:
    envelope = VAULT.encrypt(PLAINTEXT, "row")
    assert PLAINTEXT not in envelope
    assert not any(base64.b64decode(KEY)[i : i + 4] in envelope for i in range(29))


@pytest.mark.parametrize(
    ("destination", "shown"),
    [
        ({"type": "iban", "iban": "DE89370400440532013000", "holder_name": "Ada"}, "DE89…3000"),
        ({"type": "iban", "iban": "de89 3704 0044 0532 0130 00", "holder_name": "Ada"}, "DE89…3000"),
        ({"type": "iban", "iban": "NO9386011117947", "holder_name": "Ada"}, "NO93…7947"),
        (
            {
                "type": "bank_account",
                "country": "US",
                "bank_code": "021000021",
                "account_number": "000123456789",
                "holder_name": "Ada",
            },
            "US …6789",
        ),
    ],
)
def test_a_destination_is_shown_masked(destination: dict[str, str], shown: str) -> None:
    assert mask_destination(destination) == shown


def test_a_destination_of_unknown_type_is_not_shown() -> None:
    with pytest.raises(ValueError, match="iban or a bank_account") as caught:
        mask_destination({"type": "card", "number": "4111111111111111"})
    assert "4111" not in str(caught.value)


@given(st.text("0123456789ABCDEF", max_size=34))
def test_masked_account_number_shows_at_most_a_third_of_its_characters(number: str) -> None:
    assert len(mask_account(number)) - 1 <= len(number) / 3


@given(st.text("0123456789ABCDEF", max_size=34))
def test_a_masked_iban_always_hides_a_third_or_more(iban: str) -> None:
    assert len(mask_iban(iban)) - 1 <= len(iban) * 2 / 3
