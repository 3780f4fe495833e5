"""SQL about a database that was restored: whom it heard, and how a dump becomes this server's own."""

from datetime import datetime

from sqlalchemy import Connection, text

from infra.books.chain import look_by_id_next
from infra.books.postings import roll_up_postings
from infra.books.records import make_records_ours
from infra.postgres.engine import lift_time_outs


def reseal(connection: Connection) -> tuple[int, int]:
    """
    Make the ledger this server's own, in the caller's transaction: nobody else may be connected.

    What was posted stays as it is, to the last column that anybody reads; only the transaction id, which says
    when a server may count on a posting, becomes this transaction's. Then all subtotals are summed anew, and
    the relay's next round looks by id for what the hash chain lacks.

    Returns: how many postings named transactions of another server, and how many are sealed now.
    """
    # Not even the owner may lock or change postings, unless he lets himself: see infra/postgres/roles.py.
    connection.execute(text("GRANT UPDATE ON postings TO CURRENT_USER"))
    connection.execute(
        text("LOCK TABLE postings, subtotals, cash_subtotals, seal, chain_progress IN ACCESS EXCLUSIVE MODE")
    )
    lift_time_outs(connection)
    connection.execute(text("ALTER TABLE postings DISABLE TRIGGER USER"))
    changed = connection.execute(
        text("UPDATE postings SET xact = pg_current_xact_id() WHERE xact >= pg_current_xact_id()")
    ).rowcount
    make_records_ours(connection)
    connection.execute(text("REVOKE UPDATE ON postings FROM CURRENT_USER"))
    connection.execute(text("ALTER TABLE postings ENABLE TRIGGER USER"))
    connection.execute(text("DELETE FROM subtotals"))
    connection.execute(text("DELETE FROM cash_subtotals"))
    connection.execute(text("UPDATE seal SET horizon = '0'"))
    look_by_id_next(connection)
    # This transaction's own rows stay in the tail; the relay's next seal folds them in.
    return changed, roll_up_postings(connection)


def find_last_heard(connection: Connection, until: datetime | None) -> dict[str, datetime]:
    """Return when each shop and bank was heard last, of what came in until a moment, if one is given."""
    return {
        row.source: row.last_heard
        for row in connection.execute(
            text("""
                SELECT split_part(source, '#', 1) AS source, max(received_at) AS last_heard FROM inbox
                WHERE received_at <= coalesce(CAST(:until AS timestamptz), 'infinity')
                GROUP BY 1 ORDER BY 1
            """),
            {"until": until},
        )
    }
