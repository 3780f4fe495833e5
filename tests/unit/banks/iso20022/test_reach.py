"""The payee data that a profile requires, and the payees that it can therefore pay."""

from dataclasses import replace
from datetime import UTC, date, datetime, time
from pathlib import Path

import pytest

from banks.ibans import SEPA_AREA
from banks.iso20022.formats.pain001 import Payee
from banks.iso20022.payments.reach import describe_reach
from banks.iso20022.payments.schemes import Route, UnwritableTransfer, choose_route
from banks.iso20022.profile import read_profile
from schemas.postal_address import PostalAddress

EXAMPLES = Path(__file__).parents[4] / "examples" / "banks"
AMERICAN = Payee("A", "12345", "021000021", "US")


def example(name, **payments):
    profile = read_profile(EXAMPLES / f"{name}.toml")
    return profile.model_copy(update={"payments": profile.payments.model_copy(update=payments)})


def route(profile, payee):
    return choose_route(payee, 100, profile.accounts[0], profile.payments)


def test_minimal_profile_can_pay_only_ibans_in_the_eea():
    reach = describe_reach(example("plain"))["currencies"]["EUR"]
    assert [reach["iban"].get(country) for country in ("DE", "NO", "GB", "TR")] == [False, False, None, None]
    assert reach["bank_account"] == {}


@pytest.mark.parametrize("is_required", [False, True])
def test_a_profile_can_require_the_address_of_a_domestic_payee(is_required):
    profile = example("us", require_domestic_addresses=is_required)
    assert (route(profile, AMERICAN) == UnwritableTransfer("BE04")) is is_required
    address = PostalAddress(town="Albany", country="US")
    assert route(profile, replace(AMERICAN, address=address)).payee.address == address
    countries = describe_reach(profile)["currencies"]["USD"]["bank_account"]
    assert countries["US"] == is_required
    assert countries["CN"] is True


def test_sepa_payments_need_no_domestic_address():
    profile = example("german", require_domestic_addresses=True)
    assert isinstance(route(profile, Payee("A", "DE89370400440532013000")), Route)


@pytest.mark.parametrize("name", ["山田 太郎", "曾乐", "محمد", "Acme 株式会社"])
def test_name_with_an_ambiguous_transliteration_is_refused_by_default(name):
    payee = replace(AMERICAN, name=name)
    assert route(example("us"), payee) == UnwritableTransfer("BE22")
    assert isinstance(route(example("us", guess_readings=True), payee), Route)
    assert isinstance(route(example("us", guess_readings=False, characters="any"), payee), Route)


@pytest.mark.parametrize("name", ["Mª Núñez", "Иван Петров", "Νίκος"])
def test_alphabetic_names_are_transliterated_even_if_guessing_is_off(name):
    assert isinstance(route(example("us", guess_readings=False), replace(AMERICAN, name=name)), Route)


@pytest.mark.parametrize(
    ("day", "hour", "expected"),
    [(22, 10, date(2027, 3, 24)), (24, 10, date(2027, 3, 30)), (24, 17, date(2027, 3, 31))],
)
def test_the_lead_time_counts_business_days_after_the_cut_off(day, hour, expected):
    assert example("uk").days.execution_day(datetime(2027, 3, day, hour, tzinfo=UTC), 2) == expected


def test_german_example_profile_can_pay_ibans_in_exactly_the_sepa_countries():
    countries = describe_reach(example("german"))["currencies"]["EUR"]["iban"]
    assert set(countries) == SEPA_AREA


@pytest.mark.parametrize(
    ("first_day_off", "expected"),
    [
        (date(2027, 2, 5), date(2027, 2, 15)),
        (date(2027, 5, 1), date(2027, 5, 6)),
        (date(2027, 10, 1), date(2027, 10, 8)),
    ],
)
def test_the_chinese_example_pays_after_the_long_holidays(first_day_off, expected):
    morning = datetime.combine(first_day_off, time(2), UTC)
    assert example("china").days.execution_day(morning, 0) == expected
