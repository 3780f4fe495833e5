"""Operators' commands after a database restore: replay, import lost transfers, and resume payouts."""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Annotated
from uuid import UUID

from pydantic import AfterValidator
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.approval_limits_store import BoundKind
from accounting.actions.command import Command
from accounting.actions.context import CommandSession, Context
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Policy, Resource
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.amounts import AMOUNT_HELP, money
from accounting.errors import BadUsage, CommandFailed
from accounting.journal.restore_store import adapt_to_this_server, belongs_to_another_server
from holdfast.office.orders.shop_decisions import lock_shares
from holdfast.office.payouts import commands as payouts
from holdfast.office.payouts.pause_commands import describe_remaining_stops, submit_waiting
from holdfast.office.refunds import decision_commands as refunds
from holdfast.office.repair.actions import (
    DATA_LOSS_DECLARED,
    DATA_LOSS_RESOLVED,
    PAYOUT_IMPORTED,
    REFUND_IMPORTED,
    REPLAY_ABANDONED,
    REPLAY_REQUESTED,
    SUBTOTALS_REBUILT,
)
from holdfast.office.repair.overrides import check_overrides, read_override
from holdfast.office.repair.paid_accounts import find_paid_destinations
from holdfast.office.sellers.records import read_enrolment
from infra.postgres.deployment import Gate
from ledger.ids import SellerId
from workers.escrow.disputes.refunds import refund_key_of
from workers.payment.orders.store import find_order_currency
from workers.payout.ids import end_to_end_id_of, imported_withdrawal_id, payout_id_of
from workers.payout.instructions import BankStatus, ListedTransfer
from workers.recovery import store
from workers.recovery.data_loss_store import declare_loss, end_losses, find_losses
from workers.recovery.decisions import Decision, DiscrepancyKind, concerns_payouts, is_among
from workers.recovery.high_water_store import find_server
from workers.recovery.release_pauses import pause_for_incomplete_replay, remind_of_releases
from workers.recovery.replay.store import ask_for_replay, give_up_replay
from workers.recovery.restore_reconciliation import (
    describe_unresolved_loss,
    fetch_transfers,
    find_debit_decisions,
    find_decisions,
    find_decisions_without_bank,
    require_no_doubt,
)


class RequestReplay(Command):
    """Have the relay replay inbound messages from the retained stream, or cancel the running replay."""

    policy = Policy("recover replay", Approval.OWNER)

    since: Annotated[fields.Instant | None, Option(help="The restore point.")] = None
    give_up: Annotated[bool, Option("--cancel", help="Cancel the running replay, and pause releases.")] = (
        False
    )
    why: fields.RequiredReasonOption

    def execute(self, context: Context) -> Result:
        connection = context.connection
        if self.give_up:
            cancelled = give_up_replay(connection)
            if cancelled is None:
                raise CommandFailed("no replay is running: see `holdfast recover report` for what remains")
            context.record(REPLAY_ABANDONED, str(cancelled))
            pause_for_incomplete_replay(connection, cancelled)
            return Result(
                {"cancelled": cancelled}, ["the replay is cancelled", *remind_of_releases(connection)]
            )
        since = self.since or min(
            (loss.since for loss in find_losses(connection) if loss.since), default=None
        )
        if since is None:
            raise BadUsage("no data loss was detected: give the restore point with --since")
        if not ask_for_replay(connection, since=since, asked_by=context.operator, why=self.why):
            return Result({"again": True}, "a replay is already running; its progress:")
        context.record(REPLAY_REQUESTED, "inbound", {"since": since})
        return Result({"again": False}, ())


class DeclareDataLoss(Command):
    """
    Stop payouts and releases for a data loss that Holdfast cannot detect, as after restoring a snapshot.

    Run it before any of Holdfast's processes starts, and then recover as from a detected loss.
    """

    policy = Policy("recover declare", Approval.OWNER)
    example = "--since 2026-11-23T14:05:00Z --why 'restored the snapshot'"

    since: Annotated[fields.Instant, Option(help="When the snapshot or backup was taken.")]
    why: fields.RequiredReasonOption

    def execute(self, context: Context) -> Result:
        server = find_server(context.connection)
        if self.since > server.now:
            raise BadUsage("--since is in the future: give the time of the snapshot, with its time zone")
        loss = declare_loss(context.connection, server, since=self.since)
        context.record(DATA_LOSS_DECLARED, "all shops", {"since": loss.since})
        stopped = (
            f"payouts are stopped, because the database has lost {loss}; start the processes, and run"
            " `holdfast recover report`"
        )
        return Result(
            {"since": loss.since, "until": loss.until}, [stopped, *remind_of_releases(context.connection)]
        )


class ResumeAfterDataLoss(Command):
    """
    Resume the payouts that Holdfast stopped when it detected data loss in the database.

    Run `recover replay` and `recover report` first. A second operator is needed unless the replay was
    complete and the database has every transfer that the bank made, with its outcome. It refuses while the
    report has findings other than credits, or the bank does not answer, unless --override names each. The
    action `forgetting_ended` and the output of --json list what was `overridden`, and any `bank_error`.
    Nobody can resume while the report lists `payments_in_doubt`.
    """

    policy = Policy("recover resume", Approval.OWNER, "resuming payouts")
    example = "--why 'ticket 4711'"

    overrides: Annotated[
        tuple[Annotated[str, AfterValidator(read_override)], ...],
        Option(
            "--override",
            metavar="KIND=COUNT",
            help="Resume despite all findings of this kind, given their current count, or with `bank` despite"
            " a bank that does not answer; repeatable.",
        ),
    ] = ()
    why: fields.RequiredReasonOption

    _examined_losses: frozenset[UUID] = frozenset()
    _unresolved: str | None = None
    _findings: Sequence[Decision] = ()
    # Why the bank's transfers were not compared.
    _bank_error: str | None = None

    def prepare(self, session: CommandSession) -> None:
        with session.engine.connect() as connection:
            losses = find_losses(connection)
        self._examined_losses = frozenset(loss.forgotten_id for loss in losses)
        self._unresolved = describe_unresolved_loss(losses)
        is_refused = session.approver is None and self._unresolved is not None
        if not losses or is_refused:
            return
        try:
            _, self._findings = find_decisions(session.engine, partial(fetch_transfers, session.settings))
        except CommandFailed as error:
            if session.approver is None:
                raise
            self._bank_error = str(error)
            self._findings = find_decisions_without_bank(session.engine)
        if open_count := sum(map(concerns_payouts, self._findings)):
            self._unresolved = f"{open_count} discrepancies need a decision (see `holdfast recover report`)"

    def required_approval(self, context: Context) -> str | None:  # noqa: ARG002 - decided in `prepare`
        return self._unresolved and f"{self._unresolved}; resuming payouts"

    def execute(self, context: Context) -> Result:
        overridden = {
            "overridden": [
                {"what": finding.what, "subject": finding.subject, "detail": finding.detail}
                for finding in self._findings
            ],
            "bank_error": self._bank_error,
        }
        # A loss that was detected since `prepare` has not been examined, so it must stay open.
        if not self._examined_losses:
            return Result(
                {"losses": 0, "submitted": 0, **overridden},
                "there is no unresolved data loss; nothing is changed",
            )
        self._refuse_unless_overridden(context.connection)
        ended = end_losses(
            context.work.connection, by=context.operator, second=context.approver, why=self.why
        )
        counts = submit_waiting(context.work, None)
        context.record(DATA_LOSS_RESOLVED, "all shops", {"losses": ended, **counts, **overridden})
        submitted = sum(counts.values())
        return Result(
            {"losses": ended, "submitted": submitted, **overridden},
            [
                *self._describe_overrides(),
                f"{ended} data losses are resolved: {submitted} payouts and refunds go to the bank now",
                *describe_remaining_stops(context.connection),
                *remind_of_releases(context.connection),
            ],
        )

    def _refuse_unless_overridden(self, connection: Connection) -> None:
        require_no_doubt(connection, "payouts cannot resume")
        # The bank's list was incomplete if it was read during a doubt.
        was_in_doubt = any(finding.what is DiscrepancyKind.IN_DOUBT for finding in self._findings)
        has_new_loss = any(loss.forgotten_id not in self._examined_losses for loss in find_losses(connection))
        if was_in_doubt or has_new_loss:
            raise CommandFailed(
                "payouts cannot resume: the data loss changed during the comparison; run the command again"
            )
        if set(find_debit_decisions(connection)) - set(self._findings):
            raise CommandFailed(
                "payouts cannot resume: a debit without a payment has just arrived; see"
                " `holdfast recover report`"
            )
        if refusal := check_overrides(self.overrides, self._findings, self._bank_error):
            raise CommandFailed(f"payouts cannot resume. {refusal}")

    def _describe_overrides(self) -> Iterator[str]:
        if self._bank_error is not None:
            yield f"overridden: the bank did not answer, so no transfer was compared: {self._bank_error}"
        for finding in self._findings:
            detail = "; ".join(finding.detail.splitlines())
            yield f"overridden: {finding.what} {finding.subject}: {detail}"


class RebuildRollup(Command):
    """
    Recompute cached balances after moving the database with a dump. Stop all workers first.

    The cache depends on PostgreSQL's transaction ids, which are different on the new server. Physical backups
    and pg_upgrade do not need this.
    """

    policy = Policy("recover reseal", Approval.OWNER)
    example = "--why 'ticket 4711'"

    why: fields.RequiredReasonOption

    def execute(self, context: Context) -> Result:
        if not belongs_to_another_server(context.connection):
            unchanged = "the ledger's transaction ids all belong to this server; nothing is changed"
            return Result({"postings": 0, "again": True}, unchanged)
        changed, rolled_up = adapt_to_this_server(context.connection)
        context.record(SUBTOTALS_REBUILT, "postings", {"postings": changed, "sealed": rolled_up})
        return Result(
            {"postings": changed, "again": False},
            f"{changed} postings from another server were adapted and the rollups rebuilt; run"
            " `holdfast audit`",
        )


class _ImportTransfer(Command):
    """A command that books a transfer which the bank made but a database restore lost."""

    # A pending transfer may settle meanwhile. `prepare` refuses one that the bank has rejected.
    may_change = frozenset({"at_bank"})

    shop: fields.ShopOption
    dry_run: Annotated[bool, Option(help="Show what would be booked; change nothing.")] = False
    why: fields.RequiredWhyOption

    # The bank's record of the transfer, which `prepare` fetches.
    _at_bank: ListedTransfer

    @property
    def is_dry_run(self) -> bool:
        return self.dry_run

    def _fetch(self, session: CommandSession, end_to_end_id: str, what: str) -> None:
        listed = fetch_transfers(session.settings)
        found = next((transfer for transfer in listed if transfer.end_to_end_id == end_to_end_id), None)
        if found is None:
            with session.engine.connect() as connection:
                require_no_doubt(connection, f"the connector does not know {what}")
            raise CommandFailed(
                f"the bank has no transfer {end_to_end_id}, the id for {what} of shop {self.shop}:"
                " check both against the shop's records. If they are right, it has not left: have the shop"
                " void it in its books, and ask for a new request"
            )
        if found.status is BankStatus.REJECTED:
            raise CommandFailed(
                f"the bank rejected {end_to_end_id}: no money moved, so there is nothing to import. If it is"
                " still due, have the shop or the seller request it again"
            )
        self._at_bank = found

    def _refuse_if_written_off(self, context: Context) -> None:
        """The write-off has booked the money that left, and a clawback may have charged its seller."""
        if is_among(self._at_bank, store.find_written_off(context.connection)):
            raise CommandFailed(
                f"transfer {self._at_bank.end_to_end_id} cannot be imported: its debit was written off, so it"
                " would be booked twice. If its seller has not been charged yet, use `holdfast clawback add`"
            )

    def _above_limit(self, context: Context, parts: Mapping[SellerId, int]) -> str | None:
        context.require_shop(self.shop)
        return context.above_limit(BoundKind.ADOPTIONS, self.shop, parts, self._at_bank.currency)

    @property
    def _bank_details(self) -> dict[str, object]:
        transfer = self._at_bank
        return {
            "end_to_end_id": transfer.end_to_end_id,
            "amount": transfer.amount_minor,
            "currency": transfer.currency,
            "at_bank": transfer.status,
        }

    def _result(self, what: str, *, again: bool, owed_minor: int = 0) -> Result:
        transfer = self._at_bank
        owed = f", of which the seller owes {money(owed_minor, transfer.currency)}" if owed_minor else ""
        text = (
            f"{money(transfer.amount_minor, transfer.currency)}, {what}, {transfer.status} at the bank{owed}"
        )
        if again:
            text = f"already booked, nothing is changed: {text}"
        elif self.dry_run:
            text = f"would be imported: {text}"
        else:
            text = f"imported: {text}; Holdfast will query the bank for its status"
        return Result(
            self._bank_details | {"owed": owed_minor, "again": again, "dry_run": self.dry_run}, text
        )


def _read_transfer_id(value: str) -> str:
    if not re.fullmatch(r"[0-9a-fA-F]{32}", value):
        raise ValueError("must be 32 hexadecimal digits: give the id that `holdfast recover report` lists")
    return value.lower()


class ImportPayout(_ImportTransfer):
    """
    Book a payout that the bank made but a database restore lost.

    Use it for a payout that `recover report` lists and whose request the shop will not resend. Give
    --withdrawal if the shop knows that id, and otherwise --transfer. The seller must have the account that
    was paid. Amount and state come from the bank. If the seller's available balance is too low, the rest
    becomes debt, which later sales pay off. Nothing is sent to the bank.

    With --transfer, the shop gets the events of a withdrawal whose id begins with `imported-`, and a later
    request for the same transfer gets that answer again.
    """

    policy = Policy(
        "recover adopt payout",
        Approval.TWO_ABOVE_LIMIT,
        "an import",
        uses=Resource.DATABASE | Resource.VAULT,
        remark="; with `--transfer`, also if the bank cannot compare accounts",
    )
    example = "--shop acme --withdrawal w-1 --seller s-1 --why 'ticket 4711'"
    button = "import the payout"
    review = Review(records=[read_enrolment])

    withdrawal: Annotated[fields.ExternalId | None, Option(help="The withdrawal's id.")] = None
    transfer: Annotated[
        Annotated[str, AfterValidator(_read_transfer_id)] | None,
        Option(metavar="ID", help="The transfer's id at the bank, if nobody knows the withdrawal's."),
    ] = None
    seller: Annotated[fields.Seller, Option(help="The seller who was paid.")]
    destination: Annotated[
        fields.ExternalId | None,
        Option(
            help="The id of the seller's account that was paid; needed if the bank cannot compare accounts."
        ),
    ] = None

    # The seller's destinations that have the paid account; None if the bank cannot compare them.
    _paid_destinations: Sequence[str] | None = None

    def check(self) -> None:
        if (self.withdrawal is None) == (self.transfer is None):
            raise BadUsage("give either --withdrawal or --transfer")

    @property
    def payout_id(self) -> UUID:
        return UUID(self.transfer) if self.withdrawal is None else payout_id_of(self.shop, self.withdrawal)

    def prepare(self, session: CommandSession) -> None:
        end_to_end_id = end_to_end_id_of(self.payout_id)
        what = "a payout" if self.withdrawal is None else f"withdrawal {self.withdrawal}"
        self._fetch(session, end_to_end_id, what)
        self._paid_destinations = find_paid_destinations(session, end_to_end_id, (self.shop, self.seller))

    def required_approval(self, context: Context) -> str | None:
        if store.is_payout_imported(context.connection, self.payout_id):
            return None
        # A withdrawal's id at least proves the shop. A transfer's id could be charged to anyone.
        if self.transfer is not None and self._paid_destinations is None:
            return "an import whose account the bank cannot compare"
        return self._above_limit(context, {self.seller: self._at_bank.amount_minor})

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        transfer = self._at_bank
        lost = payouts.LostPayout(
            payout_id=self.payout_id,
            shop_id=self.shop,
            withdrawal_id=self._choose_withdrawal_id(context),
            event_id=transfer.end_to_end_id,
            seller_id=self.seller,
            destination_id=self._choose_destination(),
            amount_minor=transfer.amount_minor,
            currency=transfer.currency,
        )
        if not store.is_payout_imported(context.connection, self.payout_id):
            self._refuse_if_written_off(context)
        imported = payouts.adopt_payout(context.work, lost)
        if not imported.again:
            details = {"payout_id": self.payout_id, "seller": self.seller, "owed": imported.advanced_minor}
            context.record(PAYOUT_IMPORTED, f"{self.shop}/{lost.withdrawal_id}", details | self._bank_details)
        what = f"payout of {lost.withdrawal_id} by seller {self.seller} to {lost.destination_id}"
        return self._result(what, again=imported.again, owed_minor=imported.advanced_minor)

    def _choose_withdrawal_id(self, context: Context) -> str:
        withdrawal_id = store.find_withdrawal_id(context.connection, self.payout_id) or self.withdrawal
        if withdrawal_id is not None:
            return withdrawal_id
        if use := store.find_other_use(context.connection, self.payout_id):
            raise CommandFailed(
                f"transfer {self.transfer} is {use}, and no lost withdrawal: check --transfer"
            )
        context.require_finalized(Gate.RELEASE_0_14, "do not know a payout that has only its transfer's id")
        return imported_withdrawal_id(self.payout_id)

    def _choose_destination(self) -> str:
        paid = self._paid_destinations
        transfer_id = self._at_bank.end_to_end_id
        if paid is None:
            if self.destination is None:
                raise CommandFailed(
                    f"the bank cannot compare the account of transfer {transfer_id}: ask it which account it"
                    " has paid, and give the seller's id for that as --destination"
                )
            return self.destination
        if not paid:
            raise CommandFailed(
                f"seller {self.seller} of shop {self.shop} does not have the account that transfer"
                f" {transfer_id} has paid. Search the connector's folder `kept` for that id, and ask the shop"
                " whose account it is. If the restore has lost the account, the seller must add it again"
            )
        if self.destination not in {None, *paid}:
            raise CommandFailed(
                f"transfer {transfer_id} has paid destination {paid[0]}, not {self.destination}: correct"
                " --destination"
            )
        return self.destination or paid[0]


class ImportRefund(_ImportTransfer):
    """
    Book a refund that the bank made but a database restore lost.

    Use it for a refund that `recover report` lists and whose request the shop will not resend. It is deducted
    from the order's money in escrow, so run it before that money is released. Nothing is sent to the bank.
    If the shop's request named a `fee`, give it as --fee.
    """

    policy = Policy("recover adopt refund", Approval.TWO_ABOVE_LIMIT, "an import")
    example = "--shop acme --refund r-1 --order o-1 --part 's-1=10.50 EUR' --why 'ticket 4711'"
    button = "import the refund"

    refund: Annotated[fields.ExternalId, Option(help="The refund's id.")]
    order: Annotated[fields.Order, Option(help="The refunded order.")]
    parts: Annotated[
        fields.Parts,
        Option("--part", metavar="SELLER=AMOUNT", help=f"One seller's share; repeatable. {AMOUNT_HELP}"),
    ]
    fees: refunds.FeesOption = None

    @property
    def refund_key(self) -> UUID:
        return refund_key_of(self.shop, "refund", self.refund)

    @property
    def _parts_minor(self) -> dict[SellerId, int]:
        return {seller: amount.minor_in(self._at_bank.currency) for seller, amount in self.parts.items()}

    def find_currency(self, connection: Connection) -> str | None:
        return find_order_currency(connection, self.shop, self.order)

    def lock_for_proposal(self, connection: Connection) -> None:
        lock_shares(connection, self.shop, self.order)

    def prepare(self, session: CommandSession) -> None:
        self._fetch(session, self.refund_key.hex, f"refund {self.refund}")

    def required_approval(self, context: Context) -> str | None:
        # A known refund is never booked again, whatever its state.
        if store.is_refund_known(context.connection, self.refund_key):
            return None
        return self._above_limit(context, self._parts_minor)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        transfer = self._at_bank
        parts = self._parts_minor
        fees = refunds.read_fees(self.fees, transfer.currency)
        lost = refunds.LostRefund(
            shop_id=self.shop,
            refund_id=self.refund,
            order_id=self.order,
            parts=parts,
            amount_minor=transfer.amount_minor,
            currency=transfer.currency,
            fees=fees,
        )
        if not store.is_refund_known(context.connection, self.refund_key):
            self._refuse_if_written_off(context)
        is_new = refunds.adopt_refund(context.work, lost)
        if is_new:
            details = {
                "refund_key": self.refund_key,
                "order": self.order,
                **refunds.describe_parts(parts, fees),
            }
            context.record(REFUND_IMPORTED, f"{self.shop}/{self.order}", details | self._bank_details)
        return self._result(f"refund {self.refund} of order {self.order}", again=not is_new)
