"""Turn a replay's findings into the decisions that `recover report` lists."""

from collections.abc import Mapping
from typing import Final

from accounting.amounts import money
from schemas.inbound import INBOUND
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery.decisions import Decision, DiscrepancyKind
from workers.recovery.replay.decisions import FindingKind, UnreproducedEvent

_OF_SELLER: Final = (
    "freeze the seller, and ask them which of their accounts, password and withdrawals are their own. Remove"
    " other accounts, reject other withdrawals, and reset the password if in doubt. Then unfreeze the seller,"
    " who repeats the lost request"
)
# By the queue of the lost event's type. docs/operate/lost-events.md has the commands.
REMEDIES: Final[Mapping[str, str]] = {
    "payout.withdrawal": (
        "if the bank has paid it, run `holdfast recover import payout`; otherwise its seller withdraws again"
    ),
    "payout.seller": _OF_SELLER,
    "payment.intake": (
        "have the shop send the lost order under a new id and reference, and give it its buyer's credit with"
        " `holdfast suspense assign`, after `suspense undo` if that has funded the newer order"
    ),
    "escrow.dispute": (
        "have the shop check the order, and send the lost request under new ids. If the bank has paid its"
        " refund, run `holdfast recover import refund` instead"
    ),
    "payment.bank": (
        "compare both with the bank's statement. If the newer one is not on it, revoke the bank's key. If"
        " both are, the lost one must be sent again under an event id and entry id of its own"
    ),
}
_TRANSFER_TAKEN: Final = (
    "the newer request has the lost one's id at the bank, and is neither sent nor settled. Fail it with"
    " `resolve --not-paid`. If the bank has paid the lost one, charge that to its seller with `holdfast"
    " clawback add`, book the bank's debit with `holdfast book write-off`, and have the shop repay you"
)
_REFUSED_BY_GATE: Final = (
    "if the bank has paid a refund for the lost event, run `holdfast recover import refund`. Otherwise, if"
    " the event was accepted before the restore, have the shop send the same data under a new event id"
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
