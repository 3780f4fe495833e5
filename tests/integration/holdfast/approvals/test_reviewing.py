"""What operators see and are asked when they propose and approve."""

import re
from datetime import timedelta

import pytest

from tests.integration.holdfast.approvals.cases import World
from tests.integration.holdfast.approvals.staff import Terminal
from tests.integration.holdfast.console.office import text_of, value_of
from tests.workflow_support.events import PASSWORD

WHY = ("--why", "ticket 1")


@pytest.fixture(scope="module")
def environment():
    """The default notice period."""
    return {}


def proposed(staff, name):
    staff.harness.execute("DELETE FROM bounds")
    world = World(staff, name)
    maker = world.case().maker
    return world, maker, *staff.propose(staff.ada, *maker, *WHY)


def test_rejected_proposal_is_not_shown_as_the_withdrawals_first_approval(staff):
    world, _, number, _ = proposed(staff, "withdrawal approve")

    def shown():
        [listed] = staff.run(staff.ben, "withdrawal", "list", "--shop", world.shop, "--json").json
        trace = staff.run(staff.ben, "trace", "--shop", world.shop, "--withdrawal", "w-1", "--json").json
        return listed["proposed_by"], [review["proposed_by"] for review in trace["withdrawal_reviews"]]

    assert shown() == ("ada", ["ada"])
    staff.run(staff.ada, "proposal", "reject", number)
    assert shown() == (None, [])
    timeline = staff.browser(staff.ben).read(f"/withdrawal?shop={world.shop}&id=w-1")
    assert f"{number} by ada no longer counts: it was rejected by ada" in timeline


def test_shop_payout_with_an_expired_proposal_is_listed_as_lapsed(staff):
    world, _, number, _ = proposed(staff, "shop payout propose")
    staff.expire(number)
    [payout] = staff.run(staff.ben, "shop", "payout", "list", world.shop, "--json").json["payouts"]
    assert payout["state"] == "lapsed"


@pytest.mark.parametrize("name", ["shop payout", "seller payout"])
def test_proposer_can_cancel_a_payout_with_its_reject_command(staff, name):
    _, maker, number, _ = proposed(staff, f"{name} propose")
    about = maker[3:5] if name == "shop payout" else maker[3:]
    ran = staff.run(staff.ada, *name.split(), "reject", *about, *WHY)
    assert ran.exit_code == 0
    assert ran.err == ""
    assert staff.state_of(number) == "rejected"


def test_seller_payout_proposal_stays_open_through_its_notice_period(staff):
    """An approval before the notice period has ended is refused, and does not close the proposal."""
    world, maker, number, printed = proposed(staff, "seller payout propose")
    times = """SELECT not_before - s.proposed_at, expires_at - not_before FROM seller_payouts AS s, proposals
               WHERE (shop_id, s.state, proposal_id) = (:shop, 'proposed', :id)"""
    [(notice, grace)] = staff.harness.execute(times, shop=world.shop, id=number)
    assert (notice, grace) == (timedelta(days=14), timedelta(days=3))

    for early in (
        staff.run_printed(staff.ben, printed),
        staff.run(staff.ben, *maker[:2], "approve", *maker[3:]),
    ):
        assert early.exit_code == 1
        assert "to object" in early.err
    page = staff.browser(staff.ben).approve(number, staff.ben.password)
    assert page.status_code == 409
    assert "to object" in page.text
    assert staff.run(staff.ben, *maker).exit_code == 0
    assert staff.state_of(number) == "proposed"

    # A new proposal starts a new notice period.
    pass_notice = "UPDATE seller_payouts SET not_before = now() WHERE shop_id = :shop"
    staff.harness.execute(pass_notice, shop=world.shop)
    staff.expire(number)
    refused = staff.run(staff.ben, *maker[:2], "approve", *maker[3:])
    again = staff.run_printed(staff.ada, re.search("`(holdfast .*)`", refused.err)[1])
    printed = re.search("runs: (.*)", again.out)[1]
    assert "to object" in staff.run_printed(staff.ben, printed).err
    staff.harness.execute(pass_notice, shop=world.shop)
    assert "is submitted to the bank" in staff.run_printed(staff.ben, printed).out


def test_sellers_password_change_forces_a_new_review_and_proposal(staff):
    world, maker, number, _ = proposed(staff, "withdrawal approve")
    seller = staff.harness.value("SELECT seller_id FROM withdrawals WHERE shop_id = :s", s=world.shop)
    ben = staff.browser(staff.ben)
    shown = ben.get(f"/proposal?id={number}")
    for fact in (
        seller,
        "Destination d-1: ",
        "10.00 CNY per withdrawal",
        "Password unchanged since enrolment",
    ):
        assert fact in text_of(shown)
    assert "10.00 CNY per withdrawal" in staff.run(staff.ben, "proposal", "show", number).out

    staff.harness.send_seller_requests(
        world.platform.changes_password(seller, old=PASSWORD, new="stolen by now")
    )
    staff.harness.send_seller_requests(
        world.platform.enrols(seller, password="stolen by now", destination_id="d-2")
    )
    again = ben.approve(number, staff.ben.password, digest=value_of(shown, "digest"))
    assert again.status_code == 409
    assert staff.state_of(number) == "proposed"
    for fact in ("the facts have changed", "Password changed 20", "d-2 added 20", "proposed again"):
        assert fact in text_of(again)
    ben.approve(number, staff.ben.password, digest=value_of(again, "digest"))
    assert staff.state_of(number) == "refused"
    number, _ = staff.propose(staff.ada, *maker, *WHY)
    ben.approve(number, staff.ben.password)
    assert staff.state_of(number) == "done"


def test_an_approver_sees_the_debt_that_a_clawback_causes(staff):
    world, maker, number, _ = proposed(staff, "claim add")
    seller = maker[maker.index("--seller") + 1]
    ben = staff.browser(staff.ben)
    shown = ben.get(f"/proposal?id={number}")
    assert "Available now 90.00 CNY" in text_of(shown)
    assert "Debt afterwards 10.00 CNY" in text_of(shown)
    staff.harness.seller_withdraws(world.platform.withdraws(seller, 5_000))
    again = ben.approve(number, staff.ben.password, digest=value_of(shown, "digest"))
    assert again.status_code == 409
    assert "Debt afterwards 60.00 CNY" in text_of(again)
    assert "now owes 60.00 CNY" in staff.run(staff.ben, "proposal", "approve", number).out


def test_a_proposal_is_json_for_scripts_and_text_on_a_terminal(staff):
    _, maker, number, printed = proposed(staff, "claim add")
    piped = staff.run(staff.ada, *maker, *WHY).json
    assert (piped["proposal"], piped["state"]) == (number, "proposed")
    assert piped.keys() == {"proposal", "state", "expires_at", "message"}
    assert piped["message"].endswith(printed)
    assert staff.run(staff.ada, *maker, *WHY, stream=Terminal).out == piped["message"] + "\n"


@pytest.mark.parametrize(
    ("name", "asked"),
    [
        ("claim add", "10000 is 100.00 CNY"),
        ("shop payout propose", "4000 is 40.00 CNY"),
        ("bank account assign", "900 is 9.00 SEK"),
        ("dispute resolve", "s-1=200 is 2.00 CNY"),
        ("refund request", "s-1=500 is 5.00 CNY"),
    ],
)
def test_amount_without_a_currency_needs_confirmation_on_a_terminal(staff, name, asked):
    staff.harness.execute("DELETE FROM bounds")
    major = World(staff, name).case().maker
    bare = [re.sub(r"\.00 [A-Z]{3}$", "00", word) for word in major]
    bare += ["--currency", "CNY"] if name in {"claim add", "shop payout propose"} else []
    requests = "SELECT count(*) FROM proposals"
    before = staff.harness.value(requests)
    for answer in ("", "\n", "n\n"):
        declined = staff.run(staff.ada, *bare, *WHY, stdin=answer, stream=Terminal)
        assert declined.exit_code == 1, declined
        assert asked in declined.err, declined
    assert staff.harness.value(requests) == before
    assert staff.run(staff.ada, *bare, *WHY, stdin="y\n", stream=Terminal).exit_code == 0
    for unasked in (staff.run(staff.ada, *bare, *WHY), staff.run(staff.ada, *major, *WHY, stream=Terminal)):
        assert (unasked.exit_code, unasked.err) == (0, "")


def test_a_printed_command_quotes_a_sellers_id(staff):
    world = World(staff, "")
    seller = "-s '1'; $x"
    staff.harness.send_seller_requests(world.platform.enrols(seller))
    staff.harness.released_order(world.shop, splits={seller: 1_000})
    assert (
        staff.run(staff.ada, "seller", "freeze", "--reason", "review", "--", world.shop, seller).exit_code
        == 0
    )
    staff.harness.seller_withdraws(world.platform.withdraws(seller, 500, withdrawal_id="w-1"))
    refused = staff.run(staff.ada, "withdrawal", "approve", world.shop, "w-1", *WHY)
    unfreezing = staff.run_printed(staff.ada, re.search("`(holdfast .*)`", refused.err)[1])
    assert staff.run(staff.ben, "proposal", "approve", unfreezing.json["proposal"]).exit_code == 0


def test_the_audit_requires_an_approver_for_settings_only_in_production(staff):
    def unlock():
        return staff.harness.value(
            "INSERT INTO operator_actions (operator, action, subject, reason, details, database_login)"
            " VALUES ('ada', 'seller_unlocked', 'acme/s-1', '', '{}', :login) RETURNING action_id",
            login=staff.ada.login,
        )

    unlock()
    staff.harness.execute("UPDATE deployment SET production = true")
    alone = unlock()
    staff.harness.execute("UPDATE deployment SET production = false")
    unlock()
    assert staff.unapproved() == {f"action {alone}"}
