"""
Decides whether the connector could pay a new account, from the part of its profile that it has recorded.

The record also says when it was in force, so that a replayed enrolment is decided as of its first arrival.
"""

from datetime import datetime, timedelta
from typing import Final

from pydantic import BaseModel

from banks.ibans import iban_country, is_qr_iban
from banks.iso20022.payments import schemes
from banks.iso20022.profile import Account, Payments, Profile
from schemas.seller_enrolled import BankAccountDestination, IbanDestination

# So long after the payout worker's last poll, another bank is assumed to have replaced the connector.
_LAPSE: Final = timedelta(days=1)
# The keys of `[payments]` by which `make_payee` and `choose_route` refuse a payment.
_KEYS: Final = (
    "version", "service_level", "non_sepa", "plain_accounts", "characters", "guess_readings",
    "address", "require_addresses", "require_domestic_addresses",
)  # fmt: skip
# The refusals that have a remedy of their own, beginning with the one that `choose_route` checks last.
_PROBLEMS: Final = {
    schemes.NO_CREDITOR_ADDRESS: "address: Field required for this account, with a town in Latin letters",
    schemes.NO_DEBTOR_ADDRESS: (
        "{field}: payouts cannot reach this country until the operator sets payments.address"
        " in the bank's profile"
    ),
    schemes.UNKNOWN_CLEARING_SYSTEM: (
        "bank_code: Input should be a BIC in the account's country; payouts cannot use this bank code"
    ),
    schemes.NO_CREDITOR_NAME: "holder_name: Input should be in Latin letters; payouts cannot use this name",
}
_QR_IBAN_PROBLEM: Final = (
    "Input should be the account's ordinary IBAN; a QR-IBAN cannot be paid without a QR reference"
)


class _RecordedTerms(Payments):
    """The terms as they are stored, without defaults. So these defaults never change, unlike a profile's."""

    guess_readings: bool = True


class Routing(BaseModel, frozen=True):
    """The paying accounts and the terms that choose a payment's route."""

    accounts: tuple[Account, ...]
    terms: _RecordedTerms
    # Since when the payout worker has used the connector with these, and when it was last seen to.
    since: datetime
    polled_at: datetime
    # Since when new QR-IBANs are refused; None in the record of a release that accepts them. An upgrade
    # replaces the connector after the payout workers, so none of them accepts what a replay would refuse.
    qr_ibans_refused_since: datetime | None = None
    # The record that this one has replaced, without its own predecessor.
    previous: Routing | None = None

    def find_problem(self, destination: IbanDestination | BankAccountDestination, at: datetime) -> str | None:
        """Return `FIELD: problem` if none of the accounts could pay this destination at that time."""
        if at >= self.since:
            return self._find_problem(destination, at) if at < self.polled_at + _LAPSE else None
        # After a restore, `since` is later than a change in the lost period, so either may have applied.
        if self.previous and self._find_problem(destination, at):
            return self.previous.find_problem(destination, at)
        return None

    def _find_problem(
        self, destination: IbanDestination | BankAccountDestination, at: datetime
    ) -> str | None:
        payee = schemes.make_payee(destination, destination.address, self.terms)
        if isinstance(payee, schemes.UnwritableTransfer):
            return "type: Input should be iban; payouts need an IBAN"
        routes = [schemes.choose_route(payee, 1, account, self.terms) for account in self.accounts]
        if any(isinstance(route, schemes.Route) for route in routes):
            return self._find_qr_iban_problem(destination, at)
        field = "iban" if isinstance(destination, IbanDestination) else "country"
        for reason, problem in _PROBLEMS.items():
            if schemes.UnwritableTransfer(reason) in routes:
                return problem.format(field=field)
        return f"{field}: payouts cannot reach this country; use an account in another"

    def _find_qr_iban_problem(
        self, destination: IbanDestination | BankAccountDestination, at: datetime
    ) -> str | None:
        if self.qr_ibans_refused_since is None or at < self.qr_ibans_refused_since:
            return None
        if isinstance(destination, IbanDestination):
            return f"iban: {_QR_IBAN_PROBLEM}" if is_qr_iban(destination.iban) else None
        return f"account_number: {_QR_IBAN_PROBLEM}" if is_qr_iban(destination.account_number) else None


def renew_routing(
    recorded: Routing | None, profile: Profile, *, polled_at: datetime | None, now: datetime
) -> Routing | None:
    """
    Return the record for a profile; None if it pays from any account, or the payout worker has never polled.

    A connector that only reads statements or providers' reports is never polled, and so restricts nothing.
    """
    polled_at = polled_at or (recorded.polled_at if recorded else None)
    if profile.any_account or polled_at is None:
        return None
    # Routes depend only on these, and a profile may have 1,000 accounts.
    accounts = {
        (account.currency, account.bank_country, iban_country(account.id)): account
        for account in profile.accounts
    }
    renewed = Routing(
        accounts=tuple(
            Account(
                id=account.id, currency=account.currency, holder="A", bic=account.bic, country=account.country
            )
            for account in accounts.values()
        ),
        terms=_RecordedTerms(initiating_party="A", **{key: getattr(profile.payments, key) for key in _KEYS}),
        since=now,
        polled_at=polled_at,
        qr_ibans_refused_since=(recorded.qr_ibans_refused_since if recorded else None) or now,
        previous=recorded.model_copy(update={"previous": None}) if recorded else None,
    )
    rules = {"accounts", "terms"}
    if recorded and recorded.model_dump(include=rules) == renewed.model_dump(include=rules):
        return renewed.model_copy(update={"since": recorded.since, "previous": recorded.previous})
    return renewed
