"""SQL for payment providers, their settlements and lines, and what the lines moved on orders."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict
from datetime import datetime
from typing import Any, Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, Row, insert, select, text, update

from accounting.cards.order_store import APPLIED_TO_PAYMENT, find_orders
from accounting.cards.orders import CardOrder
from accounting.reconciliation.assignment_store import is_assigned_debit_sql
from accounting.reconciliation.other_reference_store import named_orders_sql
from accounting.reconciliation.reversal_store import could_reverse_sql, is_open_reversal_sql
from accounting.reconciliation.settlement_store import (
    IS_OPEN_LINE,
    awaits_bank_entry_sql,
    is_paid_by_sql,
    is_replaced_sql,
    returned_in_sql,
)
from accounting.reconciliation.standing_rule_store import quoted_orders_sql, unpaid_transfers_sql
from accounting.reconciliation.suspense import (
    is_unmatched_credit_sql,
    is_unmatched_debit_sql,
)
from infra.postgres.advisory_locks import lock_names
from infra.postgres.arrays import array_of, text_array, uuid_array
from infra.postgres.bulk import insert_rows
from infra.postgres.lookups import FENCE, filter_sql, lookup_sql
from infra.postgres.references import comparable_sql
from infra.postgres.sweep_marks import Window
from infra.postgres.tables import card_adjustments, card_movements, providers, settlement_lines, settlements
from ledger.ids import ShopId
from ledger.states import LineState
from schemas.provider_settled import LineKind
from workers.business_keys import ShopCurrency
from workers.payment.settlements.records import (
    BankEntry,
    Provider,
    ProviderReference,
    Settlement,
    StoredLine,
    UnnamedCredit,
)

_IDS: Final = "CAST(:ids AS uuid[])"
_PROVIDERS: Final = select(*providers.c["provider", "shop_id", "format", "payer_account", "statement_text"])


def find_providers(connection: Connection, names: Iterable[str]) -> dict[str, Provider]:
    rows = connection.execute(_PROVIDERS.where(providers.c.provider.in_(sorted(set(names)))))
    return {row.provider: Provider(**row._asdict()) for row in rows}


def find_providers_with_text(connection: Connection) -> list[Provider]:
    rows = connection.execute(_PROVIDERS.where(providers.c.statement_text.is_not(None)))
    return [Provider(**row._asdict()) for row in rows]


def lock_provider(connection: Connection, name: str) -> Provider | None:
    """Lock a provider's name, registered or not."""
    lock_names(connection, "provider", [name])
    return find_providers(connection, [name]).get(name)


def write_provider(connection: Connection, provider: Provider, *, is_new: bool) -> None:
    if is_new:
        connection.execute(insert(providers).values(asdict(provider)))
    else:
        changed = {name: getattr(provider, name) for name in ("format", "payer_account", "statement_text")}
        connection.execute(update(providers).filter_by(provider=provider.provider).values(changed))


def find_paying_provider(connection: Connection, credit_id: UUID) -> str | None:
    """Return the provider that a credit is from: by its account, or by a waiting settlement's id and sum."""
    return connection.execute(
        text(f"""
            SELECT v.provider FROM bank_credits AS c JOIN providers AS v ON {is_paid_by_sql("c", "v")}
            WHERE c.credit_id = :credit ORDER BY v.provider LIMIT 1
        """),
        {"credit": credit_id},
    ).scalar_one_or_none()


def lock_clearing(connection: Connection, shop_id: ShopId, currency: str) -> None:
    """Lock a shop's settlements and their lines; take it before any other lock."""
    lock_names(connection, "clearing", [f"{shop_id} {currency}"])


# --- receiving ------------------------------------------------------------------------------------


def lock_incomplete(connection: Connection, rows: Mapping[UUID, Mapping[str, object]]) -> set[UUID]:
    """Insert the settlements that are new, lock all in key order, and return those that still lack lines."""
    insert_rows(connection, settlements, [rows[key] for key in sorted(rows)], skip_existing=True)
    settlement = settlements.c
    query = select(settlement.settlement_key, settlement.lines_received < settlement.line_count).where(
        settlement.settlement_key.in_(rows)
    )
    locked = connection.execute(query.order_by(settlement.settlement_key).with_for_update())
    return {key for key, is_incomplete in locked if is_incomplete}


def insert_lines(connection: Connection, rows: Sequence[Mapping[str, object]]) -> None:
    """Insert the lines that are new, and add them to the totals of their locked settlements."""
    returning = ("settlement_key", "gross_minor", "fee_minor")
    written = insert_rows(connection, settlement_lines, rows, skip_existing=True, returning=returning)
    totals: dict[UUID, tuple[int, int]] = {}
    for key, gross_minor, fee_minor in written:
        count, net_minor = totals.get(key, (0, 0))
        totals[key] = count + 1, net_minor + gross_minor - fee_minor
    settlement = settlements.c
    for key, (count, net_minor) in totals.items():
        connection.execute(
            update(settlements)
            .filter_by(settlement_key=key)
            .values(
                lines_received=settlement.lines_received + count,
                received_minor=settlement.received_minor + net_minor,
            )
        )


# --- finding work ---------------------------------------------------------------------------------

_SETTLEMENTS: Final = "settlements AS s JOIN providers AS v ON v.provider = s.provider"
_OF_SHOP: Final = "(v.shop_id, s.currency) = (:shop, :currency)"
# Each unmatched debit `d` with the settlement credits `c` that it would reverse in full.
_REVERSALS: Final = f"""
    SELECT d.debit_id, c.credit_id, count(*) OVER (PARTITION BY d.debit_id) AS fitting
    FROM bank_debits AS d
    CROSS JOIN LATERAL (
        SELECT * FROM bank_credits
        WHERE d.takes_back IS NULL AND d.bank_reference <> ''
          AND {comparable_sql("bank_reference")} = {comparable_sql("d.bank_reference")}
        UNION ALL
        SELECT * FROM bank_credits WHERE (bank_id, statement_line) = (d.bank_id, d.takes_back)
        {FENCE}
    ) AS c
    WHERE (SELECT EXISTS (SELECT FROM providers)) AND {is_open_reversal_sql("d")}
      AND {could_reverse_sql("d", "c")}
      AND c.booked_as = 'settlement' AND c.taken_back_at IS NULL
      AND (d.amount_minor, d.currency) = (c.amount_minor, c.currency)
"""
# For a line `l` that has cancelled out, and its settlement `s`: its order has arrived after all.
_HAS_ORDER: Final = f"""EXISTS (
    SELECT FROM payments AS p
    WHERE (p.provider, p.provider_reference) = (l.provider, l.order_reference) AND p.state = 'received'
      AND p.currency = s.currency {FENCE})"""


def find_unfinished(connection: Connection, *, with_lines: bool, cancelled: Window) -> list[UUID]:
    """
    Return a settlement of each provider and currency that waits for a bank entry or a reversal.

    `with_lines` adds those with open lines, which may fit now that orders, fees or deposits have arrived.
    It also adds those with lines that cancelled out during `cancelled`, if their order has arrived since.
    """
    has_open_lines = f"""
        UNION ALL
        SELECT settlement_key, provider, currency FROM settlements
        WHERE counted_at IS NOT NULL AND settlement_key IN (
            SELECT settlement_key FROM settlement_lines WHERE {IS_OPEN_LINE})
        UNION ALL
        SELECT s.settlement_key, s.provider, s.currency FROM settlement_lines AS l {_SETTLEMENT_OF_LINE}
        WHERE l.cancels_out AND l.changed_at > :after AND l.changed_at <= :until AND {_HAS_ORDER}
    """
    return list(
        connection.scalars(
            text(f"""
                SELECT DISTINCT ON (provider, currency) settlement_key FROM (
                    SELECT s.settlement_key, s.provider, s.currency FROM {_SETTLEMENTS}
                    WHERE {awaits_bank_entry_sql("s", "v")}
                    UNION ALL
                    SELECT s.settlement_key, s.provider, s.currency
                    FROM ({_REVERSALS}) AS r JOIN settlements AS s ON s.entry_id = r.credit_id
                    WHERE r.fitting = 1
                    {has_open_lines if with_lines else ""}
                ) AS found
            """),
            {"after": cancelled.after, "until": cancelled.until},
        )
    )


def find_awaiting_orders(connection: Connection, references: Collection[ProviderReference]) -> list[UUID]:
    """
    Return the lines in suspense for one of these (provider, reference) keys.

    Their money is set aside, so they can be booked without regard to other orders' lines. Any other line in
    manual review competes with those for `clearing`, and is left to the overdue scan.
    """
    keys = {"provider": "CAST(:providers AS text[])", "order_reference": "CAST(:references AS text[])"}
    lines = lookup_sql("settlement_lines", "line_key, is_suspended", keys)
    return list(
        connection.scalars(
            text(f"SELECT line_key FROM ({lines}) AS l WHERE is_suspended"),
            {
                "providers": text_array([provider for provider, _ in references]),
                "references": text_array([reference for _, reference in references]),
            },
        )
    )


_NAMED_LINES: Final = lookup_sql("settlement_lines", "*", {"line_key": _IDS})


def are_positive_lines(connection: Connection, keys: Collection[UUID]) -> bool:
    """Return whether each of these distinct keys identifies a settlement line with a positive amount."""
    query = text(f"SELECT count(*) FROM ({_NAMED_LINES}) AS l WHERE gross_minor > 0")
    return bool(connection.scalar(query, {"ids": uuid_array(keys)}) == len(keys))


def find_shops(connection: Connection, settlement_keys: Collection[UUID]) -> list[ShopCurrency]:
    """Return the shops and currencies of settlements, or of lines, whose provider is registered."""
    rows = connection.execute(
        text(f"""
            SELECT DISTINCT v.shop_id, s.currency FROM {_SETTLEMENTS}
            WHERE s.settlement_key = ANY({_IDS} || ARRAY(
                SELECT DISTINCT settlement_key FROM ({_NAMED_LINES}) AS l))
            ORDER BY 1, 2
        """),
        {"ids": uuid_array(settlement_keys)},
    )
    return [(row.shop_id, row.currency) for row in rows]


# --- matching -------------------------------------------------------------------------------------


def find_waiting(connection: Connection, currency: str | None = None) -> list[Settlement]:
    """Return all shops' settlements that wait for a bank entry."""
    rows = connection.execute(
        text(f"""
            SELECT s.settlement_key, s.bank_id, s.provider, s.settlement_id, v.shop_id, s.currency,
                   s.net_minor, v.payer_account, s.received_at,
                   {returned_in_sql("s")} IS NOT NULL AS is_returned
            FROM {_SETTLEMENTS}
            WHERE {awaits_bank_entry_sql("s", "v")} AND s.currency = coalesce(:currency, s.currency)
            ORDER BY s.received_at, s.settlement_key
        """),
        {"currency": currency},
    )
    return [Settlement(**row._asdict()) for row in rows]


_OF_ENTRY: Final = f"""
    currency, booked_at, cash_account, {comparable_sql("counter_account")} AS counter_account,
    concat_ws(' ', bank_reference, text, end_to_end_id) AS wording
"""
_UNUSED_CREDITS: Final = f"""
    SELECT credit_id AS entry_id, coalesce(match_id, credit_id) AS cause_id, bank_id, amount_minor,
           {_OF_ENTRY},
           (SELECT shop_id FROM credit_owners AS owner WHERE owner.credit_id = e.credit_id LIMIT 1) AS shop_id
    FROM bank_credits AS e
    WHERE {is_unmatched_credit_sql("e")} AND taken_minor = 0
      AND coalesce(kind, 'payment') IN ('payment', 'other') AND part_of IS NULL
"""
_UNUSED_DEBITS: Final = f"""
    SELECT debit_id AS entry_id, debit_id AS cause_id, bank_id, -amount_minor AS amount_minor, {_OF_ENTRY},
           NULL AS shop_id
    FROM bank_debits
    WHERE {is_unmatched_debit_sql("bank_debits")}
      AND coalesce(kind, 'other') NOT IN ('transfer', 'own_transfer')
"""


def find_unused_entries(connection: Connection, currency: str, amounts: Collection[int]) -> list[BankEntry]:
    """Return the entries in suspense that have one of these amounts, except debits that await a credit."""
    rows = connection.execute(
        text(f"""
            {_UNUSED_CREDITS} AND currency = :currency AND amount_minor = ANY(CAST(:amounts AS numeric[]))
            UNION ALL
            {_UNUSED_DEBITS} AND currency = :currency AND -amount_minor = ANY(CAST(:amounts AS numeric[]))
              AND takes_back IS NULL AND NOT {is_assigned_debit_sql("bank_debits")}
        """),
        {"currency": currency, "amounts": array_of(list(amounts))},
    )
    return [BankEntry(**row._asdict()) for row in rows]


def find_unnamed_credits(connection: Connection, entry_ids: Collection[UUID]) -> dict[UUID, UnnamedCredit]:
    """Return the credits among these entries that name no order, and that the bank marks as no return."""
    account = comparable_sql("coalesce(c.collection_account, c.account)")
    rows = connection.execute(
        text(f"""
            SELECT c.credit_id,
                   (SELECT shop_id FROM collection_accounts
                    WHERE (bank_id, account_key) = (c.bank_id, {account})) AS shop_id,
                   ARRAY(SELECT v.shop_id FROM providers AS v WHERE v.statement_text IS NOT NULL AND EXISTS (
                       SELECT FROM {unpaid_transfers_sql("shop_id = v.shop_id")} AS o
                       WHERE (o.amount_minor, o.currency) = (c.amount_minor, c.currency)
                         AND o.received_at > c.booked_at - interval '30 days')) AS expected_by
            FROM ({lookup_sql("bank_credits", "*", {"credit_id": _IDS})}) AS c
            LEFT JOIN payments AS no_order ON false
            WHERE coalesce(c.kind, 'payment') = 'payment' AND NOT EXISTS ({named_orders_sql("c")})
              AND NOT EXISTS ({quoted_orders_sql("c", "no_order")})
        """),
        {"ids": uuid_array(entry_ids)},
    )
    return {row.credit_id: UnnamedCredit(row.shop_id, row.expected_by) for row in rows}


def lock_unused_entry(connection: Connection, entry: BankEntry) -> BankEntry | None:
    """Lock an entry and read it again; None if it has left suspense, or operators have assigned it."""
    query = f"{_UNUSED_CREDITS} AND credit_id" if entry.amount_minor > 0 else f"{_UNUSED_DEBITS} AND debit_id"
    row = connection.execute(text(f"{query} = :id FOR UPDATE"), {"id": entry.entry_id}).one_or_none()
    if row is None or (entry.amount_minor < 0 and _is_assigned(connection, entry.entry_id)):
        return None
    return BankEntry(**row._asdict())


def _is_assigned(connection: Connection, debit_id: UUID) -> bool:
    query = text(f"SELECT {is_assigned_debit_sql('d')} FROM bank_debits AS d WHERE debit_id = :id")
    return bool(connection.scalar(query, {"id": debit_id}))


def lock_named_entry(connection: Connection, bank_id: str, statement_line: str) -> BankEntry | None:
    """Lock the entry with this id if all of it is in suspense."""
    for query in (_UNUSED_CREDITS, _UNUSED_DEBITS):
        by_entry_id = text(f"{query} AND (bank_id, statement_line) = (:bank, :line) FOR UPDATE")
        if row := connection.execute(by_entry_id, {"bank": bank_id, "line": statement_line}).one_or_none():
            return BankEntry(**row._asdict())
    return None


def mark_counted(
    connection: Connection, settlement_keys: Sequence[UUID], entry: BankEntry | None, *, now: datetime
) -> None:
    """
    Mark settlements as matched to their bank entry, which allows their lines to be applied.

    Settlements that offset each other have no entry, and name the first of them in its place.
    """
    offset_by = settlement_keys[0] if len(settlement_keys) > 1 else None
    connection.execute(
        update(settlements)
        .where(settlements.c.settlement_key.in_(settlement_keys))
        .values(
            counted_at=now,
            entry_id=entry.entry_id if entry else offset_by,
            booked_at=entry.booked_at if entry else now,
        )
    )


class ReversedCredit(NamedTuple):
    debit_id: UUID
    credit_id: UUID


def find_reversal(connection: Connection, shop_id: ShopId, currency: str) -> ReversedCredit | None:
    """Return an unmatched debit, and the one settlement credit of this shop that it reverses."""
    row = connection.execute(
        text(f"""
            SELECT r.debit_id, r.credit_id FROM ({_REVERSALS}) AS r
            JOIN ({_SETTLEMENTS}) ON s.entry_id = r.credit_id
            WHERE r.fitting = 1 AND {_OF_SHOP} ORDER BY r.debit_id LIMIT 1
        """),
        {"shop": shop_id, "currency": currency},
    ).one_or_none()
    return None if row is None else ReversedCredit(**row._asdict())


class PaidSettlement(NamedTuple):
    settlement_key: UUID
    amount_minor: int
    currency: str


def find_paid_by(connection: Connection, bank_id: str, statement_line: str) -> PaidSettlement | None:
    """Return a settlement that this credit pays, and the credit's amount and currency."""
    row = connection.execute(
        text("""
            SELECT s.settlement_key, c.amount_minor, c.currency
            FROM bank_credits AS c JOIN settlements AS s ON s.entry_id = c.credit_id
            WHERE (c.bank_id, c.statement_line) = (:bank, :line) LIMIT 1
        """),
        {"bank": bank_id, "line": statement_line},
    ).one_or_none()
    return None if row is None else PaidSettlement(**row._asdict())


def mark_reversed(connection: Connection, credit_id: UUID) -> None:
    """Mark the settlements that a reversed credit had paid as unmatched again; `booked_at` is kept."""
    connection.execute(
        update(settlements).filter_by(entry_id=credit_id).values(counted_at=None, entry_id=None)
    )


# --- applying -------------------------------------------------------------------------------------

# Lines `l` of settlements `s`, each with the order that it refers to. By key, so that no plan is quadratic.
_LINE_COLUMNS: Final = """
    l.line_key, l.line_id, l.kind, l.gross_minor, l.fee_minor, l.state, l.is_fee_open, l.is_suspended,
    l.is_for_shop, l.settles_refund, l.bookings,
    (SELECT payment_id FROM payments AS p
     WHERE (p.provider, p.provider_reference) = (l.provider, l.order_reference) AND p.state = 'received'
       AND p.currency = s.currency) AS payment_id,
    s.entry_id, s.booked_at, s.received_at, l.cancels_out,
    l.provider || ' ' || l.order_reference AS reference
"""
_SETTLEMENT_OF_LINE: Final = (
    f"CROSS JOIN LATERAL (SELECT * FROM settlements WHERE settlement_key = l.settlement_key {FENCE}) AS s"
)


def _lines(rows: Iterable[Row[Any]]) -> list[StoredLine]:
    return [
        StoredLine(**dict[str, Any](row._asdict(), kind=LineKind(row.kind), state=LineState(row.state)))
        for row in rows
    ]


_OPEN_LINES: Final = f"""
    FROM {_SETTLEMENTS}
    CROSS JOIN LATERAL (
        SELECT * FROM settlement_lines WHERE settlement_key = s.settlement_key AND {IS_OPEN_LINE} {FENCE}
    ) AS l
    WHERE {_OF_SHOP} AND s.counted_at IS NOT NULL
"""
# An order's lines apply together, so each named line comes with the open lines that have the same reference.
_OPEN_LINES_OF_ORDERS: Final = f"""
    FROM (SELECT DISTINCT provider, order_reference FROM ({_NAMED_LINES}) AS named) AS wanted
    CROSS JOIN LATERAL (
        SELECT * FROM settlement_lines
        WHERE (provider, order_reference) = (wanted.provider, wanted.order_reference)
          AND {filter_sql(IS_OPEN_LINE)} {FENCE}
    ) AS l
    {_SETTLEMENT_OF_LINE} JOIN providers AS v ON v.provider = s.provider
    WHERE {_OF_SHOP} AND s.counted_at IS NOT NULL
"""


def find_open_lines(
    connection: Connection, shop_id: ShopId, currency: str, *, for_lines: Collection[UUID] | None = None
) -> list[StoredLine]:
    """
    Return the lines of a shop's matched settlements with an open amount or fee, the oldest first.

    With `for_lines`, return only those of the same orders: a report that precedes its orders has very many
    open lines, and each batch of orders must not read them all.
    """
    lines = _OPEN_LINES if for_lines is None else _OPEN_LINES_OF_ORDERS
    return _lines(
        connection.execute(
            text(f"SELECT {_LINE_COLUMNS} {lines} ORDER BY s.counted_at, l.line_id, l.line_key"),
            {"shop": shop_id, "currency": currency, "ids": uuid_array(for_lines or ())},
        )
    )


def reopen_cancelled_lines(connection: Connection, shop_id: ShopId, currency: str, *, now: datetime) -> None:
    """Reopen the lines that cancelled out if their order has arrived, or a credit of theirs is reversed."""
    connection.execute(
        text(f"""
            UPDATE settlement_lines SET state = 'waiting', cancels_out = false, changed_at = :now
            WHERE cancels_out AND line_key IN (
                SELECT unnest(array_agg(l.line_key))
                FROM settlement_lines AS l {_SETTLEMENT_OF_LINE}
                JOIN providers AS v ON v.provider = s.provider
                WHERE l.cancels_out AND {_OF_SHOP} GROUP BY l.provider, l.order_reference
                HAVING bool_or(s.counted_at IS NULL OR {_HAS_ORDER}))
        """),
        {"shop": shop_id, "currency": currency, "now": now},
    )


def find_lines_of_credit(connection: Connection, credit_id: UUID) -> list[StoredLine]:
    """Return all lines of the settlements that a credit pays."""
    return _lines(
        connection.execute(
            text(f"""
                SELECT {_LINE_COLUMNS} FROM settlements AS s
                CROSS JOIN LATERAL (
                    SELECT * FROM settlement_lines WHERE settlement_key = s.settlement_key {FENCE}
                ) AS l
                WHERE s.entry_id = :credit
            """),
            {"credit": credit_id},
        )
    )


def find_line(connection: Connection, line_key: UUID) -> StoredLine:
    query = f"SELECT {_LINE_COLUMNS} FROM settlement_lines AS l {_SETTLEMENT_OF_LINE} WHERE l.line_key = :key"
    [line] = _lines(connection.execute(text(query), {"key": line_key}))
    return line


_PAYMENTS: Final = lookup_sql("payments", "*", {"payment_id": _IDS})


def find_applied_lines(connection: Connection, payment_ids: Collection[UUID]) -> list[StoredLine]:
    """Return the lines of any settlement that were applied to these orders."""
    return _lines(
        connection.execute(
            text(f"""
                SELECT {_LINE_COLUMNS} FROM ({_PAYMENTS}) AS p
                CROSS JOIN LATERAL (SELECT * {APPLIED_TO_PAYMENT} {FENCE}) AS l {_SETTLEMENT_OF_LINE}
            """),
            {"ids": uuid_array(payment_ids)},
        )
    )


def find_reversed_orders(connection: Connection, payment_ids: Collection[UUID]) -> dict[UUID, CardOrder]:
    """Read the card orders among these locked payments whose funding was ever reduced."""
    query = f"""
        SELECT payment_id FROM ({lookup_sql("card_movements", "*", {"payment_id": _IDS})}) AS m
        WHERE amount_minor < 0
    """
    reversed_ids = set(connection.scalars(text(query), {"ids": uuid_array(payment_ids)}))
    return find_orders(connection, reversed_ids) if reversed_ids else {}


def find_paired_reversals(connection: Connection, shop_id: ShopId | None) -> dict[UUID, int]:
    """
    Return the card orders from which pairing has taken money, as payment ids.

    Each comes with the sum of its positive lines of kind `other` in review, which may be failed refunds.
    """
    rows = connection.execute(
        text("""
            SELECT p.payment_id, other.minor FROM payments AS p
            CROSS JOIN LATERAL (
                SELECT coalesce(sum(l.gross_minor), 0) AS minor FROM settlement_lines AS l
                WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
                  AND l.kind = 'other' AND l.gross_minor > 0 AND l.state = 'review'
            ) AS other
            WHERE p.payment_id IN (SELECT payment_id FROM card_movements WHERE amount_minor < 0)
              AND (p.card_rest_minor IS NULL OR other.minor > 0) AND p.shop_id = coalesce(:shop, p.shop_id)
        """),
        {"shop": shop_id},
    )
    return {row.payment_id: int(row.minor) for row in rows}


def find_clearing(connection: Connection, shop_id: ShopId, currency: str) -> int:
    """
    Return a shop's `clearing` balance, excluding the lines still booked from reversed settlements.

    The amount is in minor units.
    """
    query = f"""
        SELECT coalesce(sum(net_minor), 0) + (
            SELECT coalesce(sum(l.gross_minor), 0) FROM {_SETTLEMENTS}
            JOIN settlement_lines AS l ON l.settlement_key = s.settlement_key AND l.state = 'applied'
            WHERE {_OF_SHOP} AND s.counted_at IS NULL AND s.booked_at IS NOT NULL)
        FROM balance_lines
        WHERE (shop_id, currency, account) = (:shop, :currency, 'clearing')
    """
    return int(connection.execute(text(query), {"shop": shop_id, "currency": currency}).scalar_one())


_LINE_STATE: Final = {
    "state": "text",
    "is_fee_open": "boolean",
    "is_suspended": "boolean",
    "settles_refund": "boolean",
    "cancels_out": "boolean",
    "bookings": "integer",
}


def write_lines(connection: Connection, lines: Collection[StoredLine], *, now: datetime) -> None:
    """Save the current state of these settlement lines."""
    arrays = ", ".join(f"CAST(:{name} AS {type_}[])" for name, type_ in _LINE_STATE.items())
    connection.execute(
        text(f"""
            UPDATE settlement_lines AS l
            SET {", ".join(f"{name} = given.{name}" for name in _LINE_STATE)}, changed_at = :now,
                applied_at = CASE WHEN given.state = 'applied' AND earlier_versions IS NOT NULL
                                  THEN coalesce(applied_at, :now) ELSE applied_at END
            FROM unnest({_IDS}, {arrays}) AS given(line_key, {", ".join(_LINE_STATE)})
            WHERE l.line_key = given.line_key
        """),
        {
            "ids": uuid_array(line.line_key for line in lines),
            **{name: text_array([str(getattr(line, name)) for line in lines]) for name in _LINE_STATE},
            "now": now,
        },
    )


def insert_movements(connection: Connection, rows: Sequence[Mapping[str, object]]) -> None:
    insert_rows(connection, card_movements, rows)


def insert_adjustments(connection: Connection, rows: Sequence[Mapping[str, object]]) -> None:
    insert_rows(connection, card_adjustments, rows)


# --- operators' decisions -------------------------------------------------------------------------


def has_open_refund_line(connection: Connection, payment_id: UUID) -> bool:
    """Return whether a current (not superseded) settlement report has an unbooked refund for this order."""
    query = f"""
        SELECT EXISTS (
            SELECT FROM payments AS p JOIN settlement_lines AS l
                ON (l.provider, l.order_reference) = (p.provider, p.provider_reference)
            JOIN ({_SETTLEMENTS}) ON s.settlement_key = l.settlement_key
            WHERE p.payment_id = :payment AND l.kind = 'refund' AND l.state <> 'applied'
              AND NOT l.is_for_shop AND NOT {is_replaced_sql("s", "v")})
    """
    return bool(connection.scalar(text(query), {"payment": payment_id}))
