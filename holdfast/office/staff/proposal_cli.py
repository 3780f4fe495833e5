"""`holdfast proposal`: review, approve and reject other operators' requests."""

from typing import Annotated

import typer

from accounting.errors import CommandFailed
from holdfast.cli.command_line import example
from holdfast.cli.confirming import confirm_proposal
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption, LimitOption, WhyOption
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.cli.running import OperatorOption, connected, print_outcome
from infra.postgres.states import ProposalState

PROPOSAL_GROUP = Group("proposal", "Review, approve and reject actions that need a second operator.")


ProposalArgument = Annotated[
    int, typer.Argument(metavar="N", min=1, help="The proposal number, as `proposal list` shows it.")
]


@subcommand("proposal list")
@example("--all")
def list_proposals(
    *,
    everything: Annotated[
        bool, typer.Option("--all", help="Include executed, refused, rejected and expired proposals.")
    ] = False,
    limit: LimitOption = 100,
    json: JsonOption = False,
) -> None:
    """List the proposals that await approval, newest first."""
    with connected() as me:
        previews = me.proposals(waiting_only=not everything, limit=limit)
    if json:
        print_json([preview.proposal for preview in previews])
        return
    print_table(
        ("proposal#", "state", "what", "by", "why", "proposed (UTC)", "expires (UTC)", "decided by"),
        [
            (
                preview.proposal["proposal"],
                preview.proposal["state"],
                "; ".join([preview.request, *preview.changes]),
                preview.proposal["proposed_by"],
                preview.proposal["why"],
                preview.proposal["proposed_at"],
                preview.proposal["expires_at"],
                preview.proposal["decided_by"],
            )
            for preview in previews
        ],
    )


@subcommand("proposal approve")
@example("17")
def approve(
    proposal: ProposalArgument,
    operator: OperatorOption = None,
    why: WhyOption = "",
    *,
    json: JsonOption = False,
) -> None:
    """
    Approve another operator's proposal. It is validated again, then executed.

    Prints the output of the proposed command. On a terminal, and without --json, it first asks about the
    warnings of withdrawals. A script is not asked, so it must read `holdfast proposal show --json` first.
    """
    with connected() as me:
        me.own_name(operator)
        if not json:
            confirm_proposal(me, proposal)
        me.approve(proposal, why=why, as_json=json)
        found = me.wait(proposal)
        if found.state == ProposalState.PROPOSED:
            raise CommandFailed(f"{found.complained}. Proposal {proposal} stays open")
        if found.state == ProposalState.REJECTED:
            raise CommandFailed(
                f"proposal {proposal} was rejected by {found.decided_by} before it was executed"
            )
        raise typer.Exit(print_outcome(me, proposal, as_json=json))


@subcommand("proposal reject")
@example("17 --why 'ticket 4711'")
def reject(
    proposal: ProposalArgument,
    operator: OperatorOption = None,
    why: WhyOption = "",
    *,
    json: JsonOption = False,
) -> None:
    """Reject a proposal, your own or another operator's. Needs no second operator."""
    with connected() as me:
        me.own_name(operator)
        me.reject(proposal, why=why)
    if json:
        print_json({"proposal": proposal, "state": ProposalState.REJECTED.value})
    else:
        print_line(f"proposal {proposal} is rejected")
