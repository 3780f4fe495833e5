"""Gives a form that is sent twice, as by a double click, the answer to its first sending."""

import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Final

_MAX_KEPT: Final = 20


@dataclass(slots=True)
class _Sending[Answer]:
    lock: threading.Lock = field(default_factory=threading.Lock)
    answer: Answer | None = None


class Repeats[Answer]:
    """The answers to a session's latest forms. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sendings: dict[bytes, _Sending[Answer]] = {}

    def answer(self, url: str, form: Mapping[str, str], handle: Callable[[], Answer]) -> tuple[Answer, bool]:
        """
        Return a form's answer, and whether it is a repeat. One waits for the first; `handle` may raise.

        A browser abandons the first request of a double click, so only the second one's answer is seen.
        """
        # A hash, since the form may have a password.
        key = sha256(repr((url, sorted(form.items()))).encode()).digest()
        with self._lock:
            sending = self._sendings.setdefault(key, _Sending())
            for old in [*self._sendings][:-_MAX_KEPT]:
                del self._sendings[old]
        with sending.lock:
            if sending.answer is not None:
                return sending.answer, True
            sending.answer = handle()
            return sending.answer, False
