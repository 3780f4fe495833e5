"""Statements and their entries as plain values, independent of file format and message version."""

from dataclasses import dataclass
from datetime import date, datetime
from enum import StrEnum

from msgspec import Struct


class EntryFormat(StrEnum):
    """The formats that report account entries."""

    STATEMENT = "camt.053"
    REPORT = "camt.052"
    NOTIFICATION = "camt.054"
    MT940 = "mt940"


class Party(Struct, frozen=True):
    """A payer or payee; name, account and address are excluded from `repr`."""

    name: str = ""
    account: str = ""
    # Needed with an account number that is not an IBAN: such numbers are unique only within a bank.
    bank_code: str = ""
    # A payer's structured address, by the field names of `PostalAddress`; not validated.
    address: tuple[tuple[str, str], ...] = ()

    def __repr__(self) -> str:
        return f"Party(bank_code={self.bank_code!r})"


class Detail(Struct, frozen=True):
    """One transaction within a bank entry; amounts are minor units, where the bank gives them."""

    end_to_end_id: str = ""
    transaction_id: str = ""
    servicer_reference: str = ""
    message_id: str = ""
    payment_information_id: str = ""
    amount_minor: int | None = None
    currency: str = ""
    # The transaction's own direction and ISO code, where the bank gives them.
    is_credit: bool | None = None
    code: str = ""
    debtor: Party = Party()
    creditor: Party = Party()
    # Remittance information: unstructured lines, creditor references, and its other structured fields.
    text: tuple[str, ...] = ()
    structured: tuple[str, ...] = ()
    other_remittance: tuple[str, ...] = ()
    # The bank's free text about the transaction.
    information: str = ""
    is_return: bool = False
    return_reason: str = ""
    # In the entry's currency: the amount before charges, the value after conversion, and the charges.
    instructed_minor: int | None = None
    counter_value_minor: int | None = None
    charges_minor: int = 0
    # Set for the part of a batch that no single transaction accounts for.
    is_several: bool = False
    # The instruction id and proprietary references, which the payer may have chosen.
    other_ids: tuple[str, ...] = ()
    # The bank's own code, where it gives one for the transaction and not for the entry.
    own_code: str = ""


class Entry(Struct, frozen=True):
    """One entry of a bank statement; only `is_credit` determines its sign.

    `connector.breakdowns` stores entries as JSON, so a new field needs a default.
    """

    line: int
    is_credit: bool
    amount_minor: int
    currency: str
    # In the bank's time zone.
    booked_on: date
    # The ISO date in the file, or else the statement's. Ids derive from it, so no setting can change them.
    written_day: date | None = None
    # The booking date, if it could not be read.
    unreadable_day: str = ""
    is_booked: bool = True
    booked_at: str = ""
    value_date: date | None = None
    is_reversal: bool = False
    reference: str = ""
    servicer_reference: str = ""
    # ISO's domain, family and sub-family, and the bank's own code.
    code: str = ""
    own_code: str = ""
    information: str = ""
    charges_minor: int = 0
    batch_message_id: str = ""
    batch_payment_information_id: str = ""
    # The number of transactions that the bank states; `details` may show fewer.
    batch_size: int = 0
    # The message id of the camt.054 that lists the transactions.
    breakdown_id: str = ""
    details: tuple[Detail, ...] = ()

    @property
    def signed_minor(self) -> int:
        return self.amount_minor if self.is_credit else -self.amount_minor

    @property
    def id_day(self) -> date:
        return self.written_day or self.booked_on

    @property
    def transaction_id(self) -> str:
        """The bank's id of the first transaction."""
        return next((detail.transaction_id or detail.servicer_reference for detail in self.details), "")

    @property
    def as_release_0_3(self) -> Entry:
        """The entry as release 0.3 read it. Ids derive from that, so that reading better changes none."""
        return self

    @property
    def as_release_0_11(self) -> Entry:
        """The entry as release 0.11 read it, which took Romanian MT940 subfields for plain text."""
        return self

    @property
    def other_ibans(self) -> tuple[str, ...]:
        """The IBANs that the bank shows outside the parties' fields and the payer's own text."""
        return ()

    @property
    def subfields(self) -> tuple[str, ...]:
        """The remittance text as MT940's numbered subfields divide it."""
        return ()


@dataclass(frozen=True, slots=True)
class Statement:
    """The header of a statement or of one page; balances in minor units, negative if overdrawn."""

    statement_id: str
    account: str
    currency: str
    first_day: date
    last_day: date
    format: EntryFormat = EntryFormat.STATEMENT
    message_id: str = ""
    # `last_day` without time zone conversion; ids derive from it.
    written_day: date | None = None
    sequence: int | None = None
    page: int = 1
    # None where the page number says that there are more pages, but the balance is not marked as interim.
    is_first_page: bool | None = True
    is_last_page: bool | None = True
    opening_minor: int | None = None
    closing_minor: int | None = None
    # The opening balance that ids derive from, which ignores paging in the group header.
    id_opening_minor: int | None = None
    # If its balances have BAI codes: the statement without them, as releases up to 0.6 read it.
    without_bai: Statement | None = None
    # False if the bank does not say when it begins. `first_day` is then `last_day`, whatever entries it has.
    states_period: bool = True
    # In the bank's time zone, if the bank states them. Without a period, it has all that was booked from the
    # day after its opening balance's date, and perhaps more.
    starts_at: datetime | None = None
    ends_at: datetime | None = None
    created_on: date | None = None

    @property
    def is_paged(self) -> bool:
        return not (self.is_first_page and self.is_last_page)

    @property
    def id_day(self) -> date:
        return self.written_day or self.last_day
