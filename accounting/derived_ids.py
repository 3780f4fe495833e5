"""SQL that derives ids as `ledger.ids` does, and finds rows by them."""

from infra.postgres.lookups import FENCE


def derived_id(kind: str, parent: str) -> str:
    """SQL for `ledger.ids.derive_id`; `kind` is an SQL expression too."""
    return _stamped(
        f"substring(uuid_send({parent}) FOR 6)"
        f" || substring(sha256(convert_to({kind} || '|', 'UTF8') || uuid_send({parent})) FOR 10)"
    )


def posting_of(kind: str, cause: str) -> str:
    """SQL for a cause's posting of one kind, by its id, which `one_posting_per_effect` verifies."""
    posting_id = derived_id(f"'{kind}'", cause)
    return f"(SELECT amount_minor, booked_at FROM postings WHERE posting_id = {posting_id} {FENCE})"


def has_prefix(column: str) -> str:
    """SQL for whether the UUID in `column` starts with the query's `prefix` column (see `prefix_of`)."""
    return f"""{column} BETWEEN CAST(prefix || '-0000-0000-000000000000' AS uuid)
                            AND CAST(prefix || '-ffff-ffff-ffffffffffff' AS uuid)"""


def prefix_of(column: str) -> str:
    """SQL for the first six bytes of an id, which every id derived from it shares."""
    return f"left(CAST({column} AS text), 13)"


def attempt_suffix(table: str) -> str:
    """SQL for `ledger.ids.attempt_suffix`; uses `chr(58)`, since a literal colon starts a bind parameter."""
    return f"CASE {table}.attempt WHEN 0 THEN '' ELSE chr(58) || {table}.attempt END"


def key_id(kind: str, *parts: str) -> str:
    """SQL for `ledger.ids.key_id`; parts are SQL expressions."""
    joined = " || chr(31) || ".join((f"'{kind}'", *parts))
    return _stamped(f"substring(sha256(convert_to({joined}, 'UTF8')) FOR 16)")


def _stamped(raw: str) -> str:
    """SQL that sets the version and variant bits of a UUIDv8, as in `ledger.ids`; hashes only once."""
    return f"""(
        SELECT CAST(encode(set_byte(set_byte(raw, 6, (get_byte(raw, 6) & 15) | 128),
                                    8, (get_byte(raw, 8) & 63) | 128), 'hex') AS uuid)
        FROM (SELECT {raw} AS raw {FENCE}) AS once
    )"""
