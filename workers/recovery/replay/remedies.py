"""Turn a replay's findings into the decisions that `recover report` lists."""

from collections.abc import Mapping
from typing import Final

from accounting.amounts import money
from schemas.inbound import INBOUND
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery.decisions import CHARGE_LOST_PAYMENT, Decision, DiscrepancyKind
from workers.recovery.replay.decisions import FindingKind, UnreproducedEvent

_OF_SELLER: Final = (
    "whoever has the shop's key may have kept an old password or account valid. Run `holdfast seller freeze`,"
    " and ask the seller which accounts and withdrawals in `holdfast seller show` are their own. Remove other"
    " accounts with `holdfast seller destination remove`, and reject other withdrawals with `holdfast"
    " withdrawal reject`; their money returns some minutes after payouts resume. If the lost request set a"
    " password or a passkey, run `holdfast seller reset-password`. Then run `holdfast seller unfreeze`, and"
    " have the seller repeat the lost request"
)
# By the queue of the lost event's type.
REMEDIES: Final[Mapping[str, str]] = {
    "payout.withdrawal": (
        "if the bank has paid it, run `holdfast recover import payout`; otherwise have the shop send it again"
        " under a new event id"
    ),
    "payout.seller": _OF_SELLER,
    "payment.intake": (
        "act within the newer order's protection period, or run `holdfast releases pause`. Have the shop send"
        " the lost order under a new id and reference. If its buyer's credit has funded the newer order, run"
        " `holdfast suspense undo`. Then give that credit to the resent order with `holdfast suspense"
        " assign`. If the newer order has no buyer, run `holdfast order cancel`. If its money is already"
        " released, instead run `holdfast clawback add` for its seller, and `holdfast seller credit` for the"
        " lost order's, who must be enrolled or have had another order"
    ),
    "escrow.dispute": (
        "have the shop check the order, and send the lost request under new ids. If the bank has paid its"
        " refund, run `holdfast recover import refund` instead. If a lost dispute's money has been released"
        " and the buyer is right, run `holdfast clawback add`, and have the shop pay the buyer"
    ),
    "payment.bank": (
        "compare both with the bank's statement. If the newer one is not on it, run `holdfast bank key"
        " revoke`. If both are, the sender has used one id twice: have it send the lost one again under an"
        " event id and a `statement_line` of its own"
    ),
}
_TRANSFER_TAKEN: Final = (
    "the newer request has the lost one's id at the bank, and is neither sent nor settled. Ask the bank"
    f" whether it has paid the lost one; treat a payment that it never got as rejected. {CHARGE_LOST_PAYMENT}"
)
_REFUSED_BY_GATE: Final = (
    "it was replayed before `holdfast migrate --finalize`. If the bank has paid a refund for the lost event,"
    " run `holdfast recover import refund`, with its --fee. Otherwise, if the event was accepted before the"
    " restore, have the shop send the same data under a new event id. Once the hold is released, a refund"
    " needs the shop's --refund-days"
)
_REPLAY_AGAIN: Final = "its id was taken after the replay: run `holdfast recover replay`, and look again"
_MAY_BE_FORGED: Final = (
    "no valid key verifies the lost event. If its sender has not sent it, ignore it. If its key was lost in"
    " the restore, add the key and run `holdfast recover replay`. If its key was revoked, treat it as"
    " displaced"
)
NOT_VERIFIED: Final = Decision(
    DiscrepancyKind.NOT_VERIFIED,
    "replay",
    "a relay of an earlier release ran it, and has not looked for displaced events",
    "run `holdfast recover replay`",
)


def to_decision(finding: UnreproducedEvent, at_bank: Mapping[str, ListedTransfer] | None) -> Decision:
    """Describe a finding; `at_bank` has the bank's transfers by their end-to-end ids, if it has answered."""
    subject = f"{finding.sender} {finding.lost.event_id}"
    if finding.kind is FindingKind.UNCHECKED:
        detail = f"the replay could not repeat {finding.lost}, so the seller may lack a passkey"
        return Decision(DiscrepancyKind.PASSKEY_NOT_RESTORED, subject, detail, _OF_SELLER)
    newer = f"newer, with its {finding.key}: {finding.later}"
    cause = newer if finding.gate_refusal is None else f"rejected in the replay: {finding.gate_refusal}"
    detail = f"lost: {finding.lost}\n{cause}"
    transfer = (at_bank or {}).get(finding.lost.transfer_id or "")
    if transfer is not None and transfer.status is not BankStatus.REJECTED:
        amount = money(transfer.amount_minor, transfer.currency)
        detail += f"\nthe bank has its transfer {transfer.end_to_end_id} of {amount}, {transfer.status}"
    elif finding.lost.transfer_id is not None and at_bank is not None:
        detail += "\nthe bank lists no payment for it"
    return Decision(DiscrepancyKind.EVENT_DISPLACED, subject, detail, _remedy(finding))


def transfer_with_taken_id(end_to_end_id: str) -> Decision:
    """Return the decision for such a transfer that is still open after operators have ended its data loss."""
    detail = "its request has displaced a lost one"
    return Decision(DiscrepancyKind.OTHER_ACCOUNT, end_to_end_id, detail, _TRANSFER_TAKEN)


def _remedy(finding: UnreproducedEvent) -> str:
    if finding.gate_refusal is not None:
        return _REFUSED_BY_GATE
    if finding.kind is FindingKind.DISPLACED_SINCE:
        return _REPLAY_AGAIN
    if finding.kind is FindingKind.UNAUTHENTICATED:
        return _MAY_BE_FORGED
    return (
        _TRANSFER_TAKEN if finding.is_transfer_taken else REMEDIES[INBOUND[finding.lost.type].HANDLING.queue]
    )
