"""An operator's side of banking by hand: ask the connector, wait, and decrypt its answer.

The CLI and the console both call this. The key that opens an answer exists only in this process's memory.
"""

import time
from dataclasses import dataclass, field
from typing import Final

from sqlalchemy import Connection, Engine

from accounting.actions.disclosure import ReplyKey
from accounting.actions.result import Result
from accounting.errors import CommandFailed
from banks.iso20022.formats.pain001 import ShownPayment
from banks.iso20022.payments import request_store
from banks.iso20022.payments.take_store import TakenFile
from holdfast.approvals import store
from holdfast.approvals.api import Operator
from holdfast.office.bank.files.signing import find_file_to_sign
from holdfast.office.bank.files.take_commands import ConnectorRequest
from infra.postgres.states import ProposalState

# The connector may begin to hand out a file just before the request lapses.
PATIENCE_SECONDS: Final = request_store.LAPSE_SECONDS + 10
_POLL_SECONDS: Final = 0.1
_UNANSWERED: Final = (
    "the request has lapsed unanswered; check with `holdfast doctor` that `approvals` and the bank connector"
    " are running"
)


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a request has got. `problem` says why it was not answered, or not in full."""

    has_ended: bool
    problem: str | None = None


@dataclass(frozen=True, slots=True)
class Download:
    """A taken file, with the name and the text that the connector has archived."""

    taken: TakenFile
    name: str
    content: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class SentRequest:
    """A request to the connector, with the key to its answer. `sent_at` is monotonic."""

    key: ReplyKey = field(repr=False)
    # Its number in the queue of `approvals`; None if it did not go through that.
    number: int | None
    sent_at: float

    def progress(self, connection: Connection) -> Progress:
        request = request_store.find_request(connection, self.key.public)
        if request is not None and request.has_ended:
            return Progress(has_ended=True, problem=request.problem)
        queued = None if self.number is None else store.find_proposal(connection, self.number)
        if request is None and queued and queued.state not in (ProposalState.GIVEN, ProposalState.DONE):
            return Progress(has_ended=True, problem=queued.complained or f"the request is {queued.state}")
        if time.monotonic() - self.sent_at > PATIENCE_SECONDS:
            return Progress(has_ended=True, problem=_UNANSWERED)
        return Progress(has_ended=False)

    def wait(self, engine: Engine, seconds: float = float("inf")) -> Progress:
        """Wait until the request has ended, or for so many seconds."""
        deadline = time.monotonic() + seconds
        while True:
            with engine.begin() as connection:
                progress = self.progress(connection)
            if progress.has_ended or time.monotonic() > deadline:
                return progress
            time.sleep(_POLL_SECONDS)

    def files(self, connection: Connection) -> list[str]:
        """Return the ids of the files that this take has got, and that are still its own."""
        return request_store.find_taken_files(connection, self.key.public)

    def open_file(self, connection: Connection, file: str) -> Download:
        """
        Decrypt a taken file.

        Raises:
            CommandFailed: it is not this take's, or must not go to the bank any more.
        """
        taken = find_file_to_sign(connection, file)
        if taken is None or file not in self.files(connection):
            raise CommandFailed(f"{file} has been resolved since you took it, or the take is too old")
        if taken.objections:
            raise CommandFailed(f"{file} must not go to the bank: {'; '.join(taken.objections)}")
        answer = self.key.open(self._find_sealed(connection, file))
        return Download(taken, answer["name"], answer["content"])

    def open_payees(self, connection: Connection, file: str) -> list[ShownPayment]:
        return [*self.key.open(self._find_sealed(connection, file))["payees"]]

    def _find_sealed(self, connection: Connection, file: str) -> str:
        sealed = request_store.find_answer(connection, self.key.public, file)
        if sealed is None:
            raise CommandFailed(f"the connector's answer about {file} is gone")
        return sealed


def send_request(operator: Operator, command: ConnectorRequest) -> SentRequest:
    """Submit a request with a new key. Keep the result until it has ended, or its files reach nobody."""
    key = ReplyKey()
    outcome = operator.submit(command.model_copy(update={"reply_key": key.public}), as_json=True)
    return SentRequest(key, None if isinstance(outcome, Result) else outcome, time.monotonic())
