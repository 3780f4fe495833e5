"""The command with which operators reconcile payment files with the bank's list after a data loss."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Final

from pydantic import Field
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Option
from accounting.actions.form import Figures, Form, Values
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.amounts import money
from accounting.errors import BadUsage, CommandFailed
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.own_ids import supplement_id
from banks.iso20022.payments import completeness_store as store
from banks.iso20022.payments.bank_list import ListedFile, describe_period, read_bank_list
from banks.iso20022.payments.completeness_store import FileTotal, Proof
from holdfast.office.bank.actions import BANK_LIST_CONFIRMED
from holdfast.office.bank.records import read_confirmed_list
from schemas.fields import format_rfc3339

_NAMED_AT_MOST: Final = 20


@dataclass(frozen=True, slots=True)
class _Figures:
    """A number of payment files, and their total in each currency, in minor units."""

    files: int
    totals: Mapping[str, int]

    def __str__(self) -> str:
        files = "1 file" if self.files == 1 else f"{self.files} files"
        amounts = [money(minor, currency) for currency, minor in sorted(self.totals.items())]
        return f"{files} for {' and '.join(amounts)}" if amounts else files


def _read_period(connection: Connection, _values: Values) -> Figures:
    period = find_list_period(connection)
    return Figures([("Period", f"All files received {period}")] if period else [])


class ConfirmBankList(Command):
    """
    Confirm which payment files the bank has received, by their count and total, after a data loss.

    Take both from the bank's list of all payment files received since the time in `holdfast recover report`,
    including rejected, future-dated and held ones. A statement is not enough. If the figures differ from
    Holdfast's, the command asks for the payments of the missing files. Until the loss has ended, a second
    list can add files and payments, but cannot correct or remove one.
    """

    policy = Policy("bank files confirm", Approval.TWO, "confirming the bank's list of payment files")
    example = "--none-in-transit --count 2 --total '300.00 EUR' --evidence 'the online banking'"
    button = "confirm the bank's list"
    review = Review(records=[read_confirmed_list])
    form = Form(
        "Confirm which payment files the bank has",
        "Look in the online banking, or ask the bank, for all payment files received in the period below,"
        " including rejected, future-dated and held ones. A statement is not enough. Enter the bank's"
        " figures: a file that you leave out can be paid twice.",
        labels={
            "none_in_transit": "No file can still reach the bank",
            "file_count": "Number of files at the bank",
            "totals": "Their total",
            "received": "Payments of missing files",
            "not_received": "Files that the bank lacks",
        },
        figures=_read_period,
        page="/bank",
    )
    # Stored data: a proposal of 0.13 names no period, and had a shorter one.
    may_change = frozenset({"period", "submitted_but_not_listed"})

    none_in_transit: Annotated[
        bool,
        Option(
            "--none-in-transit",
            help="Operators have deleted their downloaded payment files and all unsigned orders at the bank,"
            " or the bank has revoked the old client's access. Do that before you count.",
        ),
    ] = False
    file_count: Annotated[
        int | None,
        Field(ge=0),
        Option("--count", metavar="N", help="How many payment files the bank has received in that period."),
    ] = None
    totals: Annotated[
        tuple[fields.AmountOrZero, ...],
        Option(
            "--total",
            metavar="AMOUNT",
            help="Their total in each currency, such as '300.00 EUR'; repeatable.",
        ),
    ] = ()
    received: Annotated[
        fields.UnchangedFile | None,
        Option(
            "--list",
            metavar="FILE",
            help="Only if the figures differ: a CSV file with the columns file, end_to_end_id, amount,"
            " currency and account, and one row for each payment. A file that Holdfast knows needs only its"
            " id. If several accounts have one currency, name the debited one in a column from_account. At"
            " most 100,000 rows.",
        ),
    ] = None
    not_received: Annotated[
        tuple[fields.ExternalId, ...],
        Option(
            metavar="FILE",
            help="Only if the figures differ: the id of a file that Holdfast has sent, and that is not on the"
            " bank's list; repeatable.",
        ),
    ] = ()
    evidence: Annotated[fields.Text, Option(help="Where the figures come from, such as the bank's letter.")]

    @property
    def reason_given(self) -> str:
        return self.why or self.evidence

    def check(self) -> None:
        currencies = [total.currency for total in self.totals if total.minor]
        if None in currencies or len(set(currencies)) < len(currencies):
            raise BadUsage("give --total once for each currency, with its code, such as '300.00 EUR'")
        if both := [file.message_id for file in self._read_list() if file.message_id in self.not_received]:
            raise BadUsage(f"{both[0]} is in --list and in --not-received: remove it from one")

    def _read_list(self) -> list[ListedFile]:
        if self.received is None:
            return []
        try:
            return read_bank_list(self.received.content)
        except Unreadable as error:
            raise BadUsage(f"{self.received.name}: {error}; correct the file") from None

    def execute(self, context: Context) -> Result:
        connection = context.connection
        losses = store.find_losses_to_confirm(connection)
        if not losses:
            raise CommandFailed(
                "no data loss is unresolved, or no bank connector uses this database: see"
                " `holdfast recover report`"
            )
        until = format_rfc3339(max(loss.until for loss in losses))
        if any(action["details"].get("lost_until") != until for action in context.approved_effect or ()):
            raise CommandFailed("more data was lost since this was proposed: ask the bank for a new list")
        listed = {file.message_id: file for file in self._read_list()}
        known = store.find_archived(connection, listed)
        new = [file for file in listed.values() if file.message_id not in known]
        if bare := [file.message_id for file in new if not file.payments]:
            raise CommandFailed(f"the connector does not know {bare[0]}: list each of its payments")
        since = store.find_list_start(connection)
        sent = _without_supplements(store.find_sent_since(connection, since), listed)
        if self.file_count is None and context.approved_effect is not None:
            # Stored data: a proposal of 0.13 has the bank's whole list, and no figures.
            unlisted = sent - known
        else:
            unlisted = set(self.not_received)
            self._require_valid_options(sent, since)
            known |= sent - unlisted
            self._require_same_figures(connection, known, [*listed.values()], since)
        at_bank = [*listed.values(), *map(ListedFile, sorted(known - listed.keys()))]
        for loss in losses:
            store.record_proof(connection, loss.forgotten_id, loss.until, Proof.BANK_LIST, at_bank)
        details = {
            "period": describe_period(since),
            "known": sorted(known),
            "entered": {file.message_id: _describe_listed(file) for file in new},
            "submitted_but_not_listed": sorted(unlisted),
        }
        context.record(
            BANK_LIST_CONFIRMED, "kept", details | {"lost_until": until, "evidence": self.evidence}
        )
        summary = f"files at the bank: {len(at_bank)}; added to `kept`: {len(new)}; see `recover report`"
        warnings = [
            f"warning: {name} was sent, but is not on the list: if the bank never got it, resend or cancel it"
            for name in sorted(unlisted)
        ]
        return Result(details, [summary, *warnings])

    def _require_valid_options(self, sent: Collection[str], since: datetime | None) -> None:
        if not self.none_in_transit:
            raise BadUsage(
                "a file that reaches the bank after you have counted can be paid twice. Have operators delete"
                " their downloaded payment files and all unsigned orders at the bank, or have the bank revoke"
                " the old client's access. Then confirm that with --none-in-transit"
            )
        if self.file_count is None:
            raise BadUsage(
                f"give --count and --total for all payment files that the bank has received"
                f" {describe_period(since)}"
            )
        if unknown := [name for name in self.not_received if name not in sent]:
            raise CommandFailed(
                f"Holdfast has not sent {unknown[0]} {describe_period(since)}: remove it from --not-received"
            )

    def _require_same_figures(
        self, connection: Connection, known: set[str], listed: Sequence[ListedFile], since: datetime | None
    ) -> None:
        """Raise `CommandFailed` unless the known and the listed files add up to what the operator typed."""
        typed = _Figures(
            self.file_count or 0, {total.currency or "": total.minor for total in self.totals if total.minor}
        )
        files = store.find_file_totals(connection, [*known, *map(supplement_id, known)])
        ours = _add_up(files, known, listed, store.find_files_of_payments(connection, listed))
        if ours == typed:
            return
        named = [f"{file.message_id} ({money(file.total_minor, file.currency)})" for file in files]
        named += [f"{file.message_id} (in your list)" for file in listed if file.message_id not in known]
        if len(named) > _NAMED_AT_MOST:
            named[_NAMED_AT_MOST:] = ["and more in `holdfast bank files list`"]
        names = f": {', '.join(named)}" if named else ""
        raise CommandFailed(
            f"the bank has received {typed} {describe_period(since)}, but Holdfast knows {ours}{names}."
            " Compare them with the bank's list. Give the payments of each missing file in --list, and name"
            " each file that the bank lacks in --not-received"
        )


def find_list_period(connection: Connection) -> str | None:
    """Return the period that the bank's list must cover; None if no data loss is unresolved."""
    if not store.find_losses_to_confirm(connection):
        return None
    return describe_period(store.find_list_start(connection))


def _without_supplements(sent: Collection[str], listed: Collection[str]) -> set[str]:
    """Leave out the files in which the connector has stored more payments of a file at the bank."""
    return set(sent) - {supplement_id(name) for name in (*sent, *listed)}


def _add_up(
    files: Sequence[FileTotal], known: set[str], listed: Sequence[ListedFile], filed_in: Mapping[str, str]
) -> _Figures:
    """Add the listed payments to the known files; `filed_in` has the journal's file for each of them."""
    totals: Counter[str] = Counter()
    for file in files:
        totals[file.currency] += file.total_minor
    for listed_file in listed:
        name = listed_file.message_id
        counted_files = (name, supplement_id(name)) if name in known else ()
        for payment in listed_file.payments:
            if filed_in.get(payment.end_to_end_id) not in counted_files:
                totals[listed_file.currency] += payment.amount_minor
    return _Figures(len(known.union(file.message_id for file in listed)), dict(+totals))


def _describe_listed(file: ListedFile) -> str:
    total = money(sum(payment.amount_minor for payment in file.payments), file.currency)
    return f"{total} (payments: {len(file.payments)})"
