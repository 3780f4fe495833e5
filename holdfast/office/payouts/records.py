"""The transfers, accounts and pauses that proposals about payouts name."""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from sqlalchemy import Row

from accounting.actions.review import (
    Proposed,
    Record,
    Review,
    make_record,
    shown_for,
)
from accounting.amounts import money
from holdfast.office.orders.records import describe_pause
from holdfast.office.shared_records import describe_instruction
from infra.postgres import tables
from ledger.accounts import NO_SELLER
from workers.payout.identity.destinations.store import list_destinations
from workers.payout.pauses.store import find_pauses


@shown_for("transfer")
def read_transfer(about: Proposed, end_to_end_id: str) -> Iterator[Record]:
    for transfer in about.rows(tables.transfers, end_to_end_id=end_to_end_id):
        for table in (tables.withdrawals, tables.shop_payouts):
            yield from _read_sent(about, about.rows(table, payout_id=transfer.payout_id))
    for table in (tables.refunds, tables.credit_returns):
        for refund in about.rows(table, end_to_end_id=end_to_end_id):
            amount = ("Amount", money(refund.amount_minor, refund.currency))
            yield make_record(
                "Refund", amount, ("Order", getattr(refund, "order_id", "")), *describe_instruction(refund)
            )


def read_sent_withdrawal(about: Proposed) -> Iterator[Record]:
    withdrawal_id = about.options["withdrawal"]
    return _read_sent(about, about.rows(tables.withdrawals, shop_id=about.shop, withdrawal_id=withdrawal_id))


def read_sent_shop_payout(about: Proposed) -> Iterator[Record]:
    reference = about.options["reference"]
    return _read_sent(about, about.rows(tables.shop_payouts, shop_id=about.shop, reference=reference))


def _read_sent(about: Proposed, payouts: Sequence[Row[Any]]) -> Iterator[Record]:
    for payout in payouts:
        seller = getattr(payout, "seller_id", NO_SELLER)
        payee = {"shop_id": payout.shop_id, "seller_id": seller, "destination_id": payout.destination_id}
        for transfer in about.rows(tables.transfers, payout_id=payout.payout_id):
            yield make_record(
                f"Transfer to {seller or payout.shop_id}",
                ("Amount", money(payout.amount_minor, payout.currency)),
                *(("Account", account.masked) for account in about.rows(tables.destinations, **payee)),
                *describe_instruction(transfer),
            )


def read_payout_pause(about: Proposed) -> Iterator[Record]:
    ended = (about.shop or None, about.options.get("shortfall", False))
    for pause in find_pauses(about.connection):
        if (pause.shop, pause.is_shortfall) == ended:
            yield describe_pause(about, since=pause.paused_at, by=pause.paused_by, reason=pause.reason)


def read_shop_accounts(about: Proposed) -> Iterator[Record]:
    accounts = [
        ("Account now", f"{destination.destination_id}: {destination.destination}")
        for destination in list_destinations(about.connection, about.shop, NO_SELLER)
    ]
    if accounts:
        yield make_record("Payout accounts", *accounts)


# For a command that registers the payout account in its `file`.
ACCOUNT_REVIEW: Final = Review(
    has_account=True, next_step="check the whole account first: {show} --account NUMBER"
)
