"""Operator actions: review or resolve a withdrawal, or import a payout that was lost in a restore."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Annotated, Any, ClassVar, Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command, Facts
from accounting.actions.context import CommandSession, Context
from accounting.actions.fields import Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy, SecondCall
from accounting.actions.result import Result, command_line
from accounting.actions.review import Review
from accounting.actions.store import find_actions
from accounting.amounts import money
from accounting.errors import CommandFailed
from accounting.journal.netting import reserve_with_advance
from accounting.journal.postings import SellerCurrency
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.payouts.actions import (
    WITHDRAWAL_APPROVED,
    WITHDRAWAL_ENDED,
    WITHDRAWAL_REJECTED,
    WITHDRAWAL_REVIEWED,
)
from holdfast.office.payouts.facts import read_withdrawal_facts
from holdfast.office.payouts.proposed_reviews import Findings, read_proposed_warnings
from holdfast.office.payouts.records import read_sent_withdrawal
from holdfast.office.payouts.refusals import RejectionEffects, refuse_account
from holdfast.office.payouts.resolution import RESOLUTION_TEXT, ResolveInstruction, resolution_policy
from holdfast.office.payouts.review_checks import check_accounts
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import SellerId, ShopId
from ledger.names import is_same_person
from ledger.states import TransferState, WithdrawalState
from schemas.outgoing import WithdrawalAccepted
from schemas.reasons import Reason
from workers.messages import CheckTransfer
from workers.payout.gate.decisions import GateVerdict
from workers.payout.gate.store import find_open_transfer
from workers.payout.identity.destinations import store as seller_store
from workers.payout.identity.destinations.accounts import find_shared_accounts
from workers.payout.identity.passwords import store as password_store
from workers.payout.ids import (
    adoption_event_id,
    end_to_end_id_of,
    payout_id_of,
    withdrawal_answer_id,
)
from workers.payout.transfers import store as transfer_store
from workers.payout.transfers.handlers import (
    PAYOUT,
    apply_gate,
    cancel_payout,
    lock_payouts_of_seller,
    lock_unsent_payout,
)
from workers.payout.transfers.life_cycle import LifeCycle
from workers.payout.withdrawals import store
from workers.payout.withdrawals.decisions import (
    Proposal,
    ReviewStep,
    ReviewVerdict,
    decide_review,
)
from workers.payout.withdrawals.processing import (
    cancel,
    find_needed_for_debts,
    resume_approved,
)
from workers.payout.withdrawals.reviews.decisions import (
    NEEDS_THE_KEY,
    ReviewWarning,
    find_unseen,
    find_warnings,
)
from workers.payout.withdrawals.reviews.store import read_review_facts
from workers.recovery.restore_reconciliation import may_have_been_paid
from workers.refusals import Refused
from workers.runtime.errors import CannotImport

_DECISIONS: Final = {ReviewVerdict.APPROVE: WITHDRAWAL_APPROVED, ReviewVerdict.REJECT: WITHDRAWAL_REJECTED}


def _review_policy(name: str, *switches: str) -> Policy:
    call = SecondCall("withdrawal", ("shop", "withdrawal"), WITHDRAWAL_REVIEWED, name, switches=switches)
    return Policy(name, Approval.TWO_CALLS, second_call=call)


class _ReviewWithdrawal(Command):
    """One operator's verdict on an unsent withdrawal; it takes effect when a second operator agrees."""

    verdict: ClassVar[ReviewVerdict]

    shop: fields.ShopArgument
    withdrawal: fields.WithdrawalArgument
    why: fields.RequiredReasonOption

    def facts(self, connection: Connection) -> Facts:
        return read_withdrawal_facts(connection, self.shop, self.withdrawal)

    def execute(self, context: Context) -> Result:
        return self._review(context, self._lock(context.work.connection))

    def _review(
        self,
        context: Context,
        pending: store.PendingWithdrawal,
        findings: Mapping[str, object] | None = None,
        *,
        is_draft_void: bool = False,
    ) -> Result:
        """Propose or decide the verdict on a locked withdrawal; `findings` are logged and returned."""
        work = context.work
        by = context.operator
        verdict = self.verdict
        withdrawal = pending.withdrawal
        draft = pending.proposal
        is_accepted = pending.transfer is not None
        subject = f"{self.shop}/{self.withdrawal}"
        state = "proposed"
        refusal = None
        is_same = draft and draft.verdict is verdict and self._has_same_scope(work.connection, subject)
        maker = context.first_approver if is_same and not is_draft_void else None
        first = None if maker is None else Proposal(verdict, maker)
        details = {
            "verdict": verdict,
            "first_name": maker,
            "payout_id": withdrawal.payout_id,
            "amount": withdrawal.amount_minor,
            "currency": withdrawal.currency,
            **(findings or {}),
        } | ({"amount_only": True} if self._is_amount_only else {})
        action = f"{verdict} with --amount-only" if self._is_amount_only else verdict
        review: dict[str, Any] = {"why": self.why, "now": work.now, "is_accepted": is_accepted}
        match decide_review(first, verdict=verdict, by=by):
            case ReviewStep.ALREADY_PROPOSED:
                text = f"{by} has already decided; it needs a second operator to {action}"
            case ReviewStep.PROPOSED:
                store.write_proposal(work.connection, withdrawal.payout_id, Proposal(verdict, by), **review)
                context.record(WITHDRAWAL_REVIEWED, subject, details)
                text = f"{by} proposed to {action}; it needs a second operator"
            case ReviewStep.DECIDED:
                store.mark_decided_by(work.connection, withdrawal.payout_id, by=by, **review)
                state = "approved" if verdict is ReviewVerdict.APPROVE else "rejected"
                text = f"{state}; {self._apply(work, pending)}"
                if verdict is ReviewVerdict.REJECT:
                    refusal = RejectionEffects() if self._is_amount_only else refuse_account(work, withdrawal)
                context.record(_DECISIONS[verdict], subject, details)
        amount = money(withdrawal.amount_minor, withdrawal.currency)
        outcome = {"shop": self.shop, "withdrawal": self.withdrawal, "verdict": verdict, "state": state}
        data = {**outcome, **(findings or {})}
        text = f"withdrawal {self.withdrawal} of shop {self.shop} for {amount}: {text}"
        return Result(data, text) if refusal is None else refusal.add_to(work.connection, data, text)

    @property
    def _is_amount_only(self) -> bool:
        return False

    def _has_same_scope(self, connection: Connection, subject: str) -> bool:
        """Return whether the first operator's run agrees with this one about `--amount-only`."""
        first = find_actions(connection, action=WITHDRAWAL_REVIEWED.name, subject=subject, limit=1)
        return any(run.details.get("amount_only") for run in first) == self._is_amount_only

    def _lock(self, connection: Connection) -> store.PendingWithdrawal:
        found = _find_withdrawal(connection, self.shop, self.withdrawal)
        payout_id = found.payout_id
        # The verdict also applies to the seller's other withdrawals, which are decided under this lock.
        password_store.lock_sellers(connection, [(self.shop, found.seller_id)])
        locked = store.lock_pending(connection, [payout_id])
        lock_payouts_of_seller(connection, self.shop, found.seller_id)
        if locked:
            return locked[0]
        transfer = lock_unsent_payout(connection, payout_id)
        state = _find_withdrawal(connection, self.shop, self.withdrawal).state
        problem = f"withdrawal {self.withdrawal} of shop {self.shop} is not pending: it is {state}"
        if transfer is None:
            if state == WithdrawalState.ACCEPTED:
                problem += ", and has been sent or has failed"
            raise CommandFailed(problem)
        if transfer_store.is_cancelled(connection, payout_id):
            raise CommandFailed(f"{problem}, and is being cancelled")
        if self.verdict is ReviewVerdict.APPROVE and not transfer.in_review:
            raise CommandFailed(f"{problem}, and needs no review")
        return store.read_accepted(connection, transfer)

    def _apply(self, work: UnitOfWork, pending: store.PendingWithdrawal) -> str:
        """Apply the verdict that both operators gave; return a message about what happens next."""
        raise NotImplementedError


class ApproveWithdrawal(_ReviewWithdrawal):
    """
    Approve a withdrawal that is in manual review.

    Each run prints the withdrawal's warnings. On a terminal, and without --json, it asks about them first. If
    one arises after the first operator's run, the approval must be proposed again.

    If the seller's password or bank account is new, the payout still waits until the cooling-off period ends.

    A reset, a request for one or a revoked shop key is a warning if it happened in the last 30 days, or since
    the withdrawal was requested. A new limit, freeze, debt, lost verification or removed account needs no new
    proposal; all but the limit stop the payout anyway.
    """

    policy = _review_policy("withdrawal approve")
    example = "acme w-1 --why 'ticket 4711'"
    button = "pay the withdrawal"
    form = Form("Approve a withdrawal", "It is paid despite its review.", name="approve-withdrawal")
    verdict = ReviewVerdict.APPROVE
    confirms_warnings = True

    def execute(self, context: Context) -> Result:
        pending, findings = self._lock_and_check(context)
        unseen = self._find_unseen(context, pending, findings)
        result = self._review(context, pending, findings.as_details(), is_draft_void=bool(unseen))
        lines = [f"warning: {warning.message}" for warning in findings.warnings]
        if not findings.has_checked_account:
            lines.append(f"not checked without operators' logins: {NEEDS_THE_KEY}")
        return replace(result, text=[str(result.text), *lines])

    def _lock_and_check(self, context: Context) -> tuple[store.PendingWithdrawal, Findings]:
        connection = context.work.connection
        checks = None
        if context.session.request is None:
            # The operator's own process runs this, and may lack the encryption key.
            pending = self._lock(connection)
        else:
            vault = context.session.vault
            found = _find_withdrawal(connection, self.shop, self.withdrawal)
            shared = find_shared_accounts(
                connection, vault, self.shop, {(found.seller_id, found.destination_id)}, by_ending=True
            )
            pending = self._lock(connection)
            [checks] = check_accounts(connection, vault, [pending.withdrawal.destination], shared).values()
        [facts] = read_review_facts(connection, [pending.withdrawal.payout_id]).values()
        return pending, Findings(find_warnings(facts, checks), has_checked_account=checks is not None)

    def _find_unseen(
        self, context: Context, pending: store.PendingWithdrawal, findings: Findings
    ) -> list[ReviewWarning]:
        """Return the warnings that void the draft, so that this run proposes anew; refuse to approve it."""
        if pending.proposal is None or pending.proposal.verdict is not ReviewVerdict.APPROVE:
            return []
        proposed = read_proposed_warnings(context.connection, self.shop, self.withdrawal)
        unseen = find_unseen(findings.warnings, proposed.warnings)
        request = context.session.request
        maker = context.first_approver
        if unseen and request and maker and not is_same_person(maker, context.operator):
            raise CommandFailed(
                f"withdrawal {self.withdrawal} is not approved, because {maker} has not seen this warning:"
                f" {'; '.join(warning.message for warning in unseen)}. To pay it nevertheless, run `holdfast"
                f" proposal reject {request.proposal_id}` if that is still open, and propose it again"
            )
        return unseen

    def _lock(self, connection: Connection) -> store.PendingWithdrawal:
        pending = super()._lock(connection)
        if pending.awaits_unfreezing:
            seller = pending.withdrawal.seller_id
            raise CommandFailed(
                f"withdrawal {self.withdrawal} waits because seller {seller} is frozen: run"
                f" `{command_line('seller unfreeze', self.shop, seller)}` first"
            )
        if pending.reason is Reason.COOLING_OFF and not pending.in_review:
            raise CommandFailed(
                f"withdrawal {self.withdrawal} cools off until {pending.until:%Y-%m-%d %H:%M:%S} UTC and"
                " then continues automatically; it can only be rejected"
            )
        if pending.transfer is None and find_needed_for_debts(connection, [pending.withdrawal]):
            raise CommandFailed(
                f"cannot approve withdrawal {self.withdrawal}: seller {pending.withdrawal.seller_id} has"
                " incurred a debt since. Reject it, which pays the debt and makes the rest withdrawable"
            )
        return pending

    def _apply(self, work: UnitOfWork, pending: store.PendingWithdrawal) -> str:
        if pending.transfer is not None:
            return _release(work, pending.withdrawal)
        if execute_approval(work, pending):
            return "it goes to the bank"
        return f"it continues after its cooling-off period, at {pending.until:%Y-%m-%d %H:%M:%S} UTC"


class RejectWithdrawal(_ReviewWithdrawal):
    """
    Reject an unsent withdrawal and return its money to the seller.

    The first operator's rejection already stops the withdrawal from continuing automatically. It then waits
    for two operators to agree, even if that proposal is rejected or expires.

    The seller's other payouts to that account number then go to review, until operators approve one. If the
    withdrawal is a scheduled payout, its schedule ends. With --amount-only, neither happens.
    """

    policy = _review_policy("withdrawal reject", "amount_only")
    example = "acme w-1 --why 'ticket 4711'"
    button = "reject the withdrawal"
    review = Review(is_rejection=True)
    form = Form("Reject a withdrawal", name="reject-withdrawal")
    verdict = ReviewVerdict.REJECT

    amount_only: Annotated[
        bool,
        Option(help="End only this withdrawal, and do not refuse its account. Both operators must agree."),
    ] = False

    @property
    def _is_amount_only(self) -> bool:
        return self.amount_only

    def prepare(self, session: CommandSession) -> None:
        if may_have_been_paid(session.engine, session.settings, payout_id_of(self.shop, self.withdrawal)):
            approve = command_line("withdrawal approve", self.shop, self.withdrawal, why="paid by the bank")
            raise CommandFailed(
                f"cannot reject withdrawal {self.withdrawal}: the bank received it before a data loss. Run"
                f" `{approve}`, which books that transfer without repeating it"
            )

    def _apply(self, work: UnitOfWork, pending: store.PendingWithdrawal) -> str:
        if pending.transfer is not None:
            return cancel_payout(work, pending.transfer.key)
        execute_rejection(work, pending)
        return "its money is available again"


def _lift_refusal(work: UnitOfWork, approved: store.Withdrawal) -> None:
    """End any refusal of an approved withdrawal's account, and resume the seller's transfers."""
    seller_store.lift_refusal(work.connection, approved.destination)
    apply_gate(work, lock_payouts_of_seller(work.connection, *approved.seller))


def _release(work: UnitOfWork, approved: store.Withdrawal) -> str:
    """Let an accepted withdrawal continue after its review; return what happens next."""
    _lift_refusal(work, approved)
    transfer = find_open_transfer(work.connection, end_to_end_id_of(approved.payout_id))
    if transfer is None or transfer.verdict is GateVerdict.CANCEL:
        return "it is cancelled nevertheless, for a debt or a removed account"
    return "it goes to the bank" if transfer.reason is None else f"it still waits: {transfer.reason}"


class ResolveWithdrawal(ResolveInstruction):
    """
    Record whether a payout was paid, when the bank has sent no final status.

    Get the bank's answer in writing first. With --not-paid, the seller can withdraw the money again. The
    payout is never resent. Holdfast queries the bank for 90 more days and books any later status.
    """

    policy = resolution_policy("withdrawal end")
    example = "acme w-1 --not-paid --evidence 'the bank, by letter' --why 'ticket 4711'"
    button = "record the withdrawal's outcome"
    review = Review(records=[read_sent_withdrawal])
    form = Form("Record a payout's outcome", RESOLUTION_TEXT)
    action = WITHDRAWAL_ENDED

    shop: fields.ShopArgument
    withdrawal: fields.WithdrawalArgument

    @property
    def subject(self) -> tuple[str, str]:
        return self.shop, self.withdrawal

    def find_instruction(self, connection: Connection) -> tuple[LifeCycle[Any], UUID]:
        return PAYOUT, _find_withdrawal(connection, self.shop, self.withdrawal).payout_id


def _find_withdrawal(connection: Connection, shop_id: ShopId, withdrawal_id: str) -> store.StoredWithdrawal:
    found = store.find_withdrawal(connection, shop_id, withdrawal_id)
    if found is None:
        raise CommandFailed(f"shop {shop_id} has no withdrawal {withdrawal_id}")
    return found


@dataclass(frozen=True, slots=True)
class LostPayout:
    """A payout lost in a restore, as the operator and the bank report it; minor units."""

    payout_id: UUID
    shop_id: ShopId
    withdrawal_id: str
    event_id: str
    seller_id: SellerId
    destination_id: str
    amount_minor: int
    currency: str

    @property
    def key(self) -> SellerCurrency:
        return SellerCurrency(self.shop_id, self.seller_id, self.currency)


@dataclass(frozen=True, slots=True)
class ImportedPayout:
    """An imported payout; `advanced_minor` was paid beyond the withdrawable balance and is now owed."""

    end_to_end_id: str
    advanced_minor: int
    again: bool = False


def adopt_payout(work: UnitOfWork, lost: LostPayout) -> ImportedPayout:
    """
    Import a payout that exists at the bank, and queue a status check.

    The withdrawable balance is debited first; the rest becomes the seller's debt. A payout that is already
    imported is left unchanged. If the shop re-published the withdrawal before its money was available, and
    it was rejected, it now becomes accepted.

    Raises:
        CannotImport: seller or destination are unknown, or the withdrawal already exists.
    """
    seller = (lost.shop_id, lost.seller_id)
    if seller not in password_store.lock_sellers(work.connection, [seller]):
        raise CannotImport(
            f"shop {lost.shop_id} has no seller {lost.seller_id}: ask the shop to enrol it first"
        )
    if not seller_store.find_destinations(work.connection, [(*seller, lost.destination_id)]):
        raise CannotImport(
            f"seller {lost.seller_id} has no destination {lost.destination_id}: ask the shop to enrol it"
            " first"
        )
    known = _lock_known(work, lost)
    end_to_end_id = end_to_end_id_of(lost.payout_id)
    if known is not None and known.adopted_at is not None:
        return ImportedPayout(end_to_end_id, 0, again=True)
    if known is not None and (known.state != WithdrawalState.REJECTED or known.reserved_at is not None):
        raise CannotImport(
            f"withdrawal {lost.withdrawal_id} already exists and is {known.state}: the workers will process"
            " it. If it is `checking`, it waits for its money: try again in two minutes"
        )
    withdrawal = store.Withdrawal(**asdict(lost))
    store.write_imported(work.connection, withdrawal, was_rejected=known is not None, now=work.now)
    transfer_store.insert_transfers(
        work.connection, [(lost.payout_id, end_to_end_id)], now=work.now, state=TransferState.UNKNOWN
    )
    advanced = reserve_with_advance(work, lost.payout_id, lost.key, lost.amount_minor)
    answer_id = withdrawal_answer_id(lost.shop_id, lost.withdrawal_id)
    work.emit(
        # A published rejection keeps its event id, so the acceptance gets a different one.
        answer_id if known is None else adoption_event_id(answer_id),
        lost.shop_id,
        WithdrawalAccepted(
            withdrawal_id=lost.withdrawal_id,
            event_id=lost.event_id if known is None else known.event_id,
            seller_id=lost.seller_id,
            amount=lost.amount_minor,
            currency=lost.currency,
        ),
    )
    work.command(PAYOUT_BANK, CheckTransfer(payout_ids=(lost.payout_id,), tries=0))
    return ImportedPayout(end_to_end_id, advanced)


def _lock_known(work: UnitOfWork, lost: LostPayout) -> store.StoredWithdrawal | None:
    known = store.lock_withdrawal(work.connection, lost.payout_id)
    if known is None:
        return None
    requested = (lost.shop_id, lost.seller_id, lost.destination_id, lost.amount_minor, lost.currency)
    if (
        known.shop_id,
        known.seller_id,
        known.destination_id,
        known.amount_minor,
        known.currency,
    ) != requested:
        raise CannotImport(
            f"withdrawal {known.withdrawal_id} already exists with different details:"
            f" {money(known.amount_minor, known.currency)} of seller {known.seller_id} of shop"
            f" {known.shop_id} to {known.destination_id}. Check the options; if a newer request has taken"
            " that id, see `holdfast recover report`"
        )
    return known


def execute_approval(work: UnitOfWork, pending: store.PendingWithdrawal) -> bool:
    """Resume a locked withdrawal approved under dual control; return False if it is still cooling off."""
    _lift_refusal(work, pending.withdrawal)
    return bool(resume_approved(work, [pending]))


def execute_rejection(work: UnitOfWork, pending: store.PendingWithdrawal) -> None:
    """Cancel a locked withdrawal rejected under dual control; its funds pay debts or become withdrawable."""
    cancel(work, pending.withdrawal, Refused(pending.reason, "refused in review"))
