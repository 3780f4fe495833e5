"""Each list of the commands that need two operators equals the commands' policies."""

import pytest

from accounting.audit.invariants import operators as audit
from holdfast.approvals.catalogue import all_commands
from holdfast.approvals.effects import EFFECTS
from tests.workflow_support.dual_control import two_operator_commands


@pytest.mark.parametrize("name", ["ALWAYS", "IN_PRODUCTION", "CONDITIONAL", "TWO_CALLS"])
def test_the_audit_lists_every_command(name):
    expected = {command for command, belongs_in in two_operator_commands().items() if belongs_in == name}
    assert set(getattr(audit, name)) == expected, (
        f"correct {name} in accounting/audit/invariants/operators.py"
    )


def test_the_audit_knows_each_makers_action():
    for name, (maker_action, _) in audit.TWO_CALLS.items():
        assert all_commands()[name].policy.second_call.maker_action == maker_action


def test_every_command_has_a_text_for_its_button():
    missing = sorted(two_operator_commands().keys() - EFFECTS.keys())
    assert not missing, f"add to holdfast/approvals/effects.py: {missing}"
    assert EFFECTS.keys() <= all_commands().keys()
