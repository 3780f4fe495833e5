"""
Record verdicts on sellers' identities, and resume the transfers that waited for them.

The view `seller_verifications` says which verdict counts. It applies to every withdrawal that is requested
after it. Names are compared again when a transfer is submitted, and after each verdict until the upload.
"""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.crypto.encryption import Vault
from infra.crypto.sealed import Opener
from infra.messaging.ingress import InboundEvent
from infra.postgres.engine import read_now
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import SellerId, key_id
from schemas.outgoing import SellerAccepted, SellerRejected
from schemas.reasons import Reason
from schemas.seller_verification_changed import SealedVerification, SellerVerificationChanged
from workers.messages import CheckTransfer, SubmitTransfer
from workers.payout.identity.destinations.store import find_active_shops
from workers.payout.identity.passwords.sealed_requests import SealedProblem, open_sealed
from workers.payout.identity.verification import store
from workers.payout.identity.verification.decisions import find_time_problem
from workers.payout.identity.verification.names import encrypt_name
from workers.payout.pauses.store import lock_pauses
from workers.refusals import Refused
from workers.runtime.intake import deduplicate_events
from workers.runtime.rounds import in_rounds


def book_verdicts(
    work: UnitOfWork, events: Sequence[InboundEvent], *, opener: Callable[[], Opener], vault: Vault
) -> None:
    """Book and answer `seller.verification_changed` events, in a transaction that locks no other rows."""
    fresh = [
        event
        for round_ in in_rounds(events, lambda event: (event.key,))
        for event in deduplicate_events(
            work, round_, answer_ids=partial(map, _answer_id), rejection=_rejection
        )
    ]
    active = find_active_shops(work.connection, (event.sender_id for event in fresh))
    accepted: list[tuple[store.IdentityVerdict, str | None]] = []
    for event in fresh:
        data = event.data_as(SellerVerificationChanged)
        name = _check(event, opener, now=work.now, is_shop_active=event.sender_id in active)
        if isinstance(name, Refused):
            work.emit(_answer_id(event), event.shop_id, _rejection(event, name.reason, name.detail))
            continue
        verdict = store.IdentityVerdict(
            verdict_id=_answer_id(event),
            shop_id=event.shop_id,
            seller_id=SellerId(data.seller_id),
            status=data.status,
            decided_at=data.decided_at,
            valid_until=data.valid_until,
            reference=data.reference,
            event_id=event.envelope.id,
        )
        accepted.append((verdict, name))
        answer = SellerAccepted(
            seller_id=data.seller_id, event_id=event.envelope.id, change="verification_changed"
        )
        work.emit(_answer_id(event), event.shop_id, answer)
    if accepted:
        record_verdicts(work, vault, accepted, now=lock_verdicts(work))


def lock_verdicts(work: UnitOfWork) -> datetime:
    """
    Wait for the workers that are marking transfers as sent, and block others until the commit.

    Return the time, which is therefore later than that of every submission that did not see the change.
    """
    lock_pauses(work.connection)
    return read_now(work.connection)


def record_verdicts(
    work: UnitOfWork,
    vault: Vault | None,
    verdicts: Sequence[tuple[store.IdentityVerdict, str | None]],
    *,
    now: datetime,
) -> None:
    """Store verdicts, each with its name if it has one; `now` comes from `lock_verdicts`."""
    store.insert_verdicts(work.connection, [verdict for verdict, _ in verdicts], now=now)
    if vault is not None:
        names = [
            (verdict, encrypt_name(vault, verdict, name)) for verdict, name in verdicts if name is not None
        ]
        store.insert_names(work.connection, names, now=now)
    unsent, held = store.find_unsent_transfers(
        work.connection, {(verdict.shop_id, verdict.seller_id) for verdict, _ in verdicts}
    )
    work.command_for_each(PAYOUT_BANK, unsent, lambda ids: SubmitTransfer(payout_ids=ids))
    work.command_for_each(PAYOUT_BANK, held, lambda ids: CheckTransfer(payout_ids=ids))


def _check(
    event: InboundEvent, opener: Callable[[], Opener], *, now: datetime, is_shop_active: bool
) -> Refused | str | None:
    """Return the verified name, or None for an `unverified` verdict, which only its time can invalidate."""
    data = event.data_as(SellerVerificationChanged)
    is_verified = data.status == "verified"
    if is_verified and not is_shop_active:
        return Refused(Reason.SHOP_SUSPENDED, "the shop is suspended")
    # Also by the signature's time, so that a backlog or a replay does not make the date acceptable.
    sent_at = now if event.message is None else min(now, datetime.fromtimestamp(event.message.timestamp, UTC))
    valid_until = data.valid_until if is_verified else None
    if problem := find_time_problem(decided_at=data.decided_at, valid_until=valid_until, now=sent_at):
        return Refused(Reason.INVALID_DATA, problem)
    if not is_verified:
        return None
    try:
        content = open_sealed(opener(), data.sealed or "", SealedVerification)
    except SealedProblem as error:
        return Refused(Reason.INVALID_DATA, str(error))
    for field, value in {"shop_id": event.shop_id, "event_id": event.envelope.id, **dict(data)}.items():
        if field != "sealed" and getattr(content, field) != value:
            return Refused(Reason.INVALID_DATA, f"sealed.{field}: differs from the unencrypted field")
    return content.holder_name


def _answer_id(event: InboundEvent) -> UUID:
    return key_id("verdict_answer", event.envelope.source, event.envelope.id)


def _rejection(event: InboundEvent, reason: Reason, detail: str) -> SellerRejected:
    data = event.data
    seller_id = data.seller_id if isinstance(data, SellerVerificationChanged) else event.subject_id
    return SellerRejected(seller_id=seller_id, event_id=event.envelope.id, reason=reason, detail=detail)
