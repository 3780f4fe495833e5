"""
Operators' decisions about the payments of a file: the assignment of a debit, and a cancellation.

Both change how later entries are read. So each is recorded in `kept` with the file that was read last, and
after a restore it is applied again when that file has been read again. Every entry then gives the same lines.

Published lines never change. An assigned debit of 30.00 stays, a credit of 30.00 offsets it, and its payments
of 10.00 and 20.00 get a debit each.
"""

import hashlib
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import msgspec
import structlog
from sqlalchemy import Connection

from banks.iso20022.payments import file_store, store
from banks.iso20022.statements import decision_store, reading_store
from banks.iso20022.statements.decision_store import SUPPLEMENT_MARK
from banks.iso20022.statements.lines import MAX_ID, describe_supplement
from banks.iso20022.transport.kept_files import append_durably
from infra.failpoints import failpoint
from schemas.bank_line import OFFSET_SUFFIX, CreditKind, DebitKind

log = structlog.get_logger(__name__)

# In `kept`: one decision on each line, as JSON.
_DECISIONS: Final = ".decisions"
_HASH_DIGITS = 8
# What the lines of an assignment take from its debit.
_COPIED_COLUMNS = ("account", "booked_on", "currency", "servicer_reference", "file")
_COPIED_FIELDS = ("currency", "booked_at", "account", "entry_reference", "value_date")

# `describe_supplement`, for an account and a statement's id.
_Describe = Callable[[str, str], dict[str, Any] | None]


class Decision(msgspec.Struct, frozen=True):
    """A decision as `kept` stores it."""

    message_id: str
    end_to_end_ids: list[str]
    # The incoming file that had been read last.
    after_file: str | None
    # The debit that paid the payments; None if they are cancelled.
    statement_line: str | None = None
    # The statement of an assignment's lines, unless they join the debit's own.
    supplement: dict[str, Any] | None = None


class OperatorDecisions:
    """Records and applies decisions, in the caller's transaction. Not thread-safe."""

    def __init__(self, kept: Path) -> None:
        self._path = kept / _DECISIONS
        # The recorded decisions that the journal may lack, as of this state of the database.
        self._outstanding: list[Decision] = []
        self._epoch: object = None
        self._is_due = True

    def has_work(self, connection: Connection) -> bool:
        """Whether operators have made a new decision, or a recorded one is due for another attempt."""
        self._follow_restore(connection)
        is_due = self._is_due and bool(self._find_outstanding(connection))
        return is_due or decision_store.has_new(connection)

    def wait_for_files(self) -> None:
        """After a committed `apply` with all files read: only another file can help what is outstanding."""
        self._is_due = False

    def apply(self, connection: Connection, *, has_read_all: bool = False) -> None:
        """Record the new decisions, and apply those whose turn has come.

        `has_read_all` says that no incoming file waits, so that no decision need wait for one.
        """
        self._follow_restore(connection)
        self._is_due = True
        outstanding = self._find_outstanding(connection)
        read = reading_store.find_read_times(
            connection, {decision.after_file for decision in outstanding if decision.after_file}
        )
        for decision in outstanding:
            if has_read_all or decision.after_file is None or decision.after_file in read:
                _apply(connection, decision)
        # One approval can assign hundreds of a statement's debits. Each adds a statement to its day, with the
        # same closing balance, so the day is read only once.
        describe = cache(partial(describe_supplement, connection))
        for request in decision_store.take_new(connection):
            self._record(connection, request, describe)

    def _follow_restore(self, connection: Connection) -> None:
        if (epoch := store.find_epoch(connection)) != self._epoch:
            self._outstanding = self._read()
            self._epoch = epoch
            self._is_due = True

    def _find_outstanding(self, connection: Connection) -> list[Decision]:
        self._outstanding = [
            decision for decision in self._outstanding if not _is_applied(connection, decision)
        ]
        return self._outstanding

    def _read(self) -> list[Decision]:
        decisions = []
        for line in self._path.read_bytes().splitlines() if self._path.exists() else ():
            try:
                decisions.append(msgspec.json.decode(line, type=Decision))
            except msgspec.DecodeError:
                # A crash cut it short, so the journal never had it.
                continue
        return decisions

    def _record(self, connection: Connection, request: store.Row, describe: _Describe) -> None:
        decision = Decision(
            message_id=request["message_id"],
            end_to_end_ids=request["end_to_end_ids"],
            after_file=decision_store.find_last_read_file(connection),
            statement_line=request["statement_line"],
        )
        if decision.statement_line is not None:
            if _is_applied(connection, decision):
                return
            debit = _lock_fitting_debit(connection, decision)
            if debit is None:
                # A file that was read since the approval has paid a payment, or explained the debit.
                log.error("debit_not_assigned", statement_line=decision.statement_line)
                return
            decision = msgspec.structs.replace(decision, supplement=_describe_supplement(describe, debit))
        append_durably(self._path, msgspec.json.encode(decision))
        self._outstanding.append(decision)
        failpoint("decisions: recorded")
        _apply(connection, decision)


def _is_applied(connection: Connection, decision: Decision) -> bool:
    if decision.statement_line is None:
        return decision_store.have_ended(connection, decision.end_to_end_ids)
    return bool(reading_store.find_stored(connection, [decision.statement_line + OFFSET_SUFFIX]))


def _apply(connection: Connection, decision: Decision) -> None:
    if decision.statement_line is None:
        file_store.cancel_payments(connection, decision.message_id, decision.end_to_end_ids)
    elif debit := _lock_fitting_debit(connection, decision):
        _assign(connection, decision, debit)


def _lock_fitting_debit(connection: Connection, decision: Decision) -> store.Row | None:
    """Return the debit if it is unexplained, and equals the payments, none of which has another debit."""
    debit = decision_store.find_unexplained_debit(connection, decision.statement_line or "")
    amounts_minor = decision_store.lock_undebited(connection, decision.end_to_end_ids)
    if debit is None or len(amounts_minor) != len(decision.end_to_end_ids):
        return None
    if sum(amounts_minor.values()) != debit["amount_minor"]:
        return None
    return {**debit, "payments": amounts_minor}


def _describe_supplement(describe: _Describe, debit: store.Row) -> dict[str, Any] | None:
    row = describe(debit["account"], debit["statement_id"])
    if row is None:
        return None
    # Not numbered like other supplements, whose ids would then depend on when operators decided.
    suffix = SUPPLEMENT_MARK + hashlib.sha256(debit["statement_line"].encode()).hexdigest()[:_HASH_DIGITS]
    return row | {
        "statement_id": debit["statement_id"][: MAX_ID - len(suffix)] + suffix,
        "file": debit["file"],
    }


def _assign(connection: Connection, decision: Decision, debit: store.Row) -> None:
    name = debit["statement_line"]
    statement_id = debit["statement_id"]
    supplement = decision.supplement
    if supplement is not None and supplement["file"] != debit["file"]:
        # That file was lost, and the export that replaces it may have other days and balances.
        supplement = _describe_supplement(partial(describe_supplement, connection), debit)
    if supplement is not None:
        statement_id = supplement["statement_id"]
        store.insert_rows(connection, "statements", [supplement], returning="statement_id")
    names = {
        end_to_end_id: f"{name}.a{number}"
        for number, end_to_end_id in enumerate(decision.end_to_end_ids, start=1)
    }
    rows = [
        _line_row(
            debit,
            statement_line=names[end_to_end_id],
            statement_id=statement_id,
            amount=debit["payments"][end_to_end_id],
            kind=DebitKind.TRANSFER.value,
            end_to_end_id=end_to_end_id,
            reason="assigned by operators",
        )
        for end_to_end_id in decision.end_to_end_ids
    ]
    offset = _line_row(
        debit,
        statement_line=name + OFFSET_SUFFIX,
        statement_id=statement_id,
        amount=debit["amount_minor"],
        kind=CreditKind.OTHER.value,
        text=f"Offsets debit {name}, which operators have assigned to payment file {decision.message_id}",
    )
    store.insert_rows(connection, "lines", [*rows, offset], returning="seq")
    decision_store.offset_debit(connection, name, offset_line=name + OFFSET_SUFFIX)
    reading_store.settle(connection, names)
    log.warning("debit_assigned", statement_line=name, message_id=decision.message_id, payments=len(rows))


def _line_row(debit: store.Row, **fields: object) -> dict[str, object]:
    """Return a line on the debit's account and day, from the fields of its event."""
    copied = {name: debit["data"][name] for name in _COPIED_FIELDS if name in debit["data"]}
    return {
        **{name: debit[name] for name in _COPIED_COLUMNS},
        "statement_line": fields["statement_line"],
        "statement_id": fields["statement_id"],
        "is_credit": fields["kind"] != DebitKind.TRANSFER,
        "amount_minor": fields["amount"],
        "kind": fields["kind"],
        "end_to_end_id": fields.get("end_to_end_id"),
        "data": {"bank_reference": "", **copied, **fields},
    }
