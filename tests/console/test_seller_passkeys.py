"""Passkeys on the seller page, with Chromium's virtual authenticator and a whole running system."""

import re
import secrets
import uuid

import pytest
from playwright.sync_api import expect

from schemas.fields import MAX_PASSKEY_LENGTH
from tests.console.passkey_providers import KEEPS_ATTESTATION, NEEDS_RP_ID, NEEDS_SHORT_NAMES, WEB_VIEW
from tests.console.seller_browser import CATALOGUES, Authenticator, Phone
from tests.console.seller_steps import IBAN, SECRET, WRONG, losing, sell, withdraw_and_be_paid
from tests.workflow_support.outsider import PASSWORD, fresh
from tests.workflow_support.passkeys import Device
from tests.workflow_support.seller_page import serving_page, visitor
from tests.workflow_support.system import sql

SECOND_IBAN = "NL91 ABNA 0417 1643 00"
WITHOUT_PASSKEYS = "delete window.PublicKeyCredential"
# The strictest rule for user activation: one prompt for each tap, and none once the page has waited.
ONE_PROMPT_A_TAP = """() => {
    let isActive = false;
    addEventListener("click", () => { isActive = true; setTimeout(() => { isActive = false }) }, true);
    const { fetch } = window;
    window.fetch = (...given) => { isActive = false; return fetch(...given) };
    for (const method of ["create", "get"]) {
        const native = navigator.credentials[method].bind(navigator.credentials);
        navigator.credentials[method] = async (options) => {
            if (!isActive) throw new DOMException("No user gesture", "NotAllowedError");
            isActive = false;
            return native(options);
        };
    }
}"""
ONLY_ALGORITHM = """wanted => {
    const create = navigator.credentials.create.bind(navigator.credentials);
    navigator.credentials.create = async ({ publicKey }) => {
        const pubKeyCredParams = publicKey.pubKeyCredParams.filter(one => one.alg === wanted);
        const made = await create({ publicKey: { ...publicKey, pubKeyCredParams } });
        window.algorithm = made.response.getPublicKeyAlgorithm();
        return made;
    };
}"""


@pytest.fixture(scope="module")
def shop(page):
    return page.a_shop("--require-passkey", "--scheduled-payouts")


@pytest.fixture
def visit(open_tab, page):
    phones = []

    def visit(shop, seller, language="en", url=page.url):
        phone = Phone(open_tab, url, page.a_link(shop, seller, locale=language), language, also_at=[page.url])
        phones.append(phone)
        phone.sees("balance.title")
        return phone

    yield visit
    for phone in phones:
        phone.tab.context.close()
    assert [error for phone in phones for error in phone.errors] == []


def enrol_by_queue(shop, seller, **more):
    shop.wait_for_event("seller.accepted", event_id=shop.enrols(seller, **more))


def earn(system, shop, seller):
    system.buyers_pay(sell(shop, seller, 10_000))
    shop.wait_for_event("hold.released", seller_id=seller)


def set_term(system, shop, option):
    system.holdfast("shop", "update", shop.id, option)


def fill_enrolment(phone):
    phone.open("/enrol", "enrol.title")
    phone.enter_iban("Ada Seller", IBAN)
    phone.choose_password(PASSWORD)


def enrol(phone):
    device = Authenticator(phone)
    fill_enrolment(phone)
    phone.control("enrol.submit").click()
    phone.sees("enrol.done")
    return device


def add_account(phone, password=PASSWORD, outcome="accounts.was_added"):
    phone.open("/accounts/add", "accounts.add")
    phone.enter_iban("Ada Seller", SECOND_IBAN)
    phone.submit("accounts.add", password)
    phone.sees(outcome)


def reset(system, shop, seller, phone):
    phone.follow("passkey.lost")
    phone.sees("forgot.choose_both")
    phone.check("70-lost")
    phone.control("forgot.submit").click()
    phone.sees("notice.reset_requested")
    command = ("seller", "reset-password", shop.id, seller, "--event", phone.sent[-1]["id"], "--why", "lost")
    system.holdfast(*command, "--operator", "ada", "--identity-check", "video call")
    system.holdfast(*command, "--operator", "ben")
    phone.open("/password", "reset.title")
    phone.choose_password(SECRET)


@pytest.mark.parametrize("language", CATALOGUES)
def test_a_cancelled_prompt_sends_nothing_and_loses_no_input(visit, shop, language):
    phone = visit(shop, fresh("s"), language)
    device = Authenticator(phone)
    fill_enrolment(phone)
    phone.sees("passkey.explanation")
    with device.refusing():
        phone.control("enrol.submit").click()
        phone.sees("passkey.not_created")
    phone.check("60-enrolment-cancelled")
    assert phone.sent == []
    phone.control("enrol.submit").click()
    phone.sees("enrol.done")

    with device.refusing():
        add_account(phone, outcome="passkey.not_confirmed")
    phone.check("61-account-cancelled")
    # What is signed is what the form says now.
    phone.control("account.change").click()
    phone.enter_iban("Ada Seller", "AT61 1904 3002 3457 3201")
    phone.control("accounts.add").click()
    expect(phone.tab.locator(".rows .title")).to_have_text(["DE89…3000", "AT61…3201"])


@pytest.mark.parametrize("language", CATALOGUES)
def test_an_enrolled_seller_reviews_the_accounts_before_the_first_passkey(visit, system, page, language):
    shop = page.a_shop()
    seller = fresh("s")
    enrol_by_queue(shop, seller)
    sell(shop, seller, 10_000)
    phone = visit(shop, seller, language)
    add_account(phone)
    set_term(system, shop, "--require-passkey")
    Authenticator(phone)
    phone.open("/", "balance.title")
    phone.sees("passkey.none")
    phone.check("62-balance")
    phone.open("/accounts/add", "accounts.add")
    phone.sees("passkey.needed")
    phone.follow("passkey.set_up")
    expect(phone.tab.get_by_role("listitem")).to_have_count(2)
    phone.check("63-first-passkey")
    phone.tab.get_by_role("link", name="NL91").click()
    phone.sees("accounts.remove_effects")
    phone.submit("accounts.remove_title", PASSWORD)
    phone.sees("passkey.accounts")
    expect(phone.tab.get_by_role("listitem")).to_have_count(1)
    phone.submit("passkey.create", WRONG)
    phone.sees("refusal.wrong_password")
    phone.submit("passkey.create", PASSWORD)
    phone.sees("passkey.done")
    phone.open("/settings", "settings.title")
    phone.check("64-settings")
    phone.tab.get_by_text(phone.text_pattern("passkey.since")).click()
    phone.sees("passkey.scope")
    phone.check("65-passkey")
    add_account(phone)


def test_enrolled_seller_still_needs_the_passkey_after_the_shop_stops_requiring_one(visit, system, page):
    shop = page.a_shop("--require-passkey", "--scheduled-payouts")
    seller = fresh("s")
    sell(shop, seller, 10_000)
    phone = visit(shop, seller)
    enrol(phone)
    set_term(system, shop, "--no-require-passkey")
    shop.wait_for_event("seller.rejected", event_id=shop.enrols(seller), reason="passkey_required")
    add_account(phone)
    phone.follow("accounts.remove_named")
    phone.submit("accounts.remove_title", PASSWORD)
    phone.sees("accounts.was_removed")
    phone.open("/schedule/edit", "schedule.title")
    phone.submit("schedule.save", PASSWORD)
    phone.sees("schedule.saved")
    phone.open("/password", "password.change")
    phone.field("password.current").fill(PASSWORD)
    phone.choose_password(SECRET)
    phone.control("password.change").click()
    phone.sees("password.changed")
    phone.open("/passkey/replace", "passkey.replace")
    for password, outcome in ((PASSWORD, "refusal.wrong_password"), (SECRET, "passkey.replaced")):
        phone.submit("passkey.create_new", password)
        phone.control("passkey.approve").click()
        phone.sees(outcome)


def test_shop_without_the_passkey_requirement_shows_no_passkey(visit, page):
    shop = page.a_shop("--scheduled-payouts")
    seller = fresh("s")
    sell(shop, seller, 10_000)
    phone = visit(shop, seller)
    assert enrol(phone).passkeys == []
    for path, title in {
        "/passkey/replace": "settings.title",
        "/": "balance.title",
        "/accounts/add": "accounts.add",
        "/password": "password.change",
        "/schedule/edit": "schedule.title",
        "/forgot?lost=passkey": "forgot.title",
    }.items():
        phone.open(path, title)
        assert "passkey" not in phone.tab.locator("body").text_content().lower()


@pytest.mark.parametrize("language", CATALOGUES)
def test_seller_moves_to_a_new_phone_with_the_old_passkeys_approval(visit, shop, language):
    seller = fresh("s")
    old = visit(shop, seller, language)
    old_passkeys = enrol(old).passkeys
    new = visit(shop, seller, language)
    device = Authenticator(new)
    new.open("/passkey/replace", "passkey.replace")
    new.submit("passkey.create_new", PASSWORD)
    new.sees("passkey.created")
    new.check("66-replace")
    new.control("passkey.approve").click()
    new.sees("passkey.not_confirmed")
    nearby = Authenticator(new, "usb", old_passkeys)
    new.control("passkey.approve").click()
    new.sees("passkey.replaced")
    nearby.remove()
    assert len(device.passkeys) == 1
    add_account(new)
    add_account(old, outcome="passkey.not_confirmed")


@pytest.mark.parametrize("language", CATALOGUES)
def test_every_passkey_replacement_attempt_warns_not_to_overwrite_the_current_passkey(visit, shop, language):
    phone = visit(shop, fresh("s"), language)
    device = enrol(phone)
    phone.open("/passkey/replace", "passkey.replace")
    warning = phone.tab.get_by_text(phone.text_pattern("passkey.keep_current"))
    for password, outcome in ((WRONG, "refusal.wrong_password"), (PASSWORD, "passkey.replaced")):
        expect(warning).to_be_visible()
        phone.check(f"76-replace-warning-before-{outcome}")
        phone.submit("passkey.create_new", password)
        phone.sees("passkey.created")
        expect(warning).to_be_hidden()
        phone.control("passkey.approve").click()
        phone.sees(outcome)
    # With `excludeCredentials` the device would have refused the second and third.
    assert len(device.passkeys) == 3


@pytest.mark.parametrize(
    "provider",
    [(KEEPS_ATTESTATION, False), (KEEPS_ATTESTATION, True), (NEEDS_RP_ID,)],
    ids=["long attestation", "long attestation at the end", "needs rp.id"],
)
def test_nonstandard_passkey_provider_registers_and_signs(visit, shop, provider):
    phone = visit(shop, fresh("s"))
    phone.tab.evaluate(*provider)
    enrol(phone)
    add_account(phone)


@pytest.mark.parametrize(
    ("name", "language"),
    [("Acme Market Europe", "en"), ("🌸" * 4 + "杭州手工艺品市场" * 4, "zh")],
    ids=["ASCII", "several bytes a character"],
)
def test_passkey_name_is_shortened_to_64_bytes_but_keeps_its_timestamp(visit, page, name, language):
    shop = page.a_shop("--require-passkey", name=name)
    seller = str(uuid.uuid4())
    phone = visit(shop, seller, language)
    phone.tab.evaluate(NEEDS_SHORT_NAMES)
    enrol(phone)
    shown = phone.tab.evaluate("user.name")
    assert re.fullmatch(rf"{seller[:8]}\S*… \({name[:4]}.*\) [\d/]+,? \d+:\d\d:\d\d(\s[AP]M)?", shown)


@pytest.mark.parametrize("language", CATALOGUES)
def test_passkey_failure_in_a_web_view_advises_using_a_browser(visit, shop, language):
    seller = fresh("s")
    app = visit(shop, seller, language)
    app.tab.evaluate(WEB_VIEW)
    fill_enrolment(app)
    app.control("enrol.submit").click()
    app.sees("passkey.no_prompt_to_create")
    app.check("77-web-view-enrolment")
    enrol(visit(shop, seller, language))
    # The first prompt follows a call to the server, so its failure may only mean that it came too late.
    add_account(app, outcome="passkey.tap_again")
    app.check("78-tap-again")
    app.control("accounts.add").click()
    app.sees("passkey.no_prompt_to_confirm")
    app.check("79-web-view-account")
    assert app.sent == []


def test_browser_that_allows_one_prompt_per_tap_asks_for_another_tap(visit, shop):
    phone = visit(shop, fresh("s"))
    phone.tab.evaluate(ONE_PROMPT_A_TAP)
    enrol(phone)
    phone.open("/passkey/replace", "passkey.replace")
    phone.submit("passkey.create_new", PASSWORD)
    for outcome in ("passkey.tap_again", "passkey.replaced"):
        phone.control("passkey.approve").click()
        phone.sees(outcome)


@pytest.mark.parametrize("algorithm", [-8, -257], ids=["EdDSA", "RS256"])
def test_eddsa_or_rs256_passkey_can_be_registered_and_used(visit, shop, algorithm):
    phone = visit(shop, fresh("s"))
    phone.tab.evaluate(ONLY_ALGORITHM, algorithm)
    enrol(phone)
    assert phone.tab.evaluate("algorithm") == algorithm
    add_account(phone)


def test_the_longest_registration_and_signature_fit_one_request(system, page):
    shop = page.a_shop()
    seller = fresh("s")
    enrol_by_queue(shop, seller)
    set_term(system, shop, "--require-passkey")
    old = Device(page.url)
    new = Device(page.url)
    new.credential_id = secrets.token_bytes(1_023)
    with visitor(page.url, page.a_link(shop, seller)) as client:
        for device in (old, new):
            event_id = f"page-{secrets.token_hex(16)}"
            # Browsers may add fields to the client data.
            passkey = device.register(event_id, more="x" * 1_700)
            _, data = shop.seals(
                {"seller_id": seller}, password=PASSWORD, new_passkey=passkey, event_id=event_id
            )
            signature = old.sign(data["sealed"], more="x" * 2_800)
            data = {"sealed": data["sealed"], "passkey_signature": signature}
            request = {"type": "seller.passkey_set", "id": event_id, "data": data}
            while (response := client.post("/api/requests", json=request)).status_code == 202:
                pass
            assert response.json() == {"accepted": True}
    assert min(len(passkey), len(signature)) > MAX_PASSKEY_LENGTH - 100


@pytest.mark.parametrize("lost", ["request", "answer"])
def test_an_unanswered_request_is_repeated_unchanged(visit, shop, lost):
    phone = visit(shop, fresh("s"))
    device = Authenticator(phone)
    fill_enrolment(phone)
    with losing(phone, lost):
        phone.control("enrol.submit").click()
        phone.sees("unanswered.repeat")
    expect(phone.field("password.new")).to_be_disabled()
    phone.check("67-unanswered")
    phone.control("enrol.submit").click()
    phone.sees("enrol.done")
    assert len(device.passkeys) == 1

    with losing(phone, lost):
        add_account(phone, WRONG, "unanswered.repeat")
    phone.control("accounts.add").click()
    phone.sees("refusal.wrong_password")
    with losing(phone, lost):
        phone.submit("accounts.add", PASSWORD)
        phone.sees("unanswered.repeat")
    phone.control("accounts.add").click()
    expect(phone.tab.get_by_role("listitem")).to_have_count(2)
    assert len({str(body) for body in phone.sent}) == 3


def test_a_reload_does_not_create_a_second_passkey(visit, shop):
    phone = visit(shop, fresh("s"))
    device = Authenticator(phone)
    fill_enrolment(phone)
    with losing(phone, "request"):
        phone.control("enrol.submit").click()
        phone.sees("unanswered.repeat")
    stored = phone.tab.evaluate("JSON.stringify(sessionStorage)")
    assert [secret for secret in (PASSWORD, IBAN) if secret in stored] == []
    phone.tab.reload()
    phone.sees("unanswered.sent")
    phone.check("68-reloaded")
    phone.control("unanswered.check").click()
    phone.sees("enrol.done")
    assert len(device.passkeys) == 1
    add_account(phone)


@pytest.mark.parametrize("language", CATALOGUES)
def test_reset_after_a_lost_phone_sets_a_new_password_and_passkey(visit, system, shop, language):
    seller = fresh("s")
    phone = visit(shop, seller, language)
    enrol(phone).remove()
    Authenticator(phone)
    phone.open("/passkey", "passkey.title")
    reset(system, shop, seller, phone)
    phone.check("71-reset")
    phone.control("reset.submit").click()
    phone.sees("reset.both_done")
    add_account(phone, SECRET)


def test_seller_whose_prompt_fails_after_a_reset_continues_without_a_passkey(visit, system, shop):
    seller = fresh("s")
    phone = visit(shop, seller)
    with enrol(phone).refusing():
        phone.open("/passkey", "passkey.title")
        reset(system, shop, seller, phone)
        phone.control("reset.submit").click()
        phone.sees("passkey.not_created")
        phone.control("reset.without_passkey", "radio").check()
        phone.control("reset.submit").click()
        phone.sees("password.changed")
    phone.open("/passkey", "passkey.set_up")


def test_device_without_passkey_support_can_still_withdraw_and_reset(visit, system, shop):
    seller = fresh("s")
    phone = visit(shop, seller)
    phone.tab.evaluate(WITHOUT_PASSKEYS)
    phone.open("/enrol", "enrol.title")
    phone.sees("passkey.unsupported")
    phone.check("72-unsupported-enrolment")
    enrol(visit(shop, seller))
    earn(system, shop, seller)
    phone.open("/accounts/add", "accounts.add")
    expect(phone.tab.locator(".notice")).to_contain_text(CATALOGUES["en"]["passkey.can_withdraw"])
    phone.open("/", "balance.title")
    withdraw_and_be_paid(phone, "100", PASSWORD)

    system.buyers_pay(sell(shop, seller, 5_000))
    phone.open("/passkey", "passkey.title")
    reset(system, shop, seller, phone)
    phone.sees("passkey.unsupported")
    phone.check("73-unsupported-reset")
    phone.control("reset.submit").click()
    phone.sees("password.changed")
    withdraw_and_be_paid(phone, "50", SECRET)


def test_page_opened_by_ip_address_links_to_localhost_for_passkeys(visit, page, shop):
    address = page.url.replace("localhost", "127.0.0.1")
    enrol(visit(page.a_shop(), fresh("s"), url=address))
    phone = visit(shop, fresh("s"), url=address)
    phone.open("/enrol", "enrol.title")
    phone.sees("passkey.other_address")
    phone.check("74-other-address")
    phone.control("passkey.continue_at").click()
    phone.sees("notice.not_enrolled")
    enrol(phone)


def test_page_without_a_host_name_explains_that_passkeys_fail_at_its_address(visit, system, shop):
    seller = fresh("s")
    enrol(visit(shop, seller))
    with serving_page(system.environment["HOLDFAST_DATABASE_URL"], system.broker_url) as address:
        phone = visit(shop, fresh("s"), url=address)
        phone.open("/enrol", "enrol.title")
        phone.sees("passkey.bad_address")
        # A reset would not help here.
        phone = visit(shop, seller, url=address)
        phone.open("/accounts/add", "accounts.add")
        expect(phone.tab.locator(".notice")).to_contain_text("on any device")


def test_passkey_of_an_earlier_host_name_is_explained_and_can_be_reset(visit, system, shop):
    seller = fresh("s")
    phone = visit(shop, seller)
    enrol(phone)
    sql(system, f"UPDATE sellers SET passkey_host = 'pay.example.com' WHERE seller_id = '{seller}'")
    for path, title in (("/accounts/add", "accounts.add"), ("/passkey", "passkey.title")):
        phone.open(path, title)
        expect(phone.tab.locator(".notice")).to_contain_text("made for pay.example.com")
    phone.check("75-other-host")
    reset(system, shop, seller, phone)
    phone.control("reset.submit").click()
    phone.sees("reset.both_done")
    add_account(phone, SECRET)
