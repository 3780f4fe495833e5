"""Records a release's closed periods and daily checks; `record_release.py` calls it."""

import os
import secrets
from contextlib import contextmanager

import psycopg
from psycopg import sql

from ledger.postings import PostingKind
from tests.integration.changing import daily_checks, filed_reports
from tests.integration.changing.filed_trading import MONTHS, trade
from tests.workflow_support.books import find_violations
from tests.workflow_support.harness import database_engine
from tests.workflow_support.stepped_clock import stepped_clock


@contextmanager
def _traded(server_url, run_trade):
    """Trade in a temporary database on this server, and yield its URL and engine. It needs a superuser."""
    name = f"holdfast_filed_{secrets.token_hex(4)}"
    place, mark, query = server_url.partition("?")
    url = f"{place.rpartition('/')[0]}/{name}{mark}{query}"
    with psycopg.connect(server_url, autocommit=True) as connection:
        connection.execute(sql.SQL("CREATE DATABASE {} TEMPLATE template0").format(sql.Identifier(name)))
        try:
            os.environ.update(filed_reports.variables(url))
            filed_reports.holdfast("migrate")
            with stepped_clock(url) as clock, database_engine(url) as engine:
                run_trade(engine, clock)
                clock.run()
                assert find_violations(engine) == {}
                yield url, engine
        finally:
            connection.execute(sql.SQL("DROP DATABASE {} WITH (FORCE)").format(sql.Identifier(name)))


def record_daily_checks(server_url, folder):
    with _traded(server_url, daily_checks.trade) as (url, engine):
        printed = {command: daily_checks.run_check(command) for command in daily_checks.list_checks(engine)}
        filed_reports.save(folder / daily_checks.DATABASE, filed_reports.dump_database(url))
    filed_reports.save(folder / daily_checks.CHECKS, printed)


def record_filed_reports(server_url, folder):
    with _traded(server_url, trade) as (url, engine):
        names = filed_reports.list_reports(engine, MONTHS)
        reports = {name: filed_reports.read_report(engine, name) for name in names}
        dump = filed_reports.dump_database(url)
    kinds = sorted(kind.value for kind in PostingKind)
    missing = sorted({*kinds} - filed_reports.posting_kinds(reports))
    assert not missing, f"add stories to filed_trading.py that book these in a closed month: {missing}"
    filed_reports.save(folder / filed_reports.DATABASE, dump)
    filed_reports.save(folder / filed_reports.REPORTS, {"posting_kinds": kinds, "reports": reports})
