"""Statement entries in suspense, with the orders that they may belong to."""

from collections import defaultdict
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from sqlalchemy import (
    Connection,
    Select,
    Subquery,
    Text,
    case,
    cast,
    column,
    func,
    literal,
    null,
    select,
    table,
    text,
    union_all,
)

from accounting.facts import is_unpaid_sql
from accounting.reconciliation.manual_refund_store import RefundFit, find_refund_fits
from accounting.reconciliation.open_transfers import is_open_transfer_sql
from accounting.reconciliation.suspense import IS_OPEN_CREDIT, IS_OPEN_DEBIT
from banks.iso20022.payments.fitting_debits import FittingFile, find_fitting_files
from holdfast.office.suspense.quoted_orders import QuotedOrder, QuotingEntry, find_quoted_orders
from holdfast.office.suspense.reference_hints import likeness
from holdfast.office.suspense.returned_transfers import QuotingCredit, SentTransfer, find_returned_transfers
from infra.postgres.references import comparable_sql
from infra.postgres.tables import (
    bank_credits,
    bank_debits,
    payments,
    providers,
    settlement_lines,
    settlements,
)
from ledger.ids import OrderId, ShopId
from workers.banking.debit_store import find_debits_in_suspense
from workers.query.listing.filters import equal_to
from workers.query.listing.paging import follows

_HINTS: Final = 5
_ALWAYS: Final = datetime.fromtimestamp(0, UTC)
# A view: the shop that a credit's account or reference identifies, if any.
_CREDIT_OWNERS: Final = table("credit_owners", column("credit_id"), column("shop_id"))

# Match by amount only within this window between order and credit; outside it, only by reference.
_MAX_APART: Final = timedelta(days=60)
# Another line with the same reference, day, bank and amount as one of `open_`.
_TWIN: Final = f"""
    SELECT min(statement_line) AS statement_line FROM (
        SELECT statement_line, booked_at, amount_minor, currency, bank_id FROM bank_credits
        WHERE open_.kind = 'credit'
          AND {comparable_sql("bank_reference")} = {comparable_sql("open_.bank_reference")}
        UNION ALL
        SELECT statement_line, booked_at, amount_minor, currency, bank_id FROM bank_debits
        WHERE open_.kind = 'debit' AND bank_reference = open_.bank_reference
    ) AS same
    WHERE open_.bank_reference <> '' AND same.statement_line <> open_.statement_line
      AND (same.bank_id, same.amount_minor, same.currency)
        = (open_.bank_id, open_.amount_minor, open_.currency)
      AND CAST(same.booked_at AT TIME ZONE 'UTC' AS date)
        = CAST(open_.booked_at AT TIME ZONE 'UTC' AS date)
"""


# All amounts in one pass over the orders of that time.
_WAITING: Final = f"""
    SELECT shop_id, order_id, bank_reference, amount_minor, currency, received_at,
           row_number() OVER (PARTITION BY shop_id, amount_minor, currency ORDER BY received_at) AS place
    FROM payments
    WHERE state = 'received' AND {is_unpaid_sql("payments")} AND provider IS NULL
      AND (amount_minor, currency) IN (SELECT amount_minor, currency FROM open_ WHERE kind = 'credit')
      AND received_at >= (SELECT min(received_at) FROM open_) - CAST(:apart AS interval)
      AND received_at >= :since
      AND received_at <= (SELECT max(received_at) FROM open_) + CAST(:apart AS interval)
"""
_WITH_HINTS: Final = f"""
    SELECT open_.*, near.orders AS near, twin.statement_line AS twin_of
    FROM open_
    LEFT JOIN LATERAL ({_TWIN}) AS twin ON true
    LEFT JOIN LATERAL (
        SELECT json_agg(json_build_object('shop', shop_id, 'order', order_id, 'reference', bank_reference,
                                          'amount', amount_minor)
                        ORDER BY received_at) AS orders
        FROM (
            SELECT shop_id, order_id, bank_reference, amount_minor, received_at FROM waiting
            WHERE (amount_minor, currency) = (open_.amount_minor, open_.currency) AND place <= 50
            UNION
            SELECT shop_id, order_id, bank_reference, amount_minor, received_at FROM payments
            WHERE reference_key = {comparable_sql("open_.bank_reference")}
              AND state = 'received' AND {is_unpaid_sql("payments")}
              AND currency = open_.currency AND provider IS NULL
            ORDER BY received_at LIMIT 200
        ) AS found
        WHERE open_.kind = 'credit' AND shop_id = coalesce(open_.shop_id, shop_id)
    ) AS near ON true
    ORDER BY open_.received_at, open_.bank_id, open_.statement_line, open_.kind
"""


@dataclass(frozen=True, slots=True)
class SuspenseFilter:
    """Filters for statement entries in suspense; a field that is None matches everything."""

    kind: str | None = None
    bank_id: str | None = None
    shop_id: ShopId | None = None
    statement_line: str | None = None
    # Whether to include lines of providers' settlements, which are in suspense but on no bank statement.
    has_provider_lines: bool = True


@dataclass(frozen=True, slots=True)
class Hint:
    """An unfunded order whose reference resembles an entry's; `like` says how."""

    shop: ShopId
    order: OrderId
    reference: str
    amount: int
    like: str


@dataclass(frozen=True, slots=True)
class SuspenseEntry:
    """An unmatched credit or debit; minor units."""

    kind: str
    bank_id: str
    statement_line: str
    bank_reference: str
    text: str | None
    end_to_end_id: str | None
    amount_minor: int
    currency: str
    booked_at: datetime
    received_at: datetime
    # The credit's owner, if its account, reference or order identifies one.
    shop_id: ShopId | None
    # Another entry with the same day, bank, reference and amount: the bank may have reported one twice.
    twin_of: str | None
    # Unfunded orders of about that time with the same amount, as `shop/order`; the owner's only, if known.
    fits: list[str]
    hints: list[Hint]
    # Every order whose whole reference or id is in the entry's reference or text, paid or not.
    quoted: list[QuotedOrder]
    # Our transfers that the credit may return, because it quotes the start of their ids.
    transfers: list[SentTransfer]
    # The payment files that the debit may have paid, by its amount or because it names one.
    files: list[FittingFile]
    # The refunds that operators may have paid with the debit by hand, by its amount alone.
    refunds: list[RefundFit]

    @property
    def key(self) -> tuple[object, ...]:
        return self.received_at, self.bank_id, self.statement_line, self.kind


@dataclass(frozen=True, slots=True)
class SuspenseTotal:
    """The number and sum of the credits or debits in one currency; minor units."""

    currency: str
    kind: str
    lines: int
    amount_minor: int


def _select_credits() -> Select[*tuple[Any, ...]]:
    """As the first part of the union in `_open_lines`, this names its columns."""
    credit = select(bank_credits).where(text(IS_OPEN_CREDIT)).subquery("c").c
    open_minor = case(
        (credit.payment_id.is_(None), credit.amount_minor - credit.taken_minor), else_=credit.surplus_minor
    )
    return select(
        literal("credit").label("kind"),
        credit.bank_id,
        credit.statement_line,
        credit.bank_reference,
        credit.text,
        credit.end_to_end_id,
        open_minor.label("amount_minor"),
        credit.currency,
        credit.booked_at,
        credit.received_at,
        credit.credit_id,
        credit.payment_id,
        cast(null(), Text).label("provider_shop"),
    )


def _select_debits() -> Select[*tuple[Any, ...]]:
    debit = bank_debits.c
    return select(
        literal("debit"),
        debit.bank_id,
        debit.statement_line,
        debit.bank_reference,
        debit.text,
        debit.end_to_end_id,
        debit.amount_minor,
        debit.currency,
        debit.booked_at,
        debit.received_at,
        null(),
        null(),
        null(),
    ).where(text(IS_OPEN_DEBIT))


def _select_provider_lines(only: SuspenseFilter) -> Select[*tuple[Any, ...]]:
    """Lines of providers' settlements, which `provider resolve` decides."""
    line = settlement_lines.c
    settlement = settlements.c
    return select(
        literal("credit"),
        settlement.bank_id,
        func.concat_ws("/", settlement.provider, settlement.settlement_id, line.line_id),
        func.coalesce(line.order_reference, ""),
        literal("see `holdfast provider lines`"),
        null(),
        line.gross_minor - case((line.is_fee_open, line.fee_minor), else_=0),
        settlement.currency,
        settlement.booked_at,
        settlement.counted_at,
        null(),
        null(),
        providers.c.shop_id,
    ).where(
        text("settlement_lines.state = 'review' AND settlement_lines.is_suspended"),
        settlement.settlement_key == line.settlement_key,
        providers.c.provider == settlement.provider,
        literal(only.has_provider_lines),
    )


def _open_lines(only: SuspenseFilter) -> Subquery:
    lines = union_all(_select_credits(), _select_debits(), _select_provider_lines(only)).subquery("lines")
    of = lines.c
    owner = select(_CREDIT_OWNERS.c.shop_id).where(_CREDIT_OWNERS.c.credit_id == of.credit_id)
    # A surplus belongs to the shop whose order the rest of the credit paid.
    shop_of_order = select(payments.c.shop_id).where(payments.c.payment_id == of.payment_id)
    # Outside the union, so that a page looks up the owners of its own entries only.
    shop_id = func.coalesce(of.provider_shop, owner.scalar_subquery(), shop_of_order.scalar_subquery())
    wanted = equal_to((of.kind, only.kind), (of.bank_id, only.bank_id), (shop_id, only.shop_id))
    wanted += equal_to((of.statement_line, only.statement_line))
    shown = [column for column in of if column.name not in {"credit_id", "payment_id", "provider_shop"}]
    return select(*shown, shop_id.label("shop_id")).where(*wanted).subquery("wanted")


def find_suspense(
    connection: Connection,
    only: SuspenseFilter,
    *,
    limit: int,
    offset: int = 0,
    after: str | None = None,
    since: datetime = _ALWAYS,
) -> list[SuspenseEntry]:
    """
    Return unmatched credits, and debits without a matching credit, the oldest first.

    `after` is a cursor of `SuspenseEntry.key`. Orders with the same amount are searched from `since` on.
    """
    lines = _open_lines(only)
    keys = (lines.c.received_at, lines.c.bank_id, lines.c.statement_line, lines.c.kind)
    page = select(lines).where(*([follows(keys, after)] if after else [])).order_by(*keys)
    # Otherwise the planner inlines it, and repeats the pass for each entry.
    waiting = text(_WAITING).columns().cte("waiting").prefix_with("MATERIALIZED")
    query = text(_WITH_HINTS).columns().add_cte(page.limit(limit).offset(offset).cte("open_"), waiting)
    rows = connection.execute(query, {"apart": _MAX_APART, "since": since}).mappings().all()
    texts = [(row["bank_reference"], row["text"] or "") if row["kind"] == "credit" else () for row in rows]
    amounts = [row["amount_minor"] for row in rows]
    quoted = find_quoted_orders(connection, [*map(QuotingEntry, texts, amounts, strict=True)])
    credits_ = [
        QuotingCredit(
            entry_texts and (*entry_texts, row["end_to_end_id"] or ""), row["amount_minor"], row["currency"]
        )
        for row, entry_texts in zip(rows, texts, strict=True)
    ]
    debit_lines = [row["statement_line"] for row in rows if row["kind"] == "debit"]
    debits = find_debits_in_suspense(connection, lines=debit_lines) if debit_lines else []
    files = find_fitting_files(connection, debits, with_ended=True)
    refunds = defaultdict(list)
    for fit in find_refund_fits(connection, lines=debit_lines) if debit_lines else ():
        refunds["debit", fit.bank_id, fit.statement_line].append(fit)
    return [
        _with_hints(
            orders,
            transfers=transfers,
            files=files.get(row["statement_line"], []),
            refunds=refunds[row["kind"], row["bank_id"], row["statement_line"]],
            **row,
        )
        for row, orders, transfers in zip(
            rows, quoted, find_returned_transfers(connection, credits_), strict=True
        )
    ]


def _with_hints(
    quoted: list[QuotedOrder],
    near: list[dict[str, Any]] | None,
    **entry: Any,  # noqa: ANN401 - a row
) -> SuspenseEntry:
    """Add the quoted orders, up to five with the same amount, and up to five with a similar reference."""
    orders = near or []
    reference = entry["bank_reference"]
    remittance_text = entry["text"] or ""
    payable: list[dict[str, Any]] = [
        {"shop": order.shop, "order": order.order, "reference": order.reference, "amount": order.amount}
        for order in quoted
        if order.is_unpaid and order.currency == entry["currency"] and entry["shop_id"] in {None, order.shop}
    ]
    fits = [
        f"{order['shop']}/{order['order']}" for order in orders if order["amount"] == entry["amount_minor"]
    ]
    quoted_ids = {(order["shop"], order["order"]) for order in payable}
    others = [order for order in orders if (order["shop"], order["order"]) not in quoted_ids]
    hints = []
    for order in (*payable, *others):
        like = likeness(reference, order["reference"]) or likeness(remittance_text, order["reference"])
        if like or order in payable:
            hints.append(Hint(**order, like=like or "within"))
    return SuspenseEntry(**entry, fits=fits[:_HINTS], hints=hints[: max(_HINTS, len(payable))], quoted=quoted)


def sum_suspense(connection: Connection, only: SuspenseFilter) -> list[SuspenseTotal]:
    """Return the number and the sum of all matching lines, by currency and kind; minor units."""
    of = _open_lines(only).c
    query = (
        select(of.currency, of.kind, func.count().label("lines"), func.sum(of.amount_minor).label("total"))
        .group_by(of.currency, of.kind)
        .order_by(of.currency, of.kind)
    )
    return [
        SuspenseTotal(row.currency, row.kind, row.lines, int(row.total)) for row in connection.execute(query)
    ]


@dataclass(frozen=True, slots=True)
class UnpaidReturn:
    """A credit that is being sent back to its payer. Its money stays in suspense until the bank has paid."""

    end_to_end_id: str
    state: str
    amount_minor: int
    currency: str
    created_at: datetime


def find_unpaid_returns(connection: Connection) -> list[UnpaidReturn]:
    """Return the returns from suspense that have no final status, oldest first."""
    query = f"""
        SELECT end_to_end_id, state, amount_minor, currency, created_at FROM credit_returns AS t
        WHERE {is_open_transfer_sql("t")} AND refund_key IS NULL ORDER BY created_at, end_to_end_id
    """
    return [UnpaidReturn(**row._asdict()) for row in connection.execute(text(query))]
