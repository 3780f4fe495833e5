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
    """Return which bounded checks found something among the copies, and so had to read everything."""
    findings = run_audit(connection, mark=mark)
    assert [finding.check.name for finding in findings if not finding.ok] == []
    return {finding.check.name for finding in findings if not finding.of_new} & BOUNDED


def test_only_checks_that_there_are_have_a_bound() -> None:
    assert {check.name for check in CHECKS} >= BOUNDED


def test_first_audit_finds_nothing_and_reads_nothing_twice(history: Engine) -> None:
    with history.connect() as connection:
        assert read_in_full(connection, mark_of_the_beginning(connection)) == set()


def test_an_operators_login_may_copy_all_that_it_takes(history: Engine) -> None:
    with history.connect() as connection:
        mark = mark_of_the_beginning(connection)
        grant_roles(connection)
        connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('operator')}")
        assert may_copy(connection)
        assert read_in_full(connection, mark) == set()


def test_without_new_data_open_items_are_still_checked_with_related_rows(history: Engine) -> None:
    with history.connect() as connection:
        mark = mark_of_now(connection, reads_again=timedelta())
        assert read_in_full(connection, mark) == set()
        holds = connection.execute(text("SELECT count(*) FROM holds")).scalar_one()
        findings = {finding.check.name: finding for finding in run_audit(connection, mark=mark)}
    assert findings["holds_add_up"].checked in range(1, holds)


def test_full_checks_read_no_table_that_grows_with_the_orders(history: Engine) -> None:
    """On so few rows the planner would, so it is told not to: what is left has no index to go by."""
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


def test_an_open_order_under_the_key_of_an_old_one_is_found(history: Engine) -> None:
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
