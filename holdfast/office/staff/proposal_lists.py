"""
The whole list of a batch of withdrawals or of a carry-over, for the shop to confirm its sellers.

The list comes from the proposal's dry run. A batch can shrink at its approval, so an executed one's comes
from the action that it has logged. Enrolments and accounts are read as they are now.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, NamedTuple

from sqlalchemy import Connection, select, text

from accounting.actions.command import Content
from holdfast.office.shops.carry_over.store import find_enrolments
from infra.postgres.arrays import text_array
from infra.postgres.lookups import FENCE
from infra.postgres.states import ProposalState
from infra.postgres.tables import operator_actions
from ledger.ids import SellerId, ShopId
from workers.query.listing.exports import Export, Record

BATCH: Final = "withdrawal approve-batch"
_CARRY_OVER: Final = "shop carry-over"
_LEFT_OUT: Final = "left_out"

Actions = Sequence[Mapping[Any, Any]]


@dataclass(frozen=True, slots=True)
class BatchList:
    """A batch's withdrawals, each with its `status` and `reasons`. Amounts are in minor units."""

    shop: ShopId
    currency: str
    withdrawals: list[Record]
    proposed_minor: int | None
    """None if a team of one has approved it without a proposal."""
    warnings: Mapping[str, Sequence[str]]
    """By withdrawal id."""

    @property
    def left_out(self) -> list[Record]:
        return [withdrawal for withdrawal in self.withdrawals if withdrawal["status"] == _LEFT_OUT]

    @property
    def amount_minor(self) -> int:
        return sum(
            withdrawal["amount"] for withdrawal in self.withdrawals if withdrawal["status"] != _LEFT_OUT
        )

    def export(self, connection: Connection) -> Export:
        sellers = {withdrawal["seller"] for withdrawal in self.withdrawals}
        enrolled = _read_enrolments(connection, self.shop, sellers)
        accounts = {
            (account.seller, account.destination): account
            for account in _read_accounts(connection, self.shop, sellers)
        }

        def complete(withdrawal: Record) -> Record:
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


@dataclass(frozen=True, slots=True)
class CarryOverList:
    """A carry-over's balances by seller, in minor units."""

    shop: ShopId
    currency: str
    balances: Mapping[SellerId, int]

    def export(self, connection: Connection) -> Export:
        enrolled = _read_enrolments(connection, self.shop, self.balances)
        accounts: dict[SellerId, list[_Account]] = {seller: [] for seller in self.balances}
        for account in _read_accounts(connection, self.shop, self.balances):
            if not account.is_removed:
                accounts[account.seller].append(account)
        records = (
            {
                "seller": seller,
                "amount": amount_minor,
                "currency": self.currency,
                "enrolled_at": enrolled.get(seller),
                "accounts": ", ".join(account.masked for account in accounts[seller]),
                "account_added_at": max((account.added_at for account in accounts[seller]), default=None),
            }
            for seller, amount_minor in sorted(self.balances.items())
        )
        columns = ("seller", "amount", "currency", "enrolled_at", "accounts", "account_added_at")
        return Export(columns, ("amount",), records)


def find_done(
    connection: Connection, number: int, *, command: str, state: str, content: Content
) -> Actions | None:
    """Return an executed batch's action, or no action if it approved nothing. None for any other proposal."""
    if (command, state) != (BATCH, ProposalState.DONE):
        return None
    log = operator_actions.c
    logged = select(log.action, log.subject, log.details).where(
        log.subject == content["shop"], log.proposal_id == number
    )
    return connection.execute(logged).mappings().all()


def find_list(command: str, effect: Actions | None, done: Actions | None) -> BatchList | CarryOverList | None:
    """Return a proposal's list, if it has one. `done` is the result of `find_done`."""
    proposed = effect or ()
    if command not in {BATCH, _CARRY_OVER} or not (done or proposed):
        return None
    action = (done or proposed)[0]
    details = action["details"]
    if command == _CARRY_OVER:
        return CarryOverList(details["shop"], details["currency"], details["balances"])
    outcome: Record = {"status": "approved" if done else "proposed", "reasons": []}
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


def _read_enrolments(
    connection: Connection, shop_id: ShopId, seller_ids: Collection[SellerId]
) -> dict[SellerId, datetime]:
    found = find_enrolments(connection, shop_id, seller_ids)
    return {enrolment.seller_id: enrolment.enrolled_at for enrolment in found if not enrolment.is_erased}


class _Account(NamedTuple):
    seller: SellerId
    destination: str
    masked: str
    added_at: datetime
    is_removed: bool


def _read_accounts(
    connection: Connection, shop_id: ShopId, seller_ids: Collection[SellerId]
) -> list[_Account]:
    """Return these sellers' accounts, the oldest first."""
    rows = connection.execute(
        text(f"""
            SELECT found.* FROM unnest(CAST(:sellers AS text[])) AS id, LATERAL (
                SELECT seller_id, destination_id, masked, added_at, removed_at IS NOT NULL FROM destinations
                WHERE (shop_id, seller_id) = (:shop, id) {FENCE}
            ) AS found ORDER BY added_at, destination_id
        """),
        {"shop": shop_id, "sellers": text_array([*seller_ids])},
    )
    return [
        _Account(
            seller=seller_id,
            destination=destination_id,
            masked=masked,
            added_at=added_at,
            is_removed=is_removed,
        )
        for seller_id, destination_id, masked, added_at, is_removed in rows
    ]
