"""What approving each command does, for a proposal's title and the approver's button."""

from collections.abc import Mapping
from typing import Any, Final

from holdfast.command_names import current_name

# By policy name. A test requires an entry for each command that needs two operators.
EFFECTS: Final[Mapping[str, str]] = {
    "actions accept": "accept the change",
    "bank account add": "register the bank account",
    "bank account assign": "assign the cash",
    "bank account end": "end the bank account",
    "bank account instructions": "ask buyers to pay into this account",
    "bank account payouts": "pay out from this account",
    "bank files cancel": "fail the payments",
    "bank files discard": "discard the file",
    "bank files lost": "declare the files lost",
    "bank files resolve": "resolve the file",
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
    "order cancel": "cancel the order",
    "provider add": "register the provider",
    "loss assign": "assign the loss",
    "loss withdraw": "withdraw the loss",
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
    "releases resume": "resume releases",
    "seller credit": "credit the seller",
    "seller destination add": "add the seller's account",
    "seller erase": "erase the seller",
    "seller limits": "change the seller's limits",
    "seller payout approve": "pay the seller",
    "seller payout propose": "pay the seller",
    "seller payout reject": "reject the seller's payout",
    "seller request-export": "let the requester export the seller",
    "seller reset-password": "reset the password",
    "seller unfreeze": "unfreeze the seller",
    "seller unlock": "unlock the seller",
    "seller verify": "verify the seller",
    "shop add": "set the shop's terms",
    "shop api-key add": "add the shop's API key",
    "shop close": "close the shop",
    "shop collection add": "add the collection account or prefix",
    "shop collection end": "end the collection account or prefix",
    "shop deposit": "book the deposit",
    "shop destination add": "add the shop's account",
    "shop key add": "add the shop's key",
    "shop page enable": "enable the shop's seller page",
    "shop limits": "change the shop's limits",
    "shop onboard": "register the shop and its key",
    "shop payout approve": "pay the shop",
    "shop payout end": "record the payout's outcome",
    "shop payout propose": "pay the shop",
    "shop payout reject": "reject the shop's payout",
    "shop webhook set": "set the shop's webhook endpoint",
    "suspense accept": "accept the different amount",
    "suspense assign": "match the credit to the order",
    "suspense combine": "combine the credits",
    "suspense debit": "resolve the debit",
    "suspense end": "record the return's outcome",
    "suspense match-return": "book the return",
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


def title_of(proposal: Mapping[str, Any]) -> str:
    """Return what a request asks for. `shop add` both registers a shop and changes its terms."""
    command = proposal["command"]
    title = EFFECTS.get(command) or current_name(command)
    if command == "shop add" and proposal["effect"]:
        is_new = any(action["action"] == "shop_added" for action in proposal["effect"])
        title = "register the shop" if is_new else "change the shop's terms"
    return title[:1].upper() + title[1:]
