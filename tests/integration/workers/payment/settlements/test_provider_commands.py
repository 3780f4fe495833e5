"""`holdfast provider` and `holdfast shop deposit`, with reconciliation and safeguarding after each step."""

from holdfast.monitoring.gauges import read_gauges
from tests.integration.command_support.client_accounts import BY_TWO, an_account, safeguarded
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.days import today
from tests.workflow_support.events import fresh, refund_requested, statement_closed, statement_data


def test_provider_commands_take_a_new_shop_from_report_to_funded_orders(cli, harness):
    account = an_account(cli, harness, "CHF")
    on_entries = {"account": account, "statement_id": fresh("st")}
    shop = CardShop(harness, currency="CHF", on_entries=on_entries)
    paid = shop.order()
    misnamed = shop.order()
    lines = [line("payment", paid, fee=200), line("payment", misnamed, fee=200, reference="typo")]
    settlement = shop.report(*lines)
    credit = shop.entry(19_600, "no id")
    deposit = shop.entry(400, "deposit")
    closed = statement_data(account, str(today()), 0, 19_600, 400, currency="CHF") | on_entries
    harness.send_bank_events(statement_closed(closed))

    def run(*arguments):
        ran = cli(*arguments, *BY_TWO)
        assert ran.exit_code == 0, ran.err
        harness.relay()
        reconciled = cli("reconcile", "--account", account, "--json").json
        assert (reconciled["difference"], reconciled["in_transit"]) == (0, [])
        found = safeguarded(cli, "CHF")
        assert found["difference"] == 0
        return {name: minor for name, minor in found["by"].items() if minor}

    assert [settlement["state"] for settlement in cli("provider", "settlements", "--json").json] == [
        "unmatched"
    ]
    wrong = cli("provider", "match", shop.provider, settlement, deposit, *BY_TWO)
    assert wrong.exit_code == 1
    assert "the entry is 4.00 CHF" in wrong.err
    assert run("provider", "match", shop.provider, settlement, credit) == {
        "suspense": 10_200,
        "clearing": 9_800,
    }
    assert [row["why"] for row in cli("provider", "lines", "--json").json] == ["suspense", "provider_fee"]
    assert "typo" in cli("provider", "lines").out
    assert "typo" in cli("suspense", "list").out
    assert paid["order_id"] in cli("order", "list", shop.id, "--waits-for", "provider_fee").out
    assert "provider's fees" in cli("trace", "--shop", shop.id, "--order", paid["order_id"]).out

    alone = cli("shop", "deposit", "sim", deposit, "--shop", shop.id)
    assert alone.exit_code != 0
    assert "two operators" in alone.err
    assert run("shop", "deposit", "sim", deposit, "--shop", shop.id) == {
        "suspense": 9_800,
        "held": 10_000,
        "shops": 200,
    }
    assert cli("shop", "deposit", "sim", deposit, "--shop", shop.id, *BY_TWO).exit_code == 1
    resolve = ("provider", "resolve", shop.provider, settlement, lines[1]["line_id"])
    assert run(*resolve, "--order", misnamed["order_id"]) == {"held": 20_000}
    assert "booked" in cli("provider", "settlements", "--shop", shop.id).out


def test_a_provider_belongs_to_one_shop(cli, harness):
    shop = harness.a_shop()
    other = harness.a_shop()
    name = fresh("psp")
    add = ("provider", "add", name, "--format", "stripe", "--shop")
    assert "mistyped" in cli(*add, shop, "--payer-account", "DE03120300000000202051").err
    assert cli(*add, shop, "--payer-account", "de02 1203 0000 0000 2020 51").exit_code == 0
    assert cli(*add, shop).exit_code == 0
    assert f"belongs to shop {shop}" in cli(*add, other).err
    [listed] = cli("provider", "list", "--shop", shop, "--json").json
    assert (listed["format"], listed["payer_account"]) == ("stripe", "DE02120300000000202051")
    assert name in cli("provider", "list").out


def test_unreported_card_refund_is_overdue_until_two_operators_settle_it(cli, harness):
    def overdue():
        with harness.engine.connect() as connection:
            [gauge] = [
                gauge for gauge in read_gauges(connection) if gauge.name == "holdfast_card_items_overdue"
            ]
        return {sample.labels["what"]: sample.value for sample in gauge.samples}

    shop = CardShop(harness)
    shop.settle(line("payment", order := shop.order()))
    harness.send_buyer_requests(refund_requested(shop.id, order, {"s-1": 100}, refund_id="r-1"))
    assert overdue() == {"refunds": 0, "cases": 0, "settlements": 0, "lines": 0}
    harness.execute("UPDATE refunds SET requested_at = requested_at - interval '15 days'")
    assert overdue()["refunds"] == 1
    settle = ("refund", "settle", "--shop", shop.id, "--refund", "r-1")
    alone = cli(*settle, "--why", "repaid in cash", "--operator", "ada")
    assert alone.exit_code != 0
    assert "two operators" in alone.err
    assert cli(*settle, *BY_TWO).exit_code == 0
    assert (overdue()["refunds"], shop.balances()["fees"]) == (0, 100)


def test_settlements_that_offset_each_other_are_matched_without_a_bank_statement_entry(cli, harness):
    shop = CardShop(harness)
    shop.deposit(100)
    negative = shop.report(line("fee", gross=-100))
    positive = shop.report(line("payment", order := shop.order(100)))
    ran = cli("provider", "match", shop.provider, positive, *BY_TWO)
    assert ran.exit_code == 0
    assert negative in ran.out
    assert "offset each other" in ran.out
    harness.relay()
    assert shop.credited(order) == [100]
