"""SQL for a ledger that was loaded from a dump: detecting it, and adapting it to this server."""

from sqlalchemy import Connection, text

from accounting.journal.chain import is_progress_foreign, look_by_id_next
from accounting.journal.chain_records import make_records_ours
from accounting.journal.day_subtotals import clear_days
from accounting.journal.postings import roll_up_postings
from infra.postgres.engine import lift_time_outs


def adapt_to_this_server(connection: Connection) -> tuple[int, int]:
    """
    Adapt a restored ledger to this server, in the caller's transaction. No other session may be connected.

    Postings keep their content. Only the transaction id, which tells a server when it can rely on a posting,
    is set to this transaction's. All subtotals are then rolled up again, and the relay's next round searches
    by id for entries missing from the hash chain.

    Returns: how many postings had another server's transaction id, and how many are now rolled up.
    """
    # Even the owner needs a grant to lock or update postings: see infra/postgres/roles.py.
    connection.execute(text("GRANT UPDATE ON postings TO CURRENT_USER"))
    connection.execute(
        text("""
            LOCK TABLE postings, subtotals, cash_subtotals, day_subtotals, seal, chain_progress
            IN ACCESS EXCLUSIVE MODE
        """)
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
    clear_days(connection)
    look_by_id_next(connection)
    # This transaction's own rows stay in the tail; the relay's next rollup includes them.
    return changed, roll_up_postings(connection)


def belongs_to_another_server(connection: Connection) -> bool:
    """Return whether the ledger holds transaction ids from another server, as after loading a dump."""
    return bool(
        connection.execute(
            text("""
                SELECT horizon > pg_snapshot_xmax(pg_current_snapshot()) OR EXISTS (
                    SELECT FROM postings WHERE xact >= pg_snapshot_xmax(pg_current_snapshot()))
                FROM seal
            """)
        ).scalar_one()
    ) or is_progress_foreign(connection)
