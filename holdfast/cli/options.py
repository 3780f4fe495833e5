"""Options and arguments that several commands share, with their validation."""

import os
from collections.abc import Callable
from datetime import date, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from accounting.actions import fields
from accounting.amounts import AMOUNT_HELP, Amount, check_currency, parse_amount
from accounting.errors import BadUsage
from infra.files import BadText, decode_text, read_bytes
from ledger.ids import OrderId, SellerId, ShopId
from ledger.names import person

# Ids to mypy, plain text to typer, whose help would show a NewType as `<ledger.ids.ShopId>`.
if TYPE_CHECKING:
    GivenShop = ShopId
    GivenSeller = SellerId
    GivenOrder = OrderId
else:
    GivenShop = GivenSeller = GivenOrder = str

STANDARD_INPUT = "-"
_MAX_FILE_BYTES = 64 << 10


def _checked[Value](check: Callable[[str], Value], value: str) -> Value:
    try:
        return check(value)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error


def owner_id(value: str | None) -> str | None:
    """Validate a shop or bank id."""
    return None if value is None else _checked(fields.check_owner_id, value)


def external_id(value: str | None) -> str | None:
    """Validate an id that a shop has assigned."""
    return None if value is None else _checked(fields.check_external_id, value)


def currency_code(value: str | None) -> str | None:
    """Validate an ISO 4217 code."""
    return None if value is None else _checked(check_currency, value)


def parse_instant(value: str) -> datetime:
    """Parse an RFC 3339 time, or a date, which means its start in UTC."""
    return _checked(fields.read_instant, value)


def amount_option(name: str, meaning: str) -> Any:  # noqa: ANN401 - as `typer.Option`
    """Declare an option whose value is an `Amount`; typer's own `int` would read `5.00` as 5."""

    def parse(text: str) -> Amount:
        return _checked(parse_amount, text)

    return typer.Option(name, parser=parse, metavar="AMOUNT", help=f"{meaning} {AMOUNT_HELP}")


def parse_day(value: str) -> date:
    """Parse a bank's business day."""
    return _checked(fields.read_day, value)


def given_text(value: str) -> str:
    return _checked(fields.check_text, value)


def optional_name(value: str | None) -> str | None:
    """Validate an operator's name."""
    if value is not None and not person(value):
        raise typer.BadParameter("must be a person's name")
    return value and value.strip()


ShopArgument = Annotated[
    GivenShop,
    typer.Argument(metavar="SHOP", help="The shop's id; also accepted as --shop.", callback=owner_id),
]
SellerArgument = Annotated[
    GivenSeller,
    typer.Argument(
        metavar="SELLER", help="The seller's id; also accepted as --seller.", callback=external_id
    ),
]
OptionalShopOption = Annotated[
    GivenShop | None, typer.Option("--shop", help="Only this shop.", callback=owner_id)
]
ShopOption = Annotated[GivenShop, typer.Option("--shop", help="The shop's id.", callback=owner_id)]
BankArgument = Annotated[str, typer.Argument(metavar="BANK", help="The bank's id.", callback=owner_id)]
SellerOption = Annotated[
    GivenSeller | None, typer.Option("--seller", help="Only this seller of the shop.", callback=external_id)
]
OrderOption = Annotated[
    GivenOrder | None, typer.Option("--order", help="An order's id.", callback=external_id)
]
WithdrawalOption = Annotated[
    str | None, typer.Option("--withdrawal", help="A withdrawal's id.", callback=external_id)
]
FromOption = Annotated[
    datetime,
    typer.Option(
        "--from",
        help="Start of the period, inclusive (RFC 3339 or a date).",
        parser=parse_instant,
        metavar="TIME",
    ),
]
ToOption = Annotated[
    datetime,
    typer.Option(
        "--to",
        help="End of the period, exclusive (RFC 3339, or the first day left out).",
        parser=parse_instant,
        metavar="TIME",
    ),
]
AsOfOption = Annotated[
    datetime | None,
    typer.Option(
        "--as-of",
        help="Count only postings booked before this time (RFC 3339, or the first day left out).",
        parser=parse_instant,
        metavar="TIME",
    ),
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print JSON.")]
WhyOption = Annotated[str, typer.Option("--why", help="The reason, for the action log.")]
# For commands in which `--reason` can mean nothing else.
RequiredReasonOption = Annotated[
    str, typer.Option("--why", "--reason", help="The reason, for the action log.", callback=given_text)
]
SecondOperatorOption = Annotated[
    str | None,
    typer.Option(
        "--second-operator",
        help="The name of the operator who agrees, if one is needed.",
        callback=optional_name,
    ),
]
LimitOption = Annotated[int, typer.Option("--limit", min=1, max=10_000, help="Maximum number of rows.")]


def read_text_file(path: str, option: str = "the option") -> str:
    """
    Read a small file, or standard input where the path is `-`.

    These files hold secrets or accounts. A path that does not exist may be such a content, so the error names
    `option` instead.

    Raises:
        BadUsage: it can't be read, or is no text.
    """
    if path != STANDARD_INPUT and not os.path.lexists(path):
        raise BadUsage(
            f"cannot read the file of {option}: it is missing or inaccessible. Give its path, not its"
            " content, or - for standard input"
        )
    return _read_file(path, _MAX_FILE_BYTES, decode_text)


def read_raw_file(path: str, limit: fields.FileLimit) -> fields.RawFile:
    """Read a file or standard input unchanged; raises `BadUsage` if that fails."""
    return _read_file(path, limit.max_bytes, partial(fields.RawFile.of, path), remedy=limit.remedy)


def _read_file[Value](
    path: str, max_bytes: int, decode: Callable[[bytes], Value], *, remedy: str = ""
) -> Value:
    try:
        return decode(read_bytes(None if path == STANDARD_INPUT else Path(path), max_bytes=max_bytes))
    except OSError as error:
        raise BadUsage(f"cannot read {path}: {error.strerror}") from error
    except BadText as error:
        raise BadUsage(": ".join(filter(None, (path, str(error), remedy)))) from None
