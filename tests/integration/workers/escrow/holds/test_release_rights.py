"""The harness runs a handler under its worker's role, so that a missing grant fails a test."""

import pytest
from sqlalchemy.exc import ProgrammingError

from infra.postgres.roles import role_name


def test_hold_release_fails_if_the_escrow_role_lacks_a_table_grant(harness):
    harness.execute(f"REVOKE ALL ON available_balances FROM {role_name('escrow')}")
    with pytest.raises(ProgrammingError, match="permission denied for table available_balances"):
        harness.released_order(harness.a_shop())
