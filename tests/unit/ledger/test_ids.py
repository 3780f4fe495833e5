"""Ids are deterministic, so that a replay reproduces them."""

import copy
import time
from datetime import UTC, datetime
from hashlib import sha256
from uuid import UUID

from hypothesis import given
from hypothesis import strategies as st

from ledger import ids
from ledger.ids import dated_key_ids, derive_id, derive_ids, key_id, key_ids, new_id, new_ids
from workers.payout.ids import payout_id_of

# The literal ids in this file never change: databases, shops and banks have stored ids made this way.
MOMENT = datetime(2026, 11, 23, 8, 0, 0, 123_999, tzinfo=UTC)
PAYMENT = UUID("01a2076b-447b-827b-96bf-a60ab2287c37")
HOLD = UUID("01a2076b-447b-898b-91ee-ae3359b3e83d")
REFUND = UUID("7f4110a9-1051-86e7-8d03-1d46976b1c52")

parents = st.uuids(version=4)
kinds = st.text(min_size=1, max_size=20)


def _as_version_8(raw: bytes) -> int:
    """RFC 9562: the version in bits 48 to 51, the variant in bits 64 and 65."""
    octets = bytearray(raw)
    octets[6] = octets[6] & 0x0F | 0x80
    octets[8] = octets[8] & 0x3F | 0x80
    return int.from_bytes(octets, "big")


def test_derived_ids_keep_their_known_values() -> None:
    assert derive_id("hold:s-1", PAYMENT) == HOLD
    assert ids.hold_scheduled_id(HOLD) == UUID("01a2076b-447b-8199-ae34-82b46f704ee8")
    assert ids.period_started_id(HOLD, MOMENT) == UUID("01a2076b-447b-8f8a-9032-dddae05ced53")
    assert ids.refund_part_id(REFUND, HOLD) == UUID("7f4110a9-1051-8907-8fea-8a6e62758823")
    assert ids.refund_part_id(REFUND, HOLD, 2) == UUID("7f4110a9-1051-8455-acca-e372c19cda6a")
    assert ids.refund_clawback_id(REFUND, HOLD) == UUID("7f4110a9-1051-8051-99b9-b06599c95c9d")
    assert ids.match_undone_id(PAYMENT, 0) == UUID("01a2076b-447b-86da-a9d9-d9ec11a28e6f")
    assert ids.difference_id(PAYMENT) == UUID("01a2076b-447b-8fa6-bb15-47c84e1a7d49")
    assert ids.refund_attempt_id(REFUND, 0) == REFUND.hex
    assert ids.refund_attempt_id(REFUND, 1) == "7f4110a9105181f68f5035b07ee4b203"


def test_ids_derived_from_order_and_withdrawal_ids_keep_their_known_values() -> None:
    assert ids.order_answer_id("acme", "o-1") == UUID("8e724016-4431-8d91-a745-c4ec5d34414f")
    assert ids.order_closed_id("acme", "o-1") == UUID("d39b739e-c566-8854-bde8-9406c2b08ef3")
    assert payout_id_of("acme", "w-1") == UUID("1986ed42-fe32-8e16-a454-4846ddffaea0")


@given(kinds, kinds, parents, parents)
def test_different_kind_or_parent_gives_a_different_id(
    kind: str, other: str, parent: UUID, stranger: UUID
) -> None:
    if kind != other:
        assert derive_id(kind, parent) != derive_id(other, parent)
    if parent != stranger:
        assert derive_id(kind, parent) != derive_id(kind, stranger)


@given(kinds, parents)
def test_derived_id_is_a_uuid_v8_with_its_parents_time_prefix(kind: str, parent: UUID) -> None:
    child = derive_id(kind, parent)
    assert (child.version, child.variant) == (8, "specified in RFC 4122")
    assert child.bytes[:6] == parent.bytes[:6], "the time prefix keeps the rows of one payment together"


@given(kinds, st.lists(st.tuples(st.tuples(kinds, kinds), st.datetimes(timezones=st.just(UTC)))))
def test_id_from_key_and_time_is_deterministic(
    kind: str, given: list[tuple[tuple[str, str], datetime]]
) -> None:
    assert dated_key_ids("payment", [("acme", "o-1")], [MOMENT]) == [PAYMENT]
    made = dated_key_ids(kind, [key for key, _ in given], [moment for _, moment in given])
    assert {id_.version for id_ in made} <= {8}
    assert len(set(made)) == len({(key, int(at.timestamp() * 1000)) for key, at in given})


def test_id_derived_from_key_and_time_sorts_by_that_time() -> None:
    moment = datetime(2026, 11, 23, 8, tzinfo=UTC)
    (id_,) = dated_key_ids("payment", [("acme", "o-1")], [moment])
    assert int.from_bytes(id_.bytes[:6], "big") == int(moment.timestamp() * 1000)


def test_new_ids_are_unique_uuid_v7_with_the_current_time() -> None:
    before = time.time_ns() // 1_000_000
    made = [new_id() for _ in range(1_000)]
    after = time.time_ns() // 1_000_000
    assert {id_.version for id_ in made} == {7}
    assert all(before <= int.from_bytes(id_.bytes[:6], "big") <= after for id_ in made)
    assert len(set(made)) == len(made)


def test_generated_id_behaves_like_a_standard_uuid() -> None:
    for made in (new_id(), key_id("order", "a"), derive_id("held", UUID(int=1))):
        usual = UUID(str(made))
        assert (made, hash(made), repr(made), made.is_safe) == (
            usual,
            hash(usual),
            repr(usual),
            usual.is_safe,
        )
        assert copy.deepcopy(made) == usual


def test_batch_of_new_ids_has_the_requested_number_of_unique_ids() -> None:
    made = new_ids(1_000)
    assert {id_.version for id_ in made} == {7}
    assert len(set(made)) == 1_000


@given(st.lists(st.tuples(kinds, parents)), st.lists(st.tuples(kinds, kinds)))
def test_batch_derivation_gives_the_same_ids_as_single_derivation(
    derived: list[tuple[str, UUID]], keys: list[tuple[str, str]]
) -> None:
    assert derive_ids([kind for kind, _ in derived], [parent for _, parent in derived]) == [
        derive_id(kind, parent) for kind, parent in derived
    ]
    assert key_ids("order_answer", keys) == [key_id("order_answer", *parts) for parts in keys]


@given(kinds, parents, st.tuples(kinds, kinds))
def test_ids_match_the_documented_hash_rule(kind: str, parent: UUID, parts: tuple[str, str]) -> None:
    """
    Existing databases contain ids derived by this rule, so it must not change. The expected values
    are computed independently, with the standard UUID constructor.
    """
    hashed = sha256(kind.encode() + b"|" + parent.bytes).digest()
    assert derive_id(kind, parent) == UUID(int=_as_version_8(parent.bytes[:6] + hashed[:10]))
    assert key_id(kind, *parts) == UUID(
        int=_as_version_8(sha256("\x1f".join((kind, *parts)).encode()).digest()[:16])
    )


def test_key_parts_with_the_same_concatenation_give_different_ids() -> None:
    assert key_id("order", "ab", "c") != key_id("order", "a", "bc")
    assert key_id("order", "a") != key_id("order", "a", "")
