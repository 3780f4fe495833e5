"""To-do items about refunds and disputes."""

from typing import Final

from accounting.facts import (
    is_funded_sql,
    is_unsent_refund_sql,
    left_of_refund_sql,
    owes_money_sql,
)
from accounting.reconciliation.manual_refund_store import (
    UNMATCHED_MANUAL_REFUNDS,
    fitting_debits_sql,
    is_overdue_sql,
)
from holdfast.office.history.reasons import explain_last_code
from holdfast.office.refunds.card_commands import CancelRefund, DismissCardRefund
from holdfast.office.refunds.commands import RetryRefund, SettleRefund
from holdfast.office.refunds.decision_commands import ResolveDispute
from holdfast.office.refunds.decision_store import UNMADE_CARD_REFUNDS
from holdfast.office.suspense.refund_commands import MatchRefund
from holdfast.office.todo_list import SHOP_AND_AMOUNT, TodoKind, cases_sql, object_sql
from workers.query.records.disputes import has_deduction_sql, lacks_line_sql

# For a dispute's refund `t` of the payment `p`: the provider's newest reversal of a chargeback of the order.
_DISPUTE_REVERSAL: Final = """
    SELECT l.line_id, l.changed_at FROM settlement_lines AS l
    WHERE t.origin = 'dispute' AND (l.provider, l.order_reference) = (p.provider, p.provider_reference)
      AND l.kind = 'chargeback_reversal' AND l.state = 'applied' AND NOT l.is_for_shop
    ORDER BY l.changed_at DESC LIMIT 1
"""
_REFUND: Final = "jsonb_build_object('shop', t.shop_id, t.origin, t.refund_id)"
# For a failed refund `t`, which was sent only once its order was funded.
_IS_CHARGED_BACK: Final = (
    f"(SELECT NOT ({is_funded_sql('p')}) FROM payments AS p WHERE p.payment_id = t.payment_id)"
)
_IS_OVERDUE_DISPUTE: Final = "opened_at < statement_timestamp() - make_interval(secs => :dispute_seconds)"


def _open_disputes(condition: str) -> str:
    return cases_sql(
        f"disputes WHERE state = 'open' AND ({condition}) ORDER BY opened_at",
        "opened_at",
        "dispute_key",
        what="'order'",
        shop="shop_id",
        id="order_id",
        detail="""CASE WHEN case_id IS NULL THEN 'dispute ' || dispute_id || ': ' || complaint
            ELSE complaint || ', frozen as ' || dispute_id END""",
        variant="CASE WHEN case_id IS NOT NULL THEN 'freeze' END",
        target=object_sql(shop="shop_id", dispute="dispute_id"),
    )


FAILED_REFUNDS: Final = TodoKind(
    name="failed_refunds",
    rank=150,
    title="Complete failed refunds",
    problem="The buyer has not been repaid, or your payment to them is unmatched.",
    remedy="Send them again, or record that you paid the buyer another way, and match that payment's debit.",
    variant_remedies={
        "charged_back": "Pay nothing for an order that was charged back, because its buyer has the money."
        " Unless they will pay again, run `holdfast order cancel`, even if the order is already cancelled."
    },
    queries=[
        cases_sql(
            f"refunds AS t WHERE state = 'failed' AND {owes_money_sql('t')}",
            "touched_at",
            "refund_key",
            what="'order'",
            id="order_id",
            detail=f"""CASE WHEN {_IS_CHARGED_BACK} THEN 'charged back, so do not pay ' ELSE '' END
                || 'refund ' || refund_id || coalesce(': ' || reason, '')""",
            variant=f"CASE WHEN {_IS_CHARGED_BACK} THEN 'charged_back' END",
            target=_REFUND,
            **SHOP_AND_AMOUNT | {"amount": left_of_refund_sql("t")},
        ),
        cases_sql(
            f"""({UNMATCHED_MANUAL_REFUNDS}) AS t CROSS JOIN LATERAL (
                    SELECT count(*) AS debits, min(bank_id) AS bank_id, min(statement_line) AS line,
                           max(booked_as) AS booked_as
                    FROM ({fitting_debits_sql("t")}) AS fitting) AS d
                WHERE (d.debits > 0 OR {is_overdue_sql("t")}) AND EXISTS (
                    SELECT FROM bank_accounts AS a
                    WHERE (a.currency, a.purpose) = (t.currency, 'clients')
                      AND a.added_at <= t.settled_at)""",
            "settled_at",
            "end_to_end_id",
            what="'order'",
            id="order_id",
            detail="""'refund ' || refund_id || ' was paid by hand: ' || CASE debits
                WHEN 0 THEN 'no debit has its amount'
                WHEN 1 THEN 'debit ' || line || ' has its amount'
                            || coalesce(', and is booked as ' || replace(booked_as, '_', ' '), '')
                ELSE debits || ' debits have its amount' END""",
            variant="'paid'",
            target=f"""{_REFUND} || CASE debits WHEN 1 THEN {object_sql(bank="d.bank_id", entry="line")}
                                    ELSE {object_sql()} END""",
            **SHOP_AND_AMOUNT,
        ),
    ],
    buttons={
        None: {RetryRefund: "Retry", SettleRefund: "Settle by hand"},
        "paid": {MatchRefund: "Match its debit"},
        "charged_back": {},
    },
    explain_detail=explain_last_code,
)
UNMADE_REFUNDS: Final = TodoKind(
    name="unmade_refunds",
    rank=160,
    title="Check card refunds at the provider",
    problem="Operators decided them over a day ago, and no notification or report shows that the shop has"
    " made them.",
    remedy="Look up each payment at the provider, and refund it there only if the refund is missing."
    " Dismiss one that the buyer has got.",
    queries=[
        cases_sql(
            UNMADE_CARD_REFUNDS,
            "a.acted_at + interval '1 day'",
            "t.refund_key",
            what="'order'",
            shop="t.shop_id",
            id="t.order_id",
            amount="t.amount_minor",
            currency="t.currency",
            detail="""t.origin || ' ' || refund_id || ', payment ' || p.provider_reference
                || ' at ' || p.provider""",
            target=_REFUND,
        )
    ],
    buttons={None: {DismissCardRefund: "Dismiss"}},
)
CARD_REFUNDS: Final = TodoKind(
    name="card_refunds",
    rank=170,
    title="Follow up card refunds and chargebacks",
    problem="They are unsettled after 14 days.",
    remedy="Ask the shop to make the refund. For frozen money, ask it to send the provider's latest"
    " notification with its sellers, or to resolve the freeze.",
    queries=[
        cases_sql(
            f"""refunds AS t JOIN payments AS p USING (payment_id)
               WHERE {is_unsent_refund_sql("t")} AND {owes_money_sql("t")} AND p.provider IS NOT NULL
                 AND p.charged_back_at IS NULL AND t.requested_at < statement_timestamp() - interval '14 days'
                 AND NOT EXISTS ({_DISPUTE_REVERSAL})""",
            "t.requested_at",
            "refund_key",
            what="'order'",
            shop="t.shop_id",
            id="t.order_id",
            amount=left_of_refund_sql("t"),
            currency="t.currency",
            detail="'refund ' || refund_id || ' at ' || provider",
            target=_REFUND,
        ),
        cases_sql(
            f"disputes AS d WHERE {lacks_line_sql('d')}",
            "awaits_line_since",
            "dispute_key",
            what="'order'",
            shop="shop_id",
            id="order_id",
            detail=f"""'card case ' || case_id || ', frozen as ' || dispute_id
                || CASE WHEN awaits_sellers THEN '; it names no seller' WHEN {has_deduction_sql("d")}
                   THEN '; the booked lines do not cover it' ELSE '; no line is booked' END""",
            variant="'freeze'",
            target=object_sql(shop="shop_id", dispute="dispute_id"),
        ),
    ],
    buttons={None: {SettleRefund: "Settle by hand", CancelRefund: "Cancel"}, "freeze": {}},
)
WON_DISPUTES: Final = TodoKind(
    name="won_disputes",
    rank=180,
    title="Cancel refunds of won disputes",
    problem="The provider has reversed the chargeback.",
    remedy="Unless the buyer is still owed the money, return it to the sellers with `holdfast refund"
    " cancel` and its option `--dispute`.",
    queries=[
        cases_sql(
            f"""refunds AS t JOIN payments AS p USING (payment_id)
                CROSS JOIN LATERAL ({_DISPUTE_REVERSAL}) AS won
                WHERE {is_unsent_refund_sql("t")} AND {owes_money_sql("t")}
                  AND p.charged_back_at IS NULL""",
            "won.changed_at",
            "refund_key",
            what="'order'",
            shop="t.shop_id",
            id="t.order_id",
            amount=left_of_refund_sql("t"),
            currency="t.currency",
            detail="""'dispute ' || refund_id || ': ' || provider
                || ' reversed its chargeback, line ' || line_id""",
            target=_REFUND,
        )
    ],
    buttons={None: {CancelRefund: "Cancel"}},
)
DISPUTES: Final = TodoKind(
    name="disputes",
    rank=260,
    title="Resolve open disputes",
    problem="Their money stays frozen.",
    remedy="Decide them, unless the shop does that itself. The freeze of a card refund or dispute is listed"
    " once it is overdue: end it only if the shop does not respond.",
    # A freeze normally ends without operators.
    queries=[_open_disputes(f"case_id IS NULL OR {_IS_OVERDUE_DISPUTE}")],
    alert_queries=[_open_disputes(_IS_OVERDUE_DISPUTE)],
    buttons={None: {ResolveDispute: "Resolve"}, "freeze": {ResolveDispute: "End the freeze"}},
)
