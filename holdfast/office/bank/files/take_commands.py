"""
Operator commands for banking by hand. Each leaves a request, which the connector answers.

The console or the command makes a key pair for each request, and keeps the private half in memory. The
connector encrypts its answer to the public half, and deletes both after an hour. So:

- An operator can ask in their own name, see who has asked, and decrypt only their own answers.
- The login of `approvals` can ask in any operator's name, but cannot write an answer.
- The connector's login and the database owner can forge an answer, and with it the signer's list of payees.
- Whoever controls the console can read and change the files that are exported through it.
- A database backup, or any other login, reveals no payee.

A change of `bank.by_hand` repeats and loses nothing. A payment that nobody has goes out in the new mode, and
one that was uploaded or exported waits for its debit. An interrupted one stays `unknown` until the bank or
two operators resolve it.
"""

from collections.abc import Mapping
from datetime import timedelta

from accounting.actions.context import Context
from accounting.actions.disclosure import Disclosure
from accounting.actions.policy import Approval, Policy
from accounting.errors import BadUsage, CommandFailed
from banks.iso20022.calendar_store import find_days_by_hand
from banks.iso20022.payments import request_store
from banks.iso20022.payments.take_store import find_taken_file, find_waiting_payments
from banks.iso20022.payments.upload_store import has_open_data_loss
from holdfast.office.bank.actions import BANK_FILE_PAYEES_SHOWN, PAYMENTS_REQUESTED
from workers.payout.pauses.store import find_pauses


class ConnectorRequest(Disclosure):
    """A disclosure whose answer the connector encrypts to `reply_key`, within a minute of the request."""

    def ask(self, context: Context, message_id: str | None = None) -> int:
        """Store the request, and return its id."""
        connection = context.connection
        self.require_reply_key()
        if find_days_by_hand(connection) is None:
            raise CommandFailed("operators carry no files here: the bank profile does not set `bank.by_hand`")
        if has_open_data_loss(connection):
            raise CommandFailed("the database may have lost data; see `holdfast recover report`")
        queued = context.session.request
        requested_at = context.now if queued is None else queued.proposed_at
        is_old = context.now - requested_at > timedelta(seconds=request_store.LAPSE_SECONDS)
        if is_old or request_store.may_be_restored(connection, requested_at):
            raise CommandFailed("the request has lapsed before it was processed; ask again")
        request_id = request_store.insert_request(
            connection,
            reply_key=self.reply_key,
            operator=context.operator,
            message_id=message_id,
            requested_at=requested_at,
        )
        if request_id is None:
            raise BadUsage(f"`{self.policy.name}`: reply_key: another request has used it")
        return request_id


class TakePayments(ConnectorRequest):
    """
    Have the connector write all waiting payments into files, and give them to this operator.

    Each file goes to one operator: of two who ask at once, the second gets nothing.
    """

    policy = Policy("bank files take", Approval.ONE)

    def disclose(self, context: Context) -> Mapping[str, object]:
        request_id = self.ask(context)
        if any(pause.shop is None for pause in find_pauses(context.connection)):
            raise CommandFailed("payouts are paused, so nothing can be taken; see `holdfast payouts status`")
        if find_waiting_payments(context.connection) is None:
            raise CommandFailed("no payment waits to be taken")
        # The function `note_file_taken` finds this action by its name and subject.
        context.record(PAYMENTS_REQUESTED, f"take {request_id}")
        return {}


class ShowPayees(ConnectorRequest):
    """Have the connector list a taken file's payees and accounts, for the operator who signs at the bank."""

    policy = Policy("bank files payees", Approval.ONE)
    has_subcommand = False

    file: str

    def disclose(self, context: Context) -> Mapping[str, object]:
        self.ask(context, self.file)
        taken = find_taken_file(context.connection, self.file)
        if taken is None or not taken.pending:
            raise CommandFailed(f"{self.file} is not a taken file with pending payments: nothing is to sign")
        context.record(BANK_FILE_PAYEES_SHOWN, self.file)
        return {}
