"""Every list, page and approval shows all of a withdrawal's fraud warnings, whatever a thief does."""

import re
from contextlib import contextmanager
from datetime import UTC, datetime
from itertools import count
from pathlib import Path

import pytest
from sqlalchemy import text

from tests.integration.command_support.command_runs import a_public_key
from tests.integration.holdfast.approvals.cases import World
from tests.integration.holdfast.approvals.staff import Terminal
from tests.integration.holdfast.console.office import download, text_of
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    NEW_PASSWORD,
    set_limits,
)
from tests.workflow_support.cached_plans import begin_without_triggers
from tests.workflow_support.events import PASSWORD, order_data, order_paid, refund_requested
from workers.payout.withdrawals.reviews import decisions

WHY = ("--why", "ticket 1")
THIEFS = {"type": "iban", "iban": "GB82WEST12345698765432", "holder_name": "Eve Stranger"}
NATIONAL = {"type": "bank_account", "country": "GB", "bank_code": "123456", "holder_name": "Eve Stranger"}
_NUMBERS = count(10_000_000)


class Shop(World):
    """Its daily limit is 250.00. Each seller has 900.00, and an account number of their own."""

    def __init__(self, staff):
        super().__init__(staff, "")
        set_limits(self.harness, self.shop, scope="shop", per_day=25_000)

    def send(self, event):
        assert "seller.rejected" not in {
            outgoing.type for outgoing in self.harness.send_seller_requests(event)
        }
        return event.envelope.id

    def enrol(self, seller, account=None):
        self.send(self.platform.enrols(seller, destination=account or NATIONAL | a_number()))
        self.harness.released_order(self.shop, splits={seller: 100_000})

    def withdraw(self, seller, amount=90_000, **more):
        self.harness.seller_withdraws(
            self.platform.withdraws(seller, amount, withdrawal_id=f"w-{seller}", **more)
        )

    def run(self, who, *arguments, **how):
        return self.staff.run(getattr(self.staff, who), *arguments, **how)

    def by_two(self, *arguments):
        _, approval = self.staff.propose(self.staff.ada, *arguments, *WHY)
        ran = self.staff.run_printed(self.staff.ben, approval)
        assert ran.exit_code == 0, ran.err
        return ran

    def approve(self, who, seller, *more, **how):
        return self.run(who, "withdrawal", "approve", self.shop, f"w-{seller}", *WHY, *more, **how)

    def propose(self, seller):
        return self.staff.propose(self.staff.ada, "withdrawal", "approve", self.shop, f"w-{seller}", *WHY)[0]

    def propose_batch(self):
        batch = ("withdrawal", "approve-batch", self.shop, "--currency", "CNY", *WHY)
        return self.staff.propose(self.staff.ada, *batch)[0]

    def left_out(self, number):
        outcome = self.run("ben", "proposal", "approve", number, "--json").json
        return {row["seller"]: row["reasons"] for row in outcome["left_out"]}

    def reset(self, seller):
        event = self.send(self.platform.requests_reset(seller))
        self.by_two(
            "seller", "reset-password", self.shop, seller, "--event", event, "--identity-check", "call"
        )
        self.send(self.platform.sets_password(seller, NEW_PASSWORD))

    def add_a_key(self):
        added = self.run(
            "ada", "shop", "key", "add", self.shop, "--scope", "sellers", "--ed25519", a_public_key()
        )
        return re.search(r"has the key (\S+)", added.out)[1]

    def remove_recorded_warnings(self, number):
        """Turn a proposal into one of release 0.9.0, which recorded no warnings."""
        with self.harness.engine.begin() as connection:
            connection.exec_driver_sql("SET LOCAL session_replication_role = replica")
            connection.exec_driver_sql(
                f"UPDATE operator_actions SET details = details - 'warnings' WHERE proposal_id = {number}"
            )

    def cleared(self):
        """Return the sellers whose withdrawal is accepted, or waits for nothing but its cooling-off."""
        query = """SELECT seller_id FROM withdrawals WHERE shop_id = :shop
                   AND withdrawal_id = 'w-' || seller_id
                   AND (state = 'accepted' OR state = 'pending' AND pending_reason = 'cooling_off')"""
        return {seller for (seller,) in self.harness.execute(query, shop=self.shop)}


def a_number():
    return {"account_number": str(next(_NUMBERS))}


@pytest.fixture
def shop(staff):
    shop = Shop(staff)
    shop.enrol("ann")
    return shop


def a_thief_uses_a_reset(shop):
    shop.reset("ann")
    theirs = {"password": NEW_PASSWORD, "destination_id": "thief"}
    shop.send(shop.platform.enrols("ann", destination=THIEFS, **theirs))
    shop.withdraw("ann", **theirs)


def test_exceeded_limit_does_not_hide_the_password_reset_warning(shop, staff):
    a_thief_uses_a_reset(shop)
    listing = ("withdrawal", "list", "--shop", shop.shop)
    printed = shop.run("sam", *listing).out
    assert "review (new_after_reset, password_reset, per_day)" in printed
    assert "not checked here: shared account numbers" in printed
    [listed] = shop.run("sam", *listing, "--json").json
    assert (listed["over_limit"], listed["reason"]) == ("per_day", "over_limit")
    assert listed["warnings"] == ["new_after_reset", "password_reset", "per_day"]
    for path in ("/todo?kind=reviews", f"/withdrawals?shop={shop.shop}", f"/seller?shop={shop.shop}&id=ann"):
        page = staff.browser(staff.ben).read(path).lower()
        assert "new after reset, password reset, limit per day" in page, path
        assert "not checked here" in page, path

    warning = "not paid before the password reset"
    assert warning in staff.browser(staff.ben).read(f"/withdrawal?shop={shop.shop}&id=w-ann")
    assert warning in shop.run("sam", "trace", "--shop", shop.shop, "--withdrawal", "w-ann").out
    assert warning in shop.approve("ada", "ann").out
    assert warning in shop.approve("ben", "ann").out


def test_terminal_approval_shows_the_warnings_and_needs_confirmation(shop):
    a_thief_uses_a_reset(shop)
    declined = [shop.approve("ada", "ann", stream=Terminal)]
    number = shop.propose("ann")
    declined.append(shop.approve("ben", "ann", stream=Terminal))
    declined.append(shop.run("ben", "proposal", "approve", number, stream=Terminal, stdin="n\n"))
    assert [(run.exit_code, "not paid before the" in run.err) for run in declined] == [(1, True)] * 3
    assert shop.cleared() == set()
    shop.run("ben", "proposal", "approve", number, stream=Terminal, stdin="y\n")
    assert shop.cleared() == {"ann"}


def test_terminal_batch_approval_warns_of_resets_and_shared_accounts(shop):
    for seller in ("bob", "cy"):
        shop.enrol(seller, THIEFS)
        shop.withdraw(seller)
    withdraw_to_a_paid_account_after_a_reset(shop, "ann")
    declined = shop.run("ben", "proposal", "approve", shop.propose_batch(), stream=Terminal)
    assert "seller ann: operators reset the password" in declined.err
    assert "share an account number: bob, cy" in declined.err
    assert declined.exit_code == 1
    assert shop.cleared() == set()


@contextmanager
def ada_alone(staff):
    def set_alone(*, is_alone):
        with begin_without_triggers(staff.harness.engine) as connection:
            connection.execute(text("UPDATE deployment SET one_operator = :alone"), {"alone": is_alone})
            connection.execute(
                text("UPDATE operators SET removed_at = CASE WHEN :alone THEN now() END WHERE name <> :ada"),
                {"alone": is_alone, "ada": staff.ada.name},
            )

    set_alone(is_alone=True)
    try:
        yield
    finally:
        set_alone(is_alone=False)


def test_team_of_one_sees_a_batchs_warnings_before_it_is_approved(shop, staff):
    for seller in ("bob", "cy"):
        shop.enrol(seller, THIEFS)
        shop.withdraw(seller)
    withdraw_to_a_paid_account_after_a_reset(shop, "ann")
    batch = ("withdrawal", "approve-batch", shop.shop, "--currency", "CNY", *WHY)
    with ada_alone(staff):
        declined = shop.run("ada", *batch, stream=Terminal, stdin="n\n")
        form = f"/actions/withdrawal-approve-batch?shop={shop.shop}"
        review = text_of(staff.browser(staff.ada).submit(form, currency="CNY", why="ticket 1"))
    assert shop.cleared() == set()
    assert declined.exit_code == 1
    assert "It takes effect now" in review
    for shown in (declined.err, review):
        assert "operators recently reset the password of" in shown
        assert "another seller has the account number of" in shown


def test_json_option_skips_the_confirmation_prompt_on_a_terminal(shop):
    a_thief_uses_a_reset(shop)
    proposed = shop.approve("ada", "ann", "--json", stream=Terminal)
    assert "password_reset" in str(proposed.json["warnings"])
    [waiting] = [
        proposal
        for proposal in shop.run("ben", "proposal", "list", "--json").json
        if shop.shop in str(proposal)
    ]
    approved = shop.run("ben", "proposal", "approve", waiting["proposal"], "--json", stream=Terminal)
    assert proposed.err == ""
    assert approved.err == ""
    assert shop.cleared() == {"ann"}


def test_cancelling_a_password_reset_request_rejects_its_proposal(shop, staff):
    event = shop.send(shop.platform.requests_reset("ann"))
    refused = shop.platform.requests_reset("ann")
    shop.harness.send_seller_requests(refused)
    reset = ("seller", "reset-password", shop.shop, "ann", *WHY)
    number, _ = staff.propose(staff.ada, *reset, "--event", event, "--identity-check", "call")
    assert refused.envelope.id in shop.run("ben", "proposal", "show", number).out
    assert shop.run("ben", *reset, "--event", event, "--cancel").exit_code == 0
    assert staff.state_of(number) == "rejected"
    assert staff.unapproved() == set()

    shown = shop.run("sam", "seller", "show", shop.shop, "ann").out
    assert event not in shown
    assert refused.envelope.id in shown
    page = staff.browser(staff.sam).read(f"/seller?shop={shop.shop}&id=ann")
    assert "Reset password Rejected" in page
    shop.withdraw("ann")
    assert shop.run("ben", *reset, "--event", refused.envelope.id, "--cancel", audited=True).exit_code == 0
    assert shop.left_out(shop.propose_batch()) == {}
    assert shop.cleared() == {"ann"}


def withdraw_to_a_paid_account_after_a_reset(shop, seller):
    shop.harness.seller_withdraws(shop.platform.withdraws(seller, 100))
    shop.reset(seller)
    shop.withdraw(seller, 80_000, password=NEW_PASSWORD)


def test_batch_warns_of_every_reset_even_after_a_refused_approval(shop, staff, monkeypatch):
    monkeypatch.setattr(decisions, "_SELLERS_NAMED", 1)
    shop.enrol("bob")
    for seller in ("ann", "bob"):
        withdraw_to_a_paid_account_after_a_reset(shop, seller)
    number = shop.propose_batch()
    ben = staff.browser(staff.ben)
    assert shop.run("ada", "shop", "suspend", shop.shop, *WHY).exit_code == 0
    assert "stays open" in shop.run("ben", "proposal", "approve", number).err
    assert shop.run("ada", "shop", "resume", shop.shop, *WHY).exit_code == 0

    warnings = [f"seller {seller}: operators reset the password" for seller in ("ann", "bob")]
    shown = [ben.read(f"/proposal?id={number}"), shop.run("ben", "proposal", "show", number).out]
    rows = download(ben, f"/proposal/list.csv?id={number}")
    shown.append(shop.run("ben", "proposal", "approve", number).out)
    assert [[warning in page for warning in warnings] for page in shown] == [[True, True]] * 3
    assert [row["warnings"].partition(" ")[0] for row in rows] == ["password_reset"] * 2
    assert shop.cleared() == {"ann", "bob"}


def test_legacy_batch_approval_skips_a_withdrawal_whose_password_reset_warning_was_not_shown(shop):
    shop.enrol("bob")
    shop.withdraw("bob")
    withdraw_to_a_paid_account_after_a_reset(shop, "ann")
    number = shop.propose_batch()
    with shop.harness.engine.begin() as connection:
        connection.exec_driver_sql("SET LOCAL session_replication_role = replica")
        connection.exec_driver_sql(
            "UPDATE proposals SET effect = effect #- '{0,details,batch,warnings}'"
            f" WHERE proposal_id = {number}"
        )
    assert shop.left_out(number) == {"ann": ["password_reset"]}
    assert shop.cleared() == {"bob"}


def test_password_change_does_not_hide_the_limit_warning(shop):
    shop.withdraw("ann")
    shop.send(shop.platform.changes_password("ann", old=PASSWORD, new=NEW_PASSWORD))
    [listed] = shop.run("sam", "withdrawal", "list", "--shop", shop.shop, "--json").json
    assert listed["warnings"] == ["password_changed", "shop_limit"]


@pytest.mark.parametrize("form", [THIEFS, NATIONAL | {"account_number": "98765432"}])
def test_withdrawal_review_names_another_seller_with_the_same_account(shop, staff, form):
    shop.enrol("bob", THIEFS)
    shop.enrol("cat", form)
    shop.enrol("dan", NATIONAL | {"account_number": "11115432"})
    shop.send(shop.platform.removes_destination("cat", "d-1"))
    shop.withdraw("bob")
    warning = "another seller has the same account number (cat); the banks may differ"
    proposed = shop.approve("ada", "bob").out
    number = re.search(r"proposal approve (\d+)", proposed)[1]
    assert warning in proposed
    assert warning in shop.run("ben", "proposal", "show", number).out
    assert warning in staff.browser(staff.ben).read(f"/proposal?id={number}")
    assert shop.approve("ben", "bob", "--json").json["warnings"] == ["shared_account (cat)", "per_day"]
    assert shop.cleared() == {"bob"}


@pytest.mark.parametrize("is_by_number", [False, True])
def test_fraud_warning_raised_after_a_proposal_makes_both_operators_approve_again(shop, staff, is_by_number):
    shop.withdraw("ann")
    number = shop.propose("ann")
    shop.send(shop.platform.requests_reset("ann"))
    refused = shop.run("ben", "proposal", "approve", number) if is_by_number else shop.approve("ben", "ann")
    assert refused.exit_code == 1
    assert shop.cleared() == set()
    assert "a password reset was requested" in refused.err
    staff.run_printed(staff.ben, re.search("`(holdfast .*)`", refused.err)[1])
    assert "a password reset was requested" in shop.approve("ben", "ann").out
    assert shop.cleared() == set()
    shop.approve("ada", "ann")
    assert shop.cleared() == {"ann"}
    assert staff.unapproved() == set()


def test_proposal_from_the_previous_release_is_refused_if_it_omitted_warnings(shop):
    shop.enrol("bob")
    shop.withdraw("bob")
    a_thief_uses_a_reset(shop)
    for seller in ("ann", "bob"):
        shop.remove_recorded_warnings(shop.propose(seller))
        shop.approve("ben", seller)
    assert shop.cleared() == {"bob"}
    shop.propose("ann")
    shop.approve("ben", "ann")
    assert shop.cleared() == {"ann", "bob"}


def test_batch_excludes_withdrawals_with_warnings_raised_after_its_proposal(shop):
    shop.enrol("bob", THIEFS)
    shop.enrol("cat")
    for seller in ("ann", "bob", "cat"):
        shop.withdraw(seller)
    number = shop.propose_batch()
    shop.send(shop.platform.requests_reset("ann"))
    shop.enrol("dan", THIEFS)
    assert shop.left_out(number) == {"ann": ["reset_requested"], "bob": ["shared_account"]}
    assert shop.cleared() == {"cat"}


def test_batch_excludes_withdrawals_if_a_shop_key_is_revoked_after_proposal(shop, staff):
    shop.withdraw("ann")
    number = shop.propose_batch()
    assert shop.run("sam", "shop", "key", "revoke", shop.shop, shop.add_a_key(), *WHY).exit_code == 0
    assert "a key of the shop was revoked" in shop.run("ben", "proposal", "show", number).out
    assert shop.left_out(number) == {"ann": ["key_revoked"]}
    assert shop.cleared() == set()

    proposed = shop.run("ada", "withdrawal", "approve-batch", shop.shop, "--currency", "CNY", *WHY)
    assert "a key of the shop was revoked" in proposed.err
    assert shop.left_out(proposed.json["proposal"]) == {}
    assert shop.cleared() == {"ann"}


def test_stolen_shop_key_runbook_prevents_the_thiefs_payout(shop, staff):
    theft = datetime.now(UTC).isoformat()
    for seller, account in (("bob", None), ("eve", THIEFS), ("fay", THIEFS)):
        shop.enrol(seller, account)
        shop.withdraw(seller)
    shop.send(shop.platform.removes_destination("fay", "d-1"))
    order = order_data(splits={"bob": 5_000})
    staff.harness.send_orders(order_paid(shop.shop, order))
    staff.harness.receive_escrow_events(refund_requested(shop.shop, order, {"bob": 5_000}, refund_id="r-1"))

    runbook = (Path(__file__).parents[4] / "docs" / "runbook.md").read_text()
    section = runbook.partition("### A shop's key was stolen")[2].partition("\n### ")[0]
    steps = re.findall(r"\$ (holdfast .*)", section.replace("acme", shop.shop).replace("s-7", "eve"))
    pause, revoke, listing, freeze, reject, remove, list_refunds, correct, resume = steps
    for step in (pause, revoke.replace("KEY_ID", shop.add_a_key())):
        assert staff.run_printed(staff.sam, step).exit_code == 0
    listed = staff.run_printed(staff.sam, listing.replace("2027-01-15", theft) + " --json").json
    assert [(account["seller"], account["removed_at"] is None) for account in listed] == [
        ("bob", True),
        ("eve", True),
        ("fay", False),
    ]
    assert "GB82…5432" in staff.run_printed(staff.sam, listing.replace("2027-01-15", theft)).out
    assert staff.run_printed(staff.sam, freeze).exit_code == 0
    assert shop.left_out(shop.propose_batch()) == {"eve": ["frozen"]}
    assert shop.cleared() == {"bob"}
    assert "r-1" in staff.run_printed(staff.sam, list_refunds).out
    for step in (reject.replace("w-1", "w-eve"), remove, correct, resume):
        ran = staff.run_printed(staff.ada, step)
        if approval := re.search(r"holdfast proposal approve \d+", ran.out):
            ran = staff.run_printed(staff.ben, approval[0])
        assert ran.exit_code == 0, (step, ran.err)
    assert shop.cleared() == {"bob"}
    assert "cancelled" in staff.run_printed(staff.sam, list_refunds).out
    assert (
        shop.run("sam", "seller", "show", shop.shop, "eve", "--json").json["balances"]["CNY"]["available"]
        == 90_000
    )
