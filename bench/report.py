"""The results as Markdown, for the terminal, docs/internals/performance.md and the README."""

import os
import platform
import re
import statistics
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from operator import attrgetter
from pathlib import Path

from baselines import ORM_BASELINE
from comparison import Comparison
from console_pages import PageTime
from experiments import EXPERIMENTS, HTTP_WEBHOOKS
from headline import Round, describe_rounds
from installed import StartUp
from lifecycle import BATCH_SIZES, Credits, Lifecycles
from operation import LATENCY_ORDERS_PER_SECOND, Idle, Latency, Withdrawals
from over_http import OVER_HTTP, OneCaller, RoundTrips
from paired import Samples, ratio_of
from payday import Payday
from statement import Statement
from storage import TABLES, Storage
from webhook_backlog import WebhookBacklog
from with_webhooks import MANY_CALLERS, RATE

from holdfast.sandbox.installation import CHECKOUT

_WHOLE_RATIOS_FROM = 3
_TIMED_IN_ROUNDS = {(system, 1, Credits.INTERLEAVED) for system in ("Holdfast", ORM_BASELINE)}


@dataclass(slots=True)
class Results:
    """Everything that one run has measured."""

    command: str
    commit: str
    versions: str = ""
    rounds: list[Round] = field(default_factory=list)
    lifecycles: list[Lifecycles] = field(default_factory=list)
    scaling: list[tuple[Lifecycles, Lifecycles]] = field(default_factory=list)
    statements: list[Statement] = field(default_factory=list)
    console_orders: int = 0
    pages: list[PageTime] = field(default_factory=list)
    listed_orders: int = 0
    lists: list[PageTime] = field(default_factory=list)
    latency: Latency | None = None
    round_trips: RoundTrips | None = None
    one_caller: OneCaller | None = None
    start_up: StartUp | None = None
    comparisons: list[Comparison] = field(default_factory=list)
    withdrawals: Withdrawals | None = None
    paydays: list[Payday] = field(default_factory=list)
    idle: Idle | None = None
    storage: Storage | None = None
    webhooks: WebhookBacklog | None = None
    ages: list[dict[str, float]] = field(default_factory=list)
    audit_cost: list[str] = field(default_factory=list)
    warnings: Counter[str] = field(default_factory=Counter)
    failed: list[str] = field(default_factory=list)

    def find(self, system: str, batch_size: int, credits_: Credits) -> Lifecycles | None:
        wanted = (system, batch_size, credits_)
        return next(
            (one for one in self.lifecycles if (one.system, one.batch_size, one.credits) == wanted), None
        )

    def find_webhook_path(self) -> Comparison | None:
        title = EXPERIMENTS[HTTP_WEBHOOKS].title
        return next((comparison for comparison in self.comparisons if comparison.title == title), None)

    def is_publishable(self) -> bool:
        needed = [*(("Holdfast", size) for size in BATCH_SIZES), (ORM_BASELINE, 1)]
        return bool(self.rounds) and all(self.find(*one, Credits.INTERLEAVED) for one in needed)


def describe_commit() -> str:
    """Name the checkout's commit, and say so if the code differs from it."""

    def git(*arguments: str) -> str:
        return subprocess.check_output(["git", *arguments], cwd=CHECKOUT, text=True).strip()

    try:
        commit = git("rev-parse", "--short=8", "HEAD")
        changes = git("diff", "--name-only", "HEAD", "--", ".", ":!docs", ":!*.md")
    except OSError, subprocess.CalledProcessError:
        return "an unknown commit"
    return f"commit `{commit}`" + (" with uncommitted changes" if changes else "")


def _origin(results: Results) -> str:
    cpu = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return (
        f"Measured by `{results.command}` at {results.commit} on {datetime.now(UTC):%Y-%m-%d}:"
        f" {cpu[1] if cpu else platform.machine()}, {memory_gib:.0f} GiB,"
        f" {results.versions}Python {platform.python_version()}."
    )


def render(results: Results, *, with_warnings: bool = True) -> str:
    """Return the sections that have results. The warnings concern one run, so the manual leaves them out."""
    sections = [
        headline(results),
        _origin(results),
        f"Failed, and so missing below: {'; '.join(results.failed)}." if results.failed else "",
        _table(
            "Alternating rounds",
            ("Holdfast, orders/s", f"{ORM_BASELINE}, orders/s", "ratio"),
            ((f"{one.holdfast:,.0f}", f"{one.baseline:,.1f}", f"{one.ratio:.1f}") for one in results.rounds),
        ),
        _table(
            "Ratios of single runs",
            ("ratio", "about"),
            ((name, _rough(ratio)) for name, ratio in _ratios(results)),
        ),
        *map(_comparison_table, results.comparisons),
        _table(
            "Order lifecycle",
            (
                *("system", "events a message", "credits", "orders", "seconds", "orders/s"),
                *("CPU µs an order", "workers", "database", "broker", "clients", "repeated events"),
                *("log records an order", "buffers an order"),
            ),
            (_lifecycle_row(one, has_rounds=bool(results.rounds)) for one in results.lifecycles),
        ),
        _table(
            "A camt.053 statement",
            ("entries", "credits in suspense", "to `order.funded`", "to `hold.released`", "warnings logged"),
            map(_statement_row, results.statements),
        ),
        _table(
            "Latency, webhooks, payouts and idle cost",
            ("what", "measured"),
            _other_rows(results, with_warnings=with_warnings),
        ),
        _table(
            f"Console pages on {results.console_orders:,} orders",
            ("page", "first load", "median"),
            map(_page_row, results.pages),
        ),
        _table(
            f"The API's lists on {results.listed_orders:,} orders, without HTTP",
            ("page", "first load", "median"),
            map(_page_row, results.lists),
        ),
        _storage_table(results.storage) if results.storage else "",
        _age_table(*results.ages) if results.ages else "",
        "\n".join(["### The audit and retention", "", *results.audit_cost]) if results.audit_cost else "",
    ]
    return "\n\n".join(filter(None, sections))


def headline(results: Results) -> str:
    """Return the summary that the README repeats; empty unless its rounds were measured."""
    if not results.rounds:
        return ""
    batched = results.find("Holdfast", BATCH_SIZES[-1], Credits.INTERLEAVED)
    return (
        describe_rounds(results.rounds)
        + (f" One run in batches of 100 reached {batched.per_second:,.0f} a second." if batched else "")
        + f"\nWorkers, RabbitMQ, PostgreSQL and the clients shared {len(os.sched_getaffinity(0))} cores."
    )


def write_docs(results: Results) -> None:
    """Replace the marked results in docs/internals/performance.md and README.md."""
    # docs/operate/backup.md states the storage figures.
    shown = replace(
        results,
        storage=None,
        pages=_slowest(results.pages),
        lists=_slowest(results.lists),
        comparisons=[other for other in results.comparisons if other is not results.find_webhook_path()],
    )
    _write_marked("bench", page=render(shown, with_warnings=False), readme=headline(results))


def write_webhook_docs(results: Results) -> None:
    """Replace the results of the HTTP-and-webhook path, if it was measured. They have their own markers."""
    comparison = results.find_webhook_path()
    if comparison is None:
        return
    rates = comparison.ours[MANY_CALLERS][RATE]
    summary = (
        f"With orders by HTTP and every answer as a webhook, it takes"
        f" **{statistics.median(rates):,.0f} orders a second** on {len(os.sched_getaffinity(0))} cores.\n"
        f"That is the median of {len(rates)} rounds,"
        f" which ranged from {min(rates):,.0f} to {max(rates):,.0f}."
    )
    # The manual has this commit's figures, and no comparison with another.
    page = "\n\n".join([_comparison_table(replace(comparison, theirs=None)), _origin(results)])
    _write_marked(HTTP_WEBHOOKS, page=page, readme=summary)


def _write_marked(marker: str, *, page: str, readme: str) -> None:
    for name, content in (("docs/internals/performance.md", page), ("README.md", readme)):
        before, start, rest = (CHECKOUT / name).read_text().partition(f"<!-- {marker} -->")
        _, end, after = rest.partition(f"<!-- /{marker} -->")
        (CHECKOUT / name).write_text(f"{before}{start}\n{content}\n{end}{after}")


def _slowest(pages: Sequence[PageTime]) -> list[PageTime]:
    """Return the pages with the slowest first load and the slowest median."""
    slowest = [max(pages, key=attrgetter(time), default=None) for time in ("first_ms", "median_ms")]
    return [page for page in pages if page in slowest]


def _table(title: str, headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"| {' | '.join(row)} |" for row in rows]
    head = [f"### {title}", "", f"| {' | '.join(headings)} |", "| --- " * len(headings) + "|"]
    return "\n".join(head + lines) if lines else ""


def _rough(value: float) -> str:
    """Round a ratio of two single timings, which differ by a quarter between runs: 0.3, 1.2, 8 or 17."""
    return f"{value:.1f}" if value < _WHOLE_RATIOS_FROM else f"{value:.0f}"


def _ratio(value: float) -> str:
    """Format a ratio of counts, or one that is shown with its interval."""
    return f"{value:.2f}"


def _ratios(results: Results) -> Iterator[tuple[str, float]]:
    for size in BATCH_SIZES:
        for credits_ in Credits:
            ours, baseline = results.find("Holdfast", size, credits_), results.find(ORM_BASELINE, 1, credits_)
            is_in_headline = results.rounds and (size, credits_) == (1, Credits.INTERLEAVED)
            if ours and baseline and not is_in_headline:
                events = "single events" if size == 1 else f"batches of {size}"
                name = f"orders/s, {events}, credits {credits_} ÷ {ORM_BASELINE}"
                yield name, ours.per_second / baseline.per_second
    http, amqp = (results.find(system, 1, Credits.INTERLEAVED) for system in (OVER_HTTP, "Holdfast"))
    if http and amqp:
        yield "orders/s over HTTP ÷ single events over AMQP", http.per_second / amqp.per_second
    if trips := results.round_trips:
        yield "a lone order's round trip over HTTP ÷ over AMQP", trips.http_ms / trips.amqp_ms
    for small, large in results.scaling:
        name = f"CPU an order at {large.orders:,} ÷ at {small.orders:,} orders, credits {small.credits}"
        yield name, large.cpu_us() / small.cpu_us()
    for crowded in results.statements[1:]:
        name = f"a statement's time to `order.funded` with {crowded.unmatched:,} credits in suspense"
        yield f"{name} ÷ with none", crowded.funded_seconds / results.statements[0].funded_seconds
    if results.paydays:
        few, many = results.paydays
        yield f"CPU a scheduled payout at {many.payouts:,} ÷ at {few.payouts:,}", many.cpu_ms / few.cpu_ms
        if paid := results.withdrawals:
            yield "scheduled payouts/s ÷ withdrawals with a password", many.per_second / paid.per_second


def _lifecycle_row(one: Lifecycles, *, has_rounds: bool) -> Sequence[str]:
    """Format a single run. If the rounds have timed the same workload, it adds only its costs to them."""
    cpu = [one.cpu_us(), *map(one.cpu_us, ("workers", "database", "broker", "clients"))]
    workload = (one.system, one.batch_size, one.credits)
    is_timed = has_rounds and workload in _TIMED_IN_ROUNDS
    speed = ["", "see the rounds"] if is_timed else [f"{one.seconds:,.0f}", f"{one.per_second:,.0f}"]
    costs = (f"{number:,.0f}" for number in (*cpu, one.repeated))
    work = [f"{count:,.0f}" for count in one.work] if one.work else ["", ""]
    return *map(str, workload), f"{one.orders:,}", *speed, *costs, *work


def _statement_row(one: Statement) -> Sequence[str]:
    seconds = (f"{one.funded_seconds:.1f} s", f"{one.released_seconds:.1f} s")
    return f"{one.entries:,}", f"{one.unmatched:,}", *seconds, _listed(one.warnings)


def _page_row(one: PageTime) -> Sequence[str]:
    return one.page, f"{one.first_ms:,.0f} ms", f"{one.median_ms:,.0f} ms"


def _comparison_table(one: Comparison) -> str:
    if one.theirs is not None:
        rows = (
            (label, name, *_compared(one.ours[step][name], one.theirs[step][name]))
            for label, step, name in _figures_by_step(one.ours)
        )
        headings = ("case", "what", "then", "now", "now ÷ then", "95 % interval")
        return _table(f"{one.title}, against commit `{one.commit}`", headings, rows)
    names, *others = {tuple(named) for named in one.ours.values()}
    if others:
        rows = (
            (label, name, _median(one.ours[step][name])) for label, step, name in _figures_by_step(one.ours)
        )
        return _table(one.title, ("case", "what", "measured"), rows)
    rows = ((name, *(_median(named[name]) for named in one.ours.values())) for name in names)
    return _table(one.title, ("what", *one.ours), rows)


def _figures_by_step(samples: Samples) -> Iterator[tuple[str, str, str]]:
    """Yield each figure's label, step and name. Only a step's first row is labelled."""
    for step, named in samples.items():
        for position, name in enumerate(named):
            yield "" if position else step, step, name


def _compared(ours: Sequence[float], theirs: Sequence[float]) -> Sequence[str]:
    ratio = ratio_of(ours, theirs)
    interval = " to ".join(map(_ratio, ratio.interval)) if ratio and ratio.interval else ""
    return _median(theirs), _median(ours), _ratio(ratio.mean) if ratio else "", interval


def _median(values: Sequence[float]) -> str:
    return f"{float(f'{statistics.median(values):.3g}'):,g}"


def _age_table(young: dict[str, float], old: dict[str, float]) -> str:
    rows = (
        (name, f"{young[name]:,.0f}", f"{figure:,.0f}", _ratio(figure / young[name]) if young[name] else "")
        for name, figure in old.items()
    )
    return _table("An aged installation", ("what", "a tenth", "three years", "ratio"), rows)


def _storage_table(one: Storage) -> str:
    columns = (one.as_written, one.before, one.after)
    rows = [(f"`{name}`", *(f"{column[name]:,.0f}" for column in columns)) for name in TABLES]
    rows += [
        ("all", *(f"{sum(column.values()):,.0f}" for column in columns)),
        ("archive files", "", "", f"{one.files:,.0f}"),
    ]
    headings = ("table with its indexes", "as written", "after `VACUUM FULL`", "and after retention")
    return _table(f"Bytes an order, on {one.orders:,} orders", headings, rows)


def _other_rows(results: Results, *, with_warnings: bool) -> Iterator[Sequence[str]]:
    if latency := results.latency:
        yield (
            f"from `order.paid` to `order.held` at {LATENCY_ORDERS_PER_SECOND} orders a second",
            f"p50 {latency.p50_ms:.0f} ms, p99 {latency.p99_ms:.0f} ms",
        )
    if trips := results.round_trips:
        yield "a lone order's round trip, median", f"HTTP {trips.http_ms:.0f} ms, AMQP {trips.amqp_ms:.0f} ms"
    if caller := results.one_caller:
        yield "one HTTP caller", f"median {caller.median_ms:.0f} ms, {caller.cpu_ms:.0f} ms of CPU an order"
    if backlog := results.webhooks:
        yield (
            f"peak memory of `webhooks` with a dead endpoint behind 1,000 and {backlog.events:,} events",
            f"{backlog.first_mib:.0f} and {backlog.peak_mib:.0f} MiB, {backlog.requests_while_dead} requests",
        )
        yield "webhooks to that endpoint once it has recovered", f"{backlog.per_second:,.0f} a second"
    if paid := results.withdrawals:
        yield f"{paid.count} withdrawals, from request to `payout.settled`", f"{paid.per_second:.0f} a second"
        yield (
            "CPU of the payout worker for a withdrawal",
            f"{paid.payout_cpu_ms:.1f} ms; an Argon2 hash alone takes {paid.hash_cpu_ms:.1f} ms",
        )
    for payday in results.paydays:
        yield (
            f"{payday.payouts:,} scheduled payouts, from falling due to `payout.settled`",
            f"{payday.per_second:,.0f} a second; {payday.cpu_ms:.1f} ms of CPU each, with both servers",
        )
    if idle := results.idle:
        yield "idle: CPU of all processes and both servers", f"{idle.cpu_seconds_per_minute:.1f} s a minute"
        yield "idle: SQL statements", f"{idle.statements_per_second:.0f} a second"
        yield "idle: write-ahead log", f"{idle.wal_kib_per_minute:,.0f} KiB a minute"
        yield "idle: memory of Holdfast's processes (PSS)", f"{idle.pss_mib:,.0f} MiB"
    if start := results.start_up:
        yield (
            "a first `holdfast up`",
            f"{start.seconds:.0f} s, of which the workers {start.workers_seconds:.0f} s",
        )
    if (
        with_warnings
        and results.versions
        and (results.rounds or results.lifecycles or results.scaling or latency or paid or idle)
    ):
        yield "warnings and errors that Holdfast logged outside the statement", _listed(results.warnings)


def _listed(warnings: Counter[str]) -> str:
    return ", ".join(f"`{event}`: {count}" for event, count in warnings.most_common()) or "none"
