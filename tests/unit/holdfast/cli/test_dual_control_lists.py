"""Each list of the commands that need two operators equals the commands' policies."""

import pytest

from accounting.actions.policy import Approval, Area
from accounting.audit.invariants import operators as audit
from holdfast.approvals.catalogue import all_commands
from holdfast.console.forms.catalogue import FORMS
from tests.workflow_support.dual_control import RETIRED, two_operator_commands

# They are proposed on the command line only; the console can still approve them.
_WITHOUT_A_FORM = {
    "actions accept",
    "keys rotate",
    "operator add",
    "operator production",
    "bank account add",
    "bank account end",
    "bank account payouts",
    "bank files lost",
    "bank key add",
    "bank account instructions",
    "order cancel",
    "order end-postponement",
    "seller destination add",
    "shop carry-over",
    "recover adopt payout",
    "recover adopt refund",
    "seller payout approve",
    "seller payout propose",
    "shop payout approve",
    "shop collection add",
    "shop collection end",
    "shop destination add",
}


@pytest.mark.parametrize("name", ["ALWAYS", "IN_PRODUCTION", "CONDITIONAL", "DECISIONS", "TWO_CALLS"])
def test_audit_lists_every_dual_control_command(name):
    expected = {command for command, belongs_in in two_operator_commands().items() if belongs_in == name}
    listed = getattr(audit, name) | (audit.FORMERLY_IN_PRODUCTION if name == "ALWAYS" else {})
    assert set(listed) == expected, f"correct {name} in accounting/audit/invariants/operators.py"


def test_audit_and_command_policy_agree_on_proposing_actions_of_two_step_commands():
    for name, (maker_action, _) in audit.TWO_CALLS.items():
        assert all_commands()[name].policy.second_call.maker_action.name == maker_action


def test_only_settings_need_fewer_operators_outside_production():
    policies = [kind.policy for kind in all_commands().values()]
    assert {policy.area for policy in policies if policy.approval is Approval.TWO_IN_PRODUCTION} == {
        Area.SETTINGS
    }


def test_every_dual_control_command_has_a_button_label():
    assert [name for name in two_operator_commands() if not all_commands()[name].button] == []


def test_every_dual_control_command_has_a_console_form_unless_exempted():
    missing = two_operator_commands().keys() - {form.kind.policy.name for form in FORMS.values()}
    assert missing - RETIRED == _WITHOUT_A_FORM, "give the command a `Form`, or list it here"
