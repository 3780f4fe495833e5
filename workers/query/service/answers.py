"""Build the answer to each kind of request from one snapshot."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from itertools import groupby
from typing import Final, TypedDict
from uuid import UUID

from accounting.journal.balances import SellerBalance, read_seller_balances
from accounting.journal.postings import SellerCurrency
from accounting.retention.horizon_store import Kind, find_archived_before
from infra.messaging.outbox import StoredEvent
from ledger.ids import SellerId, ShopId
from ledger.states import Verification
from schemas.answers import (
    Answer,
    BalanceReported,
    EventsRepeated,
    HoldStatus,
    Movement,
    NeutralMovement,
    OrderStatusReported,
    PaymentInstructions,
    Position,
    QuestionRejected,
    ReportedBalance,
    StatementReported,
    WithdrawalStatusReported,
)
from schemas.questions import (
    BalanceRequested,
    EventsRequested,
    OrderStatusRequested,
    Question,
    StatementRequested,
    WithdrawalStatusRequested,
)
from schemas.reasons import Reason
from workers.payout.identity.verification.store import find_verifications
from workers.payout.withdrawals.terms import Conditions
from workers.payout.withdrawals.terms_store import find_conditions
from workers.query.records.kept import find_kept
from workers.query.records.status import (
    OrderStatus,
    WithdrawalStatus,
    find_order_statuses,
    find_withdrawal_statuses,
)
from workers.query.sellers.balances import (
    FIRST_KEY,
    PeriodBalance,
    SellerMovement,
    find_keys,
    is_known,
    read_balances,
    read_movements,
    read_periods,
    zero_balance,
)
from workers.query.sellers.next_releases import NextRelease, find_next_releases
from workers.query.service import store
from workers.query.service.decisions import (
    BAD_CURSOR,
    MAX_ITEMS,
    count_fitting,
    read_cursor,
    validate_moment,
    write_cursor,
)
from workers.query.service.payment_instructions import find_payment_instructions
from workers.query.service.snapshots import Snapshot
from workers.refusals import Refused

_UNKNOWN_SELLER: Final = Refused(Reason.UNKNOWN_SELLER, "the seller is not enrolled and appears in no order")
_BEFORE_ALL: Final = (datetime(1, 1, 1, tzinfo=UTC), UUID(int=0))
# A shop, and its own id of an order, a withdrawal or a seller.
_Key = tuple[str, str]
_Outlook = tuple[Conditions, NextRelease | None, Verification | None]


@dataclass(frozen=True, slots=True)
class Asked:
    """One query of one shop, with the event that carried it."""

    shop_id: ShopId
    event_id: str
    question: Question


@dataclass(frozen=True, slots=True)
class _Lookups:
    """The rows found for a batch of queries, by (shop, id); `balances` are current, ordered by currency."""

    orders: Mapping[_Key, OrderStatus]
    # By hold.
    kept_minor: Mapping[UUID, int]
    instructions: Mapping[_Key, PaymentInstructions]
    withdrawals: Mapping[_Key, WithdrawalStatus]
    balances: Mapping[_Key, Sequence[SellerBalance]]
    outlook: Mapping[SellerCurrency, _Outlook]


@dataclass(frozen=True, slots=True)
class Answered:
    """The answer to a shop's query, and any stored events to re-publish before it."""

    data: Answer
    again: Sequence[StoredEvent] = field(default=())


class _Head(TypedDict):
    request_id: str
    event_id: str
    as_of: datetime
    position: Position


def answer(snapshot: Snapshot, questions: Sequence[Asked]) -> list[Answered]:
    """Answer or reject each request, in order."""
    lookups = _look_up(snapshot, questions)
    answers = []
    for asked in questions:
        outcome = _answer(snapshot, asked, lookups)
        answers.append(reject(snapshot, asked, outcome) if isinstance(outcome, Refused) else outcome)
    return answers


def reject(snapshot: Snapshot, asked: Asked, refused: Refused) -> Answered:
    """Build the rejection of a request."""
    head = _head(snapshot, asked, snapshot.as_of)
    return Answered(QuestionRejected(**head, reason=refused.reason, detail=refused.detail))


def _look_up(snapshot: Snapshot, questions: Sequence[Asked]) -> _Lookups:
    """Read the rows that the requests name: a few queries, plus one per shop asking for balances."""
    connection = snapshot.connection
    orders: list[_Key] = []
    withdrawals: list[_Key] = []
    sellers: dict[ShopId, set[str]] = defaultdict(set)
    for asked in questions:
        match asked.question:
            case OrderStatusRequested(order_id=order_id):
                orders.append((asked.shop_id, order_id))
            case WithdrawalStatusRequested(withdrawal_id=withdrawal_id):
                withdrawals.append((asked.shop_id, withdrawal_id))
            case BalanceRequested(seller_id=str(seller_id)):
                sellers[asked.shop_id].add(seller_id)
            case _:
                pass
    balances: dict[_Key, list[SellerBalance]] = {}
    keys: list[SellerCurrency] = []
    for shop_id, seller_ids in sellers.items():
        for balance in read_seller_balances(connection, shop_id, seller_ids):
            balances.setdefault((shop_id, balance.seller_id), []).append(balance)
            keys.append(SellerCurrency(shop_id, balance.seller_id, balance.currency))
    statuses = find_order_statuses(connection, orders) if orders else {}
    unpaid = [key for key, status in statuses.items() if status.is_payable]
    return _Lookups(
        orders=statuses,
        kept_minor=find_kept(connection, statuses.values()),
        instructions=find_payment_instructions(connection, unpaid) if unpaid else {},
        withdrawals=find_withdrawal_statuses(connection, withdrawals) if withdrawals else {},
        balances=balances,
        outlook=_read_outlook(snapshot, keys),
    )


def _answer(snapshot: Snapshot, asked: Asked, lookups: _Lookups) -> Answered | Refused:
    question = asked.question
    match question:
        case BalanceRequested():
            return _report_balances(snapshot, asked, question, lookups)
        case StatementRequested():
            return _report_statement(snapshot, asked, question)
        case OrderStatusRequested():
            return _report_order(snapshot, asked, question, lookups)
        case WithdrawalStatusRequested():
            return _report_withdrawal(snapshot, asked, question, lookups)
        case EventsRequested():
            return _repeat_events(snapshot, asked, question)
        case _:
            raise TypeError(f"{type(question).__name__} is not a query")


def _head(snapshot: Snapshot, asked: Asked, as_of: datetime) -> _Head:
    return _Head(
        request_id=asked.question.request_id,
        event_id=asked.event_id,
        as_of=as_of,
        position=snapshot.position(as_of),
    )


def _report_balances(
    snapshot: Snapshot, asked: Asked, question: BalanceRequested, lookups: _Lookups
) -> Answered | Refused:
    as_of = question.as_of
    after = FIRST_KEY
    if question.cursor is not None:
        cursor = read_cursor(question.cursor, parts=2, now=snapshot.now)
        if isinstance(cursor, Refused):
            return cursor
        as_of = cursor.as_of
        after = (SellerId(cursor.after[0]), cursor.after[1])
    if as_of is not None and (refused := validate_moment("as_of", as_of, snapshot.now)) is not None:
        return refused
    seller = None if question.seller_id is None else SellerId(question.seller_id)
    today = lookups.balances.get((asked.shop_id, seller or ""))
    if seller is not None and not today and not is_known(snapshot.connection, asked.shop_id, seller):
        return _UNKNOWN_SELLER
    if today and as_of is None:
        found = [balance for balance in today if question.currency in {None, balance.currency}]
    else:
        keys = find_keys(
            snapshot.connection,
            asked.shop_id,
            seller_id=seller,
            currency=question.currency,
            after=after,
            limit=MAX_ITEMS + 1,
        )
        found = read_balances(snapshot.connection, asked.shop_id, keys, at=as_of)
    if question.currency is not None and seller is not None and not found:
        # The seller is known but never had money in this currency.
        found = [zero_balance(seller, question.currency)]
    if question.as_of is None:
        balances = _with_outlook(snapshot, asked.shop_id, found, lookups.outlook)
    else:
        balances = [ReportedBalance(**asdict(balance)) for balance in found]
    fitting = count_fitting([(balance,) for balance in balances])
    reported_as_of = min(as_of or snapshot.as_of, snapshot.as_of)
    last = balances[fitting - 1] if fitting < len(balances) else None
    return Answered(
        BalanceReported(
            **_head(snapshot, asked, reported_as_of),
            balances=tuple(balances[:fitting]),
            next=write_cursor(reported_as_of, (last.seller_id, last.currency)) if last else None,
        )
    )


def _read_outlook(snapshot: Snapshot, keys: Sequence[SellerCurrency]) -> dict[SellerCurrency, _Outlook]:
    if not keys:
        return {}
    conditions = find_conditions(snapshot.connection, keys, now=snapshot.as_of)
    releases = find_next_releases(snapshot.connection, keys, now=snapshot.as_of)
    states = find_verifications(snapshot.connection, ((key.shop_id, key.seller_id) for key in keys))
    return {
        key: (conditions[key], releases.get(key), states.get((key.shop_id, key.seller_id))) for key in keys
    }


def _with_outlook(
    snapshot: Snapshot,
    shop_id: ShopId,
    balances: Sequence[SellerBalance],
    known: Mapping[SellerCurrency, _Outlook],
) -> list[ReportedBalance]:
    """Add the holdback, next release and verification to current balances; read any not `known`."""
    keys = [SellerCurrency(shop_id, balance.seller_id, balance.currency) for balance in balances]
    read = _read_outlook(snapshot, [key for key in keys if key not in known])
    reported = []
    for key, balance in zip(keys, balances, strict=True):
        conditions, release, verification = read.get(key) or known[key]
        reported.append(
            ReportedBalance(
                **asdict(balance),
                held_back=conditions.held_back(balance.available),
                next_release_at=release.at if release else None,
                next_release_amount=release.amount_minor if release else None,
                verification=verification.value if verification else None,
            )
        )
    return reported


def _report_statement(snapshot: Snapshot, asked: Asked, question: StatementRequested) -> Answered | Refused:
    as_of = snapshot.as_of
    currency = question.currency
    reached = _BEFORE_ALL
    if question.cursor is not None:
        read = _read_statement_cursor(question, snapshot.now)
        if isinstance(read, Refused):
            return read
        as_of, currency, reached = read
    connection = snapshot.connection
    shop = asked.shop_id
    seller = SellerId(question.seller_id)
    if not is_known(connection, shop, seller):
        return _UNKNOWN_SELLER
    # Postings booked while a shop is paging appear on no page.
    start = question.from_
    booked_until = min(question.to, as_of)
    end = max(start, booked_until)
    periods = read_periods(connection, shop, seller, start=start, end=end, after=reached)
    period, following = _choose_period(periods, currency, is_one=question.currency is not None)
    limit = MAX_ITEMS + 2
    lines = (
        read_movements(
            connection, shop, seller, period.currency, start=start, end=end, after=reached, limit=limit
        )
        if period is not None
        else []
    )
    keys, movements = _build_movements(lines, period.reached_minor if period is not None else 0)
    fitting = count_fitting(movements)
    shown = [movement for group in movements[:fitting] for movement in group]
    following_page = None
    if period is not None and fitting < len(movements):
        at, cause_id = keys[fitting - 1]
        following_page = write_cursor(as_of, (period.currency, at.isoformat(), str(cause_id)))
    elif following is not None:
        following_page = write_cursor(as_of, (following, _BEFORE_ALL[0].isoformat(), str(_BEFORE_ALL[1])))
    return Answered(
        StatementReported(
            **_head(snapshot, asked, as_of),
            seller_id=seller,
            currency=period.currency if period is not None else question.currency,
            **{"from": question.from_},  # a Python keyword
            to=question.to,
            final=snapshot.settled is not None and question.to <= min(snapshot.settled, as_of),
            opening=period.opening_minor if period is not None else 0,
            closing=period.closing_minor if period is not None else 0,
            movements=tuple(movement for movement in shown if isinstance(movement, Movement)),
            neutral_movements=tuple(movement for movement in shown if isinstance(movement, NeutralMovement))
            or None,
            next=following_page,
        )
    )


def _build_movements(
    lines: Sequence[SellerMovement], balance: int
) -> tuple[list[tuple[datetime, UUID]], list[list[Movement | NeutralMovement]]]:
    """Group a seller's movements by cause and add the running balance; return sort keys and groups."""
    keys: list[tuple[datetime, UUID]] = []
    movements: list[list[Movement | NeutralMovement]] = []
    for key, of_one_cause in groupby(lines, lambda line: (line.at, line.cause_id)):
        keys.append(key)
        movements.append([])
        for line in of_one_cause:
            balance += line.amount_minor
            fields = line.describe()
            if line.amount_minor:
                movements[-1].append(Movement.model_validate(fields | {"balance": balance}))
            else:
                del fields["amount"], fields["withdrawal_id"]
                movements[-1].append(NeutralMovement.model_validate(fields))
    return keys, movements


def _read_statement_cursor(
    question: StatementRequested, now: datetime
) -> tuple[datetime, str, tuple[datetime, UUID]] | Refused:
    cursor = read_cursor(question.cursor or "", parts=3, now=now)
    if isinstance(cursor, Refused):
        return cursor
    currency, at, cause_id = cursor.after
    if question.currency not in {None, currency}:
        return BAD_CURSOR
    try:
        moment = datetime.fromisoformat(at)
        key = (moment, UUID(cause_id))
    except ValueError:
        return BAD_CURSOR
    return BAD_CURSOR if moment.tzinfo is None else (cursor.as_of, currency, key)


def _choose_period(
    periods: Sequence[PeriodBalance], currency: str | None, *, is_one: bool
) -> tuple[PeriodBalance | None, str | None]:
    """Return the period for `currency` (default: the first), and the next page's currency, if any."""
    by_currency: Mapping[str, PeriodBalance] = {period.currency: period for period in periods}
    if currency is None:
        currency = next(iter(by_currency), None)
    others = [] if is_one else [other for other in by_currency if currency is not None and other > currency]
    return by_currency.get(currency or ""), others[0] if others else None


def _report_order(
    snapshot: Snapshot, asked: Asked, question: OrderStatusRequested, lookups: _Lookups
) -> Answered | Refused:
    status = lookups.orders.get((asked.shop_id, question.order_id))
    if status is None:
        return Refused(Reason.UNKNOWN_ORDER, "the shop has no such order")
    return Answered(
        OrderStatusReported(
            **_head(snapshot, asked, snapshot.as_of),
            order_id=question.order_id,
            state=status.state.value,
            funded=status.is_funded,
            amount=status.amount_minor,
            currency=status.currency,
            holds=tuple(
                HoldStatus(
                    hold_id=str(hold.hold_id),
                    seller_id=hold.seller_id,
                    state=hold.state.value,
                    amount=hold.amount_minor,
                    refunded=hold.refunded_minor,
                    kept=lookups.kept_minor[hold.hold_id],
                    release_at=hold.release_at,
                    why=hold.why.value if hold.why is not None else None,
                    awaits_delivery=hold.awaits_delivery or None,
                    delayed_by=hold.delay.cause_for_shops if hold.delay else None,
                    delayed_until=hold.delay.until if hold.delay else None,
                )
                for hold in status.holds
            ),
            why=status.why.value if status.why is not None else None,
            payment_instructions=lookups.instructions.get((asked.shop_id, question.order_id)),
            surplus=status.surplus_minor or None,
        )
    )


def _report_withdrawal(
    snapshot: Snapshot, asked: Asked, question: WithdrawalStatusRequested, lookups: _Lookups
) -> Answered | Refused:
    status = lookups.withdrawals.get((asked.shop_id, question.withdrawal_id))
    if status is None:
        return Refused(Reason.UNKNOWN_WITHDRAWAL, "the shop has no such withdrawal")
    return Answered(
        WithdrawalStatusReported.model_validate(
            {
                **_head(snapshot, asked, snapshot.as_of),
                "withdrawal_id": question.withdrawal_id,
                "seller_id": status.seller_id,
                "amount": status.amount_minor,
                "currency": status.currency,
                "state": status.state,
                "why": status.why,
                "until": status.until,
                "bank_reason": status.bank_reason,
            }
        )
    )


def _repeat_events(snapshot: Snapshot, asked: Asked, question: EventsRequested) -> Answered | Refused:
    as_of = snapshot.as_of
    at = question.since
    after = UUID(int=0)
    if question.cursor is not None:
        cursor = read_cursor(question.cursor, parts=2, now=snapshot.now)
        if isinstance(cursor, Refused):
            return cursor
        try:
            at = datetime.fromisoformat(cursor.after[0])
            after = UUID(cursor.after[1])
        except ValueError:
            return BAD_CURSOR
        if at.tzinfo is None:
            return BAD_CURSOR
        as_of = cursor.as_of
    until = min(question.until or as_of, as_of)
    complete_from = find_archived_before(snapshot.connection, Kind.EVENTS)
    events, reached = store.read_events(
        snapshot.connection,
        asked.shop_id,
        question.types,
        at=at,
        after=after,
        until=until,
        complete_from=complete_from,
    )
    return Answered(
        EventsRepeated(
            **_head(snapshot, asked, as_of),
            count=len(events),
            next=None if reached is None else write_cursor(as_of, (reached[0].isoformat(), str(reached[1]))),
            complete_from=complete_from,
        ),
        events,
    )
