"""`holdfast migrate` creates proposals for first approvals that earlier releases stored without one."""

import json

import pytest

from accounting.journal.safeguard_log import find_violations
from tests.integration.holdfast.approvals.cases import World

pytestmark = pytest.mark.release

WHY = ("--why", "ticket 1")
NAMES = [
    "withdrawal approve",
    "withdrawal reject",
    "shop payout propose",
    "seller payout propose",
    "seller reset-password",
]


def migrate(staff):
    owner = type(staff.ada)("", "", "", staff.office.database_url)
    ran = staff.run(owner, "migrate")
    assert ran.exit_code == 0, ran.err


def as_stored_by_0_3(staff, number, changes):
    """Release 0.3 joined the parts of a topic with slashes."""
    topic = json.loads(staff.harness.value("SELECT topic FROM proposals WHERE proposal_id = :id", id=number))
    staff.harness.execute(
        f"UPDATE proposals SET topic = :topic, {changes} WHERE proposal_id = :id",
        topic="/".join(topic),
        id=number,
    )


def as_typed_by(harness, number, author):
    """Without logins, release 0.13.0 stored only a draft, under the name that its author had typed."""
    for table in ("withdrawal_reviews", "shop_payouts", "password_resets", "seller_payouts"):
        harness.execute(
            f"""UPDATE {table} SET proposed_by = :author
                WHERE proposed_at >= (SELECT proposed_at FROM proposals WHERE proposal_id = :id)""",
            author=author,
            id=number,
        )
    harness.execute(
        """SET LOCAL session_replication_role = replica;
           UPDATE operator_actions SET proposal_id = NULL WHERE proposal_id = %d;
           DELETE FROM proposals WHERE proposal_id = %d""".replace("%d", str(number))
    )


def test_migrate_carries_over_pending_approvals_once_but_not_rejected_ones(staff):
    decided = f"decided_by = 'ben', decided_login = '{staff.ben.login}', decided_at = now()"
    fates = {
        "open": "state = 'proposed'",
        "expired": "expires_at = now() - interval '1 day'",
        "refused": f"state = 'refused', exit_code = 2, complained = 'why: Field required', {decided}",
        "rejected": f"state = 'rejected', {decided}",
        "expires again": "expires_at = now()",
    }
    stored = {}
    for name in NAMES:
        for fate, changes in fates.items():
            stored[name, fate] = staff.propose(staff.ada, *World(staff, name).case().maker, *WHY)
            as_stored_by_0_3(staff, stored[name, fate][0], changes)
    migrate(staff)
    for name in NAMES:
        staff.expire(stored[name, "expires again"][0])
    migrate(staff)
    executed = {key for key, (_, line) in stored.items() if staff.run_printed(staff.ben, line).exit_code == 0}
    assert executed == {(name, fate) for name in NAMES for fate in ("open", "expired", "refused")}
    assert staff.unapproved() == set()


def test_legacy_first_approval_becomes_a_proposal_only_if_its_author_is_a_known_operator(staff):
    harness = staff.harness
    shops = {}
    for name in NAMES:
        for author in ("Ada", "stranger"):
            world = World(staff, name)
            number, _ = staff.propose(staff.ada, *world.case().maker, *WHY)
            as_typed_by(harness, number, author)
            shops[world.shop] = author
    harness.execute("UPDATE deployment SET proven_since = NULL")
    migrate(staff)
    migrate(staff)
    carried = [
        proposal
        for proposal in staff.run(staff.ben, "proposal", "list", "--json").json
        if proposal["content"]["shop"] in shops
    ]
    assert sorted(
        (proposal["command"], shops[proposal["content"]["shop"]]) for proposal in carried
    ) == sorted((name, "Ada") for name in NAMES)
    for proposal in carried:
        assert "Current facts" in staff.browser(staff.ben).read(f"/proposal?id={proposal['proposal']}")
        assert "your own" in staff.run(staff.ada, "proposal", "approve", proposal["proposal"]).err
        ran = staff.run(staff.ben, "proposal", "approve", proposal["proposal"])
        assert ran.exit_code == 0, ran.err
    assert staff.unapproved() == set()
    with harness.engine.connect() as connection:
        assert [find_violations(connection, f"proposals/{proposal['proposal']}") for proposal in carried] == [
            []
        ] * len(NAMES)


@pytest.mark.parametrize(("checker", "is_reported"), [("ben", False), ("ada", True)])
def test_audit_detects_self_approval_in_actions_logged_by_version_0_3(staff, checker, is_reported):
    """
    Version 0.3 logged an approval as a separate request that names no approver. The audit must
    still notice when the same operator both proposed and approved.
    """
    world = World(staff, "withdrawal approve")
    login = getattr(staff, checker).login
    staff.propose(staff.ada, *world.case().maker, *WHY)
    action = staff.harness.value(
        """
        WITH request AS (
            INSERT INTO proposals (command, content, why, as_json, state, proposed_by, proposed_login,
                                   expires_at)
            VALUES ('withdrawal approve', '{}', '', false, 'done', :name, :login, now()) RETURNING proposal_id
        )
        INSERT INTO operator_actions (operator, action, subject, reason, details, database_login, proposal_id)
        SELECT :name, 'withdrawal_approved', :subject, '', '{}', :login, proposal_id FROM request
        RETURNING action_id
        """,
        name=checker,
        login=login,
        subject=f"{world.shop}/w-1",
    )
    assert staff.unapproved() == ({f"action {action}"} if is_reported else set())
