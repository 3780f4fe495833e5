"""What this database was created for: one row, written once."""

from sqlalchemy import Connection, text

from infra.postgres.revisions import head_revision


def ensure_day_length(connection: Connection, day_seconds: int) -> int:
    """
    Store the length of a day if none is stored; return the one that counts.

    A database that has none is new: no code older than this works on it.
    """
    stored = find_day_length(connection)
    if stored is not None:
        # Nothing is written, so that who may only look finds everything as it should be.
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
    """Return the stored length of a day, if any."""
    return connection.execute(text("SELECT protection_day_seconds FROM deployment")).scalar_one_or_none()


def begin_production(connection: Connection) -> None:
    """Prove who acts from the first moment on, and let terms take two; for a new database."""
    connection.execute(text("UPDATE deployment SET production = true, proven_since = clock_timestamp()"))


def prove_operators(connection: Connection, *, production: bool, alone: bool, bound_minor: int) -> bool:
    """
    Know operators by their logins alone from now on; False where that was so before.

    What one may do alone is taken over from the setting, in whatever currency. That terms take two is
    switched on here and never off.
    """
    connection.execute(
        text("UPDATE deployment SET production = :production WHERE production IS DISTINCT FROM true"),
        {"production": production},
    )
    proven_now = connection.execute(
        text("""
            UPDATE deployment SET proven_since = clock_timestamp(), one_operator = :alone
            WHERE proven_since IS NULL
        """),
        {"alone": alone},
    ).rowcount
    if proven_now:
        connection.execute(
            text("""
                INSERT INTO bounds (kind, currency, amount_minor, per_day_minor)
                SELECT kind, '*', :bound, :bound
                FROM unnest(ARRAY['claims', 'refunds', 'adoptions', 'assignments']) AS kind
                ON CONFLICT DO NOTHING
            """),
            {"bound": bound_minor},
        )
    return bool(proven_now)


def guard_terms(connection: Connection, *, production: bool) -> bool:
    """Have terms, keys, accounts and limits take two operators, or one; False where that was so before."""
    return bool(
        connection.execute(
            text("UPDATE deployment SET production = :value WHERE production IS DISTINCT FROM :value"),
            {"value": production},
        ).rowcount
    )


def are_operators_proven(connection: Connection) -> bool:
    """Whether who acts is whose login it is."""
    return bool(
        connection.execute(
            text("SELECT EXISTS (SELECT FROM deployment WHERE proven_since IS NOT NULL)")
        ).scalar_one()
    )


def require_this_code(connection: Connection) -> None:
    """Note that no process of an older release is left; none starts any more."""
    connection.execute(
        text("""
            UPDATE deployment
            SET oldest_code = :head, signed_since = coalesce(signed_since, clock_timestamp())
            WHERE oldest_code IS DISTINCT FROM :head
        """),
        {"head": head_revision()},
    )


def is_contracted(connection: Connection, revision: str) -> bool:
    """Whether only code that knows this revision can still work on the database."""
    return bool(
        connection.execute(
            text("SELECT coalesce(oldest_code >= :revision, false) FROM deployment"), {"revision": revision}
        ).scalar_one_or_none()
    )
