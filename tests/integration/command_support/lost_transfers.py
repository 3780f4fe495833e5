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
    """A bank that can list all the transfers that it has received, which only a recovery needs."""

    def __init__(self) -> None:
        super().__init__()
        self.amounts: dict[str, tuple[int, str]] = {}

    def submit(self, instruction: TransferInstruction) -> TransferAnswer:
        self.amounts[instruction.end_to_end_id] = (instruction.amount_minor, instruction.currency)
        return super().submit(instruction)

    def transfers_after(self, position: int, limit: int) -> list[ListedTransfer]:
        listed = [
            ListedTransfer(number, id_, status, *self.amounts[id_])
            for number, (id_, status) in enumerate(self.statuses.items(), start=1)
        ]
        return [entry for entry in listed if entry.position > position][:limit]

    def match_payee(self, _end_to_end_id: str, _accounts: list[str]) -> None:
        """This bank cannot compare accounts."""

    def close(self) -> None:
        """There is no connection to close."""


def reported(holdfast: Holdfast, bank: ListingBank) -> dict[str, str]:
    """Return the findings of `recover report` for this bank's transfers; other tests share the database."""
    ran = holdfast("recover", "report", "--json")
    assert ran.exit_code in {0, 1}, ran.err
    return {
        decision["subject"]: decision["what"]
        for decision in ran.json["decisions"]
        if decision["subject"] in bank.amounts
    }


def lost_payout(
    bank: ListingBank, shop: str, withdrawal: str, amount: int, *, status: BankStatus = BankStatus.SETTLED
) -> str:
    """Add a payout that the bank has made and the database has lost; return its end-to-end id."""
    id_ = key_id("payout", shop, withdrawal).hex
    bank.statuses[id_] = status
    bank.amounts[id_] = (amount, "CNY")
    return id_
