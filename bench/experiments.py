"""
The measurements that can be compared between commits, each as a sequence of named steps.

A step sends a fixed number of orders, so both commits' tables have the same size at every step.

counts         log records and buffers for an order, with single events and in batches
    loopback       a lone order, the lifecycle without its protection period, and idle cost
    network        a lone order's time and round trips to PostgreSQL, including the API's polls
    http-webhooks  orders by HTTP with answers as webhooks: the rate, each process's CPU, and a lone order
    connector      the connector's CPU for a camt.053 of `--entries` credits, and the time to the first and
                   the last `order.funded`; at most three rounds, in which no hold is released
    tables         the CPU of `holdfast statement` for one of ten shops with 40,000 orders in all
    commands       the CPU of ten commands with little to do; those that would write name an unknown record
    rest           an idle installation's CPU, SQL statements and write-ahead log, for a minute a round
    months         three months' pages and trial balances, on 60,000 orders in three years and a tenth of both
    audit          the CPU of `holdfast audit`, with PostgreSQL's, on 24,000 traded orders
    steady         each pool's cost at 100 orders a second
    copies         one, two and four of each worker, also with card orders and with one very large seller
    slow-bank      the same copies making 10,000 scheduled payouts through a bank that takes 200 ms

A plain run includes `http-webhooks`, `connector`, `tables`, `commands` and `months`. `network` and the last
three add 2 ms of round trip to both servers, through a proxy whose CPU is not counted. The last three report
deadlocks, retries, lock waits and the busiest copy's share; `postgres.log` has each wait of 1 ms or more.

With `--against`, both commits run on the same Python, each with the packages of its own lock file. A ratio is
the geometric mean of its rounds, and an even number of rounds lets each commit go first equally often.
`counts` has one round and includes periodic work, so compare only runs with the same `--seconds`. With 300, a
commit differs from itself by 2 %, and with the default by 7 %.
"""

import statistics
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from audit_cost import audit_steps
from command_line import command_steps, table_steps
from console_pages import month_steps
from contention import POOLS, Contention, scale_of
from database_work import WorkCounter
from installed import REAL_DAYS, Holdfast, Network, running_holdfast
from lifecycle import BATCH_SIZES, TRANSFERS, Credits, Lifecycles, Trade, measure_lifecycles
from measuring import Figures
from operation import LATENCY_ORDERS_PER_SECOND, measure_idle, measure_latency
from over_http import CALLERS, Api, count_round_trips, measure_many_callers, measure_one_caller, open_api
from payday import CHEAP_HASHES, offer_schedules, prepared_payday
from statement import connector_steps
from trades import ONE_LARGE_SELLER, accept_cards
from with_webhooks import MANY_CALLERS, hooked_shop, measure_hooked_orders, measure_lone_webhooks

from clients import PROTECTION_SECONDS

Steps = Iterator[tuple[str, Callable[[], Figures]]]

HTTP_WEBHOOKS = "http-webhooks"

_TWO_ZONES = Network(servers_ms=2)
_SLOW_BANK = Network(servers_ms=2, bank_ms=200)
# Longer than the caches last, and shorter than a consumer's lease takes to fall due for renewal. At that
# period, each order could wake the consumer just in time to renew, and would be charged those round trips.
_SPARSE_SECONDS = 4
# By the events in a message.
_ORDERS_PER_SECOND = dict(zip(BATCH_SIZES, (800, 1400), strict=True))
_ORDER_POOLS = [pool for pool in POOLS if pool != "payout"]


class Size(NamedTuple):
    """How much to measure; `seconds` is roughly how long a step sends orders on two cores."""

    seconds: float
    rounds: int
    copies: list[int]
    payouts: int
    entries: int

    def orders(self, *, per_second: float) -> int:
        return max(3, round(self.seconds * per_second))


class Experiment(NamedTuple):
    title: str
    steps: Callable[[Size], Steps]


def _on_loopback(size: Size) -> Steps:
    with running_holdfast() as holdfast:
        api = open_api(holdfast)
        yield "a new installation", partial(_at_rest, holdfast, size)
        for _ in range(size.rounds):
            yield "one HTTP caller", partial(_one_caller, holdfast, api, size)
            yield f"{LATENCY_ORDERS_PER_SECOND} orders a second", partial(_latency, holdfast, size)
            yield f"{CALLERS} HTTP callers", partial(_many_callers, holdfast, api, size)
            for batch_size, per_second in _ORDERS_PER_SECOND.items():
                orders = size.orders(per_second=per_second)
                yield f"AMQP, {batch_size} a message", partial(_over_amqp, holdfast, orders, batch_size)


def _when_idle(size: Size) -> Steps:
    with running_holdfast() as holdfast:
        for _ in range(size.rounds):
            yield "no message arrives", partial(_idle_cost, holdfast, seconds=10 * size.seconds)


def _with_history(size: Size) -> Steps:
    return month_steps(orders=size.orders(per_second=10_000), rounds=size.rounds)


def _audited(size: Size) -> Steps:
    return audit_steps(orders=size.orders(per_second=4_000), rounds=size.rounds)


def _between_zones(size: Size) -> Steps:
    # Earlier orders' timers would be counted as a later order's round trips.
    with running_holdfast(network=_TWO_ZONES, **REAL_DAYS) as holdfast:
        api = open_api(holdfast)
        for _ in range(size.rounds):
            yield "one HTTP caller", partial(_one_caller, holdfast, api, size)
        count = partial(_round_trips, holdfast, api)
        yield "orders in a row", partial(count, size.orders(per_second=10), 0)
        yield f"orders {_SPARSE_SECONDS} s apart", partial(count, size.orders(per_second=2), _SPARSE_SECONDS)


def _with_webhooks(size: Size) -> Steps:
    with running_holdfast() as holdfast, hooked_shop(holdfast) as shop:
        for _ in range(size.rounds):
            yield MANY_CALLERS, partial(measure_hooked_orders, shop, orders=size.orders(per_second=700))
            yield "a lone order", partial(measure_lone_webhooks, shop, orders=size.orders(per_second=3))


def _with_statements(size: Size) -> Steps:
    return connector_steps(entries=size.entries, rounds=size.rounds)


def _counted(size: Size) -> Steps:
    with running_holdfast() as holdfast:
        yield "AMQP", partial(_database_work, holdfast, size)


def _at_a_steady_rate(size: Size) -> Steps:
    with running_holdfast(network=_TWO_ZONES) as holdfast:
        yield f"{LATENCY_ORDERS_PER_SECOND} orders a second", partial(_steady_orders, holdfast, size)


def _with_copies(size: Size) -> Steps:
    for copies in size.copies:
        # With a commission, releases add to the platform balance that pays the card fees.
        with running_holdfast("--fee-bps", "250", network=_TWO_ZONES, **scale_of(copies)) as holdfast:
            trades = {"transfers": TRANSFERS, "one large seller": ONE_LARGE_SELLER}
            for name, trade in (trades | {"cards": accept_cards(holdfast)}).items():
                yield f"{name}, {copies} of each", partial(_contended_orders, holdfast, trade, size)


def _with_a_slow_bank(size: Size) -> Steps:
    sellers = [f"p-{number}" for number in range(size.payouts)]
    for copies in size.copies:
        with running_holdfast(network=_SLOW_BANK, **scale_of(copies), **CHEAP_HASHES) as holdfast:
            yield f"{size.payouts:,} payouts, {copies} of each", partial(_contended_payday, holdfast, sellers)


def _at_rest(holdfast: Holdfast, size: Size) -> Figures:
    return {
        "a first `holdfast up`, s": holdfast.start_up.seconds,
        "of which the workers, s": holdfast.start_up.workers_seconds,
    } | _idle_cost(holdfast, seconds=2 * size.seconds)


def _idle_cost(holdfast: Holdfast, *, seconds: float) -> Figures:
    idle = measure_idle(holdfast, seconds=seconds)
    return {
        "idle CPU, s a minute": idle.cpu_seconds_per_minute,
        "idle SQL statements a second": idle.statements_per_second,
        "idle write-ahead log, KiB a minute": idle.wal_kib_per_minute,
        "idle memory (PSS), MiB": idle.pss_mib,
    }


def _one_caller(holdfast: Holdfast, api: Api, size: Size) -> Figures:
    caller = measure_one_caller(api, holdfast.system, orders=size.orders(per_second=10))
    return {"median, ms": caller.median_ms, "CPU an order, ms": caller.cpu_ms}


def _latency(holdfast: Holdfast, size: Size) -> Figures:
    return {"median, ms": measure_latency(holdfast.system, seconds=size.seconds).p50_ms}


def _many_callers(holdfast: Holdfast, api: Api, size: Size) -> Figures:
    return _speed(measure_many_callers(api, holdfast.system, orders=size.orders(per_second=300)))


def _over_amqp(holdfast: Holdfast, orders: int, batch_size: int, trade: Trade = TRANSFERS) -> Figures:
    return _speed(
        measure_lifecycles(
            holdfast.system, batch_size=batch_size, credits_=Credits.INTERLEAVED, orders=orders, trade=trade
        )
    )


def _speed(one: Lifecycles) -> Figures:
    # In a short round, the last order's protection period would pull every ratio towards 1.
    return {
        "orders/s": one.orders / (one.seconds - PROTECTION_SECONDS),
        "CPU an order, ms": one.cpu_us() / 1000,
    }


def _database_work(holdfast: Holdfast, size: Size) -> Figures:
    counter, figures = WorkCounter(holdfast.owner), {}
    for batch_size, per_second in _ORDERS_PER_SECOND.items():
        orders = size.orders(per_second=per_second)
        measure_lifecycles(
            holdfast.system, batch_size=batch_size, credits_=Credits.INTERLEAVED, orders=orders
        )
        work = counter.take(per=orders)
        figures[f"log records, {batch_size} a message"] = work.log_records
        figures[f"buffers, {batch_size} a message"] = work.buffers
    return figures


def _round_trips(holdfast: Holdfast, api: Api, orders: int, pause_seconds: float) -> Figures:
    counts = count_round_trips(api, holdfast, orders=orders, pause_seconds=pause_seconds)
    # Periodic work and repeated polls only add, so the fewest are the order's own.
    fewest = {process: min(one[process] for one in counts) for process in counts[0]}
    return {
        "round trips to PostgreSQL, median": statistics.median(sum(one.values()) for one in counts),
        **{f"fewest in `{process}`": count for process, count in fewest.items()},
    }


def _steady_orders(holdfast: Holdfast, size: Size) -> Figures:
    """Measure below saturation, where batches are smaller and so each order costs more."""
    seconds = 15 * size.seconds
    contention = Contention(holdfast, [*_ORDER_POOLS, "relay"])
    median_ms = measure_latency(holdfast.system, seconds=seconds).p50_ms
    return {"median, ms": median_ms} | contention.figures(per=int(seconds * LATENCY_ORDERS_PER_SECOND))


def _contended_orders(holdfast: Holdfast, trade: Trade, size: Size) -> Figures:
    orders = size.orders(per_second=2000)
    contention = Contention(holdfast, _ORDER_POOLS)
    return _over_amqp(holdfast, orders, 1, trade) | contention.figures(per=orders)


def _contended_payday(holdfast: Holdfast, sellers: list[str]) -> Figures:
    offer_schedules(holdfast)
    with prepared_payday(holdfast, sellers) as pay:
        contention = Contention(holdfast, ["payout"])
        return {"payouts/s": pay().per_second} | contention.figures(per=len(sellers))


EXPERIMENTS = {
    "loopback": Experiment("Short rounds on loopback", _on_loopback),
    "network": Experiment(f"A lone order with {_TWO_ZONES.servers_ms} ms to the servers", _between_zones),
    "counts": Experiment("PostgreSQL's work for an order", _counted),
    HTTP_WEBHOOKS: Experiment("Orders by HTTP, answers as webhooks", _with_webhooks),
    "connector": Experiment("A camt.053 statement through the connector", _with_statements),
    "tables": Experiment("A long table on the command line", lambda size: table_steps(rounds=size.rounds)),
    "commands": Experiment("A command's CPU time", lambda size: command_steps(rounds=size.rounds)),
    "rest": Experiment("An idle installation", _when_idle),
    "months": Experiment("A month's page, with a tenth of the history and with all", _with_history),
    "audit": Experiment("The audit of traded orders", _audited),
    "steady": Experiment("Each pool's cost for an order", _at_a_steady_rate),
    "copies": Experiment("Copies of each worker", _with_copies),
    "slow-bank": Experiment(f"A payday with a bank that takes {_SLOW_BANK.bank_ms} ms", _with_a_slow_bank),
}
