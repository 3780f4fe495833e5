"""Which bank accounts are accepted, count as the same, or are closed (docs/shops/sellers.md)."""

import pytest

from schemas.seller_enrolled import BankAccountDestination, IbanDestination
from workers.payout.identity.destinations.decisions import (
    find_destination_problem,
    is_closed_account,
    normalise_number,
)

GERMAN_IBAN = "DE89370400440532013000"  # bank 37040044, account 532013000
BRITISH_IBAN = "GB29NWBK60161331926819"  # sort code 60-16-13, account 31926819


def iban(number, **fields):
    return IbanDestination(type="iban", iban=number, holder_name="Seller One", **fields)


def account(country, bank_code, number, **fields):
    return BankAccountDestination(
        type="bank_account",
        country=country,
        bank_code=bank_code,
        account_number=number,
        holder_name="Seller One",
        **fields,
    )


def refused_field(destination):
    problem = find_destination_problem(destination)
    return problem and problem.partition(":")[0]


@pytest.mark.parametrize(
    ("destination", "field"),
    [
        (iban(GERMAN_IBAN), None),
        (iban(GERMAN_IBAN, bic="COBADEFF"), None),
        (account("GB", "60-16-13", "31926819"), None),
        (account("GB", "60-16-1", "31926819"), "bank_code"),
        (account("GB", "601613", "1926819"), "account_number"),
        (account("GB", "601613", "319268190"), "account_number"),
        (account("GB", "NWBKGB2L", "60161331926819"), None),
        (account("US", "021000021", "12345"), None),
        (account("US", "021000021", "12345", account_type="savings"), None),
        (account("US", "021000022", "12345"), "bank_code"),  # a wrong check digit
        (account("US", "CHASUS33", "12345"), None),
        (account("US", "NWBKGB2L", "12345"), "bank_code"),  # another country's BIC
        (account("JP", "0001-001", "1234567"), None),
    ],
)
def test_a_mistyped_national_number_is_refused(destination, field):
    assert refused_field(destination) == field


@pytest.mark.parametrize(
    ("destination", "number"),
    [
        (iban(GERMAN_IBAN), ("DE", "532013000")),
        (account("DE", "37040044", "532013000"), ("DE", "532013000")),
        (account("DE", "COBADEFF", "0532-0130-00"), ("DE", "532013000")),
        (account("DE", "COBADEFF", GERMAN_IBAN.lower()), ("DE", "532013000")),
        (iban(BRITISH_IBAN), ("GB", "31926819")),
        (account("GB", "60-16-13", "31926819"), ("GB", "31926819")),
        (account("US", "021000021", "31926819"), ("US", "31926819")),
    ],
)
def test_an_account_is_recognised_however_it_is_written(destination, number):
    """Otherwise a refused account could be enrolled again and paid without review."""
    assert normalise_number(destination.model_dump()) == number


@pytest.mark.parametrize("reason", ["AC04", "AC07", "AC04 Account closed"])
def test_reason_codes_ac04_and_ac07_mean_a_closed_account(reason):
    assert is_closed_account(reason)


@pytest.mark.parametrize("reason", [None, "", "AC01", "AC06 Account blocked", "AC041", "MS03 not AC04"])
def test_other_reason_codes_do_not_mean_a_closed_account(reason):
    assert not is_closed_account(reason)
