"""The console's pages on which a second operator reviews, approves or rejects proposals."""

from http import HTTPStatus
from itertools import groupby
from operator import itemgetter
from typing import Final

from starlette.responses import Response

from accounting.actions.command import Facts
from accounting.actions.context import Effect
from accounting.actions.review import ProposalList, Proposed
from accounting.errors import CommandFailed
from holdfast.approvals.catalogue import all_commands
from holdfast.approvals.effects import effect_of, title_of
from holdfast.approvals.records import find_done, review_of
from holdfast.approvals.store import ShownProposal, find_one, find_proposal
from holdfast.command_names import current_name
from holdfast.console.changes import as_pairs, describe_action
from holdfast.console.downloads import Download
from holdfast.console.formats import capitalized, link_to
from holdfast.console.outcomes import await_outcome, has_changed
from holdfast.console.sessions import LoginRefused
from holdfast.console.web import Call, PageError, Visit, page, redirect
from holdfast.office.action_log import find_proposals
from holdfast.office.staff.proposal_commands import (
    DIFFERENT_ACCOUNT,
    ShowProposedAccount,
    ShowProposedEntries,
    describe_whole_account,
    is_same_number,
)
from infra.postgres.states import ProposalState

_MAX_DIGITS: Final = 18


def show_proposals(visit: Visit) -> Response:
    waiting = visit.query.get("state") != "decided"
    with visit.reading() as connection:
        proposals = find_proposals(connection, waiting=waiting, after=visit.query.get("after"))
        done = {
            proposal["proposal_id"]: find_done(
                connection,
                proposal["proposal_id"],
                command=proposal["command"],
                state=proposal["state"],
                content=proposal["content"],
            )
            for proposal in proposals.items
        }
    return visit.render(
        "approvals",
        proposals=proposals,
        done=done,
        waiting=waiting,
        describe=describe_action,
        title_of=title_of,
    )


def _number(visit: Visit) -> int:
    typed = visit.need("id")
    if not (typed.isascii() and typed.isdigit() and len(typed) <= _MAX_DIGITS and int(typed)):
        raise PageError.not_found("such proposal")
    return int(typed)


def show_proposal(
    visit: Visit, problem: str = "", status: HTTPStatus = HTTPStatus.OK, account: Facts | None = None
) -> Response:
    number = _number(visit)
    preview = visit.act().review(number)
    proposal = preview.proposal
    review = review_of(proposal["command"])
    done = preview.done
    listed = _find_list(proposal, done)
    with visit.reading() as connection:
        # A batch that found nothing to propose has no list. Only its output says what it left out.
        empty_batch = find_proposal(connection, number) if done is not None and listed is None else None
        about = Proposed(connection, proposal["content"], proposal["proposed_at"], proposal["effect"] or ())
        has_template = review.template and (review.has_template is None or review.has_template(about))
    return visit.render(
        "proposal",
        status,
        proposal=proposal,
        digest=preview.digest,
        title=preview.title,
        facts=preview.facts,
        records=preview.records,
        review=review,
        has_template=has_template,
        account=account,
        effect=effect_of(proposal["command"]),
        command=current_name(proposal["command"]),
        explanation=_explain(proposal["command"]),
        options=as_pairs(proposal["content"]),
        changes=[describe_action(action) for action in proposal["effect"] or ()],
        done=None if done is None else [describe_action(action) for action in done],
        listed=listed,
        output=(empty_batch.printed or "").splitlines() if empty_batch else [],
        problem=capitalized(problem),
    )


def _find_list(proposal: ShownProposal, done: Effect | None) -> ProposalList | None:
    find_list = review_of(proposal["command"]).find_list
    return None if find_list is None else find_list(proposal["effect"] or (), done)


def download_list(visit: Visit) -> Response:
    """Every operator may see a proposal, and the enrolments and masked accounts of its sellers."""
    number = _number(visit)
    with visit.reading() as connection:
        proposal = find_one(connection, number)
        listed = None
        if proposal is not None:
            done = find_done(
                connection,
                number,
                command=proposal["command"],
                state=proposal["state"],
                content=proposal["content"],
            )
            listed = _find_list(proposal, done)
    if not listed:
        raise PageError.not_found(f"list in proposal {number}")
    return Download(visit, listed.export, "proposal", number, listed.shop, has_prose=True)


def _explain(command: str) -> str:
    """Return the first paragraph of a command's help."""
    kind = all_commands().get(command)
    return " ".join((kind.__doc__ or "").strip().partition("\n\n")[0].split()) if kind else ""


def approve(visit: Visit) -> Response:
    number = _number(visit)
    operator = visit.act()
    try:
        visit.console.sessions.check_password(visit.session, visit.form.get("password", ""), visit.address)
        operator.approve(number, why=visit.form.get("why", "").strip(), digest=visit.form.get("digest", ""))
    except LoginRefused as refusal:
        return show_proposal(visit, f"Nothing was approved. {refusal}", refusal.status)
    except CommandFailed as refusal:
        return show_proposal(visit, str(refusal), HTTPStatus.CONFLICT)
    # Otherwise the proposal's page says that it is refused, or not executed yet.
    if (outcome := await_outcome(operator, number)) and outcome.state == ProposalState.DONE:
        is_changed = has_changed(visit, number)
        result = " and executed" if is_changed else ", but it has changed nothing"
        is_warning = bool(outcome.complained) or not is_changed
        visit.session.notify(f"Proposal {number} is approved{result}.", is_warning=is_warning)
    if outcome and outcome.state == ProposalState.PROPOSED:
        return show_proposal(visit, "nothing was approved, and the proposal stays open.", HTTPStatus.CONFLICT)
    return redirect(link_to("proposal", None, str(number)))


def check_account(visit: Visit) -> Response:
    """Compare a proposal's account with the number that its approver has typed, and show all of it."""
    try:
        account = visit.act().disclose(ShowProposedAccount(proposal=_number(visit)))
    except CommandFailed as refusal:
        return show_proposal(visit, str(refusal), HTTPStatus.CONFLICT)
    whole = describe_whole_account(account)
    if is_same_number(account, visit.form.get("account", "")):
        return show_proposal(visit, account=whole)
    return show_proposal(visit, DIFFERENT_ACCOUNT, HTTPStatus.CONFLICT, whole)


def show_entries(visit: Visit) -> Response:
    """It is a POST because each look is logged. The entries are in this response only."""
    number = _number(visit)
    entries = visit.act().disclose(ShowProposedEntries(proposal=number))["entries"]
    files = [(file, [*of_file]) for file, of_file in groupby(entries, key=itemgetter("file"))]
    return visit.render("entries", number=number, files=files)


def reject(visit: Visit) -> Response:
    number = _number(visit)
    try:
        visit.act().reject(number, why=visit.form.get("why", "").strip())
    except CommandFailed as refusal:
        return show_proposal(visit, str(refusal), HTTPStatus.CONFLICT)
    visit.session.notify(f"Proposal {number} is rejected.")
    return redirect(link_to("proposal", None, str(number)))


def _link_to_proposal(call: Call) -> str:
    return link_to("proposal", None, call.query.get("id", ""))


ROUTES: Final = (
    page("/approvals", show_proposals),
    page("/proposal", show_proposal),
    page("/proposal/list.csv", download_list),
    page("/proposal/approve", approve, "POST", form_at=_link_to_proposal),
    page("/proposal/account", check_account, "POST", form_at=_link_to_proposal),
    page("/proposal/entries", show_entries, "POST", form_at=_link_to_proposal),
    page("/proposal/reject", reject, "POST", form_at=_link_to_proposal),
)
