"""To-do items about payouts and other outgoing transfers."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.reconciliation.open_transfers import is_sent_transfer_sql
from holdfast.monitoring.alert_texts import action_of
from holdfast.office.payouts.commands import ApproveWithdrawal, RejectWithdrawal, ResolveWithdrawal
from holdfast.office.payouts.facts import NOT_CHECKED_IN_LISTS
from holdfast.office.payouts.platform_payout_commands import ResolveShopPayout
from holdfast.office.payouts.resolvable_transfers import find_resolvable
from holdfast.office.refunds.commands import ResolveRefund
from holdfast.office.suspense.return_commands import ResolveCreditReturn
from holdfast.office.todo_list import SHOP_AND_AMOUNT, Case, Overdue, TodoKind, cases_sql, object_sql
from workers.payout.gate.store import AWAITS_REVIEW
from workers.payout.withdrawals.reviews.decisions import summarize
from workers.payout.withdrawals.reviews.store import read_warnings


def _without_outcome(table: str, since: str, **given: str) -> str:
    """SQL for bank instructions with a conflicting bank response, or without any status for too long."""
    # As the commands that resolve it count: a transfer may wait for days before it is sent.
    since = f"coalesce(t.sent_at, {since})"
    return cases_sql(
        f"""{table} WHERE {is_sent_transfer_sql("t")} AND (
            t.doubted_at IS NOT NULL OR t.state <> 'submitted'
            AND {since} < statement_timestamp() - make_interval(secs => :unknown_seconds))""",
        since,
        "t.end_to_end_id",
        what="'transfer'",
        id="t.end_to_end_id",
        detail="""CASE WHEN t.doubted_at IS NULL THEN 'no status from the bank'
                       ELSE 'the bank reports another amount, or denies it' END""",
        **{"amount": "t.amount_minor", "currency": "t.currency"} | given,
    )


def _mark_too_early(connection: Connection, cases: Sequence[Case], overdue: Overdue) -> list[Case]:
    ids = [case.id for case in cases]
    resolvable = find_resolvable(connection, ids, unknown_seconds=overdue.unknown_seconds)
    too_early = "Too early to record: the bank may still report it"
    return [case if case.id in resolvable else replace(case, obstacle=too_early) for case in cases]


def _add_warnings(connection: Connection, cases: Sequence[Case], _overdue: Overdue) -> list[Case]:
    warnings = read_warnings(connection, [UUID(case.key) for case in cases])
    causes = {str(payout_id): summarize(its) for payout_id, its in warnings.items()}
    return [replace(case, detail=f"{case.detail}: {causes[case.key]}".removesuffix(": ")) for case in cases]


PAUSED: Final = TodoKind(
    name="paused",
    rank=70,
    title="Resume paused payouts",
    problem="Nothing is sent to the bank meanwhile.",
    remedy=action_of("HoldfastPayoutsPaused"),
    is_urgent=True,
    queries=[
        cases_sql(
            """(SELECT paused_at, shop_id FROM payout_pauses
                UNION ALL SELECT paused_at, '* shortfall' FROM shortfall_pauses) AS pauses""",
            "paused_at",
            "shop_id",
        )
    ],
    screen="/bank",
)
UNKNOWN_TRANSFERS: Final = TodoKind(
    name="unknown_transfers",
    rank=130,
    title="Ask the bank about transfers",
    problem="Their status is missing or contradictory.",
    remedy="Ask the bank in writing whether it paid them, and record its answer.",
    queries=[
        _without_outcome(
            "transfers AS t JOIN payouts USING (payout_id)",
            "t.created_at",
            variant="CASE source WHEN 'seller' THEN 'withdrawal' ELSE 'shop_payout' END",
            target="""jsonb_build_object('shop', shop_id,
                        CASE source WHEN 'seller' THEN 'withdrawal' ELSE 'reference' END, reference)""",
            **SHOP_AND_AMOUNT,
        ),
        _without_outcome(
            "refunds AS t",
            "requested_at",
            shop="shop_id",
            variant="'refund'",
            target=object_sql(shop="shop_id", refund="refund_id", dispute="nullif(origin, 'refund')"),
        ),
        _without_outcome(
            """credit_returns AS t JOIN bank_credits AS c USING (credit_id)
                       LEFT JOIN refunds AS r USING (refund_key)""",
            "t.created_at",
            shop="r.shop_id",
            variant="CASE WHEN refund_key IS NULL THEN 'return' ELSE 'refund' END",
            target=f"""CASE WHEN refund_key IS NULL THEN {object_sql(bank="bank_id", entry="statement_line")}
                               ELSE jsonb_build_object('shop', r.shop_id, 'refund', refund_id,
                                   'line', statement_line, 'dispute', nullif(origin, 'refund')) END""",
        ),
    ],
    buttons={
        "withdrawal": {ResolveWithdrawal: "Record outcome"},
        "shop_payout": {ResolveShopPayout: "Record outcome"},
        "refund": {ResolveRefund: "Record outcome"},
        "return": {ResolveCreditReturn: "Record outcome"},
    },
    complete=_mark_too_early,
)
REVIEWS: Final = TodoKind(
    name="reviews",
    rank=140,
    title="Review withdrawals",
    problem="They exceed a limit, or look suspicious.",
    remedy="Two operators approve or reject each. Those that wait only for their shop's limit can be"
    " approved together, from the shop's page.",
    queries=[
        cases_sql(
            """withdrawals
               WHERE state = 'pending' AND pending_reason = 'over_limit' AND over_limit IS NOT NULL""",
            "reserved_at",
            "payout_id",
            what="'withdrawal'",
            id="withdrawal_id",
            detail="'seller ' || seller_id",
            target=object_sql(shop="shop_id", withdrawal="withdrawal_id"),
            **SHOP_AND_AMOUNT,
        ),
        cases_sql(
            f"transfer_gate WHERE {AWAITS_REVIEW}",
            "created_at",
            "key",
            what="'withdrawal'",
            id="reference",
            detail="'seller ' || seller_id || ', accepted and held for review'",
            target=object_sql(shop="shop_id", withdrawal="reference"),
            **SHOP_AND_AMOUNT,
        ),
    ],
    buttons={None: {ApproveWithdrawal: "Approve", RejectWithdrawal: "Reject"}},
    complete=_add_warnings,
    footnote=NOT_CHECKED_IN_LISTS,
)
