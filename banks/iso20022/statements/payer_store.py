"""SQL for operators' requests to see who paid a credit. Only the connector can write an answer."""

import json
from typing import Final, NamedTuple

from sqlalchemy import Connection, text

PATIENCE_SECONDS: Final = 20
_IS_OVERDUE: Final = f"asked_at < clock_timestamp() - interval '{PATIENCE_SECONDS} seconds'"
_AT_ONCE: Final = 100


class PayerReply(NamedTuple):
    """`answer` is encrypted to the request's key, and None until the connector has written it."""

    answer: dict[str, str] | None
    is_overdue: bool


def insert_request(connection: Connection, reply_key: str, statement_line: str) -> None:
    """Ask for a credit's payer, unless that was done with this one-time key."""
    connection.execute(
        text("""
            INSERT INTO connector.payer_requests (reply_key, statement_line, asked_at)
            VALUES (:key, :line, clock_timestamp()) ON CONFLICT DO NOTHING
        """),
        {"key": reply_key, "line": statement_line},
    )


def find_reply(connection: Connection, reply_key: str, statement_line: str) -> PayerReply | None:
    row = connection.execute(
        text(f"""
            SELECT answer, {_IS_OVERDUE} AS is_overdue FROM connector.payer_requests
            WHERE (reply_key, statement_line) = (:key, :line)
        """),
        {"key": reply_key, "line": statement_line},
    ).one_or_none()
    return None if row is None else PayerReply(row.answer, row.is_overdue)


class PayerRequest(NamedTuple):
    """An open request, with its credit's encrypted payer if that is kept."""

    reply_key: str
    statement_line: str
    payer: bytes | None


def find_open_requests(connection: Connection) -> list[PayerRequest]:
    rows = connection.execute(
        text(f"""
            SELECT reply_key, statement_line,
                   (SELECT payer FROM connector.lines WHERE statement_line = r.statement_line) AS payer
            FROM connector.payer_requests AS r
            WHERE answer IS NULL AND NOT {_IS_OVERDUE} ORDER BY asked_at LIMIT {_AT_ONCE}
        """)
    )
    return [PayerRequest(**row._asdict()) for row in rows]


def write_answer(connection: Connection, reply_key: str, answer: dict[str, str]) -> None:
    connection.execute(
        text("UPDATE connector.payer_requests SET answer = CAST(:answer AS jsonb) WHERE reply_key = :key"),
        {"key": reply_key, "answer": json.dumps(answer)},
    )


def delete_old_payer_requests(connection: Connection) -> None:
    connection.execute(
        text(
            "DELETE FROM connector.payer_requests WHERE asked_at < clock_timestamp() - interval '10 minutes'"
        )
    )
