"""A worker caches a sender's keys for a second, and a flood of forgeries causes few extra queries."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from uuid import UUID, uuid4

import pytest
from sqlalchemy import Connection, Engine, event, text

from infra.crypto.encryption import Vault
from infra.keys import senders
from infra.keys.senders import KeyStore
from tests.integration.infra.keys.gates import VAULT
from tests.integration.infra.keys.registered_keys import SteppedClock, revoke


@dataclass
class Queries:
    count: int = 0


@pytest.fixture
def queries(engine: Engine) -> Iterator[Queries]:
    seen = Queries()

    def count(*_: object) -> None:
        seen.count += 1

    event.listen(engine, "before_cursor_execute", count)
    yield seen
    event.remove(engine, "before_cursor_execute", count)


def test_revocation_takes_effect_when_the_cache_entry_is_a_second_old(
    engine: Engine, keys: KeyStore, clock: SteppedClock, shop: str, add: Callable[..., UUID]
) -> None:
    key_id = add()
    before = keys.sender("shop", shop)
    with engine.begin() as connection:
        assert revoke(connection, "shop", shop, key_id)
    clock.seconds += 0.999
    assert keys.sender("shop", shop) is before
    clock.seconds += 0.001
    after = keys.sender("shop", shop)
    assert after is not None
    assert after.keys == ()


def test_cache_lifetime_counts_from_the_start_of_a_slow_query(
    engine: Engine, clock: SteppedClock, monkeypatch: pytest.MonkeyPatch, shop: str, add: Callable[..., UUID]
) -> None:
    """
    A key may be revoked just after the query begins. Counting from the query's end would keep that
    key valid for too long.
    """
    add()
    real = senders.find_senders

    def slow(
        connection: Connection, vault: Vault, names: Sequence[tuple[str, str]]
    ) -> dict[tuple[str, str], senders.SenderRecord]:
        records = real(connection, vault, names)
        clock.seconds += 5
        return records

    monkeypatch.setattr(senders, "find_senders", slow)
    keys = KeyStore(engine, VAULT, cache_seconds=1.0)
    assert keys.sender("shop", shop) is not keys.sender("shop", shop)


def test_known_sender_is_queried_once_a_second(
    keys: KeyStore, clock: SteppedClock, queries: Queries, shop: str
) -> None:
    keys.sender("shop", shop)
    asked = queries.count
    for _ in range(100):
        keys.sender("shop", shop)
    assert queries.count == asked
    clock.seconds += 1
    keys.sender("shop", shop)
    assert queries.count > asked


@pytest.mark.parametrize("asked_before", ["the same name", "another name", "a registered one"])
def test_newly_registered_sender_is_found_immediately(
    engine: Engine, keys: KeyStore, shop: str, asked_before: str
) -> None:
    """
    A new sender's first message may arrive at once. A cached "unknown sender" result would
    quarantine that message.
    """
    bank_id = f"bank-{uuid4().hex}"
    names = {"the same name": bank_id, "another name": "nobody", "a registered one": bank_id}
    assert keys.sender("bank", names[asked_before]) is None
    if asked_before == "a registered one":
        assert keys.sender("shop", shop) is not None
    with engine.begin() as connection:
        connection.execute(text("INSERT INTO banks (bank_id) VALUES (:id)"), {"id": bank_id})
    assert keys.sender("bank", bank_id) is not None


def test_fresh_lookup_finds_a_key_that_the_cache_lacks(
    keys: KeyStore, clock: SteppedClock, shop: str, add: Callable[..., UUID]
) -> None:
    keys.sender("shop", shop)
    key_id = add()
    clock.seconds += 0.001
    kept = keys.sender("shop", shop)
    assert kept is not None
    assert kept.keys == ()
    fresh = keys.senders_since([("shop", shop)], clock.seconds)["shop", shop]
    assert [key.key_id for key in fresh.keys] == [str(key_id)]
    assert keys.sender("shop", shop) is fresh, "and it is kept from then on"


def test_keys_fetched_after_a_message_arrived_are_not_fetched_again(
    keys: KeyStore, clock: SteppedClock, queries: Queries, shop: str
) -> None:
    came = clock.seconds
    clock.seconds += 0.001
    record = keys.sender("shop", shop)
    asked = queries.count
    assert keys.senders_since([("shop", shop)], came)["shop", shop] is record
    assert queries.count == asked


def test_flood_of_bad_signatures_causes_at_most_fifty_queries_a_second(
    keys: KeyStore, clock: SteppedClock, queries: Queries, shop: str
) -> None:
    asked = queries.count
    began = clock.seconds
    for _ in range(1_000):
        clock.seconds += 0.0001
        keys.senders_since([("shop", shop)], clock.seconds)
    assert queries.count - asked <= (clock.seconds - began) / senders.FRESH_SECONDS + 1
    for _ in range(3):  # each batch longer than the pause: nobody waits
        clock.seconds = came = clock.seconds + 2 * senders.FRESH_SECONDS
        keys.senders_since([("shop", shop)], came)
        assert clock.seconds == came


def test_unknown_sender_names_do_not_evict_a_registered_sender(
    keys: KeyStore, queries: Queries, monkeypatch: pytest.MonkeyPatch, shop: str
) -> None:
    monkeypatch.setattr(senders, "_MAX_CACHED_SENDERS", 5)
    record = keys.sender("shop", shop)
    for number in range(20):
        keys.sender("shop", f"invented-{number}")
    asked = queries.count
    assert keys.sender("shop", shop) is record
    assert queries.count == asked


def test_unknown_sender_names_cost_one_query_per_batch_and_are_not_cached(
    keys: KeyStore, queries: Queries, shop: str
) -> None:
    keys.sender("shop", shop)
    asked = queries.count
    invented = {(kind, f"invented-{number}") for kind in ("shop", "bank") for number in range(500)}
    assert keys.senders({*invented, ("shop", shop)}).keys() == {("shop", shop)}
    assert queries.count == asked + 1
    assert keys._senders.keys() == {("shop", shop)}
