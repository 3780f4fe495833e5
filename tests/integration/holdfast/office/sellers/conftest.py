"""Fixtures of the payout worker, on whose data these commands act."""

from tests.integration.workers.payout.conftest import harness, platform

__all__ = ["harness", "platform"]
