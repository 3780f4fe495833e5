"""The metadata, and the columns and checks that tables of several subjects share."""

from collections.abc import Iterable, Sequence
from enum import StrEnum

from sqlalchemy import BigInteger, Column, DateTime, MetaData, Text, func, text
from sqlalchemy.types import UserDefinedType

from infra.postgres.names import are_different_people

metadata = MetaData(
    naming_convention={
        "pk": "%(table_name)s_pkey",
        "uq": "%(table_name)s_%(column_0_N_name)s_key",
        "ix": "%(table_name)s_%(column_0_N_name)s_idx",
        "ck": "%(table_name)s_%(constraint_name)s_check",
    }
)


class Xid8(UserDefinedType[int]):
    """PostgreSQL's 64-bit transaction id; the only value here that shows what is certainly committed."""

    cache_ok = True

    def get_col_spec(self, **_: object) -> str:
        return "xid8"


def moment(name: str, *, nullable: bool = False, default_now: bool = False) -> Column[object]:
    # clock_timestamp(), not now(): a row is booked when it is written, not when its transaction began.
    return Column(
        name,
        DateTime(timezone=True),
        nullable=nullable,
        server_default=func.clock_timestamp() if default_now else None,
    )


def written_by() -> Column[int]:
    """Return the column for the writing transaction, which the hash chain follows; null in older rows."""
    return Column("xact", Xid8, nullable=True, server_default=text("pg_current_xact_id()"))


def dual_control_columns() -> Sequence[Column[object]]:
    """Return the dual-control columns: the maker's proposal and the checker's decision, with reasons."""
    return (
        Column("proposed_by", Text, nullable=False),
        Column("proposed_why", Text, nullable=False),
        moment("proposed_at"),
        Column("decided_by", Text, nullable=True),
        Column("decided_why", Text, nullable=True),
        moment("decided_at", nullable=True),
    )


def minor_units(name: str) -> Column[int]:
    """Return a column of minor units that defaults to 0."""
    return Column(name, BigInteger, nullable=False, server_default="0")


def is_one_of(column: str, states: Iterable[StrEnum]) -> str:
    """Return the check constraint that limits a column to an enum's values, in their order."""
    return f"{column} IN ({', '.join(repr(state.value) for state in states)})"


def bank_response_columns() -> Sequence[Column[object]]:
    """Return the columns for the bank's responses to an instruction, besides its status."""
    return (
        # Time of the bank's rejection, and of the later status query that confirmed that the id is unknown.
        moment("refused_at", nullable=True),
        moment("never_seen_at", nullable=True),
        # When the bank reported another amount or denied an accepted instruction. It is never resubmitted and
        # needs manual review.
        moment("doubted_at", nullable=True),
        # The bank's text if its response was not a valid status; truncated, without the account number.
        Column("bank_said", Text, nullable=True),
    )


DUAL_CONTROL = are_different_people("decided_by", "proposed_by")
