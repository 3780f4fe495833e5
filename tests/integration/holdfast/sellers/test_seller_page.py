"""What the seller page's server shows and refuses, with a database login that has only the page's role."""

import csv
import json
from datetime import date, datetime, timedelta
from decimal import Decimal
from uuid import uuid4

import pytest

from holdfast.office.payouts.limit_commands import ChangeShopLimits
from holdfast.office.payouts.pause_commands import PausePayouts
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.commands import FreezeSeller, UnfreezeSeller
from holdfast.office.sellers.password_commands import ResetPassword
from holdfast.sellers import endpoints, store, views
from holdfast.sellers.app import SITE, VIEWS
from holdfast.sellers.requests import read_request
from schemas.outgoing import FreezeReason
from schemas.seller_link_requested import link_id_of
from tests.integration.holdfast.sellers.market import SECOND_ACCOUNT, Bank, Market
from tests.workflow_support.banks import REJECTED
from tests.workflow_support.commands import execute
from tests.workflow_support.events import WRONG_PASSWORD, dispute_opened, fresh
from tests.workflow_support.iso_connector import BankOfFiles
from tests.workflow_support.seller_page import serving_page, visitor
from tests.workflow_support.takes import connector_by_hand, take
from workers.payout.instructions import BankStatus, TransferAnswer

ALL_TIME = {"currency": "EUR", "from": "2020-01-01T00:00:00Z", "to": "2100-01-01T00:00:00Z"}
ID = f"page-{uuid4().hex}"
WITHDRAWAL = {"amount": 100, "currency": "EUR", "destination_id": "d-1", "sealed": "a.b"}


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.fixture
def market(make_harness):
    return Market(make_harness(Bank()))


@pytest.fixture
def ada(market, url):
    """The client of the enrolled seller `ada`."""
    with visitor(url, market.link(market.enrol("ada"))) as client:
        yield client


def read(client, name, **parameters):
    return client.get(f"/api/{name}", params=parameters).raise_for_status().json()


def all_pages(read_page):
    page = read_page("")
    items = page["items"]
    while page["next"]:
        page = read_page(page["next"])
        items += page["items"]
    return items


def test_responses_have_security_headers_and_the_static_page_has_no_form(ada):
    for path in ("/", "/static/main.js", "/api/overview", "/api/holds", "/nowhere"):
        response = ada.get(path)
        assert {name: response.headers[name] for name in SITE.headers} == SITE.headers
        assert response.headers["cache-control"] == ("no-cache" if "static" in path else "no-store")
        assert "set-cookie" not in response.headers
    policy = SITE.headers["Content-Security-Policy"]
    assert {"default-src 'none'", "form-action 'none'", "frame-ancestors 'none'"} <= set(policy.split("; "))
    assert "unsafe" not in policy
    assert not any(tag in ada.get("/").text for tag in ("<form", "<input"))
    assert ada.get("/", headers={"Host": "other.example.com"}).status_code == 421


def test_only_the_token_of_an_unexpired_link_is_accepted(market, url):
    live = market.link("ada")
    expired = market.link("ada")
    market.harness.execute(
        "UPDATE seller_links SET created_at = created_at - interval '31 minutes',"
        " expires_at = expires_at - interval '31 minutes' WHERE link_id = :id",
        id=link_id_of(expired),
    )
    body = {"type": "withdrawal.requested", "id": ID, "data": WITHDRAWAL}
    # The link's id is in events and tables, so it must not work as a token.
    for token in (expired, link_id_of(live), live[:-1], "x" * 300):
        with visitor(url, token) as client:
            statuses = {client.get(path, params=ALL_TIME).status_code for path in VIEWS}
            assert statuses | {client.post("/api/requests", json=body).status_code} == {401}
    with visitor(url, live) as client:
        assert read(client, "overview")["seller_id"] == "ada"


def test_a_link_shows_nothing_of_another_seller_or_shop(market, ada, url):
    market.sell("ada", 10_000)
    market.hold("ada", 2_000)
    payout = market.withdraw("ada", 1_000)
    assert read(ada, "payout", id=payout)["payout"]["amount"] == 1_000
    wanted = {"seller_id": "ada", "shop_id": market.shop, **ALL_TIME}
    for token in (market.link("ben"), Market(market.harness).link("ada")):
        with visitor(url, token) as other:
            overview = read(other, "overview", **wanted)
            assert (overview["balances"], overview["accounts"], overview["password"]) == ([], [], None)
            assert [read(other, name, **wanted)["items"] for name in ("holds", "payouts", "statement")] == [
                []
            ] * 3
            assert other.get("/api/payout", params={"id": payout, **wanted}).status_code == 404
            assert payout not in other.get("/api/statement.csv", params=wanted).text


@pytest.mark.parametrize(
    "changes",
    [
        {"data": WITHDRAWAL | {"seller_id": "ben"}},
        {"data": WITHDRAWAL | {"schedule_id": "s-1"}},
        {"data": WITHDRAWAL | {"withdrawal_id": "w-1"}},
        {"data": WITHDRAWAL | {"password": "in the clear"}},
        {"data": WITHDRAWAL | {"amount": 1.5}},
        {"data": {"amount": 100, "currency": "EUR", "destination_id": "d-1"}},
        {"id": "paid-o-1"},
        {"id": f"{ID}\n"},
        {"type": "seller.link_requested", "data": {}},
        {"type": "events.requested", "data": {}},
        {"shop_id": "other"},
    ],
)
def test_request_with_unexpected_fields_is_refused_before_signing(ada, changes):
    body = {"type": "withdrawal.requested", "id": ID, "data": WITHDRAWAL} | changes
    assert ada.post("/api/requests", json=body).status_code == 400


def test_request_gets_its_seller_id_from_the_link():
    event = read_request(
        json.dumps({"type": "withdrawal.requested", "id": ID, "data": WITHDRAWAL}).encode(), "ada"
    )
    assert event.id == ID
    assert json.loads(event.data) == WITHDRAWAL | {"seller_id": "ada", "withdrawal_id": ID}


def test_bad_input_gets_a_client_error(ada):
    as_json = {"Content-Type": "application/json"}
    for body, status in ((b"{", 400), (b'{"type": "\xff"}', 400), (b"[" * 8_000, 400), (b" " * 17_000, 413)):
        assert ada.post("/api/requests", content=body, headers=as_json).status_code == status
    assert ada.post("/api/requests", data={"type": "x"}).status_code == 415
    for path in ("/api/holds", "/api/payouts", "/api/statement"):
        for cursor in ("x", "WyJhIiwgImIiXQ=="):
            assert ada.get(path, params=ALL_TIME | {"after": cursor}).status_code == 400
    for changes in ({"currency": "eur"}, {"from": "yesterday"}, {"to": "2019-01-01T00:00:00Z"}):
        assert ada.get("/api/statement", params=ALL_TIME | changes).status_code == 400
    assert ada.get("/api/payout", params={"id": "\0"}).status_code == 400


def test_a_seller_over_the_rate_limit_delays_no_other(market, ada, url):
    statuses = [ada.post("/api/requests", json={}).status_code for _ in range(2 * endpoints.SENDS_PER_MINUTE)]
    assert set(statuses[: endpoints.SENDS_PER_MINUTE]) == {400}
    assert 429 in statuses
    with visitor(url, market.link("ben")) as ben:
        assert ben.post("/api/requests", json={}).status_code == 400


def test_overview_balances_agree_with_the_listed_holds(market, ada, monkeypatch):
    monkeypatch.setattr(store, "_PAGE_SIZE", 2)
    market.sell("ada", 10_000)
    market.set_terms("ada", minimum=500, holdback=2_000)
    market.hold("ada", 3_000, "late", left="3 days")
    market.hold("ada", 1_000, "unpaid", left="1 day", is_paid=False)
    disputed = market.hold("ada", 2_000, "disputed")
    market.harness.send_buyer_requests(dispute_opened(market.shop, disputed, dispute_id=fresh("d")))
    [balance] = read(ada, "overview")["balances"]
    assert [balance[name] for name in ("withdrawable", "held_back", "minimum", "held", "unpaid")] == [
        7_500,
        2_000,
        500,
        5_000,
        1_000,
    ]
    holds = all_pages(lambda after: read(ada, "holds", currency="EUR", after=after))
    holds += read(ada, "holds", currency="EUR", unpaid="true")["items"]
    assert [(hold["order_id"], hold["amount"], hold["fee"], hold["waits_for"]) for hold in holds] == [
        ("disputed", 2_000, 100, "dispute"),
        ("late", 3_000, 150, None),
        ("unpaid", 1_000, 50, "payment"),
    ]


def test_a_hold_that_an_outage_delays_shows_its_new_date(market, ada):
    market.hold("ada", 1_000, "delayed", left="1 hour")
    until = market.harness.value(
        "INSERT INTO outages VALUES (:shop, now() - interval '2 hours', now(), now() + interval '2 hours')"
        " RETURNING waits_until",
        shop=market.shop,
    )
    [hold] = read(ada, "holds", currency="EUR")["items"]
    assert hold["waits_for"] == "interruption"
    assert abs(datetime.fromisoformat(hold["delayed_until"]) - until) < timedelta(seconds=1)


def test_payout_lists_the_movements_since_the_previous_paid_payout(market, ada, monkeypatch):
    monkeypatch.setattr(views, "PAGE_SIZE", 2)
    market.sell("ada", 10_000, "o-1")
    first = market.withdraw("ada", 9_000)
    market.sell("ada", 2_000, "o-2")
    failed = market.withdraw("ada", 1_000, bank=REJECTED)
    market.sell("ada", 4_000, "o-3")
    market.withdraw("ada", 1, password=WRONG_PASSWORD)
    last = market.withdraw("ada", 6_000)
    market.sell("ada", 8_000, "o-4")

    listed = [
        (payout["id"], payout["state"], payout["bank_problem"]) for payout in read(ada, "payouts")["items"]
    ]
    assert listed == [(last, "paid", None), (failed, "failed", "closed"), (first, "paid", None)]
    shown = read(ada, "payout", id=last)
    assert (shown["previous_id"], shown["sources"]["opening"], shown["sources"]["closing"]) == (
        first,
        500,
        6_200,
    )
    lines = all_pages(lambda after: read(ada, "payout", id=last, after=after)["sources"])
    assert [(line["order_id"], line["amount"]) for line in lines] == [
        ("o-2", 1_900),
        (None, -1_000),
        (None, 1_000),
        ("o-3", 3_800),
    ]


def test_statement_equals_its_csv_and_formulas_are_escaped(market, ada, monkeypatch):
    market.sell("ada", 10_000, "=1+1")
    market.withdraw("ada", 2_550)
    statement = read(ada, "statement", **ALL_TIME)
    opening, *lines, closing = csv.DictReader(
        ada.get("/api/statement.csv", params=ALL_TIME).text.splitlines()
    )
    assert (
        [movement["amount"] for movement in statement["items"]]
        == [Decimal(line["amount"]) * 100 for line in lines]
        == [9_500, -2_550]
    )
    assert (opening["balance"], closing["balance"], statement["closing"]) == ("0.00", "69.50", 6_950)
    assert lines[0]["order_id"] == "'=1+1"
    monkeypatch.setattr(views, "MAX_CSV_LINES", 3)
    assert ada.get("/api/statement.csv", params=ALL_TIME).status_code == 413


def test_password_lock_and_account_cooling_off_are_shown_with_their_end_times(market, ada):
    market.sell("ada", 10_000)
    market.enrol("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    payout = read(ada, "payout", id=market.withdraw("ada", 100, destination_id="d-2"))["payout"]
    account = read(ada, "overview")["accounts"][1]
    assert (payout["state"], account["masked"]) == ("cooling_off", "NL91…4300")
    assert payout["until"] == account["cooling_until"] is not None
    for left in (5, 4, 3, 2, 1):
        password = read(ada, "overview")["password"]
        assert password["attempts_left"] == left
        assert password["is_locked"] is False
        market.withdraw("ada", 100, password=WRONG_PASSWORD)
    password = read(ada, "overview")["password"]
    assert password["is_locked"] is True
    assert password["locked_until"] is not None


def test_overview_shows_a_closed_bank_account_and_an_expired_password_reset(market, ada):
    market.sell("ada", 10_000)
    market.enrol("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    market.withdraw("ada", 100, bank=REJECTED)
    assert [account["is_closed"] for account in read(ada, "overview")["accounts"]] == [True, False]
    reset = "UPDATE sellers SET password_reset_until = now() + CAST(:left AS interval) WHERE shop_id = :shop"
    for left, shown in (("1 hour", (True, False)), ("-1 hour", (False, True)), (None, (False, False))):
        market.harness.execute(reset, left=left, shop=market.shop)
        password = read(ada, "overview")["password"]
        assert (password["is_reset"], password["is_reset_lapsed"]) == shown


def test_a_sale_shows_its_price_and_fee_also_in_the_csv(market, ada):
    market.sell("ada", 500_000)
    market.withdraw("ada", 100)
    sales = [
        (movement.get("price"), movement.get("commission"))
        for movement in read(ada, "statement", **ALL_TIME)["items"]
    ]
    assert sales == [(500_000, 25_000), (None, None)]
    _, sale, payout, _ = csv.DictReader(ada.get("/api/statement.csv", params=ALL_TIME).text.splitlines())
    assert [sale[name] for name in ("gross", "fee", "amount")] == ["5000.00", "250.00", "4750.00"]
    assert payout["gross"] == payout["fee"] == ""


def test_a_holdback_shows_the_rule_that_applies_and_when_it_ends(market, ada):
    market.sell("ada", 10_000)
    market.set_terms("ada", minimum=None, holdback=2_000)
    share = "UPDATE withdrawal_terms SET holdback_bps = :bps, holdback_days = 30 WHERE shop_id = :shop"
    market.harness.execute(share, bps=1_000, shop=market.shop)
    assert read(ada, "overview")["balances"][0]["holdback"] == {"fixed": 2_000}
    market.harness.execute(share, bps=5_000, shop=market.shop)
    holdback = read(ada, "overview")["balances"][0]["holdback"]
    [sale] = read(ada, "statement", **ALL_TIME)["items"]
    assert (holdback["bps"], holdback["days"], holdback["falls_at"]) == (5_000, 30, holdback["ends_at"])
    assert datetime.fromisoformat(holdback["ends_at"]) - datetime.fromisoformat(sale["at"]) == timedelta(30)


def suggested_accounts(client):
    balances = read(client, "overview")["balances"]
    return {balance["currency"]: balance["suggested_account_id"] for balance in balances}


def test_last_paid_account_is_preselected_for_each_currency(market, ada):
    market.sell("ada", 10_000)
    market.sell("ada", 10_000, currency="USD")
    market.withdraw("ada", 100)
    market.enrol("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    market.withdraw("ada", 100, destination_id="d-2")
    assert suggested_accounts(ada) == {"EUR": "d-1", "USD": None}


def test_account_that_replaces_a_failed_one_is_preselected(market, ada):
    market.sell("ada", 10_000)
    market.withdraw("ada", 100)
    market.withdraw("ada", 100, bank=TransferAnswer(BankStatus.REJECTED, "AC01"))
    assert suggested_accounts(ada) == {"EUR": None}
    market.enrol("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    assert suggested_accounts(ada) == {"EUR": "d-2"}
    assert [account["is_failing"] for account in read(ada, "overview")["accounts"]] == [True, False]


def test_overview_has_the_first_payday_of_every_schedule(ada):
    paydays = read(ada, "overview")["paydays"]
    today = date.fromisoformat(paydays["today"])
    assert paydays["weekly"][today.isoweekday() - 1] == paydays["today"]
    assert paydays["weekly"][today.isoweekday() % 7] == str(today + timedelta(days=1))
    assert paydays["monthly"][today.day - 1] == paydays["today"]
    assert len(paydays["monthly"]) == 31


def notices(client):
    return [(notice["cause"], notice["step"]) for notice in read(client, "notices")["items"]]


def test_unpaid_payout_has_a_notice_until_the_seller_withdraws_again(market, ada):
    market.sell("ada", 10_000)
    market.withdraw("ada", 100)
    assert notices(ada) == []
    market.withdraw("ada", 100, bank=TransferAnswer(BankStatus.REJECTED, "FRAD Ada Seller"))
    assert notices(ada) == [("payout_failed", "shop")]
    assert read(ada, "notices")["items"][0]["detail"] == "bank.other"
    market.withdraw("ada", 100, bank=TransferAnswer(BankStatus.RETURNED, "AC04"))
    assert notices(ada) == [("payout_returned", "add_account")]
    market.enrol("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    assert notices(ada) == [("payout_to_repeat", "withdraw")]
    market.withdraw("ada", 100, destination_id="d-2")
    market.limit("ada", 100)
    market.withdraw("ada", 200, destination_id="d-2")
    assert notices(ada) == [("payout_in_review", "payout"), ("payout_cooling_off", "payout")]
    market.harness.send_seller_requests(market.platform.removes_destination("ada", "d-2"))
    assert notices(ada) == [("payout_rejected", "payout"), ("account_closed", "add_account")]


def test_seller_sees_a_waiting_notice_while_a_new_account_is_checked(market, ada):
    harness = market.harness
    harness.send_seller_requests(market.platform.removes_destination("ada", "d-1"))
    assert notices(ada) == [("no_account", "add_account")]
    harness.book_seller_requests(
        market.platform.enrols("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    )
    assert notices(ada) == [("request_waiting", "shop")]
    harness.run()
    assert notices(ada) == []


def test_password_reset_has_a_notice_at_each_stage(market, ada):
    harness = market.harness
    harness.execute("UPDATE sellers SET locked_by_failures = true WHERE shop_id = :shop", shop=market.shop)
    locked = ("locked_for_good", "forgot")
    assert notices(ada) == [locked]
    harness.send_seller_requests(market.platform.requests_reset("ada"))
    assert notices(ada) == [("reset_requested", "shop")]
    execute(harness, ResetPassword(shop=market.shop, seller="ada", cancel=True, why="no answer"))
    assert notices(ada) == [("reset_declined", "shop"), locked]
    harness.send_seller_requests(request := market.platform.requests_reset("ada"))
    reset = ResetPassword(
        shop=market.shop, seller="ada", event=request.envelope.id, identity_check="call", why="asked"
    )
    for operator in ("ben", "cy"):
        execute(harness, reset, operator=operator)
    assert notices(ada) == [("reset_open", "set_password")]
    harness.send_seller_requests(market.platform.sets_password("ada", "an entirely new one"))
    assert notices(ada) == []


def test_freeze_pause_minimum_holdback_and_debt_each_have_a_notice(market, ada):
    harness = market.harness
    market.sell("ada", 10_000)
    execute(harness, FreezeSeller(shop=market.shop, seller="ada", reason=FreezeReason.REVIEW))
    execute(harness, PausePayouts(shop=market.shop, why="incident"))
    market.set_terms("ada", minimum=10_000, holdback=None)
    assert notices(ada) == [("frozen", "shop"), ("paused", "shop"), ("below_minimum", "statement")]
    harness.execute("UPDATE withdrawal_terms SET holdback_minor = 9500 WHERE shop_id = :s", s=market.shop)
    assert notices(ada)[2:] == [("held_back", "statement")]
    execute(harness, AddClawback(shop=market.shop, seller="ada", amount="100.00 EUR", why="fraud"))
    assert notices(ada)[2:] == [("debt", "statement")]


def test_payout_schedule_shows_either_its_next_date_or_why_it_cannot_run(market, ada):
    harness = market.harness

    def after(change):
        harness.execute(f"UPDATE {change} WHERE shop_id = :shop", shop=market.shop)
        [schedule] = read(ada, "overview")["schedules"]
        assert (schedule["next_payday"] is None) == (schedule["waits_for"] is not None)
        return schedule["waits_for"], [cause for cause, _ in notices(ada)]

    market.sell("ada", 10_000)
    market.set_terms("", minimum=1_000, holdback=None)
    harness.execute("UPDATE shops SET scheduled_payouts = true WHERE shop_id = :shop", shop=market.shop)
    harness.send_seller_requests(market.platform.sets_schedule("ada", currency="EUR"))
    assert after("shops SET scheduled_payouts = false") == ("disabled", ["schedule_disabled"])
    assert after("shops SET scheduled_payouts = true") == (None, [])
    lowered = execute(harness, ChangeShopLimits(shop=market.shop, per_day="100.00 EUR"))
    assert after("withdrawal_terms SET minimum_minor = 9501") == ("below_minimum", ["below_minimum"])
    too_low = execute(harness, ChangeShopLimits(shop=market.shop, per_day="9.99 EUR"))
    assert lowered.warning is None
    assert "no scheduled payout in EUR can run" in too_low.warning
    assert after("withdrawal_terms SET minimum_minor = 1000") == ("limited", ["schedule_limited"])


def test_payout_is_on_its_way_only_once_its_file_has_left(make_harness, engine, url, tmp_path):
    with connector_by_hand(engine, tmp_path) as connector:
        market = Market(make_harness(BankOfFiles(connector)))
        market.sell(market.enrol("ada"), 10_000)
        withdrawal_id = market.withdraw("ada", 4_000)
        with visitor(url, market.link("ada")) as ada:
            waiting = read(ada, "payout", id=withdrawal_id)["payout"]
            assert waiting["state"] == "processing"

            freeze = FreezeSeller(shop=market.shop, seller="ada", reason=FreezeReason.LEGAL, silent=True)
            execute(market.harness, freeze)
            assert read(ada, "payout", id=withdrawal_id)["payout"] == waiting

            execute(market.harness, UnfreezeSeller(shop=market.shop, seller="ada"))
            take(market.harness, connector)
            assert read(ada, "payout", id=withdrawal_id)["payout"]["state"] == "sent"


def test_page_reveals_neither_a_silent_freeze_nor_a_fraud_rejection_code(market, ada):
    market.sell("ada", 10_000)
    market.hold("ada", 2_000)
    market.limit("ada", 1_000)
    suspected = market.withdraw("ada", 100, bank=TransferAnswer(BankStatus.REJECTED, "FRAD"))
    over_limit = market.withdraw("ada", 2_000)

    def everything():
        shown = {
            path: ada.get(path, params={"id": suspected, **ALL_TIME}).raise_for_status().text
            for path in VIEWS
        }
        return shown | {"/api/overview": json.loads(shown["/api/overview"]) | {"seconds_left": None}}

    before = everything()
    assert "FRAD" not in str(before)
    execute(
        market.harness, FreezeSeller(shop=market.shop, seller="ada", reason=FreezeReason.LEGAL, silent=True)
    )
    assert everything() == before
    frozen, limited = (
        read(ada, "payout", id=withdrawal_id)["payout"]
        for withdrawal_id in (market.withdraw("ada", 500), over_limit)
    )
    assert frozen["state"] == "review"
    assert {name for name in frozen if frozen[name] != limited[name]} == {"id", "amount", "requested_at"}
