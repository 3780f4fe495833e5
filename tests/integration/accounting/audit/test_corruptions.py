"""
The audit finds and names changes made with full database rights and triggers disabled.

Each corruption is applied to a ledger with every kind of history. Exactly the related checks fail, and the
message of the first names the row.
"""

import pytest
from sqlalchemy import Engine, text

from accounting.audit.inbox_signatures import prove_inbox
from infra.crypto.encryption import Vault
from infra.keys.opening import prove_encrypted
from tests.integration.accounting.audit.corruptions import OF_THE_BOOKS, Corruption
from tests.integration.accounting.audit.corruptions_of_records import OF_RECORDS
from tests.integration.accounting.audit.corruptions_of_witnesses import OF_WITNESSES
from tests.integration.command_support.rich_history import history
from tests.workflow_support.cached_plans import disable_triggers, run_audit_with_cached_plans
from tests.workflow_support.harness import ENCRYPTION_KEY, database_engine

__all__ = ["history"]

CORRUPTIONS = (*OF_THE_BOOKS, *OF_WITNESSES, *OF_RECORDS)


def test_at_least_40_distinct_corruptions_are_tested() -> None:
    assert len({corruption.name for corruption in CORRUPTIONS}) == len(CORRUPTIONS) >= 40


@pytest.fixture(scope="module")
def auditor(database_url, history):
    """Sessions that fire no triggers, and keep the audit's plans."""
    with database_engine(database_url) as engine:
        disable_triggers(engine)
        yield engine


def corrupt(connection, corruption):
    for statement in corruption.statements.split(";"):
        connection.execute(text(statement))


@pytest.mark.matrix(keep=4)
@pytest.mark.parametrize("corruption", CORRUPTIONS, ids=lambda corruption: corruption.name)
def test_audit_detects_each_corruption_and_names_the_row(auditor: Engine, corruption: Corruption) -> None:
    with auditor.connect() as connection:
        named = connection.execute(text(corruption.named)).scalar_one()
        corrupt(connection, corruption)
        findings = run_audit_with_cached_plans(connection)
        red = {finding.check.name: finding.examples for finding in findings if not finding.ok}
        if faults := prove_inbox(connection).broken:
            red["inbox_was_signed"] = faults
        if closed := prove_encrypted(connection, Vault(ENCRYPTION_KEY)).broken:
            red["encrypted_opens"] = closed
        connection.rollback()
    assert set(red) == set(corruption.found_by)
    assert any(named in example for example in red[corruption.found_by[0]])
