"""A command's guarantees, whether the command line, the console or `approvals` executes it."""

from datetime import UTC, datetime

import pytest

from accounting.actions.command import Rule
from accounting.actions.context import CommandSession, ExecutedProposal
from accounting.errors import ApprovalRequired
from holdfast.office.repair.quarantine.commands import DiscardMessages, ReplayMessages
from holdfast.office.sellers.clawback_commands import AddClawback
from infra.settings import Settings
from tests.integration.command_support.recorded_messages import a_message, record


def session_of(engine, command, request=None):
    return CommandSession(
        engine=engine,
        settings=Settings.model_construct(),
        policy=command.policy,
        why="why",
        operator="ada",
        approver=None,
        request=request,
    )


def test_clawback_above_the_single_operator_limit_is_refused_before_it_executes(engine, monkeypatch):
    monkeypatch.setattr(AddClawback, "execute", lambda *_: pytest.fail("it was executed"))
    command = AddClawback(shop="acme", seller="s-1", amount="1.01 EUR", why="fraud")
    with pytest.raises(ApprovalRequired, match=r"a clawback above 0\.00 EUR"):
        command.run(session_of(engine, command), rule=Rule.AS_REQUIRED)


@pytest.mark.parametrize(("kind", "selected"), [(ReplayMessages, 1), (DiscardMessages, 0)])
def test_replay_selects_messages_quarantined_after_its_proposal_but_discard_does_not(engine, kind, selected):
    message = a_message()
    record(engine, message)
    command = kind(reason=message.reason, dry_run=True, why="fixed")
    earlier = ExecutedProposal(1, "ada", datetime(2026, 1, 1, tzinfo=UTC))
    assert len(command.run(session_of(engine, command, earlier)).data) == selected
