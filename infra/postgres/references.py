"""
How SQL compares references and account numbers, as `ledger.references` does; a test holds the two together.

These are inline expressions, not database functions: indexes are built on them, and queries show them.
"""

from string import ascii_lowercase, ascii_uppercase

from ledger.references import MAX_PREFIX_LENGTH


def comparable_sql(text: str) -> str:
    """Return SQL that removes blanks from an expression and maps a-z to A-Z."""
    return f"translate({text}, '{ascii_lowercase} ', '{ascii_uppercase}')"


def prefixes_sql(reference: str) -> str:
    """Return SQL that selects every candidate prefix of a normalised reference expression."""
    part = f"CASE WHEN {reference} ~ '^RF[0-9]{{2}}' THEN substr({reference}, 5) ELSE {reference} END"
    return f"SELECT left({part}, length) FROM generate_series(1, {MAX_PREFIX_LENGTH}) AS length"
