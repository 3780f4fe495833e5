"""
Find records by whatever identifies them.

Whole ids and references are looked up by index, in every shop. Amounts, buyers and the start of an id have no
index, so only recent records are searched for them.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.reconciliation.suspense import (
    is_booked_credit_sql,
    is_unmatched_credit_sql,
    is_unmatched_debit_sql,
)
from holdfast.office.history.bank_trail import trace_transfer
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql, payments_by_reference_sql
from ledger.references import comparable
from workers.query.listing.filters import in_any_shop_sql
from workers.query.records.orders import recent_since

MAX_HITS: Final = 50
_SHORTEST_START: Final = 2
_OWNER_IDS: Final = {"shops": "shop_id", "banks": "bank_id", "providers": "provider"}


@dataclass(frozen=True, slots=True)
class Hit:
    """A search result. `owner` is its shop, bank or provider; `matched` names the matching field."""

    what: str
    owner: str
    id: str
    matched: str
    amount_minor: int | None = None
    currency: str | None = None
    at: datetime | None = None

    @property
    def is_exact(self) -> bool:
        """Whether the text identifies the record, and does not merely fit it."""
        return self.matched != "buyer" and not self.matched.startswith(("amount", "start of"))


def _in_each(owners: str, hit: str) -> str:
    """SQL that runs `hit` once per shop, bank or provider, to use an index that starts with that id."""
    return f"""SELECT hit.* FROM {owners} AS owner CROSS JOIN LATERAL ({hit} {FENCE}) AS hit
               WHERE coalesce(lower(owner.{_OWNER_IDS[owners]}) = :owner, true)"""


def _settlements(matched: str) -> str:
    return f"SELECT 'settlement', provider, settlement_id, '{matched}', net_minor, currency, received_at"


def _orders(matched: str) -> str:
    return f"SELECT 'order', shop_id, order_id, '{matched}', amount_minor, currency, received_at"


def _entries(matched: str) -> str:
    return f"SELECT 'entry', bank_id, statement_line, '{matched}', amount_minor, currency, received_at"


def _withdrawals(matched: str) -> str:
    return f"SELECT 'withdrawal', shop_id, withdrawal_id, '{matched}', amount_minor, currency, requested_at"


_ORDER_COLUMNS: Final = "shop_id, order_id, amount_minor, currency, received_at"
_IS_OWNER: Final = "coalesce(shop_id = :owner, true)"
_OF_SHOP: Final = "shop_id = owner.shop_id"
_ENTRY_TABLES: Final = ("bank_credits", "bank_debits")
_IS_NAME: Final = "= ANY(CAST(:names AS text[]))"
_BY_NAME: Final = (
    _in_each("shops", f"{_orders('order id')} FROM payments WHERE {_OF_SHOP} AND order_id {_IS_NAME}"),
    _in_each(
        "shops",
        f"{_withdrawals('withdrawal id')} FROM withdrawals WHERE {_OF_SHOP} AND withdrawal_id {_IS_NAME}",
    ),
    f"""
    SELECT 'seller', shop_id, name, 'seller id' FROM shops AS owner, unnest(CAST(:names AS text[])) AS name
    WHERE {_IS_OWNER} AND (
        EXISTS (SELECT FROM sellers WHERE {_OF_SHOP} AND seller_id = name {FENCE})
        OR EXISTS (SELECT FROM subtotals WHERE {_OF_SHOP} AND seller_id = name {FENCE})
        OR (shop_id, name) IN (SELECT shop_id, seller_id FROM postings
                               WHERE xact >= (SELECT horizon FROM seal) AND seller_id {_IS_NAME}))
    """,
    _in_each(
        "shops",
        f"""SELECT 'order', shop_id, order_id, 'dispute id' FROM disputes
            WHERE {_OF_SHOP} AND dispute_id {_IS_NAME}""",
    ),
    _in_each(
        "shops",
        f"""SELECT 'order', shop_id, order_id, 'refund id' FROM refunds
            WHERE {_OF_SHOP} AND origin = 'refund' AND refund_id {_IS_NAME}""",
    ),
    _in_each(
        "shops",
        f"""SELECT 'payout', shop_id, reference, 'payout reference', amount_minor, currency, proposed_at
            FROM shop_payouts WHERE {_OF_SHOP} AND reference {_IS_NAME}""",
    ),
    *(
        _in_each(
            "banks",
            f"""{_entries("entry id")} FROM {table}
                WHERE bank_id = owner.bank_id AND statement_line {_IS_NAME}""",
        )
        for table in _ENTRY_TABLES
    ),
    _in_each(
        "providers",
        f"""{_orders("card reference")} FROM payments
            WHERE provider = owner.provider AND provider_reference {_IS_NAME} AND state = 'received'""",
    ),
    # A report can arrive before its provider is registered.
    f"""{_settlements("settlement id")} FROM settlements
        WHERE settlement_id {_IS_NAME} AND coalesce(lower(provider) = :owner, true)""",
    *(
        f"""SELECT 'file', '', {column}, 'file id' FROM connector.{table}
            WHERE {column} {_IS_NAME} AND CAST(:owner AS text) IS NULL"""
        for table, column in (("payment_files", "message_id"), ("received_files", "file"))
    ),
)
_BY_REFERENCE: Final = (
    "SELECT 'shop', '', shop_id, 'shop id' FROM shops WHERE shop_id = lower(:text)",
    f"""{_orders("reference")}
        FROM ({payments_by_reference_sql("ARRAY[CAST(:reference AS text)]", _ORDER_COLUMNS)}) AS paid""",
    # A matched entry is found through its order.
    *(
        f"""{_entries("reference")} FROM {table}
            WHERE {comparable_sql("bank_reference")} = :reference AND coalesce(payment_id IS NULL, false)"""
        for table in _ENTRY_TABLES
    ),
)
# An event that Holdfast emitted, or the answer to one that a shop sent.
_EVENTS: Final = f"""
    SELECT shop_id, data, occurred_at FROM events WHERE event_id = ANY(ARRAY(
        SELECT CAST(:id AS uuid)
        UNION ALL
        SELECT found.answer_id FROM shops CROSS JOIN LATERAL (
            SELECT answer_id FROM inbox
            WHERE source IN ('/shops/' || shop_id, '/shops/' || shop_id || '#sellers',
                             '/shops/' || shop_id || '#compliance') AND event_id = :text
            {FENCE}
        ) AS found
    ))
"""
# Of a withdrawal.
_IS_RECENT: Final = f"{in_any_shop_sql('withdrawals')} AND reserved_at >= :since"
_HAS_AMOUNT: Final = """amount_minor = ANY(CAST(:minors AS bigint[]))
    AND amount_minor = CAST(CAST(:amounts AS jsonb) ->> currency AS bigint)"""
_BY_AMOUNT: Final = (
    f"""{_entries("amount")} FROM bank_credits
        WHERE {is_unmatched_credit_sql("bank_credits")} AND {_HAS_AMOUNT}""",
    f"""{_entries("amount")} FROM bank_debits
        WHERE {is_unmatched_debit_sql("bank_debits")} AND {_HAS_AMOUNT}""",
    f"""{_orders("amount")} FROM payments WHERE received_at >= :since AND {_HAS_AMOUNT}
        ORDER BY received_at DESC""",
    f"""{_withdrawals("amount")} FROM withdrawals WHERE {_IS_RECENT} AND {_HAS_AMOUNT}
        ORDER BY reserved_at DESC""",
    f"""SELECT 'order', shop_id, order_id, 'amount of a refund', amount_minor, currency, requested_at
        FROM refunds WHERE requested_at >= :since AND {_HAS_AMOUNT} ORDER BY requested_at DESC""",
    f"""SELECT 'transfer', '', end_to_end_id, 'amount of a return', amount_minor, currency, created_at
        FROM credit_returns WHERE refund_key IS NULL AND created_at >= :since AND {_HAS_AMOUNT}
        ORDER BY created_at DESC""",
    f"""SELECT 'payout', shop_id, reference, 'amount', amount_minor, currency, proposed_at
        FROM shop_payouts WHERE proposed_at >= :since AND {_HAS_AMOUNT} ORDER BY proposed_at DESC""",
    f"""{_settlements("amount")} FROM settlements
        WHERE received_at >= :since AND abs(net_minor) = CAST(CAST(:amounts AS jsonb) ->> currency AS bigint)
        ORDER BY received_at DESC""",
)
_BY_BUYER: Final = f"""
    {_orders("buyer")} FROM payments WHERE received_at >= :since AND lower(buyer_id) = lower(:name)
    AND {_IS_OWNER} ORDER BY received_at DESC
"""
# It has no index, so it is tried only if no other whole id matches.
_BY_CASE: Final = f"""
    SELECT DISTINCT 'order', shop_id, order_id, 'card case id' FROM card_notices
    WHERE case_id {_IS_NAME} AND order_id IS NOT NULL AND {_IS_OWNER}
"""
_START: Final = "start of the id"


def _starts(column: str, owner: str = "shop_id") -> str:
    return f"starts_with(lower({column}), lower(:name)) AND coalesce(lower({owner}) = :owner, true)"


_STARTS_A_FILE: Final = _starts("message_id", owner="''")
_BY_START: Final = (
    f"SELECT 'shop', '', shop_id, '{_START}' FROM shops WHERE {_starts('shop_id')} ORDER BY 3",
    f"SELECT 'seller', shop_id, seller_id, '{_START}' FROM sellers WHERE {_starts('seller_id')} ORDER BY 3",
    f"""{_orders(_START)} FROM payments WHERE received_at >= :since AND {_starts("order_id")}
        ORDER BY received_at DESC""",
    f"""{_withdrawals(_START)} FROM withdrawals WHERE {_IS_RECENT} AND {_starts("withdrawal_id")}
        ORDER BY reserved_at DESC""",
    f"""{_orders("start of the buyer")} FROM payments WHERE received_at >= :since AND {_starts("buyer_id")}
        ORDER BY received_at DESC""",
    f"""SELECT 'file', '', message_id, '{_START}' FROM connector.payment_files
        WHERE created_at >= :since AND {_STARTS_A_FILE} ORDER BY created_at DESC""",
    f"""SELECT 'order', shop_id, order_id, 'start of a refund id', amount_minor, currency, requested_at
        FROM refunds WHERE requested_at >= :since AND {_starts("refund_id")} ORDER BY requested_at DESC""",
    f"""SELECT 'order', shop_id, order_id, 'start of a dispute id' FROM disputes
        WHERE opened_at >= :since AND {_starts("dispute_id")} ORDER BY opened_at DESC""",
    f"""{_settlements(_START)} FROM settlements
        WHERE received_at >= :since AND {_starts("settlement_id", "provider")} ORDER BY received_at DESC""",
    *(
        f"""{_entries(_START)} FROM bank_credits WHERE {among}
            AND {_starts("statement_line", "bank_id")} ORDER BY received_at DESC"""
        for among in (
            is_unmatched_credit_sql("bank_credits"),
            f"{is_booked_credit_sql('bank_credits')} AND received_at >= :since",
        )
    ),
)


def search(connection: Connection, wanted: str, amounts: dict[str, int]) -> list[Hit]:
    """
    Return the records with this id or reference, then those of this buyer or amount; at most `MAX_HITS`.

    An id may follow its owner, as in `acme/1001`. If no whole id matches, the ids that start with it do.
    `amounts` is what `wanted` means as money, in minor units by currency.
    """
    values: dict[str, object] = {"text": wanted, "reference": comparable(wanted)}
    values["since"] = recent_since(connection)
    readings = [values | reading for reading in _read_as_id(wanted)]
    hits = [hit for reading in readings for sql in _BY_NAME for hit in _read(connection, sql, reading)]
    hits += [hit for sql in _BY_REFERENCE for hit in _read(connection, sql, values)]
    transfers = (
        end_to_end_id
        for end_to_end_id in {wanted, wanted.lower()}
        if trace_transfer(connection, end_to_end_id) is not None
    )
    hits += [Hit("transfer", "", end_to_end_id, "end-to-end id") for end_to_end_id in transfers]
    hits += _by_event(connection, wanted)
    hits = hits or [hit for reading in readings for hit in _read(connection, _BY_CASE, reading)]
    is_whole_id = bool(hits)
    hits += [hit for reading in readings for hit in _read(connection, _BY_BUYER, reading)]
    if amounts:
        values |= {"minors": [*{*amounts.values()}], "amounts": json.dumps(amounts)}
        hits += [hit for sql in _BY_AMOUNT for hit in _read(connection, sql, values)]
    if not is_whole_id and len(wanted) >= _SHORTEST_START:
        hits += [hit for reading in readings for sql in _BY_START for hit in _read(connection, sql, reading)]
    first: dict[tuple[str, str, str], Hit] = {}
    for hit in hits:
        first.setdefault((hit.what, hit.owner, hit.id), hit)
    return [*first.values()][:MAX_HITS]


def _read_as_id(wanted: str) -> Iterator[dict[str, object]]:
    """Yield the text as an id, and as `owner/id`; `names` are the spellings to look up by index."""
    owner, _, rest = wanted.partition("/")
    for of, name in ((None, wanted), (owner.lower(), rest)):
        if name:
            yield {"owner": of, "name": name, "names": [*{name, name.lower(), name.upper()}]}


def _read(connection: Connection, sql: str, values: dict[str, object]) -> list[Hit]:
    return [_as_hit(row) for row in connection.execute(text(f"{sql} LIMIT {MAX_HITS}"), values)]


def _as_hit(row: Row[*tuple[Any, ...]]) -> Hit:
    what, owner, id_, matched, *details = row
    # Some searches select no amount and time.
    amount_minor, currency, at = details or (None, None, None)
    return Hit(
        what=what, owner=owner, id=id_, matched=matched, amount_minor=amount_minor, currency=currency, at=at
    )


def _by_event(connection: Connection, wanted: str) -> Iterator[Hit]:
    event_id = None
    with suppress(ValueError):
        event_id = UUID(wanted)
    for shop_id, data, at in connection.execute(text(_EVENTS), {"id": event_id, "text": wanted}):
        what = next((kind for kind in ("order", "withdrawal", "seller") if data.get(f"{kind}_id")), None)
        if what is not None:
            yield Hit(what, shop_id, data[f"{what}_id"], "event id", at=at)
