"""What operators are shown: the transfers that a stop caught or missed, and those that its end lets go."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, cast

from sqlalchemy import Connection

from accounting.actions.result import Result
from accounting.amounts import money
from banks.iso20022.payments.take_store import find_stopped_takes
from workers.payout.gate.decisions import UNSENT, GateVerdict, OpenTransfer, TransferStage

_NAMED_AT_MOST: Final = 20


def with_stop_report(connection: Connection, result: Result, covered: Iterable[OpenTransfer]) -> Result:
    """
    Add to a stop's result which of the transfers that it covers are stopped, and which the bank may have.

    Read them after the stop is written, under `lock_pauses` or `block_uploads`.
    """
    held = [
        transfer
        for transfer in covered
        if transfer.verdict is not GateVerdict.SEND and transfer.stage is not TransferStage.REJECTED
    ]
    stopped = [transfer for transfer in held if transfer.stage in UNSENT]
    gone = [transfer for transfer in held if transfer.stage not in UNSENT]
    lines = [f"stopped: {line}" for line in describe_transfers(stopped)]
    lines += [f"the bank may already have: {line}" for line in describe_transfers(gone)]
    if gone:
        lines.append("ask the bank to recall what it has")
    if any(transfer.stage is TransferStage.FILE for transfer in stopped):
        lines.append("a payment file now waits with all its payments: see `holdfast bank files list`")
    data = {
        **cast("Mapping[str, object]", result.data),
        "stopped": [transfer.end_to_end_id for transfer in stopped],
        "may_be_at_bank": [transfer.end_to_end_id for transfer in gone],
    }
    before = [result.text] if isinstance(result.text, str) else cast("Sequence[str]", result.text)
    warnings = [result.warning, _warn_of_takes(connection, gone)]
    return replace(
        result,
        data=data,
        text=[*before, *lines] if lines else result.text,
        warning="; ".join(filter(None, warnings)) or None,
    )


def _warn_of_takes(connection: Connection, gone: Sequence[OpenTransfer]) -> str | None:
    """Name the files that operators have taken: only their signer can still stop those transfers."""
    files = find_stopped_takes(connection, [transfer.end_to_end_id for transfer in gone]) if gone else []
    if not files:
        return None
    return (
        f"do not sign {', '.join(files)}. An operator took {'these files' if files[1:] else 'this file'}"
        " before the stop, so Holdfast cannot hold its payments: tell the signer now"
    )


def describe_leaving(transfers: Iterable[OpenTransfer]) -> list[str]:
    """Describe the transfers that nothing holds, and that the bank is not known to have."""
    return describe_transfers(
        [transfer for transfer in transfers if transfer.verdict is GateVerdict.SEND and is_unsent(transfer)]
    )


def is_unsent(transfer: OpenTransfer) -> bool:
    """Return whether a transfer is certainly or possibly unsent."""
    return transfer.stage not in {TransferStage.BANK, TransferStage.REJECTED}


def describe_transfer(transfer: OpenTransfer) -> str:
    to = f" to {transfer.destination_id}" if transfer.destination_id else ""
    return (
        f"{transfer.kind.replace('_', ' ')} {transfer.shop}/{transfer.reference},"
        f" {money(transfer.amount, transfer.currency)}{to} ({transfer.end_to_end_id})"
    )


def describe_transfers(transfers: Sequence[OpenTransfer]) -> list[str]:
    """Return one line for each transfer; of many, the largest and then the total of the others."""
    ordered = sorted(transfers, key=lambda transfer: -transfer.amount)
    lines = [describe_transfer(transfer) for transfer in ordered[:_NAMED_AT_MOST]]
    totals = Counter[str]()
    for transfer in ordered[_NAMED_AT_MOST:]:
        totals[transfer.currency] += transfer.amount
    if totals:
        amounts = ", ".join(money(total_minor, currency) for currency, total_minor in sorted(totals.items()))
        lines.append(f"{len(ordered) - _NAMED_AT_MOST} more, of {amounts}")
    return lines
