"""
Where the money of an outgoing transfer is, for operators.

A transfer's state does not say that: it is `submitted` as soon as the ISO 20022 connector has it, which may
be days before any file leaves. The gate's stage says whether it has left, and the connector's journal how
far it has got since. Lists' filters and CSVs keep the state that shops see, so `submitted` ("Under way")
includes unsent payouts. The seller page shows "Processing" until the file has left.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from sqlalchemy import Connection, Row, text

from banks.iso20022.calendar_store import find_days_by_hand
from banks.iso20022.payments.gate_store import is_stopped_sql
from banks.iso20022.payments.upload_store import is_answered_sql
from banks.iso20022.transport.upload_stages import UploadStage
from infra.postgres.arrays import text_array
from infra.postgres.lookups import FENCE
from workers.payout.gate.decisions import UNSENT, GateReason, GateVerdict, TransferStage
from workers.payout.gate.store import gate_sql

# The stored name of the command that fails the payments which a signer left out.
LEFT_OUT_COMMAND: Final = "bank files left-out"


class Place(StrEnum):
    """Where a transfer is, from the farthest to the nearest."""

    OTHER_ACCOUNT = "other_account"  # debited, and the debit names another account than its file
    AT_BANK = "at_bank"
    NOT_DEBITED = "not_debited"  # the bank has debited only other payments of the file that was taken
    HELD_AT_BANK = "held_at_bank"
    MAYBE_AT_BANK = "maybe_at_bank"
    TAKEN = "taken"  # an operator has its file, and nothing shows that the bank has it
    UNCOLLECTED = "uncollected"  # its file is in the folder `out`
    FAILING = "failing"  # the connector has recorded its failure, which is not booked yet
    LEFT_OUT = "left_out"  # operators have recorded that the signer left it out of its file
    QUEUED = "queued"
    AWAITS_TAKE = "awaits_take"
    STOPPED = "stopped"  # unsent, until the stop ends
    CANCELLING = "cancelling"  # unsent, for good


_NOT_PAST_RETURN: Final = frozenset(
    {Place.MAYBE_AT_BANK, Place.FAILING, Place.QUEUED, Place.AWAITS_TAKE, Place.STOPPED, Place.CANCELLING}
)


@dataclass(frozen=True, slots=True)
class Whereabouts:
    """One transfer's place; minor units."""

    amount_minor: int
    currency: str
    place: Place
    # Why the gate does not let it leave. None for one that is stopped only with the rest of its file.
    stop: GateReason | None
    file: str | None
    taken_by: str | None
    # The code with which it is held at the bank, or has failed.
    code: str | None

    @property
    def can_be_stopped(self) -> bool:
        """Whether it may not have passed its point of no return."""
        return self.place in _NOT_PAST_RETURN


# The subqueries hide the arrays' length, so that PostgreSQL keeps the plans.
_TRANSFERS: Final = text(f"""
    SELECT given.id, coalesce(g.amount_minor, c.amount_minor) AS amount_minor,
           coalesce(g.currency, c.currency) AS currency, g.stage, g.verdict, g.reason AS stop,
           c.message_id, c.state, c.reason, c.hold_reason, c.is_mismatch, c.is_left_out
    FROM unnest((SELECT CAST(:ids AS text[]))) AS given(id)
    CROSS JOIN LATERAL (
        SELECT given.id AS end_to_end_id, true AS is_current
        UNION ALL
        SELECT part.end_to_end_id, part.refund_attempt = r.attempt
        FROM refunds AS r JOIN credit_returns AS part USING (refund_key)
        WHERE r.end_to_end_id = given.id AND r.by_credits {FENCE}
    ) AS t
    LEFT JOIN LATERAL {gate_sql("t")} AS g ON true
    LEFT JOIN LATERAL (
        SELECT amount_minor, currency, message_id, state, reason, hold_reason,
               state = 'settled' AND EXISTS (SELECT FROM connector.payee_mismatches
                                             WHERE end_to_end_id = t.end_to_end_id {FENCE}) AS is_mismatch,
               t.is_current AND state = 'rejected' AND is_cancelled AND EXISTS (
                   SELECT FROM operator_actions AS a JOIN proposals AS p USING (proposal_id)
                   WHERE a.subject = sent.message_id AND p.command = '{LEFT_OUT_COMMAND}'
                     AND a.details -> 'payments' @> to_jsonb(t.end_to_end_id) {FENCE}) AS is_left_out
        FROM connector.transfers AS sent WHERE end_to_end_id = t.end_to_end_id LIMIT 1
    ) AS c ON true
    WHERE g.is_open OR c.is_mismatch OR c.is_left_out ORDER BY t.end_to_end_id
""")
# Asked once for each file, because these conditions read its other payments.
_FILES: Final = text(f"""
    SELECT f.message_id, f.upload_stage, f.taken_by, f.out_name IS NOT NULL AS is_in_out,
           {is_answered_sql("f")} AS is_answered, {is_stopped_sql("f")} AS is_stopped,
           EXISTS (SELECT FROM connector.transfers
                   WHERE message_id = f.message_id AND state IN ('settled', 'returned')) AS is_debited
    FROM connector.payment_files AS f WHERE f.message_id = ANY(CAST(:ids AS text[]))
""")
_INCOMPLETE: Final = frozenset({UploadStage.STARTED, UploadStage.UPLOADED, UploadStage.UNKNOWN})


def find_whereabouts(
    connection: Connection, end_to_end_ids: Iterable[str | None]
) -> Mapping[str, Sequence[Whereabouts]]:
    """
    Return where transfers are, by end-to-end id; one is omitted if its final state says it all.

    A refund that is paid in parts has an item for each, the farthest first.
    """
    ids = sorted({id_ for id_ in end_to_end_ids if id_})
    transfers = connection.execute(_TRANSFERS, {"ids": text_array(ids)}).all() if ids else []
    if not transfers:
        return {}
    file_ids = sorted({transfer.message_id for transfer in transfers if transfer.message_id})
    files = {file.message_id: file for file in connection.execute(_FILES, {"ids": text_array(file_ids)})}
    is_by_hand = find_days_by_hand(connection) is not None
    found: dict[str, list[Whereabouts]] = {}
    for transfer in transfers:
        file = files.get(transfer.message_id)
        whereabouts = Whereabouts(
            amount_minor=transfer.amount_minor,
            currency=transfer.currency,
            place=_find_place(transfer, file, is_by_hand=is_by_hand),
            stop=GateReason(transfer.stop) if transfer.stop else None,
            file=transfer.message_id,
            taken_by=file.taken_by if file else None,
            code=transfer.reason if transfer.state == "rejected" else transfer.hold_reason,
        )
        found.setdefault(transfer.id, []).append(whereabouts)
    for parts in found.values():
        parts.sort(key=lambda part: list(Place).index(part.place))
    return found


def _find_place(transfer: Row[Any], file: Row[Any] | None, *, is_by_hand: bool) -> Place:
    if transfer.is_mismatch:
        return Place.OTHER_ACCOUNT
    if transfer.is_left_out:
        return Place.LEFT_OUT
    if transfer.stage in UNSENT:
        return _find_unsent_place(transfer, file, is_by_hand=is_by_hand)
    if transfer.stage == TransferStage.REJECTED:
        return Place.FAILING
    if transfer.stage == TransferStage.UNKNOWN:
        return Place.MAYBE_AT_BANK
    return _find_sent_place(transfer, file)


def _find_sent_place(transfer: Row[Any], file: Row[Any] | None) -> Place:
    if transfer.state == "pending" and transfer.hold_reason:
        return Place.HELD_AT_BANK
    if transfer.state == "pending" and file is not None and file.taken_by and file.is_debited:
        return Place.NOT_DEBITED
    return Place.AT_BANK if file is None or file.is_answered else _find_unanswered_place(file)


def _find_unsent_place(transfer: Row[Any], file: Row[Any] | None, *, is_by_hand: bool) -> Place:
    if transfer.verdict == GateVerdict.CANCEL:
        return Place.CANCELLING
    if transfer.verdict == GateVerdict.WAIT or (file is not None and file.is_stopped):
        return Place.STOPPED
    if is_by_hand and transfer.stage != TransferStage.HOLDFAST:
        return Place.AWAITS_TAKE
    return Place.QUEUED


def _find_unanswered_place(file: Row[Any]) -> Place:
    if file.upload_stage in _INCOMPLETE:
        return Place.MAYBE_AT_BANK
    if file.is_in_out:
        return Place.UNCOLLECTED
    return Place.TAKEN if file.taken_by else Place.AT_BANK
