"""Dual control for switching seller verification or passkeys on and off, and for verifying a seller."""

import pytest

from tests.integration.holdfast.approvals.cases import World
from tests.integration.holdfast.console.office import text_of
from tests.integration.workers.payout.identity.verification.verification_support import ago, state_of

WHY = ("--why", "ticket 1")


@pytest.fixture(scope="module")
def environment(environment, broker_url):
    return environment | {"HOLDFAST_BROKER_URL": broker_url}


@pytest.fixture
def world(staff):
    assert staff.run(staff.ada, "topology", "apply").exit_code == 0
    return World(staff, "seller verify")


def test_ending_the_passkey_requirement_needs_two_operators_even_outside_production(staff, world):
    def is_required():
        return staff.harness.value("SELECT require_passkey FROM shops WHERE shop_id = :id", id=world.shop)

    staff.harness.execute("UPDATE deployment SET production = false")
    ran = staff.run(staff.ada, "shop", "update", world.shop, "--require-passkey")
    assert f"`holdfast shop page enable {world.shop}" in ran.err
    _, approve = staff.propose(staff.ada, "shop", "update", world.shop, "--no-require-passkey")
    assert is_required()
    staff.run_printed(staff.ben, approve)
    assert is_required() is False
    assert staff.unapproved() == set()


def test_verification_requirement_previews_blocked_sellers_and_needs_approval_to_end(staff, world):
    harness = staff.harness
    option = ("shop", "update", world.shop, "--verification")
    harness.send_seller_requests(world.platform.verdict(world.seller()))
    seller = world.seller()
    harness.execute("UPDATE deployment SET production = true")
    number, approve = staff.propose(staff.ada, *option, "required")
    [effect] = staff.operator(staff.ben).preview(number).proposal["effect"]
    assert (effect["details"]["sellers_stopped"], effect["details"]["sellers"]) == (1, 2)
    assert state_of(harness, world.platform, seller) is None
    staff.run_printed(staff.ben, approve)
    harness.execute("UPDATE deployment SET production = false")
    number, approve = staff.propose(staff.ada, *option, "off")
    assert state_of(harness, world.platform, seller) == "unverified"
    staff.run_printed(staff.ben, approve)
    assert state_of(harness, world.platform, seller) is None
    assert staff.unapproved() == set()
    harness.execute("UPDATE proposals SET decided_login = NULL WHERE proposal_id = :id", id=number)
    assert staff.unapproved()


def test_approval_does_not_override_a_later_negative_verification_result(staff, world):
    seller = world.seller()
    _, approve = staff.propose(staff.ada, "seller", "verify", world.shop, seller, "--reference", "r", *WHY)
    staff.harness.send_seller_requests(world.platform.verdict(seller, "unverified", decided_at=ago(1)))
    ran = staff.run_printed(staff.ben, approve)
    assert ran.exit_code == 1
    assert "after this was proposed" in ran.err


def test_console_shows_and_changes_a_sellers_verification_state(staff, world):
    seller = world.seller()
    ada = staff.browser(staff.ada)
    staff.harness.execute("UPDATE shops SET verification_since = now() WHERE shop_id = :s", s=world.shop)
    page = f"/seller?shop={world.shop}&id={seller}"
    whom = f"shop={world.shop}&seller={seller}"
    assert "The seller is not verified." in ada.read(page)
    form = {"reference": "case-7", "valid_until": "2999-01-01", "why": "x"}
    proposal = ada.run(f"/actions/seller-verify?{whom}", staff.ada.password, **form)
    assert proposal.url.path == "/proposal", text_of(proposal)
    staff.browser(staff.ben).approve(proposal.url.params["id"], staff.ben.password)
    assert "Verification Verified" in ada.read(page)
    assert "Reference case-7" in ada.read(page)
    staff.browser(staff.sam).run(f"/actions/seller-unverify?{whom}", staff.sam.password, why="x")
    assert "Nothing is paid out until two operators verify them" in ada.read(page)
