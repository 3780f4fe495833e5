"""Which targets are allowed, the retry schedule, and when an endpoint counts as down."""

import heapq
from datetime import UTC, datetime

import pytest

from workers.webhooks.decisions import (
    FIRST_REQUESTS,
    REQUEST_SECONDS,
    Breaker,
    DeliveryAttempt,
    adapt_concurrency,
    address_problem,
    check_url,
    read_retry_after,
    retry_seconds,
)
from workers.webhooks.intake import read_event_ids


@pytest.mark.parametrize(
    "address",
    [
        "169.254.0.1",
        "169.254.169.254",
        "fe80::1",
        "fe80::1%eth0",
        "fd00:ec2::254",
        "100.100.100.200",
        "::ffff:169.254.0.1",
        "64:ff9b::a9fe:1",
        "2002:a9fe:1::",
        "::169.254.0.1",
        "fd00:ec2::254%1",
        "0.0.0.0",  # noqa: S104
        "::",
        "224.0.0.1",
        "ff02::1",
        "255.255.255.255",
    ],
)
def test_link_local_metadata_and_multicast_addresses_are_refused_in_every_form(address):
    assert address_problem(address, loopback_only=False)
    with pytest.raises(ValueError, match="address"):
        check_url(f"https://[{address}]/" if ":" in address else f"https://{address}/")


@pytest.mark.parametrize("address", ["192.0.2.1", "10.0.0.1", "2001:db8::1", "fd12::1", "64:ff9b::c000:201"])
def test_remote_address_is_refused_only_in_loopback_only_mode(address):
    assert address_problem(address, loopback_only=False) is None
    assert address_problem(address, loopback_only=True) == "remote address without HTTPS"


@pytest.mark.parametrize("address", ["127.0.0.1", "::1", "::ffff:127.0.0.1"])
def test_loopback_needs_no_https(address):
    assert address_problem(address, loopback_only=True) is None


@pytest.mark.parametrize(
    "url",
    ["https://Shop.example.com", "http://localhost:8000/a?b=c%20d", "http://[::1]:1/", "https://a_b./@"],
)
def test_a_url_is_kept_as_typed(url):
    assert check_url(url) == url


@pytest.mark.parametrize(
    "url",
    [
        "",
        "shop.example.com/hooks",
        "ftp://example.com",
        "https://",
        "https://example.com:0",
        "https://example.com:99999",
        "https://[::1",
        "https://a..example.com",
        "https://example.com/#x",
        "https://me:hunter2@example.com",
        "https://example.com\\@example.org",
        "https://example.com/a b",
        "https://example.com/\r\nx",
        "https://bücher.example",
        "https://example.com/" + "a" * 2_000,
    ],
    ids=lambda url: url[:40],
)
def test_malformed_url_is_refused_and_not_echoed(url):
    with pytest.raises(ValueError, match=r"^(must|has) ") as refusal:
        check_url(url)
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(
    ("failing_seconds", "seconds"),
    [(-60, 5), (0, 5), (15, 5), (60, 20), (2_400, 800), (3 * 86_400, 86_400), (300 * 86_400, 86_400)],
)
def test_retry_delay_is_a_third_of_the_time_since_first_failure(failing_seconds, seconds):
    assert retry_seconds(failing_seconds) == seconds


def test_failing_event_is_attempted_34_times_in_the_first_day():
    failing_seconds = 0
    attempts = 0
    while failing_seconds < 86_400:
        attempts += 1
        failing_seconds += retry_seconds(failing_seconds)
    assert attempts == 34


def test_jitter_lengthens_a_retry_delay_by_at_most_a_fifth():
    assert [retry_seconds(900, chance) for chance in (0, 0.5, 1)] == [300, 330, 360]


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("120", 120),
        ("Mon, 23 Nov 2026 08:01:00 GMT", 60),
        ("Mon Nov 23 08:00:30 2026", 30),
        ("86400", 3_600),
        ("Mon, 23 Nov 2020 08:01:00 GMT", 0),
        ("", 0),
        ("-1", 0),
        ("soon", 0),
        ("²", 0),
    ],
)
def test_retry_after_is_seconds_or_a_date(header, seconds):
    assert read_retry_after(header, datetime(2026, 11, 23, 8, tzinfo=UTC)) == seconds


def send_backlog(*, workers, seconds, limit=FIRST_REQUESTS):
    """Send 100 events to a receiver that also finishes abandoned requests; return time-outs and the limit."""
    free_at = [0.0] * workers
    flying = []
    now = 0.0
    timeouts = 0
    for _ in range(100):
        while len(flying) >= limit:
            now, took, position = heapq.heappop(flying)
            attempt = DeliveryAttempt("timeout") if took >= REQUEST_SECONDS else DeliveryAttempt.answered(204)
            timeouts += not attempt.is_delivered
            limit = adapt_concurrency(limit, attempt, position=position, seconds=took)
        done_at = max(now, heapq.heappop(free_at)) + seconds
        heapq.heappush(free_at, done_at)
        took = min(done_at - now, REQUEST_SECONDS)
        heapq.heappush(flying, (now + took, took, len(flying) + 1))
    return timeouts, limit


@pytest.mark.parametrize("seconds", [0.1, 1, 2.5, 4, 7])
def test_adaptive_concurrency_never_times_out_a_single_worker_receiver(seconds):
    assert send_backlog(workers=1, seconds=seconds)[0] == 0


def test_concurrency_adapts_to_slow_and_to_parallel_receivers():
    """
    A receiver that becomes slow causes fewer than five timeouts, too few to count as down.
    A receiver with eight workers gets eight concurrent requests.
    """
    assert send_backlog(workers=1, seconds=2.5, limit=8)[0] < 5
    assert send_backlog(workers=8, seconds=2.5) == (0, 8)


def test_only_2xx_succeeds():
    assert [code for code in range(100, 1_000) if DeliveryAttempt.answered(code).is_delivered] == [
        *range(200, 300)
    ]


@pytest.mark.parametrize(
    ("attempt", "events"),
    [
        (DeliveryAttempt("timeout"), 5),
        (DeliveryAttempt.answered(503), 5),
        (DeliveryAttempt.answered(500), 50),
    ],
)
def test_breaker_opens_after_consecutive_failed_events_and_closes_on_success(attempt, events):
    breaker = Breaker()
    delays = []
    for _ in range(events):
        assert not breaker.is_down
        assert breaker.after(attempt, is_first=False) == breaker, "a retry does not count"
        breaker = breaker.after(attempt, is_first=True)
    for _ in range(9):
        assert breaker.is_down
        delays.append(breaker.probe_seconds)
        breaker = breaker.after(attempt, is_first=False)
    assert delays == [1, 2, 4, 8, 16, 32, 60, 60, 60]
    assert breaker.after(DeliveryAttempt.answered(200), is_first=False) == Breaker()


@pytest.mark.parametrize(
    "body",
    [b"", b"\xff", b"7", b"{}", b'{"id": "x"}', b"[[]]", b'{"a":' + b"[" * 100_000, b'{"id": "\xff"}'],
    ids=lambda body: repr(body[:12]),
)
def test_malformed_message_yields_no_event_ids(body):
    assert read_event_ids(body) == []
