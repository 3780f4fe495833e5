"""Every dual-control command is executed only with two valid approvals."""

import html

import pytest

from accounting.actions.fields import ValidationContext
from accounting.audit.invariants import operators as audit
from holdfast.approvals.catalogue import all_commands
from holdfast.office.repair import paid_accounts
from holdfast.office.staff.commands import RemoveOperator
from tests.integration.command_support.lost_transfers import ListingBank
from tests.integration.holdfast.approvals.cases import CASES, RUNNING, World
from tests.integration.holdfast.console.office import text_of
from tests.workflow_support.dual_control import RETIRED, two_operator_commands
from workers.recovery import restore_reconciliation

WHY = ("--why", "ticket 1")
# The action by which each command's effect is logged.
EFFECT_ACTIONS = audit.ALWAYS | audit.IN_PRODUCTION | audit.CONDITIONAL | audit.DECISIONS
EFFECT_ACTIONS |= audit.FORMERLY_IN_PRODUCTION
EFFECT_ACTIONS |= {name: checker for name, (_, checker) in audit.TWO_CALLS.items()}
# They name no existing record, so their dry run is all there is to check.
SELF_EXPLANATORY = {"actions accept", "bound set", "keys rotate", "operator production", "provider add"}
# Proposals lapse, and are approved in the console, in the same way for all commands, except those that are
# approved by a second command.
LAPSING_IN_CI = {"claim add", "shop update", *audit.TWO_CALLS}


@pytest.fixture(scope="module")
def environment(environment, broker_url):
    """`shop create` declares the shop's queue."""
    return environment | {"HOLDFAST_BROKER_URL": broker_url}


@pytest.fixture(autouse=True)
def _clear_data_loss(harness):
    """Clear any recorded data loss after each case, because it would stop the next case's payouts."""
    yield
    if harness.execute("SELECT 1 FROM forgotten"):
        harness.execute("TRUNCATE forgotten, connector.journal")


@pytest.fixture(autouse=True)
def _expire_proposals(harness):
    """An open proposal to add a statement would make the next cases' files wait for it."""
    yield
    harness.execute("UPDATE proposals SET expires_at = now() WHERE state = 'proposed' AND expires_at > now()")


@pytest.fixture(autouse=True)
def _stop_what_runs():
    with RUNNING:
        yield


def approves_in_a_shell(staff, who, case, printed, **options):
    if case.checker:
        ran = staff.run(who, *case.checker, *WHY, **options)
    else:
        ran = staff.run_printed(who, printed, **options)
    assert ran.exit_code in {0, 1}, ran.err
    assert "unexpected" not in ran.err
    return ran.exit_code == 0


def approves_in_the_console(staff, who, number):
    """The comment is left empty."""
    digest = staff.operator(who).preview(number).digest
    page = staff.browser(who).submit(f"/proposal/approve?id={number}", password=who.password, digest=digest)
    assert page.status_code in {200, 409}, text_of(page)
    return "is approved and executed" in page.text


def propose_again(staff, who, command):
    me = staff.operator(who)
    proposal = me.wait(me.submit(command))
    assert proposal.state == "proposed", proposal.complained
    return proposal.proposal_id


def lapsed_proposals(staff, case, first, command):
    """Yield a rejected, a withdrawn and an expired proposal, and one of a removed operator."""
    ada = staff.ada
    assert staff.run(staff.ben, "proposal", "reject", first).exit_code == 0
    yield first

    withdrawn = propose_again(staff, ada, command)
    assert "is rejected" in staff.browser(ada).submit(f"/proposal/reject?id={withdrawn}").text
    yield withdrawn

    staff.expire(expired := propose_again(staff, ada, command))
    yield expired

    case.involve(eve := staff.hire())
    void = propose_again(staff, eve, command)
    case.involve(ada)
    staff.operator(ada).submit(RemoveOperator(name=eve.name))
    yield void


def test_every_dual_control_command_has_a_test_case():
    missing = sorted((two_operator_commands().keys() - RETIRED) ^ CASES.keys())
    assert not missing, f"add a row to tests/integration/holdfast/approvals/cases.py, or remove it: {missing}"


@pytest.mark.parametrize(
    ("name", "proposal"),
    [
        *((name, "after lapses" if name in LAPSING_IN_CI else "first") for name in sorted(CASES)),
        *(
            pytest.param(name, "after lapses", marks=pytest.mark.release)
            for name in sorted(CASES.keys() - LAPSING_IN_CI)
        ),
    ],
)
def test_command_executes_only_with_a_valid_proposal_and_a_second_operator(
    staff, name, proposal, monkeypatch
):
    harness = staff.harness
    ada = staff.ada
    ben = staff.ben
    bank = ListingBank()
    monkeypatch.setattr(restore_reconciliation, "HttpBank", lambda *_given, **_named: bank)
    monkeypatch.setattr(paid_accounts, "HttpBank", lambda *_given, **_named: bank)

    def a_case():
        harness.execute("UPDATE deployment SET production = true; DELETE FROM bounds")
        return World(staff, name, bank).case()

    def effects():
        counts = (
            "SELECT count(*), (SELECT count(*) FROM postings) FROM operator_actions WHERE action = :action"
        )
        return harness.execute(counts, action=EFFECT_ACTIONS[name])

    def assert_lapsed(number):
        assert not approves_in_a_shell(staff, ben, case, f"holdfast proposal approve {number}")
        assert not approves_in_the_console(staff, ben, number)
        assert effects() == before

    case = a_case()
    before = effects()
    first, printed = staff.propose(ada, *case.maker, *WHY, stdin=case.stdin)
    stored = staff.operator(ada).preview(first).proposal
    command = all_commands()[stored["command"]].decode(
        stored["content"], why="x", source=ValidationContext({"-": case.stdin})
    )
    assert not approves_in_a_shell(staff, ada, case, printed), "nobody approves their own proposal"
    assert effects() == before

    if proposal == "first":
        assert_reviewable(staff, name, first)
        assert approves_in_a_shell(staff, ben, case, printed, audited=True)
        assert_audited(staff, [first], EFFECT_ACTIONS[name])
        return

    for number in lapsed_proposals(staff, case, first, command):
        assert_lapsed(number)
    in_a_shell = propose_again(staff, ada, command)
    assert approves_in_a_shell(staff, ben, case, printed.replace(str(first), str(in_a_shell)), audited=True)

    case = a_case()
    in_the_console, _ = staff.propose(ada, *case.maker, *WHY, stdin=case.stdin)
    assert_reviewable(staff, name, in_the_console)
    assert approves_in_the_console(staff, ben, in_the_console)
    assert_audited(staff, [in_a_shell, in_the_console], EFFECT_ACTIONS[name])


def assert_reviewable(staff, name, number):
    page = html.unescape(staff.browser(staff.ben).get(f"/proposal?id={number}").text)
    assert f" and {all_commands()[name].button}</button>" in page
    review = staff.operator(staff.ben).review(number)
    assert review.facts or review.records or name in SELF_EXPLANATORY, "see accounting/actions/review.py"


def assert_audited(staff, numbers, action):
    """Both operators are on record, and the audit would notice if the approver were not."""
    harness = staff.harness
    logged = []
    for number in numbers:
        [done] = harness.execute("SELECT * FROM proposals WHERE proposal_id = :id", id=number)
        assert (done.state, done.proposed_login, done.decided_login) == (
            "done",
            staff.ada.login,
            staff.ben.login,
        )
        actions = harness.execute("SELECT * FROM operator_actions WHERE proposal_id = :id", id=number)
        logged.append({f"action {record.action_id}" for record in actions if record.action == action})
        assert logged[-1], f"the audit lists {action}, not one of {[record.action for record in actions]}"
    harness.execute("UPDATE proposals SET decided_login = NULL WHERE proposal_id = :id", id=numbers[0])
    findings = staff.unapproved()
    assert logged[0] <= findings
    for number, actions in zip(numbers[1:], logged[1:], strict=True):
        assert findings.isdisjoint({*actions, f"proposal {number}"})
