"""The commands that have a form. A new one needs a line here; its fields come from the command's type."""

import re
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Final

from accounting.actions.command import BaseCommand
from holdfast.approvals.catalogue import all_commands
from holdfast.command_names import released_name
from holdfast.console.forms.fields import Field, Kind, derive_fields, reword

_DUAL_CONTROL: Final = re.compile(
    r" (Needs (two operators[ a-z]*|no second operator)|Two operators must [^.]*)\."
)


@dataclass(frozen=True, slots=True)
class Form:
    """A command's form. Without `text`, the command's help explains it."""

    command: str
    title: str
    text: str = ""
    _: KW_ONLY
    labels: Mapping[str, str] = field(default_factory=dict)
    # Options that the form does not offer.
    omit: tuple[str, ...] = ()
    # Options of which the command takes one. If the link gives one, the form omits the others.
    either: tuple[str, ...] = ()

    @property
    def kind(self) -> type[BaseCommand]:
        return all_commands()[released_name(self.command)]

    @property
    def fields(self) -> list[Field]:
        every = derive_fields(self.kind, self.labels)
        return [one for one in every if one.option not in self.omit and one.kind is not Kind.FILE]

    @property
    def explanation(self) -> str:
        return self.text or self.reword(_DUAL_CONTROL.sub("", " ".join((self.kind.__doc__ or "").split())))

    def reword(self, text: str) -> str:
        return reword(text, self.kind, self.labels)


_REFUND: Final = ("refund", "dispute")
_SELECTION: Final = ("reason", "kind", "dry_run")
_COLLECTION: Final = ("prefix", "account", "bank", "grace_days")
_PROVIDER: Final = {"name": "Provider"}
_SHOP: Final = {"prefix": "Reference prefix", "account": "Collection account"}
_LIMITS: Final = "A withdrawal above a limit goes to manual review. An empty field keeps its limit."
_OUTCOME: Final = (
    "Ask the bank first. If it did not pay, the money returns to where it came from and can be sent again."
)

FORMS: Final[Mapping[str, Form]] = {
    # Sellers
    "freeze": Form(
        "seller freeze",
        "Freeze a seller",
        "The seller keeps receiving money, but nothing is paid out. Unfreezing needs two operators.",
        labels={"reason": "Kind", "silent": "Freeze silently"},
    ),
    "unfreeze": Form("seller unfreeze", "Unfreeze a seller"),
    "seller-erase": Form("seller erase", "Erase a seller"),
    "seller-request-export": Form("seller request-export", "Ask to export a seller"),
    "seller-verify": Form(
        "seller verify",
        "Verify a seller",
        "The seller can be paid, unless they are frozen. The last verified name is kept. If there is none,"
        " the first payout to each bank account needs manual review.",
    ),
    "seller-unverify": Form("seller unverify", "Withdraw a seller's verification"),
    "unlock": Form("seller unlock", "Unlock a seller"),
    "seller-reset-password": Form(
        "seller reset-password", "Reset a seller's password", labels={"cancel": "Cancel the reset"}
    ),
    "seller-destination-remove": Form("seller destination remove", "Remove a seller's bank account"),
    "seller-limits": Form(
        "seller limits",
        "Change a seller's withdrawal limits",
        f"{_LIMITS} The holdback cannot be withdrawn: it is the larger of the amount and the share. For one"
        " seller, 0 replaces the shop's minimum or holdback, and “none” returns to it.",
        labels={"holdback_bps": "Holdback share (basis points)", "clear": "Clear the limits"},
    ),
    "seller-credit": Form(
        "seller credit",
        "Credit a seller",
        "The amount comes from the shop's platform balance. It repays the seller's debt first, and the rest"
        " is withdrawable at once.",
        labels={"credit": "Id"},
    ),
    "clawback": Form(
        "clawback add",
        "Claw back money",
        "The amount is taken from the seller's withdrawable balance, and any rest becomes a debt. Naming an"
        " order limits it to what the seller got for that order.",
        omit=("name",),
    ),
    "clawback-undo": Form(
        "clawback undo", "Undo a clawback", "The seller's debt is cancelled first, and the rest is credited."
    ),
    # Withdrawals, refunds and disputes
    "approve-withdrawal": Form(
        "withdrawal approve", "Approve a withdrawal", "It is paid despite its review."
    ),
    "reject-withdrawal": Form("withdrawal reject", "Reject a withdrawal"),
    "withdrawal-resolve": Form("withdrawal resolve", "Record a payout's outcome", _OUTCOME),
    "shop-payout-resolve": Form("shop payout resolve", "Record a shop payout's outcome", _OUTCOME),
    "refund-resolve": Form(
        "refund resolve", "Record a refund's outcome", _OUTCOME, labels={"dispute": "From a dispute"}
    ),
    "refund-retry": Form("refund retry", "Retry a refund", either=_REFUND),
    "refund-settle": Form("refund settle", "Settle a refund by hand", either=_REFUND),
    "refund-cancel": Form("refund cancel", "Cancel a card refund", either=_REFUND),
    "dispute-resolve": Form(
        "dispute resolve",
        "Resolve a dispute",
        "Decide an overdue dispute on the shop's behalf. The buyer gets the refunds, and the sellers keep"
        " the rest. Leave them empty to refund nothing.",
    ),
    # Statement entries
    "match": Form("suspense assign", "Match a credit to an order"),
    "suspense-accept": Form(
        "suspense accept",
        "Accept a different amount",
        "The credit pays the order. An underpayment first reduces the order's unsent refunds, and the rest is"
        " taken from the shop's fees. An overpayment's surplus stays in suspense.",
    ),
    "suspense-combine": Form("suspense combine", "Combine credits for one order"),
    "suspense-split": Form("suspense split", "Split a credit between orders", labels={"order": "Orders"}),
    "suspense-match-return": Form(
        "suspense match-return",
        "Book as a return",
        "The payout or refund counts as returned. A seller can withdraw the money again.",
    ),
    "suspense-repay": Form(
        "suspense repay",
        "Repay a seller's debt",
        "The credit reduces the seller's debt. Any amount above the debt stays in suspense.",
    ),
    "return": Form("suspense return", "Return a credit", "The money goes back to the account it came from."),
    "suspense-resolve": Form("suspense resolve", "Record a return's outcome", _OUTCOME),
    "suspense-undo": Form("suspense undo", "Undo a match"),
    "suspense-debit": Form(
        "suspense debit",
        "Match a debit to the credit that it reverses",
        labels={"takes_back": "Reversed entry", "nothing": "No reversal"},
    ),
    "book-charge": Form("book charge", "Book a bank charge"),
    "book-interest": Form("book interest", "Book interest"),
    "book-funding": Form("book funding", "Book your company's own money"),
    "book-write-off": Form("book write-off", "Write off an entry"),
    "book-difference": Form(
        "book difference",
        "Book a difference",
        "Book an unexplained difference, or a payout that the bank returned with less than was sent.",
    ),
    # Card payments
    "shop-deposit": Form(
        "shop deposit",
        "Book a shop's deposit",
        "A credit is added to the shop's fee balance, which pays its providers' fees. A debit is deducted.",
    ),
    "provider-add": Form("provider add", "Add or change a payment provider", labels=_PROVIDER),
    "provider-match": Form(
        "provider match",
        "Match a settlement to its bank entry",
        "Leave the entry empty if the provider paid nothing because negative settlements offset this one.",
        labels=_PROVIDER,
    ),
    "provider-resolve": Form(
        "provider resolve",
        "Resolve a settlement's line",
        "Apply the line to an order, or book its amount to the shop's platform balance.",
        labels=_PROVIDER | {"line": "Line", "to_shop": "Book to the shop"},
        omit=("all",),
    ),
    "provider-resolve-all": Form(
        "provider resolve",
        "Book a settlement's lines to the shop",
        "Every line in review is added to or deducted from the shop's platform balance, except those that"
        " name one of the shop's orders.",
        labels=_PROVIDER | {"all": "All lines", "to_shop": "Book to the shop"},
        omit=("line", "order", "kind", "partial"),
    ),
    "provider-correct": Form("provider correct", "Correct an overcharged card order"),
    "loss-assign": Form("loss assign", "Assign a card order's loss"),
    "loss-withdraw": Form("loss withdraw", "Withdraw an assigned loss"),
    # Shops
    "shop-add": Form(
        "shop add",
        "Add a shop",
        "Empty fields get the safest terms. Holdfast tells shops' incoming transfers apart by their reference"
        " prefix or collection account.",
        labels=_SHOP,
        omit=("grace_days",),
    ),
    "shop-terms": Form(
        "shop add",
        "Change a shop's terms",
        "An empty field keeps its value, and money already in escrow keeps its terms.",
        omit=_COLLECTION,
    ),
    "shop-limits": Form("shop limits", "Change a shop's withdrawal limits", _LIMITS),
    "shop-payout": Form(
        "shop payout propose",
        "Pay out a shop's fees",
        "Nothing moves until a second operator approves.",
        labels={"reference": "Payout id", "source": "Pay from", "destination": "Account"},
    ),
    "shop-suspend": Form(
        "shop suspend",
        "Suspend a shop",
        "Its orders, withdrawals, disputes and refunds are rejected until it is resumed.",
    ),
    "shop-resume": Form("shop resume", "Resume a shop"),
    "shop-close": Form("shop close", "Close a shop"),
    "shop-key-add": Form("shop key add", "Add a shop's signing key"),
    "shop-api-key-add": Form(
        "shop api-key add",
        "Add a shop's API key",
        "The shop generates the key, and gives you its public half.",
    ),
    "shop-key-expire": Form("shop key expire", "Expire a shop's signing key", labels={"at": "Valid until"}),
    "shop-key-revoke": Form("shop key revoke", "Revoke a shop's signing key"),
    "shop-page-enable": Form(
        "shop page enable",
        "Enable a shop's seller page",
        "The page can then send the requests of sellers to whom the shop has given a link.",
    ),
    "shop-page-disable": Form(
        "shop page disable",
        "Disable a shop's seller page",
        "Its links end at once, and scheduled payouts stop.",
    ),
    "shop-webhook-set": Form(
        "shop webhook set",
        "Change a shop's webhook endpoint",
        "The endpoint keeps its secret and its undelivered events. Without types, it gets all events.",
        labels={"url": "URL", "types": "Event types"},
        omit=("rotate_secret",),
    ),
    "shop-webhook-test": Form("shop webhook test", "Send a test webhook"),
    "shop-webhook-retry": Form("shop webhook retry", "Retry a shop's webhooks"),
    "shop-webhook-remove": Form("shop webhook remove", "Remove a shop's webhook endpoint"),
    # Operations
    "limit-set": Form("limit set", "Change an approval limit"),
    "pause": Form(
        "payouts pause",
        "Pause payouts",
        "No new transfer is sent to the bank until payouts are resumed. Withdrawals are still accepted."
        " Without a shop, it applies to all shops.",
    ),
    "resume": Form("payouts resume", "Resume payouts"),
    "releases-pause": Form(
        "releases pause",
        "Pause releases",
        "No hold is released until releases are resumed. Use it while a shop cannot send disputes."
        " Without a shop, it applies to all shops.",
    ),
    "releases-resume": Form(
        "releases resume",
        "Resume releases",
        "Releases wait as long again as the pause lasted, but at most one protection day.",
    ),
    "bank-account-assign": Form("bank account assign", "Attribute cash to a bank account"),
    "bank-files-retry": Form("bank files retry", "Read a refused bank file again"),
    "bank-files-resolve": Form(
        "bank files resolve",
        "Resolve a payment file",
        "Ask the bank first. If it has the file after all, resending or cancelling can pay twice.",
    ),
    "bank-files-discard": Form("bank files discard", "Discard a payment file that a stop holds"),
    "bank-files-cancel": Form("bank files cancel", "Fail payments that the bank cancelled"),
    "replay": Form(
        "quarantine replay",
        "Replay a message",
        "It is published again, unchanged. If it fails again, it returns to the quarantine.",
        omit=_SELECTION,
    ),
    "discard": Form(
        "quarantine discard",
        "Discard a message",
        "It is closed without being processed. Discarding a bank's message needs two operators.",
        omit=_SELECTION,
    ),
}
