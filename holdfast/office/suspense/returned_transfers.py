"""Suggests which transfer a credit returns, where a payment scheme has cut its id short."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from sqlalchemy import Connection, text

# ACH carries the fewest characters of an id.
_PREFIX: Final = 15
_WINDOWS: Final = re.compile(rf"(?=([0-9a-f]{{{_PREFIX}}}))")
_MAX_CANDIDATES: Final = 10
_IS_SENT: Final = """t.end_to_end_id >= given.prefix AND t.end_to_end_id < given.prefix || 'g'
                     AND t.state IN ('submitted', 'settled')"""
_SENT: Final = f"""
    SELECT given.prefix, sent.* FROM unnest(CAST(:prefixes AS text[])) AS given(prefix)
    CROSS JOIN LATERAL (
        SELECT t.end_to_end_id, CASE p.seller_id WHEN '' THEN 'shop payout' ELSE 'withdrawal' END AS what,
               p.shop_id AS shop, p.reference AS id, p.amount_minor AS amount, p.currency
        FROM transfers AS t JOIN payouts AS p ON p.payout_id = t.payout_id WHERE {_IS_SENT}
        UNION ALL
        SELECT t.end_to_end_id, 'refund', t.shop_id, t.refund_id, t.amount_minor, t.currency
        FROM refunds AS t WHERE {_IS_SENT}
        UNION ALL
        SELECT t.end_to_end_id, CASE WHEN r.refund_key IS NULL THEN 'returned credit' ELSE 'refund' END,
               r.shop_id, r.refund_id, t.amount_minor, t.currency
        FROM credit_returns AS t LEFT JOIN refunds AS r ON r.refund_key = t.refund_key WHERE {_IS_SENT}
    ) AS sent
"""


@dataclass(frozen=True, slots=True)
class QuotingCredit:
    """A credit in suspense, with every text in which the bank may quote an id; minor units."""

    texts: Sequence[str]
    amount_minor: int
    currency: str


@dataclass(frozen=True, slots=True)
class SentTransfer:
    """A transfer that has not come back; `id` is the shop's, and `amount` in minor units."""

    end_to_end_id: str
    what: str
    shop: str | None
    id: str | None
    amount: int
    currency: str


def find_returned_transfers(
    connection: Connection, credits_: Sequence[QuotingCredit]
) -> list[list[SentTransfer]]:
    """
    Return for each credit the transfers whose ids begin as one that it quotes, the nearest amount first.

    These are hints: ids that begin with a time can share a prefix, and the payee can quote an id too.
    """
    quoted = [_prefixes(credit.texts) for credit in credits_]
    sent: dict[str, list[SentTransfer]] = {}
    if prefixes := set[str]().union(*quoted):
        for row in connection.execute(text(_SENT), {"prefixes": sorted(prefixes)}):
            transfer = SentTransfer(
                end_to_end_id=row.end_to_end_id,
                what=row.what,
                shop=row.shop,
                id=row.id,
                amount=row.amount,
                currency=row.currency,
            )
            sent.setdefault(row.prefix, []).append(transfer)
    candidates_by_credit = []
    for credit, credit_prefixes in zip(credits_, quoted, strict=True):
        transfers = (transfer for prefix in credit_prefixes for transfer in sent.get(prefix, ()))
        candidates_by_credit.append(_fitting(credit, transfers))
    return candidates_by_credit


def _prefixes(texts: Sequence[str]) -> set[str]:
    # Banks wrap an id anywhere, and the text beside it may be hexadecimal too.
    return {prefix for quoted in texts for prefix in _WINDOWS.findall("".join(quoted.lower().split()))}


def _fitting(credit: QuotingCredit, transfers: Iterable[SentTransfer]) -> list[SentTransfer]:
    """Banks may deduct charges from a return, but never send back more."""
    fitting = [
        transfer
        for transfer in transfers
        if transfer.currency == credit.currency and transfer.amount >= credit.amount_minor
    ]
    return sorted(fitting, key=lambda transfer: (transfer.amount, transfer.end_to_end_id))[:_MAX_CANDIDATES]
