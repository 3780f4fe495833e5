"""Works out which accounts a profile can pay, so that the seller page offers only those."""

from collections.abc import Callable, Collection
from dataclasses import replace

from banks.ibans import check_digits, iban_country
from banks.iso20022.formats.pain001 import MAX_NAME, Payee
from banks.iso20022.payments.schemes import Route, choose_route
from banks.iso20022.profile import Account, Payments, Profile
from schemas.countries import COUNTRIES
from schemas.postal_address import PostalAddress

_NUMBER = "0" * 16


def describe_reach(profile: Profile) -> dict[str, object] | None:
    """
    Return what the profile asks of a payee, as JSON; None if it pays from any account.

    For each currency and type of destination, `currencies` maps the countries that can be paid to whether the
    payee's address is required. It is found by routing a sample payment, so it cannot differ from the rules.
    """
    if profile.any_account:
        return None
    terms = profile.payments
    currencies = {}
    for currency in sorted({account.currency for account in profile.accounts}):
        # Routes depend only on these countries, and a profile may have 1,000 accounts.
        accounts = {
            (account.bank_country, iban_country(account.id)): account
            for account in profile.accounts
            if account.currency == currency
        }.values()
        currencies[currency] = {
            "iban": _countries(_with_iban, accounts, terms),
            "bank_account": _countries(_with_number, accounts, terms) if terms.plain_accounts else {},
        }
    return {"needs_latin": terms.characters == "sepa", "max_name": MAX_NAME, "currencies": currencies}


def _with_iban(country: str) -> Payee:
    return Payee("A", f"{country}{check_digits(country, _NUMBER)}{_NUMBER}")


def _with_number(country: str) -> Payee:
    return Payee("A", _NUMBER, f"BANK{country}22", country)


def _countries(
    sample: Callable[[str], Payee], accounts: Collection[Account], terms: Payments
) -> dict[str, bool]:
    found = {}
    for country in sorted(COUNTRIES):
        payee = sample(country)
        addressed = replace(payee, address=PostalAddress(town="A", country=country))
        if paying := [account for account in accounts if _can_pay(addressed, account, terms)]:
            found[country] = not all(_can_pay(payee, account, terms) for account in paying)
    return found


def _can_pay(payee: Payee, account: Account, terms: Payments) -> bool:
    return isinstance(choose_route(payee, 1, account, terms), Route)
