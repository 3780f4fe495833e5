"""An incremental audit skips verified data and checks new data with all related rows."""

import re
from datetime import timedelta

from sqlalchemy import Connection, Engine, text

from accounting.audit.changed_rows import may_copy
from accounting.audit.checkpoints import Checkpoint
from accounting.audit.incremental import BOUNDED
from accounting.audit.run import CHECKS, run_audit
from infra.postgres.roles import grant_roles, role_name
from tests.integration.accounting.audit.marks_of_audits import mark_of_now, mark_of_the_beginning
from tests.integration.command_support.rich_history import history

__all__ = ["history"]


def read_in_full(connection: Connection, mark: Checkpoint) -> set[str]:
    """Return the incremental checks that found a violation in the copied rows, and so read everything."""
    findings = run_audit(connection, mark=mark)
    assert [finding.check.name for finding in findings if not finding.ok] == []
    return {finding.check.name for finding in findings if not finding.of_new} & BOUNDED


def test_every_incremental_check_name_is_an_existing_check() -> None:
    assert {check.name for check in CHECKS} >= BOUNDED


def test_first_incremental_audit_passes_without_falling_back_to_full_reads(history: Engine) -> None:
    with history.connect() as connection:
        assert read_in_full(connection, mark_of_the_beginning(connection)) == set()


def test_operator_login_has_the_privileges_for_an_incremental_audit(history: Engine) -> None:
    with history.connect() as connection:
        mark = mark_of_the_beginning(connection)
        grant_roles(connection)
        connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('operator')}")
        assert may_copy(connection)
        assert read_in_full(connection, mark) == set()


def test_incremental_audit_without_new_data_checks_some_holds_but_not_all(history: Engine) -> None:
    with history.connect() as connection:
        mark = mark_of_now(connection, reads_again=timedelta())
        assert read_in_full(connection, mark) == set()
        holds = connection.execute(text("SELECT count(*) FROM holds")).scalar_one()
        findings = {finding.check.name: finding for finding in run_audit(connection, mark=mark)}
    assert findings["holds_add_up"].checked in range(1, holds)


def test_non_incremental_audit_checks_scan_no_table_that_grows_with_the_orders(history: Engine) -> None:
    """
    The planner prefers sequential scans on tables this small, so the test disables them. A full
    scan that remains in a plan therefore means that an index is missing.
    """
    read_through = re.compile(
        r"Scan (?:using (\w+) )?on (?:payments|holds|postings|events|inbox|bank_credits)\b.*$(?!\n.*Cond)",
        re.MULTILINE,
    )
    with history.connect() as connection:
        for way in ("seqscan", "mergejoin", "hashjoin"):
            connection.execute(text(f"SET LOCAL enable_{way} = off"))
        partial = set(connection.scalars(text("SELECT indexname FROM pg_indexes WHERE indexdef ~ 'WHERE'")))
        plans = {
            check.name: "\n".join(connection.scalars(text(f"EXPLAIN {check.statement}")))
            for check in CHECKS
            if check.name not in BOUNDED
        }
    assert [name for name, plan in plans.items() if set(read_through.findall(plan)) - partial] == []


def test_incremental_audit_detects_an_open_order_reusing_an_old_order_id(history: Engine) -> None:
    with history.connect() as connection:
        mark = mark_of_now(connection, reads_again=timedelta())
        connection.execute(text("ALTER TABLE payments DROP CONSTRAINT payments_shop_id_order_id_key"))
        with connection.begin_nested() as first:
            run_audit(connection, mark=mark)
            shop, order = connection.execute(
                text("""
                    SELECT shop_id, order_id FROM payments
                    WHERE payment_id NOT IN (SELECT payment_id FROM pg_temp.touched_orders) LIMIT 1
                """)
            ).one()
            first.rollback()
        connection.execute(
            text("""
                UPDATE payments SET shop_id = :shop, order_id = :order
                WHERE payment_id = (SELECT payment_id FROM holds WHERE state = 'held' LIMIT 1)
            """),
            {"shop": shop, "order": order},
        )
        found = {finding.check.name: finding.examples for finding in run_audit(connection, mark=mark)}
    assert found["one_effect_per_business_key"] == (f"order {shop}/{order}",)
