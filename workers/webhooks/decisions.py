"""The rules of webhook delivery: which targets are allowed, when to retry, and when an endpoint is down."""

import math
import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Final, Self
from urllib.parse import urlsplit

TEST_EVENT: Final = "webhook.test"
REQUEST_SECONDS: Final = 15.0
REQUESTS_PER_SHOP: Final = 8
# Two, so that one request that hangs blocks no other.
FIRST_REQUESTS: Final = 2
# After a success, the events that wait for a retry fall due within this time.
CATCH_UP_SECONDS: Final = 60
SECRET_OVERLAP: Final = timedelta(hours=24)

_MAX_URL_CHARACTERS: Final = 2_000
_URL_CHARACTERS: Final = re.compile(r"[!-\[\]-~]+")
_HOST_NAME: Final = re.compile(r"[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*\.?")
_NAT64: Final = ip_network("64:ff9b::/96")
# Cloud providers' metadata services outside the link-local ranges.
_METADATA: Final = frozenset(
    map(ip_address, ("fd00:ec2::254", "fd20:ce::254", "100.100.100.200", "168.63.129.16", "192.0.0.192"))
)

_MIN_RETRY_SECONDS: Final = 5
_MAX_RETRY_SECONDS: Final = 86_400
_JITTER: Final = 0.2
_MAX_RETRY_AFTER_SECONDS: Final = 3_600
# The longest response time that more requests at once may lead to; it leaves a margin to the time-out.
_TARGET_SECONDS: Final = REQUEST_SECONDS * 2 / 3
_MAX_PROBE_SECONDS: Final = 60
# An endpoint is down after 5 new events in a row that find it unavailable, or 50 that it refuses.
_DOWN_SCORE: Final = 50
_UNAVAILABLE_SCORE: Final = 10
_UNAVAILABLE: Final = frozenset(
    {
        HTTPStatus.TOO_MANY_REQUESTS,
        HTTPStatus.BAD_GATEWAY,
        HTTPStatus.SERVICE_UNAVAILABLE,
        HTTPStatus.GATEWAY_TIMEOUT,
    }
)


def check_url(url: str) -> str:
    """
    Validate an endpoint's URL, as far as that is possible without resolving its host.

    Raises:
        ValueError: the message gives the cause, and never repeats the URL.
    """
    if len(url) > _MAX_URL_CHARACTERS or not _URL_CHARACTERS.fullmatch(url):
        raise ValueError(
            f"must be at most {_MAX_URL_CHARACTERS} ASCII characters without spaces or backslashes;"
            " percent-encode the path, and write the host in Punycode"
        )
    try:
        parts = urlsplit(url)
        host = parts.hostname
        port = parts.port
    except ValueError:
        raise ValueError("has an invalid host or port") from None
    if parts.scheme not in {"http", "https"} or not host or port == 0:
        raise ValueError("must be a URL such as https://shop.example.com/webhooks")
    if "@" in parts.netloc or "#" in url:
        raise ValueError("must have no user name, password or fragment; the signature authenticates requests")
    try:
        ip_address(host)
    except ValueError:
        if not _HOST_NAME.fullmatch(host):
            raise ValueError("has an invalid host") from None
    else:
        if problem := address_problem(host, loopback_only=False):
            raise ValueError(f"has a {problem}")
    return url


def address_problem(address: str, *, loopback_only: bool) -> str | None:
    """Return why no request may go to an IP address, or None. Private networks are allowed."""
    target = _unwrap(ip_address(address))
    if target.is_loopback:
        return None
    if target.is_link_local or target in _METADATA:
        return "link-local or metadata address"
    if target.is_unspecified or target.is_multicast or target.is_reserved:
        return "reserved address"
    return "remote address without HTTPS" if loopback_only else None


def _unwrap(address: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """Return the IPv4 address that an IPv6 address leads to, or else the address without its zone."""
    if isinstance(address, IPv4Address):
        return address
    if address in _NAT64:
        return IPv4Address(address.packed[-4:])
    return address.ipv4_mapped or address.sixtofour or IPv6Address(address.packed)


@dataclass(frozen=True, slots=True)
class DeliveryAttempt:
    """
    The result of one request. `status` is `HTTP 503`, or a fixed text such as `timeout`.

    `wait_seconds` is how long an unavailable endpoint has asked to be left alone.
    """

    status: str
    code: int | None = None
    wait_seconds: int = 0

    @classmethod
    def answered(cls, code: int, wait_seconds: int = 0) -> Self:
        return cls(f"HTTP {code}", code, wait_seconds if code in _UNAVAILABLE else 0)

    @property
    def is_delivered(self) -> bool:
        return self.code is not None and HTTPStatus.OK <= self.code < HTTPStatus.MULTIPLE_CHOICES

    @property
    def is_unavailable(self) -> bool:
        """Whether the failure says more about the endpoint than about the event."""
        return self.code is None or self.code in _UNAVAILABLE


def read_retry_after(header: str, now: datetime) -> int:
    """Return the seconds that a `Retry-After` header asks for, an hour at most; 0 if it is invalid."""
    try:
        if header.isascii() and header.isdigit():
            seconds = int(header)
        else:
            at = parsedate_to_datetime(header)
            seconds = math.ceil((at.replace(tzinfo=at.tzinfo or UTC) - now).total_seconds())
    except ValueError, OverflowError:
        return 0
    if seconds < 0:
        return 0
    return min(seconds, _MAX_RETRY_AFTER_SECONDS)


def retry_seconds(failing_seconds: float, chance: float = 0.0) -> int:
    """
    Return a retry's delay: a third of the time since the event first failed, from 5 seconds to a day.

    `chance`, from 0 to 1, adds up to a fifth, so that events that failed together are not retried together.
    The first day has at most 34 scheduled attempts. Another event's success brings the retries of up to 5,000
    events forward, at most five times for each, but does not end a pause that `Retry-After` asked for.
    """
    seconds = max(failing_seconds / 3, _MIN_RETRY_SECONDS)
    seconds = min(seconds, _MAX_RETRY_SECONDS)
    return round(seconds * (1 + _JITTER * chance))


def adapt_concurrency(limit: int, attempt: DeliveryAttempt, *, position: int, seconds: float) -> int:
    """
    Return how many requests an endpoint may get at once, after a request that took `seconds`.

    `position` counts that request and those in flight when it started. The endpoint may have handled them one
    by one: if the third took 7.5 seconds, four fit into the target of 10. An endpoint that handles them in
    parallel is no slower with more, so its limit keeps growing.
    """
    if attempt.is_unavailable:
        return max(1, limit // 2)
    fitting = int(_TARGET_SECONDS * position / seconds) if seconds > 0 else REQUESTS_PER_SHOP
    next_limit = min(limit + 1, fitting, REQUESTS_PER_SHOP)
    return max(1, next_limit)


@dataclass(frozen=True, slots=True)
class Breaker:
    """An endpoint's circuit breaker. While the endpoint is down, it gets one request at intervals."""

    score: int = 0

    @property
    def is_down(self) -> bool:
        return self.score >= _DOWN_SCORE

    @property
    def probe_seconds(self) -> int:
        """The delay before the next probe: 1, 2, 4 seconds and so on, up to a minute."""
        return int(min(_MAX_PROBE_SECONDS, 2 ** (self.score - _DOWN_SCORE)))

    def after(self, attempt: DeliveryAttempt, *, is_first: bool) -> Breaker:
        """Count an attempt. Failed retries do not count, so an event that is refused for ever blocks none."""
        if attempt.is_delivered:
            return Breaker()
        if self.is_down:
            return self if self.probe_seconds == _MAX_PROBE_SECONDS else Breaker(self.score + 1)
        if not is_first:
            return self
        return Breaker(min(_DOWN_SCORE, self.score + (_UNAVAILABLE_SCORE if attempt.is_unavailable else 1)))
