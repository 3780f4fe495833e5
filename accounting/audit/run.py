"""
The audit: check every invariant against the rows, in one snapshot.

The invariants and their SQL are in `accounting.audit.invariants`. They can run at any time, also under load;
only time-dependent checks have a grace period.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from typing import Final

from sqlalchemy import Connection, text

from accounting.audit.invariants import (
    at_rest,
    effects,
    evidence,
    ledger,
    links,
    messaging,
    notices,
    operators,
    orders,
    protection,
    refunds,
    schedules,
    settlements,
    shop_costs,
    signed_content,
    standing_rules,
    verification,
    withdrawals,
    witnesses,
)
from accounting.audit.invariants.check import Check
from infra.postgres.engine import lift_time_outs
from infra.postgres.revisions import schema_problem
from infra.postgres.spread import Spread

_MAX_EXAMPLES: Final = 5
CHECKS: Final[tuple[Check, ...]] = tuple(
    sorted(
        (
            *ledger.CHECKS,
            *orders.CHECKS,
            *refunds.CHECKS,
            *settlements.CHECKS,
            *shop_costs.CHECKS,
            *standing_rules.CHECKS,
            *protection.CHECKS,
            *effects.CHECKS,
            *evidence.CHECKS,
            *signed_content.CHECKS,
            *notices.CHECKS,
            *links.CHECKS,
            *withdrawals.CHECKS,
            *verification.CHECKS,
            *schedules.CHECKS,
            *messaging.CHECKS,
            *at_rest.CHECKS,
            *witnesses.CHECKS,
            *operators.CHECKS,
        ),
        key=attrgetter("invariant"),
    )
)

SEALED: Final = "sealed_subtotals_equal_postings"
# The checks that can read balances from the subtotals, once `SEALED` has verified those.
_BALANCES: Final = frozenset(
    {
        "ledger_sums_to_zero",
        "available_balances_equal_postings",
        "receivables_equal_postings",
        "no_balance_is_negative",
        "held_equals_open_holds",
        "suspense_is_explained",
        "clearing_is_explained",
    }
)
# A balance is its subtotal plus the postings since the last rollup.
_ENTRIES_BY_SUBTOTALS: Final = """
    SELECT shop_id, seller_id, currency, kind, account, greatest(-net, 0) AS debit_minor,
           greatest(net, 0) AS credit_minor
    FROM (SELECT shop_id, seller_id, currency, kind, account, sum(net_minor) AS net
          FROM balance_lines GROUP BY shop_id, seller_id, currency, kind, account) AS lines
"""


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of one check, with examples of violations."""

    check: Check
    checked: int
    violations: int
    examples: tuple[str, ...]

    @property
    def ok(self) -> bool:
        return self.violations == 0


def finding_of(check: Check, checked: int, broken: Sequence[str]) -> CheckResult:
    """Return the result of a check that is computed outside SQL."""
    return CheckResult(check, checked, len(broken), tuple(broken[:_MAX_EXAMPLES]))


class SchemaNotCurrent(Exception):
    """The database's schema revision differs from the one that the checks were written for."""


def _no_progress(_name: str) -> None:
    """Do nothing; the default progress callback."""


def must_be_current(connection: Connection) -> None:
    """
    Check that the database has the schema revision that the checks were written for.

    Raises:
        SchemaNotCurrent: run the migrations, or the audit of the matching release.
    """
    problem = schema_problem(connection)
    if problem is not None:
        raise SchemaNotCurrent(problem)


def run_audit(
    connection: Connection,
    *,
    spread: Spread | None = None,
    on_check: Callable[[str], None] = _no_progress,
) -> list[CheckResult]:
    """
    Run every check in the caller's transaction, which must be REPEATABLE READ so that all see one snapshot.

    The statement time-out is disabled for this transaction.

    Args:
        connection: Of the snapshot.
        spread: Connections that see the same snapshot, to share the work.
        on_check: Called with the name of each check before it runs.

    Raises:
        SchemaNotCurrent: as `must_be_current`.
    """
    must_be_current(connection)
    lift_time_outs(connection)
    of_balances = [check for check in CHECKS if check.name in _BALANCES | {SEALED}]
    tasks = [partial(_check_balances, checks=of_balances, on_check=on_check)]
    tasks += [
        partial(_run_checks, check=check, on_check=on_check) for check in CHECKS if check not in of_balances
    ]
    results = spread.map(tasks) if spread else [task(connection) for task in tasks]
    found = {finding.check.name: finding for findings in results for finding in findings}
    return [found[check.name] for check in CHECKS]


def _run_checks(
    connection: Connection, *, check: Check, on_check: Callable[[str], None]
) -> list[CheckResult]:
    on_check(check.name)
    return [_run(connection, check)]


def _check_balances(
    connection: Connection, *, checks: Sequence[Check], on_check: Callable[[str], None]
) -> list[CheckResult]:
    """Verify the subtotals, then check balances from them, so that not every check scans all postings."""
    findings = []
    are_proven = True
    for check in sorted(checks, key=lambda check: check.name != SEALED):
        on_check(check.name)
        finding = _run(connection, check, entries=_ENTRIES_BY_SUBTOTALS if are_proven else "")
        if are_proven and not finding.ok:
            finding = _run(connection, check)
        if check.name == SEALED:
            are_proven = finding.ok
        findings.append(finding)
    return findings


def _run(connection: Connection, check: Check, *, entries: str = "") -> CheckResult:
    """Count a check's rows and violations; `entries` is SQL that replaces the view of that name."""
    given = f"WITH entries AS ({entries})" if entries else ""
    counted = connection.execute(
        text(f"""
            {given} SELECT count(*) AS checked, count(*) FILTER (WHERE broken IS NOT FALSE) AS violations
            FROM ({check.statement}) AS items
        """)
    ).one()
    examples: Sequence[str] = ()
    if counted.violations:
        # Same snapshot, so it finds the same rows. This second query runs only if the check failed.
        examples = [
            str(row.example)
            for row in connection.execute(
                text(f"""
                    {given} SELECT example FROM ({check.statement}) AS items
                    WHERE broken IS NOT FALSE LIMIT {_MAX_EXAMPLES}
                """)
            )
        ]
    return CheckResult(check, counted.checked, counted.violations, tuple(examples))
