"""The console's seller pages: balances, holds, the statement, and why money has not been paid out."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Final

from sqlalchemy import Connection
from starlette.responses import Response

from accounting.actions.kinds import SubjectKind
from accounting.journal.balances import read_seller_balances
from holdfast.console.downloads import Download
from holdfast.console.web import PageError, Visit, page
from holdfast.office.action_log import find_actions
from holdfast.office.history.timeline import WAITS, explain_delay, explain_frozen_hold, explain_why
from holdfast.office.payouts.whereabouts import find_whereabouts
from holdfast.office.sellers.figures import read_seller_figures
from holdfast.office.sellers.requests import find_latest_requests
from infra.postgres.engine import read_now
from ledger.ids import SellerId, ShopId
from schemas.currencies import CURRENCY_DIGITS
from workers.escrow.clawbacks.store import find_clawbacks
from workers.payout.identity.destinations.store import SellerDetails, find_seller
from workers.payout.identity.passkeys.store import requires_passkey
from workers.payout.identity.verification.store import find_verdict
from workers.payout.pauses.freeze_store import find_frozen_sellers
from workers.payout.schedules.store import list_schedules
from workers.query.listing.exports import Export
from workers.query.listing.lists import ListFilter
from workers.query.listing.paging import PAGE_SIZE, Page
from workers.query.records.status import find_withdrawal_statuses
from workers.query.records.withdrawals import WITHDRAWALS
from workers.query.sellers.held_sales import sum_held_sales
from workers.query.sellers.seller_profile import (
    OpenHold,
    Span,
    StatementPage,
    export_statement,
    find_open_holds,
    read_statement_page,
)
from workers.query.sellers.seller_status import read_seller_status

_SHOWN: Final = 10
_REQUESTS_SHOWN: Final = 50


def show_seller(visit: Visit) -> Response:
    shop = ShopId(visit.need("shop"))
    seller = SellerId(visit.need("id"))
    with visit.reading() as connection:
        profile = _require_seller(connection, shop, seller)
        balances = read_seller_figures(connection, shop, seller)
        only = ListFilter(shop, seller, for_operators=True)
        withdrawals = latest = WITHDRAWALS.latest(connection, only, None, _SHOWN)
        if after := visit.query.get("withdrawals"):
            withdrawals = WITHDRAWALS.latest(connection, only, after, _SHOWN)
        freeze = next(iter(find_frozen_sellers(connection, shop, seller)), None)
        now = read_now(connection)
        # A cooling-off is shown with the withdrawal that it delays.
        status = read_seller_status(connection, shop, seller, now=now, cooling_off=timedelta(0))
        has_holds = any(balance.held or balance.unpaid for balance in balances)
        has_money = has_holds or any(
            balance.withdrawable or balance.held_back or balance.in_payout or balance.owed
            for balance in balances
        )
        held_sales = {
            balance.currency: sum_held_sales(connection, shop, seller, balance.currency)
            for balance in balances
            if balance.held
        }
        transfer_ids = [withdrawal.end_to_end_id for withdrawal in (*latest.items, *withdrawals.items)]
        return visit.render(
            "seller",
            shop=shop,
            seller=seller,
            profile=profile,
            balances=balances,
            held_sales=held_sales,
            freeze=freeze,
            may_be_erased=not (profile.erased_at or freeze or has_money),
            verification=status.verification,
            needs_passkey=profile.passkey_set_at is not None or requires_passkey(connection, shop),
            verdict=find_verdict(connection, shop, seller),
            schedules=list_schedules(connection, shop, seller)[:_SHOWN],
            blocked_by=status.blocked_by,
            latest=latest.items,
            waits=WAITS,
            whereabouts=find_whereabouts(connection, transfer_ids),
            explain_hold=_explain_hold,
            holds=find_open_holds(connection, shop, seller, visit.query.get("holds"))
            if has_holds
            else Page([]),
            withdrawals=withdrawals,
            requests=find_latest_requests(connection, shop, seller, limit=_REQUESTS_SHOWN),
            clawbacks=find_clawbacks(connection, shop, seller, standing_only=True, limit=_SHOWN),
            actions=find_actions(
                connection, subject=f"{shop}/{seller}", kind=SubjectKind.SELLER, after=None
            ).items[:_SHOWN],
        )


def _explain_hold(hold: OpenHold) -> str:
    if hold.freezes:
        return explain_frozen_hold(hold.freezes, hold.why, is_card=hold.is_card)
    if hold.delay is not None:
        return explain_delay(hold.delay)
    reason = explain_why(hold.why, is_card=hold.is_card, awaits_delivery=hold.delivery is not None)
    return reason or "it is being released"


def _require_seller(connection: Connection, shop: ShopId, seller: SellerId) -> SellerDetails:
    profile = find_seller(connection, shop, seller)
    if profile is None:
        raise PageError.not_found(f"seller {seller} in shop {shop}")
    return profile


@dataclass(frozen=True, slots=True)
class _Statement:
    """The statement that an address selects; `currencies` are all that the seller has."""

    shop: ShopId
    seller: SellerId
    currency: str
    first: date
    last: date
    currencies: Sequence[str]

    @property
    def period(self) -> Span:
        start, end = (datetime.combine(day, time(), UTC) for day in (self.first, self.last + timedelta(1)))
        return {"start": start, "end": end}

    def read(self, connection: Connection, *, after: str | None, size: int) -> StatementPage:
        whose = (self.shop, self.seller, self.currency)
        return read_statement_page(connection, *whose, **self.period, after=after, size=size)

    def export(self, connection: Connection) -> Export:
        return export_statement(connection, self.shop, self.seller, self.currency, **self.period)


def _select_statement(visit: Visit) -> _Statement:
    shop = ShopId(visit.need("shop"))
    seller = SellerId(visit.need("id"))
    last = visit.day("to", datetime.now(UTC).date())
    first = visit.day("from", last.replace(day=1))
    if last < first:
        raise PageError("The period ends before it begins. Go back and swap the dates.")
    with visit.reading() as connection:
        _require_seller(connection, shop, seller)
        currencies = [balance.currency for balance in read_seller_balances(connection, shop, {seller})]
    currency = visit.query.get("currency") or next(iter(currencies), "EUR")
    if currency not in CURRENCY_DIGITS:
        raise PageError("The currency is unknown. Use a code such as EUR.")
    return _Statement(
        shop=shop, seller=seller, currency=currency, first=first, last=last, currencies=currencies
    )


def show_statement(visit: Visit) -> Response:
    chosen = _select_statement(visit)
    with visit.reading() as connection:
        statement = chosen.read(connection, after=visit.query.get("after"), size=PAGE_SIZE)
        withdrawals = {
            (chosen.shop, movement.withdrawal_id) for movement, _ in statement.lines if movement.withdrawal_id
        }
        found = find_withdrawal_statuses(connection, withdrawals, for_operators=True)
        whereabouts = find_whereabouts(connection, [status.end_to_end_id for status in found.values()])
    statuses = {withdrawal.withdrawal_id: withdrawal for withdrawal in found.values()}
    return visit.render(
        "statement", statement=statement, statuses=statuses, whereabouts=whereabouts, **asdict(chosen)
    )


def download_statement(visit: Visit) -> Response:
    chosen = _select_statement(visit)
    return Download(
        visit,
        chosen.export,
        "statement",
        chosen.shop,
        chosen.seller,
        chosen.currency,
        chosen.first,
        chosen.last,
    )


ROUTES: Final = (
    page("/seller", show_seller),
    page("/seller/statement", show_statement),
    page("/seller/statement.csv", download_statement),
)
