"""Where a buyer pays an unfunded transfer order, how much, and with which reference. Read-only."""

from collections.abc import Collection
from datetime import datetime
from typing import Any, Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.facts import is_unpaid_sql, left_of_credit_sql
from accounting.reconciliation.standing_rule_store import deadline_sql, lacks_timely_credit_sql
from accounting.reconciliation.suspense import is_unmatched_credit_sql
from banks.amounts import decimal_text
from banks.ibans import EEA, SEPA_AREA, is_iban
from banks.iso20022.formats.typed_references import is_creditor_reference
from infra.postgres.references import comparable_sql, prefixes_sql
from ledger.references import comparable
from schemas.answers import PaymentInstructions
from workers.payment.statement_entries.store import unsent_refunds_sql

# Limits of the EPC's guideline 069-12.
_MAX_QR_MINOR: Final = 99_999_999_999
_MAX_QR_BYTES: Final = 331
_REFERENCE: Final = comparable_sql("p.bank_reference")
_DETAILS: Final = "a.account_key, a.is_iban, a.holder, a.bic, a.bank_code"
_NEEDS_NO_OWN_ACCOUNT: Final = f"""(terms.accepts_unassigned OR EXISTS (
    SELECT FROM reference_prefixes WHERE shop_id = p.shop_id AND prefix = ANY({prefixes_sql(_REFERENCE)})))"""

# Only accounts on which a credit would fund the order `p`, the shop's own first.
_ACCOUNT: Final = f"""
    SELECT 1 AS rank, {_DETAILS} FROM collection_accounts AS a
    WHERE a.shop_id = p.shop_id AND a.receives_currency = p.currency AND a.ended_at IS NULL
    UNION ALL
    SELECT 2, {_DETAILS} FROM bank_accounts AS a
    WHERE a.receives_currency = p.currency AND a.ended_at IS NULL
      AND NOT EXISTS (SELECT FROM collection_accounts AS other WHERE other.shop_id <> p.shop_id
                      AND (other.bank_id, other.account_key) = (a.bank_id, a.account_key))
      AND {_NEEDS_NO_OWN_ACCOUNT}
    UNION ALL
    -- The account of `holdfast up`'s bank, which no real bank has.
    SELECT 3, 'NL41MOCK0000000001', true, 'ACME Corporation', 'MOCKNL2A', NULL FROM banks
    WHERE bank_id = 'sim' AND p.currency = 'EUR' AND (SELECT production IS NOT TRUE FROM deployment)
      AND NOT EXISTS (SELECT FROM bank_accounts WHERE receives_currency = 'EUR') AND {_NEEDS_NO_OWN_ACCOUNT}
    ORDER BY rank LIMIT 1
"""


def _accepts_unassigned_sql(p: str) -> str:
    return f"""(
        SELECT identified_since IS NULL OR {p}.received_at < greatest(identified_since, grace_until)
        FROM shops WHERE shop_id = {p}.shop_id)"""


def due_sql(p: str) -> str:
    """
    What the buyer of the unpaid transfer order `p` has yet to pay.

    Of 100.00, with 20.00 refunded before payment and a credit of 50.00 in suspense, 30.00 are still due.
    """
    credited = f"""(
        SELECT sum({left_of_credit_sql("c")}) FROM bank_credits AS c
        CROSS JOIN LATERAL (SELECT * FROM credit_owners WHERE credit_id = c.credit_id LIMIT 1) AS owner
        WHERE {comparable_sql("c.bank_reference")} = {comparable_sql(f"{p}.bank_reference")}
          AND c.currency = {p}.currency
          AND {is_unmatched_credit_sql("c")} AND coalesce(c.kind, 'payment') = 'payment'
          AND {p}.payment_id <> ALL(c.freed_from) AND c.part_of IS NULL AND NOT owner.at_wrong_bank
          AND coalesce(owner.shop_id = {p}.shop_id, {_accepts_unassigned_sql(p)}))"""
    unsent = unsent_refunds_sql(p)
    return f"CAST({p}.amount_minor - coalesce({unsent}, 0) - coalesce({credited}, 0) AS bigint)"


class Due(NamedTuple):
    """What a buyer has yet to transfer, and by when; `expires_at` is None if the order does not expire."""

    amount_minor: int
    expires_at: datetime | None


def read_due(connection: Connection, payment_id: UUID) -> Due:
    """Return what is due for an unpaid transfer order, whether or not it has instructions."""
    row = connection.execute(
        text(f"""
            SELECT {due_sql("p")} AS amount_minor,
                   CASE WHEN {lacks_timely_credit_sql("p")} THEN {deadline_sql("p")} END AS expires_at
            FROM payments AS p WHERE payment_id = :payment
        """),
        {"payment": payment_id},
    ).one()
    return Due(**row._asdict())


def find_payment_instructions(
    connection: Connection, orders: Collection[tuple[str, str]]
) -> dict[tuple[str, str], PaymentInstructions]:
    """Return instructions by (shop, order), for the orders that await a transfer to a known account."""
    rows = connection.execute(
        text(f"""
            SELECT p.shop_id, p.order_id, p.currency, p.bank_reference, account.*, {due_sql("p")} AS due_minor
            FROM unnest(CAST(:shops AS text[]), CAST(:orders AS text[])) AS given(shop_id, order_id)
            JOIN payments AS p ON (p.shop_id, p.order_id) = (given.shop_id, given.order_id)
            CROSS JOIN LATERAL (SELECT {_accepts_unassigned_sql("p")} AS accepts_unassigned) AS terms
            CROSS JOIN LATERAL ({_ACCOUNT}) AS account
            WHERE p.state = 'received' AND {is_unpaid_sql("p")}
              AND p.provider IS NULL
              AND NOT ({lacks_timely_credit_sql("p")} AND {deadline_sql("p")} < statement_timestamp())
        """),
        {"shops": [shop for shop, _ in orders], "orders": [order for _, order in orders]},
    )
    return {(row.shop_id, row.order_id): _instructions(row) for row in rows if row.due_minor > 0}


def _instructions(row: Row[Any]) -> PaymentInstructions:
    # An account's further currencies are registered as `NUMBER/USD`.
    number = row.account_key.removesuffix(f"/{row.currency}")
    iban = number if row.is_iban or (number != row.account_key and is_iban(number)) else None
    return PaymentInstructions(
        holder=row.holder,
        iban=iban,
        account_number=None if iban else number,
        bic=row.bic,
        bank_code=row.bank_code,
        amount=row.due_minor,
        currency=row.currency,
        reference=row.bank_reference,
        qr_text=_qr_text(row, iban) if iban and row.currency == "EUR" else None,
    )


def _qr_text(row: Row[Any], iban: str) -> str | None:
    """Return the content of an EPC QR code, version 2 in UTF-8; None if the guideline allows none."""
    # It starts a SEPA transfer, and may omit the BIC only within the EEA.
    if iban[:2] not in (SEPA_AREA if row.bic else EEA):
        return None
    compact = comparable(row.bank_reference)
    remittance = [compact] if is_creditor_reference(compact) else ["", row.bank_reference]
    amount = f"EUR{decimal_text(row.due_minor, 'EUR')}"
    content = "\n".join(["BCD", "002", "1", "SCT", row.bic or "", row.holder, iban, amount, "", *remittance])
    return content if row.due_minor <= _MAX_QR_MINOR and len(content.encode()) <= _MAX_QR_BYTES else None
