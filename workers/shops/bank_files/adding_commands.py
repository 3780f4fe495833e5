"""The command with which operators add what they have exported from their online banking."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from typing import Annotated, Any, Final

from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context, Effect
from accounting.actions.fields import Argument, FileLimit, RawFile
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import money
from accounting.errors import CommandFailed, NotYet
from banks.iso20022.added import store
from banks.iso20022.added.delivery import seal
from banks.iso20022.added.members import EXPORT_LESS, MAX_BYTES, Member, Refused, open_members, plain_name
from banks.iso20022.added.preview import MemberPreview, Previewer, ShownEntry
from banks.iso20022.added.store import AddedFile
from banks.iso20022.added.terms import ReadingTerms
from infra.postgres.deployment import Gate

_ADD_AGAIN: Final = "nothing is booked: add the file again"


class AddBankFiles(Command):
    """
    Add statements or status reports that you have exported from your online banking. Needs two operators.

    Nothing is booked until the second operator has compared them with their own login at the bank. The bank
    profile must have `bank.by_hand`.
    """

    policy = Policy("bank files add", Approval.TWO, "adding a bank's file")
    example = "statement.xml --why 'statements up to yesterday'"
    button = "book the statements"
    form = Form(
        "Add a statement",
        "Export it from your online banking, up to yesterday. Days that Holdfast already has are not booked"
        " twice.",
        labels={"upload": "File"},
    )
    confirms_warnings = True
    file_limit = FileLimit(MAX_BYTES, EXPORT_LESS)

    upload: Annotated[
        fields.UnchangedFile,
        Argument(
            "FILE",
            f"camt, MT940, a status report or a ZIP of those, up to {MAX_BYTES >> 20} MiB unpacked.",
        ),
    ]

    def execute(self, context: Context) -> Result:
        connection = context.connection
        context.require_finalized(Gate.RELEASE_0_12, "would not read an added file")
        terms = _require_terms(connection)
        request = context.session.request
        added_at = context.now if request is None else request.proposed_at
        previewer = Previewer(connection, terms.profile, added_at=added_at if context.is_production else None)
        with _opened(self.upload) as members:
            known = store.find_known(connection, [member.sha256 for member in members])
            new = [member for member in members if member.sha256 not in known]
            # What a file does depends on those before it.
            if new and context.approved_effect is not None and store.has_unread_files(connection):
                raise NotYet(
                    "the connector has not yet read the files approved before: approve this again once"
                    " `holdfast bank files list` shows them"
                )
            previews = [previewer.read(member) for member in new]
            for member in new:
                added = AddedFile(member.name, member.sha256, terms.digest)
                store.insert_file(connection, added, seal(member.path.read_bytes(), terms))
        name = plain_name(self.upload.name)
        data = {"files": [member.name for member in new], "added_before": len(known)}
        if not new:
            return Result(data, f"{name} was added before, and is not booked again")
        preview = {"terms": terms.digest, "members": [*map(asdict, previews)]}
        if context.approved_effect is not None:
            _require_approved(preview, _preview_of(context.approved_effect))
        details = {**_summarize(previews), "files_added_before": len(known) or None, "preview": preview}
        context.record("bank_files_added", name, details)
        return Result(
            data,
            f"files added: {len(new)}; `holdfast bank files list` shows them within seconds",
            warning=_summarize_warnings(previews),
        )


def read_entries(connection: Connection, upload: RawFile, effect: Effect) -> list[ShownEntry]:
    """Return the entries of the members that a proposal with this effect would add."""
    terms = _require_terms(connection)
    preview = _preview_of(effect)
    _require_same_terms(terms.digest, preview)
    proposed = {member["sha256"] for member in preview["members"]}
    previewer = Previewer(connection, terms.profile)
    with _opened(upload) as members:
        for member in members:
            if member.sha256 in proposed:
                previewer.read(member)
    return previewer.entries


@contextmanager
def _opened(upload: RawFile) -> Iterator[list[Member]]:
    try:
        with open_members(upload.name, upload.content) as members:
            yield members
    except Refused as refusal:
        raise CommandFailed(f"nothing was added: {refusal}") from None


def _require_terms(connection: Connection) -> ReadingTerms:
    terms = store.find_terms(connection)
    if terms is None:
        raise CommandFailed(
            "the bank connector takes no files from operators: set `by_hand = true` under [bank] in its"
            " profile, and restart it"
        )
    return terms


def _preview_of(effect: Effect) -> Mapping[str, Any]:
    return dict(effect[0]["details"]["preview"])


def _require_same_terms(digest: str, approved: Mapping[str, Any]) -> None:
    if digest != approved["terms"]:
        raise CommandFailed(f"the bank profile has changed since this was proposed, so {_ADD_AGAIN}")


def _require_approved(preview: Mapping[str, Any], approved: Mapping[str, Any]) -> None:
    """Refuse to do more than the approver saw. Less is fine: another file may have come first."""
    _require_same_terms(preview["terms"], approved)
    shown = {member["sha256"]: member for member in approved["members"]}
    for member in preview["members"]:
        if member["sha256"] not in shown:
            raise CommandFailed(f"the proposal does not show {member['file']}, so {_ADD_AGAIN}")
        if warnings := sorted(_warnings(member) - _warnings(shown[member["sha256"]])):
            raise CommandFailed(f"{member['file']} has a new warning, so {_ADD_AGAIN}; {warnings[0]}")
    if unseen := sorted(_changes(preview) - _changes(approved)):
        change, end_to_end_id, _ = unseen[0]
        raise CommandFailed(
            f"the file now {change} payment {end_to_end_id}, which was not shown, so {_ADD_AGAIN}"
        )


def _warnings(member: Mapping[str, Any]) -> set[str]:
    return {warning for statement in member["statements"] for warning in statement["warnings"]}


def _changes(preview: Mapping[str, Any]) -> set[tuple[str, str, int]]:
    payments = (payment for member in preview["members"] for payment in member["payments"])
    return {(payment["change"], payment["end_to_end_id"], payment["amount"]) for payment in payments}


def _summarize(previews: Sequence[MemberPreview]) -> dict[str, object]:
    """Return the totals that lists and the action log show."""
    statements = [statement for member in previews for statement in member.statements]
    credited = Counter[str]()
    debited = Counter[str]()
    for statement in statements:
        if statement.is_booked and statement.currency:
            credited[statement.currency] += statement.credited
            debited[statement.currency] += statement.debited
    changed = {(payment.change, payment.end_to_end_id) for member in previews for payment in member.payments}
    counts = sorted(Counter(change for change, _ in changed).items())
    days = None
    if statements:
        first_day = min(statement.first_day for statement in statements)
        last_day = max(statement.last_day for statement in statements)
        days = str(last_day) if first_day == last_day else f"{first_day} to {last_day}"
    return {
        "files": len(previews),
        "days": days,
        "credits": _format_totals(credited),
        "debits": _format_totals(debited),
        "payments": ", ".join(f"{change} {count}" for change, count in counts) or None,
    }


def _format_totals(totals: Mapping[str, int]) -> str | None:
    return ", ".join(money(total_minor, currency) for currency, total_minor in sorted(totals.items())) or None


def _summarize_warnings(previews: Sequence[MemberPreview]) -> str | None:
    statements = (statement for member in previews for statement in member.statements)
    warnings = [warning for statement in statements for warning in statement.warnings]
    if not warnings:
        return None
    return warnings[0] + (f"; the proposal shows {len(warnings) - 1} more" if warnings[1:] else "")
