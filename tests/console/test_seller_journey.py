"""A seller's journeys through the page in Chromium at phone width, on a whole running system."""

import json
import subprocess
import time
import uuid
from datetime import UTC, datetime

import psycopg
import pytest
from playwright.sync_api import expect

from infra.crypto.own_keys import KeyUse, generate_own_key
from tests.console.browser import AXE
from tests.console.passkey_providers import KEEPS_ATTESTATION, NEEDS_RP_ID, NEEDS_SHORT_NAMES
from tests.console.seller_browser import CATALOGUES, Authenticator, Phone
from tests.console.seller_steps import (
    IBAN,
    SECRET,
    SECRET_COMPOSED,
    WRONG,
    confirm,
    losing,
    review,
    sell,
    withdraw_and_be_paid,
)
from tests.workflow_support import canaries
from tests.workflow_support.outsider import PASSWORD, fresh
from tests.workflow_support.seller_page import RETURN_URL, visitor
from tests.workflow_support.system import sql

CLOSED = "d-closed"
RETURNING = "d-returning"


@pytest.fixture(scope="module")
def shop(page):
    return page.a_shop("--scheduled-payouts")


@pytest.fixture(scope="module")
def funded_sellers(system, shop):
    """Enrolled sellers with 100.00 EUR each, who share one protection period."""
    sellers = [fresh("s") for _ in range(7)]
    for seller, account in zip(sellers, [*["d-1"] * 5, CLOSED, RETURNING], strict=True):
        shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller, destination_id=account))
    system.buyers_pay(*(sell(shop, seller, 10_000) for seller in sellers))
    for seller in sellers:
        shop.wait_for_event("hold.released", seller_id=seller)
    return sellers


def withdrawals_of(system, seller):
    with psycopg.connect(system.environment["HOLDFAST_DATABASE_URL"]) as connection:
        query = "SELECT amount_minor, state FROM withdrawals WHERE seller_id = %s ORDER BY requested_at"
        return connection.execute(query, [seller]).fetchall()


def enrol(phone):
    phone.follow("enrol.title")
    phone.enter_iban("Ada Seller", "de89 3704 0044 0532 0130 00 ")
    phone.field("password.new").fill(SECRET)
    phone.field("password.again").fill(SECRET)
    phone.control("enrol.submit").click()
    phone.sees("enrol.done")


def test_a_seller_enrols_withdraws_and_is_then_paid_weekly(open_tab, system, page, shop):
    seller = fresh("s")
    order = sell(shop, seller, 125_000)
    token = page.a_link(shop, seller)
    phone = Phone(open_tab, page.url, token)
    enrol(phone)
    assert token not in phone.tab.url
    available = phone.tab.locator(".hero .amount")
    held = phone.tab.locator(".hero dd").first
    expect(available).to_have_text("€0.00")
    expect(held).to_have_text("€0.00")
    expect(phone.tab.get_by_role("link", name="Unpaid orders")).to_contain_text("€1,250.00")
    system.buyers_pay(order)
    expect(available).to_have_text("€1,250.00")
    expect(held).to_have_text("€0.00")

    phone.follow("withdraw.title")
    review(phone, "1 000,5")
    expect(phone.tab.locator(".summary .amount")).to_have_text("€1,000.50")
    confirm(phone, WRONG)
    phone.sees("refusal.wrong_password")
    phone.check("40-wrong-password")
    phone.field("password.label").fill(SECRET_COMPOSED)
    phone.control("withdraw.confirm").dblclick()
    phone.sees("withdraw.done")
    phone.sees("state.paid")
    expect(phone.tab.get_by_text(order["order_id"])).to_be_visible()
    phone.check("41-withdrawn")

    # The schedule is to be due today, so the day must not end before it is set.
    if (left := 86_400 - time.time() % 86_400) < 30:
        time.sleep(left)
    phone.open("/schedule", "schedule.title")
    phone.follow("schedule.set_up")
    phone.field("schedule.weekly_day").select_option(str(datetime.now(UTC).isoweekday()))
    phone.field("password.label").fill(SECRET)
    phone.control("schedule.save").click()
    phone.sees("schedule.saved")
    paid = shop.wait_for_event("payout.settled", seller_id=seller, amount=24_950)
    assert system.accepted_by_bank(paid.data["end_to_end_id"]) == 1
    phone.open("/payouts", "payouts.title")
    phone.sees("payouts.automatic")
    phone.check("42-paid-weekly")
    phone.open("/schedule", "schedule.title")
    phone.control("schedule.stop").click()
    phone.sees("schedule.none")
    shop.wait_for_event("seller.schedule_ended", seller_id=seller, reason="cancelled")
    assert withdrawals_of(system, seller) == [
        (100_050, "rejected"),
        (100_050, "accepted"),
        (24_950, "accepted"),
    ]
    assert_no_secret_left_the_browser(phone, token, system, page)


def assert_no_secret_left_the_browser(phone, token, system, page):
    bodies = [request.post_data for request in phone.requests if request.method == "POST"]
    assert len(bodies) >= 5
    # Only the header that is meant for it has the token.
    headers = [{**request.headers, "authorization": ""} for request in phone.requests]
    sent = json.dumps(
        [[request.url for request in phone.requests], headers, list(map(json.loads, bodies))],
        ensure_ascii=False,
    )
    assert list(canaries.seen_in(sent)) == []
    stored = phone.tab.evaluate("JSON.stringify([sessionStorage, localStorage, document.cookie])")
    assert list(canaries.seen_in(stored)) == [token]
    assert canaries.search_database(system.environment["HOLDFAST_DATABASE_URL"]) == []
    logs = list(page.log_file.parents[1].glob("s[ey]*/*.log"))
    assert {"sellers.log", "payout.log"} <= {file.name for file in logs}
    assert canaries.search_files(logs) == []


def test_seller_enrols_with_a_passkey_replaces_it_and_is_paid(open_tab, system, page):
    shop = page.a_shop("--require-passkey")
    seller = str(uuid.uuid4())
    system.buyers_pay(sell(shop, seller, 10_000))
    phone = Phone(open_tab, page.url, page.a_link(shop, seller))
    device = Authenticator(phone)
    for provider in (KEEPS_ATTESTATION, NEEDS_RP_ID, NEEDS_SHORT_NAMES):
        phone.tab.evaluate(provider)
    enrol(phone)
    shop.wait_for_event("seller.accepted", seller_id=seller, has_new_passkey=True)

    phone.open("/accounts/add", "accounts.add")
    phone.enter_iban("Ada Seller", "NL91 ABNA 0417 1643 00")
    phone.submit("accounts.add", SECRET)
    phone.sees("accounts.was_added")

    phone.open("/passkey/replace", "passkey.replace")
    phone.submit("passkey.create_new", SECRET)
    phone.control("passkey.approve").click()
    phone.sees("passkey.replaced")
    shop.wait_for_event("seller.accepted", seller_id=seller, change="passkey_set")
    assert len({passkey["userHandle"] for passkey in device.passkeys}) == 2

    device.remove()
    shop.wait_for_event("hold.released", seller_id=seller)
    phone.open("/withdraw", "withdraw.title")
    phone.tab.get_by_role("radio", name="NL91").check()
    review(phone, "100")
    confirm(phone, SECRET)
    phone.sees("withdraw.done")
    paid = shop.wait_for_event("payout.settled", seller_id=seller, amount=10_000)
    assert system.accepted_by_bank(paid.data["end_to_end_id"]) == 1


def test_a_withdrawal_that_is_reloaded_and_confirmed_again_pays_once(
    open_tab, system, page, shop, funded_sellers
):
    seller = funded_sellers[0]
    phone = Phone(open_tab, page.url, page.a_link(shop, seller))
    phone.follow("withdraw.title")
    review(phone, "30")
    worker = system.processes["payout"]
    worker.stop()
    try:
        for _ in range(2):
            with phone.tab.expect_request("**/api/requests"):
                confirm(phone, PASSWORD)
            phone.tab.reload()
            phone.sees("withdraw.unanswered")
        phone.check("43-unanswered")
        # Not even another amount makes a second payout while the first is unanswered.
        phone.follow("common.back")
        review(phone, "40")
        confirm(phone, PASSWORD)
    finally:
        worker.start()
    worker.wait_until_ready()
    phone.sees("state.paid")
    phone.tab.reload()
    phone.sees("state.paid")
    assert len({request.post_data_json["id"] for request in phone.requests if request.method == "POST"}) == 1
    assert withdrawals_of(system, seller) in ([(3_000, "accepted")], [(4_000, "accepted")])


@pytest.mark.parametrize(
    ("lost", "reloads", "language"),
    [
        ("answer", False, "en"),
        pytest.param("answer", True, "en", marks=pytest.mark.release),
        pytest.param("request", False, "de", marks=pytest.mark.release),
        pytest.param("request", True, "zh", marks=pytest.mark.release),
    ],
)
def test_account_that_is_sent_again_is_added_once(open_tab, page, shop, *, lost, reloads, language):
    seller = fresh("s")
    shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller))
    phone = Phone(open_tab, page.url, page.a_link(shop, seller, locale=language), language)
    phone.sees("balance.title")
    phone.open("/accounts/add", "accounts.add")
    phone.enter_iban("Ada Seller", "NL91 ABNA 0417 1643 00")
    with losing(phone, lost):
        phone.submit("accounts.add", PASSWORD)
        expect(phone.tab.locator(".outcome .notice.wait")).to_be_visible()
    if reloads:
        phone.tab.reload()
        phone.sees("unanswered.sent")
        phone.check("46-unanswered-account")
    phone.control("unanswered.check" if reloads else "accounts.add").click()
    phone.sees("accounts.was_added")
    expect(phone.tab.locator(".rows .title")).to_have_text(["DE89…3000", "NL91…4300"])


@pytest.mark.release
def test_enrolment_delayed_by_a_message_replay_is_shown_as_waiting(open_tab, system, page, shop):
    phone = Phone(open_tab, page.url, page.a_link(shop, fresh("s")))
    phone.follow("enrol.title")
    phone.enter_iban("Ada Seller", IBAN)
    phone.field("password.new").fill(SECRET)
    phone.field("password.again").fill(SECRET)
    # A replay that another relay is running.
    sql(
        system,
        "INSERT INTO replays (since, reached_at, asked_by, why, leased_until)"
        " VALUES (now(), now(), 'ada', 'restored', now() + interval '1 hour')",
    )
    try:
        with phone.tab.expect_response("**/api/requests") as sent:
            phone.control("enrol.submit").click()
        assert sent.value.status == 202
        # The page's wait times out.
        phone.tab.evaluate(
            "() => { const now = performance.now.bind(performance); performance.now = () => now() + 6e4 }"
        )
        expect(phone.tab.locator(".outcome .notice.wait")).to_have_text(
            phone.text_pattern("unanswered.repeat")
        )
        phone.check("44-waiting-form")
        phone.open("/", "balance.title")
        expect(phone.tab.locator(".problem.wait")).to_have_attribute("data-cause", "request_waiting")
        expect(phone.tab.locator(".problem")).to_have_count(1)
        phone.check("45-waiting")
    finally:
        sql(system, "UPDATE replays SET state = 'finished', finished_at = now() WHERE state <> 'finished'")
    expect(phone.tab.locator(".problem")).to_have_count(0)


@pytest.mark.release
def test_a_seller_manages_accounts_and_the_password_in_chinese(open_tab, page, shop, funded_sellers):
    phone = Phone(open_tab, page.url, page.a_link(shop, funded_sellers[1], locale="zh-CN"), "zh")
    phone.follow("settings.title")
    phone.tab.get_by_text(phone.text_pattern("accounts.title")).click()
    phone.follow("accounts.add")
    phone.field("account.holder").fill("王小明 ☺")
    phone.control("account.number", "radio").check()
    phone.field("account.country").select_option("US")
    phone.field("account.code.US").fill("021000021")
    phone.control("account.number", "textbox").fill("0001 2345 6789")
    phone.control("common.continue").click()
    phone.field("password.label").fill(PASSWORD)
    phone.control("accounts.add").click()
    expect(phone.field("account.holder")).to_have_attribute("aria-invalid", "true")
    phone.check("44-refused-field")
    phone.field("account.holder").fill("王小明")
    phone.control("common.continue").click()
    phone.control("accounts.add").click()
    expect(phone.tab.get_by_text("US …6789")).to_be_visible()

    phone.follow("accounts.remove_named")
    phone.field("password.label").fill(PASSWORD)
    phone.control("accounts.remove_title").click()
    phone.sees("accounts.was_removed")
    expect(phone.tab.get_by_role("listitem")).to_have_count(1)

    phone.open("/password", "password.change")
    phone.field("password.current").fill(PASSWORD)
    phone.field("password.new").fill(SECRET)
    phone.field("password.again").fill(SECRET)
    phone.control("password.change").click()
    phone.sees("password.changed")
    phone.open("/withdraw", "withdraw.title")
    review(phone, "１２。５")  # noqa: RUF001 - as a Chinese keyboard types it
    confirm(phone, SECRET)
    phone.sees("withdraw.done")
    shop.wait_for_event("payout.settled", seller_id=funded_sellers[1], amount=1_250)


@pytest.mark.release
def test_five_wrong_passwords_lock_the_seller_and_exit_link_ends_session(
    open_tab, page, shop, funded_sellers
):
    phone = Phone(open_tab, page.url, page.a_link(shop, funded_sellers[2], locale="de"), "de")
    phone.follow("withdraw.title")
    review(phone, "12,50 €")
    for refusal in ("wrong_password", *["wrong_password_again"] * 3, "locked"):
        confirm(phone, WRONG)
        expect(phone.field("password.label")).to_have_value("")
        phone.sees(f"refusal.{refusal}")
    phone.check("45-locked")
    link = phone.control("common.exit", "link")
    expect(link).to_have_attribute("href", RETURN_URL)
    link.evaluate("link => link.addEventListener('click', event => event.preventDefault())")
    link.click()
    phone.tab.reload()
    phone.sees("expired.title")


@pytest.mark.release
def test_a_locked_seller_with_an_old_browser_recovers_and_is_paid(
    open_tab, system, page, shop, funded_sellers
):
    seller = funded_sellers[4]
    shop.withdraws(seller, 1_000, currency="EUR")
    shop.wait_for_event("payout.settled", seller_id=seller)
    for _ in range(5):
        guess = shop.withdraws(seller, 1_000, currency="EUR", password=WRONG)
        shop.wait_for_event("withdrawal.rejected", withdrawal_id=guess)
    phone = Phone(open_tab, page.url, page.a_link(shop, seller), has_x25519=False)
    phone.sees("notice.locked")
    phone.check("50-locked")
    phone.follow("forgot.title")
    phone.control("forgot.submit").click()
    phone.sees("notice.reset_requested")
    phone.check("51-reset-requested")

    event_id = system.holdfast_json("seller", "show", shop.id, seller)["password_reset_requested"]
    shop.wait_for_event("seller.reset_pending", seller_id=seller, event_id=event_id)
    reset = ("seller", "reset-password", shop.id, seller, "--event", event_id, "--why", "forgotten")
    system.holdfast(*reset, "--operator", "ada", "--identity-check", "video call")
    system.holdfast(*reset, "--operator", "ben")
    phone.tab.reload()
    phone.sees("notice.reset_open")
    phone.follow("reset.title")
    phone.field("password.new").fill(SECRET)
    phone.field("password.again").fill(SECRET)
    phone.check("52-new-password")
    phone.control("reset.submit").click()
    phone.sees("password.changed")
    withdraw_and_be_paid(phone, "90", SECRET)
    paid = shop.wait_for_event("payout.settled", seller_id=seller, amount=9_000)
    assert system.accepted_by_bank(paid.data["end_to_end_id"]) == 1


@pytest.mark.release
def test_seller_with_a_closed_account_replaces_it_and_is_paid(open_tab, system, page, shop, funded_sellers):
    seller = funded_sellers[5]
    system.bank_behaves("return_after_settling", destination=CLOSED, reason="AC04", delay_seconds=0.1)
    shop.withdraws(seller, 10_000, currency="EUR", destination_id=CLOSED)
    shop.wait_for_event("payout.returned", seller_id=seller)
    phone = Phone(open_tab, page.url, page.a_link(shop, seller))
    expect(phone.tab.locator(".problem")).to_contain_text(CATALOGUES["en"]["bank.closed"])
    phone.check("53-account-closed")
    phone.follow("accounts.add")
    phone.enter_iban("Ada Seller", "NL91 ABNA 0417 1643 00")
    phone.field("password.label").fill(PASSWORD)
    phone.control("accounts.add").click()
    phone.sees("accounts.was_added")
    phone.follow("common.back")
    phone.follow("balance.title")
    phone.sees("notice.payout_to_repeat")
    phone.check("54-account-replaced")
    withdraw_and_be_paid(phone, "100", PASSWORD)
    assert withdrawals_of(system, seller) == [(10_000, "accepted")] * 2


def set_schedule(shop, seller, schedule_id, currency):
    terms = {"schedule_id": schedule_id, "seller_id": seller, "destination_id": "d-1", "currency": currency}
    event_id, data = shop.seals(terms | {"interval": "daily"}, password=PASSWORD)
    shop.send_event("seller.schedule_set", data, event_id=event_id)
    shop.wait_for_event("seller.accepted", event_id=event_id)


def test_stopping_ends_a_schedule_that_was_changed_after_the_screen_was_opened(open_tab, page, shop):
    seller = fresh("s")
    shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller))
    sell(shop, seller, 10_000)
    set_schedule(shop, seller, "shown", "EUR")
    set_schedule(shop, seller, "dollars", "USD")
    phone = Phone(open_tab, page.url, page.a_link(shop, seller))
    phone.sees("balance.available")
    phone.open("/schedule?currency=EUR", "schedule.title")
    set_schedule(shop, seller, "changed", "EUR")
    phone.control("schedule.stop").click()
    phone.sees("schedule.none")
    stopped = "Automatic payouts in EUR have stopped. Those in USD go on."
    expect(phone.tab.locator(".notice.good")).to_have_text(stopped)
    shop.wait_for_event("seller.schedule_ended", seller_id=seller, schedule_id="changed", reason="cancelled")
    phone.check("55-schedule-stopped")


@pytest.mark.release
def test_confirmation_disappears_when_its_payout_comes_back(open_tab, system, page, shop, funded_sellers):
    system.bank_behaves("return_after_settling", destination=RETURNING, reason="AC06", delay_seconds=3)
    phone = Phone(open_tab, page.url, page.a_link(shop, funded_sellers[6]))
    phone.follow("withdraw.title")
    review(phone, "20")
    confirm(phone, PASSWORD)
    phone.sees("withdraw.done")
    phone.sees("state.returned")
    expect(phone.tab.locator(".notice.good")).to_have_count(0)


def test_request_encrypted_for_one_seller_is_refused_with_anothers_link(system, page, shop, funded_sellers):
    victim = funded_sellers[0]
    event_id = f"page-{'0' * 32}"
    data = {"amount": 100, "currency": "EUR", "destination_id": "d-1"}
    _, sealed = shop.seals(
        data | {"seller_id": victim, "withdrawal_id": event_id}, password=PASSWORD, event_id=event_id
    )
    request = {"type": "withdrawal.requested", "id": event_id, "data": data | {"sealed": sealed["sealed"]}}
    before = withdrawals_of(system, victim)
    other_shop = page.a_shop()
    other_shop.wait_for_event("seller.accepted", event_id=other_shop.enrols(victim))
    # All three have the same password and destination id.
    for token in (page.a_link(shop, funded_sellers[3]), page.a_link(other_shop, victim)):
        with visitor(page.url, token) as other:
            while (response := other.post("/api/requests", json=request)).status_code == 202:
                pass
        assert response.json()["accepted"] is False
        assert response.json()["reason"] == "invalid_data"
    assert [withdrawal for withdrawal in withdrawals_of(system, victim) if withdrawal not in before] == [
        (100, "rejected")
    ]


@pytest.mark.parametrize("has_x25519", [True, False])
def test_another_jose_library_decrypts_what_the_browser_encrypts(open_tab, page, has_x25519):
    key = generate_own_key(KeyUse.SEAL)
    content = {"password": SECRET, "amount": 10**15}
    phone = Phone(open_tab, page.url, "none", has_x25519=has_x25519)
    seal = "async ([content, key]) => (await import('/static/seal.js')).seal(content, key)"
    first, second = (phone.tab.evaluate(seal, [content, key.public_jwk]) for _ in range(2))
    assert any("/vendor/" in request.url for request in phone.requests) != has_x25519
    # A new ephemeral key and initialisation vector each time.
    assert set(first.split(".")) & set(second.split(".")) == {""}
    script = """
        import { compactDecrypt, importJWK } from "jose";
        const key = await importJWK(JSON.parse(process.argv[2]));
        const { plaintext } = await compactDecrypt(process.argv[1], key);
        process.stdout.write(plaintext);
    """
    command = ["node", "--input-type=module", "--eval", script, first, key.to_bytes().decode()]
    assert (
        json.loads(subprocess.run(command, cwd=AXE.parents[2], capture_output=True, check=True).stdout)
        == content
    )
