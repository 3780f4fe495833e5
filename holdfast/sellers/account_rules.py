"""What the account form needs to know: the formats of IBANs, and which accounts the bank can pay."""

from contextlib import suppress
from functools import cache

from schwifty import IBAN
from schwifty.exceptions import SchwiftyException
from starlette.responses import Response

from holdfast.gateway.responses import json_response
from holdfast.sellers import store
from holdfast.sellers.views import Visit
from schemas.bank_numbers import CLEARING_SYSTEMS
from schemas.countries import COUNTRIES


def show_account_rules(visit: Visit) -> Response:
    """`reach` is that of `banks.iso20022.payments.reach`, or null where the connector does not record it."""
    return json_response(
        {
            "iban_lengths": _iban_lengths(),
            "clearing_countries": sorted(CLEARING_SYSTEMS),
            "reach": store.find_reach(visit.connection),
        }
    )


@cache
def _iban_lengths() -> dict[str, int]:
    lengths = {}
    for country in sorted(COUNTRIES):
        with suppress(SchwiftyException):
            spec = IBAN(f"{country}00", allow_invalid=True).spec
            # A dictionary in schwifty's releases before 2026.
            lengths[country] = spec["iban_length"] if isinstance(spec, dict) else spec.iban_length
    return lengths
