"""
Check the SQL that a migration sends for operations that are unsafe on a live database.

Each rule looks at one statement; `existing` are the tables that were there before the migration, for a table
that the same migration creates is empty and nobody waits for it. `SMALL_TABLES` are exempt from the rules
about size.

    rejected                                   use instead
    an index built in a transaction            CREATE INDEX CONCURRENTLY in an autocommit_block(), in its
                                               own migration
    NOT NULL without a constant default;       a nullable column or a constant default
      a computed default
    a type change, SET NOT NULL                a new column
    a check or foreign key without NOT VALID   NOT VALID, then VALIDATE CONSTRAINT in the next migration
    UNIQUE, PRIMARY KEY                        a concurrent index, then USING INDEX
    UPDATE or DELETE of a whole table          batches from the relay or a command
    DROP or RENAME in an expand migration      a contract migration; to widen a check, drop and re-add it
                                               in one statement
    CREATE TABLE or ADD COLUMN before an       IF NOT EXISTS, or a migration of its own
      autocommit_block()
    changing lock_timeout                      the fixed 5 seconds
"""

import re
from collections.abc import Callable
from dataclasses import dataclass

# A handful of rows, written by operators: an index or a check on them takes no time.
SMALL_TABLES = frozenset(
    {"alembic_version", "bank_cursors", "banks", "deployment", "holdfast_keys", "seal", "sender_keys"}
    | {"shops", "sweep_marks"}
)


@dataclass(frozen=True, slots=True)
class SentStatement:
    """One statement of a migration; `in_transaction` is whether others share its transaction."""

    sql: str
    in_transaction: bool


@dataclass(frozen=True, slots=True)
class Migration:
    """One revision: what it sent, and the tables that were there before."""

    revision: str
    contracts: bool
    statements: tuple[SentStatement, ...]
    existing: frozenset[str]
    # Tables whose file on disk is another one than before: every row was written again, behind a lock.
    rewritten: frozenset[str] = frozenset()


_TAKES_AWAY = re.compile(
    r"\b(DROP (TABLE|COLUMN|VIEW|FUNCTION|TRIGGER|INDEX|CONSTRAINT|TYPE|DEFAULT)|RENAME|SET NOT NULL)\b"
)
# Only the requests of the last days that have not expired, which `proposals_open_idx` finds.
_OF_OPEN_PROPOSALS = re.compile(
    r"UPDATE proposals SET .* WHERE state IN \('given', 'proposed', 'approved'\)"
    r" AND expires_at > clock_timestamp\(\) AND "
)
# The only way to widen a check. Replaying a release's statements shows that it still admits their rows.
_REPLACES_CHECK = re.compile(r"DROP CONSTRAINT (\S+), (?=ADD CONSTRAINT \1 CHECK\b)")
# Older code is only slower without it. The names of unique indexes end in `_key`, but for these two.
_DROPS_PLAIN_INDEX = re.compile(
    r"DROP INDEX CONCURRENTLY IF EXISTS (?!forgotten_open_idx|settlements_counted_once_idx)\w+_idx"
)
_ADDS_COLUMN = re.compile(r"\bADD COLUMN\b")
_FAILS_THE_SECOND_TIME = re.compile(r"\b(CREATE TABLE|ADD COLUMN) (?!IF NOT EXISTS)")
# Released before that rule. The manual's steps for 0.2.0 say how to continue them.
_NOT_REPEATABLE = frozenset({"0025", "0035"})
_ADDS_CONSTRAINT = re.compile(r"\bADD (CONSTRAINT \S+ )?(CHECK|FOREIGN KEY)\b")
_CHANGES = re.compile(
    r"(?:CREATE (?:UNIQUE )?INDEX (?:CONCURRENTLY )?(?:IF NOT EXISTS )?\S+ ON (?:ONLY )?"
    r"|ALTER TABLE (?:IF EXISTS )?(?:ONLY )?|DROP TABLE (?:IF EXISTS )?|UPDATE (?:ONLY )?"
    r"|DELETE FROM (?:ONLY )?|TRUNCATE (?:TABLE )?|LOCK (?:TABLE )?|CREATE TRIGGER \S+ .*? ON "
    r"|DROP TRIGGER (?:IF EXISTS )?\S+ ON )(?:public\.)?\"?(\w+)"
)
_CONSTANT_DEFAULT = re.compile(r"DEFAULT ('[^']*'|-?\d+(\.\d+)?|TRUE|FALSE|NULL)", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class _Facts:
    """A statement on one line, and the facts about it that the rules need."""

    sql: str
    in_transaction: bool
    contracts: bool
    # The table that it changes: was there before; and may be large.
    on_existing: bool
    on_big: bool
    # Its transaction has added a constraint to that table already.
    constraint_added: bool


def _adds_not_null_without_default(facts: _Facts) -> bool:
    return (
        facts.on_existing
        and bool(_ADDS_COLUMN.search(facts.sql))
        and "NOT NULL" in facts.sql.replace("IS NOT NULL", "")
        and not _CONSTANT_DEFAULT.search(facts.sql)
    )


def _adds_computed_default(facts: _Facts) -> bool:
    return (
        facts.on_existing
        and bool(_ADDS_COLUMN.search(facts.sql))
        and "NOT NULL" not in facts.sql
        and " DEFAULT " in facts.sql
        and not _CONSTANT_DEFAULT.search(facts.sql)
    )


_RULES: tuple[tuple[str, Callable[[_Facts], bool]], ...] = (
    (
        "changes a time-out that protects the workers",
        lambda facts: bool(re.search(r"\bSET\b.*\b(lock_timeout|statement_timeout)\b", facts.sql)),
    ),
    (
        "takes away or narrows what older code uses, which only a contract migration may",
        lambda facts: (
            facts.on_existing
            and not facts.contracts
            and bool(_TAKES_AWAY.search(_REPLACES_CHECK.sub("", facts.sql)))
        ),
    ),
    (
        "an index on a big table without CONCURRENTLY stops writers while it is built",
        lambda facts: facts.on_big and bool(re.match(r"CREATE (UNIQUE )?INDEX (?!CONCURRENTLY)", facts.sql)),
    ),
    (
        "CONCURRENTLY does not work inside a transaction: use op.get_context().autocommit_block()",
        lambda facts: "CONCURRENTLY" in facts.sql and facts.in_transaction,
    ),
    ("a NOT NULL column without a constant default refuses older code", _adds_not_null_without_default),
    ("a default that is no constant writes every row again", _adds_computed_default),
    (
        "another type of a column writes every row again and surprises older code",
        lambda facts: (
            facts.on_existing and bool(re.search(r"ALTER COLUMN \S+ (SET DATA )?TYPE\b", facts.sql))
        ),
    ),
    (
        "build the index CONCURRENTLY first and add the constraint USING INDEX",
        lambda facts: (
            facts.on_big
            and bool(re.search(r"ADD (CONSTRAINT \S+ )?(UNIQUE|PRIMARY KEY)\b", facts.sql))
            and "USING INDEX" not in facts.sql
        ),
    ),
    (
        "a constraint without NOT VALID reads the whole table behind a lock",
        lambda facts: (
            facts.on_big and bool(_ADDS_CONSTRAINT.search(facts.sql)) and "NOT VALID" not in facts.sql
        ),
    ),
    (
        "validates behind the lock that its own transaction took: do it in a migration of its own",
        lambda facts: "VALIDATE CONSTRAINT" in facts.sql and facts.constraint_added and facts.in_transaction,
    ),
    (
        "changes rows of a big table in one go: fill in batches, outside of migrations",
        lambda facts: (
            facts.on_big
            and bool(re.match(r"(UPDATE|DELETE|TRUNCATE)\b", facts.sql))
            and not _OF_OPEN_PROPOSALS.match(facts.sql)
        ),
    ),
    (
        "locks a table on purpose",
        lambda facts: bool(re.match(r"(LOCK|VACUUM FULL|CLUSTER|REINDEX(?! .*CONCURRENTLY))\b", facts.sql)),
    ),
)


def problems_of(migration: Migration) -> list[str]:
    """Return a message for each operation that would block workers or break the previous release."""
    found = [f"{table}: every row is written again" for table in sorted(migration.rewritten)]
    constrained: set[str] = set()
    for statement in migration.statements:
        sql = " ".join(statement.sql.split())
        table = _table_of(sql)
        facts = _Facts(
            sql,
            statement.in_transaction,
            migration.contracts,
            on_existing=table in migration.existing,
            on_big=table in migration.existing - SMALL_TABLES,
            constraint_added=table in constrained,
        )
        if _ADDS_CONSTRAINT.search(sql):
            constrained.add(table)
        found += [f"{problem}: {sql[:160]}" for problem, breaks in _RULES if breaks(facts)]
    if migration.revision not in _NOT_REPEATABLE:
        found += _problems_of_repeating(migration)
    breaks_older_code = not all(_DROPS_PLAIN_INDEX.fullmatch(s.sql) for s in migration.statements)
    names_oldest_code = any("oldest_code" in s.sql for s in migration.statements)
    if migration.contracts and breaks_older_code and not names_oldest_code:
        found.append("takes away without setting deployment.oldest_code to the code that does without it")
    return found


def _problems_of_repeating(migration: Migration) -> list[str]:
    """An autocommit block commits all before it, and after a lock timeout the whole migration runs again."""
    statements = migration.statements
    last = max(
        (number for number, statement in enumerate(statements) if not statement.in_transaction), default=0
    )
    committed_early = [" ".join(statement.sql.split()) for statement in statements[:last]]
    return [
        f"is committed early, and fails when the migration is repeated after a lock timeout: {sql[:160]}"
        for sql in committed_early
        if _FAILS_THE_SECOND_TIME.search(sql)
    ]


def _table_of(sql: str) -> str:
    """Return the table that a statement changes, or an empty string."""
    found = _CHANGES.match(sql)
    return found[1] if found else ""
