"""
Rows match their signed events: the content hash is recomputed from each row's columns.

The fields are spelled here again, so that the audit does not depend on the models in `schemas/`.
tests/unit/accounting/audit/test_signed_content.py holds the two equal.
"""

from typing import Final

from accounting.audit.invariants.check import Check
from accounting.derived_ids import key_id

# As schemas/event_data.py hashes: the type, a line feed, and compact JSON of the validated fields in order.
_HASH: Final = "sha256(convert_to('{type}' || chr(10) || '{{' || {fields} || '}}', 'UTF8'))"


def _text(name: str, column: str) -> str:
    return f"""'"{name}":' || CAST(to_json({column}) AS text)"""


def _number(name: str, column: str) -> str:
    return f"""'"{name}":' || {column}"""


def _day(name: str, column: str) -> str:
    return f"""'"{name}":"' || to_char({column}, 'YYYY-MM-DD') || '"'"""


def _instant(name: str, column: str) -> str:
    utc = f"{column} AT TIME ZONE 'UTC'"
    return f"""
        '"{name}":"' || to_char({utc}, 'YYYY-MM-DD"T"HH24:MI:SS')
        || CASE to_char({utc}, 'US') WHEN '000000' THEN '' ELSE to_char({utc}, '.US') END || 'Z"'
    """


def _if_given(field: str) -> str:
    """Return SQL to append to the field before it; a field whose column is null adds nothing."""
    return f" || coalesce(',' || {field}, '')"


def _content_hash(type_: str, *fields: str) -> str:
    return _HASH.format(type=type_, fields=" || ',' || ".join(fields))


def _order_hash(*fields: str) -> str:
    """Hash an order's fields, followed by those of its provider if it has one."""
    card = " || ',' || ".join(
        ("''", _text("provider", "provider"), _text("provider_reference", "provider_reference"))
    )
    return _content_hash("order.paid", *fields[:-1], f"{fields[-1]} || coalesce({card}, '')")


_ORDER: Final = (
    _text("order_id", "order_id"),
    _text("buyer_id", "buyer_id"),
    _number("amount", "amount_minor"),
    _text("currency", "currency"),
    _instant("paid_at", "paid_at"),
    _text("bank_reference", "bank_reference"),
    _number("splits", "CAST(splits AS text)"),
)
_LINE: Final = (
    _text("bank_reference", "bank_reference"),
    _number("amount", "amount_minor"),
    _text("currency", "currency"),
    _instant("booked_at", "booked_at"),
    _text("statement_line", "statement_line"),
)
_OTHER_REFERENCES: Final = _if_given(_text("other_references", "string_to_array(other_references, ' ')"))
_CLOSED: Final = (_text("account", "account"), _text("statement_id", "statement_id"))
_SEQUENCE: Final = (_number("sequence", "sequence"),)
_CLOSED_WITH: Final = (
    _day("from_", "first_day"),
    _day("to", "last_day"),
    _text("currency", "currency"),
    _number("opening", "opening_minor"),
    _number("closing", "closing_minor"),
    _number("credits", "credits_minor"),
    _number("debits", "debits_minor"),
    _number("entries", "entries"),
)
_WITHDRAWAL: Final = (
    _text("withdrawal_id", "withdrawal_id"),
    _text("seller_id", "seller_id"),
    _number("amount", "amount_minor"),
    _text("currency", "currency"),
    _text("destination_id", "destination_id") + _if_given(_text("schedule_id", "schedule_id")),
)
# For a row of `payout_schedules`.
SCHEDULE_HASH: Final = _content_hash(
    "seller.schedule_set",
    *(_text(name, name) for name in ("schedule_id", "seller_id", "destination_id", "currency")),
    _text("interval", "frequency") + _if_given(_number("day", "day")),
)

# For a row of `seller_credits`.
CREDIT_HASH: Final = _content_hash(
    "credit.requested",
    _text("credit_id", "credit_id"),
    _text("seller_id", "seller_id"),
    _number("amount", "amount_minor"),
    _text("currency", "currency"),
    _text("reason", "reason"),
)

# For the row `p` of `payments`.
CANCELLATION_HASH: Final = _content_hash("order.cancelled", _text("order_id", "p.order_id"))

# For the row `l` of `seller_links`.
LINK_HASH: Final = _content_hash(
    "seller.link_requested",
    _text("link_id", "l.link_id"),
    _text("seller_id", "l.seller_id"),
    _text("return_url", "l.return_url") + _if_given(_text("locale", "l.locale")),
)

# Applies only since messages have been stored: earlier releases hashed differently.
_SINCE: Final = "coalesce({moment} > (SELECT signed_since FROM deployment), false)"

# `protection_days` is optional in an order; the default comes from the shop's terms.
_ROWS_SAY_WHAT_WAS_SIGNED: Final = f"""
    SELECT 'order ' || shop_id || '/' || order_id AS example,
           {_SINCE.format(moment="received_at")} AND content_hash NOT IN (
               {_order_hash(*_ORDER)},
               {_order_hash(*_ORDER, _number("protection_days", "protection_days"))}
           ) AS broken
    FROM payments
    UNION ALL
    SELECT 'credit ' || bank_id || '/' || statement_line,
           {_SINCE.format(moment="received_at")}
           AND content_hash <> {_content_hash("bank.credited", *_LINE[:-1], _LINE[-1] + _OTHER_REFERENCES)}
    FROM bank_credits WHERE part_of IS NULL
    UNION ALL
    SELECT 'debit ' || bank_id || '/' || statement_line,
           {_SINCE.format(moment="received_at")}
           AND content_hash <> {_content_hash("bank.debited", *_LINE, _text("reason", "reason"))}
    FROM bank_debits WHERE part_of IS NULL
    UNION ALL
    -- Not every bank numbers its statements.
    SELECT 'statement ' || bank_id || '/' || statement_id,
           {_SINCE.format(moment="received_at")} AND content_hash NOT IN (
               {_content_hash("bank.statement_closed", *_CLOSED, *_CLOSED_WITH)},
               {_content_hash("bank.statement_closed", *_CLOSED, *_SEQUENCE, *_CLOSED_WITH)}
           )
    FROM bank_statements
    UNION ALL
    SELECT 'withdrawal ' || shop_id || '/' || withdrawal_id,
           {_SINCE.format(moment="requested_at")}
           AND content_hash <> {_content_hash("withdrawal.requested", *_WITHDRAWAL)}
    FROM withdrawals
"""

_VERDICT: Final = _content_hash(
    "seller.verification_changed",
    _text("seller_id", "seller_id"),
    _text("status", "status"),
    _instant("decided_at", "decided_at"),
    f"{_text('reference', 'reference')} || coalesce(',' || {_instant('valid_until', 'valid_until')}, '')",
)
# The safeguard log accepts a new verdict without an operator action if it names an event.
_VERDICTS_WERE_SIGNED: Final = f"""
    SELECT 'verdict ' || shop_id || '/' || v.event_id AS example,
           (i.content_hash, i.answer_id, answer.type)
           IS DISTINCT FROM ({_VERDICT}, verdict_id, 'seller.accepted') AS broken
    FROM seller_verdicts AS v
    LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || shop_id || '#compliance', v.event_id)
    LEFT JOIN LATERAL (SELECT type FROM events WHERE event_id = v.verdict_id) AS answer ON true
    WHERE v.event_id IS NOT NULL
"""

_LOSS: Final = (_text("loss_id", "loss_id"), _text("order_id", "order_id"))
_SHARES: Final = f"""'[' || (
    SELECT string_agg('{{' || {_text("seller_id", "seller_id")} || ','
                      || {_number("amount", "amount")} || '}}', ',' ORDER BY place)
    FROM ROWS FROM (json_to_recordset(shares) AS (seller_id text, amount bigint))
        WITH ORDINALITY AS share(seller_id, amount, place)
) || ']'"""
_ASSIGNMENT: Final = _content_hash("loss.assigned", *_LOSS, _number("shares", _SHARES))
# Both steps of a loss come from a signed event with this content, or from operators.
LOSSES_ARE_AUTHORIZED: Final = f"""
    SELECT step.type || ' ' || concat_ws('/', l.shop_id, l.order_id, l.loss_id) AS example,
           CASE WHEN step.event_id IS NOT NULL THEN i.content_hash IS DISTINCT FROM step.content_hash
                ELSE NOT EXISTS (
                    SELECT FROM operator_actions AS o
                    WHERE (o.action, o.subject, o.details ->> 'loss')
                        = (replace(step.type, '.', '_'), l.shop_id || '/' || l.order_id, l.loss_id)
                      AND (step.type = 'loss.withdrawn' OR CAST(o.details -> 'parts' AS jsonb) = (
                          SELECT jsonb_object_agg(seller_id, amount)
                          FROM json_to_recordset(l.shares) AS share(seller_id text, amount bigint)))) END
           OR l.waits_since IS NULL AND l.booked_as IS DISTINCT FROM
               CASE WHEN l.withdrawn_at IS NULL THEN 'standing' ELSE 'withdrawn' END AS broken
    FROM losses AS l
    CROSS JOIN LATERAL (VALUES
        ('loss.assigned', shares IS NOT NULL, assignment_event_id, {_ASSIGNMENT}),
        ('loss.withdrawn', withdrawn_at IS NOT NULL, withdrawal_event_id,
         {_content_hash("loss.withdrawn", *_LOSS)})
    ) AS step(type, is_taken, event_id, content_hash)
    LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || l.shop_id, step.event_id)
    WHERE step.is_taken
"""

_OPENING: Final = _content_hash(
    "dispute.opened",
    _text("dispute_id", "d.dispute_id"),
    _text("order_id", "l.order_id"),
    _text("reason", "d.complaint") + _if_given(_number("seller_ids", "listed.sellers")),
)
_RESOLUTION: Final = _content_hash(
    "dispute.resolved",
    _text("dispute_id", "d.dispute_id"),
    _number("refunds", "listed.refunds") + _if_given(_number("new_period", "d.new_period")),
)
# A dispute's shares name the sellers of its opening. Once it is lost, they and its refund add up to its
# resolution.
DISPUTE_SHARES_WERE_SIGNED: Final = f"""
    SELECT 'shares of dispute ' || l.shop_id || '/' || l.loss_id AS example,
           NOT coalesce(listed.fits, true)
           OR listed.is_lost IS NOT TRUE AND d.content_hash IS DISTINCT FROM {_OPENING}
           OR d.state = 'resolved' AND d.resolution_hash <> {_RESOLUTION}
           OR l.waits_since IS NULL
              AND CAST(l.booked_dispute_shares AS jsonb) IS DISTINCT FROM CAST(l.dispute_shares AS jsonb)
           AS broken
    FROM losses AS l JOIN payments AS p USING (shop_id, order_id)
    LEFT JOIN disputes AS d ON (d.shop_id, d.order_id, d.dispute_id) = (l.shop_id, l.order_id, l.loss_id)
    CROSS JOIN LATERAL (
        SELECT '[' || string_agg(CAST(to_json(share.seller_id) AS text), ',' ORDER BY place) || ']'
                   AS sellers,
               '[' || coalesce(string_agg(
                   '{{' || {_text("seller_id", "share.seller_id")} || ','
                   || {_number("amount", "(amount + refunded.minor)")}
                   {_if_given(_number("fee", "share.fee"))} || '}}', ',' ORDER BY place
               ) FILTER (WHERE kind = 'lost'), '') || ']' AS refunds,
               bool_or(kind = 'lost') AS is_lost,
               bool_and(CASE d.state WHEN 'resolved'
                            THEN kind IN ('won', 'lost') AND amount BETWEEN 0 AND h.amount_minor
                            ELSE kind = 'open' AND amount = h.amount_minor END IS TRUE
                        -- The refunded portion of the resolution's amount has that portion of its fee.
                        AND (refunded.minor = 0 OR kind <> 'lost' OR refunded.fee IS NOT DISTINCT FROM
                             div(share.fee * refunded.minor, nullif(amount + refunded.minor, 0)))) AS fits
        FROM ROWS FROM (
            json_to_recordset(l.dispute_shares) AS (seller_id text, kind text, amount bigint, fee bigint)
        ) WITH ORDINALITY AS share(seller_id, kind, amount, fee, place)
        LEFT JOIN holds AS h ON (h.payment_id, h.seller_id) = (p.payment_id, share.seller_id)
        CROSS JOIN LATERAL (
            SELECT coalesce(sum(part.amount_minor), 0) AS minor, sum(part.named_fee_minor) AS fee
            FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
            WHERE (r.shop_id, r.order_id, r.origin, r.refund_id, part.hold_id)
                = (l.shop_id, l.order_id, 'dispute', l.loss_id, h.hold_id)
        ) AS refunded
    ) AS listed
    WHERE coalesce(l.dispute_shares, l.booked_dispute_shares) IS NOT NULL
"""

_REQUEST: Final = _content_hash(
    "refund.requested",
    _text("refund_id", "r.refund_id"),
    _text("order_id", "r.order_id"),
    _number("refunds", "listed.refunds"),
)
# A card dispute's resolution may ask for more than it refunds, so its shares are hashed instead.
_NAMED_FEES_WERE_SIGNED: Final = f"""
    SELECT 'refund ' || r.shop_id || '/' || r.refund_id AS example,
           r.content_hash IS DISTINCT FROM CASE r.origin WHEN 'refund' THEN {_REQUEST} ELSE {_RESOLUTION} END
           AS broken
    FROM refunds AS r
    JOIN (
        SELECT refund_key, '[' || string_agg(
                   '{{' || {_text("seller_id", "seller_id")} || ','
                   || {_number("amount", "amount_minor") + _if_given(_number("fee", "named_fee_minor"))}
                   || '}}', ',' ORDER BY place) || ']' AS refunds
        FROM refund_parts WHERE place IS NOT NULL GROUP BY refund_key
    ) AS listed USING (refund_key)
    LEFT JOIN disputes AS d ON (d.shop_id, d.dispute_id) = (r.shop_id, r.refund_id)
    WHERE r.origin = 'refund' OR NOT EXISTS (
        SELECT FROM losses AS l
        WHERE (l.shop_id, l.order_id, l.loss_id) = (r.shop_id, r.order_id, r.refund_id)
          AND l.dispute_shares IS NOT NULL)
"""

_NOTICE: Final = _content_hash(
    "notice.reported",
    *(_text(name, f"n.{name}") for name in ("provider", "provider_reference", "case_id", "kind", "outcome")),
    _number("amount", "n.amount_minor"),
    _text("currency", "n.currency"),
    _instant("occurred_at", "n.occurred_at") + _if_given(_number("shares", _SHARES)),
)
# For the row `i` of `inbox`, and the event `e` that answers it.
NOTICE_KEY: Final = key_id("notice", "e.shop_id", "encode(i.content_hash, 'hex')")
# A rejected notice is signed too, so the answer counts. Retention deletes neither it nor the inbox row.
_NOTICES_WERE_SIGNED: Final = f"""
    SELECT 'notice ' || n.shop_id || '/' || n.event_id AS example,
           (i.content_hash, n.content_hash, n.notice_key, e.type)
           IS DISTINCT FROM ({_NOTICE}, i.content_hash, {NOTICE_KEY}, 'notice.accepted')
           OR n.sent_at > i.received_at
           OR n.order_id IS NOT NULL AND (p.provider, p.provider_reference, p.state)
              IS DISTINCT FROM (n.provider, n.provider_reference, 'received') AS broken
    FROM card_notices AS n
    LEFT JOIN inbox AS i ON (i.source, i.event_id) = ('/shops/' || n.shop_id, n.event_id)
    LEFT JOIN events AS e ON e.event_id = i.answer_id
    LEFT JOIN payments AS p ON (p.shop_id, p.order_id) = (n.shop_id, n.order_id)
"""

CHECKS: Final = (
    Check(
        6,
        "notices_were_signed",
        "each card notice matches an accepted, signed event in every field, and belongs to its own order",
        _NOTICES_WERE_SIGNED,
    ),
    Check(
        6,
        "named_fees_were_signed",
        "each refund that names a fee matches its request in every field",
        _NAMED_FEES_WERE_SIGNED,
    ),
    Check(
        6,
        "verdicts_were_signed",
        "each verdict that operators did not record matches an accepted, signed event in every field",
        _VERDICTS_WERE_SIGNED,
    ),
    Check(
        6,
        "rows_say_what_was_signed",
        "orders, bank lines and withdrawals match their signed events in every field",
        _ROWS_SAY_WHAT_WAS_SIGNED,
    ),
)
