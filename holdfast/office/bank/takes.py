"""The console's memory of each login's recent takes, from which a failed download is repeated."""

import threading
import time

from banks.iso20022.payments.request_store import ANSWER_SECONDS
from holdfast.office.bank.taking import SentRequest
from infra.settings import Settings


class Takes:
    """By login, so that they outlast a session, but not this process. Thread-safe."""

    def __init__(self, _settings: Settings) -> None:
        self._lock = threading.Lock()
        self._takes: list[tuple[str, SentRequest]] = []

    def add(self, login: str, take: SentRequest) -> None:
        with self._lock:
            self._takes.append((login, take))

    def of(self, login: str) -> list[SentRequest]:
        """Return a login's takes of the last hour, newest first."""
        oldest = time.monotonic() - ANSWER_SECONDS
        with self._lock:
            self._takes = [(owner, take) for owner, take in self._takes if take.sent_at > oldest]
            return [take for owner, take in reversed(self._takes) if owner == login]
