"""The proposal of a batch of withdrawals fixes its list, and shows its approver what to check."""

from tests.integration.holdfast.approvals.batches import (
    WHY,
    accepted,
    freeze,
    withdraw,
    withdrawals_in_review,
)
from tests.integration.holdfast.console.office import value_of


def test_proposed_batch_can_lose_withdrawals_but_never_gain_any(staff):
    world, sellers = withdrawals_in_review(staff, stays=6_000, freezes=5_000, thaws=4_000, ends=3_000)
    freeze(world, sellers["thaws"])
    number, _ = staff.propose(staff.ada, "withdrawal", "approve-batch", world.shop, "--currency", "CNY", *WHY)
    assert accepted(world) == set()

    withdraw(world, "late", 2_000)
    freeze(world, sellers["freezes"])
    _, unfreeze = staff.propose(staff.ada, "seller", "unfreeze", world.shop, sellers["thaws"], *WHY)
    assert staff.run_printed(staff.ben, unfreeze).exit_code == 0
    staff.harness.send_seller_requests(world.platform.removes_destination(sellers["ends"], "d-1"))

    outcome = staff.run(staff.ben, "proposal", "approve", number, "--json").json
    assert accepted(world) == {"stays"}
    assert outcome["amount"] == 6_000
    assert staff.unapproved() == set()
    assert {row["withdrawal"]: row["reasons"] for row in outcome["left_out"]} == {
        "freezes": ["frozen"],
        "thaws": ["frozen"],
        "ends": ["no_longer_in_review"],
    }


def test_batch_proposed_in_the_console_shows_the_approver_what_to_check(staff):
    world, sellers = withdrawals_in_review(staff, small=2_000, large=6_000, out=4_000)
    freeze(world, sellers["out"])
    ada = staff.browser(staff.ada)
    ben = staff.browser(staff.ben)
    form = f"/actions/withdrawal-approve-batch?shop={world.shop}"
    assert form in ada.get(f"/shop?id={world.shop}").text
    token = value_of(ada.submit(form, currency="CNY", why="moving in"), "token")
    number = ada.submit("/confirm", token=token, password=staff.ada.password).url.params["id"]

    page = ben.read(f"/proposal?id={number}")
    printed = staff.run(staff.ben, "proposal", "show", number).out
    assert all(fact in page for fact in ("Withdrawals 2", "Amount 80.00 CNY"))
    assert all(fact in printed for fact in ("withdrawals=2", "amount=80.00 CNY"))
    for shown in (" ".join(text.replace(":", "").split()) for text in (page, printed)):
        assert f"Largest withdrawals large 60.00 CNY to seller {sellers['large']} small 20.00" in shown
        assert f"these sellers share an account number {', '.join(sorted(sellers.values()))}" in shown
        assert f"out 40.00 CNY to seller {sellers['out']}; frozen" in shown
        assert "guards against false enrolments" in shown

    freeze(world, sellers["small"])
    digest = value_of(ben.get(f"/proposal?id={number}"), "digest")
    ben.submit(f"/proposal/approve?id={number}", password=staff.ben.password, digest=digest)
    assert accepted(world) == {"large"}
    assert "left out since the proposal: small (frozen)" in ben.read(f"/proposal?id={number}")
