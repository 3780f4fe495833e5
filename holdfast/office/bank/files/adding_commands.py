"""The command with which operators add what they have exported from their online banking."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Annotated, Any, Final

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import CommandSession, Context, Effect
from accounting.actions.fields import Argument, FileLimit
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.actions.review import Review
from accounting.amounts import money
from accounting.errors import CommandFailed, NotYet
from banks.iso20022.added import store
from banks.iso20022.added.members import EXPORT_LESS, MAX_BYTES, plain_name
from banks.iso20022.added.preview import PATIENCE_SECONDS, MemberPreview, Totals, describe_other_account
from banks.iso20022.added.store import AddedFile
from holdfast.office.bank.actions import BANK_FILES_ADDED
from holdfast.office.bank.files.dry_runs import read_dry_run, request_dry_run
from holdfast.office.bank.files.proposed import read_added_files

_ADD_AGAIN: Final = "nothing is booked: add the file again"


class AddBankFiles(Command):
    """
    Add statements or status reports that you have exported from your online banking.

    Nothing is booked until the second operator has compared them with their own login at the bank. The bank
    profile must have `bank.by_hand`.

    Add camt, MT940, pain.002 or a ZIP of those, in the format of the profile's `book_by`; camt.053 and
    camt.054 may accompany each other. Leave out CSV, PDF, providers' reports and announced returns
    (pacs.004). Export whole days, up to yesterday. A file that was added before is skipped. If the preview
    takes over 100 seconds or 1 GiB, export fewer days.

    The approval previews the files again. It is refused if that books more, has a new warning or changes
    another payment, or if the profile's accounts, time zone or statement rules have changed. Add the file
    again then.
    """

    policy = Policy("bank files add", Approval.TWO, "adding a bank's file")
    example = "statement.xml --why 'statements up to yesterday'"
    button = "book the statements"
    review = Review(
        records=[read_added_files],
        template="proposed_files.html",
        next_step="compare it with your own login at the bank first: {show} --entries",
        caution="Compare it with the bank first. An invented credit funds an order, and an invented"
        " rejection lets a seller be paid twice.",
    )
    is_compared = False
    form = Form(
        "Add a statement",
        "Export it from your online banking, up to yesterday. Days that Holdfast already has are not booked"
        " twice.",
        labels={"upload": "File"},
        page="/bank",
    )
    confirms_warnings = True
    extra_seconds = PATIENCE_SECONDS
    file_limit = FileLimit(MAX_BYTES, EXPORT_LESS)

    upload: Annotated[
        fields.UnchangedFile,
        Argument(
            "FILE",
            f"camt, MT940, a status report or a ZIP of those, up to {MAX_BYTES >> 20} MiB unpacked.",
        ),
    ]

    def prepare(self, session: CommandSession) -> None:
        with session.transaction() as context:
            proposed_at = context.now if session.request is None else session.request.proposed_at
            added_at = proposed_at if context.is_production else None
        request_dry_run(session, self.upload, added_at=added_at)

    def execute(self, context: Context) -> Result:
        connection = context.connection
        answer = read_dry_run(connection, context.session, self.upload)
        known = store.find_known(connection, [member.sha256 for member in answer.members])
        new = [member for member in answer.members if member.sha256 not in known]
        added_before = answer.added_before + len(known)
        name = plain_name(self.upload.name)
        data = {"files": [member.file for member in new], "added_before": added_before}
        if not new:
            return Result(data, f"{name} was added before, and is not booked again")
        preview = {"terms": answer.terms_digest, "members": [*map(asdict, new)]}
        if context.approved_effect is not None:
            # What a file does depends on those before it.
            if store.has_unread_files(connection):
                raise NotYet(
                    "the connector has not yet read the files approved before: approve this again once"
                    " `holdfast bank files list` shows them"
                )
            _require_approved(preview, context.approved_effect)
        for member, sealed in zip(answer.members, answer.sealed, strict=True):
            if member.sha256 not in known:
                store.insert_file(
                    connection, AddedFile(member.file, member.sha256, answer.terms_digest), sealed
                )
        details = {**_summarize(new), "files_added_before": added_before or None, "preview": preview}
        context.record(BANK_FILES_ADDED, name, details)
        return Result(
            data,
            f"files added: {len(new)}; `holdfast bank files list` shows them within seconds",
            warning=_summarize_warnings(new),
        )


def _preview_of(effect: Effect) -> Mapping[str, Any]:
    return dict(effect[0]["details"]["preview"])


def require_same_terms(digest: str, effect: Effect) -> None:
    """Refuse a proposal with this effect if it was made under other reading terms."""
    if digest != _preview_of(effect)["terms"]:
        raise CommandFailed(f"the bank profile has changed since this was proposed, so {_ADD_AGAIN}")


def _require_approved(preview: Mapping[str, Any], effect: Effect) -> None:
    """Refuse to do more than the approver saw. Less is fine: another file may have come first."""
    require_same_terms(preview["terms"], effect)
    approved = _preview_of(effect)
    shown = {member["sha256"]: member for member in approved["members"]}
    for member in preview["members"]:
        if member["sha256"] not in shown:
            raise CommandFailed(f"the proposal does not show {member['file']}, so {_ADD_AGAIN}")
        if warnings := sorted(_warnings(member) - _warnings(shown[member["sha256"]])):
            raise CommandFailed(f"{member['file']} has a new warning, so {_ADD_AGAIN}; {warnings[0]}")
        if not _bookings(member) <= _bookings(shown[member["sha256"]]):
            raise CommandFailed(f"{member['file']} now books more than was shown, so {_ADD_AGAIN}")
    if unseen := sorted(_changes(preview) - _changes(approved)):
        change, end_to_end_id, _ = unseen[0]
        raise CommandFailed(
            f"the file now {change} payment {end_to_end_id}, which was not shown, so {_ADD_AGAIN}"
        )


def _warnings(member: Mapping[str, Any]) -> set[str]:
    warnings = {warning for statement in member["statements"] for warning in statement["warnings"]}
    return warnings | {*map(describe_other_account, member.get("other_accounts", ()))}


def _bookings(member: Mapping[str, Any]) -> Counter[tuple[int, str]]:
    """Return the figures of what a member books. A proposal of release 0.12 showed every entry as new."""
    figures = Counter({(-1, "earlier_lines"): member.get("earlier_lines", 0)})
    for position, statement in enumerate(member["statements"]):
        for name in Totals.__slots__:
            figures[position, name] = statement.get("new", statement)[name]
    return figures


def _changes(preview: Mapping[str, Any]) -> set[tuple[str, str, int]]:
    payments = (payment for member in preview["members"] for payment in member["payments"])
    return {(payment["change"], payment["end_to_end_id"], payment["amount"]) for payment in payments}


def _summarize(previews: Sequence[MemberPreview]) -> dict[str, object]:
    """Return the totals of what is new, which lists and the action log show."""
    statements = [statement for member in previews for statement in member.statements]
    credited = Counter[str]()
    debited = Counter[str]()
    for statement in statements:
        if statement.is_booked and statement.currency:
            credited[statement.currency] += statement.new.credited
            debited[statement.currency] += statement.new.debited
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
    warnings = [describe_other_account(payment) for member in previews for payment in member.other_accounts]
    warnings += [warning for statement in statements for warning in statement.warnings]
    if not warnings:
        return None
    return warnings[0] + (f"; the proposal shows {len(warnings) - 1} more" if warnings[1:] else "")
