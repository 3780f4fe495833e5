"""
SQL that normalises references and account numbers like `ledger.references`; a test compares the two.

These are inline expressions, not database functions: indexes are built on them, and queries show them.
"""

from string import ascii_lowercase, ascii_uppercase

from infra.postgres.lookups import FENCE, lookup_sql
from ledger.references import MAX_PREFIX_LENGTH

_MAX_REFERENCE_LENGTH = 35


def comparable_sql(text: str) -> str:
    """Return SQL that removes blanks from an expression and maps a-z to A-Z."""
    return f"translate({text}, '{ascii_lowercase} ', '{ascii_uppercase}')"


def bare_sql(reference: str) -> str:
    """Return SQL for the letters and digits of a normalised payment reference."""
    return f"translate({reference}, '/?:().,''+-', '')"


def phrases_sql(text: str) -> str:
    """
    Return a query for each bare reference that a text may quote: any run of its words and numbers, joined.

    `for acme 1001` yields `ACME1001` among others, but not `ACME100`.
    """
    capitals = f"translate({text}, '{ascii_lowercase}', '{ascii_uppercase}')"
    return f"""
        SELECT phrase FROM (
            SELECT ARRAY(SELECT one[1] FROM regexp_matches({capitals}, '[A-Z]+|[0-9]+', 'g') AS one) AS words
            {FENCE}) AS split,
        generate_series(1, cardinality(words)) AS head,
        LATERAL (SELECT string_agg(word, '') OVER (ROWS UNBOUNDED PRECEDING) AS phrase
                 FROM unnest(words[head : head + {_MAX_REFERENCE_LENGTH - 1}]) AS word) AS joined
        WHERE length(phrase) <= {_MAX_REFERENCE_LENGTH}"""


def prefixes_sql(reference: str) -> str:
    """Return SQL for the array of a normalised payment reference's prefixes that could identify a shop."""
    # The fences keep the planner from repeating the expressions for each length.
    return f"""ARRAY(
        SELECT left(part, length) FROM (
            SELECT CASE WHEN whole ~ '^RF[0-9]{{2}}' THEN substr(whole, 5) ELSE whole END AS part
            FROM (SELECT {reference} AS whole {FENCE}) AS normalised {FENCE}
        ) AS stripped, generate_series(1, {MAX_PREFIX_LENGTH}) AS length)"""


def payments_by_reference_sql(references: str, columns: str) -> str:
    """Return SQL that selects the received payments whose normalised reference is in an array."""
    keyed = lookup_sql("payments", columns, {"reference_key": references}, "state = 'received'")
    # Payments of 0.1.0 have no key.
    unkeyed = lookup_sql(
        "payments",
        columns,
        {comparable_sql("bank_reference"): references},
        "state = 'received' AND reference_key IS NULL",
    )
    return f"{keyed} UNION ALL {unkeyed}"
