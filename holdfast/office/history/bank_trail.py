"""Link statement entries and bank instructions to their orders and files."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.reconciliation.suspense import IS_OPEN_CREDIT, IS_OPEN_DEBIT
from banks.iso20022.payments.file_store import WAITS_IN_OUT
from banks.iso20022.payments.upload_store import waits_in_out_sql
from holdfast.office.history.history import read_rows, values_of
from holdfast.office.history.timeline import Row
from holdfast.office.payouts.whereabouts import Whereabouts, find_whereabouts
from ledger.ids import refund_attempt_id

_OF_A_LINE: Final = """
    bank_id AS bank, statement_line AS line, amount_minor AS amount, currency, account, bank_reference, text,
    end_to_end_id, entry_reference, kind, booked_as, statement_id, booked_at, received_at
"""
_LINES: Final = f"""
    SELECT 'credit' AS what, credit_id AS id, {_OF_A_LINE} FROM bank_credits WHERE {{credits}}
    UNION ALL
    SELECT 'debit', debit_id, {_OF_A_LINE} FROM bank_debits WHERE {{debits}}
    ORDER BY booked_at, line
"""
_SENT: Final = "t.state, t.reason, t.created_at, t.sent_at, t.ended_at"


@dataclass(frozen=True, slots=True)
class BankTrail:
    """Statement entries and the instruction that they confirm; `about` names their orders or withdrawal."""

    about: list[Row]
    instruction: Row | None
    lines: list[Row]
    statements: list[Row]
    files: list[Row]
    # The transfers that send these credits back from suspense to their payers, oldest first.
    returns: list[Row]


def trace_entry(connection: Connection, bank: str, entry: str) -> BankTrail | None:
    """Trace a statement entry to its order or withdrawal; None if the bank has not reported it."""
    chosen = "bank_id = :bank AND (statement_line = :line OR part_of = :line)"
    lines = read_rows(connection, _LINES.format(credits=chosen, debits=chosen), {"bank": bank, "line": entry})
    if not lines:
        return None
    # A payer can quote one of Holdfast's end-to-end ids, so only an entry that confirms the transfer counts.
    confirmed_id = lines[0]["booked_as"] in {"transfer", "transfer_return"} and lines[0]["end_to_end_id"]
    of_transfer = trace_transfer(connection, confirmed_id) if confirmed_id else None
    return of_transfer or _trail(connection, _find_orders_of(connection, lines), None, lines)


def trace_transfer(connection: Connection, end_to_end_id: str) -> BankTrail | None:
    """Trace a payout, refund or credit return by its end-to-end id; None if there is none."""
    instruction = _find_instruction(connection, end_to_end_id)
    if instruction is None:
        return None
    of = ("shop", "order", "withdrawal", "payout", "refund")
    about = [{name: instruction[name] for name in of if instruction[name]}] if instruction["shop"] else []
    return _trail(connection, about, instruction, _find_lines_of(connection, instruction))


def locate_transfers(connection: Connection, trail: BankTrail) -> Mapping[str, Sequence[Whereabouts]]:
    """Return where a trail's instruction and returns are, by end-to-end id, unless a state says it all."""
    transfers = [trail.instruction, *trail.returns] if trail.instruction else trail.returns
    return find_whereabouts(connection, [transfer["end_to_end_id"] for transfer in transfers])


def _trail(connection: Connection, about: list[Row], instruction: Row | None, lines: list[Row]) -> BankTrail:
    ids = [instruction["end_to_end_id"]] if instruction else []
    files = find_files(connection, ids, values_of(lines, "line"))
    return BankTrail(
        about=about,
        instruction=instruction,
        lines=lines,
        statements=_find_statements_of(connection, lines),
        files=files,
        returns=_find_returns_of(connection, lines),
    )


def _find_returns_of(connection: Connection, lines: Sequence[Row]) -> list[Row]:
    return read_rows(
        connection,
        f"""
        SELECT t.end_to_end_id, t.amount_minor AS amount, t.currency, {_SENT} FROM credit_returns AS t
        WHERE t.credit_id = ANY(CAST(:ids AS uuid[])) AND t.refund_key IS NULL ORDER BY t.created_at
        """,
        {"ids": [line["id"] for line in lines]},
    )


def _find_lines_of(connection: Connection, instruction: Row) -> list[Row]:
    """Return the statement lines that refer to an instruction: its debit and any returns."""
    # Uses the index of lines that prove instructions; lines not yet reconciled are in suspense.
    chosen = """
        end_to_end_id = :id AND booked_at > CAST(:since AS timestamptz) - interval '7 days'
        AND (booked_as IN ('transfer', 'transfer_return') OR {})
    """
    values = {"id": instruction["end_to_end_id"], "since": instruction["created_at"]}
    statement = _LINES.format(credits=chosen.format(IS_OPEN_CREDIT), debits=chosen.format(IS_OPEN_DEBIT))
    return read_rows(connection, statement, values)


def _find_instruction(connection: Connection, end_to_end_id: str) -> Row | None:
    """Return a payout, refund or credit return by its end-to-end id, or by that of one of its attempts."""
    found = read_rows(
        connection,
        f"""
        SELECT 'payout' AS what, t.end_to_end_id, p.amount_minor AS amount, p.currency, {_SENT},
               p.shop_id AS shop,
               CASE WHEN p.seller_id <> '' THEN p.reference END AS withdrawal,
               CASE WHEN p.seller_id = '' THEN p.reference END AS payout, CAST(NULL AS text) AS refund,
               CAST(NULL AS text) AS order
        FROM transfers AS t JOIN payouts AS p ON p.payout_id = t.payout_id WHERE t.end_to_end_id = :id
        UNION ALL
        SELECT CASE WHEN r.refund_key IS NULL THEN 'credit_sent_back' ELSE 'refund' END, t.end_to_end_id,
               t.amount_minor, t.currency, {_SENT}, r.shop_id, NULL, NULL, r.refund_id, r.order_id
        FROM credit_returns AS t LEFT JOIN refunds AS r ON r.refund_key = t.refund_key
        WHERE t.end_to_end_id = :id
        """,
        {"id": end_to_end_id},
    )
    return found[0] if found else _find_refund(connection, end_to_end_id)


def _find_refund(connection: Connection, end_to_end_id: str) -> Row | None:
    """Return a refund by the id of any of its attempts; those ids share a prefix with the refund's key."""
    try:
        lowest = UUID(end_to_end_id).hex[:12]
    except ValueError:
        return None
    for row in read_rows(
        connection,
        """
        SELECT 'refund' AS what, amount_minor AS amount, currency, state, reason, requested_at AS created_at,
               NULL AS sent_at, ended_at, shop_id AS shop, NULL AS withdrawal, NULL AS payout,
               refund_id AS refund, order_id AS order, refund_key, attempt
        FROM refunds WHERE refund_key BETWEEN CAST(:low AS uuid) AND CAST(:high AS uuid)
        """,
        {"low": lowest.ljust(32, "0"), "high": lowest.ljust(32, "f")},
    ):
        key = row.pop("refund_key")
        attempts = row.pop("attempt")
        if end_to_end_id in {refund_attempt_id(key, attempt) for attempt in range(attempts + 1)}:
            return {"end_to_end_id": end_to_end_id, **row}
    return None


def _find_orders_of(connection: Connection, lines: Sequence[Row]) -> list[Row]:
    """Return the orders that these statement entries fund or reverse."""
    return read_rows(
        connection,
        """
        SELECT shop_id AS shop, order_id AS order FROM payments WHERE payment_id IN (
            SELECT payment_id FROM bank_credits WHERE credit_id = ANY(CAST(:ids AS uuid[]))
            UNION ALL
            SELECT payment_id FROM bank_debits WHERE debit_id = ANY(CAST(:ids AS uuid[]))
                                                  OR credit_id = ANY(CAST(:ids AS uuid[])))
        ORDER BY shop_id, order_id
        """,
        {"ids": [line["id"] for line in lines]},
    )


def _find_statements_of(connection: Connection, lines: Sequence[Row]) -> list[Row]:
    """Return the closed statements that contain these entries."""
    return read_rows(
        connection,
        """
        SELECT bank_id AS bank, account, statement_id, sequence, first_day AS from, last_day AS to, currency,
               opening_minor AS opening, closing_minor AS closing, closed_at
        FROM bank_statements WHERE (bank_id, statement_id) IN (
            SELECT * FROM unnest(CAST(:banks AS text[]), CAST(:statements AS text[])))
        ORDER BY last_day, statement_id
        """,
        {
            "banks": [line["bank"] for line in lines],
            "statements": [line["statement_id"] for line in lines],
        },
    )


def find_files(connection: Connection, end_to_end_ids: Sequence[str], lines: Sequence[str]) -> list[Row]:
    """Return the payment files that carried these instructions, and the files that reported these lines."""
    return read_rows(
        connection,
        f"""
        SELECT DISTINCT f.message_id AS file, 'paid by' AS what,
               coalesce(f.handed_over_at, f.created_at) AS at,
               coalesce(CASE t.state WHEN 'pending' THEN 'held at the bank with ' || t.hold_reason END,
                        CASE WHEN {waits_in_out_sql("f")} THEN '{WAITS_IN_OUT}' END, f.sentence,
                        'taken by ' || f.taken_by, '') AS reason
        FROM connector.transfers AS t JOIN connector.payment_files AS f ON f.message_id = t.message_id
        WHERE t.end_to_end_id = ANY(CAST(:ids AS text[]))
        UNION
        SELECT f.file, 'told by', f.received_at, coalesce(f.sentence, '')
        FROM connector.lines AS l JOIN connector.received_files AS f ON f.file = l.file
        WHERE l.statement_line = ANY(CAST(:lines AS text[]))
        ORDER BY at, file
        """,
        {"ids": list(end_to_end_ids), "lines": list(lines)},
    )
