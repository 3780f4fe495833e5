"""
What the approver of a batch of withdrawals is shown, and its whole list for the shop to confirm.

The list's enrolment times and masked accounts are as of the download. Once the batch is approved, its page
and the history show the approved sum, which may be less than the proposed one.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sqlalchemy import Connection

from accounting.actions.command import WARNING
from accounting.actions.context import Effect
from accounting.actions.review import Proposed, Record, in_words, make_record
from accounting.amounts import money
from holdfast.office.payouts.batches.decisions import find_resets
from holdfast.office.payouts.payee_store import find_accounts, find_enrolment_times
from ledger.ids import ShopId
from workers.query.listing.exports import Export
from workers.query.listing.exports import Record as Item

_LARGEST_SHOWN: Final = 10
_LEFT_OUT: Final = "left_out"


def read_batch(about: Proposed) -> Iterator[Record]:
    """These are as of the proposal, since only `approvals` can decrypt accounts and names."""
    details = about.effect[0]["details"]
    batch = details["batch"]

    def describe(withdrawal: Mapping[str, Any]) -> tuple[str, str]:
        text = f"{money(withdrawal['amount'], details['currency'])} to seller {withdrawal['seller']}"
        return withdrawal["withdrawal"], "; ".join([text, *map(in_words, withdrawal.get("reasons", ()))])

    if resets := sorted(find_resets(batch).items()):
        warnings = ((WARNING, f"seller {seller}: {reset.message}") for seller, reset in resets)
        yield make_record("Recent password resets", *warnings)
    largest = sorted(batch["approved"], key=lambda withdrawal: -withdrawal["amount"])[:_LARGEST_SHOWN]
    yield make_record("Largest withdrawals", *map(describe, largest))
    shared = [
        (WARNING, f"these sellers share an account number: {', '.join(sellers)}")
        for sellers in batch["shared_accounts"]
    ]
    yield make_record("Account numbers that several sellers share", *shared or [("Found", "none")])
    if batch["left_out"]:
        yield make_record("Left out, and still in review", *map(describe, batch["left_out"]))


@dataclass(frozen=True, slots=True)
class BatchList:
    """A batch's withdrawals, each with its `status` and `reasons`. Amounts are in minor units."""

    shop: ShopId
    currency: str
    withdrawals: list[Item]
    proposed_minor: int | None
    """None if a team of one has approved it without a proposal."""
    warnings: Mapping[str, Sequence[str]]
    """By withdrawal id."""

    @property
    def left_out(self) -> list[Item]:
        return [withdrawal for withdrawal in self.withdrawals if withdrawal["status"] == _LEFT_OUT]

    @property
    def amount_minor(self) -> int:
        return sum(
            withdrawal["amount"] for withdrawal in self.withdrawals if withdrawal["status"] != _LEFT_OUT
        )

    def export(self, connection: Connection) -> Export:
        sellers = {withdrawal["seller"] for withdrawal in self.withdrawals}
        enrolled = find_enrolment_times(connection, self.shop, sellers)
        accounts = {
            (account.seller, account.destination): account
            for account in find_accounts(connection, self.shop, sellers)
        }

        def complete(withdrawal: Item) -> Item:
            account = accounts.get((withdrawal["seller"], withdrawal["destination"]))
            return withdrawal | {
                "currency": self.currency,
                "reasons": ", ".join(withdrawal["reasons"]),
                "warnings": "; ".join(self.warnings.get(withdrawal["withdrawal"], ())),
                "enrolled_at": enrolled.get(withdrawal["seller"]),
                "account": account and account.masked,
                "account_added_at": account and account.added_at,
            }

        columns = ("withdrawal", "seller", "amount", "currency", "status", "reasons", "warnings")
        columns_now = ("enrolled_at", "account", "account_added_at")
        return Export((*columns, *columns_now), ("amount",), map(complete, self.withdrawals))


def find_batch_list(proposed: Effect, done: Effect | None) -> BatchList | None:
    """Return the list of the dry run, or that of the logged action once the batch is executed."""
    if not (done or proposed):
        return None
    action = (done or proposed)[0]
    details = action["details"]
    outcome: Item = {"status": "approved" if done else "proposed", "reasons": []}
    if done is not None and not done:
        # A batch that approves nothing logs no action. Its warning has each withdrawal's reasons.
        outcome = {"status": _LEFT_OUT, "reasons": ["changed_since_the_proposal"]}
    withdrawals = [
        *(withdrawal | outcome for withdrawal in details["batch"]["approved"]),
        *(withdrawal | {"status": _LEFT_OUT} for withdrawal in details["batch"]["left_out"]),
    ]
    proposed_minor = proposed[0]["details"]["amount"] if proposed else None
    warnings = details["batch"].get("warnings", {})
    return BatchList(
        shop=action["subject"],
        currency=details["currency"],
        withdrawals=withdrawals,
        proposed_minor=proposed_minor,
        warnings=warnings,
    )
