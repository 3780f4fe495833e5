"""The identifiers that attribute money to a shop: reference prefixes, collection and operating accounts."""

import socket
from typing import Any

import pytest

from banks.ibans import is_iban
from tests.integration.command_support.command_runs import Holdfast, a_public_key
from tests.workflow_support.events import bank_credited, credit_data, fresh, order_data, order_paid
from tests.workflow_support.harness import Harness
from tests.workflow_support.plain_shops import PLAIN

IBAN = "DE75 5121 0800 1245 1261 99"
QR_IBAN = "CH4431999123000889012"


@pytest.fixture
def cli(cli: Holdfast, topology: None) -> Holdfast:
    """The command line, with the broker's topology applied and one bank registered."""
    # A bank has eight keys at most.
    if cli("bank", "key", "list", "sim").exit_code != 0:
        assert cli("bank", "key", "add", "sim", "--ed25519", a_public_key()).exit_code == 0
    return cli


def a_prefix() -> str:
    return fresh("p").replace("-", "")[-11:].upper() + "/"


def add(cli: Holdfast, *arguments: str) -> str:
    """Register a new shop and return its id."""
    shop = fresh("shop")
    ran = cli("shop", "create", *PLAIN, shop, "--protection-days", "3", *arguments)
    assert ran.exit_code == 0, ran.err
    return shop


def test_new_shops_prefix_is_enforced_without_a_grace_period(cli: Holdfast, harness: Harness) -> None:
    prefix = a_prefix()
    shop = add(cli, "--reference-prefix", prefix.lower())
    listed = cli("shop", "collection", "list", shop, "--json").json
    assert [row["prefix"] for row in listed["reference_prefixes"]] == [prefix]
    [refused] = harness.send_orders(order_paid(shop, order_data()))
    assert refused.data["detail"] == f"bank_reference: it lacks the shop's prefix {prefix}"
    assert (
        prefix
        in {shop["shop"]: shop for shop in cli("shop", "list", "--json").json}[shop]["reference_prefixes"]
    )


def test_second_shop_without_prefix_or_account_gets_a_warning_outside_production(
    cli: Holdfast, harness: Harness
) -> None:
    harness.a_shop()
    second = fresh("second")
    added = cli("shop", "create", *PLAIN, second, "--period-starts", "payment", "--json")
    assert (added.exit_code, added.json["shop"]) == (0, second)
    assert added.err.startswith("holdfast: warning: ")
    assert second in {shop["shop"] for shop in cli("shop", "list", "--json").json}


def test_production_allows_only_one_shop_without_prefix_or_account(cli: Holdfast, harness: Harness) -> None:
    harness.a_shop()
    harness.execute("UPDATE deployment SET production = true")
    refused = cli("shop", "create", *PLAIN, fresh("second"))
    harness.execute("UPDATE deployment SET production = NULL")
    assert refused.exit_code == 1
    assert "--reference-prefix" in refused.err
    shop = add(cli, "--reference-prefix", a_prefix())
    own = cli("shop", "collection", "list", shop, "--json").json["reference_prefixes"][0]["prefix"]
    last = cli("shop", "collection", "end", shop, "--reference-prefix", own)
    assert last.exit_code == 1
    assert "only one can" in last.err
    account = ("--collection-account", fresh("ACC"))
    assert cli("shop", "collection", "add", shop, *account).exit_code == 0
    assert cli("shop", "collection", "end", shop, "--reference-prefix", own).exit_code == 0
    assert cli("shop", "collection", "end", shop, *account).exit_code == 1


def test_doctor_reports_shops_without_prefix_or_collection_account(cli: Holdfast, harness: Harness) -> None:
    shops = [harness.a_shop(), harness.a_shop()]
    checks = {check["name"]: check for check in cli("doctor", "--json").json["checks"]}
    assert "neither a reference prefix nor a collection account" in checks["whose money"]["detail"]
    assert checks["whose money"]["ok"] is True
    for shop in shops:
        assert cli("shop", "collection", "add", shop, "--reference-prefix", a_prefix()).exit_code == 0


def test_prefix_overlapping_another_shops_current_or_former_prefix_is_refused(cli: Holdfast) -> None:
    prefix = a_prefix()
    shop = add(cli, "--reference-prefix", prefix, "--collection-account", fresh("ACC"))
    for overlapping in (prefix, prefix[:-1], prefix[:4]):
        refused = cli("shop", "create", *PLAIN, fresh("other"), "--reference-prefix", overlapping)
        assert refused.exit_code == 1, overlapping
        assert "is or was shop" in refused.err, overlapping
    assert cli("shop", "collection", "end", shop, "--reference-prefix", prefix).exit_code == 0
    assert cli("shop", "create", *PLAIN, fresh("other"), "--reference-prefix", prefix).exit_code == 1
    assert cli("shop", "collection", "add", shop, "--reference-prefix", prefix).exit_code == 0


@pytest.mark.parametrize("prefix", ["", "RF18", "a_b", "ABCDEFGHIJKLM", "Ü"])
def test_invalid_prefix_is_a_usage_error(cli: Holdfast, prefix: str) -> None:
    assert cli("shop", "create", *PLAIN, fresh("shop"), "--reference-prefix", prefix).exit_code == 2


def test_prefix_matching_another_shops_open_order_is_refused(cli: Holdfast, harness: Harness) -> None:
    prefix = a_prefix()
    other = harness.a_shop()
    order = order_data(bank_reference=f"rf18 {prefix.lower()} 1")
    harness.send_orders(order_paid(other, order))
    shop = harness.a_shop()
    refused = cli("shop", "collection", "add", shop, "--reference-prefix", prefix)
    assert refused.exit_code == 1
    assert (
        f"1 open orders of other shops begin with {prefix}, such as {other}/{order['order_id']}"
        in refused.err
    )
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert cli("shop", "collection", "add", shop, "--reference-prefix", prefix).exit_code == 0


def test_existing_shop_accepts_unprefixed_orders_during_the_grace_period(
    cli: Holdfast, harness: Harness
) -> None:
    shop = harness.a_shop()
    before = order_data()
    without = order_data()
    harness.send_orders(order_paid(shop, before))
    assert cli("shop", "collection", "add", shop, "--reference-prefix", a_prefix()).exit_code == 0
    harness.send_orders(order_paid(shop, without))
    emitted = harness.send_bank_events(*[bank_credited(credit_data(order)) for order in (before, without)])
    assert [event.type for event in emitted] == ["order.funded", "order.funded"]
    assert cli("shop", "collection", "add", shop, "--grace-days", "0").exit_code == 0
    [refused] = harness.send_orders(order_paid(shop, order_data()))
    assert refused.type == "order.rejected"


def test_collection_account_of_another_shop_is_refused(cli: Holdfast) -> None:
    account = fresh("ACC")
    shop = add(cli, "--collection-account", account)
    refused = cli("shop", "create", *PLAIN, fresh("other"), "--collection-account", f" {account.lower()}")
    assert refused.exit_code == 1
    assert shop in refused.err


def test_each_currency_has_only_one_payout_account(cli: Holdfast) -> None:
    first = fresh("ONE")
    other = fresh("OTHER")
    terms = ("--currency", "KWD", "--purpose", "clients")
    added = cli.approved(
        "bank", "account", "add", "sim", first, *terms, "--opening", "100", "--as-of", "2026-11-01", "--json"
    )
    assert added.json["opening"] == 100
    assert added.json["as_of"] == "2026-11-01"
    assert added.json["payouts"] is False
    assert cli("bank", "account", "add", "sim", other, *terms).exit_code == 0
    for account in (first, other):
        assert cli("bank", "account", "payouts", "sim", account, "--json").json["payouts"] is True
    accounts: dict[str, Any] = {row["account"]: row for row in cli("bank", "account", "list", "--json").json}
    assert accounts[first]["payouts"] is False
    assert accounts[other]["payouts"] is True
    assert cli("bank", "account", "end", "sim", other, "--json").json["payouts"] is False
    assert cli("bank", "account", "payouts", "sim", other).exit_code == 1


def test_trace_omits_another_shops_credit_with_the_same_reference(cli: Holdfast, harness: Harness) -> None:
    """
    Earlier versions allowed several shops without a reference prefix, so two shops' orders can have
    the same reference.
    """
    shops = [harness.a_shop(), harness.a_shop()]
    order = order_data()
    for shop in shops:
        harness.send_orders(order_paid(shop, order))
        harness.send_bank_events(bank_credited(credit_data(order)))
    lines = []
    for shop in shops:
        traced = cli("trace", "--shop", shop, "--order", order["order_id"], "--json").json
        [credit] = traced["bank_credits"]
        lines.append(credit["statement_line"])
        assert [event["type"] for event in traced["events"]].count("order.funded") == 1
    assert len(set(lines)) == 2


def test_credit_with_one_shops_prefix_cannot_be_assigned_to_another(cli: Holdfast, harness: Harness) -> None:
    prefix = a_prefix()
    add(cli, "--reference-prefix", prefix)
    other = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(other, order))
    credit = credit_data(order, bank_reference=f"{prefix}1")
    harness.send_bank_events(bank_credited(credit))
    target = ("--shop", other, "--order", order["order_id"], "--why", "proof")
    refused = cli("suspense", "assign", "sim", credit["statement_line"], *target)
    assert refused.exit_code == 1
    assert "belongs to shop" in refused.err


def test_suspense_list_suggests_the_order_with_a_similar_reference(cli: Holdfast, harness: Harness) -> None:
    prefix = a_prefix()
    bank = fresh("bank")
    shop = add(cli, "--reference-prefix", prefix)
    order, other = (order_data(bank_reference=f"{prefix}{end}") for end in ("30010001", "99990009"))
    harness.send_orders(order_paid(shop, order), order_paid(shop, other))
    quoted = (f"SVWZ+{prefix}3001 0O01", "30010001", "")
    credits_ = [credit_data(order, bank_reference=text, amount=10_000) for text in quoted]
    credits_[2] |= {"text": f"thank you, {order['bank_reference']}!"}
    harness.send_bank_events(*[bank_credited(credit, bank=bank) for credit in credits_])
    listed = cli("suspense", "list", "--bank", bank, "--kind", "credit", "--json").json
    assert [hint["like"] for row in listed for hint in row["hints"]] == ["similar", "end", "within"]
    assert {hint["order"] for row in listed for hint in row["hints"]} == {order["order_id"]}
    assert "1 of 3 entries" in cli("suspense", "list", "--bank", bank, "--limit", "1", "--offset", "2").out


def test_account_needs_its_bank_specified_when_there_are_several(cli: Holdfast) -> None:
    assert cli("bank", "key", "add", "second", "--ed25519", a_public_key()).exit_code == 0
    account = fresh("ACC")
    unnamed = cli("shop", "create", *PLAIN, fresh("shop"), "--collection-account", account)
    assert unnamed.exit_code == 2
    assert "--bank" in unnamed.err
    add(cli, "--collection-account", account, "--bank", "second")
    add(cli, "--collection-account", account, "--bank", "sim")
    add(cli, "--collection-account", IBAN, "--bank", "sim")
    elsewhere = cli("bank", "account", "add", "second", IBAN, "--currency", "EUR", "--purpose", "own")
    assert elsewhere.exit_code == 1
    assert "at only one bank" in elsewhere.err


def test_an_iban_with_wrong_check_digits_is_not_registered(cli):
    mistyped = "DE89370400440532013001"
    refused = cli("bank", "account", "add", "sim", mistyped, "--currency", "EUR", "--purpose", "clients")
    assert refused.exit_code == 1
    assert "check digits" in refused.err
    assert mistyped not in cli("bank", "account", "list").out


@pytest.mark.parametrize("account", [QR_IBAN, f"{QR_IBAN}/CHF"])
def test_a_qr_iban_is_not_registered_for_clients_money(cli, account):
    refused = cli("bank", "account", "add", "sim", account, "--currency", "CHF", "--purpose", "clients")
    assert refused.exit_code == 1
    assert "ordinary IBAN" in refused.err
    assert QR_IBAN not in cli("bank", "account", "list").out


def test_a_qr_iban_is_not_registered_as_a_collection_account(cli):
    refused = cli("shop", "create", *PLAIN, fresh("shop"), "--collection-account", QR_IBAN, "--bank", "sim")
    assert refused.exit_code == 1
    assert "ordinary IBAN" in refused.err


def test_two_banks_may_share_a_domestic_number_resembling_an_iban(cli):
    number = "US88370400440532013000"
    assert is_iban(number)
    for bank in (fresh("bank"), fresh("bank")):
        assert cli("bank", "key", "add", bank, "--ed25519", a_public_key()).exit_code == 0
        added = cli("bank", "account", "add", bank, number, "--currency", "USD", "--purpose", "own")
        assert added.exit_code == 0, added.err


def test_no_shop_is_registered_while_the_broker_is_unavailable(cli, monkeypatch):
    shop = fresh("shop")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        place = f"127.0.0.1:{closed.getsockname()[1]}"
        monkeypatch.setenv("HOLDFAST_BROKER_URL", f"amqp://holdfast:secret@{place}/")
        ran = cli("shop", "create", *PLAIN, shop)
    assert ran.exit_code == 1
    assert ran.out == ""
    assert ran.err.count("\n") == 1
    assert f"the broker at {place}" in ran.err
    assert "HOLDFAST_BROKER_URL" in ran.err
    assert "secret" not in ran.err
    assert shop not in cli("shop", "list").out
