"""
No audit check reads a growing table once for each row of another.

The plans show that without data, so rare cases are covered too. A scan counts only if it remains whichever
kinds of join the planner is told to avoid.
"""

import re
from itertools import takewhile

import pytest
from sqlalchemy import text

from accounting.audit.run import CHECKS
from infra.postgres.lookups import FENCE

pytestmark = pytest.mark.custom_plans

# They grow with shops, operators and incidents, or are trimmed; they do not grow with trade.
SMALL = {
    "deployment",
    "shops",
    "seal",
    "chain_progress",
    "operators",
    "providers",
    "payout_pauses",
    "shortfall_pauses",
    "replays",
    "forgotten",
    "outages",
    "release_pauses",
    "high_water_marks",
    "full_queues",
}
# Read once into a short list, which is then searched for each row.
SHORT_LISTS = {
    "due_holds_are_released": {"bank_debits"},  # those decided in the last 15 minutes
    "two_logins_agreed": {"safeguard_changes"},  # those of `deployment`
}
# A condition on these alone still selects a share of all history.
BROAD = {"shop_id", "bank_id", "provider", "source", "state", "kind", "type", "currency"}
INDEXES = """
    SELECT i.relname AS name, t.relname AS of_table, indpred IS NOT NULL AS is_partial,
           array(SELECT pg_get_indexdef(indexrelid, n, true) FROM generate_series(1, indnkeyatts) AS n)
               AS keys
    FROM pg_index JOIN pg_class AS i ON i.oid = indexrelid JOIN pg_class AS t ON t.oid = indrelid
    WHERE pg_table_is_visible(t.oid)
"""


def nodes_of(node):
    yield node
    for child in node.get("Plans", ()):
        yield from nodes_of(child)


def fenced(statement):
    """Keep each EXISTS from being hashed, which the planner does only while its rows fit in memory."""
    parts = []
    is_exists = []
    for part in re.split(r"(--.*|'[^']*'|EXISTS \(|[()])", statement):
        if part in {"(", "EXISTS ("}:
            is_exists.append(part != "(")
        elif part == ")" and is_exists.pop() and not parts[-1].rstrip().endswith(FENCE):
            parts.append(f" {FENCE}")
        parts.append(part)
    return "".join(parts)


def fence_views(connection):
    """Do the same inside views, until the rollback. PostgreSQL 18 hashes even a scan that is disabled."""
    views = text("SELECT viewname, definition FROM pg_views WHERE schemaname = current_schema()")
    for name, definition in connection.execute(views).all():
        connection.connection.execute(f"CREATE OR REPLACE VIEW {name} AS {fenced(definition)}")


def without_alternatives(condition):
    """Drop each parenthesis with a top-level OR, because no key in it is certain to be used."""
    groups = [""]
    for part in re.split(r"([()])", condition):
        if part == "(":
            groups.append("")
        elif part != ")":
            groups[-1] += part
        elif " OR " not in (group := groups.pop()):
            groups[-1] += f"({group})"
    return groups[0]


class Plan:
    def __init__(self, connection, statement, indexes, avoided):
        self.indexes = indexes
        for method in ("seqscan", "nestloop", "hashjoin", "mergejoin"):
            connection.execute(text(f"SET LOCAL enable_{method} = {method not in {'seqscan', *avoided}}"))
        counted = f"SELECT count(*) FILTER (WHERE broken IS NOT FALSE) FROM ({fenced(statement)}) AS items"
        self.root = connection.scalar(text(f"EXPLAIN (FORMAT JSON) {counted}"))[0]["Plan"]
        self.ctes = {node.get("Subplan Name"): node for node in nodes_of(self.root)}

    def is_lookup(self, node):
        """Return whether an index has a selective key for this scan, whichever the planner chose."""
        chosen = {descendant.get("Index Name") for descendant in nodes_of(node)}
        conditions = node.get("Index Cond", "") + node.get("Recheck Cond", "")
        conditions += without_alternatives(node.get("Filter", ""))
        for index in self.indexes:
            if index.of_table == node["Relation Name"] and (index.name in chosen or not index.is_partial):
                given = takewhile(
                    lambda key: f"({key} = " in conditions or f" = {key})" in conditions, index.keys
                )
                if set(given) - BROAD:
                    return True
        return False

    def scanned(self, node):
        """Return the growing tables that this step itself reads without a key."""
        if "Relation Name" in node:
            return set() if self.is_lookup(node) else {node["Relation Name"]} - SMALL
        if node["Node Type"] == "CTE Scan":
            return self.scanned_below(self.ctes[f"CTE {node['CTE Name']}"])
        return set()

    def scanned_below(self, node):
        return {table for descendant in nodes_of(node) for table in self.scanned(descendant)}

    def repeated_scans(self, node, *, is_repeated=False):
        found = self.scanned(node) if is_repeated else set()
        children = node.get("Plans", ())
        for child in children:
            match child["Parent Relationship"]:
                case "SubPlan":
                    # Also a hashed one: it is repeated as soon as its rows exceed `work_mem`.
                    repeats = True
                case "Inner" if node["Node Type"] == "Nested Loop":
                    [outer] = [child for child in children if child["Parent Relationship"] == "Outer"]
                    repeats = bool(self.scanned_below(outer))
                case _:
                    repeats = False
            found |= self.repeated_scans(child, is_repeated=is_repeated or repeats)
        return found


def test_no_check_scans_a_growing_table_for_each_row(engine) -> None:
    faults = []
    with engine.connect() as connection:
        fence_views(connection)
        indexes = connection.execute(text(INDEXES)).all()
        for check in CHECKS:
            plans = [
                Plan(connection, check.statement, indexes, avoided)
                for avoided in ((), ("nestloop",), ("hashjoin", "mergejoin"))
            ]
            tables = set.intersection(*(plan.repeated_scans(plan.root) for plan in plans))
            faults += [f"{check.name}: {table}" for table in tables - SHORT_LISTS.get(check.name, set())]
    assert not faults, "\n".join(faults)
