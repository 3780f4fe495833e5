"""The console shows what a proposal did, offers its whole list, and finds a shop's actions."""

import html
import re
from datetime import UTC, datetime, timedelta

import pytest
from httpx import Response
from sqlalchemy import text

from holdfast.approvals.store import has_logged_action
from tests.integration.holdfast.approvals.batches import WHY, freeze, withdrawals_in_review
from tests.integration.holdfast.approvals.cases import World
from tests.integration.holdfast.console.office import download, text_of
from tests.workflow_support.events import fresh

pytestmark = pytest.mark.custom_plans


def propose_batch(world):
    batch = ("withdrawal", "approve-batch", world.shop, "--currency", "CNY")
    return world.staff.propose(world.staff.ada, *batch, *WHY)[0]


def run_batch_form(world):
    ada = world.staff.ada
    form = f"/actions/withdrawal-approve-batch?shop={world.shop}"
    return world.staff.browser(ada).run(form, ada.password, currency="CNY", why="moving in")


def in_view(page):
    """Return a page's text without what is folded away."""
    return text_of(Response(200, text=re.sub(r"<details>.*?</details>", "", page.text, flags=re.DOTALL)))


def is_green(page):
    return re.search(r'class="(note|badge) good"', page.text) is not None


def follow(browser, path, label):
    return html.unescape(re.search(rf'href="([^"]+)">{label}', browser.get(path).text)[1])


def whole_list(browser, number):
    return download(browser, follow(browser, f"/proposal?id={number}", "Download the whole list"))


def is_recent(written):
    return abs(datetime.now(UTC) - datetime.fromisoformat(written)) < timedelta(hours=1)


def test_partly_approved_batch_shows_the_approved_amount_and_all_excluded_withdrawals(staff):
    world, sellers = withdrawals_in_review(staff, stays=6_000, goes=7_000, early=4_000)
    freeze(world, sellers["early"])
    number = propose_batch(world)
    ben = staff.browser(staff.ben)
    freeze(world, sellers["goes"])

    page = in_view(ben.approve(number, staff.ben.password))
    assert "Approved 60.00 CNY of the proposed 130.00 CNY" in page
    assert "Amount 60.00 CNY" in page
    assert "Amount 130.00" not in page
    assert f"goes {sellers['goes']} Frozen 70.00 CNY" in page
    assert f"early {sellers['early']} Frozen 40.00 CNY" in page
    history = ben.read("/approvals?state=decided").partition(f"#{number} ")[2].partition(" ago")[0]
    printed = [
        staff.run(staff.ben, "proposal", *arguments).out
        for arguments in (("show", number), ("list", "--all"))
    ]
    for shown in (history, *printed):
        assert "60.00 CNY" in shown
        assert "130.00" not in shown
    assert {row["withdrawal"]: (row["status"], row["reasons"]) for row in whole_list(ben, number)} == {
        "stays": ("approved", ""),
        "goes": ("left_out", "frozen"),
        "early": ("left_out", "frozen"),
    }


def test_a_batch_that_approves_nothing_is_not_reported_as_done(staff):
    world, sellers = withdrawals_in_review(staff, only=6_000)
    number = propose_batch(world)
    ben = staff.browser(staff.ben)
    freeze(world, sellers["only"])
    approved = ben.approve(number, staff.ben.password)
    proposed_again = run_batch_form(world)
    for page in (approved, proposed_again):
        shown = in_view(page)
        assert "Nothing was changed" in shown
        assert is_green(page) is False
        assert "Done" not in shown
        assert all(fact in shown for fact in (sellers["only"], "frozen"))
    assert "Approved 0.00 CNY of the proposed 60.00 CNY" in in_view(approved)
    assert [row["status"] for row in whole_list(ben, number)] == ["left_out"]
    history = ben.read("/approvals?state=decided").partition(f"#{number} ")[2].partition(" #")[0]
    assert "Nothing changed" in history
    assert "60.00" not in history


def test_command_that_changes_nothing_is_not_reported_as_done(staff):
    world = World(staff, "")
    form = f"/actions/unfreeze?shop={world.shop}&seller={world.seller()}"
    page = staff.browser(staff.ada).run(form, why="cleared")
    assert re.search(r'class="note warn" role="status">Nothing was changed: ', page.text)

    maker = World(staff, "dispute resolve").case().maker
    first, second = (staff.propose(who, *maker, *WHY)[0] for who in (staff.ada, staff.ben))
    assert is_green(staff.browser(staff.ben).approve(first, staff.ben.password))
    page = staff.browser(staff.ada).approve(second, staff.ada.password)
    assert f'class="note warn" role="status">Proposal {second} is approved, but it has changed' in page.text


def test_lookup_of_a_proposals_action_does_not_scan_the_whole_log(staff):
    rows_read = text("""SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables
                        WHERE relid = CAST('operator_actions' AS regclass)""")
    # It is rolled back.
    with staff.harness.engine.connect() as connection:
        connection.exec_driver_sql("SET LOCAL session_replication_role = replica")
        connection.exec_driver_sql("""
            INSERT INTO operator_actions (operator, action, subject, reason, details, proposal_id)
            SELECT 'ada', 'noted', 'x', '', '{}', number FROM generate_series(1, 30000) AS number
        """)
        before = connection.scalar(rows_read)
        assert [has_logged_action(connection, number) for number in (30_000, 30_001)] == [True, False]
        assert connection.scalar(rows_read) - before < 15_000


def test_batch_download_lists_every_withdrawal_with_enrolment_and_masked_account(staff):
    world, sellers = withdrawals_in_review(
        staff, **{f"w-{number}": 2_000 + number for number in range(11)}, **{"=1+1": 1_500}
    )
    rows = whole_list(staff.browser(staff.sam), propose_batch(world))
    assert {row["withdrawal"]: (row["seller"], row["amount"]) for row in rows} == {
        **{f"w-{number}": (sellers[f"w-{number}"], f"20.{number:02}") for number in range(11)},
        "'=1+1": (sellers["=1+1"], "15.00"),
    }
    assert {(row["status"], row["currency"], row["account"]) for row in rows} == {
        ("proposed", "CNY", "DE89…3000")
    }
    assert all(row["enrolled_at"] and row["account_added_at"] for row in rows)


def test_carry_over_download_lists_every_seller_with_current_enrolment(staff):
    world = World(staff, "shop carry-over")
    ben = staff.browser(staff.ben)
    sellers = ["@SUM(A1)", *(f"old-{number:02}" for number in range(19))]
    listed = "seller_id,amount,currency\n" + "".join(f"{seller},5.00,CNY\n" for seller in sellers)
    number, _ = staff.propose(staff.ada, *world.case().maker, *WHY, stdin=listed)
    staff.harness.send_seller_requests(world.platform.enrols("old-18"))
    # Another shop's seller of the same id.
    staff.harness.send_seller_requests(World(staff, "").platform.enrols("old-17"))

    rows = whole_list(ben, number)
    assert [(row["seller"], row["amount"]) for row in rows] == [
        (seller.replace("@", "'@"), "5.00") for seller in sellers
    ]
    [enrolled] = [row for row in rows if row["enrolled_at"] or row["accounts"]]
    assert (enrolled["seller"], enrolled["accounts"]) == ("old-18", "DE89…3000")
    assert is_recent(enrolled["enrolled_at"])
    assert is_recent(enrolled["account_added_at"])
    assert is_green(ben.approve(number, staff.ben.password))
    assert whole_list(ben, number) == rows


def test_proposal_without_an_item_list_offers_no_csv_download(staff):
    number, _ = staff.propose(staff.ada, *World(staff, "seller unfreeze").case().maker, *WHY)
    ben = staff.browser(staff.ben)
    assert "Download" not in ben.read(f"/proposal?id={number}")
    for wanted in (number, 10**9, "x"):
        assert ben.get(f"/proposal/list.csv?id={wanted}").status_code == 404


def test_shop_and_seller_activity_includes_actions_logged_under_other_subjects(staff):
    world = World(staff, "shop carry-over")
    other = World(staff, "")
    ben = staff.browser(staff.ben)
    carry_over = world.case()
    seller = world.seller()
    _, approval = staff.propose(staff.ada, *carry_over.maker, *WHY, stdin=carry_over.stdin)
    assert staff.run_printed(staff.ben, approval).exit_code == 0
    staff.run(staff.ada, "provider", "add", fresh("psp"), "--shop", world.shop, "--format", "generic", *WHY)
    for whose, amount in (
        (("shop", "limits", world.shop), "11.00 CNY"),
        (("seller", "limits", world.shop), "12.00 CNY"),
        (("seller", "limits", world.shop, seller), "3.00 CNY"),
        (("shop", "limits", other.shop), "14.00 CNY"),
    ):
        ran = staff.run(staff.ada, *whose, "--per-day", amount)
        assert ran.exit_code == 0, ran.err

    of_shop = ben.read(follow(ben, f"/shop?id={world.shop}", "All actions"))
    wanted = ("Balances carried over", "Provider added", "11.00 CNY", "12.00 CNY")
    assert [phrase for phrase in wanted if phrase not in of_shop] == []
    assert "14.00 CNY" not in of_shop
    assert "Balances carried over" in ben.read(f"/shop?id={world.shop}")
    assert "3.00 CNY" in ben.read(follow(ben, f"/seller?shop={world.shop}&id={seller}", "All actions"))
