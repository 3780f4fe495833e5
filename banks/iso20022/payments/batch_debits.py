"""Which payments of a file one debit can pay."""

from collections.abc import Sequence
from typing import Protocol


class Payable(Protocol):
    """One payment of a file, or several that are in the same state."""

    @property
    def amount_minor(self) -> int: ...
    @property
    def is_debited(self) -> bool: ...
    @property
    def is_refused(self) -> bool: ...
    @property
    def is_held(self) -> bool: ...
    @property
    def is_cancelled(self) -> bool: ...


def possible_batches[P: Payable](of_file: Sequence[P]) -> list[list[P]]:
    """Return each set of a file's payments that a bank may debit as one sum, the likeliest first."""
    undebited = [payment for payment in of_file if not payment.is_debited]
    accepted = [payment for payment in undebited if not payment.is_refused]
    released = [payment for payment in accepted if not payment.is_held]
    with_cancelled = [payment for payment in undebited if payment.is_cancelled or not payment.is_refused]
    return [accepted, undebited, released, with_cancelled]


def paid_by_batch[P: Payable](of_file: Sequence[P], amount_minor: int) -> Sequence[P]:
    """Return the payments of a file that one debit of this amount pays; none if the amount does not say."""
    for batch in possible_batches(of_file):
        if sum(payment.amount_minor for payment in batch) == amount_minor:
            return batch
    return ()
