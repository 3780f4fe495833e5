"""What the approver of a carry-over is shown, and its whole list for the shop to confirm."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from sqlalchemy import Connection

from accounting.actions.context import Effect
from accounting.actions.result import utc
from accounting.actions.review import Proposed, Record, make_record
from accounting.amounts import money
from holdfast.office.payouts.payee_store import Account, find_accounts, find_enrolment_times
from holdfast.office.shops.carry_over.review import DOUBTS_SHOWN, review_sellers
from ledger.ids import SellerId, ShopId
from workers.query.listing.exports import Export

_LARGEST_SHOWN: Final = 10


def read_carried_balances(about: Proposed) -> Iterator[Record]:
    """Every seller who is enrolled or was carried over before is shown: any may be a thief or a mistake."""
    details = about.effect[0]["details"]
    amounts: dict[SellerId, int] = details["balances"]
    listed = {seller: money(amount_minor, details["currency"]) for seller, amount_minor in amounts.items()}
    largest = sorted(amounts, key=lambda seller: (-amounts[seller], seller))[:_LARGEST_SHOWN]
    sellers = review_sellers(about.connection, about.shop, amounts)
    if sellers.doubts:
        yield make_record(
            "Warning: doubtful ids",
            ("Sellers", f"{len(sellers.doubts):,} of {len(listed):,}"),
            *sorted(sellers.doubts.items())[:DOUBTS_SHOWN],
        )
    yield make_record(
        "Have had an order or enrolled", ("Sellers", f"{len(sellers.known):,} of {len(listed):,}")
    )
    yield make_record("Largest balances", *((seller, listed[seller]) for seller in largest))
    earlier = sellers.carried
    enrolments = sellers.enrolments
    yield make_record(
        "Carried over before",
        ("Sellers", f"{len({carried.seller_id for carried in earlier}):,} of {len(listed):,}"),
        *(
            (
                carried.seller_id,
                f"{money(carried.amount_minor, carried.currency)} on {utc(carried.credited_at)}",
            )
            for carried in earlier
        ),
    )
    yield make_record(
        "Enrolled already",
        ("Sellers", f"{len(enrolments):,} of {len(listed):,}"),
        *(
            (seller, f"{'erased' if is_erased else f'since {utc(since)}'}, gets {listed[seller]}")
            for seller, since, is_erased in enrolments
        ),
    )


@dataclass(frozen=True, slots=True)
class CarryOverList:
    """A carry-over's balances by seller, in minor units."""

    shop: ShopId
    currency: str
    balances: Mapping[SellerId, int]

    def export(self, connection: Connection) -> Export:
        enrolled = find_enrolment_times(connection, self.shop, self.balances)
        accounts: dict[SellerId, list[Account]] = {seller: [] for seller in self.balances}
        for account in find_accounts(connection, self.shop, self.balances):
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


def find_carry_over_list(proposed: Effect, _done: Effect | None) -> CarryOverList | None:
    if not proposed:
        return None
    details = proposed[0]["details"]
    return CarryOverList(details["shop"], details["currency"], details["balances"])
