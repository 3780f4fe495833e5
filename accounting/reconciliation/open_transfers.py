"""
SQL for bank instructions without a final status: rows of `transfers`, `refunds` and `credit_returns`.

Arguments are table aliases. The states are literals, because a partial index cannot serve a parameter.
"""

from collections.abc import Collection

from ledger.states import OPEN_STATES, SENT_STATES, RefundState


def is_open_transfer_sql(transfer: str) -> str:
    """The instruction is ready to be sent, or awaits the bank's final status."""
    return _is_in(transfer, OPEN_STATES)


def is_sent_transfer_sql(transfer: str) -> str:
    """The instruction is open, and the bank may have received it."""
    return _is_in(transfer, SENT_STATES)


def is_open_refund_sql(refund: str) -> str:
    """The refund is an open instruction, or still waits for its order's credit."""
    return _is_in(refund, {RefundState.WAITING, *OPEN_STATES})


def _is_in(alias: str, states: Collection[str]) -> str:
    listed = ", ".join(f"'{state}'" for state in sorted(states))
    return f"{alias}.state IN ({listed})"
