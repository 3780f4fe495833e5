"""`Operator.wait` says that a request stays queued only if it has seen that after its deadline."""

import math
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from accounting.errors import CommandFailed
from holdfast.approvals import api
from infra.postgres.states import ProposalState


def wait_through_a_slow_import(monkeypatch, *, executed_at):
    """Wait 10 s for proposal 17, while each lookup of its command takes 15 s."""
    clock = SimpleNamespace(now=0)

    def find_proposal(_connection, _number):
        state = ProposalState.DONE if clock.now >= executed_at else ProposalState.APPROVED
        return SimpleNamespace(state=state, repeats=None, command="shop deposit")

    def find_command(_name):
        clock.now += 15

    monkeypatch.setattr(api, "time", SimpleNamespace(monotonic=lambda: clock.now, sleep=lambda _: None))
    monkeypatch.setattr(api, "find_command", find_command)
    monkeypatch.setattr(api.store, "find_proposal", find_proposal)
    monkeypatch.setattr(api.Operator, "_connect", nullcontext)
    return api.Operator(None, None).wait(17, seconds=10)


def test_request_executed_during_a_slow_import_is_returned(monkeypatch):
    assert wait_through_a_slow_import(monkeypatch, executed_at=1).state is ProposalState.DONE


def test_request_that_nobody_executes_is_reported_as_queued(monkeypatch):
    with pytest.raises(CommandFailed, match=r"not processed after 10 s.*`holdfast proposal show 17`"):
        wait_through_a_slow_import(monkeypatch, executed_at=math.inf)
