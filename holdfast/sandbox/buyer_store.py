"""What the simulated buyer reads about an order."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import Connection, Row, text

from accounting.facts import is_unpaid_sql, is_unsent_refund_sql, left_of_credit_sql, left_of_refund_sql
from holdfast.sandbox.private_bank import BANK_ID
from infra.postgres.references import comparable_sql
from schemas.provider_settled import ReportFormat
from workers.query.service.payment_instructions import due_sql


@dataclass(frozen=True, slots=True)
class Card:
    """A card order's provider, and its id of the payment."""

    provider: str
    format: ReportFormat
    reference: str
    # What the order's accepted refunds and resolutions still lack in the provider's reports.
    open_refunds_minor: int


@dataclass(frozen=True, slots=True)
class AcceptedOrder:
    """An accepted order; `paid_minor` is net of reversals."""

    order_id: str
    currency: str
    bank_reference: str
    due_minor: int
    paid_minor: int
    card: Card | None
    # A transfer order's statement lines, newest first, with what is left of each.
    credits: Sequence[tuple[str, int]]
    # The accounts that operators have registered at the simulated bank, if any.
    account: str | None
    collection_account: str | None


def find_order(connection: Connection, shop_id: str, order_id: str) -> AcceptedOrder | None:
    row = connection.execute(
        text(f"""
            SELECT p.payment_id, p.shop_id, p.currency, p.bank_reference, p.provider, p.provider_reference,
                   v.format, card.paid_minor,
                   CASE WHEN NOT {is_unpaid_sql("p")} THEN 0 WHEN p.provider IS NULL THEN {due_sql("p")}
                        ELSE p.amount_minor - card.paid_minor END AS due_minor,
                   (SELECT CAST(coalesce(sum({left_of_refund_sql("r")}), 0) AS bigint) FROM refunds AS r
                    WHERE (r.shop_id, r.order_id) = (p.shop_id, p.order_id) AND {is_unsent_refund_sql("r")}
                   ) AS open_refunds_minor,
                   (SELECT account FROM bank_accounts
                    WHERE (bank_id, currency, purpose) = (:bank, p.currency, 'clients') AND ended_at IS NULL
                    ORDER BY receives_currency IS NULL, added_at LIMIT 1) AS account,
                   (SELECT account FROM collection_accounts
                    WHERE (bank_id, shop_id) = (:bank, p.shop_id) AND ended_at IS NULL
                    ORDER BY receives_currency IS DISTINCT FROM p.currency, since LIMIT 1) AS collecting
            FROM payments AS p
            LEFT JOIN providers AS v ON v.provider = p.provider
            CROSS JOIN LATERAL (
                SELECT CAST(coalesce(sum(gross_minor), 0) AS bigint) AS paid_minor FROM settlement_lines
                WHERE (provider, order_reference) = (p.provider, p.provider_reference)
            ) AS card
            WHERE (p.shop_id, p.order_id, p.state) = (:shop, :order, 'received')
        """),
        {"bank": BANK_ID, "shop": shop_id, "order": order_id},
    ).one_or_none()
    if row is None:
        return None
    card = None
    if row.provider:
        card = Card(row.provider, ReportFormat(row.format), row.provider_reference, row.open_refunds_minor)
    credits_ = [] if card else _find_credits(connection, row)
    return AcceptedOrder(
        order_id=order_id,
        currency=row.currency,
        bank_reference=row.bank_reference,
        due_minor=row.due_minor,
        paid_minor=row.paid_minor if card else sum(left_minor for _, left_minor in credits_),
        card=card,
        credits=credits_,
        account=row.account,
        collection_account=row.collecting,
    )


def _find_credits(connection: Connection, payment: Row[Any]) -> list[tuple[str, int]]:
    rows = connection.execute(
        text(f"""
            SELECT c.statement_line, {left_of_credit_sql("c")} AS left_minor
            FROM bank_credits AS c JOIN credit_owners AS owner ON owner.credit_id = c.credit_id
            WHERE (c.bank_id, c.currency) = (:bank, :currency) AND c.taken_back_at IS NULL
              AND (c.payment_id = :payment_id OR (
                  c.payment_id IS NULL AND c.booked_as IS NULL AND coalesce(owner.shop_id = :shop_id, true)
                  AND {comparable_sql("c.bank_reference")} = {comparable_sql(":bank_reference")}))
            ORDER BY c.booked_at DESC
        """),
        {"bank": BANK_ID, **payment._asdict()},
    )
    return [(row.statement_line, row.left_minor) for row in rows]


def is_booked(connection: Connection, order: AcceptedOrder, lines: Sequence[str]) -> bool:
    """Whether these statement lines have arrived and, for a card order, their settlement has been applied."""
    arrived = connection.execute(
        text("""
            SELECT count(*) FROM (
                SELECT credit_id AS entry_id, bank_id, statement_line FROM bank_credits
                UNION ALL SELECT debit_id, bank_id, statement_line FROM bank_debits
            ) AS e
            WHERE e.bank_id = :bank AND e.statement_line = ANY(CAST(:lines AS text[]))
              AND (:by_transfer OR EXISTS (
                  SELECT FROM settlements AS s JOIN settlement_lines AS l USING (settlement_key)
                  WHERE s.entry_id = e.entry_id AND l.state <> 'waiting'))
        """),
        {"bank": BANK_ID, "lines": list(lines), "by_transfer": order.card is None},
    ).scalar_one()
    return bool(arrived == len(lines))
