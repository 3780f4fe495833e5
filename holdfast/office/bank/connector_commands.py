"""The database owner's commands for the ISO 20022 connector."""

from collections.abc import Iterator
from typing import Annotated

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.errors import BadUsage, CommandFailed
from banks.iso20022.lock import try_lock_out_connectors
from banks.iso20022.payments import store
from banks.iso20022.payments.completeness_store import find_unproven_losses
from banks.iso20022.statements.republishing_store import mark_unpublished
from holdfast.office.bank.actions import CONNECTOR_RETIRED, STATEMENTS_REPUBLISHED
from infra.postgres.engine import read_now


class RepublishStatements(Command):
    """
    Have the bank connector publish its statements and providers' reports again, after a broker was lost.

    The events keep their ids, so nothing is booked twice. This reaches only a connector that shares
    Holdfast's database; ask any other to republish its statements itself.
    """

    policy = Policy("recover republish-statements", Approval.OWNER)
    example = "--since 2026-11-22T14:05:00Z --why 'the broker was lost'"

    since: Annotated[
        fields.Instant,
        Option(help="Repeat what was published after this time. Choose one before the broker's backlog."),
    ]
    why: fields.RequiredReasonOption

    def execute(self, context: Context) -> Result:
        if self.since > read_now(context.connection):
            raise BadUsage("--since is in the future: give a time before the loss, with its time zone")
        marked = mark_unpublished(context.connection, since=self.since)
        counts = marked._asdict()
        if not any(marked):
            return Result(
                counts,
                "nothing is changed: the connector has published nothing since then, or has yet to publish"
                " it again. Start the connector, or give an earlier --since",
            )
        context.record(STATEMENTS_REPUBLISHED, "connector", {"since": self.since, **counts})
        return Result(
            counts,
            f"the connector will publish these again: entries: {marked.entries}; statements:"
            f" {marked.statements}; parts of providers' reports: {marked.report_parts}",
        )


class RetireConnector(Command):
    """
    Record that another kind of bank interface has replaced the ISO 20022 connector. Stop the connector first.

    Otherwise recovery from a data loss waits for the connector to confirm its payment files. Its payments and
    statements stay in the database, and a connector that starts again undoes this.
    """

    policy = Policy("bank retire-connector", Approval.OWNER)
    example = "--why 'replaced by the API of the bank'"

    force: Annotated[
        bool,
        Option(
            help="Go on despite pending payments, or payment files that are unconfirmed after a data loss."
            " Check them with the bank first, or they may be paid twice."
        ),
    ] = False
    why: fields.RequiredReasonOption

    def execute(self, context: Context) -> Result:
        connection = context.connection
        if not try_lock_out_connectors(connection):
            raise CommandFailed("the connector is running: stop it, and run the command again")
        pending_count = store.count_pending(connection)
        loss_count = len(find_unproven_losses(connection))
        bank_id = store.release_journal(connection)
        if bank_id is None:
            return Result(
                {"bank": None, "again": True}, "no connector uses this database; nothing is changed"
            )
        if not self.force and (obstacles := list(_describe_obstacles(pending_count, loss_count))):
            raise CommandFailed(
                f"the connector of {bank_id} is still needed: {'; '.join(obstacles)}. If it cannot run again,"
                " check its payments with the bank, and add --force"
            )
        details = {"pending_payments": pending_count, "unconfirmed_losses": loss_count}
        context.record(CONNECTOR_RETIRED, bank_id, details)
        return Result(
            {"bank": bank_id, "again": False, **details},
            f"the connector of {bank_id} is retired: recovery from a data loss will not wait for it",
        )


def _describe_obstacles(pending_count: int, loss_count: int) -> Iterator[str]:
    if pending_count:
        yield f"{pending_count} of its payments are pending (see `holdfast bank files list`)"
    if loss_count:
        yield "its payment files are unconfirmed after a data loss (see `holdfast bank files confirm --help`)"
