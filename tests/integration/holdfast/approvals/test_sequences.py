"""No sequence of approvals, rejections, expiries and operator removals pays without two valid approvals."""

import re

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.integration.holdfast.approvals.cases import World
from tests.workflow_support.books import find_violations
from tests.workflow_support.events import PASSWORD

pytestmark = pytest.mark.release

WHY = ("--why", "ticket 1")
ACTS = ["propose", "propose", "confirm", "confirm", "object", "approve", "reject", "expire", "remove", "wait"]
# Each step: what, who, and which proposal, counted from the latest.
STEPS = st.lists(
    st.tuples(st.sampled_from(ACTS), st.sampled_from(["ada", "ben", "eve", "sam"]), st.integers(0, 1)),
    min_size=3,
    max_size=7,
)


def subject(world):
    """Return the commands that propose, confirm and object, and SQL that counts the payments."""
    shop = world.shop
    maker = world.case().maker
    paid = "SELECT count(*) FROM transfers JOIN payouts USING (payout_id) WHERE shop_id = :shop"
    match world.name:
        case "withdrawal approve":
            return maker, maker, ("withdrawal", "reject", shop, "w-1"), paid
        case "shop payout propose":
            return maker, *(("shop", "payout", word, shop, "p-1") for word in ("approve", "reject")), paid
        case "seller payout propose":
            return maker, *(("seller", "payout", word, *maker[3:]) for word in ("approve", "reject")), paid
        case "seller reset-password":
            opened = "SELECT count(decided_at) FROM password_resets WHERE shop_id = :shop"
            return maker, maker, (*maker[:4], "--cancel"), opened


@pytest.mark.parametrize(
    "name", ["withdrawal approve", "shop payout propose", "seller payout propose", "seller reset-password"]
)
@settings(max_examples=6, deadline=None)
@given(steps=STEPS)
@example(steps=[("propose", "ada", 0), ("reject", "ada", 0), ("confirm", "ben", 0)])
@example(steps=[("propose", "ada", 0), ("expire", "ada", 0), ("confirm", "ben", 0), ("approve", "eve", 1)])
@example(steps=[("propose", "eve", 0), ("remove", "ada", 0), ("confirm", "ben", 0)])
@example(steps=[("propose", "ada", 0), ("object", "ada", 0), ("approve", "ben", 1), ("confirm", "ben", 0)])
def test_no_sequence_of_actions_pays_without_two_valid_approvals(staff, name, steps):  # noqa: C901 - one branch for each act
    harness = staff.harness
    world = World(staff, name)
    people = {"ada": staff.ada, "ben": staff.ben, "sam": staff.sam, "eve": staff.hire()}
    *commands, count_paid = subject(world)
    commands = dict(zip(("propose", "confirm", "object"), commands, strict=True))
    # The oracle: each proposal whose first approval is still valid, with its author.
    standing = {}
    numbers = []
    objected = False
    for act, who, back in steps:
        number = numbers[-1 - back % len(numbers)] if numbers else 10**9
        if act in commands:
            ran = staff.run(people[who], *commands[act], *WHY)
            assert "constraint" not in ran.err
            opened = [int(number) for number in re.findall(r"proposal approve (\d+)", ran.out)]
            numbers += opened
            if act != "object":
                standing |= dict.fromkeys(opened, who)
            elif ran.exit_code == 0:
                objected = True
                # An objection that itself needs an approver has no effect yet.
                standing = standing if "needs approval" in ran.out else {}
        elif act in {"approve", "reject"}:
            ran = staff.run(people[who], "proposal", act, number)
            if act == "reject" and ran.exit_code == 0:
                standing.pop(number, None)
        elif act == "expire":
            staff.expire(number)
            standing.pop(number, None)
        elif act == "remove":
            staff.run(staff.ada, "operator", "remove", people["eve"].name)
            standing = {number: author for number, author in standing.items() if author != "eve"}
        harness.relay()
        harness.fire_timers("resume_withdrawal")
        if paid := harness.value(count_paid, shop=world.shop):
            assert paid == 1
            assert act in {"propose", "confirm", "approve"}
            assert set(standing.values()) - {who}, "nobody else agrees"
            assert who != "sam" or name == "seller reset-password", "support cannot approve a payment"
            break
    else:
        # Two operators can always finish it, unless it was turned down for good.
        for who, act in (("ada", "propose"), ("ben", "confirm"), ("ada", "confirm")):
            staff.run(people[who], *commands[act], *WHY)
        assert harness.value(count_paid, shop=world.shop) == 1 or objected
    assert staff.unapproved() == set()


@pytest.mark.parametrize("lapse", ["reject", "expire"])
def test_a_withdrawal_stays_stopped_when_its_proposed_rejection_lapses(staff, lapse):
    harness = staff.harness
    world = World(staff, "")
    seller = world.seller()
    harness.send_seller_requests(world.platform.changes_password(seller, old=PASSWORD, new="stolen by now"))
    harness.seller_withdraws(
        world.platform.withdraws(seller, 4_000, password="stolen by now", withdrawal_id="w")
    )
    number, _ = staff.propose(staff.ada, "withdrawal", "reject", world.shop, "w", *WHY)
    if lapse == "expire":
        staff.expire(number)
    else:
        assert staff.run(staff.ben, "proposal", "reject", number).exit_code == 0
    harness.end_cooling_off("w")
    harness.fire_timers("resume_withdrawal")
    state = "SELECT state FROM withdrawals WHERE seller_id = :s"
    assert harness.value(state, s=seller) == "pending"
    _, printed = staff.propose(staff.ben, "withdrawal", "approve", world.shop, "w", *WHY)
    assert staff.run_printed(staff.ada, printed).exit_code == 0
    assert harness.value(state, s=seller) == "accepted"
    harness.relay()
    assert find_violations(harness.engine) == {}
