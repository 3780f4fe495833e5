"""The `Check` type, and SQL fragments that several checks share."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from infra.postgres.lookups import FENCE

# How long work may be in flight before it counts as stuck: much longer than the overdue scan needs to find
# lost work, and long enough to catch up after an outage.
BOUND: Final = "interval '15 minutes'"
# The bank is polled again within an hour, and by the overdue scan if that poll is lost.
BANK_BOUND: Final = "interval '3 hours'"
# A unit of work reads its timestamp when it begins. It may then wait for a lock and act on rows committed
# with a later timestamp. Lock and statement time-outs limit the skew to this interval.
OVERLAP: Final = "interval '1 minute'"


@dataclass(frozen=True, slots=True)
class Check:
    """
    One invariant check: its name, a description, and the SQL that verifies it.

    Checks with the same `invariant` verify parts of it. The statement returns one row per item checked, with
    the columns `broken` and `example`, which names the item. NULL counts as broken.
    """

    invariant: int
    name: str
    promise: str
    statement: str

    @property
    def title(self) -> str:
        """The check as people read it: its description, then its name."""
        return f"{self.promise} ({self.name})"


def listed(values: Sequence[str]) -> str:
    return ", ".join(f"'{value}'" for value in sorted(values))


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
