"""
Accept, defer or reject a withdrawal after its password check.

Funds are reserved as soon as the password is verified, even for a pending withdrawal. They cannot be spent
twice, so resuming checks only for a debt incurred meanwhile. See docs/internals/decisions.md.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.debts import lock_standing_debts
from accounting.journal.netting import repay_from_payouts
from accounting.journal.postings import SellerCurrency, lock_available
from accounting.journal.unit_of_work import UnitOfWork, milliseconds_until
from infra.crypto.encryption import Vault
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import SellerId
from ledger.postings import Posting, PostingKind
from ledger.states import ScheduleEnd, WithdrawalState
from schemas.outgoing import WithdrawalAccepted, WithdrawalPending, WithdrawalRejected
from schemas.reasons import Reason
from schemas.withdrawal_requested import WithdrawalRequested
from workers.business_keys import SellerKey, ShopCurrency
from workers.messages import ResumeWithdrawal, SubmitTransfer
from workers.ordering.outage_store import find_outage_waits
from workers.ordering.replay_store import find_replay_position
from workers.payout.earlier_events import retry_attempts, retry_runs
from workers.payout.identity.destinations import store as seller_store
from workers.payout.identity.destinations.accounts import find_refused
from workers.payout.identity.passwords import store as password_store
from workers.payout.identity.passwords.checked import Checked
from workers.payout.identity.verification.names import find_mismatches
from workers.payout.identity.verification.store import find_unverified
from workers.payout.ids import (
    end_to_end_id_of,
    payout_id_of,
    pending_event_id,
    withdrawal_answer_id,
)
from workers.payout.pauses.store import find_frozen, may_have_lost_data
from workers.payout.schedules.ending import end_schedules
from workers.payout.transfers import store as transfer_store
from workers.payout.transfers.handlers import apply_gate
from workers.payout.withdrawals import limit_store, recovery_store, store
from workers.payout.withdrawals.decisions import (
    ACCOUNT_REFUSED,
    NAME_MISMATCH,
    NEW_AFTER_RESET,
    DataLossImpact,
    Decision,
    KeepPending,
    Limit,
    Limits,
    Reserve,
    SetAside,
    Usage,
    WaitUntil,
    apply_data_loss_impact,
    decide_withdrawal,
    find_exceeded,
)
from workers.payout.withdrawals.terms import Conditions
from workers.payout.withdrawals.terms_store import find_conditions
from workers.refusals import REMOVED_DESTINATION, UNKNOWN_DESTINATION, UNKNOWN_SELLER, Refused

# The event detail for a withdrawal under manual review, by reason.
_REVIEW_DETAILS: Final = {
    Reason.OVER_LIMIT: "over the withdrawal limit; awaiting manual review",
    Reason.UNDER_REVIEW: "payouts to this seller are on hold; awaiting manual review",
}
# The same, for the causes of review that are all reported as `under_review`.
_CAUSE_DETAILS: Final = {
    NAME_MISMATCH: "the account is not in the seller's verified name; awaiting manual review",
    ACCOUNT_REFUSED: "operators rejected another payout to this account; awaiting manual review",
    NEW_AFTER_RESET: "the account was not paid before the password reset; awaiting manual review",
    store.PASSWORD_CHANGED: "the password was changed; awaiting manual review",
}


class WithdrawalRequests:
    """Acts on withdrawals after their password check."""

    def __init__(self, vault: Vault, *, cooling_off_seconds: int) -> None:
        self._vault = vault
        self._cooling_off_seconds = cooling_off_seconds

    def refuse(self, work: UnitOfWork, attempt: password_store.PasswordAttempt, refused: Refused) -> None:
        """Close an open attempt and reject its withdrawal."""
        password_store.mark_decided(work.connection, [attempt.attempt_id], accepted=False, now=work.now)
        payout_ids = [] if attempt.payout_id is None else [attempt.payout_id]
        for withdrawal in store.lock_withdrawals(work.connection, payout_ids).values():
            reject(work, withdrawal, refused)

    def decide(
        self,
        work: UnitOfWork,
        results: Sequence[Checked],
        sellers: Mapping[SellerKey, password_store.Seller],
    ) -> set[UUID]:
        """Act on the check results; return the attempts that are decided or set aside."""
        if not results:
            return set()
        by_payout = {
            result.turn.attempt.payout_id: result
            for result in results
            if result.turn.attempt.payout_id is not None
        }
        locked = store.lock_withdrawals(work.connection, by_payout)
        by_payout = {id_: result for id_, result in by_payout.items() if id_ in locked}
        decisions = decide_withdrawals(
            work,
            [locked[id_] for id_, result in by_payout.items() if result.content is not None],
            authorised={id_ for id_, result in by_payout.items() if result.ok},
            known_sellers=sellers,
            cooling_off_seconds=self._cooling_off_seconds,
            vault=self._vault,
        )
        aside = {id_: by_payout[id_].turn.attempt.attempt_id for id_ in _find_set_aside(decisions)}
        if aside:
            password_store.mark_waiting(work.connection, list(aside.values()))
            retry_attempts(work, list(aside.values()))
        decided = [result for id_, result in by_payout.items() if id_ not in aside]
        for ok in (True, False):
            attempts = [result.turn.attempt.attempt_id for result in decided if result.ok is ok]
            if attempts:
                password_store.mark_decided(work.connection, attempts, accepted=ok, now=work.now)
        unreadable = {id_: Refused(Reason.INVALID_DATA, result.problem) for id_, result in by_payout.items()}
        _apply(work, [(locked[id_], decisions.get(id_, unreadable[id_])) for id_ in by_payout])
        return {result.turn.attempt.attempt_id for result in results}

    def decide_authorised(
        self,
        work: UnitOfWork,
        withdrawals: Sequence[store.Withdrawal],
        sellers: Collection[SellerKey],
    ) -> None:
        """Decide locked withdrawals that a schedule authorises, at most one for each locked seller."""
        decisions = decide_withdrawals(
            work,
            withdrawals,
            authorised={withdrawal.payout_id for withdrawal in withdrawals},
            known_sellers=sellers,
            cooling_off_seconds=self._cooling_off_seconds,
            vault=self._vault,
        )
        _apply(work, [(withdrawal, decisions[withdrawal.payout_id]) for withdrawal in withdrawals])
        retry_runs(work, _find_set_aside(decisions))


def _find_set_aside(decisions: Mapping[UUID, Decision]) -> list[UUID]:
    return [id_ for id_, decision in decisions.items() if isinstance(decision, SetAside)]


def new_withdrawal(
    work: UnitOfWork, event: InboundEvent, request: WithdrawalRequested, reason: Reason | None = None
) -> store.NewWithdrawal:
    """Return the row that books an event's request: undecided, or rejected for `reason`."""
    return store.NewWithdrawal(
        payout_id=payout_id_of(event.shop_id, request.withdrawal_id),
        shop_id=event.shop_id,
        withdrawal_id=request.withdrawal_id,
        event_id=event.envelope.id,
        content_hash=event.content_hash,
        seller_id=SellerId(request.seller_id),
        amount_minor=request.amount,
        currency=request.currency,
        destination_id=request.destination_id,
        state=WithdrawalState.CHECKING if reason is None else WithdrawalState.REJECTED,
        reason=reason,
        requested_at=work.now,
        schedule_id=request.schedule_id,
        # For other withdrawals, the password attempt records this.
        is_replayed=event.is_replayed and request.schedule_id is not None,
    )


def _apply(work: UnitOfWork, decisions: Iterable[tuple[store.Withdrawal, Decision]]) -> None:
    accepted: list[store.Withdrawal] = []
    waiting: list[tuple[store.Withdrawal, KeepPending]] = []
    for withdrawal, decision in decisions:
        match decision:
            case Refused():
                reject(work, withdrawal, decision)
            case Reserve():
                accepted.append(withdrawal)
            case KeepPending():
                waiting.append((withdrawal, decision))
            case SetAside(old, new):
                recovery_store.change_state(work.connection, withdrawal.payout_id, old=old, new=new)
    reserve(work, [*accepted, *(withdrawal for withdrawal, _ in waiting)])
    accept(work, accepted)
    pend(work, waiting)


def decide_withdrawals(
    work: UnitOfWork,
    withdrawals: Sequence[store.Withdrawal],
    *,
    authorised: Collection[UUID],
    known_sellers: Collection[SellerKey],
    cooling_off_seconds: int,
    vault: Vault,
) -> dict[UUID, Decision]:
    """
    Decide locked withdrawals after their password check, at most one per seller.

    `authorised` payouts have a correct password or a schedule. Lock the sellers, whose limit usage it counts.
    """
    checked = [withdrawal for withdrawal in withdrawals if withdrawal.payout_id in authorised]
    changes = store.find_changes(work.connection, (withdrawal.destination for withdrawal in withdrawals))
    spending = limit_store.lock_spending(work.connection, map(balance_key, checked), now=work.now)
    frozen = find_frozen(work.connection, (withdrawal.seller for withdrawal in checked))
    balances = lock_available(work.connection, map(balance_key, checked))
    conditions = find_conditions(work.connection, balances, now=work.certain_now)
    unverified = _find_unverified(work, checked)
    mismatched = find_mismatches(work.connection, vault, (withdrawal.destination for withdrawal in checked))
    refused = _find_refused(work, vault, checked, changes)
    impacts = recovery_store.find_impacts(work.connection, [withdrawal.payout_id for withdrawal in checked])
    exempt_ids = _find_exempt_from_losses(work, checked, conditions, impacts)
    outages = find_outage_waits(work.connection)
    used_by_shops = dict(spending.used_by_shops)
    decisions: dict[UUID, Decision] = {}
    for withdrawal in withdrawals:
        key = balance_key(withdrawal)
        shop = (withdrawal.shop_id, withdrawal.currency)
        changed = changes.get(withdrawal.destination)
        if changed is None:
            known = withdrawal.seller in known_sellers
            decisions[withdrawal.payout_id] = UNKNOWN_DESTINATION if known else UNKNOWN_SELLER
            continue
        terms = conditions.get(key, Conditions())
        by_balance = decide_withdrawal(
            password_ok=withdrawal.payout_id in authorised,
            amount_minor=withdrawal.amount_minor,
            available_minor=balances.get(key, 0),
            over_limit=_find_exceeded(spending, used_by_shops, withdrawal),
            cooling_until=changed.cooling_until(timedelta(seconds=cooling_off_seconds), outages),
            now=work.certain_now,
            freeze=frozen.get(withdrawal.seller),
            conditions=terms.without_expected_losses() if withdrawal.payout_id in exempt_ids else terms,
            is_unverified=withdrawal.seller in unverified,
            mismatched_verdict=mismatched.get(withdrawal.destination),
            is_account_refused=withdrawal.destination in refused,
            is_new_after_reset=changed.is_new_after_reset,
        )
        left_minor = terms.withdrawable(balances.get(key, 0)) - withdrawal.amount_minor
        impact = impacts.get(withdrawal.payout_id, DataLossImpact())
        decision = apply_data_loss_impact(by_balance, impact, left_minor=left_minor)
        if shop in spending.of_shops and _counts_towards_limits(decision):
            used = used_by_shops.get(shop, Usage())
            used_by_shops[shop] = used.with_one_more(withdrawal.amount_minor)
        decisions[withdrawal.payout_id] = decision
    return decisions


def _find_exempt_from_losses(
    work: UnitOfWork,
    withdrawals: Iterable[store.Withdrawal],
    conditions: Mapping[SellerCurrency, Conditions],
    impacts: Mapping[UUID, DataLossImpact],
) -> set[UUID]:
    """Return the withdrawals that may have been paid before their sellers' expected losses were known."""
    with_losses = {key for key, applying in conditions.items() if applying.expected_losses}
    payout_ids = [
        withdrawal.payout_id for withdrawal in withdrawals if balance_key(withdrawal) in with_losses
    ]
    replayed_ids = recovery_store.find_replayed(work.connection, payout_ids)
    exempt_ids = set()
    for payout_id in payout_ids:
        impact = impacts.get(payout_id, DataLossImpact())
        if impact.ignores_expected_losses(is_replayed=payout_id in replayed_ids):
            exempt_ids.add(payout_id)
    return exempt_ids


def _counts_towards_limits(decision: Decision) -> bool:
    """A withdrawal in manual review counts only once it is approved."""
    return isinstance(decision, Reserve) or (isinstance(decision, KeepPending) and not decision.review_cause)


def _find_refused(
    work: UnitOfWork,
    vault: Vault,
    withdrawals: Iterable[store.Withdrawal],
    changes: Mapping[seller_store.DestinationKey, store.Changes],
) -> set[seller_store.DestinationKey]:
    """Compare account numbers only for the sellers of whom operators have refused one."""
    with_refusals = {key for key, changed in changes.items() if changed.has_refusals}
    destinations = {withdrawal.destination for withdrawal in withdrawals}
    return find_refused(work.connection, vault, destinations & with_refusals)


def _find_unverified(work: UnitOfWork, withdrawals: Iterable[store.Withdrawal]) -> set[SellerKey]:
    """Check expiry at the time that a replay has reached: the bank may have paid a replayed withdrawal."""
    sellers = (withdrawal.seller for withdrawal in withdrawals)
    replay = find_replay_position(work.connection)
    return find_unverified(work.connection, sellers, at=replay.processing_time if replay else None)


def _find_exceeded(
    spending: limit_store.Spending,
    used_by_shops: dict[ShopCurrency, Usage],
    withdrawal: store.Withdrawal,
) -> Limit | None:
    key = balance_key(withdrawal)
    shop = (withdrawal.shop_id, withdrawal.currency)
    of_seller = spending.of_sellers.get(key, Limits())
    of_shop = spending.of_shops.get(shop, Limits())
    seller_usage = spending.used_by_sellers.get(key, Usage())
    shop_usage = used_by_shops.get(shop, Usage())
    seller_limit = find_exceeded(of_seller, seller_usage, withdrawal.amount_minor)
    return seller_limit or find_exceeded(of_shop, shop_usage, withdrawal.amount_minor)


def reserve(work: UnitOfWork, withdrawals: Iterable[store.Withdrawal]) -> None:
    """Reserve the funds, once per withdrawal, whatever its later outcome."""
    work.post(withdrawal_posting(PostingKind.PAYOUT_RESERVED, withdrawal) for withdrawal in withdrawals)


def accept(work: UnitOfWork, accepted: Sequence[store.Withdrawal]) -> None:
    """Create the single bank instruction of each reserved withdrawal and queue its submission."""
    if not accepted:
        return
    payout_ids = [withdrawal.payout_id for withdrawal in accepted]
    store.mark_accepted(work.connection, payout_ids, now=work.now)
    transfer_store.insert_transfers(
        work.connection, [(id_, end_to_end_id_of(id_)) for id_ in payout_ids], now=work.now
    )
    for withdrawal in accepted:
        work.emit(_answer_id(withdrawal), withdrawal.shop_id, WithdrawalAccepted(**_event_fields(withdrawal)))
    work.command_for_each(PAYOUT_BANK, payout_ids, lambda ids: SubmitTransfer(payout_ids=ids))


def resume_approved(work: UnitOfWork, approved: Iterable[store.PendingWithdrawal]) -> list[store.Withdrawal]:
    """Resume locked withdrawals after their approval; return the accepted ones. The others still cool off."""
    ready: list[store.Withdrawal] = []
    for pending in approved:
        if pending.until is not None and work.certain_now < pending.until:
            store.mark_cooling_off(work.connection, pending.withdrawal.payout_id, pending.until)
            emit_cooling_off(work, pending.withdrawal, WaitUntil(pending.until))
        else:
            ready.append(pending.withdrawal)
    accept(work, ready)
    return ready


def find_needed_for_debts(
    connection: Connection, pending: Sequence[store.Withdrawal]
) -> list[store.Withdrawal]:
    """
    Return the locked pending withdrawals whose funds must pay a debt that arose during their wait.

    One that the bank may have paid before a data loss is left out, since its funds may be gone.
    """
    debts = lock_standing_debts(connection, map(balance_key, pending)) if pending else {}
    if not any(debts.values()) or may_have_lost_data(connection):
        return []
    unsent = set(
        store.find_requested_after_data_loss(connection, [withdrawal.payout_id for withdrawal in pending])
    )
    needed: list[store.Withdrawal] = []
    for withdrawal in pending:
        key = balance_key(withdrawal)
        if withdrawal.payout_id in unsent and debts.get(key, 0) > 0:
            debts[key] -= withdrawal.amount_minor
            needed.append(withdrawal)
    return needed


def pend(work: UnitOfWork, waiting: Sequence[tuple[store.Withdrawal, KeepPending]]) -> None:
    """Mark reserved withdrawals as pending; set a timer for those that only have to cool off."""
    if not waiting:
        return
    store.mark_pending(work.connection, waiting, now=work.now)
    for withdrawal, decision in waiting:
        if decision.reason is Reason.COOLING_OFF and decision.until is not None:
            emit_cooling_off(work, withdrawal, WaitUntil(decision.until))
        elif decision.review_cause in _CAUSE_DETAILS:
            _emit_pending(work, withdrawal, decision.reason, _CAUSE_DETAILS[decision.review_cause])
        else:
            _emit_pending(work, withdrawal, decision.reason, _REVIEW_DETAILS[decision.reason])


def send_to_review(work: UnitOfWork, seller: SellerKey) -> int:
    """
    Put a locked seller's pending withdrawals into manual review; return how many there are.

    Call it when the password is replaced: whoever requested them may have stolen the old one.
    """
    pending = store.find_pending_of_seller(work.connection, seller)
    return len(put_in_review(work, pending, store.PASSWORD_CHANGED))


def put_in_review(work: UnitOfWork, payout_ids: Collection[UUID], cause: str) -> list[store.Withdrawal]:
    """Put those of a locked seller's withdrawals that are pending into manual review, and return them."""
    if not payout_ids:
        return []
    pending = [locked.withdrawal for locked in store.lock_pending(work.connection, payout_ids)]
    store.mark_in_review(work.connection, [withdrawal.payout_id for withdrawal in pending], cause)
    for withdrawal in pending:
        _emit_pending(work, withdrawal, Reason.UNDER_REVIEW, _CAUSE_DETAILS[cause])
    return pending


@dataclass(frozen=True, slots=True)
class Removal:
    """The payout ids of the withdrawals that were stopped, and of those that the bank may already have."""

    stopped: list[UUID]
    uncertain: list[UUID]


def remove_destination(work: UnitOfWork, key: seller_store.DestinationKey) -> Removal:
    """
    Remove an existing destination and end its schedules; the seller's row must be locked.

    Pending withdrawals are rejected, and the gate cancels accepted, unsent ones. After a database restore
    the rows do not show which earlier withdrawals were sent, so these are not cancelled here: each transfer
    fails later, once the bank confirms that it never received it.
    """
    shop_id, seller_id, destination_id = key
    seller_store.mark_destination_removed(work.connection, key, now=work.now)
    removal = _stop_withdrawals(work, key)
    # After the transfers, which is the order in which a bank's answer locks them.
    end_schedules(work, (shop_id, seller_id), ScheduleEnd.DESTINATION_REMOVED, destination_id=destination_id)
    return removal


def _stop_withdrawals(work: UnitOfWork, key: seller_store.DestinationKey) -> Removal:
    open_ids = store.find_open_to_destination(work.connection, key)
    if may_have_lost_data(work.connection):
        return Removal([], open_ids)
    unsent_ids = store.find_requested_after_data_loss(work.connection, open_ids)
    pending = [locked.withdrawal for locked in store.lock_pending(work.connection, unsent_ids)]
    # After that lock: a withdrawal that was accepted meanwhile has its transfer by now.
    stopped, _ = apply_gate(work, open_ids)
    for withdrawal in pending:
        cancel(work, withdrawal, REMOVED_DESTINATION)
        stopped.append(withdrawal.payout_id)
    return Removal(stopped, sorted(set(open_ids).difference(stopped)))


def emit_cooling_off(work: UnitOfWork, withdrawal: store.Withdrawal, wait: WaitUntil) -> None:
    _emit_pending(
        work,
        withdrawal,
        Reason.COOLING_OFF,
        "the password or the destination was changed; the withdrawal resumes automatically after the"
        " cooling-off period",
        wait,
    )
    set_timer(work, withdrawal, wait)


def set_timer(work: UnitOfWork, withdrawal: store.Withdrawal, wait: WaitUntil) -> None:
    """
    Set a timer for the end of a withdrawal's cooling-off.

    If the database's clock is already past it but the second clock is not, the overdue scan resumes it.
    """
    if wait.until <= work.now:
        return
    work.command(
        PAYOUT_BANK,
        ResumeWithdrawal(payout_ids=(withdrawal.payout_id,)),
        delay_ms=milliseconds_until(wait.until, work.now),
    )


def _emit_pending(
    work: UnitOfWork, withdrawal: store.Withdrawal, reason: Reason, detail: str, wait: WaitUntil | None = None
) -> None:
    work.emit(
        pending_event_id(_answer_id(withdrawal), reason),
        withdrawal.shop_id,
        WithdrawalPending(
            **_event_fields(withdrawal), reason=reason, detail=detail, until=wait.until if wait else None
        ),
    )


def reject(work: UnitOfWork, withdrawal: store.Withdrawal, refused: Refused) -> None:
    """Reject a locked withdrawal permanently."""
    store.mark_withdrawals_rejected(work.connection, [(withdrawal.payout_id, refused.reason)], now=work.now)
    work.emit(
        _answer_id(withdrawal),
        withdrawal.shop_id,
        WithdrawalRejected(**_event_fields(withdrawal), reason=refused.reason, detail=refused.detail),
    )


def cancel(work: UnitOfWork, withdrawal: store.Withdrawal, refused: Refused) -> None:
    """Reject a locked pending withdrawal; its reserved funds pay debts or become withdrawable again."""
    work.post([withdrawal_posting(PostingKind.PAYOUT_CANCELLED, withdrawal)])
    repay_from_payouts(work, [(withdrawal.payout_id, balance_key(withdrawal), withdrawal.amount_minor)])
    reject(work, withdrawal, refused)


def _answer_id(withdrawal: store.Withdrawal) -> UUID:
    return withdrawal_answer_id(withdrawal.shop_id, withdrawal.withdrawal_id)


def _event_fields(withdrawal: store.Withdrawal) -> dict[str, str | int | None]:
    return {
        "withdrawal_id": withdrawal.withdrawal_id,
        "event_id": withdrawal.event_id,
        "seller_id": withdrawal.seller_id,
        "amount": withdrawal.amount_minor,
        "currency": withdrawal.currency,
        "schedule_id": withdrawal.schedule_id,
    }


def balance_key(withdrawal: store.Withdrawal) -> SellerCurrency:
    return SellerCurrency(withdrawal.shop_id, withdrawal.seller_id, withdrawal.currency)


def withdrawal_posting(kind: PostingKind, withdrawal: store.Withdrawal) -> Posting:
    return Posting(
        kind=kind,
        cause_id=withdrawal.payout_id,
        shop_id=withdrawal.shop_id,
        seller_id=withdrawal.seller_id,
        currency=withdrawal.currency,
        amount_minor=withdrawal.amount_minor,
    )
