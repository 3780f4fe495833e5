"""Forms for operator commands, in three steps: fill in, review the parsed values, submit.

The command validates its own options, and the database and the `approvals` process decide who may run it.
"""

import secrets
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from accounting.actions.command import BaseCommand
from accounting.actions.fields import FileLimit
from accounting.actions.form import Values
from accounting.actions.result import Result
from accounting.errors import CommandFailed
from holdfast.approvals.checking import CheckRequest, Outcome, can_check, predict_outcome, with_warning
from holdfast.approvals.records import review_of
from holdfast.console.changes import Pairs
from holdfast.console.formats import capitalized, link_to, show_spaces, url
from holdfast.console.forms.catalogue import FORMS, CommandForm
from holdfast.console.forms.fields import Field, FieldKind, build_command, describe_spaces, read_typed
from holdfast.console.forms.subjects import IDENTIFIERS, IF_EMPTY, page_about, read_figures
from holdfast.console.outcomes import await_outcome, has_changed
from holdfast.console.sessions import LoginRefused
from holdfast.console.web import Call, PageError, Visit, page, redirect
from holdfast.rendering import render
from infra.postgres.states import ProposalState

_MAX_UNCONFIRMED: Final = 20
# How long a review waits for the `approvals` process.
CHECK_SECONDS: Final = 5.0
_NOW: Final = "It takes effect now."
_PROPOSAL: Final = "It becomes a proposal, which a second operator must approve."
_EITHER_CALL: Final = "It needs two operators. If another has proposed the same, this approves it."
_UNCHECKED: Final = (
    "The approvals process has not checked this, so it may take effect, become a proposal or be refused."
)
# The rule under a text table's headings.
_TABLE_RULE: Final = "──"


@dataclass(frozen=True, slots=True)
class _Filled:
    """A form with its values; `fixed` holds those that its link gave and that cannot be edited."""

    name: str
    fields: list[Field]
    fixed: Values
    values: Values
    facts: Pairs
    currency: str

    @property
    def form(self) -> CommandForm:
        return FORMS[self.name]

    @property
    def back(self) -> str:
        return page_about(self.form, self.values)

    def link(self, **more: str) -> str:
        return url(f"/actions/{self.name}", **self.fixed, **more)


@dataclass(frozen=True, slots=True)
class _Consequence:
    """What confirming a command leads to, and the warning that no approver will see."""

    text: str
    warning: str | None = None


@dataclass(frozen=True, slots=True)
class _Unconfirmed:
    """A reviewed command; `shown` is its parsed values, and `facts` the state that the operator saw."""

    filled: _Filled
    command: BaseCommand
    shown: Pairs
    facts: Pairs
    consequence: _Consequence


def _read_form(visit: Visit) -> _Filled:
    """Return the form that the URL's path names, with the values that its link gives or that were typed."""
    name = visit.request.path_params["name"]
    if name not in FORMS:
        raise PageError.not_found("such action")
    form = FORMS[name]
    linked = visit.query
    unused = (
        {option for option in form.either if option not in linked} if linked.keys() & form.either else set()
    )
    fields = [field for field in form.fields if field.option not in unused]
    fixed = {
        field.name: linked[field.name]
        for field in fields
        if field.name in {*IDENTIFIERS, *form.fixed}
        and field.name in linked
        and field.kind is not FieldKind.FLAG
    }
    typed = visit.form if visit.request.method == "POST" else linked
    values = {field.name: read_typed(field, typed) for field in fields} | fixed
    if "currency" in values:
        values["currency"] = values["currency"].upper()
    with visit.reading() as connection:
        figures = read_figures(connection, form, values)
    fields = [replace(field, choices=figures.choices.get(field.name, field.choices)) for field in fields]
    values = {
        input_name: typed.get(input_name, "").strip() for field in fields for input_name in field.inputs
    } | values
    return _Filled(
        name=name,
        fields=fields,
        fixed=fixed,
        values=values,
        facts=[*figures.facts],
        currency=values.get("currency", figures.currency),
    )


def _show(visit: Visit, filled: _Filled, problem: str = "") -> Response:
    identifiers = [
        (field.label, show_spaces(filled.fixed[field.name]))
        for field in filled.fields
        if field.name in filled.fixed
    ]
    if problem and (spaces := describe_spaces(filled.fields, filled.values)):
        problem = f"{problem.removesuffix('.')}. {spaces}"
    return visit.render(
        "action",
        HTTPStatus.UNPROCESSABLE_ENTITY if problem else HTTPStatus.OK,
        form=filled.form,
        fields=[field for field in filled.fields if field.name not in filled.fixed],
        values=filled.values,
        target=filled.link(),
        back=filled.back if filled.fixed else page_about(filled.form, {}),
        facts=[*identifiers, *filled.facts],
        problem=capitalized(filled.form.reword(problem)),
    )


def show_form(visit: Visit) -> Response:
    """Show a form; with `draft`, the one that the operator has just reviewed and wants to change."""
    draft = visit.session.unconfirmed.pop(visit.query.get("draft", ""), None)
    return _show(visit, draft.filled if isinstance(draft, _Unconfirmed) else _read_form(visit))


def _may_approve(command: BaseCommand) -> bool:
    """Whether running the command may count as the second operator's approval of a proposal."""
    policy = command.policy
    return policy.second_call is not None and policy.second_call.approve == policy.name


def review(visit: Visit) -> Response:
    """Show the confirmation page for a submitted form, and keep the parsed command in the session."""
    filled = _read_form(visit)
    try:
        command, shown = build_command(
            filled.form.kind, filled.fields, filled.values, filled.currency, visit.uploads
        )
        consequence = _find_consequence(visit, command)
    except CommandFailed as refusal:
        return _show(visit, filled, str(refusal))
    facts = visit.act().facts(command)
    return _ask(
        visit, _Unconfirmed(filled=filled, command=command, shown=shown, facts=facts, consequence=consequence)
    )


def _find_consequence(visit: Visit, command: BaseCommand) -> _Consequence:
    """Say what confirming a command leads to; raise `CommandFailed` if it would be refused."""
    if _may_approve(command):
        return _Consequence(_EITHER_CALL)
    if command.files or not can_check(type(command)):
        with visit.reading() as connection:
            outcome = predict_outcome(connection, command.policy)
        return _Consequence(_PROPOSAL if outcome is Outcome.PROPOSED else _NOW)
    try:
        checked = visit.act().disclose(CheckRequest.of(command), seconds=CHECK_SECONDS)
    except CommandFailed:
        return _Consequence(_UNCHECKED)
    if checked["outcome"] == Outcome.REFUSED:
        raise CommandFailed(checked["refusal"])
    return _Consequence(_PROPOSAL if checked["outcome"] == Outcome.PROPOSED else _NOW, checked.get("warning"))


def _ask(visit: Visit, reviewed: _Unconfirmed, problem: str = "") -> Response:
    filled = reviewed.filled
    command = reviewed.command
    token = secrets.token_urlsafe()
    unconfirmed = visit.session.unconfirmed
    for old in [*unconfirmed][: 1 - _MAX_UNCONFIRMED]:
        unconfirmed.pop(old, None)
    # Files are large, so a session keeps only the latest.
    for old, draft in [*unconfirmed.items()]:
        if command.files and isinstance(draft, _Unconfirmed) and draft.command.files:
            unconfirmed.pop(old, None)
    unconfirmed[token] = reviewed
    return visit.render(
        "confirm",
        HTTPStatus.CONFLICT if problem else HTTPStatus.OK,
        problem=problem,
        form=filled.form,
        token=token,
        about=filled.values,
        facts=[*_implied(filled), *reviewed.shown],
        now=with_warning(reviewed.facts or filled.facts, reviewed.consequence.warning),
        approval=reviewed.consequence.text,
        needs_password=_may_approve(command),
        change=filled.link(draft=token),
        back=filled.link(),
    )


def _implied(filled: _Filled) -> Pairs:
    """Return what empty fields mean, where that widens or decides the action."""
    meanings = IF_EMPTY | {field.name: "Nothing" for field in filled.fields if field.kind is FieldKind.PARTS}
    return [
        (field.label, meanings[field.name])
        for field in filled.fields
        if field.name in meanings and not any(filled.values[name] for name in field.inputs)
    ]


def confirm(visit: Visit) -> Response:
    """Submit a reviewed command, at most once."""
    found = visit.session.unconfirmed.pop(visit.form.get("token", ""), None)
    if not isinstance(found, _Unconfirmed):
        message = (
            "This confirmation was already used, or has expired. Activity and Approvals show what was done."
        )
        raise PageError(message, HTTPStatus.CONFLICT)
    operator = visit.act()
    filled = found.filled
    if (facts := operator.facts(found.command)) != found.facts:
        message = "The facts have changed, so nothing was done. Check them, and confirm again."
        return _ask(visit, replace(found, facts=facts), message)
    try:
        if _may_approve(found.command):
            visit.console.sessions.check_password(
                visit.session, visit.form.get("password", ""), visit.address
            )
        outcome = operator.submit(found.command)
    except (LoginRefused, CommandFailed) as refusal:
        return _show(visit, filled, str(refusal))
    if isinstance(outcome, Result):
        return _done(visit, filled, render(outcome, as_json=False), outcome.message)
    return _follow_proposal(visit, filled, outcome)


def _follow_proposal(visit: Visit, filled: _Filled, proposal_id: int) -> Response:
    """Show the result of a submitted command, or its proposal if it is not finished."""
    request = await_outcome(visit.act(), proposal_id)
    if request is None:
        return redirect(link_to("proposal", None, str(proposal_id)))
    if request.exit_code:
        return _show(visit, filled, request.complained or "the request was refused")
    # A batch's result is a list, which only its proposal's page shows.
    if request.state == ProposalState.DONE and not review_of(request.command).result_subject:
        is_changed = has_changed(visit, request.proposal_id)
        return _done(visit, filled, request.printed or "", request.complained or "", is_changed=is_changed)
    return redirect(link_to("proposal", None, str(request.proposal_id)))


def _done(visit: Visit, filled: _Filled, output: str, warning: str, *, is_changed: bool = True) -> Response:
    """Go to the page that shows the effect, with the command's output as its notice unless it is a table."""
    lines = [filled.form.title.lower()] if _TABLE_RULE in output else output.splitlines()
    summary = f"{'Done' if is_changed else 'Nothing was changed'}: {lines[0] if lines else ''}"
    # A warning may ask for something at once, so it comes first.
    warnings = [capitalized(line.removeprefix("warning: ")) for line in warning.splitlines()]
    text = "\n".join([*warnings, summary, *lines[1:]])
    visit.session.notify(text, is_warning=bool(warning) or not is_changed)
    return redirect(filled.back)


def _file_limit(request: Request) -> FileLimit | None:
    form = FORMS.get(request.path_params["name"])
    return form.kind.file_limit if form is not None and form.takes_upload else None


ROUTES: Final = (
    page("/actions/{name}", show_form),
    page("/actions/{name}", review, "POST", file_limit=_file_limit, is_long=True, form_at=Call.link),
    page("/confirm", confirm, "POST", form_at=lambda call: call.form.get("back", "/")),
)
