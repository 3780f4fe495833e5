"""
The types of a command's fields, and how each is spelled on the command line.

A field is declared once. Its type validates the command line, the console's form and a stored request alike.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date, datetime
from functools import partial
from typing import Annotated, Final, Self

from pydantic import AfterValidator, PlainValidator, ValidationInfo

from accounting.amounts import AMOUNT_HELP, Amount, check_currency, parse_amount
from ledger.ids import OrderId, SellerId, ShopId
from schemas.fields import EXTERNAL_ID_PATTERN, OWNER_ID_PATTERN, parse_rfc3339

_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_OWNER_ID: Final = re.compile(OWNER_ID_PATTERN)
_EXTERNAL_ID: Final = re.compile(EXTERNAL_ID_PATTERN)
# Earlier releases read `5.00` as 5 minor units, and their proposals hold the text as it was typed.
_STORED_MINOR: Final = re.compile(r"([+-]?[0-9][0-9_]{0,39})\.0*")


class Option:
    """Declares a field as a command-line option; without `names`, the field `per_day` becomes `--per-day`."""

    def __init__(
        self,
        *names: str,
        help: str,  # noqa: A002 - as in typer
        metavar: str | None = None,
        show_default: bool | str = True,
        reads_stdin: bool = False,
    ) -> None:
        """With `reads_stdin`, the value `-` is replaced by standard input, which must not hold a secret."""
        self.names = names
        self.help = help
        self.metavar = metavar
        self.show_default = show_default
        self.reads_stdin = reads_stdin


@dataclass(frozen=True, slots=True)
class Argument:
    """A field that is a positional argument, in the order of the fields."""

    metavar: str
    help: str


@dataclass(frozen=True, slots=True)
class InputFile:
    """A file that was read where the operator gave the command. A request stores its text encrypted."""

    name: str
    text: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class RawFile(InputFile):
    """A file whose exact bytes matter, as for its hash. `text` has one character for each byte."""

    @classmethod
    def of(cls, name: str, content: bytes) -> Self:
        return cls(name, content.decode("latin-1"))

    @property
    def content(self) -> bytes:
        return self.text.encode("latin-1", errors="replace")


@dataclass(frozen=True, slots=True)
class FileLimit:
    """The largest `RawFile` that a command takes, and what to do about a larger one."""

    max_bytes: int = 8 << 20
    remedy: str = ""


@dataclass(frozen=True, slots=True)
class ValidationContext:
    """The validation context of a command: its files by name, and whether it comes from the database."""

    files: Mapping[str, str] = field(default_factory=dict)
    is_stored: bool = False


def check_owner_id(value: str) -> str:
    """Validate a shop or bank id."""
    if not _OWNER_ID.fullmatch(value):
        raise ValueError("must be 1 to 64 characters from a-z, 0-9 and '-'")
    return value


def check_external_id(value: str) -> str:
    """Validate an id that a shop, a bank or an operator has assigned."""
    if not _EXTERNAL_ID.fullmatch(value):
        raise ValueError("must be 1 to 64 printable ASCII characters")
    return value


def check_text(value: str) -> str:
    """Strip a text that must not be empty."""
    if not value.strip():
        raise ValueError("must not be empty")
    return value.strip()


def read_instant(value: object) -> datetime:
    """Read an RFC 3339 time, or a date, which means its start in UTC."""
    text = value.isoformat() if isinstance(value, datetime) else str(value)
    try:
        return parse_rfc3339(f"{text}T00:00:00Z" if _DATE.fullmatch(text) else text)
    except ValueError as error:
        raise ValueError(f"{error}; give 2026-11-23T08:00:00Z, or 2026-11-23 for 00:00 UTC") from None


def read_day(value: object) -> date:
    """Read a bank's business day."""
    try:
        return date.fromisoformat(str(value))
    except ValueError:
        raise ValueError("must be a date such as 2026-11-23") from None


def _read_amount(value: object, info: ValidationInfo, *, minimum: int = 1) -> Amount:
    text = str(value).strip()
    if info.context and info.context.is_stored and (stored := _STORED_MINOR.fullmatch(text)):
        text = stored[1]
    return parse_amount(text, minimum=minimum)


def amount_from(minimum: int) -> PlainValidator:
    """Return a validator for an `Amount` of at least `minimum` minor units."""
    return PlainValidator(partial(_read_amount, minimum=minimum))


def amount_option(meaning: str, *, show_default: bool | str = True) -> Option:
    """Declare an option that takes an amount."""
    return Option(metavar="AMOUNT", help=f"{meaning} {AMOUNT_HELP}", show_default=show_default)


def _read_parts(value: object, *, option: str = "--part", minimum: int = 1) -> dict[SellerId, Amount]:
    if isinstance(value, Mapping):
        value = [f"{seller}={amount}" for seller, amount in value.items()]
    by_seller: dict[SellerId, Amount] = {}
    for part in value if isinstance(value, list | tuple) else [value]:
        seller, equals, amount = str(part).rpartition("=")
        if not equals or seller in by_seller:
            raise ValueError(f"{option} takes SELLER=AMOUNT, each seller once")
        by_seller[SellerId(check_external_id(seller))] = parse_amount(amount, minimum=minimum)
    return by_seller


def _read_file(value: object, info: ValidationInfo, *, kind: type[InputFile] = InputFile) -> InputFile:
    if isinstance(value, kind):
        return value
    files = info.context.files if info.context else {}
    if not isinstance(value, str) or value not in files:
        raise ValueError(f"cannot read {value}: its text was not submitted with the request")
    return kind(value, files[value])


Shop = Annotated[ShopId, AfterValidator(check_owner_id)]
Bank = Annotated[str, AfterValidator(check_owner_id)]
Seller = Annotated[SellerId, AfterValidator(check_external_id)]
Order = Annotated[OrderId, AfterValidator(check_external_id)]
ExternalId = Annotated[str, AfterValidator(check_external_id)]
Text = Annotated[str, AfterValidator(check_text)]
Currency = Annotated[str, AfterValidator(check_currency)]
Instant = Annotated[datetime, PlainValidator(read_instant)]
Day = Annotated[date, PlainValidator(read_day)]
PositiveAmount = Annotated[Amount, amount_from(1)]
AmountOrZero = Annotated[Amount, amount_from(0)]
Parts = Annotated[Mapping[SellerId, Amount], PlainValidator(_read_parts)]
Fees = Annotated[Mapping[SellerId, Amount], PlainValidator(partial(_read_parts, option="--fee", minimum=0))]
File = Annotated[InputFile, PlainValidator(_read_file)]
UnchangedFile = Annotated[RawFile, PlainValidator(partial(_read_file, kind=RawFile))]

ShopArgument = Annotated[Shop, Argument("SHOP", "The shop's id; also accepted as --shop.")]
SellerArgument = Annotated[Seller, Argument("SELLER", "The seller's id; also accepted as --seller.")]
BankArgument = Annotated[Bank, Argument("BANK", "The bank's id.")]
WithdrawalArgument = Annotated[ExternalId, Argument("WITHDRAWAL", "The withdrawal's id.")]
LineArgument = Annotated[ExternalId, Argument("ENTRY", "The statement entry, as `suspense list` shows it.")]
ShopOption = Annotated[Shop, Option(help="The shop's id.")]
OptionalShopOption = Annotated[Shop | None, Option(help="Only this shop.")]
AmountCurrencyOption = Annotated[
    Currency | None, Option(help="ISO 4217 code; required for amounts in minor units.")
]
_WHY_HELP: Final = "The reason, for the action log."
WhyOption = Annotated[str, Option(help=_WHY_HELP)]
RequiredWhyOption = Annotated[Text, Option(help=_WHY_HELP)]
# For commands in which `--reason` can mean nothing else.
RequiredReasonOption = Annotated[Text, Option("--why", "--reason", help=_WHY_HELP)]
