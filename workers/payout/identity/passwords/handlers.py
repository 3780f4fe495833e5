"""
Check withdrawal passwords: count the attempt, verify outside any transaction, then act.

Each seller's attempts run one at a time, so concurrent guesses are counted individually and a correct
password is never refused by a lockout that only other in-flight attempts caused.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from datetime import datetime
from uuid import UUID

import structlog

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.crypto.encryption import Vault
from infra.crypto.passwords import Passwords, StoredHashUnusable
from infra.crypto.sealed import Opener
from infra.crypto.webauthn import RelyingParty
from infra.crypto.witnesses import witness_password
from infra.failpoints import failpoint
from infra.observability.metrics import PASSWORD_CHECKS, PASSWORD_LOCKS, begin_at_zero
from infra.rabbitmq.topology import PAYOUT_PASSWORD
from ledger.states import Purpose
from schemas.reasons import Reason
from schemas.seller_destination_removed import SealedDestinationRemoval
from schemas.seller_enrolled import SealedEnrolment
from schemas.seller_passkey_set import SealedPasskey
from schemas.seller_password_changed import SealedPasswordChange
from schemas.seller_schedules import SealedSchedule
from schemas.withdrawal_requested import SealedWithdrawal
from workers.business_keys import SellerKey
from workers.messages import CheckPassword
from workers.payout.earlier_events import defer_attempts
from workers.payout.identity.passkeys.decisions import RESET_CANCELLED, Term
from workers.payout.identity.passkeys.store import find_term, is_reset_cancellation_lost
from workers.payout.identity.passwords import repeats, store
from workers.payout.identity.passwords.checked import Checked, Requests, Turn, take_turn
from workers.payout.identity.passwords.decisions import LOCK_NAMES, Count, decide_count, name_lock
from workers.payout.identity.passwords.passkey_check import check_passkey
from workers.payout.identity.passwords.sealed_requests import SealedContent, SealedProblem, open_sealed
from workers.refusals import SELLER_ERASED, Refused
from workers.runtime.actors import batch_actor

log = structlog.get_logger(__name__)

# A seller whose password another worker is checking gets the next turn this much later.
_NEXT_TURN_MS = 1000
# Attempts counted per round. This bounds both the attempts that a crashed worker leaves unfinished and the
# wait of other work for this thread.
_ROUND = 8
# After this long the remaining attempts are requeued, so that a flood cannot monopolise the thread.
_PATIENCE_SECONDS = 0.25

begin_at_zero(PASSWORD_CHECKS, ("right", "wrong"))
begin_at_zero(PASSWORD_LOCKS, LOCK_NAMES)

_USING_RESETS = {Purpose.ENROLMENT, Purpose.PASSWORD_CHANGE}
_CONTENT: dict[Purpose, type[SealedContent]] = {
    Purpose.ENROLMENT: SealedEnrolment,
    Purpose.PASSWORD_CHANGE: SealedPasswordChange,
    Purpose.WITHDRAWAL: SealedWithdrawal,
    Purpose.DESTINATION_REMOVAL: SealedDestinationRemoval,
    Purpose.SCHEDULE: SealedSchedule,
    Purpose.PASSKEY: SealedPasskey,
}


@dataclass(frozen=True, slots=True)
class PasswordTools:
    """
    Dependencies of the password check, and the handlers that act on its results.

    `opener` is called on each use, so that a rotated key takes effect. `page` is the seller page, if any.
    """

    passwords: Passwords
    opener: Callable[[], Opener]
    pool: ThreadPoolExecutor
    requests: Mapping[Purpose, Requests]
    vault: Vault
    page: RelyingParty | None = None


@batch_actor(queue=PAYOUT_PASSWORD, message=CheckPassword)
def check_passwords(
    transactions: Transactions, commands: Sequence[CheckPassword], *, tools: PasswordTools
) -> None:
    """
    Decide the password attempts in these commands, a few at a time, round-robin by shop.

    A shop's flood of attempts delays only its own sellers, and guesses against a seller delay only that
    seller. Attempts not reached within `_PATIENCE_SECONDS` go to the back of the queue.
    """
    remaining_ids = list(dict.fromkeys(id_ for command in commands for id_ in command.attempt_ids))
    with transactions.begin("order_password_checks") as work:
        deferred = defer_attempts(work, remaining_ids)
    remaining_ids = [id_ for id_ in remaining_ids if id_ not in deferred]
    began = time.monotonic()
    while remaining_ids:
        impatient = time.monotonic() - began > _PATIENCE_SECONDS
        turns, done = _count(transactions, remaining_ids, tools, put_back=impatient)
        failpoint("password: before check")
        checked = [
            result for result in tools.pool.map(lambda turn: _check(turn, tools), turns) if result is not None
        ]
        failpoint("password: checked")
        done |= _decide(transactions, checked, tools)
        checked_ids = {result.turn.attempt.attempt_id for result in checked}
        done |= {turn.attempt.attempt_id for turn in turns} - checked_ids
        remaining_ids = [id_ for id_ in remaining_ids if id_ not in done]
        if not (turns or done):
            break


def _count(
    transactions: Transactions, attempt_ids: Sequence[UUID], tools: PasswordTools, *, put_back: bool = False
) -> tuple[list[Turn], set[UUID]]:
    """
    Count the next few password attempts as failures and commit, before any password is verified.

    Return the attempts to verify now, and the ids that need no more work.

    `put_back` requeues the remaining attempts and includes them in those ids. An attempt that a crashed
    worker has already counted is not counted again.
    """
    turns: list[Turn] = []
    with transactions.begin("count_password") as work:
        in_turn = store.find_open_attempts_in_turn(work.connection, attempt_ids)
        ids = {attempt_id for attempt_id, _ in in_turn[:_ROUND]}
        others = [attempt_id for attempt_id, _ in in_turn[_ROUND:]]
        sellers = store.lock_sellers(work.connection, {key for _, key in in_turn[:_ROUND]})
        attempts = store.lock_open_attempts(work.connection, ids)
        # Not open any more: decided by an earlier delivery of the same command.
        done = set(attempt_ids).difference((attempt.attempt_id for attempt in attempts), others)
        busy = store.find_sellers_being_checked(work.connection, sellers, besides=ids)
        counts: list[tuple[store.PasswordAttempt, Count]] = []
        later: list[UUID] = []
        taken: set[SellerKey] = set()
        for attempt in sorted(attempts, key=lambda attempt: not attempt.counted):
            if attempt.seller_key in taken:
                continue
            if (attempt.seller_key in busy and not attempt.counted) or repeats.awaits_first(work, attempt):
                later.append(attempt.attempt_id)
                continue
            taken.add(attempt.seller_key)
            turn = _begin_turn(work, attempt, sellers.get(attempt.seller_key), counts)
            if isinstance(turn, Refused):
                tools.requests[attempt.purpose].refuse(work, attempt, turn)
                done.add(attempt.attempt_id)
            else:
                turns.append(turn)
        if counts:
            store.mark_counted(work.connection, counts, now=work.now)
        _requeue(work, later, attempt_ids, delay_ms=_NEXT_TURN_MS)
        if put_back:
            _requeue(work, others, attempt_ids)
            done.update(others)
    return turns, done.union(later)


def _begin_turn(
    work: UnitOfWork,
    attempt: store.PasswordAttempt,
    seller: store.Seller | None,
    counts: list[tuple[store.PasswordAttempt, Count]],
) -> Turn | Refused:
    """Return an attempt's turn, or why it is refused unchecked; append its count if it is a new guess."""
    if attempt.purpose is Purpose.REPEAT:
        return repeats.take_turn(work, attempt)
    if seller is not None and seller.is_barred(attempt.purpose, work.now):
        return SELLER_ERASED
    if seller is not None and not attempt.counted:
        may_lose_passkey = seller.passkey and seller.password_reset_until and attempt.purpose in _USING_RESETS
        if may_lose_passkey and is_reset_cancellation_lost(work.connection, *attempt.seller_key):
            return RESET_CANCELLED
        decision = decide_count(
            failed_attempts=seller.failed_attempts,
            locked_until=seller.locked_until,
            locked_by_failures=seller.locked_by_failures,
            # A replay takes seconds for requests between which a lockout had ended.
            now=min(attempt.first_signed_at or work.now, work.now),
        )
        if isinstance(decision, Refused):
            return decision
        counts.append((attempt, decision))
    term = Term.OFF
    if attempt.purpose is not Purpose.WITHDRAWAL:
        term = find_term(work.connection, attempt.shop_id, is_replayed=attempt.is_replayed)
    return take_turn(attempt, seller, term, now=work.now)


def _requeue(work: UnitOfWork, ids: Sequence[UUID], received: Sequence[UUID], *, delay_ms: int = 0) -> None:
    """Requeue those of the attempts that this worker received; the others still have their own commands."""
    received_ids = set(received)
    work.command_for_each(
        PAYOUT_PASSWORD,
        [id_ for id_ in ids if id_ in received_ids],
        lambda chunk: CheckPassword(attempt_ids=chunk),
        delay_ms=delay_ms,
    )


def _check(turn: Turn, tools: PasswordTools) -> Checked | None:
    """
    Decrypt the payload, and verify the passkey and then the password, outside any transaction.

    Return None if the stored hash is unusable: that is not a failed guess, and the attempt waits for its
    pepper.
    """
    attempt = turn.attempt
    kind = _CONTENT[turn.first_purpose or attempt.purpose]
    try:
        content = open_sealed(tools.opener(), attempt.sealed, kind)
    except SealedProblem as problem:
        return Checked(turn, ok=False, content=None, problem=str(problem))
    if attempt.purpose is Purpose.REPEAT:
        return repeats.compare(turn, content, tools.passwords)
    passkey = check_passkey(turn, content, page=tools.page, vault=tools.vault)
    if isinstance(passkey, Refused):
        return Checked(turn, ok=False, content=None, problem=passkey.detail, reason=passkey.reason)
    checked = _verify(turn, content, tools)
    if checked is None or not checked.ok:
        return checked
    fingerprint = None if attempt.sealed_id is None else repeats.fingerprint(content, tools.passwords)
    return replace(checked, fingerprint=fingerprint, new_passkey=passkey)


def _verify(turn: Turn, content: SealedContent, tools: PasswordTools) -> Checked | None:
    attempt = turn.attempt
    match content:
        case (
            SealedEnrolment()
            | SealedWithdrawal()
            | SealedDestinationRemoval()
            | SealedSchedule()
            | SealedPasskey()
        ):
            password = content.password.get_secret_value()
        case SealedPasswordChange():
            if content.old_password is None:
                return _set_after_reset(turn, content, tools.passwords)
            password = content.old_password.get_secret_value()
    if turn.sets_password:
        return Checked(turn, ok=True, content=content, new_hash=tools.passwords.hash(password))
    try:
        check = tools.passwords.verify(turn.stored_hash, password)
    except StoredHashUnusable as error:
        log.error(  # noqa: TRY400 - a trace-back says nothing more
            "password_hash_unusable",
            shop_id=attempt.shop_id,
            seller_id=attempt.seller_id,
            attempt_id=str(attempt.attempt_id),
            problem=str(error),
        )
        return None
    new_hash = None
    if check.ok and isinstance(content, SealedPasswordChange):
        new_hash = tools.passwords.hash(content.new_password.get_secret_value())
    elif check.ok and check.needs_rehash:
        new_hash = tools.passwords.hash(password)
    return Checked(turn, ok=check.ok, content=content, new_hash=new_hash)


def _set_after_reset(turn: Turn, content: SealedPasswordChange, passwords: Passwords) -> Checked:
    """Accept a change without the old password only while a reset is open. It is not a guess."""
    if not turn.is_reset_open:
        problem = "sealed.old_password: Field required, unless operators have just reset the password"
        return Checked(turn, ok=False, content=None, problem=problem)
    new_hash = passwords.hash(content.new_password.get_secret_value())
    return Checked(turn, ok=True, content=content, new_hash=new_hash)


def _decide(transactions: Transactions, checked: Sequence[Checked], tools: PasswordTools) -> set[UUID]:
    """Act on the check results; return the attempts that are decided."""
    if not checked:
        return set()
    by_id = {result.turn.attempt.attempt_id: result for result in checked}
    decided: set[UUID] = set()
    with transactions.begin("decide_password") as work:
        sellers = store.lock_sellers(work.connection, (result.turn.attempt.seller_key for result in checked))
        still_open = store.lock_open_attempts(work.connection, by_id)
        decided |= set(by_id) - {attempt.attempt_id for attempt in still_open}
        results = [_apply_reset(by_id[attempt.attempt_id], sellers, now=work.now) for attempt in still_open]
        right = [result for result in results if result.ok and result.turn.seller_known]
        if right:
            store.clear_failures(work.connection, [result.turn.attempt.seller_key for result in right])
            _rehash(work, right, tools.vault)
        # Our key has expired since the intake, or a password or passkey is missing. This was not a guess.
        unread = [
            result.turn.attempt.seller_key
            for result in results
            if result.content is None and result.turn.seller_known
        ]
        if unread:
            store.undo_count(work.connection, unread)
        for requests in dict.fromkeys(tools.requests.values()):
            decided |= requests.decide(
                work,
                [result for result in results if tools.requests[result.turn.attempt.purpose] is requests],
                sellers,
            )
    results = [
        result
        for result in results
        if result.turn.attempt.purpose is not Purpose.REPEAT and result.reason is not Reason.PASSKEY_REQUIRED
    ]
    for result in results:
        PASSWORD_CHECKS.labels(result="right" if result.ok else "wrong").inc()
        _report_lock(result, sellers.get(result.turn.attempt.seller_key))
    log.info("passwords_checked", count=len(results), right=sum(result.ok for result in results))
    return decided


def _apply_reset(result: Checked, sellers: Mapping[SellerKey, store.Seller], *, now: datetime) -> Checked:
    """Treat a password as wrong if operators reset or erased it, or its reset ended, during the check."""
    turn = result.turn
    if result.ok and turn.seller_known:
        today = take_turn(turn.attempt, sellers.get(turn.attempt.seller_key), turn.term, now=now)
        return replace(result, ok=today == turn)
    return result


def _report_lock(result: Checked, seller: store.Seller | None) -> None:
    """Log and count a lockout caused by a wrong password; the row already records it."""
    lock = (
        None if result.ok or result.content is None or seller is None else name_lock(seller.failed_attempts)
    )
    if lock is not None and seller is not None:
        PASSWORD_LOCKS.labels(until=lock).inc()
        log.warning(
            "seller_locked",
            shop_id=seller.shop_id,
            seller_id=seller.seller_id,
            failed_attempts=seller.failed_attempts,
            until=lock,
        )


def _rehash(work: UnitOfWork, right: Sequence[Checked], vault: Vault) -> None:
    """Rehash passwords that were just verified, with the current parameters and pepper."""
    outdated = [
        (
            result.turn.attempt.seller_key,
            result.turn.stored_hash,
            result.new_hash,
            witness_password(vault, *result.turn.attempt.seller_key, result.new_hash),
        )
        for result in right
        if result.turn.stored_hash is not None
        and result.new_hash is not None
        and result.turn.attempt.purpose is not Purpose.PASSWORD_CHANGE
    ]
    if outdated:
        store.replace_hashes(work.connection, outdated)
        log.info("passwords_rehashed", count=len(outdated))
