"""Runs every loop, gauge, page, report and audit check once, and counts the rows that each reads."""

import re
import threading
from collections import Counter
from contextlib import closing, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import product
from unittest.mock import patch
from urllib.parse import urlencode

import httpx
from sqlalchemy import Connection, Pool, event, text

from accounting.audit.run import CHECKS
from accounting.day_close.checks import check_day
from accounting.journal.account_statements import read_statement
from holdfast.console.app import ROUTES
from holdfast.console.config import read_exposure
from holdfast.console.server import serving
from holdfast.console.web import Console
from holdfast.gateway.reads import READS
from holdfast.monitoring.backlog import read_backlogs
from holdfast.monitoring.gauges import GAUGES
from holdfast.office.orders.list_pages import ORDER_LIST
from holdfast.office.payouts.list_pages import WITHDRAWAL_LIST
from holdfast.office.refunds.list_pages import DISPUTE_LIST, REFUND_LIST
from holdfast.office.sellers.list_pages import SELLER_LIST
from holdfast.office.todo_list import Overdue, all_kinds, find_cases
from holdfast.sellers.buyer_page.store import find_order_records
from infra.postgres.engine import create_database_engine
from infra.rabbitmq.publisher import Publisher
from infra.settings import parse_settings
from tests.ageing.history import History, connected, count_rows_read
from workers.payout.withdrawals.scheduled.planning import Planner
from workers.query.service.snapshots import Snapshots
from workers.relay.loops import create_high_water, plan_loops
from workers.relay.reconciler import JOBS, RECONCILED_QUEUES, Round
from workers.runtime.process import assemble

_SELLER = "SELECT shop_id AS shop, seller_id AS id FROM holds GROUP BY 1, 2 ORDER BY count(*) DESC, 1, 2"
# The parameters of the pages that show one record. Every other page must load without any.
_RECORDS = {
    "/order": "SELECT shop_id AS shop, order_id AS id FROM refunds WHERE state = 'settled'",
    "/withdrawal": "SELECT shop_id AS shop, withdrawal_id AS id FROM withdrawals WHERE state = 'accepted'",
    "/payout": "SELECT shop_id AS shop, reference AS id FROM shop_payouts",
    "/entry": "SELECT bank_id AS bank, statement_line AS id FROM bank_credits WHERE payment_id IS NOT NULL",
    "/transfer": "SELECT end_to_end_id AS id FROM transfers WHERE state = 'settled'",
    "/settlement": "SELECT provider, settlement_id AS id FROM settlements",
    "/proposal": "SELECT proposal_id AS id FROM proposals",
    "/bank/file": "SELECT message_id AS id FROM connector.payment_files",
    "/bank/day": "SELECT current_date - 1 AS day",
    "/shop": f"SELECT shop AS id FROM ({_SELLER}) AS busiest",
    **dict.fromkeys(("/reports/month", "/reports/month.csv"), "SELECT to_char(now(), 'YYYY-MM') AS month"),
    "/search": "SELECT 'no-such-id' AS q",
    "/todo": "SELECT 'reviews' AS kind",
    **dict.fromkeys(("/seller", "/seller/statement", "/seller/statement.csv"), _SELLER),
}
# Forms, and records that the simulation does not always produce.
_NOT_LOADED = {"/login", "/actions/{name}", "/quarantine/message", "/proposal/list.csv"}


_INDEXES = """
    SELECT CAST(CAST(c.oid AS regclass) AS text) AS name, amname AS method,
           pg_stat_get_blocks_fetched(c.oid) - 4 * pg_stat_get_numscans(c.oid) AS walked
    FROM pg_class AS c JOIN pg_am ON pg_am.oid = relam
    WHERE amname IN ('btree', 'brin') AND relnamespace = to_regnamespace('public')
"""


def shrink_index_pages(connection):
    """Make the indexes of small tables as many pages and ranges long as those of large ones."""
    for index in connection.execute(text(_INDEXES)).all():
        option = "fillfactor = 10" if index.method == "btree" else "pages_per_range = 1"
        connection.execute(text(f"ALTER INDEX {index.name} SET ({option})"))
    connection.commit()


def _count(connection):
    """A scan that lacks an index's first column reports only its matches, so the pages it walks count too."""
    indexes = connection.execute(text(_INDEXES))
    pages = {f"pages of {index.name}": index.walked for index in indexes if index.method == "btree"}
    return Counter({**count_rows_read(connection), **pages})


@dataclass(frozen=True)
class Work:
    """The rows read, by table or index, and the number of lines that a page shows for them."""

    rows: Counter
    shown: int


def choose_records(connection):
    """Return the parameters of the pages of single records; choose them before the database is aged."""
    return {path: connection.execute(text(query)).first()._asdict() for path, query in _RECORDS.items()}


def measure_two_ages(holdfast):
    """Age a simulated installation to 2 runs and to 20. Return the pairs of `Work`, by kind and name."""
    holdfast.stop_workers()
    environment = holdfast.owner_environment()
    sizes = []
    with connected(environment["HOLDFAST_DATABASE_URL"]) as owner:
        # Its sessions' reads would be counted as ours.
        _run_alone(owner, "ALTER SYSTEM SET autovacuum = off", "SELECT pg_reload_conf()")
        reads = Reads(environment, holdfast.console_login, choose_records(owner))
        shrink_index_pages(owner)
        history = History(owner)
        for times in (2, 20):
            # No copy is in the 30 days that the overview shows.
            history.age(times=times, days=40 * (times - 1))
            _report_rows(owner.connection.driver_connection, None)
            _run_alone(owner, "VACUUM ANALYZE")
            kinds = {reads.periodic: True, reads.pages: True, reads.full_checks: False}
            sizes.append({jobs.__name__: reads.measure(jobs, by_index=kinds[jobs]) for jobs in kinds})
    young, old = sizes
    return {kind: {name: (young[kind][name], old[kind][name]) for name in old[kind]} for kind in old}


def _run_alone(owner, *statements):
    with owner.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        for statement in (*statements, "SELECT pg_stat_force_next_flush()"):
            connection.execute(text(statement))


def _report_rows(connection, _record):
    if connection is not None and not connection.closed:
        connection.execute("SELECT pg_stat_force_next_flush()")
        connection.commit()


class Reads:
    """`environment` is the owner's. The servers must be running, and no worker."""

    def __init__(self, environment, console_login, records):
        self._url = environment["HOLDFAST_DATABASE_URL"]
        self._login = console_login
        self._records = records
        self._now = datetime.now(UTC)
        self._settings = parse_settings(environment | {"HOLDFAST_CONSOLE_PORT": "0"})

    # These bounds are far above the size of a test.
    @patch("workers.relay.store.OLD_ROWS_PER_SCAN", 3)
    @patch("workers.query.records.orders.RECENT_ORDERS", 50)
    # Orders within this margin count as recent, so the rows read would depend on how fast the run was.
    @patch("workers.relay.store._COMMIT_MARGIN_SECONDS", 0)
    def measure(self, jobs, *, by_index):
        """
        Return the `Work` of each of the named functions that `jobs` yields.

        A small table is rightly scanned. With `by_index`, PostgreSQL plans as it would for large ones.
        """
        engine = create_database_engine(self._settings, application_name="ageing")
        work = {}
        event.listen(Pool, "checkin", _report_rows)
        try:
            with connected(self._url, isolation_level="AUTOCOMMIT") as owner, closing(jobs(engine)) as named:
                database = owner.scalar(text("SELECT current_database()"))
                for method in ("seqscan", "mergejoin", "hashjoin"):
                    owner.execute(text(f"ALTER DATABASE {database} SET enable_{method} = {not by_index}"))
                for name, job in named:
                    before = _count(owner)
                    shown = job()
                    work[name] = Work(_count(owner) - before, shown if type(shown) is int else 0)
        finally:
            event.remove(Pool, "checkin", _report_rows)
            engine.dispose()
        return work

    def periodic(self, engine):
        with closing(Publisher(str(self._settings.broker_url), name="ageing")) as publisher:
            process = assemble(self._settings, engine, publisher)
            for loop in plan_loops(process, create_high_water(process), threading.Event()):
                while loop.act():
                    pass
                yield f"loop {loop.name}", loop.act
            # The loop leaves out the jobs whose queue has a message, and nothing consumes here.
            for job in JOBS:
                _run_job(process, job)
                yield f"scan {job.name}", partial(_run_job, process, job)
        for gauge in GAUGES:
            yield gauge.name, partial(_read, engine, gauge.read)
        yield "backlogs", partial(_read, engine, read_backlogs)
        for name, kind in all_kinds().items():
            yield f"to-do {name}", partial(_read, engine, find_cases, kind, Overdue(0, 0), None)
        shops = _read(engine, lambda connection: connection.scalars(text("SELECT shop_id FROM shops")).all())
        yield "scheduler", partial(_read, engine, Planner().plan, shops, now=datetime.now(UTC))

    def full_checks(self, engine):
        for check in CHECKS:
            query = text(f"SELECT count(*) FILTER (WHERE broken) FROM ({check.statement}) AS items")
            yield check.name, partial(_read, engine, Connection.execute, query)
        yield "day close", partial(_read, engine, check_day, "EUR", datetime.now(UTC).date())

    def pages(self, engine):
        now = self._now
        period = {"start": now - timedelta(days=2), "end": now + timedelta(days=1)}
        shop, seller = self._records["/seller"].values()
        yield "a shop's statement", partial(_read, engine, read_statement, shop, None, **period)
        yield "a seller's statement", partial(_read, engine, read_statement, shop, seller, **period)
        period = {"start": now - timedelta(days=999), "end": now - timedelta(days=997)}
        # The opening balance is today's less the seller's own later postings, and this one has none.
        yield "a seller's old statement", partial(_read, engine, read_statement, shop, "newcomer", **period)
        snapshots = Snapshots(engine, engine, max_age_seconds=1)
        for path, route in READS.items():
            if route.listing:
                yield path, partial(_read_list, snapshots, route, shop)
        yield (
            "the buyer's page",
            partial(_read, engine, find_order_records, *self._records["/order"].values()),
        )
        with self._console() as client:
            for address in self._addresses(now.date() - timedelta(days=2)):
                yield address, partial(_load, client, address)

    def _addresses(self, since):
        for route in ROUTES:
            if "GET" in route.methods and route.path not in _NOT_LOADED:
                # A download has no last line, so it gets a period.
                period = {"from": since} if re.search("csv|statement", route.path) else {}
                yield f"{route.path}?{urlencode(self._records.get(route.path, {}) | period)}"
        lists = (ORDER_LIST, SELLER_LIST, WITHDRAWAL_LIST, REFUND_LIST, DISPUTE_LIST)
        for listed in lists:
            yield from (f"/{listed.what}s?state={state}" for state in listed.states)
        for listed, shop in product(lists, ("", self._records["/shop"]["id"])):
            yield f"/{listed.what}s?shop={shop}&seller=newcomer"

    @contextmanager
    def _console(self):
        console = Console(self._settings, read_exposure(self._settings))
        with serving(console) as (url, _), httpx.Client(base_url=url, trust_env=False, timeout=120) as client:
            csrf = re.findall(r'name="csrf" value="([^"]*)"', client.get("/login").text)[0]
            client.post("/login", data={"csrf": csrf, **self._login})
            yield client


def _read(engine, read, *arguments, **options):
    with engine.connect() as connection:
        return read(connection, *arguments, **options)


def _run_job(process, job):
    with process.transactions.begin("sweep") as work:
        job.run(work, Round(0, 0, dict.fromkeys(RECONCILED_QUEUES, True)))


def _read_list(snapshots, route, shop):
    with snapshots.open() as snapshot:
        route.read(snapshot, shop, route.query.model_validate({"limit": "2"}), timedelta(0))


def _load(client, address):
    page = client.get(address)
    assert page.status_code == httpx.codes.OK, f"{address} answers {page.status_code}; see `_RECORDS`"
    # The overview adds up its figures in the background.
    for thread in threading.enumerate():
        if thread.name == "reading":
            thread.join()
    return page.text.count("<tr")
