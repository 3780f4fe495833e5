"""SQL for the single `deployment` row, which holds this database's deployment-wide settings."""

from datetime import datetime
from enum import Enum
from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.revisions import head_revision

_FIRST_WITH_DIRECT_DISPUTES: Final = "0116"


class Gate(Enum):
    """
    A version gate: behaviour that stays off until `migrate --finalize` has locked out older workers.

    The value is the first schema revision whose code supports it. A gate is deleted in the release after it
    opens.
    """

    RELEASE_0_14 = "0167"

    @property
    def sql(self) -> str:
        """The SQL form of `is_open`; never null."""
        return _refuses_older_sql(f"'{self.value}'")

    def is_open(self, connection: Connection) -> bool:
        """Whether no worker that lacks this behaviour can run."""
        return refuses_older_code(connection, self.value)


def _refuses_older_sql(revision: str) -> str:
    # A database without the row is new, so no older release uses it.
    return f"(NOT EXISTS (SELECT FROM deployment WHERE coalesce(oldest_code, '') < {revision}))"


def refuses_older_code(connection: Connection, revision: str) -> bool:
    """Whether the database refuses code that is older than a schema revision. A feature asks its `Gate`."""
    return bool(connection.scalar(text(f"SELECT {_refuses_older_sql(':revision')}"), {"revision": revision}))


def ensure_day_length(connection: Connection, day_seconds: int) -> int:
    """Store the length of a protection day, in seconds, if none is stored; return the one in force.

    A database without one is new, so no older release uses it.
    """
    stored = find_day_length(connection)
    if stored is not None:
        # Write nothing, so that a read-only login succeeds here too.
        return stored
    connection.execute(
        text("""
            INSERT INTO deployment (deployment_id, protection_day_seconds, oldest_code, signed_since)
            VALUES (1, :seconds, :head, clock_timestamp())
            ON CONFLICT (deployment_id) DO NOTHING
        """),
        {"seconds": day_seconds, "head": head_revision()},
    )
    return int(connection.execute(text("SELECT protection_day_seconds FROM deployment")).scalar_one())


def find_day_length(connection: Connection) -> int | None:
    """Return the stored length of a protection day in seconds, if any."""
    return connection.execute(text("SELECT protection_day_seconds FROM deployment")).scalar_one_or_none()


def enforce_logins(connection: Connection, *, production: bool) -> None:
    """
    Record since when operators are identified by their logins, unless that is known; the audit begins there.

    Dual control for settings can be switched on here, never off.
    """
    connection.execute(
        text("UPDATE deployment SET production = :production WHERE production IS DISTINCT FROM true"),
        {"production": production},
    )
    connection.execute(
        text("UPDATE deployment SET proven_since = clock_timestamp() WHERE proven_since IS NULL")
    )


def guard_terms(connection: Connection, *, production: bool) -> bool:
    """Switch dual control for terms, keys, accounts and limits on or off; False if nothing changed."""
    return bool(
        connection.execute(
            text("UPDATE deployment SET production = :value WHERE production IS DISTINCT FROM :value"),
            {"value": production},
        ).rowcount
    )


def is_production(connection: Connection) -> bool:
    """Whether the database is marked as production, whatever the caller's own settings are."""
    return bool(connection.execute(text("SELECT production FROM deployment")).scalar_one_or_none())


def are_logins_enforced(connection: Connection) -> bool:
    """False in a database of release 0.13.0 or older that took typed names, until it is migrated."""
    return bool(
        connection.execute(
            text("SELECT EXISTS (SELECT FROM deployment WHERE proven_since IS NOT NULL)")
        ).scalar_one()
    )


def date_older_data(connection: Connection) -> None:
    """
    Record until when early releases wrote their data. Call it while `oldest_code` still admits them.

    Rows from before `signed_since` may lack their signed messages and MACs. Card disputes and statement files
    from before `disputes_direct_since` keep the rules of release 0.5.
    """
    connection.execute(
        text("UPDATE deployment SET signed_since = clock_timestamp() WHERE signed_since IS NULL")
    )
    connection.execute(
        text("""
            UPDATE deployment SET disputes_direct_since = clock_timestamp()
            WHERE coalesce(oldest_code, '') < :first
        """),
        {"first": _FIRST_WITH_DIRECT_DISPUTES},
    )


def require_this_code(connection: Connection) -> None:
    """Record this release as the oldest allowed on the database, so that no older process can start."""
    connection.execute(
        text("UPDATE deployment SET oldest_code = :head WHERE oldest_code IS DISTINCT FROM :head"),
        {"head": head_revision()},
    )


def find_disputes_direct_since(connection: Connection) -> datetime | None:
    """Return when an upgrade made card disputes direct losses; None in a database that began with that."""
    return connection.execute(text("SELECT disputes_direct_since FROM deployment")).scalar_one_or_none()


def is_single_operator_mode(connection: Connection) -> bool:
    """Whether one operator works without dual control."""
    return bool(connection.execute(text("SELECT one_operator FROM deployment")).scalar_one_or_none())


def begin_single_operator_mode(connection: Connection) -> None:
    """Let the only operator work without approvals."""
    connection.execute(text("UPDATE deployment SET one_operator = true"))


def end_single_operator_mode(connection: Connection) -> None:
    """Require approvals from now on, because a second operator has been registered."""
    connection.execute(text("UPDATE deployment SET one_operator = false WHERE one_operator"))
