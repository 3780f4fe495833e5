"""An order's or withdrawal's badge, headline and timeline agree with where its money is."""

import json
import re
from datetime import UTC, datetime, timedelta

import pytest

from holdfast.cli.app import main
from holdfast.office.orders.postponement_commands import EndPostponement
from holdfast.office.payouts.limit_commands import ChangeSellerLimits
from holdfast.office.sellers.clawback_commands import AddClawback
from tests.integration.holdfast.console.office import download, text_of
from tests.workflow_support.banks import REJECTED, SETTLED, ScriptedBank
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    dispute_opened,
    order_cancelled,
    order_data,
    order_delivered,
    order_paid,
    order_postponed,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.schedules import a_run, allow_schedules
from tests.workflow_support.shops import HandlerShop, start_periods_at_delivery

# Stored names, and ids that only Holdfast reads.
INTERNAL = re.compile(r"\b[a-zA-Z]+_[a-z_]+\b|[0-9a-f]{8}-[0-9a-f]{4}-|\b[Cc]laim|[Tt]old by")


@pytest.fixture(scope="module")
def rejecting(office):
    """A harness whose bank rejects every transfer."""
    harness = Harness(office.harness.engine, bank=ScriptedBank(submit=[REJECTED]))
    yield harness
    harness.close()


@pytest.fixture(scope="module")
def paying(office):
    harness = Harness(office.harness.engine, bank=ScriptedBank(submit=[SETTLED]))
    yield harness
    harness.close()


def read(browser, what, shop, id_):
    """Return a page's badge, headline and timeline; its list must show the same state."""
    response = browser.get(f"/{what}", params={"shop": shop, "id": id_})
    assert response.status_code == 200
    for_staff = response.text.partition("<details")[0]
    assert INTERNAL.findall(re.sub(r"<[^>]*>", " ", for_staff)) == []
    badge = re.search(r'<h1>.*?<span class="badge[^>]*>([^<]*)', response.text)[1]
    assert (
        re.search(
            rf'>{id_}</a>.*?<span class="badge[^>]*>([^<]*)', browser.get(f"/{what}s?shop={shop}").text
        )[1]
        == badge
    )
    [row] = (row for row in download(browser, f"/{what}s.csv?shop={shop}") if row[f"{what}_id"] == id_)
    assert row in download(browser, f"/{what}s.csv?shop={shop}&state={row['state']}")
    headline, _, rest = text_of(response).partition(f"{id_} {badge} ")[2].partition(" Timeline ")
    return (
        badge,
        # The buttons beside the title.
        re.sub("^(Record the delivery ?|Refund the buyer )*", "", headline),
        re.sub(r" ?\d{4}-\d\d-\d\d \d\d:\d\d:\d\d ", "|", rest.partition(" Details ")[0]) + "|",
    )


def an_order(harness, *, paid=True):
    shop = harness.a_shop()
    order = order_data(splits={"s-1": 123_450}, currency="EUR")
    harness.send_orders(order_paid(shop, order))
    if paid:
        harness.send_bank_events(bank_credited(credit_data(order)))
    return shop, order


def test_an_unpaid_order_never_reads_as_paid(ada, paying):
    shop, order = an_order(paying, paid=False)
    paying.send_bank_events(bank_credited(credit_data(order, amount=100, statement_line="short")))
    badge, headline, timeline = read(ada, "order", shop, order["order_id"])
    assert badge == "Awaiting funds"
    assert headline.startswith("1,234.50 EUR is expected for s-1 and waits because")
    assert "|Order announced 1,234.50 EUR|" in timeline
    assert "|Credit short of bank sim 1.00 EUR (not matched to this order)|" in timeline
    assert "received" not in ada.read(f"/order?shop={shop}&id={order['order_id']}").lower()


def test_a_sellers_unpaid_orders_are_not_shown_as_held(ada, paying):
    shop = HandlerShop(paying, currency="EUR")
    paying.send_bank_events(bank_credited(credit_data(shop.order(7_900))))
    shop.order(2_500)
    page = ada.read(f"/seller?shop={shop.id}&id=s-1")
    assert "Held 79.00 Unpaid orders 25.00" in page
    assert "79.00 EUR is still held" in page
    assert "104.00" not in page


def test_order_is_shown_as_refunded_only_once_the_refund_is_paid(ada, paying, rejecting):
    shop, order = an_order(rejecting)
    rejecting.send_buyer_requests(refund_requested(shop, order, {"s-1": 123_450}, refund_id="r-1"))
    badge, headline, timeline = read(ada, "order", shop, order["order_id"])
    assert badge == "Refund failed"
    assert headline.startswith(
        "1,234.50 EUR could not be refunded to the buyer (AC04: the account is closed)."
    )
    assert "|Refund r-1 requested 1,234.50 EUR|" in timeline
    assert "|Refund r-1 failed 1,234.50 EUR (AC04: the account is closed)|" in timeline
    assert "Due for" not in timeline

    shop, order = an_order(paying, paid=False)
    paying.send_buyer_requests(refund_requested(shop, order, {"s-1": 123_450}))
    assert read(ada, "order", shop, order["order_id"])[0] == "Refund under way"
    paying.send_bank_events(bank_credited(credit_data(order)))
    paying.fire_timers()
    assert read(ada, "order", shop, order["order_id"])[:2] == (
        "Refunded",
        "1,234.50 EUR was refunded to the buyer.",
    )


def test_rejected_requests_and_cancelled_orders_are_shown_as_such(ada, paying):
    shop, order = an_order(paying, paid=False)
    paying.send_buyer_requests(order_cancelled(shop, order))
    paying.send_buyer_requests(dispute_opened(shop, order, dispute_id="d-1"))
    paying.send_buyer_requests(refund_requested(shop, order, {"s-1": 5}, refund_id="r-1"))
    badge, _, timeline = read(ada, "order", shop, order["order_id"])
    assert badge == "Cancelled"
    assert re.findall(r"(Dispute d-1|Refund r-1) (\w+)", timeline) == [
        ("Dispute d-1", "rejected"),
        ("Refund r-1", "rejected"),
    ]


def test_cancelled_order_with_a_recalled_transfer_is_shown_as_charged_back(ada, paying):
    shop, order = an_order(paying)
    paying.send_bank_events(bank_debited(debit_data(order)))
    paying.send_buyer_requests(order_cancelled(shop, order))
    badge, headline, _ = read(ada, "order", shop, order["order_id"])
    assert badge == "Cancelled"
    assert headline.endswith("was charged back, and is cancelled.")


def test_a_charged_back_order_is_not_shown_as_released(ada, paying):
    shop = paying.a_shop()
    order = paying.released_order(shop, splits={"s-1": 5_000}, currency="EUR")
    paying.send_bank_events(bank_debited(debit_data(order)))
    badge, headline, _ = read(ada, "order", shop, order["order_id"])
    assert badge == "Charged back"
    assert headline.startswith("50.00 EUR was charged back and 50.00 EUR was released to s-1.")
    assert headline.endswith("the seller's part of the chargeback, 50.00 EUR, was clawed back.")


@pytest.mark.parametrize(
    ("is_released", "minor", "badge"),
    [(True, 30_00, "Released"), (True, 100_00, "Released"), (False, 100_00, "Refunded")],
)
def test_refund_reported_only_by_the_provider_is_not_shown_as_a_chargeback(
    ada, paying, is_released, minor, badge
):
    shop = CardShop(paying, currency="EUR", fee_bps=1_000)
    order = shop.order(100_00)
    shop.settle(line("payment", order))
    if is_released:
        shop.release(order)
    shop.settle(line("refund", order, -minor))
    shown, headline, timeline = read(ada, "order", shop.id, order["order_id"])
    assert shown == badge
    assert headline.startswith(f"{minor // 100}.00 EUR was refunded by the provider")
    assert re.findall("charged? ?back|claw|took back", headline + timeline) == []
    assert "chargeback" not in text_of(ada.get("/seller", params={"shop": shop.id, "id": "s-1"}))


def test_partial_chargeback_after_release_shows_the_sellers_share(ada, paying):
    shop = CardShop(paying, currency="EUR", fee_bps=1_000)
    shop.settle(line("payment", order := shop.order(100_00)))
    shop.release(order)
    shop.settle(line("chargeback", order, -40_00))
    _, headline, _ = read(ada, "order", shop.id, order["order_id"])
    assert headline == (
        "40.00 EUR was charged back and 90.00 EUR was released to s-1."
        " After the release, the seller's part of the chargeback, 36.00 EUR, was clawed back."
    )


def test_order_headline_lists_each_deduction_after_release_with_its_amount_and_cause(ada, paying):
    shop = CardShop(paying, currency="EUR", fee_bps=1_000, refund_days=14)
    shop.deposit(100_00)
    shop.settle(line("payment", order := shop.order(100_00)))
    shop.release(order)
    paying.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 10_00}))
    shop.settle(line("refund", order, -10_00))
    shop.settle(line("chargeback", order, -30_00))
    shop.command(AddClawback(shop=shop.id, seller="s-1", order=order["order_id"], amount="5.00 EUR", why="x"))
    _, headline, _ = read(ada, "order", shop.id, order["order_id"])
    assert "the seller's part of the chargeback, 27.00 EUR, was clawed back." in headline
    assert "the seller's part of the refund, 9.00 EUR, was deducted." in headline
    assert "Operators clawed back 5.00 EUR." in headline


def test_headline_of_an_unfunded_disputed_order_begins_with_its_freeze(ada, paying):
    shop, order = an_order(paying, paid=False)
    paying.send_buyer_requests(dispute_opened(shop, order, dispute_id="d-1"))
    _, headline, timeline = read(ada, "order", shop, order["order_id"])
    assert headline.startswith("The order is frozen because a dispute is open.")
    assert headline.endswith("also waits because the bank's credit has not arrived.")
    assert "(but it is frozen: a dispute is open; also, the bank's credit has not arrived)" in timeline


def test_card_refund_is_shown_as_pending_until_the_provider_settles_it(ada, paying):
    """The test also checks that the journal export gives the order id on the refund's postings."""
    shop = CardShop(paying, currency="EUR")
    order = shop.order(10_000)
    shop.settle(line("payment", order))
    paying.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 10_000}))
    assert read(ada, "order", shop.id, order["order_id"])[:2] == (
        "Refund under way",
        "100.00 EUR is to be refunded to the buyer.",
    )
    assert [row["state"] for row in download(ada, f"/refunds.csv?shop={shop.id}")] == ["with_provider"]
    shop.settle(line("refund", order, -10_000))
    assert read(ada, "order", shop.id, order["order_id"])[:2] == (
        "Refunded",
        "100.00 EUR was refunded to the buyer.",
    )
    journal = download(ada, f"/reports/journal.csv?shop={shop.id}")
    assert {row["kind"] for row in journal if row["order_id"] != order["order_id"]} == {
        "settlement_received",
        "settlement_debited",
    }


def test_a_failed_payout_is_explained_at_the_step_that_failed(ada, rejecting):
    shop = rejecting.a_shop()
    platform = rejecting.platform(shop)
    seller = rejecting.a_seller(platform, available=5_000)
    rejecting.seller_withdraws(platform.withdraws(seller, 5_000, withdrawal_id="w-1"))
    badge, headline, timeline = read(ada, "withdrawal", shop, "w-1")
    assert badge == "Failed"
    assert headline.endswith("the transfer failed (AC04: the account is closed).")
    assert "|Transfer sent to the bank|" in timeline
    assert "|Transfer failed (AC04: the account is closed)|" in timeline
    assert "has failed (AC04: the account is closed)" in ada.read(f"/seller?shop={shop}&id={seller}")


def test_withdrawal_in_review_is_shown_as_in_review_and_not_as_paid(ada):
    assert read(ada, "withdrawal", "lantern", "w-90")[0] == "In review"
    statement = ada.read("/seller/statement?shop=lantern&id=s-1&from=2020-01-01")
    assert "Withdrawal In review w-90" in statement
    assert "Withdrawal Paid w-5" in statement


def test_blocked_payout_is_listed_under_the_reason_that_blocks_it(ada, paying):
    platform = paying.platform(shop := paying.a_shop())
    seller = paying.a_seller(platform, available=5_000)
    paying.execute("INSERT INTO payout_pauses VALUES (:shop, now(), 'relay', 'checks')", shop=shop)
    paying.seller_withdraws(platform.withdraws(seller, 5_000, withdrawal_id="w-1"))
    assert len(download(ada, f"/withdrawals.csv?shop={shop}&state=accepted")) == 1
    ada.run(f"/actions/freeze?shop={shop}&seller={seller}", why="Checks", reason="review")
    assert read(ada, "withdrawal", shop, "w-1")[0] == "Seller frozen"
    refuse = "UPDATE destinations SET refused_payout_id = payout_id FROM withdrawals AS w WHERE"
    paying.execute(f"{refuse} w.shop_id = :shop AND destinations.shop_id = :shop", shop=shop)
    assert "Withdrawal w-1" in ada.read("/todo?kind=reviews")
    assert read(ada, "withdrawal", shop, "w-1")[0] == "In review"
    assert "In review Approve Reject" in ada.read(f"/withdrawal?shop={shop}&id=w-1")
    assert download(ada, f"/withdrawals.csv?shop={shop}&state=accepted") == []


def test_a_card_surplus_is_shown_until_it_is_refunded(ada, paying):
    shop = CardShop(paying)
    order = shop.order(4_000)
    shop.settle(line("payment", order, 4_350))
    _, headline, _ = read(ada, "order", shop.id, order["order_id"])
    assert headline.startswith("3.50 CNY of overpayment is owed to the buyer and 40.00 CNY is held for s-1")
    path = f"/order?shop={shop.id}&id={order['order_id']}"
    assert "Card surplus, owed to the buyer 3.50 CNY" in ada.read(path)
    shop.settle(line("refund", order, -350))
    assert "owed to the buyer" not in ada.read(path)


def test_multi_seller_order_shows_net_commission_per_seller_and_a_duplicate_payment(
    ada, paying, database_url, monkeypatch, capsys
):
    shop = HandlerShop(paying, fee_bps=1_000)
    paying.execute("UPDATE shops SET refund_days = 14 WHERE shop_id = :shop", shop=shop.id)
    order = shop.order(splits={"a": 6_000, "b": 4_000})
    for _ in range(2):
        paying.send_bank_events(bank_credited(credit_data(order)))
    paying.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1", seller_ids=["b"]))
    paying.pass_protection(shop.id, order["order_id"])
    paying.fire_timers()
    paying.send_buyer_requests(refund_requested(shop.id, order, {"a": 3_000}))
    held = f"/orders.csv?shop={shop.id}&share_state=held&seller="
    assert [len(download(ada, held + seller)) for seller in "ab"] == [0, 1]
    page = ada.read(f"/order?shop={shop.id}&id={order['order_id']}")
    assert "Seller a Released 54.00 CNY 60.00 CNY, less 6.00 CNY commission Net commission 3.00 CNY" in page
    assert "Unapplied payment, in suspense 100.00 CNY" in page
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)
    trace = ["trace", "--shop", shop.id, "--order", order["order_id"]]
    assert main(trace) == 0
    assert "net commission from seller a: 3.00 CNY" in capsys.readouterr().out
    assert main([*trace, "--json"]) == 0
    traced = json.loads(capsys.readouterr().out)
    assert (traced["net_fees"], traced["unapplied_payments"][0]["in_suspense"]) == (
        {"a": 300, "b": 0},
        10_000,
    )


@pytest.fixture
def trace(database_url, monkeypatch, capsys):
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)

    def trace(shop, order, *options):
        assert main(["trace", "--shop", shop.id, "--order", order["order_id"], *options]) == 0
        return capsys.readouterr().out

    return trace


def a_pre_order(harness, *, release_undelivered=True, **splits):
    shop = HandlerShop(harness, currency="EUR")
    start_periods_at_delivery(harness, shop.id, release_undelivered=release_undelivered)
    order = shop.order(splits=splits)
    harness.send_bank_events(bank_credited(credit_data(order)))
    return shop, order


def postpone(shop, order, days, *sellers):
    deliver_by = datetime.now(UTC).replace(hour=12, minute=0, second=0, microsecond=0) + timedelta(days)
    shop.harness.send_buyer_requests(order_postponed(shop.id, order, deliver_by, *sellers))
    return deliver_by


def test_order_that_needs_its_delivery_is_listed_and_has_no_release_date(ada, paying):
    shop, order = a_pre_order(paying, release_undelivered=False, a=500_00)
    deadline = postpone(shop, order, 60)
    _, headline, timeline = read(ada, "order", shop.id, order["order_id"])
    assert headline == (
        "500.00 EUR is held for a. The order waits for its delivery, which was postponed; its deadline is"
        f" {deadline:%F} 12:00 UTC, and without one the money stays held."
    )
    assert "Due for" not in timeline
    assert f"After its delivery {order['order_id']}" in ada.read(f"/seller?shop={shop.id}&id=a")
    listed = f"/orders?shop={shop.id}&state=awaiting_delivery"
    assert order["order_id"] in ada.read(listed)
    paying.send_buyer_requests(order_delivered(shop.id, order))
    assert order["order_id"] not in ada.read(listed)


def test_pre_order_is_shown_as_awaiting_delivery_with_each_postponement(ada, paying, trace):
    shop, order = a_pre_order(paying, a=500_00)
    _, headline, _ = read(ada, "order", shop.id, order["order_id"])
    assert headline.startswith("500.00 EUR is held for a. The order waits for its delivery; without one, ")
    first = postpone(shop, order, 60)
    second = postpone(shop, order, 90)
    postpone(shop, order, 70)
    _, headline, timeline = read(ada, "order", shop.id, order["order_id"])
    assert headline == (
        "500.00 EUR is held for a. The order waits for its delivery, which was postponed; without one, the"
        f" protection period starts on {second:%F} 12:00 UTC"
        f" and ends on {second + timedelta(3):%F} 12:00 UTC."
    )
    dates = [f"{first:%F}", f"{second:%F}"]
    printed = trace(shop, order)
    for shown in (timeline, printed):
        assert re.findall(r"elivery postponed for a +\(new deadline (\S+) 12:00", shown) == dates
    assert "it waits: no delivery has been reported\nthe order waits for its delivery, which was" in printed
    assert [
        row["deliver_by"][:10] for row in json.loads(trace(shop, order, "--json"))["postponements"]
    ] == dates
    assert "Protection 3 days from delivery" in ada.read(f"/order?shop={shop.id}&id={order['order_id']}")
    listed = f"no delivery has been reported Delivery postponed to {second:%F}"
    assert listed in ada.read(f"/seller?shop={shop.id}&id=a")

    shop.command(EndPostponement(shop=shop.id, order=order["order_id"], why="stolen key"))
    _, headline, timeline = read(ada, "order", shop.id, order["order_id"])
    assert "The order waits for its delivery; without one" in headline
    assert "|Operators ended the postponement for a (new deadline " in timeline
    paying.send_buyer_requests(order_delivered(shop.id, order))
    _, headline, _ = read(ada, "order", shop.id, order["order_id"])
    assert headline.startswith("500.00 EUR is held for a until the protection period ends on")


def test_multi_seller_order_shows_which_sellers_delivery_is_outstanding(ada, paying):
    shop, order = a_pre_order(paying, a=60_00, b=40_00)
    postpone(shop, order, 90, "b")
    # Its answer covers both sellers, but only one deadline moves.
    postpone(shop, order, 60)
    paying.send_buyer_requests(order_delivered(shop.id, order, "a"))
    _, headline, timeline = read(ada, "order", shop.id, order["order_id"])
    assert re.match(
        r"100.00 EUR is held for 2 sellers. The next protection period ends on [^.]*\."
        " The order waits for its delivery by b, which was postponed;",
        headline,
    )
    assert re.findall(r"Delivery postponed for (\w)", timeline) == ["b", "a"]


@pytest.mark.parametrize("refund_minor", [40_00, 100_00])
def test_refund_leaves_the_amounts_of_earlier_steps(ada, paying, refund_minor):
    shop, order = a_pre_order(paying, a=100_00)
    paying.send_buyer_requests(refund_requested(shop.id, order, {"a": 10_00}))
    paying.send_buyer_requests(order_delivered(shop.id, order))
    assert "|Delivered by a 90.00 EUR|" in read(ada, "order", shop.id, order["order_id"])[2]
    paying.send_buyer_requests(refund_requested(shop.id, order, {"a": refund_minor - 10_00}))
    _, _, timeline = read(ada, "order", shop.id, order["order_id"])
    assert "|Held for a 100.00 EUR|" in timeline
    assert "|Delivered by a 90.00 EUR|" in timeline


def test_refunded_orders_details_agree_with_its_headline(ada, paying):
    shop = HandlerShop(paying, currency="EUR", fee_bps=1_000)
    paying.send_bank_events(bank_credited(credit_data(order := shop.order(100_00))))
    paying.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 40_00}))
    path = f"/order?shop={shop.id}&id={order['order_id']}"
    page = ada.read(path)
    assert "60.00 EUR is held for s-1" in page
    assert "Seller s-1 Held 60.00 EUR 100.00 EUR, less 40.00 EUR in refunds" in page
    assert "The seller sees 54.00 EUR" in ada.read(f"/seller?shop={shop.id}&id=s-1")
    shop.release(order)
    page = ada.read(path)
    assert "54.00 EUR was released to s-1" in page
    assert "Released 54.00 EUR 100.00 EUR, less 40.00 EUR in refunds and 6.00 EUR commission" in page


def test_a_refund_of_postage_comes_from_the_shops_commission(ada, paying, trace):
    shop = HandlerShop(paying, currency="EUR")
    paying.execute("UPDATE shops SET refund_days = 14 WHERE shop_id = :shop", shop=shop.id)
    order = shop.order_data(108_00)
    order["splits"][0]["fee"] = 18_00
    paying.send_orders(order_paid(shop.id, order))
    paying.send_bank_events(bank_credited(credit_data(order)))
    shop.release(order)
    paying.send_buyer_requests(refund_requested(shop.id, order, {"s-1": (8_00, 8_00)}, refund_id="r-1"))
    _, _, timeline = read(ada, "order", shop.id, order["order_id"])
    assert (
        "|Shop returned commission on s-1's share 8.00 EUR"
        " (refund r-1 after the release; nothing was taken from the seller)|"
    ) in timeline
    assert "lawed back from" not in timeline + trace(shop, order)
    assert "Paid from the shop's commission alone" in ada.read(f"/seller?shop={shop.id}&id=s-1")
    paying.send_buyer_requests(refund_requested(shop.id, order, {"s-1": (50_00, 5_00)}, refund_id="r-2"))
    assert (
        "|Clawed back from s-1 45.00 EUR"
        " (refund r-2 after the release; the shop also returned 5.00 EUR of its commission)|"
    ) in read(ada, "order", shop.id, order["order_id"])[2]


def test_a_card_order_waits_for_its_provider_and_not_for_the_bank(ada, paying, trace):
    shop = CardShop(paying, currency="EUR")
    order = shop.order(100_00)
    _, headline, timeline = read(ada, "order", shop.id, order["order_id"])
    for shown in (headline, timeline, ada.read(f"/seller?shop={shop.id}&id=s-1"), trace(shop, order)):
        assert "the card provider's settlement has not arrived" in shown
        assert "bank's credit" not in shown
    shop.settle(line("payment", order, 90_00))
    assert "provider reported a different amount: see `holdfast provider lines`" in trace(shop, order)


def test_seller_page_explains_a_holdback_and_a_balance_below_the_minimum(ada, paying):
    shop = paying.a_shop()
    seller = paying.a_seller(paying.platform(shop), available=5_000)
    execute(paying, ChangeSellerLimits(shop=shop, minimum="20.00 CNY", holdback="40.00 CNY"))
    page = ada.read(f"/seller?shop={shop}&id={seller}")
    assert "Withdrawable 10.00 CNY Held back 40.00" in page
    assert "10.00 CNY is below the minimum withdrawal of 20.00 CNY" in page
    assert "waits for the seller to request it" not in page


def test_payout_schedule_is_shown_on_the_seller_page_and_on_its_withdrawal(ada, paying):
    platform = paying.platform(shop := paying.a_shop())
    allow_schedules(paying, shop)
    seller = paying.a_seller(platform, available=5_000)
    paying.send_seller_requests(platform.sets_schedule(seller))
    paying.seller_withdraws(run := a_run(shop, seller, 2_000))
    assert "Scheduled payouts Allowed" in ada.read(f"/shop?id={shop}")
    assert "or for their next scheduled payout" in ada.read(f"/seller?shop={shop}&id={seller}")
    paying.send_seller_requests(platform.cancels_schedule(seller))
    page = ada.read(f"/seller?shop={shop}&id={seller}")
    assert "Schedule sch-1 CNY to d-1, daily; ended" in page
    assert "next scheduled payout" not in page
    assert "Schedule sch-1, daily" in ada.read(f"/withdrawal?shop={shop}&id={run.data.withdrawal_id}")


def test_a_suspended_shops_seller_cannot_request_a_withdrawal(ada, paying):
    shop = paying.a_shop()
    page = f"/seller?shop={shop}&id={paying.a_seller(paying.platform(shop), available=5_000)}"
    assert "waits for the seller to request it" in ada.read(page)
    paying.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :shop", shop=shop)
    assert "waits for the seller to request it" not in ada.read(page)
    assert "The shop is suspended." in ada.read(page)


def test_order_timeline_omits_actions_on_a_seller_with_the_same_id(ada, paying):
    shop = paying.a_shop()
    paying.released_order(shop, order_id="1001", splits={"1001": 5_000}, currency="EUR")
    ada.run(f"/actions/freeze?shop={shop}&seller=1001", why="Checks", reason="review")
    assert "Seller frozen" in ada.read(f"/seller?shop={shop}&id=1001")
    _, headline, timeline = read(ada, "order", shop, "1001")
    assert headline == "50.00 EUR was released to 1001. A seller is frozen, and cannot be paid out."
    assert "frozen" not in timeline
