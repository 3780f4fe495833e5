"""Forms come from the typed commands, and do what their commands do."""

import base64
import html
import re

import pytest

from accounting.errors import BadUsage
from holdfast.approvals.api import Operator
from holdfast.cli.app import main
from holdfast.console.forms.catalogue import FORMS
from holdfast.console.forms.fields import FieldKind, read_typed
from holdfast.office.bank.files.left_out_commands import FailLeftOutPayments
from infra.settings import Settings
from tests.integration.holdfast.console.chores import a_credit
from tests.integration.holdfast.console.office import open_office, text_of, value_of
from tests.integration.workers.payout.identity.verification.verification_support import require
from tests.workflow_support.events import order_paid
from tests.workflow_support.harness import database_engine
from tests.workflow_support.shops import HandlerShop, start_periods_at_delivery

SELLER = "shop=lantern&seller=s-4"


@pytest.fixture(scope="module")
def office(database_url, broker_url):
    with open_office(database_url, broker_url) as office, pytest.MonkeyPatch.context() as patch:
        patch.setenv("HOLDFAST_BROKER_URL", broker_url)
        assert main(["topology", "apply"]) == 0
        yield office


@pytest.fixture
def finish(office, ada, ben):
    """Return a function with which ada runs a form, and ben approves it if it becomes a proposal."""

    def finish(path, **form):
        response = ada.run(f"/actions/{path}", office.ada.password, why="a test", **form)
        if response.url.path == "/proposal":
            response = ben.approve(response.url.params["id"], office.ben.password)
        assert response.status_code == 200, text_of(response)
        assert 'role="status"' in response.text, text_of(response)
        return text_of(response)

    return finish


def test_every_form_enforces_its_required_fields_and_shows_no_command_line_terms(ada):
    for name, form in FORMS.items():
        required = {option for option, field in form.kind.model_fields.items() if field.is_required()}
        assert required <= {field.option for field in form.fields}, name
        assert {*form.omit, *form.either, *form.labels} <= form.kind.model_fields.keys(), name
        text = ada.read(f"/actions/{name}")
        assert not re.search(r"stdin|[Mm]inor units|repeatable|(?<!\S)--[a-z]", text), text
        refused = ada.submit(f"/actions/{name}")
        assert refused.status_code == 422, name
        assert "fill it in" in refused.text, name


@pytest.mark.parametrize("typed", ["1234.5", "1,234.50", "1234.50 EUR"])
def test_an_amount_may_be_typed_as_the_console_prints_it(ada, typed):
    review = ada.submit(f"/actions/clawback?{SELLER}", amount=typed, currency="eur", why="x")
    assert "Amount 1,234.50 EUR" in text_of(review)


@pytest.mark.parametrize(
    ("path", "form", "message"),
    [
        (f"clawback?{SELLER}", {"amount": "1,234", "currency": "EUR"}, "write it like 10.50"),
        (f"clawback?{SELLER}", {"amount": "5 USD", "currency": "EUR"}, "write it like 10.50"),
        (f"seller-limits?{SELLER}", {"per_day": "5"}, "Per day in no currency"),
        (
            "shop-terms?shop=lantern",
            {"fee_bps": "2.5"},
            "Fee (basis points): Input should be a valid integer",
        ),
        ("suspense-debit?bank=sim&entry=L-902", {}, "Give “Reversed entry” or “No reversal”"),
        ("withdrawal-resolve?shop=lantern&withdrawal=w-1", {"evidence": "x"}, "The bank paid it: fill it in"),
        ("dispute-resolve?shop=lantern&dispute=d-1", {"parts.s-2": "1.234"}, "EUR has 2 digits"),
    ],
)
def test_an_error_names_the_field_by_its_label(ada, path, form, message):
    response = ada.submit(f"/actions/{path}", why="x", **form)
    assert response.status_code == 422, text_of(response)
    assert message in text_of(response), text_of(response)


def test_form_ignores_tampered_record_id_and_keeps_input_on_going_back(ada):
    typed = {"amount": "1.00", "currency": "EUR", "why": "c d"}
    review = ada.submit("/actions/clawback?shop=lantern&seller=s-1", seller="s-2", **typed)
    assert "Seller s-1" in text_of(review)
    form = ada.get(html.unescape(re.search(r'href="([^"]*)">Change', review.text)[1]))
    assert {name: value_of(form, name) for name in typed} == typed
    assert ada.submit("/confirm", token=value_of(review, "token")).status_code == 409


def test_confirmation_spells_out_what_an_empty_field_means(ada):
    review = ada.submit("/actions/seller-limits?shop=lantern", currency="EUR", per_day="1", why="x")
    assert "Seller All sellers" in text_of(review)
    assert "Refund Nothing" in text_of(
        ada.submit("/actions/dispute-resolve?shop=lantern&dispute=d-1", why="x")
    )


def test_deliveries_are_recorded_from_an_orders_page(office, ada, finish):
    shop = HandlerShop(office.harness)
    start_periods_at_delivery(office.harness, shop.id)
    first, second = (shop.order()["order_id"] for _ in range(2))
    page = f"/order?shop={shop.id}&id={first}"
    [form] = re.findall(r'href="/actions/(order-record-delivery[^"]*)"', ada.get(page).text)
    assert first in ada.read(f"/actions/{html.unescape(form)}")

    finish(html.unescape(form), order=f"{first}\n{second}")
    delivered = "SELECT count(delivered_at) FROM holds WHERE shop_id = :shop"
    assert office.harness.value(delivered, shop=shop.id) == 2
    assert "Record the delivery" not in ada.read(page)
    assert "by ada, approved by ben" in ada.read(page)


def delivered_orders(office, shop):
    query = "SELECT order_id FROM holds WHERE shop_id = :shop AND delivered_at IS NOT NULL"
    return {row.order_id for row in office.harness.execute(query, shop=shop.id)}


def test_spaces_in_an_id_are_kept_and_shown(office, ada, finish):
    shop = HandlerShop(office.harness)
    start_periods_at_delivery(office.harness, shop.id)
    for order_id in ("x-1", "x-1 ", " x-1"):
        shop.order(order_id=order_id)
    form = f"order-record-delivery?shop={shop.id}"
    assert ">x-1 &#10;</textarea>" in ada.get(f"/actions/{form}&order=x-1+").text
    assert "Orders x-1␣, ␣x-1" in text_of(ada.submit(f"/actions/{form}", order="x-1 \r\n x-1\r\n", why="x"))
    finish(form, order="x-1 \r\n")
    assert delivered_orders(office, shop) == {"x-1 "}

    refused = ada.submit(f"/actions/{form}", order="x-1  ", why="x")
    assert "The spaces in x-1␣␣ count as part of it." in text_of(refused)
    found = ada.get("/search", params={"q": f"{shop.id}/x-1 "})
    assert "id=x-1+" in found.text


def test_every_option_that_takes_an_id_keeps_its_spaces():
    names = {
        "order",
        "seller",
        "entry",
        "lines",
        "line",
        "file",
        "refund",
        "dispute",
        "withdrawal",
        "payment",
    }
    names |= {"destination", "settlement", "claim", "credit", "loss", "reference"}
    for form in FORMS.values():
        for field in form.fields:
            if field.name in names and field.kind in {FieldKind.TEXT, FieldKind.LIST}:
                assert read_typed(field, {field.name: " a "}) == " a ", f"{form.slug}: {field.name}"


def test_form_takes_500_deliveries_with_the_longest_ids(office, finish):
    shop = HandlerShop(office.harness)
    start_periods_at_delivery(office.harness, shop.id)
    # Both a form and JSON escape the quotation mark.
    order_ids = [str(number).ljust(64, '"') for number in range(500)]
    office.harness.send_orders(*(order_paid(shop.id, shop.order_data(order_id=id_)) for id_ in order_ids))
    finish(f"order-record-delivery?shop={shop.id}", order="\r\n".join(order_ids))
    assert delivered_orders(office, shop) == set(order_ids)


def test_form_takes_a_tick_for_each_payment_of_a_large_file(ada):
    ticks = {f"payment.{number:032x}": "on" for number in range(10_000)}
    refused = ada.submit("/actions/bank-files-left-out?file=F1", evidence="deleted", why="x", **ticks)
    assert "F1 is no payment file" in text_of(refused)
    assert ada.submit("/bank/payees?id=F1", left_out="0" * 33 * 10_000).status_code == 409


def test_request_that_is_too_long_to_store_is_refused_with_its_cause(office):
    payments = [f"{number:032x}" for number in range(30_000)]
    command = FailLeftOutPayments(file="F1", payment=payments, evidence="deleted")
    with database_engine(office.ada.url) as engine, pytest.raises(BadUsage, match="--payment is too long"):
        Operator(engine, Settings.model_construct()).submit(command)


def test_limits_are_set_shown_and_removed(office, ada, finish):
    limits = "SELECT per_withdrawal_minor, per_day_minor FROM withdrawal_limits WHERE seller_id = :seller"
    finish(f"seller-limits?{SELLER}", currency="EUR", per_withdrawal="100", per_day="0")
    assert office.harness.execute(limits, seller="s-4") == [(10_000, 0)]
    assert "Limit now 100.00 EUR per withdrawal" in ada.read(f"/actions/seller-limits?{SELLER}")
    finish(f"seller-limits?{SELLER}", currency="EUR", per_day="None")
    assert office.harness.execute(limits, seller="s-4") == [(10_000, None)]
    finish("shop-limits?shop=lantern", currency="JPY", per_day="5000")
    assert office.harness.execute(limits, seller="") == [(None, 5_000)]


def test_a_holdback_is_set_and_shown(office, ada, finish):
    terms = {"minimum": "5", "holdback": "20.50", "holdback_bps": "250", "holdback_days": "30"}
    finish("seller-limits?shop=lantern", currency="CHF", **terms)
    stored = office.harness.execute("SELECT * FROM withdrawal_terms WHERE currency = 'CHF'")
    assert stored == [("lantern", "", "CHF", 500, 2_050, 250, 30)]
    assert "Holdback for each seller 20.50 CHF" in ada.read(f"/actions/seller-limits?{SELLER}")
    assert "2.5% of the releases in the last 30 days" in ada.read("/shop?id=lantern")


def test_new_shops_form_requires_the_period_and_preselects_none(ada):
    [link] = re.findall(r'href="(/actions/shop-create[^"]*)"', ada.get("/shops").text)
    assert " selected" not in ada.get(link).text
    assert "Period starts: fill it in." in ada.submit(link, shop="yew", why="new").text


def test_shop_can_be_added_keyed_changed_suspended_and_resumed(office, ada, finish):
    def terms():
        return office.harness.execute(
            "SELECT state, protection_days, fee_bps FROM shops WHERE shop_id = 'elm'"
        )

    finish(
        "shop-create", shop="elm", period_starts="delivery", protection_days="7", fee_bps="150", prefix="ELM"
    )
    key = base64.b64encode(bytes.fromhex("58" + "66" * 31)).decode()
    finish("shop-key-add?shop=elm", ed25519=key, **{"scope.orders": "on"})
    assert office.harness.value("SELECT postpone_days FROM shops WHERE shop_id = 'elm'") == 60
    assert "Fee: 1.5%" in ada.read("/actions/shop-terms?shop=elm")
    finish("shop-terms?shop=elm", fee_bps="0")
    finish("shop-suspend?shop=elm")
    assert terms() == [("suspended", 7, 0)]
    finish("shop-resume?shop=elm")
    assert terms() == [("active", 7, 0)]


def test_shop_terms_form_enables_keeps_and_disables_the_passkey_requirement(office, ada, finish):
    shop = office.harness.a_shop()
    form = f"shop-terms?shop={shop}"
    finish(form, require_passkey="yes")
    finish(form, fee_bps="30", require_passkey="")
    assert "Require passkey: yes" in ada.read(f"/actions/{form}")
    assert "Passkey for a new account Required" in ada.read(f"/shop?id={shop}")
    finish(form, require_passkey="no")
    page = ada.read(f"/shop?id={shop}")
    for phrase in (
        "Passkey for a new account Not required",
        "Passkeys required",
        "Passkey requirement ended",
    ):
        assert phrase in page


def test_a_password_is_reset_and_a_destination_removed(office, finish):
    harness = office.harness
    request = harness.platform("lantern").enrols("s-4", password="a password that is new")
    harness.send_seller_requests(request)
    event = harness.value("SELECT event_id FROM inbox ORDER BY received_at DESC LIMIT 1")
    finish(f"seller-reset-password?{SELLER}", event=event)
    assert harness.value("SELECT valid_until FROM password_resets") is not None
    destination = harness.value("SELECT destination_id FROM destinations WHERE seller_id = 's-4'")
    finish(f"seller-destination-remove?{SELLER}&destination={destination}")
    assert harness.value("SELECT removed_at FROM destinations WHERE seller_id = 's-4'") is not None


def test_console_asks_for_confirmation_again_if_the_data_changed_since_the_preview(office, ada, finish):
    review = ada.submit("/actions/clawback?shop=lantern&seller=s-2", amount="3", currency="EUR", why="stale")
    finish("clawback?shop=lantern&seller=s-2", amount="1", currency="EUR")
    again = ada.submit("/confirm", token=value_of(review, "token"))
    assert again.status_code == 409
    assert "The facts have changed" in again.text
    booked = "SELECT amount_minor FROM claims WHERE reason = 'stale'"
    assert office.harness.execute(booked) == []
    ada.submit("/confirm", token=value_of(again, "token"))
    assert office.harness.execute(booked) == [(300,)]


def test_suspense_credit_can_repay_a_sellers_debt(office, ada, finish):
    available = office.harness.value("SELECT available_minor FROM available_balances WHERE seller_id = 's-5'")
    finish("clawback?shop=lantern&seller=s-5", amount=f"{(available + 3_000) / 100:.2f}", currency="EUR")
    a_credit(office.harness, "L-950", 2_000)
    path = "suspense-repay?bank=sim&entry=L-950&shop=lantern&seller=s-5"
    assert "In suspense 20.00 EUR Withdrawable 0.00 EUR Debt 30.00 EUR" in ada.read(f"/actions/{path}")
    finish(path)
    assert "Debt 10.00 EUR" in ada.read(f"/actions/{path}")


def test_reviewer_can_compare_names_from_the_confirmation_page(office, ada, sam):
    harness = office.harness
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=10_000)
    require(harness, platform)
    harness.send_seller_requests(platform.verdict(seller, name="Eve <b>Stranger"))
    harness.seller_withdraws(platform.withdraws(seller, 100, withdrawal_id="w"))
    review = ada.submit(f"/actions/approve-withdrawal?shop={platform.shop}&withdrawal=w", why="checked")
    assert "Stranger" not in review.text
    button = html.unescape(re.search(r'action="(/names[^"]*)"', review.text)[1])
    assert html.escape(button) in ada.get(f"/withdrawal?shop={platform.shop}&id=w").text
    assert "Verified name Eve <b>Stranger Holder of" in text_of(ada.submit(button))
    assert "needs the role finance" in text_of(sam.submit(button))
    proposal = ada.submit("/confirm", token=value_of(review, "token"), password=office.ada.password)
    assert proposal.url.path == "/proposal"
    assert html.escape(button) in proposal.text
