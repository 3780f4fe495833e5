"""The bank's list of received payment files: its period, and the CSV file in which operators enter it."""

import re
from datetime import UTC, datetime
from itertools import islice
from typing import Final

from msgspec import Struct

from banks.amounts import WrongAmount
from banks.ibans import check_iban
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.own_ids import file_ids_in
from banks.settlements.csv_files import (
    SAVE_AS_CSV,
    Row,
    decode_csv,
    find_decimal_mark,
    find_header,
    parse_amount,
    read_rows,
)
from schemas.currencies import CURRENCY_DIGITS

COLUMNS: Final = ("file", "end_to_end_id", "amount", "currency", "account")

_FROM_ACCOUNT: Final = "from_account"
_MAX_ROWS: Final = 100_000
_END_TO_END_ID: Final = re.compile(r"[0-9a-f]{32}")
_ACCOUNT: Final = re.compile(r"[A-Z0-9-]{1,34}")


class ListedPayment(Struct, frozen=True):
    """A payment in a file that the bank has received; `account` is the payee's."""

    end_to_end_id: str
    amount_minor: int
    account: str


class ListedFile(Struct, frozen=True):
    """A file that the bank has received. One that the connector knows needs no details."""

    message_id: str
    currency: str = ""
    # The debited account; by default the profile's first one in the currency.
    from_account: str = ""
    payments: list[ListedPayment] = []


def describe_period(since: datetime | None) -> str:
    """Return the period that a list must cover, as the end of "all files received …"."""
    return f"since {since.astimezone(UTC):%Y-%m-%d %H:%M} UTC" if since else "so far"


def read_bank_list(content: bytes) -> list[ListedFile]:
    """
    Read a list with one row for each payment, or for each file without details; it may be empty.

    Raises:
        Unreadable: names the first line that is wrong, and why.
    """
    source = decode_csv(content)
    header = find_header(source, COLUMNS)
    if header is None or not set(COLUMNS) <= set(header.columns):
        raise Unreadable(f"needs a header with the columns {', '.join(COLUMNS)}: {SAVE_AS_CSV}")
    rows = [*islice(read_rows(source, header, (*COLUMNS, _FROM_ACCOUNT)), _MAX_ROWS + 1)]
    if len(rows) > _MAX_ROWS:
        raise Unreadable(
            f"has more than {_MAX_ROWS:,} rows: give only the id of each file that Holdfast knows"
        )
    decimal_mark = find_decimal_mark(rows, ["amount"])
    files: dict[str, ListedFile] = {}
    seen: set[str] = set()
    for row in rows:
        try:
            _add(files, _read_row(row, decimal_mark), seen)
        except (ValueError, WrongAmount) as error:
            raise Unreadable(f"line {row.line}: {error}") from None
    return [*files.values()]


def _read_row(row: Row, decimal_mark: str | None) -> ListedFile:
    # A file's name contains its id.
    message_ids = set(file_ids_in(row["file"].upper()))
    if len(message_ids) != 1:
        raise ValueError(
            f"file {row['file'][:40]!r} is not the id of a payment file, such as HFNR6JLFHCQEWMJW"
        )
    if not any(row[column] for column in COLUMNS[1:]):
        return ListedFile(message_ids.pop())
    end_to_end_id = row["end_to_end_id"].lower()
    currency = row["currency"].upper()
    if not _END_TO_END_ID.fullmatch(end_to_end_id):
        raise ValueError(f"end_to_end_id {end_to_end_id[:40]!r} is not 32 hexadecimal digits")
    if currency not in CURRENCY_DIGITS:
        raise ValueError(f"currency {currency[:40]!r} is not a code such as EUR")
    amount_minor = parse_amount(row["amount"], currency, decimal_mark)
    if amount_minor <= 0:
        raise ValueError("amount must be above 0")
    payment = ListedPayment(end_to_end_id, amount_minor, _read_account(row, "account"))
    from_account = _read_account(row, _FROM_ACCOUNT) if row[_FROM_ACCOUNT] else ""
    return ListedFile(message_ids.pop(), currency, from_account, [payment])


def _read_account(row: Row, column: str) -> str:
    account = "".join(row[column].split()).upper()
    if not _ACCOUNT.fullmatch(account):
        raise ValueError(f"{column} must be an IBAN or an account number, with all its digits")
    try:
        return check_iban(account)
    except ValueError as error:
        raise ValueError(f"{column}: {error}") from None


def _add(files: dict[str, ListedFile], new: ListedFile, seen: set[str]) -> None:
    file = files.get(new.message_id)
    for payment in new.payments:
        if payment.end_to_end_id in seen:
            raise ValueError(f"payment {payment.end_to_end_id} is listed twice")
        seen.add(payment.end_to_end_id)
    if file is None or not file.payments:
        files[new.message_id] = new
    elif new.payments and (file.currency, file.from_account) != (new.currency, new.from_account):
        raise ValueError(f"file {new.message_id} has another currency or from_account in an earlier line")
    else:
        file.payments.extend(new.payments)
