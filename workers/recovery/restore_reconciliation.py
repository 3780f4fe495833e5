"""
Reconcile a restored database with the bank, for operators and for the payout worker.

Nothing new is submitted while a data loss is unresolved. Payouts resume automatically if all input has been
replayed, no operator acted in the lost interval, the connector has proved that its record of sent payments is
complete, no debit contradicts that proof, and every transfer at the bank is known.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Protocol
from uuid import UUID

import structlog
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.restore_store import belongs_to_another_server
from banks.iso20022.payments.bank_list import describe_period
from banks.iso20022.payments.completeness_store import find_list_start, find_unproven_losses
from infra.postgres.states import LossState
from infra.settings import Settings
from workers.ordering.lost_decision_store import Standing, find_lost_corrections, find_lost_decisions
from workers.payout.bank import Bank, BankUnavailable, HttpBank
from workers.payout.ids import end_to_end_id_of
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.payout.transfers.payee_store import RecalledPayment, find_recalled_payments
from workers.recovery import store
from workers.recovery.data_loss_store import Loss, end_losses, find_losses, is_quiet
from workers.recovery.debit_store import find_unknown_debits
from workers.recovery.decisions import (
    Decision,
    compare_transfers,
    concerns_payouts,
    credits_without_orders,
    debit_without_payment,
    dump_of_another_server,
    lost_correction,
    lost_decision,
    may_be_old,
    payments_in_doubt,
    unverified_payee,
)
from workers.recovery.replay.decisions import UnreproducedEvent
from workers.recovery.replay.finding_store import find_open_findings, is_unverified
from workers.recovery.replay.remedies import NOT_VERIFIED, to_decision, transfer_with_taken_id
from workers.recovery.stream_gaps import REPUBLISH
from workers.recovery.undecided_withdrawals import review_undecided

log = structlog.get_logger(__name__)

_PAGE = 500
_REVIEW_SECONDS = 1.0
_LOOK_SECONDS = 10.0
_QUIET_SECONDS = 20.0
# Each check reads the bank's whole list, and operators need minutes to decide.
_UNDECIDED_SECONDS = 300.0


class ListingBank(Protocol):
    """A bank that lists every transfer it has received."""

    def transfers_after(self, position: int, limit: int) -> Sequence[ListedTransfer]:
        """Read the list after a position; see `HttpBank`."""


def list_transfers(bank: ListingBank) -> list[ListedTransfer]:
    """
    Read the bank's list from its beginning, the oldest first.

    Raises:
        BankUnavailable: it gives no readable answer.
    """
    listed: list[ListedTransfer] = []
    while page := bank.transfers_after(listed[-1].position if listed else 0, _PAGE):
        listed += page
    return listed


def fetch_transfers(settings: Settings) -> list[ListedTransfer]:
    """
    Return all transfers of the configured bank, oldest first, for an operator's command.

    Raises:
        BadUsage: no bank is configured.
        CommandFailed: the bank gives no valid response.
    """
    if settings.bank_url is None:
        raise BadUsage("set HOLDFAST_BANK_URL: recovery needs the bank's list of transfers")
    bank = HttpBank(str(settings.bank_url), timeout_s=settings.bank_timeout_seconds)
    try:
        return list_transfers(bank)
    except BankUnavailable as error:
        raise CommandFailed(f"{error}: start the bank connector, or check HOLDFAST_BANK_URL") from error
    finally:
        bank.close()


def may_have_been_paid(engine: Engine, settings: Settings, payout_id: UUID) -> bool:
    """
    Return whether the bank has a transfer for a withdrawal that is pending here, as after a data loss.

    Raises:
        CommandFailed: that is not known.
    """
    with engine.connect() as connection:
        if not store.is_pending_since_recovery(connection, payout_id):
            return False
        require_no_doubt(connection, "the bank may have paid this withdrawal")
    return any(
        transfer.end_to_end_id == end_to_end_id_of(payout_id)
        and transfer.status not in {BankStatus.REJECTED, BankStatus.RETURNED}
        for transfer in fetch_transfers(settings)
    )


def require_no_doubt(connection: Connection, problem: str) -> None:
    """Raise `CommandFailed` while the connector may not know every payment that the bank has."""
    if find_unproven_losses(connection):
        raise CommandFailed(
            f"{problem}: payments are in doubt after a data loss; confirm the bank's list of payment files"
            " first, as `holdfast recover report` explains"
        )


def find_decisions(engine: Engine, listing: Callable[[], list[ListedTransfer]]) -> tuple[int, list[Decision]]:
    """Return the number of transfers at the bank, and all discrepancies that need manual review."""
    # Before the bank's list, which is complete only once the doubt has ended.
    with engine.connect() as connection:
        doubts = find_unproven_losses(connection)
    # Read the bank first: transfers are recorded here before submission, so none can falsely seem missing.
    listed = listing()
    with _snapshot(engine) as connection:
        known = store.find_known_transfers(connection)
        written_off = store.find_written_off(connection)
        others = list(_other_decisions(connection))
        doubts = doubts or find_unproven_losses(connection)
        period = describe_period(find_list_start(connection))
        recalled = find_recalled_payments(connection)
        findings = find_open_findings(connection)
    if doubts:
        others.append(payments_in_doubt(period, is_listed=all(loss.is_listed for loss in doubts)))
    at_bank = {transfer.end_to_end_id: transfer for transfer in listed}
    others += [to_decision(finding, at_bank) for finding in findings]
    others += _payee_decisions(recalled, findings)
    # Such a payment says nothing about the transfer that has its id.
    of_others = {payment.end_to_end_id for payment in recalled if payment.differs}
    compared = [
        decision
        for decision in compare_transfers(known, listed, written_off)
        if decision.subject not in of_others
    ]
    decisions = [*others, *compared]
    if any(map(may_be_old, decisions)):
        # Workers keep running; any transfer that is final here is final at the bank by now.
        still_open = {decision.subject for decision in compare_transfers(known, listing())}
        decisions = [
            decision for decision in decisions if not may_be_old(decision) or decision.subject in still_open
        ]
    return len(listed), decisions


def find_decisions_without_bank(engine: Engine) -> list[Decision]:
    """Return the discrepancies that the database alone shows, apart from payments in doubt."""
    with _snapshot(engine) as connection:
        others = list(_other_decisions(connection))
        recalled = find_recalled_payments(connection)
        findings = find_open_findings(connection)
    displaced = [to_decision(finding, None) for finding in findings]
    return [*others, *displaced, *_payee_decisions(recalled, findings)]


def _payee_decisions(
    recalled: Sequence[RecalledPayment], findings: Sequence[UnreproducedEvent]
) -> Iterator[Decision]:
    """Yield a decision for each open transfer that may have the id of a lost one."""
    reported = {finding.lost.transfer_id for finding in findings if finding.is_transfer_taken}
    for payment in recalled:
        if payment.is_open and payment.file is not None:
            amount = money(payment.amount_minor, payment.currency)
            yield unverified_payee(payment.end_to_end_id, amount, payment.file, differs=payment.differs)
        elif payment.is_open and payment.end_to_end_id not in reported:
            yield transfer_with_taken_id(payment.end_to_end_id)


def _other_decisions(connection: Connection) -> Iterator[Decision]:
    if belongs_to_another_server(connection):
        yield dump_of_another_server()
    if is_unverified(connection):
        yield NOT_VERIFIED
    for decision, standing in find_lost_decisions(connection).items():
        if standing is not Standing.REPEATED:
            yield lost_decision(decision, is_overtaken=standing is Standing.OVERTAKEN)
    for correction, standing in find_lost_corrections(connection).items():
        if standing is not Standing.REPEATED:
            yield lost_correction(correction, is_overtaken=standing is Standing.OVERTAKEN)
    yield from credits_without_orders(store.find_open_credits(connection))
    yield from find_debit_decisions(connection)


def find_debit_decisions(connection: Connection) -> list[Decision]:
    """Return a decision for each debit that may be a payment which `kept` lacks."""
    return [debit_without_payment(debit) for debit in find_unknown_debits(connection)]


def describe_unresolved_loss(losses: Sequence[Loss]) -> str | None:
    """Describe the part of the data loss that only operators can resolve; return None if there is none."""
    unreplayed = [loss for loss in losses if loss.state != LossState.REPLAYED]
    if unreplayed:
        gap = unreplayed[0].gap
        return f"{gap.warning}: {REPUBLISH}" if gap else f"not replayed yet: {unreplayed[0]}"
    if any(loss.actions is None for loss in losses):
        return "it is unknown whether operator actions were lost"
    done = sum(len(loss.actions or ()) for loss in losses)
    if done:
        return f"operator actions were lost ({done}); `holdfast recover report` lists them"
    return None


def keep_reviewing_withdrawals(engine: Engine, bank: Bank, stopping: threading.Event) -> None:
    """Review the withdrawals that are set aside every second, until the process stops."""
    while not stopping.wait(_REVIEW_SECONDS):
        # Other components report the outage, and the overdue scan reports the withdrawals.
        with suppress(SQLAlchemyError, BankUnavailable):
            review_undecided(engine, bank)


def resume_payouts_when_safe(engine: Engine, bank: ListingBank, stopping: threading.Event) -> None:
    """Check every few seconds whether payouts may resume, until the process stops."""
    while not stopping.wait(_LOOK_SECONDS):
        try:
            needs_review = resolve_recovered_losses(engine, bank)
        except SQLAlchemyError, BankUnavailable:
            # Other components report the outage.
            continue
        if needs_review:
            stopping.wait(_UNDECIDED_SECONDS)


def resolve_recovered_losses(engine: Engine, bank: ListingBank) -> bool:
    """
    Resume payouts if nothing is unresolved; return whether operators must decide about a transfer.

    The overdue scan then submits the transfers that were waiting.

    Raises:
        SQLAlchemyError, BankUnavailable: the database or the bank is unavailable.
    """
    with engine.connect() as connection:
        losses = find_losses(connection) if is_quiet(connection, seconds=_QUIET_SECONDS) else []
        is_in_doubt = bool(losses and find_unproven_losses(connection))
    if not losses or is_in_doubt or describe_unresolved_loss(losses) is not None:
        return False
    _, decisions = find_decisions(engine, partial(list_transfers, bank))
    open_decisions = [decision for decision in decisions if concerns_payouts(decision)]
    if open_decisions:
        log.warning(
            "payouts_wait_for_decisions", count=len(open_decisions), do="see `holdfast recover report`"
        )
        return True
    with engine.begin() as connection:
        # A statement may have arrived during the comparison.
        if find_debit_decisions(connection):
            return True
        ended = end_losses(
            connection,
            by="holdfast",
            second=None,
            why="all messages were replayed, and every transfer at the bank is known",
            only=[loss.forgotten_id for loss in losses],
        )
    if ended:
        log.warning("payouts_go_on", losses=ended)
    return False


@contextmanager
def _snapshot(engine: Engine) -> Iterator[Connection]:
    with engine.connect() as connection:
        connection = connection.execution_options(  # noqa: PLW2901 - the same connection, read only
            isolation_level="REPEATABLE READ", postgresql_readonly=True
        )
        with connection.begin():
            yield connection
