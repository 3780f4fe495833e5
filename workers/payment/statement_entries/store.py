"""SQL for statement entries (`bank_credits`, `bank_debits`) and statements: recording and matching them."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from datetime import date, datetime
from typing import Any, Final, Literal, Self, cast
from uuid import UUID

from sqlalchemy import Connection, Row, select, text, update

from accounting.facts import (
    is_unfunded_sql,
    is_unsent_refund_sql,
    lacks_money_sql,
    left_of_credit_sql,
    left_of_refund_sql,
)
from accounting.journal.postings import SellerCurrency
from accounting.reconciliation.bank_day_store import lines_sql
from accounting.reconciliation.open_transfers import is_open_refund_sql
from accounting.reconciliation.other_reference_store import paid_orders_sql
from accounting.reconciliation.settlement_store import is_from_provider_sql
from accounting.reconciliation.standing_rule_store import lacks_timely_credit_sql
from accounting.reconciliation.statement_store import HAS_ALL_LINES
from accounting.reconciliation.suspense import is_unmatched_credit_sql, is_unmatched_debit_sql
from infra.postgres.arrays import array_of, text_array, uuid_array
from infra.postgres.bulk import insert_rows
from infra.postgres.lookups import FENCE, filter_sql, has_key_sql, lookup_sql
from infra.postgres.references import comparable_sql, payments_by_reference_sql
from infra.postgres.tables import bank_credits, bank_debits, bank_statements, postings
from ledger.ids import OrderId, ShopId, derive_id
from ledger.postings import PostingKind
from ledger.references import comparable
from workers.business_keys import ShopCurrency
from workers.payment.orders import store as payments
from workers.payment.statement_entries.decisions import (
    BankId,
    Credited,
    EntryKey,
    Match,
    OpenCredit,
    OpenDebit,
    Reversal,
    ReversibleCredit,
    UnfundedPayment,
)

EntryTable = Literal["bank_credits", "bank_debits"]
# Bank, normalized account number, currency.
_AccountKey = tuple[BankId, str, str]
# Bank, normalized account number, statement id.
StatementKey = tuple[BankId, str, str]

_TABLES: Final = {"bank_credits": bank_credits, "bank_debits": bank_debits}
_ID_OF: Final = {"bank_credits": "credit_id", "bank_debits": "debit_id"}
# Per table, the condition for an entry in suspense, given its alias.
_IN_SUSPENSE: Final = {
    "bank_credits": is_unmatched_credit_sql,
    "bank_debits": is_unmatched_debit_sql,
}

_REFERENCE: Final = comparable_sql("bank_reference")
_OF_PAYMENT: Final = comparable_sql("p.bank_reference")
_ACCOUNT: Final = comparable_sql("account")

_IDS: Final = "CAST(:ids AS uuid[])"
_REFERENCES: Final = "CAST(:references AS text[])"
_LINES: Final = "CAST(:lines AS text[])"
_CREDITS_BY_REFERENCE: Final = lookup_sql("bank_credits", "credit_id", {_REFERENCE: _REFERENCES})
_CREDITS_BY_LINE: Final = lookup_sql(
    "bank_credits", "credit_id", {"bank_id": "CAST(:banks AS text[])", "statement_line": _LINES}
)
_CREDITS_BY_ID: Final = lookup_sql("bank_credits", "*", {"credit_id": _IDS})
_PARTS_BY_LINE: Final = lookup_sql("bank_credits", "credit_id", {"part_of": _LINES})
_DEBITS_BY_REFERENCE: Final = lookup_sql("bank_debits", "debit_id", {_REFERENCE: _REFERENCES})
_DEBITS_BY_LINE: Final = lookup_sql("bank_debits", "debit_id", {"takes_back": _LINES})
_PAYMENTS_BY_REFERENCE: Final = payments_by_reference_sql(_REFERENCES, "payment_id")

# The `booked_as` of an entry that its parts have replaced, and of a credit that repaid a seller's debt.
SPLIT: Final = "split"
REPAYMENT: Final = "repayment"
# That of a credit that was carried over to sellers. A debit does not reverse it, and stays in suspense.
CARRY_OVER: Final = "carry_over"

_IS_REVERSIBLE: Final = filter_sql(
    f"taken_back_at IS NULL AND (booked_as IS NULL OR booked_as IN ('{SPLIT}', '{REPAYMENT}'))"
)
_REVERSIBLE: Final = f"""
    SELECT credit_id, bank_id, statement_line, {_ACCOUNT} AS account, {_REFERENCE} AS reference,
           amount_minor, currency, payment_id, surplus_minor, taken_minor, booked_as, part_of
    FROM bank_credits WHERE {{which}} AND {_IS_REVERSIBLE} ORDER BY credit_id FOR UPDATE
"""
_IS_OPEN_DEBIT: Final = filter_sql(
    f"{is_unmatched_debit_sql('bank_debits')} AND coalesce(kind, 'reversal') = 'reversal'"
)
_IS_OPEN_CREDIT: Final = filter_sql(f"""
    {is_unmatched_credit_sql("bank_credits")} AND coalesce(kind, 'payment') = 'payment'
    AND taken_minor = 0 AND part_of IS NULL
""")
_AWAITS_CREDIT: Final = filter_sql(
    f"{lacks_money_sql('p')} AND p.cancelled_at IS NULL AND p.provider IS NULL"
    f" AND NOT {lacks_timely_credit_sql('p')}"
)


def lock_reversible_credits(
    connection: Connection, references: Iterable[str], lines: Collection[EntryKey]
) -> list[ReversibleCredit]:
    """Lock, in id order, the unreversed credits that have one of these references or statement entry ids."""

    def lock(which: str, values: Mapping[str, object]) -> list[Row[Any]]:
        return list(connection.execute(text(_REVERSIBLE.replace("{which}", which)), values))

    found = []
    for row in lock(
        f"credit_id = ANY(ARRAY({_CREDITS_BY_REFERENCE} UNION {_CREDITS_BY_LINE}))",
        {
            "references": _text_set(references),
            "banks": [bank for bank, _ in lines],
            "lines": [line for _, line in lines],
        },
    ):
        if row.booked_as != SPLIT:
            found.append(_as_reversible(row))
        # A separate statement, so that it sees a split that committed during the wait for the lock.
        elif parts := lock("(bank_id, part_of) = (:bank_id, :statement_line)", row._asdict()):
            found.append(_as_reversible(row, parts))
    return found


def _as_reversible(row: Row[Any], parts: Sequence[Row[Any]] = ()) -> ReversibleCredit:
    unreversed_minor = sum(entry.amount_minor - entry.taken_minor for entry in parts or [row])
    return ReversibleCredit(
        bank_id=row.bank_id,
        statement_line=row.statement_line,
        account=row.account,
        credit=OpenCredit(
            credit_id=row.credit_id,
            reference=row.reference,
            amount_minor=unreversed_minor,
            currency=row.currency,
        ),
        payment_id=row.payment_id,
        surplus_minor=row.surplus_minor,
        gone_minor=row.amount_minor - unreversed_minor,
        is_part=row.part_of is not None,
        is_repayment=row.booked_as == REPAYMENT,
        parts=tuple(map(_as_reversible, parts)),
    )


def find_repaid_debt(connection: Connection, credit_id: UUID) -> SellerCurrency:
    """Return the seller whose debt a credit repaid."""
    credit = bank_credits.c
    match_id = connection.scalar(select(credit.match_id).where(credit.credit_id == credit_id))
    posting_id = derive_id(PostingKind.REPAYMENT_RECEIVED, match_id or credit_id)
    query = select(*postings.c["shop_id", "seller_id", "currency"]).where(postings.c.posting_id == posting_id)
    return SellerCurrency(**connection.execute(query).one()._asdict())


def lock_open_debits(
    connection: Connection,
    references: Iterable[str],
    *,
    lines: Iterable[str] = (),
    debit_ids: Iterable[UUID] = (),
    also_decided: bool = False,
) -> list[OpenDebit]:
    """
    Lock unmatched debits in id order, selected by reference, by the entry that they name, or by id.

    Only reversals qualify. Debits that operators marked `takes_nothing` need `also_decided`.
    """
    return [
        OpenDebit(**row._asdict())
        for row in connection.execute(
            text(f"""
                SELECT debit_id, bank_id, {_REFERENCE} AS reference, amount_minor, currency,
                       reason, booked_at, {_ACCOUNT} AS account, takes_back, cash_account
                FROM bank_debits
                WHERE debit_id = ANY(
                        CAST(:ids AS uuid[]) || ARRAY({_DEBITS_BY_REFERENCE} UNION {_DEBITS_BY_LINE}))
                  AND {_IS_OPEN_DEBIT} AND (NOT takes_nothing OR :also_decided)
                ORDER BY debit_id FOR UPDATE
            """),
            {
                "references": _text_set(references),
                "lines": _text_set(lines),
                "ids": uuid_array(debit_ids),
                "also_decided": also_decided,
            },
        )
    ]


def _text_set(texts: Iterable[str]) -> str:
    """Return distinct texts as an array. Empty ones are dropped: entries without a reference never match."""
    return text_array(sorted(set(filter(None, texts))))


def mark_reversed(
    connection: Connection, pairs: Sequence[Reversal], remaining: Mapping[UUID, int], *, now: datetime
) -> None:
    """
    Record chargebacks on credits and on their orders.

    `remaining` maps each debit to its order's remaining credit. An order with none becomes unconfirmed.
    """
    connection.execute(
        text(f"""
            UPDATE bank_credits SET taken_minor = taken_minor + given.minor,
                   surplus_minor = surplus_minor - given.surplus,
                   taken_back_at = CASE WHEN taken_minor + given.minor = amount_minor THEN :now END,
                   payment_id = CASE WHEN taken_minor + given.minor < amount_minor THEN payment_id END,
                   matched_at = CASE WHEN taken_minor + given.minor < amount_minor THEN matched_at END
            FROM (
                SELECT credit_id, CAST(sum(minor) AS bigint) AS minor, CAST(sum(surplus) AS bigint) AS surplus
                FROM unnest(CAST(:credits AS uuid[]), CAST(:amounts AS bigint[]),
                            CAST(:surpluses AS bigint[])) AS debit(credit_id, minor, surplus)
                GROUP BY credit_id
            ) AS given
            WHERE {has_key_sql("bank_credits.credit_id", "given.credit_id")}
        """),
        {
            "credits": [pair.credit.credit_id for pair in pairs],
            "amounts": [pair.debit.amount_minor for pair in pairs],
            "surpluses": [pair.surplus_minor for pair in pairs],
            "now": now,
        },
    )
    connection.execute(
        text(f"""
            UPDATE bank_debits SET credit_id = given.credit_id, payment_id = given.payment_id,
                                   remaining_minor = given.remaining, decided_at = :now
            FROM unnest(CAST(:debits AS uuid[]), CAST(:credits AS uuid[]), CAST(:payments AS uuid[]),
                        CAST(:remaining AS bigint[])) AS given(debit_id, credit_id, payment_id, remaining)
            WHERE {has_key_sql("bank_debits.debit_id", "given.debit_id")}
        """),
        {
            "debits": [pair.debit.debit_id for pair in pairs],
            "credits": [pair.credit.credit_id for pair in pairs],
            "payments": [pair.payment_id for pair in pairs],
            "remaining": [remaining.get(pair.debit.debit_id) for pair in pairs],
            "now": now,
        },
    )
    # Each order's remaining credit, as of its last debit.
    credited_minor = {
        pair.payment_id: remaining[pair.debit.debit_id] for pair in pairs if pair.payment_id is not None
    }
    payments.mark_charged_back(connection, credited_minor, now=now)


def lock_credited(connection: Connection, payment_ids: Sequence[UUID]) -> dict[UUID, Credited]:
    """Lock payments in id order until the transaction ends, and read their credited amounts."""
    return {
        row.payment_id: Credited(**row._asdict())
        for row in connection.execute(
            text("""
                SELECT payment_id, shop_id, order_id, amount_minor, missing_minor, short_minor, currency
                FROM payments
                WHERE payment_id = ANY(CAST(:ids AS uuid[])) ORDER BY payment_id FOR UPDATE
            """),
            {"ids": uuid_array(payment_ids)},
        )
    }


def lock_open_refunds(connection: Connection, payment_ids: Sequence[UUID]) -> None:
    """Lock refunds of these payments that may still be sent to the bank, in id order."""
    connection.execute(
        text(f"""
            SELECT 1 FROM refunds
            WHERE payment_id = ANY(CAST(:ids AS uuid[]))
              AND {is_open_refund_sql("refunds")}
            ORDER BY refund_key FOR UPDATE
        """),
        {"ids": uuid_array(payment_ids)},
    )


def find_payments_like(
    connection: Connection, references: Iterable[str], lines: Collection[EntryKey]
) -> list[UUID]:
    """Return the payments with these references, or funded by credits with these references or entry ids."""
    return [
        row.payment_id
        for row in connection.execute(
            text(f"""
                {_PAYMENTS_BY_REFERENCE}
                UNION
                SELECT payment_id FROM bank_credits
                WHERE credit_id = ANY(ARRAY({_CREDITS_BY_REFERENCE} UNION {_CREDITS_BY_LINE}
                                            UNION {_PARTS_BY_LINE}))
                  AND {filter_sql("payment_id IS NOT NULL")}
                ORDER BY payment_id
            """),
            {
                "references": _text_set(references),
                "banks": [bank for bank, _ in lines],
                "lines": [line for _, line in lines],
            },
        )
    ]


def find_references(connection: Connection, credit_ids: Sequence[UUID]) -> tuple[set[str], set[str]]:
    """Return the normalized references and statement entry ids of these credits, except reversed ones."""
    rows = connection.execute(
        text(f"""
            SELECT {_REFERENCE} AS reference, statement_line FROM bank_credits
            WHERE credit_id = ANY(CAST(:ids AS uuid[])) AND {filter_sql("taken_back_at IS NULL")}
        """),
        {"ids": uuid_array(credit_ids)},
    ).all()
    return {row.reference for row in rows}, {row.statement_line for row in rows}


def find_ordered(connection: Connection, references: Iterable[str]) -> set[str]:
    """
    Return which of these normalized references belong to an order.

    Callers skip the others, because any number of credits may share a reference that no order has.
    """
    ordered = payments_by_reference_sql(_REFERENCES, f"coalesce(reference_key, {_REFERENCE})")
    return set(connection.scalars(text(ordered), {"references": _text_set(references)}))


def find_with_other_references(connection: Connection, credit_ids: Collection[UUID]) -> list[UUID]:
    """Return those of these credits that are in suspense and have other references."""
    query = f"""
        SELECT DISTINCT credit_id FROM ({_CREDITS_BY_ID}) AS bank_credits
        WHERE other_references IS NOT NULL AND {_IS_OPEN_CREDIT}
    """
    return list(connection.scalars(text(query), {"ids": uuid_array(credit_ids)}))


def find_paid_orders(connection: Connection, credit_ids: Collection[UUID]) -> dict[UUID, UUID]:
    """Return, by credit, the payment that it pays exactly and that only its other references name."""
    rows = connection.execute(text(paid_orders_sql(f"({_CREDITS_BY_ID})")), {"ids": uuid_array(credit_ids)})
    return {row.credit_id: row.payment_id for row in rows}


def lock_open_credits(
    connection: Connection, references: Iterable[str], *, credit_ids: Iterable[UUID] = ()
) -> list[OpenCredit]:
    """Lock unmatched buyers' credits with these references or ids, in id order."""
    locked = [
        row.credit_id
        for row in connection.execute(
            text(f"""
                SELECT credit_id FROM bank_credits
                WHERE credit_id = ANY({_IDS} || ARRAY({_CREDITS_BY_REFERENCE})) AND {_IS_OPEN_CREDIT}
                ORDER BY credit_id FOR UPDATE
            """),
            {"references": _text_set(references), "ids": uuid_array(credit_ids)},
        )
    ]
    if not locked:
        return []
    return [
        OpenCredit(
            credit_id=row.credit_id,
            reference=row.reference,
            amount_minor=row.amount_minor,
            currency=row.currency,
            shop_id=row.shop_id,
            is_unmatchable=row.is_unmatchable,
            cash_account=row.cash_account,
            match_id=row.match_id,
            freed_from=frozenset(row.freed_from),
        )
        for row in connection.execute(
            text(f"""
                SELECT c.credit_id, {_REFERENCE} AS reference, c.amount_minor, c.currency,
                       owner.shop_id, owner.at_wrong_bank OR {is_from_provider_sql("c")} AS is_unmatchable,
                       c.cash_account, c.match_id, c.freed_from
                FROM bank_credits AS c
                CROSS JOIN LATERAL (SELECT * FROM credit_owners WHERE credit_id = c.credit_id LIMIT 1)
                    AS owner
                WHERE c.credit_id = ANY(CAST(:ids AS uuid[])) ORDER BY c.credit_id
            """),
            {"ids": uuid_array(locked)},
        )
    ]


def lock_unfunded_payments(connection: Connection, references: Iterable[str]) -> list[UnfundedPayment]:
    """Lock payments that await a bank credit, in id order. Those whose credits are all late are left out."""
    which = f"p.payment_id = ANY(ARRAY({_PAYMENTS_BY_REFERENCE})) AND {_AWAITS_CREDIT}"
    return _lock_payments(connection, which, {"references": _text_set(references)})


def lock_payments_to_fund(connection: Connection, payment_ids: Iterable[UUID]) -> list[UnfundedPayment]:
    """Lock payments in id order. The caller then checks that they still await a credit."""
    return _lock_payments(connection, f"p.payment_id = ANY({_IDS})", {"ids": uuid_array(payment_ids)})


def _lock_payments(connection: Connection, which: str, values: Mapping[str, object]) -> list[UnfundedPayment]:
    return [
        UnfundedPayment(
            payment_id=row.payment_id,
            shop_id=row.shop_id,
            order_id=row.order_id,
            reference=row.reference,
            amount_minor=row.expected_minor,
            currency=row.currency,
            order_minor=row.amount_minor,
            charged_back=row.charged_back_at is not None,
            accepts_unassigned=row.accepts_unassigned,
            short_minor=row.short_minor,
        )
        for row in connection.execute(
            text(f"""
                SELECT p.payment_id, p.shop_id, p.order_id,
                       coalesce(p.reference_key, {_OF_PAYMENT}) AS reference,
                       CASE WHEN {is_unfunded_sql("p")} THEN p.amount_minor ELSE p.missing_minor END
                           AS expected_minor,
                       p.amount_minor, p.currency, p.charged_back_at, p.short_minor,
                       (SELECT s.identified_since IS NULL
                               OR p.received_at < greatest(s.identified_since, s.grace_until)
                        FROM shops AS s WHERE s.shop_id = p.shop_id) AS accepts_unassigned
                FROM payments AS p WHERE {which} ORDER BY p.payment_id FOR UPDATE OF p
            """),
            values,
        )
    ]


def mark_matched(connection: Connection, matches: Sequence[Match], *, now: datetime) -> None:
    """Mark credits as matched to payments; the caller has locked both."""
    arrays = {
        "credits": uuid_array(match.credit.credit_id for match in matches),
        "payments": uuid_array(match.payment.payment_id for match in matches),
        "surpluses": array_of([match.surplus_minor for match in matches]),
        "now": now,
    }
    connection.execute(
        text(f"""
            UPDATE bank_credits SET payment_id = given.payment_id, matched_at = :now,
                                    surplus_minor = given.surplus
            FROM unnest(CAST(:credits AS uuid[]), CAST(:payments AS uuid[]), CAST(:surpluses AS bigint[]))
                AS given(credit_id, payment_id, surplus)
            WHERE {has_key_sql("bank_credits.credit_id", "given.credit_id")}
        """),
        arrays,
    )
    payments.mark_funded(
        connection, [(match.payment.payment_id, match.short_minor) for match in matches], now=now
    )


# Amount, currency and reference: these must be equal when an entry is reported twice.
EntryContent = tuple[int, str, str]

_LATE_FIELDS: Final = (
    "account",
    "text",
    "end_to_end_id",
    "entry_reference",
    "value_date",
    "statement_id",
    "kind",
    "counter_account",
)
_LATE_FIELDS_BY_TABLE: Final = {"bank_credits": ("collection_account",), "bank_debits": ("takes_back",)}
_BY_LINE: Final = {"bank_id": "CAST(:banks AS text[])", "statement_line": "CAST(:lines AS text[])"}
_TYPES: Final = {"value_date": "date"}
_IS_OFFSET: Final = f"""
    (old.kind, given.kind) = ('other', 'reversal') AND old.takes_back IS NULL AND given.takes_back IS NOT NULL
    AND {is_unmatched_debit_sql("old")}
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class _NewEntry:
    """Fields common to all entries. Details that a bank may report later are None until then."""

    bank_id: BankId
    statement_line: str
    content_hash: bytes
    bank_reference: str
    amount_minor: int
    currency: str
    booked_at: datetime
    received_at: datetime
    account: str | None
    text: str | None
    end_to_end_id: str | None
    entry_reference: str | None
    value_date: date | None
    statement_id: str | None
    kind: str | None
    counter_account: str | None
    # The registered operating account whose cash it moves, as `bank/number`.
    cash_account: str | None = None

    @property
    def reference(self) -> str:
        return comparable(self.bank_reference)

    @property
    def content(self) -> EntryContent:
        return self.amount_minor, self.currency, self.bank_reference


@dataclass(frozen=True, slots=True, kw_only=True)
class NewCredit(_NewEntry):
    credit_id: UUID
    collection_account: str | None
    other_references: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class NewDebit(_NewEntry):
    debit_id: UUID
    reason: str
    takes_back: str | None


def find_cash_accounts(
    connection: Connection, rows: Iterable[NewCredit | NewDebit]
) -> dict[_AccountKey, str]:
    """Map each registered (bank, normalized number, currency) that these entries name to `bank/number`."""
    account_keys = sorted({(row.bank_id, comparable(row.account)) for row in rows if row.account})
    if not account_keys:
        return {}
    return {
        (row.bank_id, row.account_key, row.currency): f"{row.bank_id}/{row.account_key}"
        for row in connection.execute(
            text("""
                SELECT bank_id, account_key, currency FROM bank_accounts
                WHERE (bank_id, account_key) IN (
                    SELECT * FROM unnest(CAST(:banks AS text[]), CAST(:accounts AS text[])))
            """),
            {
                "banks": [bank for bank, _ in account_keys],
                "accounts": [account for _, account in account_keys],
            },
        )
    }


def insert_entries(
    connection: Connection, table: EntryTable, rows: Sequence[NewCredit] | Sequence[NewDebit]
) -> set[UUID]:
    """Insert the entries that are new; return their ids."""
    columns = [{name: getattr(row, name) for name in row.__dataclass_fields__} for row in rows]
    columns.sort(key=lambda row: (row["bank_id"], row["statement_line"]))
    written = insert_rows(connection, _TABLES[table], columns, skip_existing=True, returning=(_ID_OF[table],))
    return {getattr(row, _ID_OF[table]) for row in written}


def find_contents(
    connection: Connection, table: EntryTable, lines: Iterable[EntryKey]
) -> dict[EntryKey, EntryContent]:
    """Lock known entries of `bank_credits` or `bank_debits`, in id order, and return their content."""
    keys = sorted(set(lines))
    return {
        (row.bank_id, row.statement_line): (row.amount_minor, row.currency, row.bank_reference)
        for row in connection.execute(
            text(f"""
                SELECT bank_id, statement_line, amount_minor, currency, bank_reference FROM {table}
                WHERE {_ID_OF[table]} = ANY(ARRAY({lookup_sql(table, _ID_OF[table], _BY_LINE)}))
                ORDER BY {_ID_OF[table]} FOR UPDATE
            """),
            {"banks": [bank for bank, _ in keys], "lines": [line for _, line in keys]},
        )
    }


def fill_in(
    connection: Connection, table: EntryTable, rows: Sequence[NewCredit] | Sequence[NewDebit]
) -> list[UUID]:
    """
    Fill the empty fields of known entries with the same content; return the ids of those that changed.

    Existing values are not overwritten, with one exception: a debit of the kind `other` that is still in
    suspense becomes a `reversal` when the bank names the credit that offsets it. The caller has locked the
    entries.
    """
    names = [*_LATE_FIELDS, *_LATE_FIELDS_BY_TABLE[table]]
    given = {name: [_reported(getattr(row, name)) for row in rows] for name in names}
    missing = " OR ".join(f"(old.{name} IS NULL AND given.{name} IS NOT NULL)" for name in names)
    arrays = ", ".join(f"CAST(:{name} AS {_TYPES.get(name, 'text')}[])" for name in names)
    values = {name: f"coalesce(old.{name}, given.{name})" for name in names}
    if table == "bank_debits":
        values["kind"] = f"CASE WHEN {_IS_OFFSET} THEN given.kind ELSE {values['kind']} END"
    changes = ", ".join(f"{name} = {value}" for name, value in values.items())
    changed = connection.execute(
        text(f"""
            UPDATE {table} AS old SET {changes}
            FROM unnest(CAST(:banks AS text[]), CAST(:lines AS text[]), {arrays})
                AS given(bank_id, statement_line, {", ".join(names)})
            CROSS JOIN LATERAL (
                SELECT {_ID_OF[table]} AS id FROM {table}
                WHERE (bank_id, statement_line) = (given.bank_id, given.statement_line) LIMIT 1
            ) AS known
            WHERE {has_key_sql(f"old.{_ID_OF[table]}", "known.id")} AND ({missing})
            RETURNING known.id, old.booked_as
        """),
        {
            "banks": [row.bank_id for row in rows],
            "lines": [row.statement_line for row in rows],
            **given,
        },
    ).all()
    split = [row.id for row in changed if row.booked_as == SPLIT]
    return sorted(
        [*(row.id for row in changed), *(_fill_in_parts(connection, table, split) if split else ())]
    )


def _fill_in_parts(connection: Connection, table: EntryTable, line_ids: Sequence[UUID]) -> Sequence[UUID]:
    """Copy the account and statement id of split entries to their parts; return the parts' ids."""
    return connection.scalars(
        text(f"""
            UPDATE {table} AS part SET account = whole.account, statement_id = whole.statement_id
            FROM {table} AS whole
            WHERE whole.{_ID_OF[table]} = ANY(CAST(:ids AS uuid[]))
              AND (part.bank_id, part.part_of) = (whole.bank_id, whole.statement_line)
            RETURNING part.{_ID_OF[table]}
        """),
        {"ids": list(line_ids)},
    ).all()


def _reported(value: object) -> str | None:
    return None if value is None else str(value)


def find_booking_times(connection: Connection, credit_ids: Sequence[UUID]) -> dict[UUID, datetime]:
    return {
        row.credit_id: row.booked_at
        for row in connection.execute(
            text("SELECT credit_id, booked_at FROM bank_credits WHERE credit_id = ANY(CAST(:ids AS uuid[]))"),
            {"ids": uuid_array(credit_ids)},
        )
    }


def find_at_wrong_bank(connection: Connection, credit_ids: Sequence[UUID]) -> list[UUID]:
    """Return which of these credits name an account that is registered at a different bank."""
    return [
        row.credit_id
        for row in connection.execute(
            text("""
                SELECT credit_id FROM credit_owners
                WHERE credit_id = ANY(CAST(:ids AS uuid[])) AND at_wrong_bank ORDER BY credit_id
            """),
            {"ids": uuid_array(credit_ids)},
        )
    ]


def find_emitted(connection: Connection, event_ids: Collection[UUID]) -> set[UUID]:
    """Return the ids of those events that were already emitted."""
    return set(
        connection.execute(
            text("SELECT event_id FROM events WHERE event_id = ANY(CAST(:ids AS uuid[]))"),
            {"ids": uuid_array(event_ids)},
        ).scalars()
    )


@dataclass(frozen=True, slots=True)
class Differing:
    """A credit with an order's reference but a different amount; minor units."""

    credit_id: UUID
    shop_id: ShopId
    order_id: OrderId
    amount_minor: int
    expected_minor: int
    currency: str


# Credits `c` with their owners and the orders `p` whose references they carry.
_CREDITS_WITH_ORDERS: Final = f"""
    FROM ({lookup_sql("bank_credits", "*", {"credit_id": "CAST(:ids AS uuid[])"})}) AS c
    CROSS JOIN LATERAL (
        SELECT * FROM payments
        WHERE state = 'received' AND reference_key = {comparable_sql("c.bank_reference")} {FENCE}
    ) AS p
    CROSS JOIN LATERAL (SELECT * FROM credit_owners WHERE credit_id = c.credit_id LIMIT 1) AS owner
    JOIN shops AS s ON s.shop_id = p.shop_id
    WHERE p.currency = c.currency AND NOT owner.at_wrong_bank AND p.cancelled_at IS NULL
      AND p.provider IS NULL
      AND CASE WHEN owner.shop_id IS NOT NULL THEN p.shop_id = owner.shop_id
          ELSE s.identified_since IS NULL
               OR p.received_at < greatest(s.identified_since, s.grace_until) END
"""


def unsent_refunds_sql(p: str, by: str = "statement_timestamp()") -> str:
    """The unsent refunds of the payment `p`, requested `by` a time; later ones are not netted."""
    return f"""(
        SELECT sum({left_of_refund_sql("unsent")}) FROM refunds AS unsent
        WHERE (unsent.shop_id, unsent.order_id) = ({p}.shop_id, {p}.order_id)
          AND {filter_sql(is_unsent_refund_sql("unsent"))} AND unsent.requested_at <= {by})"""


def find_unsent_refunds(
    connection: Connection, payment_ids: Collection[UUID], *, now: datetime
) -> dict[UUID, int]:
    """Return how much of a shortage the refunds of each locked, unfunded payment excuse; minor units."""
    payments_ = lookup_sql("payments", "*", {"payment_id": "CAST(:ids AS uuid[])"})
    query = text(f"SELECT payment_id, {unsent_refunds_sql('p', ':now')} AS minor FROM ({payments_}) AS p")
    rows = connection.execute(query, {"ids": uuid_array(payment_ids), "now": now})
    return {row.payment_id: int(row.minor) for row in rows if row.minor}


def find_tolerable(connection: Connection, credit_ids: Collection[UUID]) -> list[UUID]:
    """Return the credits that underpay an order by no more than its shop's tolerance, or than its refunds."""
    return sorted(
        connection.execute(
            text(f"""
                SELECT DISTINCT c.credit_id {_CREDITS_WITH_ORDERS}
                  AND c.payment_id IS NULL AND {is_unfunded_sql("p")} AND p.payment_id <> ALL(c.freed_from)
                  AND p.amount_minor - c.amount_minor BETWEEN 1 AND greatest({unsent_refunds_sql("p")}, (
                      SELECT tolerance_minor FROM shop_tolerances AS t
                      WHERE (t.shop_id, t.currency) = (p.shop_id, p.currency)))
            """),
            {"ids": uuid_array(set(credit_ids))},
        ).scalars()
    )


def find_tolerances(connection: Connection, shops: Iterable[ShopId]) -> dict[ShopCurrency, int]:
    """Return these shops' underpayment tolerances; minor units."""
    return {
        (row.shop_id, row.currency): row.tolerance_minor
        for row in connection.execute(
            text("SELECT * FROM shop_tolerances WHERE shop_id = ANY(CAST(:shops AS text[]))"),
            {"shops": sorted(set(shops))},
        )
    }


def find_differing(connection: Connection, credit_ids: Collection[UUID]) -> list[Differing]:
    """Return the credits that identify exactly one order but differ from its expected amount."""
    return [
        Differing(**row._asdict())
        for row in connection.execute(
            text(f"""
                SELECT credit_id, shop_id, order_id, amount_minor, expected_minor, currency FROM (
                    SELECT c.credit_id, p.shop_id, p.order_id, c.amount_minor, c.currency,
                           CASE WHEN p.missing_minor > 0 THEN p.missing_minor ELSE p.amount_minor END
                               AS expected_minor,
                           count(*) OVER (PARTITION BY c.credit_id) AS orders
                    {_CREDITS_WITH_ORDERS}
                ) AS found
                WHERE orders = 1 AND amount_minor <> expected_minor
            """),
            {"ids": uuid_array(set(credit_ids))},
        )
    ]


@dataclass(frozen=True, slots=True)
class StatementContent:
    """The columns that must be equal when a statement is reported again; minor units."""

    sequence: int | None
    first_day: date
    last_day: date
    currency: str
    opening_minor: int
    closing_minor: int
    credits_minor: int
    debits_minor: int
    entries: int

    @classmethod
    def from_row(cls, row: Mapping[str, Any]) -> Self:
        return cls(**{field.name: row[field.name] for field in fields(cls)})


def find_statements(
    connection: Connection, keys: Collection[StatementKey]
) -> dict[StatementKey, StatementContent]:
    """Return the content of those statements that are stored."""
    if not keys:
        return {}
    return {
        (row.bank_id, row.account_key, row.statement_id): StatementContent.from_row(row._asdict())
        for row in connection.execute(
            text("""
                SELECT * FROM bank_statements
                WHERE (bank_id, account_key, statement_id) IN (
                    SELECT * FROM unnest(CAST(:banks AS text[]), CAST(:accounts AS text[]),
                                         CAST(:statements AS text[])))
            """),
            {
                "banks": [bank_id for bank_id, _, _ in keys],
                "accounts": [account_key for _, account_key, _ in keys],
                "statements": [statement_id for _, _, statement_id in keys],
            },
        )
    }


def insert_statements(connection: Connection, rows: Sequence[Mapping[str, object]]) -> set[StatementKey]:
    """Insert the statements that are new; return their keys."""
    key = ("bank_id", "account_key", "statement_id")
    return {
        (row.bank_id, row.account_key, row.statement_id)
        for row in insert_rows(connection, bank_statements, rows, skip_existing=True, returning=key)
    }


def close_statements(connection: Connection) -> None:
    """
    Mark the statements whose entries have all arrived.

    An entry and its statement may commit concurrently without seeing each other, so every scan checks again.
    """
    connection.execute(
        text(f"""
            UPDATE bank_statements AS s SET closed_at = clock_timestamp()
            WHERE closed_at IS NULL AND {HAS_ALL_LINES}
        """)
    )


@dataclass(frozen=True, slots=True)
class CashEntry:
    """An entry that moves the cash of a registered account; minor units."""

    id: UUID
    currency: str
    amount_minor: int
    cash_account: str


def mark_own_transfers(
    connection: Connection, table: EntryTable, line_ids: Sequence[UUID]
) -> Sequence[CashEntry]:
    """Mark transfers between registered operating accounts, and return them."""
    return [
        CashEntry(
            id=row.id, currency=row.currency, amount_minor=row.amount_minor, cash_account=row.cash_account
        )
        for row in connection.execute(
            text(f"""
                UPDATE {table} AS line SET booked_as = 'own_transfer'
                WHERE {_ID_OF[table]} = ANY(CAST(:ids AS uuid[])) AND {_IN_SUSPENSE[table]("line")}
                  AND kind = 'own_transfer' AND cash_account IS NOT NULL
                  AND EXISTS (SELECT FROM bank_accounts AS a
                              WHERE a.account_key = {comparable_sql("line.counter_account")}
                                AND a.bank_id || '/' || a.account_key <> line.cash_account)
                RETURNING {_ID_OF[table]} AS id, currency, amount_minor, cash_account
            """),
            {"ids": list(line_ids)},
        )
    ]


def mark_for_comparison(connection: Connection, table: EntryTable, line_ids: Sequence[UUID]) -> list[UUID]:
    """Flag for reconciliation the entries in suspense that report our own transfers; return their ids."""
    return list(
        connection.execute(
            text(f"""
                UPDATE {table} SET judged_at = NULL
                WHERE {_ID_OF[table]} = ANY(CAST(:ids AS uuid[])) AND {_IN_SUSPENSE[table](table)}
                  AND kind IN ('transfer', 'transfer_return')
                RETURNING {_ID_OF[table]}
            """),
            {"ids": list(line_ids)},
        ).scalars()
    )


def lock_own_transfers(connection: Connection, table: EntryTable, account_key: str) -> list[UUID]:
    """Lock the transfers in suspense that are from or to an operating account, in id order."""
    return list(
        connection.scalars(
            text(f"""
                SELECT {_ID_OF[table]} FROM {table}
                WHERE {_IN_SUSPENSE[table](table)} AND kind = 'own_transfer'
                  AND :key IN ({comparable_sql("account")}, {comparable_sql("counter_account")})
                ORDER BY {_ID_OF[table]} FOR UPDATE
            """),
            {"key": account_key},
        )
    )


def find_without_cash_account(
    connection: Connection, *, bank_id: str, account_key: str, currency: str, after: date
) -> dict[EntryTable, list[UUID]]:
    """Return an account's entries of the days after `after` whose cash is not assigned to it yet."""
    on_account = f"(bank_id, currency) = (:bank, :currency) AND {comparable_sql('account')} = :key"
    found = connection.execute(
        text(f"""
            WITH {lines_sql(on_account)}
            SELECT what, line_id FROM lines WHERE cash_account IS NULL AND day > :after ORDER BY line_id
        """),
        {"bank": bank_id, "key": account_key, "currency": currency, "after": after},
    ).all()
    return {
        "bank_credits": [row.line_id for row in found if row.what == "credit"],
        "bank_debits": [row.line_id for row in found if row.what == "debit"],
    }


def set_cash_accounts(connection: Connection, table: EntryTable, line_ids: Sequence[UUID]) -> list[CashEntry]:
    """Record the registered account of the entries that lack one, and return those entries."""
    return [
        CashEntry(
            id=row.id, currency=row.currency, amount_minor=row.amount_minor, cash_account=row.cash_account
        )
        for row in connection.execute(
            text(f"""
                UPDATE {table} AS line SET cash_account = a.bank_id || '/' || a.account_key
                FROM bank_accounts AS a
                WHERE line.{_ID_OF[table]} = ANY(CAST(:ids AS uuid[])) AND line.cash_account IS NULL
                  AND (a.bank_id, a.currency) = (line.bank_id, line.currency)
                  AND a.account_key = {comparable_sql("line.account")}
                RETURNING line.{_ID_OF[table]} AS id, line.currency, line.amount_minor, line.cash_account,
                          line.part_of
            """),
            {"ids": list(line_ids)},
        )
        # A part's cash moves with its whole entry.
        if row.part_of is None
    ]


def mark_compared(
    connection: Connection, line_ids: Sequence[UUID], confirming: Collection[UUID], *, now: datetime
) -> None:
    """Mark entries as compared with our bank instructions, and record which of them confirm one."""
    for table, kind in (("bank_debits", "transfer"), ("bank_credits", "transfer_return")):
        connection.execute(
            text(f"""
                UPDATE {table} SET judged_at = :now, booked_as = CASE
                    WHEN {_ID_OF[table]} = ANY(CAST(:confirming AS uuid[])) THEN '{kind}' END
                WHERE {_ID_OF[table]} = ANY(CAST(:ids AS uuid[]))
            """),
            {"ids": list(line_ids), "confirming": list(confirming), "now": now},
        )


def mark_booked(connection: Connection, table: EntryTable, line_id: UUID, booked_as: str) -> None:
    """Record what a locked entry was booked as, which takes it out of suspense."""
    entries = _TABLES[table]
    connection.execute(update(entries).where(entries.c[_ID_OF[table]] == line_id).values(booked_as=booked_as))


# The `booked_as` of a suspense credit that is being returned or has been.
SENT_BACK: Final = "sent_back"
_GIVEN: Final = """(
    SELECT credit_id, CAST(sum(minor) AS bigint) AS minor
    FROM unnest(CAST(:ids AS uuid[]), CAST(:minors AS bigint[])) AS amount(credit_id, minor)
    GROUP BY credit_id
) AS given"""
_IS_WHOLE_CREDIT: Final = f"payment_id IS NULL AND given.minor >= {left_of_credit_sql('c')}"


def set_aside(connection: Connection, credits_: Iterable[tuple[UUID, int]]) -> None:
    """
    Take the amounts being returned to payers out of suspense; `credits_` holds (locked credit, minor units).

    An amount is the credit's whole remainder, or its surplus over an order that it is or was matched to.
    """
    connection.execute(
        text(f"""
            UPDATE bank_credits AS c SET
                booked_as = CASE WHEN {_IS_WHOLE_CREDIT} THEN '{SENT_BACK}' END,
                taken_minor = taken_minor + CASE WHEN {_IS_WHOLE_CREDIT} THEN 0 ELSE given.minor END,
                surplus_minor = surplus_minor - CASE WHEN payment_id IS NULL THEN 0 ELSE given.minor END
            FROM {_GIVEN} WHERE {has_key_sql("c.credit_id", "given.credit_id")}
        """),
        _given(credits_),
    )


def free_credits(connection: Connection, credits_: Iterable[tuple[UUID, int]]) -> None:
    """Move the amounts set aside back into suspense, after a return failed or bounced."""
    connection.execute(
        text(f"""
            UPDATE bank_credits AS c SET
                booked_as = NULL,
                -- For a returned credit, the rest of the amount stays returned.
                taken_minor = CASE WHEN booked_as IS NULL THEN taken_minor ELSE amount_minor END
                    - given.minor,
                surplus_minor = surplus_minor
                    + CASE WHEN booked_as IS NULL AND payment_id IS NOT NULL THEN given.minor ELSE 0 END,
                taken_back_at = CASE WHEN booked_as IS NOT NULL THEN taken_back_at END
            FROM {_GIVEN} WHERE {has_key_sql("c.credit_id", "given.credit_id")}
        """),
        _given(credits_),
    )


def _given(credits_: Iterable[tuple[UUID, int]]) -> dict[str, list[object]]:
    given = list(credits_)
    return {
        "ids": [credit_id for credit_id, _ in given],
        "minors": [amount_minor for _, amount_minor in given],
    }


def find_posted_minor(connection: Connection, posting_id: UUID) -> int | None:
    """Return a posting's amount in minor units, or None if it is not booked."""
    return cast(
        "int | None",
        connection.scalar(select(postings.c.amount_minor).where(postings.c.posting_id == posting_id)),
    )


def find_unassigned_cash(connection: Connection, currency: str) -> int:
    """Return the cash that is assigned to no operating account, in minor units."""
    query = (
        "SELECT coalesce(sum(net_minor), 0) FROM cash_lines WHERE account IS NULL AND currency = :currency"
    )
    return int(connection.execute(text(query), {"currency": currency}).scalar_one())
