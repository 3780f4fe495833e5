"""The demo's one error, and waiting for a step."""

import time
from collections.abc import Callable

# Generous for slow machines; a step that takes longer is stuck.
_STEP_SECONDS = 120.0
_POLL_SECONDS = 0.3


class DemoFailed(Exception):
    """The demo failed; the message explains why in terms that a first-time user understands."""


def wait_until(is_so: Callable[[], bool], what: str) -> None:
    """Poll a condition; raise `DemoFailed` if it takes too long."""
    deadline = time.monotonic() + _STEP_SECONDS
    while not is_so():
        if time.monotonic() > deadline:
            raise DemoFailed(f"after {_STEP_SECONDS:.0f} s still waiting for {what}")
        time.sleep(_POLL_SECONDS)
