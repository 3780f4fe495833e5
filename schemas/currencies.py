"""Supported currencies: those that have, or had, a minor unit in ISO 4217.

A currency that leaves ISO 4217 also leaves the `iso4217` package, but its balances and signed events remain.
"""

from collections.abc import Mapping
from typing import Final

from iso4217 import Currency

# Every currency that may have been booked, by its number of decimals. Add the codes that a new version of
# `iso4217` brings. Never remove or move one: stored amounts depend on it.
_BOOKABLE: Final = {
    0: "BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX UYI VND VUV XAF XOF XPF",
    2: """
        AED AFN ALL AMD ANG AOA ARS AUD AWG AZN BAM BBD BDT BGN BMD BND BOB BOV BRL BSD BTN BWP BYN BZD CAD
        CDF CHE CHF CHW CNY COP COU CRC CUC CUP CVE CZK DKK DOP DZD EGP ERN ETB EUR FJD FKP GBP GEL GHS GIP
        GMD GTQ GYD HKD HNL HRK HTG HUF IDR ILS INR IRR JMD KES KGS KHR KPW KYD KZT LAK LBP LKR LRD LSL MAD
        MDL MGA MKD MMK MNT MOP MRU MUR MVR MWK MXN MXV MYR MZN NAD NGN NIO NOK NPR NZD PAB PEN PGK PHP PKR
        PLN QAR RON RSD RUB SAR SBD SCR SDG SEK SGD SHP SLE SLL SOS SRD SSP STN SVC SYP SZL THB TJS TMT TOP
        TRY TTD TWD TZS UAH USD USN UYU UZS VED VES WST XAD XCD XCG YER ZAR ZMW ZWG ZWL
    """,
    3: "BHD IQD JOD KWD LYD OMR TND",
    4: "CLF UYW",
}

# Metals, bond units, drawing rights, XTS and XXX have no minor unit ("N.A."), so no integer amount of them
# means anything: they are left out.
_CURRENT: Final = {currency.code: currency.exponent for currency in Currency if currency.exponent is not None}

CURRENCY_DIGITS: Mapping[str, int] = frozendict(
    _CURRENT | {code: digits for digits, codes in _BOOKABLE.items() for code in codes.split()}
)
# Valid for everything but new orders.
WITHDRAWN_CURRENCIES: Final = frozenset(CURRENCY_DIGITS.keys() - _CURRENT.keys())
