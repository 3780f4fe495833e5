"""SQL for the view `unverified_payees`: transfers whose id may belong to a payment that a restore lost."""

from collections.abc import Collection
from enum import StrEnum
from typing import NamedTuple

from sqlalchemy import Connection, text

from infra.postgres.arrays import text_array


class PayeeCheck(StrEnum):
    """Why the bank's payment under a transfer's id may not be that transfer; see the view."""

    DUE = "due"
    DIFFERS = "differs"
    UNSENT = "unsent"


class RecalledPayment(NamedTuple):
    """
    A payment that the connector has recalled; `is_open` is about Holdfast's transfer with its id.

    One that only a replay has found has no file, amount or currency.
    """

    end_to_end_id: str
    differs: bool
    file: str | None
    amount_minor: int
    currency: str
    is_open: bool


def find_payee_checks(connection: Connection, end_to_end_ids: Collection[str]) -> dict[str, PayeeCheck]:
    if not end_to_end_ids:
        return {}
    rows = connection.execute(
        text("""
            SELECT given.id, found.payee_check FROM unnest((SELECT CAST(:ids AS text[]))) AS given(id)
            CROSS JOIN LATERAL (
                SELECT payee_check FROM unverified_payees WHERE end_to_end_id = given.id
                ORDER BY payee_check = 'differs' DESC LIMIT 1) AS found
        """),
        {"ids": text_array(list(end_to_end_ids))},
    )
    return {row.id: PayeeCheck(row.payee_check) for row in rows}


def find_recalled_payments(connection: Connection) -> list[RecalledPayment]:
    """Return the recalled payments that went to another account, or have an open transfer's id."""
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, payee_check = 'differs', message_id, coalesce(amount_minor, 0),
                   coalesce(currency, ''), is_open
            FROM unverified_payees WHERE payee_check = 'differs' OR payee_check = 'due' AND is_open
            ORDER BY end_to_end_id
        """)
    )
    return [
        RecalledPayment(
            end_to_end_id=end_to_end_id,
            differs=differs,
            file=message_id,
            amount_minor=amount_minor,
            currency=currency,
            is_open=is_open,
        )
        for end_to_end_id, differs, message_id, amount_minor, currency, is_open in rows
    ]
