"""Fake banks: the test scripts their responses and inspects their requests."""

import itertools
from collections.abc import Iterable, Sequence

from workers.payout.bank import BankUnavailable
from workers.payout.instructions import (
    BankStatus,
    ListedTransfer,
    ReturnedTransfer,
    TransferAnswer,
    TransferInstruction,
)

PENDING = TransferAnswer(BankStatus.PENDING)
SETTLED = TransferAnswer(BankStatus.SETTLED)
REJECTED = TransferAnswer(BankStatus.REJECTED, "AC04")
NO_ANSWER = TransferAnswer(BankStatus.UNKNOWN)
NEVER_SEEN = TransferAnswer(BankStatus.NEVER_SEEN)

# The database keeps one cursor into the list of returns, so positions must rise across all tests' banks.
_positions = itertools.count(1)


class ScriptedBank:
    """Implements the `Bank` protocol; the last answer of a script is repeated."""

    def __init__(
        self, *, submit: Iterable[TransferAnswer] = (SETTLED,), find: Iterable[TransferAnswer] = (NO_ANSWER,)
    ) -> None:
        self._submit = list(submit)
        self._find = list(find)
        self.submitted: list[TransferInstruction] = []
        self.asked: list[str] = []
        self.returned: list[ReturnedTransfer] = []
        self.listed: list[ListedTransfer] = []
        self.is_away = False

    def submit(self, instruction: TransferInstruction) -> TransferAnswer:
        self.submitted.append(instruction)
        return _next(self._submit)

    def find(self, end_to_end_id: str) -> TransferAnswer:
        self.asked.append(end_to_end_id)
        return _next(self._find)

    def returns_after(self, position: int, limit: int) -> Sequence[ReturnedTransfer]:
        if self.is_away:
            raise BankUnavailable("the bank is away")
        return [entry for entry in self.returned if entry.position > position][:limit]

    def transfers_after(self, position: int, limit: int) -> Sequence[ListedTransfer]:
        return [entry for entry in self.listed if entry.position > position][:limit]

    def sends_back(
        self, end_to_end_id: str, reason: str = "AC04", *, returned_minor: int | None = None
    ) -> None:
        """Return a settled transfer, in full or in part."""
        self.returned.append(ReturnedTransfer(next(_positions), end_to_end_id, reason, returned_minor))


def _next(script: list[TransferAnswer]) -> TransferAnswer:
    return script.pop(0) if len(script) > 1 else script[0]


class UnreliableBank:
    """A bank whose responses the test switches at any time, and that records what it really executed."""

    def __init__(self) -> None:
        self.mood = "settle"
        self.statuses: dict[str, BankStatus] = {}
        self.returned: list[ReturnedTransfer] = []

    def submit(self, instruction: TransferInstruction) -> TransferAnswer:
        id_ = instruction.end_to_end_id
        assert id_ not in self.statuses, "sent again, though the bank has it"
        if self.mood == "lose":
            return TransferAnswer(BankStatus.UNKNOWN)
        self.statuses[id_] = {
            "settle": BankStatus.SETTLED,
            "reject": BankStatus.REJECTED,
            "accept": BankStatus.PENDING,
            "accept in silence": BankStatus.PENDING,
        }[self.mood]
        return TransferAnswer(BankStatus.UNKNOWN if self.mood == "accept in silence" else self.statuses[id_])

    def find(self, end_to_end_id: str) -> TransferAnswer:
        return TransferAnswer(self.statuses.get(end_to_end_id, BankStatus.NEVER_SEEN))

    def returns_after(self, position: int, limit: int) -> Sequence[ReturnedTransfer]:
        return [entry for entry in self.returned if entry.position > position][:limit]

    def decides(self, status: BankStatus) -> None:
        """Settle or reject everything that is pending."""
        for id_ in [id_ for id_, kept in self.statuses.items() if kept is BankStatus.PENDING]:
            self.statuses[id_] = status

    def sends_back(self, end_to_end_id: str) -> None:
        """Return a settled transfer."""
        self.statuses[end_to_end_id] = BankStatus.RETURNED
        self.returned.append(ReturnedTransfer(next(_positions), end_to_end_id, "AC04"))
