"""What approving each command does, in the words of the approver's button."""

from collections.abc import Mapping
from typing import Final

from holdfast.command_names import current_name

# By policy name. A test requires an entry for each command that needs two operators.
EFFECTS: Final[Mapping[str, str]] = {
    "actions accept": "accept the change",
    "bank account add": "register the bank account",
    "bank account assign": "assign the cash",
    "bank account end": "end the bank account",
    "bank account payouts": "pay out from this account",
    "bank files cancel": "fail the payments",
    "bank files lost": "declare the files lost",
    "bank key add": "add the bank's key",
    "book charge": "book the charge",
    "book difference": "book the difference",
    "book funding": "book the funding",
    "book interest": "book the interest",
    "book write-off": "write the entry off",
    "bound set": "change the approval limit",
    "claim add": "claw back the money",
    "claim undo": "return the money to the seller",
    "dispute resolve": "resolve the dispute",
    "keys rotate": "rotate the keys",
    "operator add": "grant the roles",
    "operator production": "switch dual control for settings",
    "payouts resume": "resume payouts",
    "provider add": "register the provider",
    "provider correct": "correct the card order",
    "provider match": "match the settlement",
    "provider resolve": "book the provider's line",
    "quarantine discard": "discard the messages",
    "recover adopt payout": "import the payout",
    "recover adopt refund": "import the refund",
    "refund cancel": "cancel the refund",
    "refund end": "record the refund's outcome",
    "refund request": "refund the buyer",
    "refund retry": "send the refund again",
    "refund settle": "close the refund",
    "seller limits": "change the seller's limits",
    "seller payout approve": "pay the seller",
    "seller payout propose": "pay the seller",
    "seller payout reject": "reject the seller's payout",
    "seller reset-password": "reset the password",
    "seller unfreeze": "unfreeze the seller",
    "seller unlock": "unlock the seller",
    "shop add": "set the shop's terms",
    "shop close": "close the shop",
    "shop collection add": "add the collection account or prefix",
    "shop collection end": "end the collection account or prefix",
    "shop deposit": "book the deposit",
    "shop destination add": "add the shop's account",
    "shop key add": "add the shop's key",
    "shop limits": "change the shop's limits",
    "shop payout approve": "pay the shop",
    "shop payout end": "record the payout's outcome",
    "shop payout propose": "pay the shop",
    "shop payout reject": "reject the shop's payout",
    "suspense accept": "accept the different amount",
    "suspense assign": "match the credit to the order",
    "suspense combine": "combine the credits",
    "suspense debit": "resolve the debit",
    "suspense end": "record the return's outcome",
    "suspense repay": "repay the seller's debt",
    "suspense return": "send the credit back",
    "suspense split": "split the credit",
    "suspense undo": "undo the match",
    "withdrawal approve": "pay the withdrawal",
    "withdrawal end": "record the withdrawal's outcome",
    "withdrawal reject": "reject the withdrawal",
}


def effect_of(command: str) -> str:
    """Return what approving a command does; any other is a proposal only because its author lacks a role."""
    return EFFECTS.get(command) or f"run {current_name(command)}"
