"""Reviewers without the encryption key see the verified name and the account holder; neither is stored."""

from tests.integration.holdfast.approvals.cases import World
from tests.integration.holdfast.approvals.staff import KEY, is_stored, logged
from tests.integration.workers.payout.identity.verification.verification_support import require
from tests.workflow_support.events import DESTINATION


def test_reviewer_sees_both_names_only_while_the_name_review_is_open(staff, monkeypatch):
    world = World(staff, "")
    shop = world.shop
    seller = world.seller()
    harness = world.harness
    monkeypatch.delenv(KEY)
    require(harness, world.platform)
    harness.send_seller_requests(world.platform.verdict(seller, name="Eve Stranger"))
    harness.seller_withdraws(world.platform.withdraws(seller, 100, withdrawal_id="w"))
    names = ("seller", "names", shop, seller)

    refused = staff.run(staff.sam, *names)
    assert refused.exit_code == 1
    assert refused.out == ""
    assert "needs the role finance" in refused.err
    shown = staff.run(staff.ada, *names).out
    assert "Eve Stranger" in shown
    assert DESTINATION["holder_name"] in shown
    assert logged(staff, "names_compared") == [("ada", f"{shop}/{seller}")]
    assert not is_stored(staff, "Stranger")
    assert not is_stored(staff, DESTINATION["holder_name"])

    for operator in (staff.ada, staff.ben):
        staff.run(operator, "withdrawal", "approve", shop, "w", "--why", "the same person")
    over = staff.run(staff.ada, *names)
    assert over.exit_code == 1
    assert over.out == ""
    assert "needs a name review" in over.err
