"""Measure Holdfast with default settings, beside baselines; see docs/internals/performance.md."""

import argparse
import asyncio
import logging
import shlex
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pika
import structlog
from api_lists import measure_lists
from audit_cost import describe_audit_cost, measure_audit_cost
from baselines import MODULES, ORM_BASELINE, running_baseline
from comparison import compare, resolve_commit
from console_pages import measure_pages
from database_work import WorkCounter
from experiments import EXPERIMENTS, HTTP_WEBHOOKS, Size
from headline import measure_rounds
from installed import KEPT_LOGS, Holdfast, running_holdfast
from lifecycle import BATCH_SIZES, Credits, System, measure_lifecycles
from measuring import MeasurementFailed
from operation import measure_idle, measure_latency, measure_withdrawals
from over_http import measure_many_callers, measure_one_caller, measure_round_trips, open_api
from payday import measure_paydays
from report import Results, describe_commit, render, write_docs, write_webhook_docs
from sqlalchemy import text
from statement import measure_statement
from storage import measure_storage
from webhook_backlog import measure_webhook_backlog
lazy from age import measure_ages, require_no_ageing

from holdfast.sandbox.errors import LocalServiceError
from infra.rabbitmq.connection import BrokerConnection

_OF_ONE_INSTALLATION = ("idle", "latency", "withdrawals", "lifecycle", "http")
_INTERFACES = (HTTP_WEBHOOKS, "connector", "tables", "commands", "months")
_USUAL = ("headline", *_OF_ONE_INSTALLATION, "orm", "statement", *_INTERFACES)
_FULL = (*_USUAL, "suspense", "scaling", "frameworks", "console", "lists", "storage", "webhooks", "payday")
# Too long even for the full run.
_PARTS = tuple(dict.fromkeys([*_FULL, *EXPERIMENTS, "age"]))
_COMPARED = ("loopback", "network", "counts", HTTP_WEBHOOKS)
_FEWEST_ORDERS = 1_000
_BEGAN = time.monotonic()
_SAVED = KEPT_LOGS / "results.md"


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python bench", description=__doc__)
    add = parser.add_argument
    add("--only", nargs="+", choices=_PARTS, metavar="PART", help=f"only these of: {', '.join(_PARTS)}")
    add("--also", nargs="+", choices=_PARTS, metavar="PART", default=[], help="add these parts")
    add("--full", action="store_true", help=f"add {', '.join(_FULL[len(_USUAL) :])}")
    add(
        "--against",
        metavar="COMMIT",
        help=f"take turns with this commit in those of {', '.join(EXPERIMENTS)} that are named,"
        " by default the first four; other parts run only if named",
    )
    add("--rounds", type=int, default=8, help="rounds of a repeated experiment (%(default)s)")
    add("--copies", type=int, nargs="+", default=[1, 2, 4], help="workers in each pool (%(default)s)")
    add("--seconds", type=float, default=30, help="length of a lifecycle, or of five rounds (%(default)s)")
    add("--entries", type=int, default=20_000, help="entries of the statement (%(default)s)")
    add("--large", type=int, default=100_000, help="size of scaling, suspense, webhooks, age (%(default)s)")
    add("--orders", type=int, default=1_000_000, help="orders behind pages and lists (%(default)s)")
    add("--payouts", type=int, default=10_000, help="scheduled payouts on the payday (%(default)s)")
    add(
        "--write-docs",
        action="store_true",
        help="write the results to docs/internals/performance.md and README.md",
    )
    options = parser.parse_args()
    usual = _COMPARED if options.against else _USUAL
    options.parts = {*(options.only or (_FULL if options.full else usual)), *options.also}
    if options.against and options.parts.isdisjoint(EXPERIMENTS):
        options.parts.update(_COMPARED)
    if min(options.rounds, *options.copies) < 1:
        parser.error("--rounds and --copies must be at least 1")
    if options.against and resolve_commit(options.against) is None:
        parser.error(f"--against: this repository has no commit {options.against}")
    options.writes_headline = options.write_docs and options.parts != {HTTP_WEBHOOKS}
    if options.writes_headline and not options.parts >= {"lifecycle", "orm"}:
        parser.error(f"--write-docs needs the parts lifecycle and orm, or only {HTTP_WEBHOOKS}")
    if options.writes_headline:
        options.parts.add("headline")
    if min(options.seconds, options.entries, options.large // 10, options.payouts // 10) < 1:
        parser.error("--seconds and --entries must be at least 1, and --large and --payouts at least 10")
    if options.orders < _FEWEST_ORDERS:
        parser.error(f"--orders must be at least {_FEWEST_ORDERS}")
    return options


def _progress(line: str) -> None:
    print(f"{time.monotonic() - _BEGAN:4.0f} s  {line}", file=sys.stderr)


@contextmanager
def _part(name: str, results: Results) -> Iterator[None]:
    """Save the results after a part of the run. If it fails, note that and let the others run."""
    _progress(name)
    try:
        yield
    except Exception as error:  # noqa: BLE001 - reported here, and by the exit code
        if not isinstance(error, MeasurementFailed | LocalServiceError):
            traceback.print_exc()
        _progress(f"not measured: {error}; the logs are in {KEPT_LOGS}")
        results.failed.append(name)
    KEPT_LOGS.mkdir(parents=True, exist_ok=True)
    _SAVED.write_text(f"{render(results)}\n")


@contextmanager
def _holdfast(results: Results) -> Iterator[Holdfast]:
    with running_holdfast() as holdfast:
        with holdfast.owner.connect() as connection:
            postgres = connection.scalar(text("SHOW server_version")).split()[0]
        with BrokerConnection(pika.URLParameters(holdfast.installation.broker_url)) as broker:
            results.versions = f"RabbitMQ {broker.server_properties['version']}, PostgreSQL {postgres}, "
        yield holdfast
        results.warnings += holdfast.warnings()


def _measure_speed(
    system: System, batch_size: int, seconds: float, results: Results, counter: WorkCounter | None = None
) -> None:
    for credits_ in Credits:
        one = measure_lifecycles(system, batch_size=batch_size, credits_=credits_, seconds=seconds)
        _progress(
            f"{system.name}, {batch_size} a message, credits {credits_}: {one.per_second:,.0f} orders/s"
        )
        results.lifecycles.append(replace(one, work=counter.take(per=one.orders)) if counter else one)


def _measure_headline(seconds: float, results: Results) -> None:
    """Give each turn a new installation: its tables start empty, and the other system uses no CPU."""

    def rate_of(system: System) -> float:
        one = measure_lifecycles(system, batch_size=1, credits_=Credits.INTERLEAVED, seconds=seconds)
        _progress(f"{system.name}: {one.per_second:,.0f} orders/s")
        return one.per_second

    def of_holdfast() -> float:
        with _holdfast(results) as holdfast:
            return rate_of(holdfast.system)

    def of_baseline() -> float:
        with running_baseline(ORM_BASELINE) as system:
            return rate_of(system)

    results.rounds = measure_rounds(of_holdfast, of_baseline)


def _measure_installation(options: argparse.Namespace, results: Results) -> None:
    with _holdfast(results) as holdfast:
        results.start_up = holdfast.start_up
        if "idle" in options.parts:
            with _part("idle cost", results):
                results.idle = measure_idle(holdfast, seconds=options.seconds * 2 / 3)
        if "latency" in options.parts:
            with _part("latency", results):
                results.latency = measure_latency(holdfast.system, seconds=options.seconds / 3)
        if "withdrawals" in options.parts:
            with _part("withdrawals", results):
                results.withdrawals = measure_withdrawals(holdfast, sellers=int(options.seconds * 3))
        if "lifecycle" in options.parts:
            with _part("the order lifecycle", results):
                counter = WorkCounter(holdfast.owner)
                for batch_size in BATCH_SIZES:
                    _measure_speed(holdfast.system, batch_size, options.seconds, results, counter)
        if "http" in options.parts:
            with _part("the HTTP API", results):
                _measure_http(holdfast, options.seconds, results)


def _measure_http(holdfast: Holdfast, seconds: float, results: Results) -> None:
    system, credits_ = holdfast.system, Credits.INTERLEAVED
    if results.find(system.name, 1, credits_) is None:
        _progress("single events over AMQP, for comparison")
        results.lifecycles.append(
            measure_lifecycles(system, batch_size=1, credits_=credits_, seconds=seconds)
        )
    api = open_api(holdfast)
    results.one_caller = measure_one_caller(api, system, orders=100)
    results.round_trips = asyncio.run(measure_round_trips(api, system))
    results.lifecycles.append(measure_many_callers(api, system, seconds=seconds))


def _measure_orders(options: argparse.Namespace, results: Results) -> None:
    parts = options.parts
    if "headline" in parts:
        with _part("the headline's rounds", results):
            _measure_headline(options.seconds, results)
    if parts.intersection(_OF_ONE_INSTALLATION):
        with _part("the main installation", results):
            _measure_installation(options, results)
    for name in MODULES:
        if ("orm" if name == ORM_BASELINE else "frameworks") in parts:
            with _part(name, results), running_baseline(name) as system:
                _measure_speed(system, 1, options.seconds, results)
    if parts & {"statement", "suspense"}:
        for unmatched in (0, options.large) if "suspense" in parts else (0,):
            with _part(f"a statement of {options.entries:,} entries, {unmatched:,} in suspense", results):
                results.statements.append(measure_statement(entries=options.entries, unmatched=unmatched))
    if "scaling" in parts:
        for credits_ in Credits:
            with _part(f"scaling, credits {credits_}", results), _holdfast(results) as holdfast:
                small, large = (
                    measure_lifecycles(holdfast.system, batch_size=1, credits_=credits_, orders=orders)
                    for orders in (options.large // 10, options.large)
                )
                results.scaling.append((small, large))


def _measure_others(options: argparse.Namespace, results: Results) -> None:
    parts = options.parts
    size = Size(
        seconds=options.seconds / 5,
        rounds=options.rounds,
        copies=options.copies,
        payouts=options.payouts,
        entries=options.entries,
    )
    for name in EXPERIMENTS:
        if name in parts:
            with _part(name, results):
                results.comparisons.append(compare(name, size, against=options.against, say=_progress))
    if "payday" in parts:
        with _part(f"paydays of {options.payouts // 10:,} and {options.payouts:,} payouts", results):
            results.paydays = measure_paydays(sizes=(options.payouts // 10, options.payouts))
    if "storage" in parts:
        with _part(f"the storage of {options.large // 10:,} orders, before and after retention", results):
            results.storage = measure_storage(orders=options.large // 10)
    if "webhooks" in parts:
        with _part(f"a dead webhook endpoint behind {options.large:,} events", results):
            results.webhooks = measure_webhook_backlog(events=options.large)
    if "console" in parts:
        with _part(f"the console's pages on {options.orders:,} orders", results):
            results.console_orders, results.pages = options.orders, measure_pages(orders=options.orders)
    if "lists" in parts:
        with _part(f"the API's lists on {options.orders:,} orders", results):
            results.listed_orders, results.lists = options.orders, measure_lists(orders=options.orders)


def _measure_age(large: int, results: Results) -> None:
    with _part("an aged installation", results):
        ages = measure_ages(orders=2 * large, say=_progress)
        results.ages = [one.figures() for one in ages]
        require_no_ageing(ages)
    with _part(f"the audit and retention of {large // 10:,} and {large:,} orders", results):
        results.audit_cost = describe_audit_cost(measure_audit_cost(sizes=(large // 10, large)))


def main() -> int:
    options = _parse()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    results = Results(shlex.join(["python", "bench", *sys.argv[1:]]), describe_commit())
    try:
        _measure_orders(options, results)
        _measure_others(options, results)
        if "age" in options.parts:
            _measure_age(options.large, results)
    finally:
        print(f"\n{render(results)}")
    if options.write_docs:
        write_webhook_docs(results)
    if options.writes_headline and results.is_publishable():
        write_docs(results)
    elif options.writes_headline:
        _progress("the main results are unchanged: the headline, the lifecycle or its baseline is missing")
    _progress(f"{'incomplete' if results.failed else 'done'}; the results are in {_SAVED}")
    return 1 if results.failed else 0


if __name__ == "__main__":
    sys.exit(main())
