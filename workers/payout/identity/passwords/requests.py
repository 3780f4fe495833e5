"""First steps of every request with a password: check for a lockout and record the attempt."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import timedelta

from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import PAYOUT_PASSWORD
from workers.business_keys import SellerKey
from workers.messages import CheckPassword
from workers.payout.earlier_events import defer_new_attempts
from workers.payout.identity.passwords import store
from workers.payout.identity.passwords.decisions import is_locked


def find_locked(work: UnitOfWork, sellers: Mapping[SellerKey, store.Seller]) -> set[SellerKey]:
    """
    Return the sellers who are locked out.

    A lockout is set before its attempt is checked, and lifted if the password is correct. It is provisional
    during that check, so such sellers are omitted and their later attempts are decided in turn.
    """
    locked = {
        key
        for key, seller in sellers.items()
        if is_locked(
            locked_until=seller.locked_until, locked_by_failures=seller.locked_by_failures, now=work.now
        )
    }
    return (
        locked - store.find_sellers_being_checked(work.connection, locked, besides=()) if locked else locked
    )


def await_password(work: UnitOfWork, attempts: Sequence[store.NewAttempt]) -> None:
    """Book attempts, which are given in their order of arrival, and queue their checks."""
    # Their times keep that order, also if they must wait.
    attempts = [
        replace(attempt, requested_at=attempt.requested_at + timedelta(microseconds=place))
        for place, attempt in enumerate(attempts)
    ]
    store.insert_attempts(work.connection, attempts)
    deferred = defer_new_attempts(work, attempts)
    work.command_for_each(
        PAYOUT_PASSWORD,
        [attempt.attempt_id for attempt in attempts if attempt.attempt_id not in deferred],
        lambda ids: CheckPassword(attempt_ids=ids),
    )
