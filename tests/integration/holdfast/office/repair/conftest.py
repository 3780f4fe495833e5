"""Fixtures of the tests of data loss."""

from tests.integration.workers.recovery.conftest import copies

__all__ = ["copies"]
