"""The comparison of an approved command's actions with those that its proposal showed."""

from datetime import date
from uuid import UUID

from holdfast.approvals.changes import find_changes, find_new_warnings


def action(subject="acme", **details):
    return {"action": "line_booked", "subject": subject, "details": details}


def test_action_that_was_not_shown_is_a_change():
    changes = find_changes([action("l-1")], [action("l-1"), action("l-2", amount=5_00, currency="EUR")])
    assert list(changes) == ["it would now also do this: line_booked l-2: amount=5.00 EUR currency=EUR"]


def test_shown_action_allows_only_one_execution():
    assert len(list(find_changes([action()], [action(), action()]))) == 1


def test_fewer_actions_are_no_change():
    assert list(find_changes([action("l-1"), action("l-2")], [action("l-2")])) == []


def test_details_that_an_earlier_release_did_not_record_are_not_compared():
    shown = action(amount=5_00, after={"days": 7})
    executed = action(amount=5_00, currency="EUR", after={"days": 7, "refund_days": 0})
    assert list(find_changes([shown], [executed])) == []


def test_approver_and_ignored_details_may_differ():
    shown = action(second_operator="(whoever approves)", waiting=1)
    executed = action(second_operator="ben", waiting=2)
    assert list(find_changes([shown], [executed], ignored={"waiting"})) == []


def test_values_are_compared_as_they_are_stored():
    shown = action(id=str(UUID(int=1)), day="2027-01-09", ids=["a"])
    executed = action(id=UUID(int=1), day=date(2027, 1, 9), ids=("a",))
    assert list(find_changes([shown], [executed])) == []


def test_setting_that_was_shown_as_unchanged_may_not_be_changed():
    shown = action(before={"days": 7, "hours": 1}, after={"days": 7, "hours": 2})
    executed = action(before={"days": 30, "hours": 1}, after={"days": 7, "hours": 2})
    assert list(find_changes([shown], [executed])) == [
        "line_booked acme: days was unchanged, and is now 30 -> 7"
    ]


def test_only_a_warning_that_was_not_shown_is_new():
    shown = "warning: ada took it; no statement"
    assert list(find_new_warnings(shown, None)) == []
    assert list(find_new_warnings(shown, "no statement")) == []
    assert list(find_new_warnings(shown, "debits: 1; ada took it")) == ["new warning: debits: 1"]


def test_warnings_are_not_compared_after_an_approval_that_came_too_early():
    assert list(find_new_warnings("add that statement first", "ada took it")) == []
