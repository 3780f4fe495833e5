"""Withdrawal passwords: normalized, hashed with argon2id at bounded cost, and never echoed."""

import base64
import threading
import unicodedata
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from typing import Any

import pytest
from argon2 import PasswordHasher, Type

from infra.crypto.passwords import (
    PasswordCheck,
    PasswordRefused,
    Passwords,
    PasswordsBusy,
    StoredHashUnusable,
    normalise,
)
from infra.crypto.peppers import BadPeppers, Peppers, parse_peppers

PASSWORD = "correct horse"
RIGHT = PasswordCheck(ok=True, needs_rehash=False)
WRONG = PasswordCheck(ok=False, needs_rehash=False)
OLD_PEPPER = b"o" * 32
NEW_PEPPER = b"n" * 32


def cheap_passwords(**others: Any) -> Passwords:
    return Passwords(**{"memory_kib": 64, "iterations": 1, "parallelism": 1, **others})


def test_only_the_correct_password_verifies() -> None:
    passwords = cheap_passwords()
    stored = passwords.hash(PASSWORD)
    assert stored.startswith("$argon2id$v=19$m=64,t=1,p=1$")
    assert passwords.verify(stored, PASSWORD) == RIGHT
    for other in ("correct hors", "correct horse ", "Correct horse", "wrong password"):
        assert passwords.verify(stored, other) == WRONG


def test_same_password_gives_a_different_hash_each_time() -> None:
    passwords = cheap_passwords()
    assert passwords.hash(PASSWORD) != passwords.hash(PASSWORD)


def test_passwords_are_compared_after_nfc_normalization() -> None:
    passwords = cheap_passwords()
    composed = "Ångström-é"
    decomposed = unicodedata.normalize("NFD", "Ångström-é")
    assert composed != decomposed
    assert passwords.verify(passwords.hash(decomposed), composed) == RIGHT
    assert passwords.verify(passwords.hash(composed), decomposed) == RIGHT


@pytest.mark.parametrize("password", ["密码密码密码密码", "👩‍🚀" * 3, "x" * 8, "x" * 128, "pass\x00word"])
def test_unicode_password_of_8_to_128_code_points_is_accepted(password: str) -> None:
    passwords = cheap_passwords()
    assert passwords.verify(passwords.hash(password), password) == RIGHT


def test_a_zero_byte_does_not_end_a_password() -> None:
    passwords = cheap_passwords()
    assert passwords.verify(passwords.hash("password\x00one"), "password\x00two") == WRONG


@pytest.mark.parametrize(
    "password", ["", "SECRET7", "é" * 129, "x" * 10_000_000, "SECRET\ud800SECRET"], ids=lambda p: ascii(p[:9])
)
def test_invalid_password_is_refused_and_not_echoed(password: str) -> None:
    passwords = cheap_passwords()
    with pytest.raises(PasswordRefused) as caught:
        passwords.hash(password)
    assert "SECRET" not in str(caught.value)
    assert passwords.verify(passwords.hash(PASSWORD), password) == WRONG


def test_code_points_are_counted_after_nfc() -> None:
    decomposed = unicodedata.normalize("NFD", "é" * 128)
    assert len(decomposed) == 256
    assert len(normalise(decomposed)) == 128
    with pytest.raises(PasswordRefused):
        normalise(unicodedata.normalize("NFD", "é" * 7))


def test_unknown_seller_and_wrong_password_each_cost_one_argon2_verification(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """
    Response time must not reveal whether a seller exists. The test compares the number and cost
    parameters of the verifications instead of timing them.
    """
    passwords = cheap_passwords()
    stored = passwords.hash(PASSWORD)
    costs = []
    real = PasswordHasher.verify

    def counting(self: PasswordHasher, hash_: str, secret: str | bytes) -> bool:
        costs.append(hash_.rsplit("$", 2)[0])
        return real(self, hash_, secret)

    monkeypatch.setattr(PasswordHasher, "verify", counting)
    assert passwords.verify(stored, "wrong password") == WRONG
    assert passwords.verify(None, "wrong password") == WRONG
    assert passwords.verify(stored, "short") == WRONG
    assert costs == [stored.rsplit("$", 2)[0]] * 3


def test_no_password_matches_for_an_unknown_seller() -> None:
    passwords = cheap_passwords()
    assert passwords.verify(None, "nobody has this password") == WRONG
    assert passwords.verify(None, "not a possible password") == WRONG
    assert passwords.verify(passwords.hash("not a possible password"), "short") == WRONG


def test_raised_cost_requests_a_rehash_only_for_a_correct_password() -> None:
    stored = cheap_passwords().hash(PASSWORD)
    raised = cheap_passwords(iterations=2)
    assert raised.verify(stored, PASSWORD) == PasswordCheck(ok=True, needs_rehash=True)
    assert raised.verify(stored, "wrong password") == WRONG
    assert raised.verify(raised.hash(PASSWORD), PASSWORD) == RIGHT


def test_peppered_hash_cannot_be_verified_without_its_pepper() -> None:
    peppered = cheap_passwords(peppers=Peppers("1", {"1": OLD_PEPPER}))
    stored = peppered.hash(PASSWORD)
    assert peppered.verify(stored, PASSWORD) == RIGHT
    assert peppered.verify(stored, "wrong password") == WRONG
    other = cheap_passwords(peppers=Peppers("1", {"1": NEW_PEPPER}))
    assert other.verify(stored, PASSWORD) == WRONG
    argon2_part = stored[stored.index("$argon2id$") :]
    assert cheap_passwords().verify(argon2_part, PASSWORD) == WRONG


def test_new_pepper_requests_a_rehash_at_the_next_correct_password() -> None:
    unpeppered = cheap_passwords()
    old = cheap_passwords(peppers=Peppers("1", {"1": OLD_PEPPER}))
    both = cheap_passwords(peppers=Peppers("2", {"1": OLD_PEPPER, "2": NEW_PEPPER}))
    for stored in (unpeppered.hash(PASSWORD), old.hash(PASSWORD)):
        assert both.verify(stored, PASSWORD) == PasswordCheck(ok=True, needs_rehash=True)
    assert both.verify(both.hash(PASSWORD), PASSWORD) == RIGHT


def test_missing_pepper_raises_an_error_instead_of_reporting_a_wrong_password() -> None:
    stored = cheap_passwords(peppers=Peppers("1", {"1": OLD_PEPPER})).hash(PASSWORD)
    for passwords in (cheap_passwords(), cheap_passwords(peppers=Peppers("2", {"2": NEW_PEPPER}))):
        with pytest.raises(StoredHashUnusable):
            passwords.verify(stored, PASSWORD)


@pytest.mark.parametrize(
    ("current", "secrets"),
    [("2", {"1": OLD_PEPPER}), ("1", {"1": b"short"}), ("a$b", {"a$b": OLD_PEPPER}), ("", {"": OLD_PEPPER})],
)
def test_invalid_peppers_are_refused_and_not_echoed(current: str, secrets: dict[str, bytes]) -> None:
    with pytest.raises(ValueError, match="pepper") as caught:
        Peppers(current, secrets)
    assert "oooo" not in str(caught.value)
    assert "oooo" not in repr(Peppers("1", {"1": OLD_PEPPER}))


@pytest.mark.parametrize(
    "stored",
    [
        "",
        "nonsense",
        "$argon2id$",
        "$argon2id$v=19$m=64,t=1,p=1$AAAA",
        "$argon2id$v=19$m=64,t=1,p=1$!!!!$!!!!",
        "$argon2id$v=19$m=99999999,t=1,p=1$c29tZXNhbHQ$" + "A" * 43,
        "$argon2id$v=19$m=64,t=9999999,p=1$c29tZXNhbHQ$" + "A" * 43,
        PasswordHasher(time_cost=1, memory_cost=64, parallelism=1, type=Type.I).hash(PASSWORD),
        "$hp$1",
        "$hp$1$argon2id$",
        "plain text",
    ],
    ids=count(),  # one of them is new in every run
)
def test_invalid_stored_hash_raises_an_error_instead_of_reporting_a_wrong_password(stored: str) -> None:
    """The cases include hashes with huge cost parameters, whose verification could exhaust the machine."""
    with pytest.raises(StoredHashUnusable):
        cheap_passwords().verify(stored, PASSWORD)


@pytest.mark.system
def test_concurrent_password_checks_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    passwords = cheap_passwords(concurrency=2)
    stored = passwords.hash(PASSWORD)
    inside = 0
    most = 0
    guard = threading.Lock()
    two_inside = threading.Barrier(2, timeout=20)

    def slow(self: PasswordHasher, hash_: str, secret: str | bytes) -> bool:
        nonlocal inside, most
        with guard:
            inside += 1
            most = max(most, inside)
        two_inside.wait()  # passes only if two really run beside each other
        with guard:
            inside -= 1
        return True

    monkeypatch.setattr(PasswordHasher, "verify", slow)
    with ThreadPoolExecutor(8) as pool:
        assert all(check.ok for check in pool.map(lambda _: passwords.verify(stored, PASSWORD), range(8)))
    assert most == 2


@pytest.mark.system
def test_password_check_raises_busy_when_no_slot_is_free(monkeypatch: pytest.MonkeyPatch) -> None:
    passwords = cheap_passwords(concurrency=1, wait_seconds=0.01)
    stored = passwords.hash(PASSWORD)
    started = threading.Event()
    let_go = threading.Event()

    def stuck(self: PasswordHasher, hash_: str, secret: str | bytes) -> bool:
        started.set()
        return let_go.wait(20)

    monkeypatch.setattr(PasswordHasher, "verify", stuck)
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(passwords.verify, stored, PASSWORD)
        assert started.wait(20)
        with pytest.raises(PasswordsBusy):
            passwords.verify(stored, PASSWORD)
        let_go.set()
        assert first.result(20) == RIGHT
    monkeypatch.undo()
    assert passwords.verify(stored, PASSWORD) == RIGHT


def test_highest_version_is_the_current_pepper_in_any_order() -> None:
    old = base64.b64encode(OLD_PEPPER).decode()
    new = base64.b64encode(NEW_PEPPER).decode()
    for text in (f"9:{old},10:{new}", f"10:{new}, 9:{old}"):
        assert parse_peppers(text) == Peppers("10", {"9": OLD_PEPPER, "10": NEW_PEPPER})


@pytest.mark.parametrize(
    "text",
    [
        "",
        "b29vbw==",
        "1:",
        "1:rubbish!",
        "0:{old}",
        "v1:{old}",
        "-1:{old}",
        "1:{old},1:{old}",
        "1:{old},",
        "1:b29v",
    ],
)
def test_malformed_pepper_setting_is_refused_and_not_echoed(text: str) -> None:
    old = base64.b64encode(OLD_PEPPER).decode()
    with pytest.raises(BadPeppers) as caught:
        parse_peppers(text.format(old=old))
    assert old not in str(caught.value)
    assert "rubbish" not in str(caught.value)
