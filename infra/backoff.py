"""Exponential backoff with jitter, so that processes do not all retry at the same moment."""

import random


def backoff_seconds(failures: int, *, first: float, most: float) -> float:
    """Return 50 to 100% of a delay that begins at `first` and doubles with each failure, up to `most`."""
    doublings = min(failures, 10)
    ceiling = min(most, first * 2**doublings)
    return random.uniform(ceiling / 2, ceiling)  # noqa: S311 - no secret
