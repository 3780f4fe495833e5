"""Everything that is on record about one withdrawal or platform balance payout."""

from collections.abc import Sequence
from functools import partial
from typing import Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions.kinds import ActionKind, SubjectKind
from accounting.actions.store import is_agreed_sql
from holdfast.office.history.bank_trail import find_files
from holdfast.office.history.history import collect_history, find_events, read_rows, values_of
from holdfast.office.history.timeline import History, Row
from holdfast.office.payouts.actions import SHOP_PAYOUT_PROPOSED, WITHDRAWAL_REVIEWED
from ledger.accounts import NO_SELLER
from ledger.event_ids import debt_incurred_id, possible_event_ids
from ledger.ids import ShopId, derive_id, difference_id
from ledger.postings import PostingKind
from workers.payout.ids import other_event_ids, withdrawal_answer_id
from workers.payout.transfers.store import shop_payout_state_sql
from workers.query.records.status import find_withdrawal_statuses

_WITHDRAWALS: Final = """
    SELECT w.payout_id, w.withdrawal_id, w.event_id, w.seller_id, w.state, w.reason, w.amount_minor,
           w.currency, w.destination_id, d.masked AS destination, w.requested_at, w.reserved_at,
           w.pending_reason, w.over_limit, w.pending_until, w.decided_at, w.adopted_at
    FROM withdrawals AS w
    LEFT JOIN destinations AS d ON (d.shop_id, d.seller_id, d.destination_id)
                                 = (w.shop_id, w.seller_id, w.destination_id)
    WHERE w.shop_id = :shop AND w.withdrawal_id = :withdrawal
"""
_SCHEDULES: Final = """
    SELECT s.schedule_id, s.frequency AS interval, s.day, s.attempt_id, s.set_at, s.ended_at, s.end_reason
    FROM withdrawals AS w JOIN payout_schedules AS s USING (shop_id, seller_id, schedule_id)
    WHERE w.payout_id = ANY(CAST(:payouts AS uuid[]))
"""
_ATTEMPTS: Final = """
    SELECT attempt_id, state, requested_at, counted_at, decided_at
    FROM password_attempts WHERE attempt_id = ANY(CAST(:attempts AS uuid[]))
"""
_TRANSFERS: Final = """
    SELECT payout_id, end_to_end_id, state, reason, created_at, sent_at, submitted_at, settled_at,
           ended_at, refused_at, doubted_at, returned_minor, bank_said,
           CASE WHEN bank_said IS NOT NULL THEN touched_at END AS bank_said_at,
           EXISTS (SELECT FROM connector.transfers WHERE end_to_end_id = t.end_to_end_id) AS is_sent_by_file
    FROM transfers AS t WHERE payout_id = ANY(CAST(:payouts AS uuid[]))
"""
_IS_AGREED: Final = is_agreed_sql("'withdrawal ' || verdict", shop=":shop", withdrawal=":withdrawal")
_REVIEWS: Final = f"""
    SELECT payout_id, verdict, proposed_by, proposed_why, proposed_at, decided_by, decided_why, decided_at
    FROM withdrawal_reviews
    WHERE payout_id = ANY(CAST(:payouts AS uuid[])) AND (decided_at IS NOT NULL OR {_IS_AGREED})
"""
# First approvals that no longer count, found through the action that logged each.
_LAPSED: Final = """
    SELECT p.proposal_id, p.proposed_by, lapse.cause, lapse.lapsed_at
    FROM operator_actions AS a
    JOIN proposals AS p USING (proposal_id)
    CROSS JOIN LATERAL (
        SELECT 'it was rejected by ' || p.decided_by, p.decided_at WHERE p.state = 'rejected'
        UNION ALL
        SELECT 'it could not be executed', p.carried_out_at WHERE p.state = 'refused'
        UNION ALL
        SELECT 'it expired', p.expires_at
        WHERE p.state IN ('proposed', 'approved') AND p.expires_at <= statement_timestamp()
        UNION ALL
        SELECT 'its author is no longer an operator', max(o.removed_at) FROM operators AS o
        WHERE p.state = 'proposed' AND (o.name, o.login) = (p.proposed_by, p.proposed_login)
        HAVING bool_and(o.removed_at IS NOT NULL)
        ORDER BY 2 LIMIT 1
    ) AS lapse(cause, lapsed_at)
    WHERE a.subject = :subject AND a.action = :action ORDER BY lapse.lapsed_at
"""
_SHOP_PAYOUTS: Final = f"""
    SELECT p.payout_id, p.reference, p.source, p.amount_minor, p.currency, p.destination_id,
           d.masked AS destination, {shop_payout_state_sql("p")} AS state,
           p.proposed_by, p.proposed_why, p.proposed_at, p.decided_by, p.decided_why, p.decided_at
    FROM shop_payouts AS p
    LEFT JOIN destinations AS d ON (d.shop_id, d.seller_id, d.destination_id)
                                 = (p.shop_id, :nobody, p.destination_id)
    WHERE p.shop_id = :shop AND p.reference = :reference
"""
# The bank credits by which transfers came back, if they came back short at first.
_FURTHER_RETURNS: Final = """
    SELECT credit_id FROM bank_credits
    WHERE booked_as = 'transfer_return' AND end_to_end_id = ANY(CAST(:short AS text[]))
"""


def trace_withdrawal(connection: Connection, shop_id: ShopId, withdrawal_id: str, *, outbox: bool) -> History:
    """Collect the history of a withdrawal, with its destination masked, and what it waits for."""
    keys: Row = {"shop": shop_id, "withdrawal": withdrawal_id}
    read = partial(read_rows, connection, values=keys)
    withdrawals = read(_WITHDRAWALS)
    keys["payouts"] = payout_ids = values_of(withdrawals, "payout_id")
    keys["attempts"] = [derive_id("password_attempt", payout_id) for payout_id in payout_ids]
    schedules = read(_SCHEDULES)
    transfers = read(_TRANSFERS)
    keys["short"] = [row["end_to_end_id"] for row in transfers if row["returned_minor"] is not None]
    further = values_of(read(_FURTHER_RETURNS), "credit_id") if keys["short"] else []
    differences = [*map(difference_id, payout_ids), *further]
    statuses = find_withdrawal_statuses(connection, [(shop_id, withdrawal_id)], for_operators=True)
    return collect_history(
        connection,
        shop_id,
        SubjectKind.WITHDRAWAL,
        withdrawal_id,
        status=statuses.get((shop_id, withdrawal_id)),
        states={
            "withdrawals": withdrawals,
            "password_attempts": read(_ATTEMPTS),
            **({"payout_schedules": schedules} if schedules else {}),
            "withdrawal_reviews": read(_REVIEWS),
            "lapsed_proposals": _find_lapsed(connection, f"{shop_id}/{withdrawal_id}", WITHDRAWAL_REVIEWED),
            "transfers": transfers,
            "bank_files": find_files(connection, values_of(transfers, "end_to_end_id"), []),
        },
        causes=[*payout_ids, *differences],
        events=find_events(
            connection,
            shop_id,
            _event_ids(shop_id, withdrawal_id, payout_ids, differences),
            min(values_of(withdrawals, "requested_at"), default=None),
            type_="withdrawal.rejected",
            value=withdrawal_id,
        ),
        row_ids=[*payout_ids, *keys["attempts"]],
        outbox=outbox,
    )


def trace_shop_payout(connection: Connection, shop_id: ShopId, reference: str, *, outbox: bool) -> History:
    """Collect the history of a platform balance payout."""
    keys = {"shop": shop_id, "reference": reference, "nobody": NO_SELLER}
    payouts = read_rows(connection, _SHOP_PAYOUTS, keys)
    payout_ids = values_of(payouts, "payout_id")
    transfers = read_rows(connection, _TRANSFERS, {"payouts": payout_ids})
    files = find_files(connection, values_of(transfers, "end_to_end_id"), [])
    return collect_history(
        connection,
        shop_id,
        SubjectKind.SHOP_PAYOUT,
        reference,
        status=None,
        states={
            "shop_payouts": payouts,
            "lapsed_proposals": _find_lapsed(connection, f"{shop_id}/{reference}", SHOP_PAYOUT_PROPOSED),
            "transfers": transfers,
            "bank_files": files,
        },
        causes=payout_ids,
        events=[],
        row_ids=payout_ids,
        outbox=outbox,
    )


def _event_ids(
    shop_id: ShopId, withdrawal_id: str, payout_ids: Sequence[UUID], differences: Sequence[UUID]
) -> list[UUID]:
    """Return the ids of all events that may exist for a withdrawal."""
    answer_id = withdrawal_answer_id(shop_id, withdrawal_id)
    return [
        answer_id,
        *other_event_ids(answer_id),
        *possible_event_ids([*payout_ids, *differences]),
        *(
            debt_incurred_id(derive_id(kind, payout_id))
            for kind in (PostingKind.PAYOUT_ADVANCED, PostingKind.PAYOUT_OWED_LATE)
            for payout_id in payout_ids
        ),
    ]


def _find_lapsed(connection: Connection, subject: str, maker_action: ActionKind) -> list[Row]:
    return read_rows(connection, _LAPSED, {"subject": subject, "action": maker_action.name})
