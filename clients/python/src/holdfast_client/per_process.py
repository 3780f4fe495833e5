"""Objects that do not survive a fork, such as connections and threads."""

import os
from collections.abc import Callable


class PerProcess[Value]:
    """One value for each process, made on first use. A child neither uses nor closes its parent's."""

    def __init__(self, make: Callable[[], Value]) -> None:
        self._make = make
        self._by_pid: dict[int, Value] = {}

    def get(self) -> Value:
        if (value := self._by_pid.get(os.getpid())) is None:
            value = self._by_pid.setdefault(os.getpid(), self._make())
        return value

    def pop(self) -> Value | None:
        """Return this process's value, if it has one, and forget it."""
        return self._by_pid.pop(os.getpid(), None)
