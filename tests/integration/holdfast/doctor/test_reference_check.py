"""`holdfast doctor` warns of references that Faster Payments would cut, and its remedy funds an order."""

from pathlib import Path

import pytest

from banks.iso20022.profile import read_profile
from holdfast.cli.commands import doctor
from ledger.references import derive_reference
from tests.integration.command_support.client_accounts import BY_TWO
from tests.workflow_support import iso_files as iso
from tests.workflow_support.events import bank_credited, fresh
from tests.workflow_support.iso_connector import Connector, publish
from tests.workflow_support.shops import HandlerShop

UK = (Path(__file__).parents[4] / "examples" / "banks" / "uk.toml").read_text()
ACCOUNT = "12345678"


@pytest.fixture
def operate(cli):
    def operate(*arguments):
        ran = cli(*arguments, *BY_TWO)
        assert ran.exit_code == 0, ran.err

    return operate


@pytest.fixture
def open_shop(operate, harness):
    def open_(prefix, currency="GBP"):
        shop = HandlerShop(harness, currency=currency)
        operate("shop", "collection", "add", shop.id, "--reference-prefix", prefix)
        return shop

    harness.execute("INSERT INTO banks (bank_id) VALUES ('sim') ON CONFLICT DO NOTHING")
    yield open_
    harness.execute("UPDATE shops SET closing_since = now() WHERE closing_since IS NULL")


@pytest.fixture
def bank(engine, tmp_path):
    (tmp_path / "bank.toml").write_text(UK.replace("uk-bank", "sim") + "[folders]\nsettle_seconds = 0\n")
    connector = Connector(engine, read_profile(tmp_path / "bank.toml"))
    yield connector
    connector.kept.close()


def warning():
    found = [finding for check in doctor._CHECKS if check.name == "references" for finding in check.run()]
    assert all(finding.level == "warning" for finding in found)
    return "".join(finding.detail for finding in found)


def test_shop_with_long_references_is_reported_before_its_first_gbp_order(operate, open_shop):
    new = open_shop("NEW")
    short = open_shop("Q")
    euros = open_shop("EU", "EUR")
    unfit = open_shop("A-")
    euros.order(bank_reference=derive_reference("EU", euros.id, "o-1"))
    assert warning() == ""
    operate("bank", "account", "add", "sim", ACCOUNT, "--currency", "GBP", "--purpose", "clients")
    assert f"{new.id} would derive 20" in warning()
    assert [shop.id in warning() for shop in (short, euros, unfit)] == [False] * 3

    operate("shop", "collection", "add", euros.id, "--collection-account", "87654321")
    details = ("--currency", "GBP", "--holder", "Lantern", "--bank-code", "999999")
    operate("bank", "account", "instructions", "sim", "87654321", *details)
    assert f"{euros.id} would derive 19" in warning()


def test_short_bank_reference_survives_gbp_truncation_and_clears_the_length_warning(
    operate, open_shop, bank, harness
):
    shop = open_shop("LAN")
    derived = shop.order(bank_reference=derive_reference("LAN", shop.id, "o-1"))
    assert f"{shop.id} last used 20" in warning()
    shop.order(bank_reference="LAN-" + "1" * 15)
    assert f"{shop.id} last used 19" in warning()
    own = shop.order(bank_reference="LAN00001001")
    assert warning() == ""

    entries = [
        iso.Entry(
            "100.00", text=[order["bank_reference"][:18]], currency="GBP", servicer_reference=fresh("R")
        )
        for order in (derived, own)
    ]
    bank.receive("day.xml", iso.statement(entries, "0.00", "200.00", account=ACCOUNT, currency="GBP"))
    cut, whole = (event.data for event in publish(bank) if "amount" in event.data)
    harness.send_bank_events(bank_credited(cut), bank_credited(whole))
    harness.fire_timers("match_credits")
    assert shop.credited(derived, own) == [0, 10_000]
    operate(
        "suspense", "assign", "sim", cut["statement_line"], "--shop", shop.id, "--order", derived["order_id"]
    )
    assert shop.credited(derived) == [10_000]
