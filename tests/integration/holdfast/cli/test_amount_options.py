"""Commands book, confirm and propose the amount that the operator meant."""

from tests.workflow_support.events import fresh
from tests.workflow_support.plain_shops import PLAIN


def claim(shop, seller, *more):
    return (
        "clawback",
        "add",
        "--shop",
        shop,
        "--seller",
        seller,
        "--id",
        fresh("c"),
        "--why",
        "fraud",
        *more,
    )


def test_clawback_takes_its_currency_from_the_amount_and_refuses_a_conflict(cli, harness):
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=10_000)
    assert cli(*claim(shop, seller, "--amount", "5.00 CNY")).out.startswith("clawed back 5.00 CNY")
    assert cli(*claim(shop, seller, "--amount", "5.00 EUR", "--currency", "CNY")).exit_code == 2
    assert cli(*claim(shop, seller, "--amount", "500")).exit_code == 2
    assert harness.value("SELECT sum(amount_minor) FROM claims WHERE shop_id = :shop", shop=shop) == 500


def test_shop_limits_command_accepts_amounts_in_major_units(cli, harness):
    changed = cli("shop", "limits", harness.a_shop(), "--per-day", "25.00 EUR", "--per-hour", "3", "--json")
    assert changed.json["limits"] == {"EUR": {"per_withdrawal": None, "per_day": 2_500, "per_hour": 3}}


def test_shop_update_reports_a_changed_limit(back_office, harness):
    shop = harness.a_shop()
    for option in ("tolerance", "exposure", "refund-advance", "credit-limit", "return-limit"):
        first, again = (
            back_office.ada("shop", "update", shop, f"--{option}", "25.00 EUR").out for _ in range(2)
        )
        assert "has new terms" in first
        assert f"{option} 25.00 EUR" in first
        assert "unchanged" in again


def test_warning_from_the_approvals_process_reaches_the_operator(back_office, harness):
    harness.a_shop()
    second = fresh("second")
    added = back_office.ada("shop", "create", *PLAIN, second)
    assert added.exit_code == 0, added.err
    assert added.err.startswith("holdfast: warning: "), added.err
    assert harness.value("SELECT count(*) FROM shops WHERE shop_id = :shop", shop=second) == 1


def test_an_opening_balance_is_in_the_accounts_currency(back_office, harness):
    harness.execute("INSERT INTO banks (bank_id) VALUES ('opening')")
    add = (
        "bank",
        "account",
        "add",
        "opening",
        "a-1",
        "--currency=EUR",
        "--purpose=own",
        "--as-of=2026-01-01",
    )
    assert back_office.ada(*add, "--opening", "1500 JPY").exit_code == 2
    number = str(back_office.ada(*add, "--opening", "-1500.00 EUR", "--json").json["proposal"])
    assert "opening=-1500.00 EUR" in back_office.ben("proposal", "show", number).out
    assert "opening balance -1500.00 EUR" in back_office.ben("proposal", "approve", number).out


def test_a_stored_proposal_keeps_the_amount_it_was_proposed_with(back_office, harness):
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=500_000)
    number = back_office.ada(*claim(shop, seller, "--amount", "200000", "--currency", "CNY"), "--json").json[
        "proposal"
    ]
    with harness.engine.begin() as connection:
        # As the previous release stored `--amount 200000.00`.
        connection.exec_driver_sql(
            """UPDATE proposals SET content = content || '{"amount": "200000.00"}' WHERE proposal_id = %s""",
            (number,),
        )
    assert "amount=2000.00 CNY" in back_office.ben("proposal", "show", str(number)).out
    assert "amount=2000.00 CNY" in back_office.ben("proposal", "list").out
    assert back_office.ben("proposal", "approve", str(number)).out.startswith("clawed back 2000.00 CNY")
