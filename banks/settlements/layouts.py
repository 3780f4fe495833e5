"""The columns of each report format, and what one row means. See docs/reference/bank-files.md."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from banks.settlements.csv_files import Row, normalize
from banks.settlements.row_types import ADYEN_TYPES, STRIPE_CATEGORIES
from schemas.provider_settled import SIGN_OF_KIND, LineKind, ReportFormat

# Reads a column of the row as signed minor units.
AmountOf = Callable[[str], int]

# What a spreadsheet makes of a long number, such as 1.8137E+15.
_ROUNDED: Final = re.compile(r"[0-9](?:[.,][0-9]+)?[Ee]\+[0-9]+")
_PRINTABLE: Final = re.compile(r"[ -~]{0,128}")
_STRIPE_KINDS: Final = {name: kind for kind, names in STRIPE_CATEGORIES.items() for name in names}
_ADYEN_KINDS: Final = {name.lower(): kind for kind, names in ADYEN_TYPES.items() for name in names}


class BadRow(ValueError):
    """A row cannot be booked; the message names the column and the cause."""


@dataclass(frozen=True, slots=True)
class ReportRow:
    """
    One row; minor units, signed from the shop's side.

    `kind` is None for the provider's own payout, and `line_id` empty if the provider gives the row no id.
    """

    line_id: str
    kind: LineKind | None
    reference: str
    gross: int
    fee: int
    net: int


@dataclass(frozen=True, slots=True)
class Layout:
    """All that is known of a report format, with its columns as the provider spells them."""

    format: ReportFormat
    # The report's name in an error that says what to export.
    export: str
    # How the provider's own file names begin, in lower case. Their first word is no provider's name.
    default_names: tuple[str, ...]
    settlement: str
    currency: str
    required: tuple[str, ...]
    optional: tuple[str, ...]
    amounts: tuple[str, ...]
    # Columns of the provider's other exports, which are recognised only to say which one to choose.
    foreign: tuple[str, ...]
    read: Callable[[Row, AmountOf], ReportRow]
    # The column with the provider's name in Holdfast. Without one, the file's name begins with that name.
    provider: str | None = None
    # The column of the merchant account, if each account numbers its own settlements.
    account: str | None = None
    # The optional column without which another payout is taken for the settlement's own.
    own_payout: str | None = None
    is_settlement_number: bool = False
    # The required columns that a file may lack if it was first read before the upgrade from 0.13 was final.
    optional_in_release_0_13: tuple[str, ...] = ()


def read_id(row: Row, column: str) -> str:
    """Return an identifier, which may be empty; raise BadRow if it is invalid or was rounded."""
    value = row[column]
    if _ROUNDED.fullmatch(value):
        raise BadRow(f"{column}: a spreadsheet has rounded it to {value}; use the provider's original file")
    if not _PRINTABLE.fullmatch(value):
        raise BadRow(f"{column}: it must be at most 128 printable ASCII characters")
    return value


def _fit_sign(kind: LineKind, gross: int) -> LineKind:
    """Return `kind` if the amount's sign fits it; else OTHER (manual review), or FEE for a zero amount."""
    if kind not in SIGN_OF_KIND or SIGN_OF_KIND[kind] * gross > 0:
        return kind
    return LineKind.OTHER if gross else LineKind.FEE


def _is_converted(row: Row, paid_in: str, settled_in: str) -> bool:
    return bool(row[paid_in]) and row[paid_in].upper() != row[settled_in].upper()


def _kind_to_book(kind: LineKind, gross: int, *, is_converted: bool) -> LineKind:
    """Send a converted payment to manual review: its amount says nothing about its order's."""
    return _fit_sign(LineKind.OTHER if is_converted and kind is LineKind.PAYMENT else kind, gross)


def _gross_fee_net(row: Row, amount_of: AmountOf) -> tuple[int, int, int]:
    if not row["net"]:
        raise BadRow("net: it is empty")
    gross = amount_of("gross")
    fee = amount_of("fee")
    net = amount_of("net")
    if gross - fee != net:
        raise BadRow(f"net: {row['net']} is not gross {row['gross'] or 0} less fee {row['fee'] or 0}")
    return gross, fee, net


def _read_stripe(row: Row, amount_of: AmountOf) -> ReportRow:
    gross, fee, net = _gross_fee_net(row, amount_of)
    category = normalize(row["reporting_category"])
    if not category:
        raise BadRow("reporting_category: it is empty")
    # Another payout, such as an instant one, is a deduction from this one.
    is_payout = category == "payout" and row["source_id"] in ("", row["automatic_payout_id"])
    is_converted = _is_converted(row, "customer_facing_currency", "currency")
    kind = _kind_to_book(_STRIPE_KINDS.get(category, LineKind.OTHER), gross, is_converted=is_converted)
    line_id = read_id(row, "balance_transaction_id")
    reference = read_id(row, "payment_intent_id")
    return ReportRow(
        line_id=line_id, kind=None if is_payout else kind, reference=reference, gross=gross, fee=fee, net=net
    )


_ADYEN_AMOUNTS: Final = ("Gross Debit (GC)", "Gross Credit (GC)", "Net Debit (NC)", "Net Credit (NC)")
_ADYEN_FEES: Final = ("Commission (NC)", "Markup (NC)", "Scheme Fees (NC)", "Interchange (NC)")
_ADYEN_TOTAL_FEE: Final = "Payment Fees (NC)"


def _adyen_gross(amount_of: AmountOf, kind: LineKind, net: int, *, is_converted: bool) -> int:
    """Return a row's gross amount in the currency of its payout."""
    fee = sum(map(amount_of, _ADYEN_FEES))
    total_fee = amount_of(_ADYEN_TOTAL_FEE)
    if is_converted:
        return net + (fee or total_fee)
    gross = amount_of("Gross Credit (GC)") - amount_of("Gross Debit (GC)")
    if kind not in SIGN_OF_KIND:
        # Rows that belong to no payment have only a net amount.
        return gross or net
    # The fees of these reversals are whatever the net amount leaves, with either sign.
    is_checked = kind not in {LineKind.CAPTURE_REVERSAL, LineKind.REFUND_REVERSAL}
    if is_checked and gross - net not in (fee, total_fee or None):
        raise BadRow(f"the net amount is not the gross amount less {', '.join(_ADYEN_FEES)}")
    return gross


def _read_adyen(row: Row, amount_of: AmountOf) -> ReportRow:
    type_ = normalize(row["Type"]).replace("_", "")
    if not type_:
        raise BadRow("Type: it is empty")
    has_gross = bool(row["Gross Debit (GC)"] or row["Gross Credit (GC)"])
    is_converted = has_gross and _is_converted(row, "Gross Currency", "Net Currency")
    kind = _ADYEN_KINDS.get(type_, LineKind.OTHER)
    net = amount_of("Net Credit (NC)") - amount_of("Net Debit (NC)")
    # Another acquirer has paid the gross amount of an external row.
    gross = net if "externally" in type_ else _adyen_gross(amount_of, kind, net, is_converted=is_converted)
    psp_reference = read_id(row, "Psp Reference")
    line_id = ""
    if kind in SIGN_OF_KIND and psp_reference:
        modification = read_id(row, "Modification Reference")
        # Without it, two partial refunds of one payment would have one id.
        if modification or kind is LineKind.PAYMENT:
            line_id = f"{type_}:{psp_reference}:{modification}"
    reference = psp_reference or (read_id(row, "Merchant Reference") if kind in SIGN_OF_KIND else "")
    booked_as = None if type_ == "merchantpayout" else _kind_to_book(kind, gross, is_converted=is_converted)
    return ReportRow(
        line_id=line_id, kind=booked_as, reference=reference, gross=gross, fee=gross - net, net=net
    )


def _read_generic(row: Row, amount_of: AmountOf) -> ReportRow:
    try:
        kind = LineKind(normalize(row["kind"]))
    except ValueError:
        raise BadRow(f"kind: {row['kind'][:40]!r} is not one of {', '.join(LineKind)}") from None
    gross, fee, net = _gross_fee_net(row, amount_of)
    if _fit_sign(kind, gross) is not kind:
        raise BadRow(f"gross: it must be {'positive' if SIGN_OF_KIND[kind] > 0 else 'negative'} for a {kind}")
    if not row["line_id"]:
        raise BadRow("line_id: it is empty")
    return ReportRow(
        line_id=read_id(row, "line_id"),
        kind=kind,
        reference=read_id(row, "reference"),
        gross=gross,
        fee=fee,
        net=net,
    )


_AMOUNTS: Final = ("gross", "fee", "net")
LAYOUTS: Final = (
    Layout(
        ReportFormat.STRIPE,
        export="Stripe's itemised payout reconciliation report",
        default_names=("itemised_", "itemized_", "payout_reconciliation", "frr_"),
        settlement="automatic_payout_id",
        currency="currency",
        required=(
            "automatic_payout_id", "reporting_category", "payment_intent_id", "currency",
            "customer_facing_currency", *_AMOUNTS,
        ),
        optional=("balance_transaction_id", "source_id"),
        amounts=_AMOUNTS,
        foreign=(
            "Created (UTC)", "Created date (UTC)", "Available On (UTC)", "Arrival Date (UTC)", "count",
            "Amount Refunded", "PaymentIntent ID", "Statement Descriptor", "Customer Facing Amount",
            "Transfer Date (UTC)", "Source Type", "Balance Transaction", "Converted Amount", "Charge ID",
        ),
        read=_read_stripe,
        own_payout="source_id",
        # Without it, a payment of 100.00 USD that is paid out as 103.00 EUR looks like a surplus of 3.00.
        optional_in_release_0_13=("customer_facing_currency",),
    ),
    Layout(
        ReportFormat.ADYEN,
        export="Adyen's settlement details report",
        default_names=("settlement_detail",),
        settlement="Batch Number",
        currency="Net Currency",
        required=("Type", "Psp Reference", "Batch Number", "Gross Currency", "Net Currency", *_ADYEN_AMOUNTS),
        optional=(
            "Merchant Account", "Merchant Reference", "Modification Reference",
            *_ADYEN_FEES, _ADYEN_TOTAL_FEE,
        ),
        amounts=(*_ADYEN_AMOUNTS, *_ADYEN_FEES, _ADYEN_TOTAL_FEE),
        foreign=("Company Account", "Record Type", "Journal Type"),
        read=_read_adyen,
        account="Merchant Account",
        is_settlement_number=True,
    ),
    Layout(
        ReportFormat.GENERIC,
        export="the generic format in docs/reference/bank-files.md",
        default_names=(),
        settlement="settlement_id",
        currency="currency",
        required=("provider", "settlement_id", "line_id", "kind", "reference", "currency", *_AMOUNTS),
        optional=(),
        amounts=_AMOUNTS,
        foreign=(),
        read=_read_generic,
        provider="provider",
    ),
)  # fmt: skip
