"""The benchmark is not part of the suite, but it must keep starting, and its instruments must be right."""

import os
import random
import socket
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from bench.headline import Round, describe_rounds, measure_rounds
from bench.paired import ratio_of, take_turns
from bench.proxy import Route, running_proxy
from holdfast.sandbox.installation import CHECKOUT


@pytest.mark.system
def test_the_benchmark_imports_and_refuses_to_publish_without_its_baseline():
    command = [sys.executable, "bench", "--only", "lifecycle", "--write-docs"]
    ran = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert ran.returncode == 2, ran.stderr
    assert "--write-docs needs the parts lifecycle and orm" in ran.stderr


def test_holdfast_and_the_baseline_alternate_for_three_rounds():
    clock = iter(range(6))
    assert measure_rounds(lambda: 400 + next(clock), lambda: 40 + next(clock)) == [
        Round(holdfast=400, baseline=41),
        Round(holdfast=402, baseline=43),
        Round(holdfast=404, baseline=45),
    ]


def test_headline_states_the_median_and_range_of_per_round_ratios():
    # The ratios are 20, 8 and 9. Their mean is 12.3, and the ratio of the median rates is 8.
    summary = describe_rounds([Round(1200, 60), Round(400, 50), Round(360, 40)])
    assert "**400 orders a second**" in summary
    assert "9.0 times as many" in summary
    assert "360 to 1,200 orders a second and from 8.0 to 20.0 times" in summary


_REPORT = """
import lifecycle, report
cpu = dict.fromkeys(("workers", "database", "broker", "clients"), 1.0)
runs = [lifecycle.Lifecycles("Holdfast", size, lifecycle.Credits.INTERLEAVED, orders, 10, cpu, 0)
        for size, orders in ((1, 4_680), (100, 9_750))]
for rounds in ([report.Round(512, 50)], []):
    print(report.render(report.Results("bench", "a commit", rounds=rounds, lifecycles=runs)), end="\\0")
"""


@pytest.mark.system
def test_results_table_refers_to_repeated_runs_instead_of_giving_a_second_rate():
    printed = subprocess.check_output([sys.executable, "-c", _REPORT], cwd=CHECKOUT / "bench", text=True)
    with_rounds, without_rounds, _ = printed.split("\0")
    assert "| Holdfast | 1 | interleaved | 4,680 |  | see the rounds | 855 |" in with_rounds
    assert "| Holdfast | 100 | interleaved | 9,750 | 10 | 975 |" in with_rounds
    assert "| Holdfast | 1 | interleaved | 4,680 | 10 | 468 | 855 |" in without_rounds


def test_ratio_is_unaffected_by_machine_speed_changing_between_rounds():
    mean, interval = ratio_of([8, 80, 24], [10, 100, 30])
    assert [mean, *interval] == pytest.approx([0.8] * 3)


@pytest.mark.parametrize("rounds", [2, 3, 8, 12])
def test_confidence_interval_covers_the_true_ratio_in_95_percent_of_runs(rounds):
    noise = random.Random(rounds).lognormvariate  # noqa: S311 - repeatable noise
    hits = 0
    for _ in range(2000):
        ours, theirs = ([speed * noise(0, 0.2) for _ in range(rounds)] for speed in (125, 100))
        low, high = ratio_of(ours, theirs).interval
        hits += low < 1.25 < high
    assert hits / 2000 == pytest.approx(0.95, abs=0.015)


def test_speed_ratio_for_a_single_run_has_no_confidence_interval():
    assert ratio_of([3], [2]) == (pytest.approx(1.5), None)
    assert ratio_of([0], [2]) is ratio_of([2], [0]) is None


def test_compared_commits_alternate_which_runs_first_in_each_round():
    clock = iter(range(8))

    def side():
        for step in ("single", "batches") * 2:
            yield step
            yield {"at": next(clock)}

    assert take_turns([side(), side()]) == [
        {"single": {"at": [0, 5]}, "batches": {"at": [2, 7]}},
        {"single": {"at": [1, 4]}, "batches": {"at": [3, 6]}},
    ]


@contextmanager
def proxied(round_trip_ms):
    """Yield a proxy and both ends of a connection through it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        route = Route(listener.getsockname()[1], round_trip_ms)
        with (
            running_proxy({"used": route, "unused": route}) as proxy,
            socket.create_connection(("127.0.0.1", proxy.ports["used"])) as client,
            listener.accept()[0] as server,
        ):
            yield proxy, client, server


@pytest.mark.system
def test_latency_proxy_delays_both_directions_and_counts_round_trips():
    with proxied(round_trip_ms=40) as (proxy, client, server):
        for sender in (client, server, client, client, client, server, server):
            began = time.monotonic()
            sender.sendall(b"x")
            assert (server if sender is client else client).recv(1) == b"x"
            assert time.monotonic() - began >= 0.02
        assert proxy.round_trips() == {"used": 2}


def test_the_proxy_delivers_everything_in_order_before_it_closes():
    content = os.urandom(4 << 20)
    with proxied(round_trip_ms=2) as (_, client, server), client.makefile("rb") as received:
        server.sendall(content)
        server.close()
        assert received.read() == content
