"""A command's guarantees, whether the command line, the console or `approvals` executes it."""

from datetime import UTC, datetime

import pytest

from accounting.actions.command import Rule
from accounting.actions.context import CommandSession, ExecutedProposal
from accounting.errors import ApprovalRequired, CommandFailed
from holdfast.office.repair.quarantine.commands import DiscardMessages, ReplayMessages
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.staff.commands import SetApprovalLimit
from infra.settings import Settings
from tests.integration.command_support.recorded_messages import a_message, record
from tests.workflow_support.commands import execute


def session_of(engine, command, request=None, **settings):
    return CommandSession(
        engine=engine,
        settings=Settings.model_construct(**settings),
        policy=command.policy,
        why="why",
        operator="ada",
        approver=None,
        request=request,
    )


def test_clawback_above_the_single_operator_limit_is_refused_before_it_executes(engine, monkeypatch):
    monkeypatch.setattr(AddClawback, "execute", lambda *_: pytest.fail("it was executed"))
    command = AddClawback(shop="acme", seller="s-1", amount="1.01 EUR", why="fraud")
    with pytest.raises(ApprovalRequired, match=r"a clawback above 1\.00 EUR"):
        command.run(session_of(engine, command, claim_second_name_above_minor=100), rule=Rule.AS_REQUIRED)


def test_setting_an_approval_limit_is_refused_until_operator_logins_are_enforced(harness):
    with pytest.raises(CommandFailed, match="apply only after"):
        execute(harness, SetApprovalLimit(kind="clawbacks", amount="5 EUR"))
    assert harness.value("SELECT count(*) FROM bounds") == 0


@pytest.mark.parametrize(("kind", "selected"), [(ReplayMessages, 1), (DiscardMessages, 0)])
def test_replay_selects_messages_quarantined_after_its_proposal_but_discard_does_not(engine, kind, selected):
    message = a_message()
    record(engine, message)
    command = kind(reason=message.reason, dry_run=True, why="fixed")
    earlier = ExecutedProposal(1, "ada", datetime(2026, 1, 1, tzinfo=UTC))
    assert len(command.run(session_of(engine, command, earlier)).data) == selected
