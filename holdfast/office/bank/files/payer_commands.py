"""Operator action: see who paid a credit in suspense."""

import time
from typing import Final

from accounting.actions import fields
from accounting.actions.context import CommandSession, Context
from accounting.actions.disclosure import Disclosure
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.errors import CommandFailed, Deferred, NotYet
from banks.iso20022.payments.file_store import find_origin
from banks.iso20022.statements import payer_store
from holdfast.office.bank.actions import PAYER_VIEWED
from workers.payment.statement_entries.suspense_store import find_open_credit

_POLL_SECONDS: Final = 0.1


class ShowPayer(Disclosure):
    """Have the connector decrypt the name of a credit's payer, for an operator who may match that credit."""

    policy = Policy("suspense payer", Approval.ONE)
    has_subcommand = False
    extra_seconds = payer_store.PATIENCE_SECONDS

    bank: fields.BankArgument
    line: fields.LineArgument

    def prepare(self, session: CommandSession) -> None:
        self.require_reply_key()
        while True:
            with session.transaction() as context:
                line = self._find_line(context)
                payer_store.insert_request(context.connection, self.reply_key, line)
                reply = payer_store.find_reply(context.connection, self.reply_key, line)
            if reply is None or reply.answer is not None or reply.is_overdue:
                return
            if session.request is not None:
                raise Deferred
            time.sleep(_POLL_SECONDS)

    def execute(self, context: Context) -> Result:
        """Pass on the name, which the connector has encrypted to `reply_key`."""
        reply = payer_store.find_reply(context.connection, self.reply_key, self._find_line(context))
        if reply is None or reply.answer is None:
            raise NotYet(
                f"the bank connector has not answered within {payer_store.PATIENCE_SECONDS} s: check with"
                " `holdfast doctor` that it is running and upgraded, and try again"
            )
        context.record(PAYER_VIEWED, f"{self.bank}/{self.line}")
        return Result(reply.answer, "the answer is encrypted for its requester")

    def _find_line(self, context: Context) -> str:
        """Return the entry as the connector knows it: for a part of a split credit, the whole."""
        line = find_open_credit(context.connection, self.bank, self.line)
        if line is None:
            raise CommandFailed(f"{self.line} is no credit of bank {self.bank} in suspense")
        _, account = find_origin(context.connection, self.bank, line) or (None, None)
        if account is None:
            raise CommandFailed(f"Holdfast has no payer of {self.line}: look it up in your online banking")
        return line
