"""Each process's limits on a shop's rate, on requests in progress, and on the bodies that it holds."""

import math
import time
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Final

from holdfast.gateway.problems import too_many, unavailable
from infra.observability.metrics import API_REQUESTS_IN_PROGRESS
from workers.query.service.decisions import Allowance, allow

MAX_REQUESTS: Final = 2_000
# So that one shop whose requests wait leaves room for the others.
MAX_REQUESTS_OF_A_SHOP: Final = 1_000
MAX_SIGNED_BYTES: Final = 32 << 20
_REFILL: Final = timedelta(minutes=1)


class RateLimit:
    """A token bucket for each authenticated caller, which refills in a minute and then takes no memory."""

    def __init__(self, per_minute: int, what: str) -> None:
        self._per_minute = per_minute
        self._what = what
        # The least recent caller first.
        self._allowances: OrderedDict[str, Allowance] = OrderedDict()

    def count(self, caller: str) -> None:
        """Count a request; raises `Problem` if it exceeds the limit."""
        now = datetime.fromtimestamp(time.monotonic(), UTC)
        before = self._allowances.pop(caller, None)
        allowed, allowance = allow(before, per_minute=self._per_minute, asked=1, now=now)
        self._allowances[caller] = allowance
        while next(iter(self._allowances.values())).at < now - _REFILL:
            self._allowances.popitem(last=False)
        if not allowed:
            seconds = math.ceil((1 - allowance.questions) * 60 / self._per_minute)
            raise too_many(f"more than {self._per_minute} {self._what} a minute", retry_seconds=seconds)


class InProgress:
    """Counts the authenticated requests that have no response yet."""

    def __init__(self) -> None:
        self._by_shop: Counter[str] = Counter()
        self._total = 0

    @contextmanager
    def one(self, shop_id: str) -> Iterator[None]:
        """Count a request during the block; raises `Problem` if there are too many."""
        if self._by_shop[shop_id] >= MAX_REQUESTS_OF_A_SHOP:
            raise too_many(f"the shop has {MAX_REQUESTS_OF_A_SHOP} requests in progress", retry_seconds=2)
        if self._total >= MAX_REQUESTS:
            raise unavailable("too many requests are in progress")
        self._add(shop_id, 1)
        try:
            yield
        finally:
            self._add(shop_id, -1)

    def _add(self, shop_id: str, count: int) -> None:
        self._by_shop[shop_id] += count
        self._total += count
        API_REQUESTS_IN_PROGRESS.set(self._total)


class SignedBodies:
    """Limits the memory of self-signed messages, which must be read before their sender is known."""

    def __init__(self) -> None:
        self._bytes = 0

    @contextmanager
    def one(self) -> Iterator[Callable[[int], None]]:
        """Yield a function that counts received bytes until the block ends, or raises `Problem`."""
        held = 0

        def count(size: int) -> None:
            nonlocal held
            if self._bytes + size > MAX_SIGNED_BYTES:
                raise unavailable("too many signed messages are being received")
            held += size
            self._bytes += size

        try:
            yield count
        finally:
            self._bytes -= held
