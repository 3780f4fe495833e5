"""
Dual control in SQL: how check constraints and the audit compare the names of maker and checker.

`ledger.names` defines the rule, and commands apply it before they write. This module is the backstop, in SQL
that every PostgreSQL supports. Names that are equal here are also equal under the rule; a test checks that.
"""


def is_same_person(name: str, other_name: str) -> str:
    """Return SQL that is true if two operator names are equal, ignoring case and surrounding spaces."""
    return f"lower(trim({name})) = lower(trim({other_name}))"


def are_different_people(name: str, other_name: str) -> str:
    """Return SQL that is true if two operator names differ; NULL, which passes a check, if one is missing."""
    return f"lower(trim({name})) <> lower(trim({other_name}))"
