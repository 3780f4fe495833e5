"""The console's pages on which a second operator reviews, approves or rejects proposals."""

from http import HTTPStatus
from typing import Final

from starlette.responses import Response

from accounting.actions.command import Facts
from accounting.errors import CommandFailed
from holdfast.approvals.api import Operator
from holdfast.approvals.catalogue import all_commands
from holdfast.approvals.commands import (
    DIFFERENT_ACCOUNT,
    REGISTER_AN_ACCOUNT,
    ShowProposedAccount,
    describe_whole_account,
    is_same_number,
)
from holdfast.approvals.effects import effect_of, title_of
from holdfast.approvals.store import Proposal
from holdfast.command_names import current_name
from holdfast.console.changes import as_pairs, describe_action
from holdfast.console.formats import capitalized, link_to
from holdfast.console.sessions import LoginRefused
from holdfast.console.web import PageError, Visit, page, redirect
from infra.postgres.states import ProposalState
from workers.query.operators.activity import find_proposals

# How long a page waits for the `approvals` process before it shows the request as queued.
WAIT_SECONDS: Final = 5.0
_MAX_DIGITS: Final = 18


def show_proposals(visit: Visit) -> Response:
    waiting = visit.query.get("state") != "decided"
    with visit.reading() as connection:
        proposals = find_proposals(connection, waiting=waiting, after=visit.query.get("after"))
    return visit.render(
        "approvals", proposals=proposals, waiting=waiting, describe=describe_action, title_of=title_of
    )


def _number(visit: Visit) -> int:
    typed = visit.need("id")
    if not (typed.isascii() and typed.isdigit() and len(typed) <= _MAX_DIGITS and int(typed)):
        raise PageError.not_found("such proposal")
    return int(typed)


def show_proposal(
    visit: Visit, problem: str = "", status: HTTPStatus = HTTPStatus.OK, account: Facts | None = None
) -> Response:
    preview = visit.act().review(_number(visit))
    proposal = preview.proposal
    return visit.render(
        "proposal",
        status,
        proposal=proposal,
        digest=preview.digest,
        title=preview.title,
        facts=preview.facts,
        records=preview.records,
        has_account=proposal["command"] in REGISTER_AN_ACCOUNT,
        account=account,
        effect=effect_of(proposal["command"]),
        is_rejection=proposal["command"].endswith(" reject"),
        command=current_name(proposal["command"]),
        explanation=_explain(proposal["command"]),
        options=as_pairs(proposal["content"]),
        changes=[describe_action(action) for action in proposal["effect"] or ()],
        problem=capitalized(problem),
    )


def _explain(command: str) -> str:
    """Return the first paragraph of a command's help."""
    kind = all_commands().get(command)
    return " ".join((kind.__doc__ or "").strip().partition("\n\n")[0].split()) if kind else ""


def await_outcome(operator: Operator, number: int) -> Proposal | None:
    """Wait for the `approvals` process; None if the request is still queued."""
    try:
        return operator.wait(number, seconds=WAIT_SECONDS)
    except CommandFailed:
        return None


def approve(visit: Visit) -> Response:
    number, operator = _number(visit), visit.act()
    visit.require_enforced_logins()
    try:
        visit.console.sessions.check_password(visit.session, visit.form.get("password", ""), visit.address)
        operator.approve(number, why=visit.form.get("why", "").strip(), digest=visit.form.get("digest", ""))
    except LoginRefused as refusal:
        return show_proposal(visit, f"Nothing was approved. {refusal}", refusal.status)
    except CommandFailed as refusal:
        return show_proposal(visit, str(refusal), HTTPStatus.CONFLICT)
    # Otherwise the proposal's page says that it is refused, or not executed yet.
    if (outcome := await_outcome(operator, number)) and outcome.state == ProposalState.DONE:
        visit.session.notice = f"Proposal {number} is approved and executed."
    if outcome and outcome.state == ProposalState.PROPOSED:
        return show_proposal(visit, "nothing was approved, and the proposal stays open.", HTTPStatus.CONFLICT)
    return redirect(link_to("proposal", None, str(number)))


def check_account(visit: Visit) -> Response:
    """Compare a proposal's account with the number that its approver has typed, and show all of it."""
    visit.require_enforced_logins()
    try:
        account = visit.act().disclose(ShowProposedAccount(proposal=_number(visit)))
    except CommandFailed as refusal:
        return show_proposal(visit, str(refusal), HTTPStatus.CONFLICT)
    whole = describe_whole_account(account)
    if is_same_number(account, visit.form.get("account", "")):
        return show_proposal(visit, account=whole)
    return show_proposal(visit, DIFFERENT_ACCOUNT, HTTPStatus.CONFLICT, whole)


def reject(visit: Visit) -> Response:
    number = _number(visit)
    visit.require_enforced_logins()
    try:
        visit.act().reject(number, why=visit.form.get("why", "").strip())
    except CommandFailed as refusal:
        return show_proposal(visit, str(refusal), HTTPStatus.CONFLICT)
    visit.session.notice = f"Proposal {number} is rejected."
    return redirect(link_to("proposal", None, str(number)))


ROUTES: Final = (
    page("/approvals", show_proposals),
    page("/proposal", show_proposal),
    page("/proposal/approve", approve, "POST"),
    page("/proposal/account", check_account, "POST"),
    page("/proposal/reject", reject, "POST"),
)
