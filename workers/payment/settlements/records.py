"""A provider's settlement, its lines and its bank entry, as the rules see them."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from uuid import UUID

from msgspec import Struct

from ledger.ids import ShopId, derive_id
from ledger.states import LineState
from schemas.provider_settled import LineKind

# A provider's name, and its reference for an order.
ProviderReference = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Settlement:
    """A fully received settlement that awaits its bank entry; minor units, `payer_account` normalized."""

    settlement_key: UUID
    bank_id: str
    provider: str
    settlement_id: str
    shop_id: ShopId
    currency: str
    net_minor: int
    payer_account: str | None
    received_at: datetime
    # Another report brings its sum back, as after a failed payout.
    is_returned: bool


@dataclass(frozen=True, slots=True)
class BankEntry:
    """A credit or a debit (negative) in suspense; minor units, `counter_account` normalized."""

    entry_id: UUID
    # The id that its postings use; it differs from `entry_id` after operators have undone a match.
    cause_id: UUID
    bank_id: str
    amount_minor: int
    currency: str
    booked_at: datetime
    cash_account: str | None
    counter_account: str | None
    # The entry's references and text.
    wording: str
    # The shop that its account or reference identifies.
    shop_id: ShopId | None


@dataclass(frozen=True, slots=True)
class Provider:
    """A shop's account at a payment provider; `payer_account` is normalized."""

    provider: str
    shop_id: ShopId
    format: str
    payer_account: str | None = None
    statement_text: str | None = None


@dataclass(frozen=True, slots=True)
class UnnamedCredit:
    """A credit in suspense that neither names nor quotes an order."""

    # The shop whose collection account received it.
    account_shop_id: ShopId | None
    # The shops with a statement text that have a recent order which awaits a transfer of this amount.
    expected_by: Sequence[ShopId]


class StoredLine(Struct, gc=False):
    """
    A line of a settlement; minor units. `payment_id` is the order that it refers to, if that is known.

    `state` is about the gross amount. The fee is booked separately, so that a chargeback never waits for it.
    """

    line_key: UUID
    line_id: str
    kind: LineKind
    gross_minor: int
    fee_minor: int
    state: LineState
    is_fee_open: bool
    is_suspended: bool
    # Operators decided that the amount is the shop's own gain or cost.
    is_for_shop: bool
    settles_refund: bool
    # How often the line was booked; it is booked again after its settlement's credit is reversed.
    bookings: int
    payment_id: UUID | None
    # Of its settlement: the bank entry, that entry's time, and when the report arrived.
    entry_id: UUID | None
    booked_at: datetime
    received_at: datetime
    # It is applied to no order, together with other lines of its reference that add up to 0.
    cancels_out: bool = False
    # Its provider and order reference; None if it has no reference.
    reference: str | None = None

    @property
    def open_fee_minor(self) -> int:
        return self.fee_minor if self.is_fee_open else 0

    @property
    def open_net_minor(self) -> int:
        """The line's gross amount less its unbooked fee: its share of `clearing` until it is applied."""
        return self.gross_minor - self.open_fee_minor

    @property
    def cause_id(self) -> UUID:
        return derive_id(f"line:{self.bookings}", self.line_key)

    @property
    def fee_cause_id(self) -> UUID:
        return derive_id(f"fee:{self.bookings}", self.line_key)
