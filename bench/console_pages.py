"""Measures each console page's response time on a database of seeded orders; needs only PostgreSQL."""

import base64
import os
import re
import secrets
import shutil
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Final
from unittest.mock import patch

import httpx
import psycopg
from installed import FOLDER, clean_environment
from measuring import Figures, MeasurementFailed
from sqlalchemy import create_engine

from accounting.derived_ids import derived_id
from accounting.journal.postings import roll_up_postings
from holdfast.cli.app import main
from holdfast.console.config import load_console_settings, read_exposure
from holdfast.console.server import serving
from holdfast.console.web import Console
from holdfast.sandbox.operators import register_operators
from holdfast.sandbox.services import Services, services_in, start_services
from infra.settings import Settings
from ledger.postings import ACCOUNTS_OF, PostingKind

REPEATS: Final = 9
_REPEATS_IN_A_ROUND: Final = 2
_MOST_ROUNDS: Final = 4
_HISTORY_DAYS: Final = 1_095
_RECORD: Final = "00000000-0000-0000-0000-000000000001"

# Order n of {orders} arrived evenly within {days} days and is held for five. There are 10 shops, a seller for
# every 100 orders and a withdrawal for every 20. One order in 200 is unpaid, and its credit is in suspense.
# {account} is the number of the operating account, or null.
_SEED: Final = """
SET synchronous_commit = off;
SET timezone = 'UTC';
INSERT INTO shops SELECT 'shop-' || n, 'active', 5, 'confirmed', 0 FROM generate_series(0, 9) AS n;
INSERT INTO banks VALUES ('bank');
CREATE TEMPORARY TABLE seed AS
    SELECT n, 'shop-' || n % 10 AS shop, 's-' || n % {sellers} AS seller, 'o-' || n AS order_id,
           1000 + n * CAST(7919 AS bigint) % 50000 AS amount, at, n % 200 <> 7 AS is_paid,
           n % 200 <> 7 AND at < now() - interval '120 hours' AS is_released,
           CAST(lpad(to_hex(n), 12, '0') || repeat('1', 20) AS uuid) AS payment_id,
           CAST(lpad(to_hex(n), 12, '0') || repeat('2', 20) AS uuid) AS credit_id,
           CAST(lpad(to_hex(n), 12, '0') || repeat('3', 20) AS uuid) AS hold_id,
           CAST(lpad(to_hex(n), 12, '0') || repeat('4', 20) AS uuid) AS payout_id,
           CAST(lpad(to_hex(n), 12, '0') || repeat('5', 20) AS uuid) AS debit_id
    FROM generate_series(1, {orders}) AS n,
         LATERAL (SELECT now() - ({orders} - n) * {days} * interval '24 hours' / {orders} AS at) AS arrival;
CREATE TEMPORARY TABLE paid_out AS SELECT * FROM seed WHERE is_released AND n % 19 = 1;
INSERT INTO payments (payment_id, shop_id, order_id, event_id, content_hash, state, buyer_id, amount_minor,
                      currency, bank_reference, reference_key, splits, protection_days, paid_at, received_at,
                      funded_at)
    SELECT payment_id, shop, order_id, 'e-' || n, '', 'received', 'b-' || n, amount, 'EUR', 'REF-' || n,
           'REF-' || n, json_build_array(json_build_object('seller_id', seller, 'amount', amount)), 5, at, at,
           CASE WHEN is_paid THEN at END
    FROM seed;
INSERT INTO bank_credits (credit_id, bank_id, statement_line, content_hash, bank_reference, amount_minor,
                          currency, booked_at, received_at, payment_id, matched_at, account, cash_account,
                          statement_id)
    SELECT credit_id, 'bank', 'L-' || n, '', CASE WHEN is_paid THEN 'REF-' ELSE 'RF-' END || n, amount, 'EUR',
           at, at, CASE WHEN is_paid THEN payment_id END, CASE WHEN is_paid THEN at END, {account},
           'bank/' || {account}, {account} || CAST(at AS date)
    FROM seed;
INSERT INTO holds (hold_id, payment_id, shop_id, order_id, seller_id, amount_minor, fee_bps, currency, state,
                   protection_days, day_seconds, held_at, release_at, released_at, funding)
    SELECT hold_id, payment_id, shop, order_id, seller, amount, 0, 'EUR',
           CASE WHEN is_released THEN 'released' ELSE 'held' END, 5, 86400, at, at + interval '120 hours',
           CASE WHEN is_released THEN at + interval '120 hours' END, 'confirmed'
    FROM seed;
INSERT INTO events SELECT payment_id, shop, 'order.held', at, json_build_object('order_id', order_id)
    FROM seed;
INSERT INTO inbox SELECT '/shops/' || shop, 'e-' || n, 'order.paid', '', payment_id, at FROM seed;
INSERT INTO withdrawals (payout_id, shop_id, withdrawal_id, event_id, content_hash, seller_id, amount_minor,
                         currency, destination_id, state, requested_at, reserved_at)
    SELECT payout_id, shop, 'w-' || n, '', '', seller, amount, 'EUR', 'd', 'accepted', at, at FROM paid_out;
INSERT INTO transfers (payout_id, end_to_end_id, state, created_at, settled_at, touched_at)
    SELECT payout_id, 'T' || n, 'settled', at, at, at FROM paid_out;
INSERT INTO bank_debits (debit_id, bank_id, statement_line, content_hash, bank_reference, amount_minor,
                         currency, reason, booked_at, received_at, end_to_end_id, kind, booked_as, account,
                         cash_account, statement_id)
    SELECT debit_id, 'bank', 'D-' || n, '', '', amount, 'EUR', '', at + interval '120 hours',
           at + interval '120 hours', 'T' || n, 'transfer', 'transfer', {account}, 'bank/' || {account},
           {account} || CAST(at + interval '120 hours' AS date)
    FROM paid_out;
INSERT INTO postings
    SELECT {posting_id}, kind, cause_id, shop, seller, 'EUR', debit, credit, amount, at, pg_current_xact_id(),
           CASE WHEN 'bank_cash' IN (debit, credit) THEN 'bank/' || {account} END
    FROM (
        SELECT 'payment_received' AS kind, payment_id AS cause_id, shop, '' AS seller, amount, at FROM seed
        UNION ALL SELECT 'payment_funded', credit_id, shop, '', amount, at FROM seed WHERE is_paid
        UNION ALL SELECT 'credit_suspended', credit_id, '_house', '', amount, at FROM seed WHERE NOT is_paid
        UNION ALL SELECT 'held', hold_id, shop, seller, amount, at FROM seed
        UNION ALL
        SELECT 'released', hold_id, shop, seller, amount, at + interval '120 hours' FROM seed
        WHERE is_released
        UNION ALL
        SELECT kind, payout_id, shop, seller, amount, at + interval '120 hours'
        FROM paid_out, unnest(ARRAY['payout_reserved', 'payout_settled']) AS kind
        UNION ALL
        SELECT kind, debit_id, '_house', '', amount, at + interval '120 hours'
        FROM paid_out, unnest(ARRAY['credit_taken_back', 'debit_explained']) AS kind
    ) AS moves JOIN (VALUES {accounts}) AS accounts(kind, debit, credit) USING (kind) ORDER BY at;
INSERT INTO operator_actions (operator, action, subject, reason, details)
    SELECT 'ada', 'seller_unlocked', shop || '/' || seller, '', '{{}}' FROM seed WHERE n % 100 = 1;
INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login, expires_at,
                       takes_role, effect)
    SELECT 'claim add', json_build_object('shop', shop, 'seller', seller, 'amount', '10.00 EUR'), 'fraud',
           false, CASE WHEN n < 2000 THEN 'proposed' ELSE 'done' END, 'ben', 'ben',
           now() + interval '1 day', '{{finance}}', '[]'
    FROM seed WHERE n % 100 = 1;
INSERT INTO recorded_messages (record_id, kind, queue, exchange, routing_key, headers, body, fingerprint,
                               reason, detail)
    SELECT CAST(lpad(to_hex(n), 32, '0') AS uuid), 'quarantine', 'payment.intake', '', '', '{{}}', 'x',
           int4send(n), 'bad_signature', ''
    FROM seed WHERE n % 100 = 1;
"""
_ACCOUNT: Final = "'CLIENTS'"
# Each past day's statement has arrived and been recorded at 06:00 on the next. No report reads their amounts.
_BANK_DAYS: Final = f"""
INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban, added_at)
    SELECT 'bank', {_ACCOUNT}, {_ACCOUNT}, 'EUR', 'clients', false, min(at) FROM seed;
INSERT INTO bank_statements
    SELECT 'bank', {_ACCOUNT}, {_ACCOUNT} || day, '', {_ACCOUNT}, NULL, day, day, 'EUR', 0, 0, 0, 0, count(*),
           day + interval '30 hours', day + interval '30 hours'
    FROM seed, CAST(at AS date) AS day WHERE day + interval '30 hours' < now() GROUP BY day ORDER BY day;
INSERT INTO day_records (record_id, kind, subject, currency, day, number, statements, verdict,
                         difference_minor, paused_payouts, content, recorded_at, carried)
    SELECT gen_random_uuid(), 'reconciliation', 'bank/' || account_key, 'EUR', last_day, 1, 1, 'ok', 0, false,
           json_build_object(), closed_at, json_build_object(
               'since', CAST(last_day + 1 AS timestamptz), 'postings', json '[]', 'lines', json '[]')
    FROM bank_statements;
"""


@dataclass(frozen=True, slots=True)
class PageTime:
    """Milliseconds from sending the request to the end of the response."""

    page: str
    first_ms: float
    median_ms: float


def _pages(orders: int) -> dict[str, str]:
    seller, month_ago = "shop=shop-1&id=s-1", datetime.now(UTC).date() - timedelta(days=30)
    return {
        "overview": "/",
        "to-do list": "/todo?kind=reviews",
        "search by order id, with the order's page": f"/search?q=o-{orders // 2}",
        "search by reference, with the order's page": f"/search?q=ref-{orders // 3}",
        "search by event id, with the order's page": f"/search?q=e-{orders // 4}",
        "search by amount": "/search?q=89.19",
        "withdrawal": "/withdrawal?shop=shop-1&id=w-1",
        "statement entry": "/entry?bank=bank&id=L-1",
        "transfer": "/transfer?id=T1",
        "approvals": "/approvals",
        "approvals' history": "/approvals?state=decided",
        "proposal": "/proposal?id=1",
        "seller": f"/seller?{seller}",
        "seller's statement": f"/seller/statement?{seller}&from={month_ago}",
        "seller's statement as CSV": f"/seller/statement.csv?{seller}&from={month_ago}",
        "clawback form": "/actions/clawback?shop=shop-1&seller=s-1",
        "suspense": "/suspense",
        "match form": "/actions/match?bank=bank&entry=L-7",
        "bank": "/bank",
        "bank day": f"/bank/day?day={month_ago}",
        "the month": f"/reports/month?month={datetime.now(UTC):%Y-%m}",
        "quarantine": "/quarantine",
        "quarantined message": f"/quarantine/message?id={_RECORD}",
        "activity": "/activity",
    }


def measure_pages(*, orders: int) -> list[PageTime]:
    """Seed a new database, log in, and load each page several times."""
    with _seeded_console(orders) as client:
        return [_time(client, page, path) for page, path in _pages(orders).items()]


def month_steps(*, orders: int, rounds: int) -> Iterator[tuple[str, Callable[[], Figures]]]:
    """Yield a step for each round and size of history, which loads reports of three ages."""
    for part in (10, 1):
        days = _HISTORY_DAYS // part
        today = datetime.now(UTC).date()
        last_month = today.replace(day=1) - timedelta(days=1)
        trial_balance = "/reports/trial-balance.csv?cash=bank-day&chargebacks=net"
        # A balance is summed from the nearer end of the history, so its middle costs the most.
        periods = {
            "last month": last_month,
            "the middle month": today - timedelta(days=days // 2),
            "the first month": today - timedelta(days=days - 31),
        }
        reports = {}
        for name, day in periods.items():
            reports[name] = f"/reports/month?month={day:%Y-%m}"
            reports[f"a trial balance in {name}"] = f"{trial_balance}&to={day}"
        with _seeded_console(orders // part, days, has_account=True) as client:
            for _ in range(min(rounds, _MOST_ROUNDS)):
                yield f"{orders // part:,} orders in {days:,} days", partial(_time_reports, client, reports)


def _time_reports(client: httpx.Client, reports: dict[str, str]) -> Figures:
    return {
        f"{name}, ms": _time(client, name, path, repeats=_REPEATS_IN_A_ROUND).median_ms
        for name, path in reports.items()
    }


def _time(client: httpx.Client, page: str, path: str, *, repeats: int = REPEATS) -> PageTime:
    times = []
    for _ in range(1 + repeats):
        began = time.perf_counter()
        response = client.get(path, follow_redirects=True)
        times.append((time.perf_counter() - began) * 1_000)
        if response.status_code != httpx.codes.OK or response.url.path == "/login":
            raise MeasurementFailed(f"the console answers {path} with {response.status_code} {response.url}")
        # The overview's first reading continues in the background.
        while "still being added up" in response.text:
            response = client.get(path)
    return PageTime(page, times[0], statistics.median(times[1:]))


@contextmanager
def seeded_database(
    orders: int, days: int = 30, *, has_account: bool = False
) -> Iterator[tuple[Services, Settings]]:
    """Start PostgreSQL, and fill it with orders; yield it with the owner's settings."""
    services = services_in(FOLDER, broker=False)
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, FOLDER, ignore_errors=True)
        stack.callback(services.discard)
        start_services(services)
        owner_url = services.postgres.url("postgres")
        variables = {
            "HOLDFAST_DATABASE_URL": owner_url,
            "HOLDFAST_ENCRYPTION_KEY": base64.b64encode(secrets.token_bytes(32)).decode(),
            "HOLDFAST_CONSOLE_PORT": "0",
        }
        with patch.dict(os.environ, clean_environment() | variables, clear=True):
            if main(["migrate"]):
                raise MeasurementFailed("the database could not be migrated")
            settings = load_console_settings()
        _seed(owner_url, orders, days, has_account=has_account)
        yield services, settings


@contextmanager
def _seeded_console(orders: int, days: int = 30, *, has_account: bool = False) -> Iterator[httpx.Client]:
    with ExitStack() as stack:
        services, settings = stack.enter_context(seeded_database(orders, days, has_account=has_account))
        owner_url, password = services.postgres.url("postgres"), secrets.token_hex()
        services.postgres.ensure_login("ada", password, member_of="holdfast_operator")
        register_operators(owner_url, [("ada", services.postgres.url_of("ada", password, "postgres"))])
        url, _ = stack.enter_context(serving(Console(settings, read_exposure(settings))))
        client = stack.enter_context(httpx.Client(base_url=url, trust_env=False, timeout=60))
        csrf = re.findall(r'name="csrf" value="([^"]*)"', client.get("/login").text)[0]
        client.post("/login", data={"csrf": csrf, "login": "ada", "password": password})
        yield client


def _seed(owner_url: str, orders: int, days: int, *, has_account: bool) -> None:
    accounts = ", ".join(
        f"('{kind}', '{ACCOUNTS_OF[kind][0]}', '{ACCOUNTS_OF[kind][1]}')" for kind in PostingKind
    )
    # A multiple of the number of shops, so that each seller belongs to one.
    sellers = max(1, orders // 1_000) * 10
    seed = _SEED.format(
        orders=orders,
        days=days,
        sellers=sellers,
        accounts=accounts,
        posting_id=derived_id("kind", "cause_id"),
        account=_ACCOUNT if has_account else "CAST(NULL AS text)",
    )
    with psycopg.connect(owner_url, autocommit=True) as connection:
        connection.execute(seed)
        if has_account:
            connection.execute(_BANK_DAYS)
        engine = create_engine(owner_url.replace("postgresql:", "postgresql+psycopg:", 1))
        # The sums by day take a large transaction in a round of its own.
        for _ in range(2):
            with engine.begin() as rolling_up:
                roll_up_postings(rolling_up)
        engine.dispose()
        connection.execute("VACUUM ANALYZE")
        connection.execute("CHECKPOINT")
