"""Compare a list of balances with the sellers whom Holdfast knows, for its check, proposal and approval."""

from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions.fields import RawFile
from accounting.actions.result import Result
from accounting.amounts import money
from holdfast.office.payouts.payee_store import Enrolment, find_enrolments
from holdfast.office.shops.carry_over import store
from holdfast.office.shops.carry_over.balance_files import BalanceList
from holdfast.office.shops.carry_over.decisions import find_doubts, without_zeros
from ledger.ids import SellerId, ShopId

DOUBTS_SHOWN: Final = 20
_IN_MESSAGE: Final = 10


@dataclass(frozen=True, slots=True)
class ListedSellers:
    """What Holdfast knows of a list's sellers now."""

    # Those who have had an order or enrolled.
    known: set[SellerId]
    # The ids that look wrong, each with the cause.
    doubts: dict[SellerId, str]
    enrolments: list[Enrolment]
    carried: list[store.CarriedBalance]


def review_sellers(
    connection: Connection, shop_id: ShopId, amounts_minor: Mapping[SellerId, int]
) -> ListedSellers:
    listed = amounts_minor.keys()
    known = store.find_known_sellers(connection, shop_id, {*listed, *map(without_zeros, listed)})
    carried = store.find_carried_balances(connection, shop_id)
    similar = known | {balance.seller_id for balance in carried}
    if any(seller_id.isdecimal() for seller_id in listed - known):
        similar |= store.find_sellers_with_leading_zero(connection, shop_id)
    return ListedSellers(
        known=listed & known,
        doubts=find_doubts(amounts_minor, known=known, similar=similar),
        enrolments=find_enrolments(connection, shop_id, listed),
        carried=[balance for balance in carried if balance.seller_id in listed],
    )


def summarize(
    file: RawFile, balances: BalanceList, sellers: ListedSellers, *, entry_id: UUID | None = None
) -> dict[str, object]:
    """Return a list's figures. Balances from the bank credit `entry_id` do not count as earlier ones."""
    return {
        "sellers": len(balances.lines),
        "amount": balances.total_minor,
        "currency": balances.currency,
        "sha256": sha256(file.content).hexdigest(),
        "skipped": balances.skipped,
        "known": len(sellers.known),
        "enrolled": sum(not enrolment.is_erased for enrolment in sellers.enrolments),
        "carried_over_before": len(
            {balance.seller_id for balance in sellers.carried if balance.entry_id != entry_id}
        ),
    }


def describe_doubts(file: RawFile, balances: BalanceList, sellers: ListedSellers) -> str | None:
    mentions = [f"{id_} in line {balances.lines[id_]} {cause}" for id_, cause in sellers.doubts.items()]
    return f"{file.name} has doubtful ids: {_first_of(mentions)}" if mentions else None


def describe_erased(file: RawFile, balances: BalanceList, sellers: ListedSellers) -> str | None:
    erased = {enrolment.seller_id for enrolment in sellers.enrolments if enrolment.is_erased}
    if not erased:
        return None
    mentions = [f"{id_} in line {line}" for id_, line in balances.lines.items() if id_ in erased]
    return (
        f"{file.name} names erased sellers ({_first_of(mentions)}): list them under new ids, or pay them from"
        " the previous system"
    )


def _first_of(mentions: list[str]) -> str:
    more = f", and {len(mentions) - _IN_MESSAGE:,} more" if len(mentions) > _IN_MESSAGE else ""
    return ", ".join(mentions[:_IN_MESSAGE]) + more


def check_list(connection: Connection, shop_id: ShopId, file: RawFile, balances: BalanceList) -> Result:
    """Report a list's sum and sellers; the result fails if an id is doubtful or a seller is erased."""
    sellers = review_sellers(connection, shop_id, balances.amounts_minor)
    figures = summarize(file, balances, sellers)
    doubtful = [
        {"seller": id_, "line": balances.lines[id_], "cause": cause} for id_, cause in sellers.doubts.items()
    ]
    text = [
        f"sum: {money(balances.total_minor, balances.currency)}",
        f"sellers: {len(balances.lines):,}",
        f"  have had an order or enrolled: {len(sellers.known):,}",
        f"  carried over before: {figures['carried_over_before']:,}",
        f"balances of 0, skipped: {balances.skipped:,}",
        f"SHA-256: {figures['sha256']}",
        *(f"line {doubt['line']}: {doubt['seller']} {doubt['cause']}" for doubt in doubtful[:DOUBTS_SHOWN]),
    ]
    failure = describe_erased(file, balances, sellers)
    if doubtful and not failure:
        noun = "ids" if len(doubtful) > 1 else "id"
        failure = (
            f"{file.name} has {len(doubtful):,} doubtful {noun}, and a booked list"
            " cannot be changed: export it again, with seller_id as text and without totals"
        )
    return Result({"shop": shop_id, **figures, "doubtful": doubtful}, text, failure=failure)
