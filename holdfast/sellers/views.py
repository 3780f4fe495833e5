"""
What the page shows a seller, as JSON; amounts are minor units.

Statuses are read as shops get them, never as operators do, and then narrowed to what concerns a seller. No
response depends on a silent freeze, and none has text that an operator or a bank wrote.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, date, datetime, timedelta
from http import HTTPStatus
from itertools import count, islice
from typing import Any, Final

from sqlalchemy import Connection, RowMapping
from starlette.responses import Response

from accounting.journal.balances import read_seller_balances
from accounting.journal.postings import SellerCurrency
from holdfast.gateway.problems import Problem, invalid
from holdfast.gateway.responses import json_response
from holdfast.sellers import store
from holdfast.sellers.account_choice import PayoutOutcome, find_failing_accounts, suggest_account
from holdfast.sellers.requests import disclosed
from infra.crypto.own_keys import KeyUse
from infra.documents import as_csv_text
from infra.keys.own import find_own_public_keys
from ledger.states import HoldState
from ledger.waiting import Why
from schemas.currencies import CURRENCY_DIGITS
from schemas.fields import parse_rfc3339
from schemas.reasons import Reason
from workers.escrow.interruptions.decisions import DelayCause
from workers.ordering.outage_store import find_outage_waits
from workers.payout.gate.decisions import TransferStage
from workers.payout.identity.destinations.decisions import CLOSED_ACCOUNT_CODES
from workers.payout.identity.destinations.store import list_destination_statuses
from workers.payout.identity.links.store import LiveLink
from workers.payout.identity.passwords.decisions import is_locked, may_enrol_again, name_lock
from workers.payout.identity.passwords.reset_request_store import find_latest
from workers.payout.identity.verification.store import find_verification
from workers.payout.schedules.decisions import Recurrence, Schedule, utc_date
from workers.payout.schedules.store import find_active, find_scheduling_shops, list_schedules
from workers.payout.withdrawals.decisions import cooling_off_until
from workers.payout.withdrawals.limit_store import read_available
from workers.payout.withdrawals.scheduled.outlook import RunWait, find_wait
from workers.payout.withdrawals.terms import Conditions, PayoutTerms
from workers.payout.withdrawals.terms_store import find_conditions, find_terms
from workers.query.listing.paging import PAGE_SIZE
from workers.query.records.freezes import Freeze, find_freezes
from workers.query.records.status import (
    HoldStatus,
    WithdrawalStatus,
    find_order_statuses,
    find_withdrawal_statuses,
)
from workers.query.sellers.balances import break_down, zero_balance
from workers.query.sellers.held_sales import read_held_sale, sum_held_sales
from workers.query.sellers.sales import sum_first_sales
from workers.query.sellers.seller_profile import Span, export_statement, read_statement_page

Document = dict[str, Any]

MAX_CSV_LINES: Final = 50_000
_BEGINNING: Final = datetime(2000, 1, 1, tzinfo=UTC)
_NAMED_ORDERS: Final = 5
_TICK: Final = timedelta(microseconds=1)

# What a hold waits for besides its date. The shop's dealings with its provider and its limits are its own.
HOLD_WAITS: Final[Mapping[Why | None, str | None]] = {
    None: None,
    Why.PERIOD: None,
    # The hold's `delivery` describes it.
    Why.DELIVERY: None,
    # A freeze stops payouts, and not releases.
    Why.SELLER_FROZEN: None,
    Why.NO_CREDIT: "payment",
    Why.OTHER_AMOUNT: "payment",
    Why.PROVIDER_FEE: "payment",
    Why.PROVIDER_DEDUCTION: "payment",
    Why.EXPOSURE: "payment",
    Why.BANK_DEBIT: "checks",
    Why.PEOPLE: "checks",
    Why.CHARGED_BACK: "reversed",
    Why.DISPUTED: "dispute",
}
HOLD_DELAYS: Final[Mapping[DelayCause, str]] = {
    "outage": "interruption",
    "pause": "interruption",
    "refund_proposal": "checks",
}
PAYOUT_STATES: Final[Mapping[str, str]] = {
    "checking": "checking",
    "pending": "review",
    "rejected": "rejected",
    "accepted": "processing",
    "unknown": "processing",
    "submitted": "sent",
    "settled": "paid",
    "failed": "failed",
    "returned": "returned",
}
# The causes of a failed transfer that a seller can act on. Others, such as suspected fraud, are not shown.
BANK_PROBLEMS: Final[Mapping[str, str]] = {
    **dict.fromkeys(("AC01", "AC03", "RC01"), "number"),
    **dict.fromkeys(CLOSED_ACCOUNT_CODES, "closed"),
    **dict.fromkeys(("AC06", "AG01", "AM03", "CNOR"), "refused"),
    **dict.fromkeys(("BE01", "BE04", "RR03", "name_mismatch"), "holder"),
    **dict.fromkeys(("AG03", "BE07"), "unreachable"),
    "iban_required": "iban_required",
    "RC08": "bic_required",
    "BE22": "latin_required",
    "destination_removed": "removed",
    Reason.INSUFFICIENT_FUNDS: "debt",
}


@dataclass(frozen=True, slots=True)
class Visit:
    """A request with a live link, and a snapshot to answer it from."""

    connection: Connection
    link: LiveLink
    query: Mapping[str, str]
    now: datetime
    cooling_off: timedelta
    # That of HOLDFAST_SELLERS_URL, the only one at which payout workers accept passkeys.
    origin: str | None

    def currency(self) -> str:
        currency = self.query.get("currency", "")
        if currency not in CURRENCY_DIGITS:
            raise invalid("currency: must be a code such as EUR")
        return currency

    def period(self) -> Span:
        try:
            start, end = (parse_rfc3339(self.query.get(name, "")) for name in ("from", "to"))
        except ValueError:
            raise invalid("from, to: must be RFC 3339 times") from None
        if end < start:
            raise invalid("to: must not be before from")
        return {"start": start, "end": end}


def show_overview(visit: Visit) -> Response:
    """Show who the seller is, and all that the forms need."""
    link = visit.link
    enrolment = store.find_enrolment(visit.connection, visit.link)
    keys = find_own_public_keys(visit.connection)["keys"]
    outcomes = store.find_payout_outcomes(visit.connection, link)
    accounts = [] if enrolment is None else list(_describe_accounts(visit, enrolment, outcomes))
    balances = [
        balance | _describe_held(visit, balance) | _describe_choice(accounts, outcomes, balance["currency"])
        for balance in describe_balances(visit)
    ]
    return json_response(
        {
            "shop": {"id": link.shop_id, "name": link.shop_name, "return_url": link.return_url},
            "seller_id": link.seller_id,
            "locale": link.locale,
            "seconds_left": (link.expires_at - visit.now).total_seconds(),
            "sealing_key": next(key for key in keys if key["use"] == KeyUse.SEAL),
            "password": None if enrolment is None else _describe_password(visit, enrolment),
            "passkey": _describe_passkey(visit),
            "accounts": accounts,
            "has_waiting_change": store.has_waiting_change(visit.connection, link),
            "verification": find_verification(visit.connection, link.shop_id, link.seller_id),
            "balances": balances,
            "may_schedule": bool(find_scheduling_shops(visit.connection, [link.shop_id])),
            "schedules": list(describe_schedules(visit)),
            "paydays": _describe_paydays(utc_date(visit.now)),
        }
    )


def _describe_choice(
    accounts: Sequence[Document], outcomes: Sequence[PayoutOutcome], currency: str
) -> Document:
    usable = [account for account in accounts if not (account["is_closed"] or account["is_by_operators"])]
    added_at = {account["id"]: account["added_at"] for account in usable}
    return {"suggested_account_id": suggest_account(added_at, outcomes, currency)}


def _describe_held(visit: Visit, balance: Document) -> Document:
    """
    Return what is held for paid, frozen and unpaid orders, before and after the commission.

    The net amount is what the release books, unless more is refunded or charged back first: 54.00 of an order
    of 100.00 with a refund of 40.00, at a commission of 10 %. A card refund or dispute counts once it is
    declared or deducted.
    """
    currency = balance["currency"]
    sales = sum_held_sales(visit.connection, visit.link.shop_id, visit.link.seller_id, currency)
    terms = _find_terms(visit, currency)
    has_share = terms.share is not None and terms.share.bps > 0
    holdback_minor = (terms.holdback_minor or 0) + balance["expected_loss"]["amount"]
    return {
        "held": sales.paid.left_minor,
        "held_net": sales.paid.net_minor,
        "frozen": sales.frozen.left_minor,
        "frozen_net": sales.frozen.net_minor,
        "unpaid": sales.unpaid.left_minor,
        "unpaid_net": sales.unpaid.net_minor,
        "holds_back_more": has_share or balance["held_back"] < holdback_minor,
    }


def _describe_password(visit: Visit, enrolment: store.Enrolment) -> Document:
    now = visit.now
    request = find_latest(visit.connection, visit.link.shop_id, visit.link.seller_id)
    for_good = enrolment.locked_by_failures
    failures = enrolment.failed_attempts
    locked = is_locked(locked_until=enrolment.locked_until, locked_by_failures=for_good, now=now)
    is_reset = may_enrol_again(password_reset_until=enrolment.password_reset_until, now=now)
    return {
        "set_at": enrolment.password_changed_at,
        "is_locked": locked,
        "locked_until": enrolment.locked_until if locked and not for_good else None,
        "attempts_left": next(more for more in count(1) if name_lock(failures + more)),
        "is_erased": enrolment.erased_at is not None,
        "is_reset": is_reset,
        "is_reset_lapsed": enrolment.password_reset_until is not None and not is_reset,
        "is_reset_requested": request is not None and request.is_open(now),
    }


def _describe_passkey(visit: Visit) -> Document | None:
    """Return None unless the shop requires a passkey or the seller has one; the page then mentions none."""
    state = store.read_passkey_state(visit.connection, visit.link)
    return state._asdict() | {"origin": visit.origin} if state.is_required or state.id else None


def _describe_accounts(
    visit: Visit, enrolment: store.Enrolment, outcomes: Sequence[PayoutOutcome]
) -> Iterator[Document]:
    failing = find_failing_accounts(outcomes)
    outages = find_outage_waits(visit.connection)
    for account in list_destination_statuses(visit.connection, visit.link.shop_id, visit.link.seller_id):
        until = cooling_off_until(
            enrolled_at=enrolment.enrolled_at,
            password_changed_at=enrolment.password_changed_at,
            destination_added_at=account.added_at,
            money_waited=enrolment.money_waited,
            cooling_off=visit.cooling_off,
            outages=outages,
        )
        yield {
            "id": account.destination_id,
            "masked": account.destination,
            "added_at": account.added_at,
            "is_closed": account.closed_at is not None,
            "is_by_operators": account.is_by_operators,
            "is_failing": account.destination_id in failing,
            "cooling_until": until if until is not None and visit.now < until else None,
        }


def describe_balances(visit: Visit) -> Iterator[Document]:
    shop = visit.link.shop_id
    seller = visit.link.seller_id
    balances = {
        SellerCurrency(shop, seller, balance.currency): balance
        for balance in read_seller_balances(visit.connection, shop, {seller})
    }
    # A shop can set a schedule before the first sale, and the page reaches it through its currency's balance.
    for schedule in find_active(visit.connection, shop, seller):
        key = SellerCurrency(shop, seller, schedule.currency)
        balances.setdefault(key, zero_balance(seller, schedule.currency))
    conditions = find_conditions(visit.connection, list(balances), now=visit.now)
    for key, balance in balances.items():
        yield {
            "currency": balance.currency,
            "digits": CURRENCY_DIGITS[balance.currency],
            "withdrawable": conditions[key].withdrawable(balance.available),
            "held_back": conditions[key].held_back(balance.available),
            "expected_loss": _describe_expected_loss(conditions[key], balance.available),
            "minimum": conditions[key].minimum_minor,
            "held": balance.held,
            "in_payout": balance.in_payout,
            "owed": balance.owed,
            "holdback": _describe_holdback(visit, balance.currency, conditions[key]),
        }


def _describe_expected_loss(conditions: Conditions, available_minor: int) -> Document:
    """Return the part of `held_back` that card cases will take, and the first of their orders."""
    order_ids = [*conditions.expected_losses]
    return {
        "amount": conditions.held_back_for_losses(available_minor),
        "order_ids": order_ids[:_NAMED_ORDERS],
        "has_more": len(order_ids) > _NAMED_ORDERS,
    }


def _find_terms(visit: Visit, currency: str) -> PayoutTerms:
    seller_terms = find_terms(visit.connection, visit.link.shop_id, visit.link.seller_id).get(
        currency, PayoutTerms()
    )
    return seller_terms.over(find_terms(visit.connection, visit.link.shop_id).get(currency, PayoutTerms()))


def _describe_holdback(visit: Visit, currency: str, conditions: Conditions) -> Document | None:
    """Return the rule that decides the holdback now: a fixed amount, or a share and when it ends."""
    if not conditions.holdback_minor:
        return None
    terms = _find_terms(visit, currency)
    fixed: Document = {"fixed": terms.holdback_minor or 0}
    if terms.share is None or conditions.holdback_minor == terms.holdback_minor:
        return fixed
    first, last = store.find_share_ends(
        visit.connection, visit.link, currency, days=terms.share.days, now=visit.now
    )
    return fixed | {
        "bps": terms.share.bps,
        "days": terms.share.days,
        "falls_at": first,
        "ends_at": last,
    }


def describe_schedules(visit: Visit) -> Iterator[Document]:
    """Yield each currency's active schedule, or else its latest."""
    schedules = list_schedules(visit.connection, visit.link.shop_id, visit.link.seller_id)
    by_currency = {schedule.currency: schedule for schedule in reversed(schedules)}
    for schedule in by_currency.values():
        wait = None if schedule.end_reason else _find_run_wait(visit, schedule)
        yield {
            "id": schedule.schedule_id,
            "currency": schedule.currency,
            "destination_id": schedule.destination_id,
            "interval": schedule.recurrence.interval,
            "day": schedule.recurrence.day,
            "next_payday": None if wait or schedule.end_reason else schedule.next_payday(visit.now.date()),
            "waits_for": wait,
            "end_reason": schedule.end_reason,
            "ended_at": schedule.ended_at,
        }


def _describe_paydays(today: date) -> Document:
    """Return the first payday of each schedule that could be saved now; the lists begin with day 1."""
    return {
        "today": today,
        "weekly": [Recurrence("weekly", day).first_from(today) for day in range(1, 8)],
        "monthly": [Recurrence("monthly", day).first_from(today) for day in range(1, 32)],
    }


def _find_run_wait(visit: Visit, schedule: Schedule) -> RunWait | None:
    key = SellerCurrency(schedule.shop_id, schedule.seller_id, schedule.currency)
    conditions = find_conditions(visit.connection, [key], now=visit.now)[key]
    available_minor = read_available(visit.connection, [key]).get(key, 0)
    return find_wait(visit.connection, schedule, conditions, available_minor, now=visit.now)


def show_holds(visit: Visit) -> Response:
    """Show a page of what is held for paid, `unpaid` or `frozen` orders, and when each part becomes free."""
    if "frozen" in visit.query:
        among = store.HoldList.FROZEN
    else:
        among = store.HoldList.UNPAID if "unpaid" in visit.query else store.HoldList.PAID
    after = visit.query.get("after")
    page = store.find_holds(visit.connection, visit.link, visit.currency(), after, among=among)
    orders = find_order_statuses(
        visit.connection, [(visit.link.shop_id, row["order_id"]) for row in page.items]
    )
    holds = {hold.hold_id: hold for order in orders.values() for hold in order.holds}
    statuses = [holds[row["hold_id"]] for row in page.items]
    frozen_ids = [status.hold_id for status in statuses if status.state is HoldState.FROZEN]
    freezes = find_freezes(visit.connection, frozen_ids)
    items = [
        _describe_hold(row, status, freezes.get(status.hold_id, ()), now=visit.now)
        for row, status in zip(page.items, statuses, strict=True)
    ]
    return json_response({"items": items, "next": page.next})


def _describe_hold(
    row: RowMapping, status: HoldStatus, freezes: Sequence[Freeze], *, now: datetime
) -> Document:
    sale = read_held_sale(row)
    return {
        "order_id": row["order_id"],
        "amount": row["left_minor"],
        "fee": sale.fees,
        "net": sale.net,
        **break_down(sale),
        "release_at": row["release_at"],
        "is_due": row["release_at"] <= now and not status.awaits_delivery,
        "delivery": status.delivery and asdict(status.delivery),
        "is_card": row["is_card"],
        "starts_at_funding": bool(row["starts_at_funding"]),
        "frozen_for": sorted({freeze.cause for freeze in freezes}),
        "waits_for": HOLD_WAITS[status.why] or (status.delay and HOLD_DELAYS[status.delay.cause]),
        "delayed_until": status.delay and status.delay.until,
    }


def show_payouts(visit: Visit) -> Response:
    page = store.find_payouts(visit.connection, visit.link, visit.query.get("after"))
    return json_response({"items": describe_payouts(visit, page.items), "next": page.next})


def show_payout(visit: Visit) -> Response:
    """Show a withdrawal, with the movements between the previous payout and this one."""
    row = store.find_withdrawal(visit.connection, visit.link, visit.query.get("id", ""))
    if row is None:
        raise Problem(HTTPStatus.NOT_FOUND, "the seller has no such withdrawal")
    [payout] = describe_payouts(visit, [row])
    if row["reserved_at"] is None:
        return json_response({"payout": payout, "sources": None})
    previous = store.find_previous_payout(visit.connection, visit.link, row)
    start = _BEGINNING if previous is None else previous["reserved_at"] + _TICK
    sources = _describe_movements(visit, row["currency"], start=start, end=row["reserved_at"])
    return json_response(
        {"payout": payout, "sources": sources, "previous_id": previous and previous["withdrawal_id"]}
    )


def describe_payouts(visit: Visit, rows: Sequence[RowMapping]) -> list[Document]:
    keys = [(visit.link.shop_id, row["withdrawal_id"]) for row in rows]
    statuses = find_withdrawal_statuses(visit.connection, keys)
    return [_describe_payout(row, statuses[key]) for row, key in zip(rows, keys, strict=True)]


def _describe_payout(row: RowMapping, status: WithdrawalStatus) -> Document:
    state = PAYOUT_STATES[status.state]
    # The connector accepts a transfer long before its file leaves, and a stop may keep it there.
    if state == "sent" and status.stage not in {TransferStage.BANK, None}:
        state = "processing"
    if state != "rejected" and status.why in {Reason.COOLING_OFF, Reason.NOT_VERIFIED}:
        state = status.why
    return {
        "id": row["withdrawal_id"],
        "amount": status.amount_minor,
        "missing": row["missing_minor"],
        "currency": status.currency,
        "digits": CURRENCY_DIGITS[status.currency],
        "account": row["masked"],
        "requested_at": row["requested_at"],
        "is_scheduled": row["schedule_id"] is not None,
        "state": state,
        "until": status.until,
        # Shown any earlier, it would tell a silent freeze from a review.
        "end_to_end_id": status.end_to_end_id if state in {"sent", "paid", "returned"} else None,
        "reason": disclosed(status.why) if state == "rejected" else None,
        "bank_problem": BANK_PROBLEMS.get((status.bank_reason or "").partition(" ")[0]),
    }


def show_statement(visit: Visit) -> Response:
    return json_response(_describe_movements(visit, visit.currency(), **visit.period()))


def show_statement_totals(visit: Visit) -> Response:
    """Show the totals of a period up to `next`, which is the `from` of its rest."""
    total = sum_first_sales(
        visit.connection, visit.link.shop_id, visit.link.seller_id, visit.currency(), **visit.period()
    )
    # With its microseconds, so that no movement counts twice.
    following = total.next and total.next.isoformat()
    return json_response({"totals": total.figures._asdict() | {"net": total.figures.net}, "next": following})


def _describe_movements(visit: Visit, currency: str, *, start: datetime, end: datetime) -> Document:
    whose = (visit.link.shop_id, visit.link.seller_id, currency)
    page = read_statement_page(
        visit.connection, *whose, start=start, end=end, after=visit.query.get("after"), size=PAGE_SIZE
    )
    return {
        "opening": page.period.opening_minor,
        "closing": page.period.closing_minor,
        "items": [movement.describe() | {"deduction": movement.deduction} for movement, _ in page.lines],
        "next": page.next,
    }


def download_statement(visit: Visit) -> Response:
    whose = (visit.link.shop_id, visit.link.seller_id, visit.currency())
    export = export_statement(visit.connection, *whose, **visit.period())
    rows = list(islice(export.in_major_units(), MAX_CSV_LINES + 1))
    if len(rows) > MAX_CSV_LINES:
        detail = f"the statement has more than {MAX_CSV_LINES} lines; choose a shorter period"
        raise Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, detail)
    return Response(as_csv_text(export.columns, rows), media_type="text/csv")
