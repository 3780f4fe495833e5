"""An approver can tell a wrong proposal from its screen alone, in the console and on the command line."""

import html
import re
from hashlib import sha256

import pytest

from accounting.errors import CommandFailed
from holdfast.approvals.describe import describe_effect
from holdfast.approvals.effects import title_of
from holdfast.office.staff.proposal_commands import ShowProposedAccount
from tests.integration.holdfast.approvals.cases import World
from tests.integration.holdfast.console.office import text_of, value_of
from tests.workflow_support.events import DESTINATION

WHY = ("--why", "ticket 1")
IBAN = DESTINATION["iban"]


def assert_shown(staff, number, *facts):
    page = staff.browser(staff.ben).read(f"/proposal?id={number}")
    printed = staff.run(staff.ben, "proposal", "show", number).out
    for label, value in facts:
        assert f"{label} {value}" in page
        assert f"  {label}: {value}" in printed


def proposed(staff, name):
    staff.harness.execute("UPDATE deployment SET production = true; DELETE FROM bounds")
    case = World(staff, name).case()
    return staff.propose(staff.ada, *case.maker, *WHY, stdin=case.stdin)[0]


def test_proposed_return_shows_its_payer_and_reference(staff):
    payer = "AT611904300234573201"
    entry = World(staff, "").credit(bank_reference="INV 7", text="<b>rent</b>", counter_account=payer)
    number, _ = staff.propose(staff.ada, "suspense", "return", "sim", entry, *WHY)
    assert_shown(staff, number, ("Reference", "INV 7"), ("Text", "<b>rent</b>"), ("Payer's account", payer))


@pytest.mark.parametrize(
    ("name", "facts"),
    [
        ("suspense accept", [("Amount", "101.00 CNY"), ("Amount", "100.00 CNY"), ("Funded", "not yet")]),
        ("dispute resolve", [("Seller", "s-1: 100.00 CNY, frozen")]),
        ("loss withdraw", [("Borne by", "s-1: 60.00 CNY")]),
        ("provider resolve", [("Reference", "typo"), ("Funded", "not yet")]),
        ("withdrawal end", [("Account", "DE89…3000"), ("State", "unknown")]),
        ("suspense match-return", [("Account", "DE89…3000"), ("State", "settled")]),
        ("bank files cancel", [("Their total", "50.00 EUR")]),
        ("payouts resume", [("By", "sam")]),
        ("releases resume", [("By", "sam")]),
        ("quarantine discard", [("banks/sim", "1")]),
    ],
)
def test_proposal_shows_the_records_that_it_affects(staff, name, facts):
    assert_shown(staff, proposed(staff, name), *facts)


def test_carry_over_proposal_shows_its_file_and_current_seller_facts(staff, tmp_path):
    world = World(staff, "shop carry-over")
    first = world.case()
    file = tmp_path / "wave 2.csv"
    listed = "\ufeffseller_id;amount;currency\r\nold-2;70,00;CNY\r\n<b>;30,00;CNY\r\n".encode()
    file.write_bytes(listed)
    second = ("shop", "carry-over", world.shop, "sim", world.credit(), "--file", file)
    number, _ = staff.propose(staff.ada, *second, *WHY)
    digest = sha256(file.read_bytes()).hexdigest()
    assert_shown(staff, number, ("old-2", "70.00 CNY"), ("<b>", "30.00 CNY"), ("Sellers", "0 of 2"))

    # After the proposal: another wave is booked, somebody enrols, and the proposer's file changes.
    staff.run_printed(staff.ben, staff.propose(staff.ada, *first.maker, *WHY, stdin=first.stdin)[1])
    staff.harness.send_seller_requests(world.platform.enrols("<b>"))
    file.write_text("seller_id,amount,currency\nmine,100,CNY\n")
    assert_shown(staff, number, ("old-2", "40.00 CNY on 20"), ("<b>", "since 20"), ("Sellers", "1 of 2"))
    page = staff.browser(staff.ben).read(f"/proposal?id={number}")
    printed = staff.run(staff.ben, "proposal", "show", number).out
    assert all(fact in page for fact in (digest, "Sellers 2", "Amount 100.00 CNY"))
    assert all(fact in printed for fact in (f"sha256={digest}", "sellers=2", "amount=100.00 CNY"))

    # Its proposer did not know of old-2's first balance.
    refused = staff.run(staff.ben, "proposal", "approve", number)
    assert "carried_over_before was 0, and is now 1" in refused.err
    file.write_bytes(listed)
    number, _ = staff.propose(staff.ada, *second, *WHY)
    staff.harness.send_seller_requests(world.platform.enrols("old-2"))
    file.write_text("seller_id,amount,currency\nmine,100,CNY\n")
    assert staff.run(staff.ben, "proposal", "approve", number).exit_code == 0
    assert "old-2" not in staff.browser(staff.ben).read("/activity"), (
        "the log shows no list of 10,000 sellers"
    )
    balances = "SELECT seller_id, available_minor FROM available_balances WHERE shop_id = :shop"
    assert dict(staff.harness.execute(balances, shop=world.shop)) == {
        "old-1": 6_000,
        "old-2": 11_000,
        "<b>": 3_000,
    }


def test_both_operators_are_warned_of_seller_ids_mangled_by_a_spreadsheet(staff):
    """
    The approver is warned even if the proposal was stored without these warnings, as version 0.8
    stored it.
    """
    world = World(staff, "shop carry-over")
    maker = world.case().maker
    listed = "seller_id,amount,currency\n123,70,CNY\n01-Mar,30,CNY\n"
    checked = staff.run(staff.ada, "shop", "check-carry-over", world.shop, "--file", "-", stdin=listed)
    assert checked.exit_code == 1
    assert "line 3: 01-Mar looks like a date" in checked.out
    proposing = staff.run(staff.ada, *maker, *WHY, stdin=listed)
    assert "01-Mar in line 3 looks like a date" in proposing.err
    assert "known=0" in proposing.out

    number = proposing.json["proposal"]
    staff.harness.execute(
        "UPDATE proposals SET effect = effect #- '{0,details,known}' #- '{0,details,skipped}',"
        " complained = NULL WHERE proposal_id = :id",
        id=number,
    )
    staff.harness.send_seller_requests(world.platform.enrols("0123"))
    assert_shown(
        staff, number, ("01-Mar", "looks like a date"), ("123", "differs from the known seller 0123")
    )
    approved = staff.run(staff.ben, "proposal", "approve", number)
    assert approved.exit_code == 0
    assert "123 in line 2 differs" in approved.err
    assert "carried over to 2 sellers" in approved.out


def test_fee_change_is_titled_as_a_change_of_terms():
    terms = {"before": {"fee_bps": 250, "funding": "a"}, "after": {"fee_bps": 2_500, "funding": "a"}}
    effect = [{"action": "shop_terms_changed", "subject": "acme", "details": terms}]
    assert title_of("shop add", effect) == "Change the shop's terms"
    assert describe_effect(effect) == ["shop_terms_changed acme: fee=2.5% -> 25%"]


@pytest.mark.parametrize("name", ["shop destination add", "seller destination add"])
def test_approver_can_compare_the_full_account_number(staff, name, monkeypatch):
    number = proposed(staff, name)
    ben = staff.browser(staff.ben)
    monkeypatch.delenv("HOLDFAST_ENCRYPTION_KEY")
    # The masked number is the same.
    other = f"{IBAN[:8]}9{IBAN[9:]}"
    typed = f"{IBAN[:4].lower()} {IBAN[4:]}"
    unchecked = ben.read(f"/proposal?id={number}")
    assert "Account DE89…3000" in unchecked
    assert IBAN not in unchecked
    for account, status, exit_code in ((other, 409, 1), (typed, 200, 0)):
        page = ben.submit(f"/proposal/account?id={number}", account=account)
        ran = staff.run(staff.ben, "proposal", "show", number, "--account", account)
        assert (page.status_code, ran.exit_code) == (status, exit_code)
        for text in (text_of(page), ran.out + ran.err):
            assert ("do not approve" in text) == (account == other)
            assert IBAN in text
            assert DESTINATION["holder_name"] in text

    without_role = staff.run(staff.sam, "proposal", "show", number, "--account", IBAN)
    assert without_role.exit_code == 1
    assert without_role.out == ""
    assert "needs the role" in without_role.err
    ben.approve(number, staff.ben.password, digest=value_of(page, "digest"))
    assert "is done" in staff.run(staff.ben, "proposal", "show", number, "--account", IBAN).err
    viewers = "SELECT operator FROM operator_actions WHERE subject = :proposal"
    assert staff.harness.execute(viewers, proposal=f"proposal {number}") == [("ben",)] * 4
    assert IBAN not in staff.harness.value("SELECT string_agg(p::text, '') FROM proposals AS p")


def test_showing_a_proposals_payout_account_is_refused_for_an_hmac_key_proposal(staff):
    staff.harness.execute("UPDATE deployment SET production = true")
    add = ("shop", "key", "add", World(staff, "").shop, "--scope", "orders", "--hmac-file", "-")
    number, _ = staff.propose(staff.ada, *add, stdin=f"whsec_{'k' * 44}")
    with pytest.raises(CommandFailed, match="registers no payout account"):
        staff.operator(staff.ben).disclose(ShowProposedAccount(proposal=number))


def test_a_shops_fees_are_paid_out_from_its_page(staff):
    world = World(staff, "")
    ada = staff.browser(staff.ada)
    world.shop_account()
    link = html.unescape(
        re.search(r'href="([^"]*)">Pay out CNY fees', ada.get(f"/shop?id={world.shop}").text)[1]
    )
    form = ada.get(link)
    assert value_of(form, "amount") == "100.00"
    assert "main: DE…3000" in form.text
    fields = {"source": "fees", "currency": "CNY", "destination": "main", "reference": "p-1", "why": "x"}
    assert "is more than the 100.00 CNY" in ada.run(link, amount="100.01", **fields).text
    number = ada.run(link, amount="40", **fields).url.params["id"]
    staff.browser(staff.ben).approve(number, staff.ben.password)
    paid = "SELECT state, amount_minor FROM shop_payouts WHERE shop_id = :shop"
    assert staff.harness.execute(paid, shop=world.shop) == [("approved", 4_000)]
    assert "Payable fees 60.00 CNY" in ada.read(link)
