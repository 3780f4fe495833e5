"""A buyer who follows an order's payment instructions funds that order."""

import re

import pytest
import zxingcpp

from accounting.errors import CommandFailed
from banks.iso20022.profile import read_profile
from holdfast.gateway.problems import Problem
from holdfast.gateway.reads import READS
from holdfast.office.bank.accounts.commands import AddBankAccount, ChooseReceivingAccount, EndBankAccount
from holdfast_client import creditor_reference
from infra.postgres.roles import role_name
from tests.integration.workers.query.query_support import query_tools, send_query
from tests.workflow_support.cards import CardShop
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    fresh,
    order_cancelled,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.iso_connector import PROFILE, Bank
from tests.workflow_support.iso_files import OURS
from tests.workflow_support.statement_files import entry, statement, tx
from workers.query.service.payment_instructions import find_payment_instructions
from workers.query.service.snapshots import Snapshots

HOLDER = "Müller & Söhne <Treuhand>"


@pytest.fixture(autouse=True)
def _accounts(harness):
    harness.execute("INSERT INTO banks (bank_id) VALUES ('haus'), ('sim') ON CONFLICT DO NOTHING")
    harness.execute("UPDATE bank_accounts SET receives_currency = NULL")
    register(harness, OURS)


def register(harness, account, currency="EUR", purpose="clients"):
    execute(harness, AddBankAccount(bank="haus", account=account, currency=currency, purpose=purpose))
    return account


def choose(harness, account=OURS, **changes):
    given = {"bank": "haus", "currency": "EUR", "holder": HOLDER, "bic": "byladem1001", "why": "agreed"}
    execute(harness, ChooseReceivingAccount(account=account, **given | changes))


def place(harness, shop, **changes):
    order = order_data(**{"currency": "EUR"} | changes)
    harness.send_orders(order_paid(shop, order))
    return order


def status(harness, shop, order):
    return send_query(
        harness, query_tools(harness), shop, "order.status_requested", order_id=order["order_id"]
    ).data


def get(harness, shop, order):
    route = READS["/v1/payment-instructions"]
    with Snapshots(harness.engine, harness.engine, max_age_seconds=30).open() as snapshot:
        snapshot.connection.exec_driver_sql(f"SET LOCAL ROLE {role_name('api')}")
        found = route.read(snapshot, shop, route.query(order_id=order["order_id"]), None)
    return found.model_dump(mode="json", exclude_none=True)


def instructions(harness, shop, order):
    """Return what AMQP reports, after checking that HTTP agrees."""
    reported = status(harness, shop, order).get("payment_instructions")
    if reported is None:
        with pytest.raises(Problem):
            get(harness, shop, order)
    else:
        assert get(harness, shop, order) | {"qr_svg": ""} == reported | {"qr_svg": ""}
    return reported


def scan(svg):
    """Draw the horizontal strokes of an SVG's path, and read the picture."""
    size = 4 * int(re.search(r'viewBox="0 0 (\d+)', svg)[1])
    x = 0
    y = 0
    pixels = bytearray(b"\xff" * size * size)
    path = re.search(r'stroke="#000" d="([^"]+)"', svg)[1]
    for command, first, second in re.findall(r"([Mmh])(-?\d+)(?: (-?\d+))?", path):
        if command == "h":
            for row in range(4 * y, 4 * y + 4):
                pixels[row * size + 4 * x : row * size + 4 * (x + int(first))] = bytes(4 * int(first))
            x += int(first)
        else:
            x = x + int(first)
            y = y + int(second)
    [code] = zxingcpp.read_barcodes(memoryview(pixels).cast("B", (size, size)))
    assert code.ec_level == "M"
    return code.bytes.decode()


@pytest.mark.parametrize(
    ("iban", "bic", "has_code"),
    [
        ("NO9386011117947", None, True),
        ("CH9300762011623852957", None, False),
        ("GB29NWBK60161331926819", "NWBKGB2L", True),
        ("TR330006100519786457841326", "TGBATRIS", False),
    ],
)
def test_qr_code_needs_a_sepa_account_and_outside_the_eea_a_bic(harness, iban, bic, has_code):
    choose(harness, register(harness, iban), bic=bic)
    shop = harness.a_shop()
    shown = instructions(harness, shop, place(harness, shop))
    assert shown["iban"] == iban
    assert ("qr_text" in shown) == has_code


@pytest.mark.parametrize(("prefix", "reference"), [("QR", creditor_reference("QR", 7)), ("TXT", "txt o-7")])
def test_a_credit_built_from_the_scanned_code_funds_the_order(harness, tmp_path, prefix, reference):
    choose(harness)
    shop = harness.a_shop(prefix=prefix)
    order = place(harness, shop, bank_reference=reference, splits={"s-1": 1205})
    shown = instructions(harness, shop, order)
    scanned = scan(get(harness, shop, order)["qr_svg"])
    with pytest.raises(Problem, match="no such order"):
        get(harness, harness.a_shop(), order)
    assert scanned == shown["qr_text"]
    *head, bic, holder, iban, amount, _, structured, text = [*scanned.split("\n"), ""][:11]
    assert (head, bic, holder) == (["BCD", "002", "1", "SCT"], "BYLADEM1001", HOLDER)
    assert bool(structured) is reference.startswith("RF")

    # A reference with a space needs a pattern.
    profile = PROFILE.replace(OURS, iban) + '[statements]\nreferences = ["TXTO-[0-9]"]\n'
    (tmp_path / "bank.toml").write_text(profile)
    bank = Bank(harness.engine, read_profile(tmp_path / "bank.toml"))
    bank.forget_everything()
    more = (
        f"<RmtInf><Strd><CdtrRefInf><Ref>{structured}</Ref></CdtrRefInf></Strd></RmtInf>"
        if structured
        else ""
    )
    credit = entry(amount[3:], tx(text=text, more=more), reference=prefix, currency=amount[:3])
    bank.send(statement("0.00", amount[3:], credit))
    bank.kept.close()
    harness.send_bank_events(*(bank_credited(line, bank="haus") for line in bank.emitted()))
    after = status(harness, shop, order)
    assert after["funded"] is True
    assert "payment_instructions" not in after


def test_refunds_and_credits_lower_the_amount_that_is_due(harness):
    choose(harness)
    shop = harness.a_shop()
    order = place(harness, shop)
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 2000}))
    assert instructions(harness, shop, order)["amount"] == 8000
    harness.send_bank_events(bank_credited(credit_data(order, amount=5000)))
    assert instructions(harness, shop, order)["amount"] == 3000
    harness.send_bank_events(bank_credited(credit_data(order, amount=3000)))
    assert instructions(harness, shop, order) is None


def test_cancelled_refunded_or_card_order_has_no_payment_instructions(harness):
    choose(harness)
    shop = harness.a_shop()
    cards = CardShop(harness, currency="EUR")
    cancelled = place(harness, shop)
    refunded = place(harness, shop)
    harness.send_buyer_requests(
        order_cancelled(shop, cancelled), refund_requested(shop, refunded, {"s-1": 10_000})
    )
    assert [instructions(harness, shop, order) for order in (cancelled, refunded)] == [None, None]
    assert instructions(harness, cards.id, cards.order()) is None


def test_a_shop_without_a_prefix_is_paid_only_into_its_collection_account(harness):
    choose(harness)
    shop = harness.a_shop(account="12345678")
    other = harness.a_shop()
    order = place(harness, shop)
    assert instructions(harness, shop, order) is None
    choose(harness, "12345678", bank="sim", bic=None, bank_code="20-00-00")
    assert instructions(harness, shop, order) == {
        "holder": HOLDER,
        "account_number": "12345678",
        "bank_code": "20-00-00",
        "amount": 10_000,
        "currency": "EUR",
        "reference": order["bank_reference"],
    }
    assert instructions(harness, other, place(harness, other))["iban"] == OURS


def test_instructions_name_the_chosen_open_account_or_the_simulated_default(harness):
    shop = harness.a_shop()
    order = place(harness, shop)
    assert instructions(harness, shop, order)["iban"] == "NL41MOCK0000000001"
    assert instructions(harness, shop, place(harness, shop, currency="USD")) is None
    choose(harness)
    choose(harness, second := register(harness, "NL91ABNA0417164300"))
    assert instructions(harness, shop, order)["iban"] == second
    execute(harness, EndBankAccount(bank="haus", account=second))
    assert instructions(harness, shop, order) is None


def test_production_never_names_the_simulated_account(harness):
    shop = harness.a_shop()
    key = (shop, place(harness, shop)["order_id"])
    with harness.engine.connect() as connection:
        assert key in find_payment_instructions(connection, [key])
        connection.exec_driver_sql("UPDATE deployment SET production = true")
        assert find_payment_instructions(connection, [key]) == {}


def test_buyers_account_must_be_a_registered_client_account_in_that_currency(harness):
    own = register(harness, fresh("own"), purpose="own")
    for account, currency, cause in (
        (own, "EUR", "clients'"),
        (OURS, "USD", "is in EUR"),
        ("1", "EUR", "not reg"),
    ):
        with pytest.raises(CommandFailed, match=cause):
            choose(harness, account, currency=currency)
    with pytest.raises(ValueError, match="one line"):
        choose(harness, holder="Acme\nNL91ABNA0417164300")


def test_payment_instructions_refuse_an_already_registered_qr_iban(harness):
    qr_iban = "CH4431999123000889012"
    harness.execute(
        "INSERT INTO bank_accounts (bank_id, account_key, account, currency, purpose, is_iban)"
        " VALUES ('haus', :iban, :iban, 'CHF', 'clients', true)",
        iban=qr_iban,
    )
    register(harness, qr_iban, "CHF")
    with pytest.raises(CommandFailed, match="ordinary IBAN"):
        choose(harness, qr_iban, currency="CHF")
