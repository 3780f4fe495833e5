"""Measures the pages of the API's lists on the console's seeded orders; needs only PostgreSQL."""

import statistics
import time
from datetime import UTC, datetime, timedelta

from console_pages import REPEATS, PageTime, seeded_database

from holdfast.gateway.reads import READS
from infra.postgres.engine import create_database_engine
from ledger.ids import ShopId
from workers.query.listing.paging import plan_for_pages
from workers.query.service.snapshots import Snapshots


def _pages() -> dict[str, tuple[str, dict[str, str]]]:
    earlier = (datetime.now(UTC) - timedelta(days=20)).isoformat()
    return {
        "latest orders": ("/v1/orders", {}),
        "200 orders": ("/v1/orders", {"limit": "200"}),
        "orders of 20 days ago": ("/v1/orders", {"to": earlier}),
        "held orders": ("/v1/orders", {"state": "held"}),
        "released orders": ("/v1/orders", {"state": "released"}),
        "partly released orders, none found": ("/v1/orders", {"state": "partly_released"}),
        "a seller's released orders": ("/v1/orders", {"seller_id": "s-1", "state": "released"}),
        "latest withdrawals": ("/v1/withdrawals", {}),
        "failed withdrawals, none found": ("/v1/withdrawals", {"state": "failed"}),
        "a seller's withdrawals": ("/v1/withdrawals", {"seller_id": "s-1"}),
    }


def measure_lists(*, orders: int) -> list[PageTime]:
    """Seed a new database, and read each page several times as the `api` process does."""
    with seeded_database(orders) as (services, settings):
        of_owner = settings.model_copy(update={"database_url": services.postgres.url("postgres")})
        engine = create_database_engine(of_owner, application_name="holdfast-bench")
        try:
            snapshots = Snapshots(engine, engine, max_age_seconds=1)
            return [_time(snapshots, page, *request) for page, request in _pages().items()]
        finally:
            engine.dispose()


def _time(snapshots: Snapshots, page: str, path: str, parameters: dict[str, str]) -> PageTime:
    route, times = READS[path], []
    for _ in range(1 + REPEATS):
        began = time.perf_counter()
        with snapshots.open() as snapshot:
            plan_for_pages(snapshot.connection)
            query = route.query.model_validate(parameters)
            route.read(snapshot, ShopId("shop-1"), query, timedelta(0)).model_dump_json(exclude_none=True)
        times.append((time.perf_counter() - began) * 1_000)
    return PageTime(page, times[0], statistics.median(times[1:]))
