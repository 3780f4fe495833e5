"""Chooses each payment's service level, and rejects a payment that the bank's profile cannot carry."""

from dataclasses import dataclass, replace
from datetime import date, datetime

from banks.ibans import EEA, SEPA_AREA, iban_country
from banks.iso20022.formats.pain001 import SEPA, Payee, is_writable
from banks.iso20022.profile import Account, Payments, Profile
from schemas.bank_numbers import CLEARING_SYSTEMS, STRICT_BIC, is_bic
from schemas.postal_address import PostalAddress
from schemas.seller_enrolled import BankAccountDestination, IbanDestination

# ISO 20022 has no code for this: its AC01 and AC03 say that the number is wrong.
NO_IBAN = "iban_required"
# ISO 20022 status reason codes.
NOT_SUPPORTED = "AG03"
AMOUNT_NOT_ALLOWED = "AM02"
NO_CREDITOR_NAME = "BE22"
NO_CREDITOR_ADDRESS = "BE04"
NO_DEBTOR_ADDRESS = "BE07"
UNKNOWN_CLEARING_SYSTEM = "RC08"

_MAX_SEPA_MINOR = 99_999_999_999


@dataclass(frozen=True, slots=True)
class Route:
    """A payment's scheme. Payments share a file only if service level and `instant` are equal."""

    service_level: str
    instant: bool
    payee: Payee


@dataclass(frozen=True, slots=True)
class UnwritableTransfer:
    """Why a transfer cannot be written; final, because nothing was sent."""

    reason: str


def make_payee(
    destination: IbanDestination | BankAccountDestination, address: PostalAddress | None, terms: Payments
) -> Payee | UnwritableTransfer:
    """Return the payee of an enrolled account, unless the profile pays no accounts of its type."""
    name = destination.holder_name
    kind = destination.account_type or ""
    if isinstance(destination, IbanDestination):
        return Payee(
            name=name,
            account=destination.iban,
            bank_code=destination.bic or "",
            country="",
            address=address,
            account_type=kind,
        )
    if not terms.plain_accounts:
        return UnwritableTransfer(NO_IBAN)
    return Payee(
        name=name,
        account=destination.account_number,
        bank_code=destination.bank_code,
        country=destination.country,
        address=address,
        account_type=kind,
    )


def choose_route(
    payee: Payee, amount_minor: int, account: Account, terms: Payments
) -> Route | UnwritableTransfer:
    """Choose a payment's service level, or refuse it if the bank's profile cannot carry it."""
    their_iban_country = iban_country(payee.account)
    ours = account.bank_country or (terms.address.country if terms.address else "")
    # A bank code without a country comes from a statement, which gives domestic codes that way.
    theirs = their_iban_country or payee.country or ours
    is_euro_transfer = is_within_sepa(account.currency, account.id, payee.account)
    fits_sepa = is_euro_transfer and amount_minor <= _MAX_SEPA_MINOR
    falls_back = terms.service_level == SEPA and not fits_sepa
    if falls_back and not terms.non_sepa:
        return UnwritableTransfer(AMOUNT_NOT_ALLOWED if is_euro_transfer else NOT_SUPPORTED)
    if not is_writable(payee.name, terms):
        return UnwritableTransfer(NO_CREDITOR_NAME)
    if not (their_iban_country or _can_name_bank(payee.bank_code, theirs, terms)):
        return UnwritableTransfer(UNKNOWN_CLEARING_SYSTEM)
    within_eea = fits_sepa and {ours, theirs} <= EEA
    address = payee.address if not within_eea and _is_usable(payee.address, terms) else None
    is_abroad = terms.require_addresses and ours != theirs and not within_eea
    if is_abroad and not _is_usable(terms.address, terms):
        return UnwritableTransfer(NO_DEBTOR_ADDRESS)
    needs_address = is_abroad or (terms.require_domestic_addresses and ours == theirs)
    # SEPA requires the payer's address only.
    if needs_address and address is None and not fits_sepa:
        return UnwritableTransfer(NO_CREDITOR_ADDRESS)
    if fits_sepa and terms.service_level in (SEPA, None):
        # Within the EEA the IBAN is enough, and national schemas refuse more. Others may need the BIC.
        payee = replace(payee, bank_code="" if within_eea else payee.bank_code, account_type="")
    return Route(
        service_level=terms.non_sepa_service_level if falls_back else terms.service_level or "",
        instant=terms.instant and not falls_back,
        payee=replace(payee, country=theirs, address=address),
    )


def is_within_sepa(currency: str, *accounts: str) -> bool:
    """Whether a payment is in euros and between IBANs of SEPA countries."""
    return currency == "EUR" and {iban_country(account) for account in accounts} <= SEPA_AREA


def _can_name_bank(bank_code: str, country: str, terms: Payments) -> bool:
    if not is_bic(bank_code, country):
        return country in CLEARING_SYSTEMS
    return terms.version != "pain.001.001.03" or STRICT_BIC.fullmatch(bank_code) is not None


def _is_usable(address: PostalAddress | None, terms: Payments) -> bool:
    return address is not None and is_writable(address.town, terms)


def choose_execution_day(
    profile: Profile, now: datetime, service_level: str | None, *, is_instant: bool
) -> date:
    """Return the execution day of a file that leaves now."""
    days = profile.days
    if is_instant:
        # Instant payments are also executed on holidays.
        return now.astimezone(days.zone).date()
    terms = profile.payments
    has_lead = (service_level or "") == (terms.service_level or "")
    return days.execution_day(now, terms.lead_days if has_lead else 0)
