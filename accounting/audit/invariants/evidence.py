"""
Invariants that detect deleted rows: each posting and each event still has the row that caused it.

The other checks start from a row and look for its evidence, so they cannot see a deleted row. Postings and
events are in the hash chain and cannot be deleted with it.
"""

from dataclasses import dataclass
from typing import Final

from accounting.audit.invariants.check import OVERLAP, Check, listed
from accounting.audit.invariants.protection import latest_end_sql
from accounting.audit.invariants.signed_content import NOTICE_KEY
from accounting.derived_ids import attempt_suffix, derived_id, key_id
from ledger.accounts import HOUSE
from ledger.postings import PostingKind

_K = PostingKind


@dataclass(frozen=True, slots=True)
class _Cause:
    """Posting kinds, and a query for the id, shop, seller and currency of the rows that cause them."""

    kinds: tuple[PostingKind, ...]
    rows: str


# Holds have `holds_are_as_posted`, and bank lines are in the hash chain themselves.
_CAUSES: Final = (
    _Cause((_K.PAYMENT_RECEIVED,), "SELECT payment_id, shop_id, '', currency FROM payments"),
    _Cause(
        (_K.REFUND_RESERVED, _K.REFUND_RECOVERED, _K.REFUND_CANCELLED),
        f"""SELECT {derived_id("'refund_part:' || part.hold_id", "part.refund_key")},
                   r.shop_id, part.seller_id, r.currency
            FROM refund_parts AS part JOIN refunds AS r ON r.refund_key = part.refund_key""",
    ),
    _Cause(
        (_K.HELD_TAKEN_BACK, _K.REFUND_TAKEN_BACK),
        """SELECT t.part_id, h.shop_id, h.seller_id, h.currency
           FROM taken_parts AS t JOIN holds AS h ON (h.hold_id, h.payment_id) = (t.hold_id, t.payment_id)""",
    ),
    _Cause(
        (_K.CLAIM_TAKEN, _K.CLAIM_OWED, _K.FEE_RETURNED, _K.REFUND_CORRECTED),
        "SELECT claim_id, shop_id, seller_id, currency FROM claims",
    ),
    _Cause(
        (_K.CARD_FUNDED, _K.CARD_UNFUNDED),
        "SELECT movement_id, shop_id, '', currency FROM card_movements JOIN payments USING (payment_id)",
    ),
    _Cause(
        (
            _K.CARD_REFUND_REOPENED,
            _K.CARD_REFUND_OFFSET,
            _K.CARD_REFUND_CANCELLED,
            _K.CARD_SURPLUS_RECEIVED,
            _K.CARD_SURPLUS_RETURNED,
            _K.CARD_EXCESS_BORNE,
            _K.CARD_EXCESS_RETURNED,
        ),
        # `card_losses_count_once` compares the seller.
        """SELECT adjustment_id, shop_id, CAST(NULL AS text), currency
           FROM card_adjustments JOIN payments USING (payment_id)""",
    ),
    _Cause(
        (_K.SELLER_CREDITED, _K.SELLER_CREDITED_RECOVERED, _K.SELLER_CREDIT_NETTED, _K.CARRIED_OVER),
        "SELECT credit_key, shop_id, seller_id, currency FROM seller_credits",
    ),
    _Cause((_K.PAYOUT_RESERVED,), "SELECT payout_id, shop_id, seller_id, currency FROM withdrawals"),
    _Cause(
        (_K.FEES_PAYOUT_RESERVED, _K.RECOVERED_PAYOUT_RESERVED),
        "SELECT payout_id, shop_id, '', currency FROM shop_payouts",
    ),
    _Cause((_K.CREDIT_SENT_BACK,), f"SELECT return_id, '{HOUSE}', '', currency FROM credit_returns"),
)

_POSTINGS_HAVE_THEIR_ROWS: Final = f"""
    SELECT 'posting ' || p.posting_id || ' (' || p.kind || ' of ' || p.cause_id || ')' AS example,
           (cause.shop_id, cause.currency) IS DISTINCT FROM (p.shop_id, p.currency)
           OR (p.seller_id NOT IN ('', cause.seller_id)) IS TRUE AS broken
    FROM postings AS p
    LEFT JOIN ({" UNION ALL ".join(cause.rows for cause in _CAUSES)})
        AS cause(cause_id, shop_id, seller_id, currency) ON cause.cause_id = p.cause_id
    WHERE p.kind IN ({listed([kind for cause in _CAUSES for kind in cause.kinds])})
"""


@dataclass(frozen=True, slots=True)
class _Subject:
    """
    Event types, and the row that each such event `e` is about.

    `key` is the field that names the row, `joins` finds it, and `agrees` is true if it matches the event.
    With `answer`, only the event whose id derives from that prefix and the key has a row: invalid and
    conflicting requests are rejected without one.
    """

    types: tuple[str, ...]
    key: str
    joins: str
    agrees: str
    answer: str | None = None


def _by_key(table: str, key: str) -> str:
    return f"LEFT JOIN {table} AS r ON (r.shop_id, r.{key}) = (e.shop_id, e.data ->> '{key}')"


_ORDER: Final = _by_key("payments", "order_id")
_DISPUTE: Final = _by_key("disputes", "dispute_id")
_REFUND: Final = _by_key("refunds", "refund_id") + " AND r.origin = 'refund'"
_WITHDRAWAL: Final = _by_key("withdrawals", "withdrawal_id")
_HOLD_ID: Final = "CAST(e.data ->> 'hold_id' AS uuid)"
_SAME_ORDER: Final = "r.order_id = e.data ->> 'order_id'"
_SAME_REJECTION: Final = "r.state = 'rejected' AND r.reason = e.data ->> 'reason'"
_LOSS_WITHDRAWN: Final = key_id("answer:loss.withdrawn", "r.shop_id", "r.order_id", "r.loss_id")
_RESOLUTION: Final = key_id("answer:dispute.resolved", "r.shop_id", "r.dispute_id")

# Accepted orders and holds are left to their postings, which are cheaper to compare.
_POSTPONED_HOLDS: Final = """
    CROSS JOIN json_to_recordset(e.data -> 'holds') AS part(hold_id uuid, release_at timestamptz)
    LEFT JOIN holds AS r ON r.hold_id = part.hold_id"""
_IS_NOT_DUE_EARLIER: Final = f"{latest_end_sql('r')} >= part.release_at"
_ENDINGS: Final = """
    SELECT hold_id, max(occurred_at) AS at
    FROM emitted CROSS JOIN json_to_recordset(data -> 'holds') AS part(hold_id uuid)
    WHERE type = 'postponement.ended' GROUP BY hold_id"""

_SUBJECTS: Final = (
    _Subject(("order.rejected",), "order_id", _ORDER, _SAME_REJECTION, answer="order_answer"),
    # An order stays charged back until it is credited again; operators may then undo that match.
    _Subject(
        ("order.unfunded",),
        "order_id",
        f"""{_ORDER} LEFT JOIN (
                SELECT DISTINCT unnest(freed_from) AS payment_id FROM bank_credits WHERE freed_from <> '{{}}'
            ) AS freed ON freed.payment_id = r.payment_id""",
        "coalesce(r.charged_back_at, r.funded_at) IS NOT NULL OR freed.payment_id IS NOT NULL",
    ),
    _Subject(
        ("dispute.accepted",),
        "dispute_id",
        _DISPUTE,
        f"""{_SAME_ORDER} AND (r.state = 'resolved' OR e.event_id <> {_RESOLUTION} AND r.state = coalesce((
            SELECT 'cancelled' FROM payments
            WHERE (shop_id, order_id) = (r.shop_id, r.order_id) AND cancelled_at IS NOT NULL), 'open'))""",
    ),
    _Subject(("order.closed",), "order_id", _ORDER, "r.cancelled_at IS NOT NULL"),
    _Subject(
        ("hold.scheduled",),
        "hold_id",
        f"LEFT JOIN holds AS r ON r.hold_id = {_HOLD_ID}",
        """coalesce(r.delivered_at, r.period_started_at, r.renewed_at) IS NOT NULL
           AND (r.starts_at_funding IS NULL
                OR r.release_at >= CAST(e.data ->> 'release_at' AS timestamptz))""",
    ),
    # A reported date stands, unless operators have ended that hold's postponement since.
    _Subject(
        ("postponement.accepted",),
        "order_id",
        f"{_POSTPONED_HOLDS} LEFT JOIN ({_ENDINGS}) AS ended ON ended.hold_id = part.hold_id",
        f"{_IS_NOT_DUE_EARLIER} OR ended.at > e.occurred_at - {OVERLAP}",
    ),
    _Subject(
        ("postponement.ended",),
        "order_id",
        _POSTPONED_HOLDS,
        f"{_IS_NOT_DUE_EARLIER} AND r.postponed_until IS NOT NULL",
    ),
    _Subject(("dispute.rejected",), "dispute_id", _DISPUTE, _SAME_REJECTION, answer="answer:dispute.opened"),
    _Subject(
        ("hold.frozen",),
        "dispute_id",
        f"{_DISPUTE} LEFT JOIN dispute_holds AS f"
        f" ON f.dispute_key = r.dispute_key AND f.hold_id = {_HOLD_ID}",
        "f.hold_id IS NOT NULL",
    ),
    _Subject(("refund.accepted",), "refund_id", _REFUND, f"{_SAME_ORDER} AND r.state <> 'rejected'"),
    _Subject(("refund.rejected",), "refund_id", _REFUND, _SAME_REJECTION, answer="answer:refund.requested"),
    _Subject(
        ("loss.accepted",),
        "loss_id",
        f"{_by_key('losses', 'loss_id')} AND {_SAME_ORDER}",
        f"CASE e.event_id WHEN {_LOSS_WITHDRAWN} THEN r.withdrawn_at ELSE r.assigned_at END IS NOT NULL",
    ),
    # Notices with the same content share a row.
    _Subject(
        ("notice.accepted",),
        "case_id",
        f"""LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || e.shop_id, e.data ->> 'event_id')
            LEFT JOIN card_notices AS r ON r.notice_key = {NOTICE_KEY}""",
        f"r.case_id = e.data ->> 'case_id' AND (e.data ->> 'order_id' IS NULL OR {_SAME_ORDER})",
    ),
    # Operators can import a rejected withdrawal after a restore, so only its existence is certain.
    _Subject(
        ("withdrawal.rejected",),
        "withdrawal_id",
        _WITHDRAWAL,
        "r.payout_id IS NOT NULL",
        answer="withdrawal_answer",
    ),
    _Subject(
        ("withdrawal.pending",),
        "withdrawal_id",
        _WITHDRAWAL,
        "e.data ->> 'until' IS NULL OR r.pending_until >= CAST(e.data ->> 'until' AS timestamptz)",
    ),
    _Subject(
        ("payout.submitted",),
        "withdrawal_id",
        "LEFT JOIN transfers AS r ON r.end_to_end_id = e.data ->> 'end_to_end_id'",
        "r.state <> 'ready'",
    ),
)
_EVENT_TYPES: Final = listed(list({type_ for subject in _SUBJECTS for type_ in subject.types}))


def _events_of(subject: _Subject) -> str:
    key = f"(e.data ->> '{subject.key}')"
    has_row = f"e.event_id = {key_id(subject.answer, 'e.shop_id', key)}" if subject.answer else "true"
    return f"""
        SELECT e.type || ' of ' || e.shop_id || '/' || {key} AS example,
               ({subject.agrees}) IS NOT TRUE AS broken
        FROM emitted AS e {subject.joins}
        WHERE e.type IN ({listed(subject.types)}) AND {has_row}
    """


_EVENTS_HAVE_THEIR_ROWS: Final = f"""
    WITH emitted AS MATERIALIZED (
        SELECT event_id, shop_id, type, occurred_at, data FROM events WHERE type IN ({_EVENT_TYPES})
    )
    {" UNION ALL ".join(map(_events_of, _SUBJECTS))}
"""

_REFUND_ATTEMPT: Final = derived_id("'refund_attempt' || " + attempt_suffix("r"), "r.refund_key")
_REFUND_RETURN: Final = derived_id(
    "'refund_return' || chr(58) || b.refund_attempt || chr(58) || b.refund_key", "b.credit_id"
)

# The bank is instructed from these columns before any posting or event repeats them. Under another
# end-to-end id it would pay again, and against another order it would pay another buyer.
_REFUNDS_RETURN_THEIR_ORDERS: Final = f"""
    SELECT 'refund ' || r.shop_id || '/' || r.refund_id AS example,
           (p.shop_id, p.order_id, p.currency) IS DISTINCT FROM (r.shop_id, r.order_id, r.currency)
           OR h.payment_id IS DISTINCT FROM r.payment_id
           OR r.end_to_end_id IS DISTINCT FROM replace(
               CAST(CASE r.attempt WHEN 0 THEN r.refund_key ELSE {_REFUND_ATTEMPT} END AS text), '-', '')
           AS broken
    FROM refunds AS r
    LEFT JOIN payments AS p ON p.payment_id = r.payment_id
    LEFT JOIN refund_parts AS part ON part.refund_key = r.refund_key
    LEFT JOIN holds AS h ON h.hold_id = part.hold_id
    WHERE r.state <> 'rejected'
    UNION ALL
    SELECT 'return ' || b.return_id,
           b.return_id <> {_REFUND_RETURN} OR b.end_to_end_id <> replace(CAST(b.return_id AS text), '-', '')
           OR b.currency <> r.currency OR b.refund_attempt > r.attempt
           OR sum(b.amount_minor) OVER (PARTITION BY b.refund_key, b.refund_attempt) > r.amount_minor
    FROM credit_returns AS b JOIN refunds AS r ON r.refund_key = b.refund_key
"""

CHECKS: Final = (
    Check(
        4,
        "refunds_return_their_orders",
        "each refund goes to the buyer of its own order, in its currency, under its derived id",
        _REFUNDS_RETURN_THEIR_ORDERS,
    ),
    Check(
        6,
        "postings_have_their_rows",
        "the order, refund, clawback or payout behind a posting exists, with that shop, seller and currency",
        _POSTINGS_HAVE_THEIR_ROWS,
    ),
    Check(
        8,
        "events_have_their_rows",
        "each dispute, refund, notice, withdrawal or rejection that a shop was sent exists as reported",
        _EVENTS_HAVE_THEIR_ROWS,
    ),
)
