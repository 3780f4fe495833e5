"""The harness runs a handler under its worker's role, so that a missing grant fails a test."""

import pytest
from sqlalchemy.exc import ProgrammingError

from infra.postgres.roles import role_name


def test_a_release_fails_without_a_grant_that_it_needs(harness):
    harness.execute(f"REVOKE ALL ON available_balances FROM {role_name('escrow')}")
    with pytest.raises(ProgrammingError, match="permission denied for table available_balances"):
        harness.released_order(harness.a_shop())
