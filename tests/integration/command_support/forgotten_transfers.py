"""Transfers that the bank made and the database lost, and how `recover report` lists them."""

from collections.abc import Callable

from ledger.ids import key_id
from tests.integration.command_support.command_runs import Holdfast
from tests.workflow_support.banks import ScriptedBank, UnreliableBank
from tests.workflow_support.harness import Harness
from workers.payout.instructions import BankStatus, ListedTransfer, TransferAnswer, TransferInstruction

HarnessFactory = Callable[[ScriptedBank | UnreliableBank], Harness]
WHY = ("--why", "restored to 14:05", "--operator", "ada")


class ListingBank(UnreliableBank):
    """A bank that lists all that it was told, as only a recovery asks."""

    def __init__(self) -> None:
        super().__init__()
        self.amounts: dict[str, tuple[int, str]] = {}

    def submit(self, instruction: TransferInstruction) -> TransferAnswer:
        self.amounts[instruction.end_to_end_id] = (instruction.amount_minor, instruction.currency)
        return super().submit(instruction)

    def transfers_after(self, position: int, limit: int) -> list[ListedTransfer]:
        listed = [
            ListedTransfer(number, id_, word, *self.amounts[id_])
            for number, (id_, word) in enumerate(self.words.items(), start=1)
        ]
        return [entry for entry in listed if entry.position > position][:limit]

    def close(self) -> None:
        """Nothing is open."""


def reported(holdfast: Holdfast, bank: ListingBank) -> dict[str, str]:
    """Return what the report says of transfers of this bank; the database has had others."""
    ran = holdfast("recover", "report", "--json")
    assert ran.exit_code in {0, 1}, ran.err
    return {
        decision["subject"]: decision["what"]
        for decision in ran.json["decisions"]
        if decision["subject"] in bank.amounts
    }


def forgotten_payout(
    bank: ListingBank, shop: str, withdrawal: str, amount: int, *, word: BankStatus = BankStatus.SETTLED
) -> str:
    """A payout that the bank has made and of which the database knows nothing; return its id."""
    id_ = key_id("payout", shop, withdrawal).hex
    bank.words[id_] = word
    bank.amounts[id_] = (amount, "CNY")
    return id_
