"""The audit of a database that holds the workload of `record_release.py`."""

from accounting.audit.run import run_audit
from tests.workflow_support.books import find_violations


def assert_ledger_is_consistent(engine):
    """The ledger checks and the audit pass, except checks of how long something has waited."""
    assert find_violations(engine) == {}
    with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        findings = [
            finding
            for finding in run_audit(connection)
            if "transaction_timestamp()" not in finding.check.statement
            # The recording backdated holds, but not their postings.
            and finding.check.name != "holds_are_as_posted"
        ]
    assert len(findings) > 10
    assert [finding for finding in findings if finding.violations] == []
