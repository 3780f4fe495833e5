"""Amounts on the command line are never misread."""

import pytest

from accounting.amounts import Amount, parse_amount
from holdfast.approvals.describe import describe_effect
from holdfast.cli import app as cli
from tools.commands_page import commands

AMOUNT_OPTIONS = [
    ("clawback add", "--amount"),
    ("shop update", "--tolerance"),
    ("shop update", "--exposure"),
    ("shop update", "--refund-advance"),
    ("shop update", "--return-limit"),
    ("shop update", "--credit-limit"),
    ("seller credit", "--amount"),
    ("shop payout propose", "--amount"),
    ("shop limits", "--per-withdrawal"),
    ("shop limits", "--per-day"),
    ("seller limits", "--per-withdrawal"),
    ("seller limits", "--per-day"),
    ("seller limits", "--minimum"),
    ("seller limits", "--holdback"),
    ("limit set", "--amount"),
    ("limit set", "--per-day"),
    ("bank account add", "--opening"),
    ("bank account assign", "--amount"),
]


@pytest.mark.parametrize(
    ("text", "amount"),
    [
        ("500", Amount(500)),
        ("1_000", Amount(1_000)),
        ("5.00 EUR", Amount(500, "EUR")),
        ("5.5 EUR", Amount(550, "EUR")),
        ("5 EUR", Amount(500, "EUR")),
        ("0.05EUR", Amount(5, "EUR")),
        ("500 JPY", Amount(500, "JPY")),
        ("1.500 KWD", Amount(1_500, "KWD")),
        ("9999999999999.99 EUR", Amount(10**15 - 1, "EUR")),
    ],
)
def test_bare_integer_means_minor_units_and_amount_with_currency_means_major_units(text, amount):
    assert parse_amount(text) == amount


@pytest.mark.parametrize(
    "text",
    [
        "5.00",
        "5,00",
        "5.",
        ".5",
        "1e3",
        "",
        "0",
        "-5",
        "-0.50 EUR",
        "\u0665",
        "9" * 5000,
        str(10**15 + 1),
        "1.500 EUR",
        "1,500 KWD",
        "5.0 JPY",
        "5.00 eur",
        "5.00 XXX",
        "EUR",
    ],
    ids=lambda text: text[:20],
)
def test_ambiguous_and_malformed_amounts_are_refused(text):
    with pytest.raises(ValueError, match=r"units|digits|ISO 4217"):
        parse_amount(text)


@pytest.mark.parametrize(("command", "option"), AMOUNT_OPTIONS)
def test_decimal_amount_without_a_currency_exits_2_with_a_hint(command, option):
    outcome = cli.run_command([*command.split(), f"{option}=25.00"])
    assert outcome.exit_code == 2
    assert f"'{option}'" in outcome.message
    assert "25.00 EUR is 2500 or '25.00 EUR'" in outcome.message


def test_every_option_documented_as_minor_units_refuses_a_bare_decimal():
    found = {
        (command, parameter.opts[0])
        for command, click_command in commands()
        for parameter in click_command.params
        if "minor units" in (parameter.help or "").lower()
        and parameter.opts[0] not in {"--part", "--currency"}
    }
    assert found >= set(AMOUNT_OPTIONS)
    for command, option in found - set(AMOUNT_OPTIONS):
        assert f"'{option}'" in cli.run_command([*command.split(), f"{option}=25.00"]).message


def test_proposal_preview_shows_formatted_amounts():
    limits = {"currency": "JPY", "before": None, "after": {"per_day": 500, "per_hour": 3}}
    effect = [
        {"action": "claim_added", "subject": "a/s", "details": {"amount": 5, "currency": "EUR"}},
        {"action": "bound_changed", "subject": "claims EUR", "details": {"after": {"amount": 900}}},
        {"action": "withdrawal_limits_changed", "subject": "a", "details": limits},
        {
            "action": "seller_payout_proposed",
            "subject": "a/s",
            "details": {"payouts": {"1": "13000 EUR", "2": "20.00 CNY"}},
        },
    ]
    assert describe_effect(effect) == [
        "claim_added a/s: amount=0.05 EUR currency=EUR",
        "bound_changed claims EUR: after=(amount=9.00 EUR)",
        "withdrawal_limits_changed a: currency=JPY after=(per_day=500 JPY per_hour=3)",
        "seller_payout_proposed a/s: payouts=130.00 EUR, 20.00 CNY",
    ]
