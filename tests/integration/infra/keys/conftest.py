"""Fixtures: a worker's signature verification on a real broker and database, and a shop with keys."""

from collections.abc import Callable, Iterator
from uuid import UUID, uuid4

import pytest
from sqlalchemy import Engine, create_engine, event, text

from infra.crypto.signatures import Scheme
from infra.keys import senders
from infra.keys.senders import KeyStore, add_sender_key
from infra.messaging.ingress import Ingress
from infra.postgres.clock import CLOCK_MAX_OFFSET_SECONDS, DatabaseClock
from infra.rabbitmq import declaring
from infra.rabbitmq.publisher import Publisher
from tests.integration.infra.keys.gates import VAULT, Gate
from tests.integration.infra.keys.registered_keys import PUBLIC, SteppedClock

_LONG_SECONDS = 3_600.0


@pytest.fixture(scope="module")
def engine(database_url: str) -> Iterator[Engine]:
    engine = create_engine("postgresql+psycopg://" + database_url.split("://", 1)[1])
    yield engine
    engine.dispose()


@pytest.fixture
def gate(engine: Engine, broker_url: str) -> Iterator[Gate]:
    declaring.apply(broker_url, 1)
    publisher = Publisher(broker_url)
    # The clock reads again every ten seconds, whatever arrives; so it does not use the counted engine.
    counted = engine.execution_options()
    ingress = Ingress(
        KeyStore(counted, VAULT, cache_seconds=_LONG_SECONDS),
        publisher,
        now=DatabaseClock(engine, max_offset_seconds=CLOCK_MAX_OFFSET_SECONDS).now,
        max_age_seconds=3_600,
        max_ahead_seconds=300,
        publish_timeout_seconds=30,
    )
    gate = Gate(ingress, engine)

    def count(*_: object) -> None:
        gate.queries += 1

    event.listen(counted, "before_cursor_execute", count)
    yield gate
    publisher.close()


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SteppedClock:
    clock = SteppedClock()
    monkeypatch.setattr(senders, "time", clock)
    return clock


@pytest.fixture
def keys(engine: Engine, clock: SteppedClock) -> KeyStore:
    return KeyStore(engine, VAULT, cache_seconds=1.0)


@pytest.fixture
def shop(engine: Engine) -> str:
    """A registered shop of this test's own."""
    shop_id = f"shop-{uuid4().hex}"
    with engine.begin() as connection:
        connection.execute(
            text(
                "INSERT INTO shops (shop_id, protection_days, funding, fee_bps)"
                " VALUES (:id, 7, 'confirmed', 0)"
            ),
            {"id": shop_id},
        )
    return shop_id


@pytest.fixture
def add(engine: Engine, shop: str) -> Callable[..., UUID]:
    def add_key(
        scheme: Scheme = Scheme.ED25519, material: bytes = PUBLIC, scopes: tuple[str, ...] = ("orders",)
    ) -> UUID:
        with engine.begin() as connection:
            return add_sender_key(
                connection,
                VAULT,
                kind="shop",
                sender_id=shop,
                scheme=scheme,
                material=material,
                scopes=scopes,
            )

    return add_key
