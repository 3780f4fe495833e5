"""Measurements of a running installation besides throughput: idle cost, latency and withdrawals."""

import json
import re
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass

from installed import DATABASE_LOG, Holdfast
from lifecycle import System, await_releases
from measuring import Stopwatch, pid_of, pss_mib
from sqlalchemy import text

from clients import CURRENCY, SHOP, Order, credit_of, make_order
from holdfast.sandbox.demo import clients as demo
from holdfast.sandbox.demo.scenario import Seller, Withdrawal, WithdrawalOutcome
from infra.crypto.passwords import Passwords
from infra.crypto.signatures import sign_v1a
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.messages import Outgoing
from infra.settings import Settings

LATENCY_ORDERS_PER_SECOND = 100
_PASSWORD = "a seller's pass phrase"  # noqa: S105 - of invented sellers
_DESTINATION = (("type", "iban"), ("iban", "DE89370400440532013000"), ("holder_name", "A Seller"))
_WITHDRAWALS_PER_SELLER = 3
_HASHES = 20
# PostgreSQL keeps a statement's plan from its seventh run, and the exporter repeats its own every 15 seconds.
_SETTLE_SECONDS = 110


@dataclass(frozen=True, slots=True)
class Idle:
    """What Holdfast and both servers use while no message arrives; the memory is Holdfast's alone."""

    cpu_seconds_per_minute: float
    statements_per_second: float
    wal_kib_per_minute: float
    pss_mib: float


def measure_idle(holdfast: Holdfast, *, seconds: float) -> Idle:
    """Measure idle CPU time and WAL volume for `seconds`, then the SQL statement rate for half as long."""
    time.sleep(max(0.0, holdfast.ready_at + _SETTLE_SECONDS - time.monotonic()))
    with holdfast.owner.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        position = text("SELECT pg_current_wal_insert_lsn() - '0/0'")
        before, stopwatch = connection.scalar(position), Stopwatch(holdfast.system.pids)
        time.sleep(seconds)
        wal_bytes, cpu = int(connection.scalar(position) - before), stopwatch.cpu_seconds()
    start = DATABASE_LOG.stat().st_size
    holdfast.alter_system("SET log_statement = 'all'")
    time.sleep(seconds / 2)
    holdfast.alter_system("RESET log_statement")
    statements = len(re.findall(rb" LOG:  (?:statement|execute)", DATABASE_LOG.read_bytes()[start:]))
    del cpu["clients"]
    return Idle(
        cpu_seconds_per_minute=sum(cpu.values()) * 60 / seconds,
        statements_per_second=statements / (seconds / 2),
        wal_kib_per_minute=wal_bytes / 1024 * 60 / seconds,
        pss_mib=pss_mib(holdfast.system.pids["workers"]),
    )


@dataclass(frozen=True, slots=True)
class Latency:
    """Latency percentiles, from publishing an order to reading its `order.held`."""

    p50_ms: float
    p99_ms: float


def measure_latency(system: System, *, seconds: float) -> Latency:
    """Measure order latency at a fixed rate, counting from each order's planned time even if sent late."""
    system.answers.clear()
    orders = [make_order() for _ in range(int(seconds * LATENCY_ORDERS_PER_SECOND))]
    began = time.monotonic()
    planned = [began + number / LATENCY_ORDERS_PER_SECOND for number in range(len(orders))]
    sent = 0
    while sent < len(orders):
        time.sleep(max(0.0, planned[sent] - time.monotonic()))
        due = orders[sent : int((time.monotonic() - began) * LATENCY_ORDERS_PER_SECOND) + 1]
        _pay(system, due)
        sent += len(due)
    await_releases(system.answers, orders)
    held = system.answers.arrived["order.held"]
    waits_ms = [(held[order["order_id"]] - at) * 1000 for order, at in zip(orders, planned, strict=True)]
    percentiles = statistics.quantiles(waits_ms, n=100, method="inclusive")
    return Latency(percentiles[49], percentiles[98])


def _pay(system: System, orders: Sequence[Order]) -> None:
    system.shop.publish("order.paid", orders, batch_size=1)
    system.bank.publish("bank.credited", [credit_of(order) for order in orders], batch_size=1)


@dataclass(frozen=True, slots=True)
class Withdrawals:
    """Withdrawal timings up to `payout.settled`, with the CPU time of the payout worker and of one hash."""

    count: int
    per_second: float
    payout_cpu_ms: float
    hash_cpu_ms: float


def measure_withdrawals(holdfast: Holdfast, *, sellers: int) -> Withdrawals:
    """Enrol sellers and release an order to each; then have all of them withdraw at once."""
    system, answers = holdfast.system, holdfast.system.answers
    answers.clear()
    keys = json.loads(holdfast.installation.run_command("keys", "public", "--json"))["keys"]
    jwk = next(key for key in keys if key["use"] == "enc")
    enrolled = [Seller(SHOP, f"w-{n}", CURRENCY, f"d-{n}", _DESTINATION, _PASSWORD) for n in range(sellers)]
    _send(system, [demo.seller_enrolled(seller, jwk) for seller in enrolled])
    answers.wait_for("seller.accepted", sellers)
    orders = [make_order(seller.seller_id) for seller in enrolled]
    _pay(system, orders)
    await_releases(answers, orders)
    requests = [
        demo.withdrawal_requested(
            Withdrawal(
                seller, f"{seller.seller_id}-{turn}", 10, CURRENCY, _PASSWORD, WithdrawalOutcome.SETTLED, ""
            ),
            jwk,
        )
        for turn in range(_WITHDRAWALS_PER_SELLER)
        for seller in enrolled
    ]
    stopwatch = Stopwatch({"payout": pid_of(holdfast.installation.folders.instance_record("payout.1"))})
    _send(system, requests)
    count = len(requests)
    answers.wait_for("payout.settled", count)
    per_second, cpu_seconds = count / stopwatch.seconds(), stopwatch.cpu_seconds()["payout"]
    return Withdrawals(count, per_second, cpu_seconds / count * 1000, _hash_cpu_ms())


def _send(system: System, messages: Sequence[demo.Message]) -> None:
    system.shop.send(
        [
            Outgoing(
                INBOUND_EXCHANGE,
                message.type,
                message.body,
                content_type=message.content_type,
                headers=sign_v1a(system.shop.key, message.message_id, int(time.time()), message.body),
            )
            for message in messages
        ]
    )


def _hash_cpu_ms() -> float:
    defaults = {
        name: Settings.model_fields[f"argon2_{name}"].default
        for name in ("memory_kib", "iterations", "parallelism")
    }
    passwords = Passwords(**defaults, concurrency=1)
    began = time.process_time()
    for _ in range(_HASHES):
        passwords.hash(_PASSWORD)
    return (time.process_time() - began) / _HASHES * 1000
