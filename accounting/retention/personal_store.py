"""
SQL that overwrites personal data whose retention has ended, and that reads erasures.

None of these columns is in the hash chain or in a content hash. Each function finds its rows by their present
content, so it also overwrites what a restore has brought back.
"""

from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from infra.crypto.destinations import ERASED_MASK

ENTRY_TABLES: Final = {"bank_credits": "credit_id", "bank_debits": "debit_id"}
_ROWS_AT_ONCE: Final = 2_000

# For a seller `s`: erased, and not about to come back, for which the verified name is needed.
_IS_GONE: Final = "s.erased_at IS NOT NULL AND coalesce(s.password_reset_until < clock_timestamp(), true)"
# For a seller `s`. A freeze may be a legal hold, and money that came after the erasure needs its owner.
_PAYEE_IS_DUE: Final = """
    NOT EXISTS (SELECT FROM seller_freezes AS f
                WHERE (f.shop_id, f.seller_id) = (s.shop_id, s.seller_id) AND f.ended_at IS NULL)
    AND (s.erased_at IS NULL OR NOT EXISTS (
        SELECT FROM balance_lines AS b
        WHERE (b.shop_id, b.seller_id) = (s.shop_id, s.seller_id)
          AND b.account IN ('held', 'available', 'in_payout', 'receivable')
        GROUP BY b.account, b.currency HAVING sum(b.net_minor) <> 0))
    AND NOT EXISTS (
        SELECT FROM withdrawals AS w JOIN transfers AS t USING (payout_id)
        JOIN destinations AS paid USING (shop_id, seller_id, destination_id)
        WHERE (w.shop_id, w.seller_id) = (s.shop_id, s.seller_id) AND w.reserved_at IS NOT NULL
          AND paid.erased_at IS NOT NULL AND coalesce(t.sent_at, t.settled_at) IS NOT NULL
          AND coalesce(t.ended_at, 'infinity') >= :before)
"""


def find_retained_payees(connection: Connection) -> list[tuple[str, str]]:
    """Return the shop and id of each seller, now or once erased, of whom an account or a name is stored."""
    rows = connection.execute(
        text(f"""
            SELECT shop_id, seller_id FROM destinations
            WHERE erased_at IS NOT NULL AND details_encrypted <> ''
            UNION
            SELECT shop_id, seller_id FROM verified_names JOIN sellers AS s USING (shop_id, seller_id)
            WHERE {_IS_GONE}
            ORDER BY shop_id, seller_id
        """)
    )
    return [(row.shop_id, row.seller_id) for row in rows]


def overwrite_payee(connection: Connection, shop_id: str, seller_id: str, *, before: datetime) -> bool:
    """Overwrite a seller's erased accounts and names, if the last payout to those ended before a time."""
    values = {"shop": shop_id, "seller": seller_id, "before": before, "mask": ERASED_MASK}
    of_seller = "(shop_id, seller_id) = (:shop, :seller)"
    # An enrolment that brings the seller back takes this lock too.
    connection.execute(text(f"SELECT FROM sellers WHERE {of_seller} FOR UPDATE"), values)
    if not connection.scalar(text(f"SELECT {_PAYEE_IS_DUE} FROM sellers AS s WHERE {of_seller}"), values):
        return False
    connection.execute(
        text(f"""
            UPDATE destinations SET details_encrypted = '', masked = :mask
            WHERE {of_seller} AND erased_at IS NOT NULL
        """),
        values,
    )
    connection.execute(
        text(f"""
            DELETE FROM verified_names
            WHERE {of_seller} AND EXISTS (SELECT FROM sellers AS s WHERE {of_seller} AND {_IS_GONE})
        """),
        values,
    )
    return True


def clear_expired_proposals(connection: Connection) -> None:
    """Delete the encrypted files, such as a bank account, of proposals that can no longer be executed."""
    connection.execute(
        text("""
            UPDATE proposals SET sealed = NULL
            WHERE sealed IS NOT NULL AND expires_at < clock_timestamp() - interval '1 day'
        """)
    )


def blank_entries(
    connection: Connection, table: str, *, after: UUID, before: datetime, now: datetime
) -> tuple[int, UUID | None]:
    """
    Blank the texts and counter-accounts among the next entries by id, if they are old and no longer needed.

    An empty value, unlike null, is not filled in again when the bank repeats the entry. The accounts of the
    operator's own transfers stay, because they pair the two sides.

    Returns:
        The number of blanked entries, and the id to continue after; None at the end.
    """
    id_ = ENTRY_TABLES[table]
    is_own = "e.booked_as IS NOT DISTINCT FROM 'own_transfer'"
    row = connection.execute(
        text(f"""
            WITH page AS MATERIALIZED (
                SELECT {id_} AS id FROM {table} WHERE {id_} > :after ORDER BY {id_} LIMIT :limit
            ), last AS MATERIALIZED (
                SELECT id FROM page ORDER BY id DESC LIMIT 1
            ), due AS (
                SELECT e.{id_} AS id FROM {table} AS e
                WHERE e.{id_} > :after AND e.{id_} <= (TABLE last) AND e.received_at < :before
                  AND (e.text <> '' OR (e.counter_account <> '' AND NOT {is_own}))
                  AND (SELECT max(n.needed_until) FROM entry_needs AS n
                       WHERE (n.bank_id, n.statement_line, n.is_credit)
                           = (e.bank_id, coalesce(e.part_of, e.statement_line), :is_credit)) < :now
                FOR UPDATE OF e SKIP LOCKED
            ), blanked AS (
                UPDATE {table} AS e SET text = left(e.text, 0),
                    counter_account = CASE WHEN {is_own} THEN e.counter_account
                                           ELSE left(e.counter_account, 0) END
                FROM due WHERE e.{id_} = due.id RETURNING 1
            )
            SELECT (SELECT count(*) FROM blanked) AS blanked, (TABLE last) AS last
        """),
        {
            "after": after,
            "before": before,
            "now": now,
            "limit": _ROWS_AT_ONCE,
            "is_credit": table == "bank_credits",
        },
    ).one()
    return row.blanked, row.last


def find_erasures(connection: Connection) -> dict[str, datetime]:
    """Return when each seller was last erased, by `SHOP/SELLER`."""
    rows = connection.execute(
        text("""
            SELECT subject, max(acted_at) AS erased_at FROM operator_actions
            WHERE action = 'seller_erased' GROUP BY subject
        """)
    )
    return {row.subject: row.erased_at for row in rows}
