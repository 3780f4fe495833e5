"""Reads the CSV file that lists sellers' balances, as spreadsheets save it."""

import re
from dataclasses import dataclass
from itertools import islice
from typing import Final

from accounting.actions.fields import check_external_id
from banks.amounts import WrongAmount
from banks.iso20022.formats.messages import Unreadable
from banks.settlements.csv_files import (
    SAVE_AS_CSV,
    Header,
    Row,
    decode_csv,
    find_decimal_mark,
    find_header,
    guess_header,
    parse_amount,
    read_rows,
)
from holdfast.office.shops.carry_over.decisions import is_total_label
from ledger.ids import SellerId
from schemas.currencies import CURRENCY_DIGITS

MAX_SELLERS: Final = 10_000

# Including balances of 0.
_MAX_ROWS: Final = 100_000
_IN_WAVES: Final = "move in waves, each with its own transfer and file"
_PROBLEMS_SHOWN: Final = 20
# Messages by line number.
_Problems = dict[int, str]
_WHOLE_FILE: Final = 0
_COLUMNS: Final = ("seller_id", "amount", "currency")
# How spreadsheets save a long number, without its last digits: 1.23E+11, or 1,23E+11.
_ROUNDED_ID: Final = re.compile(r"[0-9]+(?:[.,][0-9]+)?E\+[0-9]+", re.IGNORECASE)
# How exports keep a spreadsheet from changing an id: ="00123".
_TEXT_FORMULA: Final = re.compile(r'="(.*)"')
_RUPEES: Final = ("₨", "Rs.", "Rs", "/-")
# A cell that is formatted as money is saved with its symbol. Longer spellings come first.
_SYMBOLS: Final[dict[str, tuple[str, ...]]] = {
    "EUR": ("€",),
    "GBP": ("£",),
    "BRL": ("R$",),
    "USD": ("US$", "$"),
    # The second is the first in Windows-1250, which is read as Windows-1252.
    "PLN": ("zł", "z³"),
    "CNY": ("CN¥", "RMB", "¥", "￥", "元"),
    # The backslash has the code of the currency's symbol in Japanese and Korean encodings.
    "JPY": ("JP¥", "¥", "￥", "円", "\\"),
    "KRW": ("₩", "￦", "원", "\\"),
    "TWD": ("NT$", "$", "元"),
    "HKD": ("HK$", "$"),
    "INR": ("₹", *_RUPEES),
    **dict.fromkeys(("LKR", "NPR", "PKR"), _RUPEES),
    "IDR": ("Rp.", "Rp"),
    "ILS": ("₪",),
    "MYR": ("RM",),
    "NGN": ("₦",),
    "PHP": ("₱",),
    "THB": ("฿",),
    "TRY": ("₺",),
    "UAH": ("₴",),
    "VND": ("₫",),
    **dict.fromkeys(("DKK", "ISK", "NOK", "SEK"), ("kr.", "kr")),
    **dict.fromkeys(("ARS", "AUD", "CAD", "CLP", "COP", "MXN", "NZD", "SGD", "UYU"), ("$",)),
}
# $.50 is 0.50, and release 0.9 read it so after these symbols and a currency's code. After any other, the
# point may belong to the symbol, as in Rs.500.
_BEFORE_A_FRACTION: Final = frozenset({"€", "£", "R$", "US$", "$", "zł", "z³", "¥", "￥", "kr.", "kr"})
# People write INR.500 as they write Rs.500.
_CODES_WITH_A_POINT: Final = frozenset({"IDR", "INR", "LKR", "NPR", "PKR"})
_FRACTION: Final = re.compile(r"\s*[.,]")
# These currencies' countries have no decimal comma, so 12,500 needs no other amount to explain it.
_GROUPED_BY_COMMAS: Final = frozenset({"INR", "JPY", "KRW"})
_ONE_GROUPING_COMMA: Final = re.compile(r"[-+(\u2212]?[1-9][0-9]{0,2},[0-9]{3}[-)]?")
_THREE_DIGITS_AFTER_COMMA: Final = re.compile(r",[0-9]{3}\Z")


class BadBalanceFile(ValueError):
    """The file cannot be used. Each argument is one problem, with its line and cause."""

    def __str__(self) -> str:
        return "; ".join(self.args)


@dataclass(frozen=True, slots=True)
class BalanceList:
    """What each seller is owed, in minor units, and the line of the file that says so."""

    currency: str
    amounts_minor: dict[SellerId, int]
    lines: dict[SellerId, int]
    # The number of balances of 0.
    skipped: int = 0

    @property
    def total_minor(self) -> int:
        return sum(self.amounts_minor.values())


def read_balances(content: bytes) -> BalanceList:
    """
    Read a file that names each seller once, with an amount in major units, all in one currency.

    Balances of 0 are skipped. Refuse a file that an earlier release has read only if it misread an amount, as
    0.50 for `INR.500`: the file may be in a pending proposal, or be repeated after a restore. Warn of a
    doubtful id in `find_doubts` instead.

    Raises:
        BadBalanceFile: it does not, or a number or an id may not be what its author meant.
    """
    text = decode_csv(content)
    try:
        return _read_list(text)
    except BadBalanceFile as error:
        is_unicode = content.endswith(text.encode()) or b"\0" in content
        if is_unicode:
            raise
        advice = "if the file is in another encoding than Windows-1252, such as GBK, save it as CSV in UTF-8"
        raise BadBalanceFile(*error.args, advice) from None


def _read_list(text: str) -> BalanceList:
    problems: _Problems = {}
    rows = _read_rows(text, problems)
    currency = next((row["currency"] for row in rows if row["currency"] in CURRENCY_DIGITS), "")
    amounts_minor, bad_amounts = _read_amounts(rows, currency, problems)
    total_minor = sum(amounts_minor.values())
    lines: dict[SellerId, int] = {}
    for row in rows:
        try:
            lines[_read_seller(row["seller_id"], lines)] = row.line
            _check_currency(row["currency"], currency)
            problem = bad_amounts.get(row.line)
        except BadBalanceFile as error:
            is_sum = row is rows[-1] and 0 < total_minor == 2 * amounts_minor.get(row.line, 0)
            is_total = is_total_label(row["seller_id"]) or (is_sum and not all(row.cells.values()))
            problem = "this looks like a total row: remove it" if is_total else str(error)
        if problem:
            problems[row.line] = f"line {row.line}: {problem}"
    if problems:
        first = [problems[line] for line in sorted(problems)[:_PROBLEMS_SHOWN]]
        more = len(problems) - len(first)
        raise BadBalanceFile(*first, *([f"and {more:,} more"] if more else []))
    owed = {seller_id: line for seller_id, line in lines.items() if amounts_minor[line]}
    if not owed:
        raise BadBalanceFile("lists no seller with a balance above 0")
    if len(owed) > MAX_SELLERS:
        raise BadBalanceFile(f"lists more than {MAX_SELLERS:,} sellers: {_IN_WAVES}")
    by_seller = {seller_id: amounts_minor[line] for seller_id, line in owed.items()}
    return BalanceList(currency, by_seller, owed, skipped=len(lines) - len(owed))


def _read_rows(text: str, problems: _Problems) -> list[Row]:
    header = _read_header(text)
    try:
        rows = [*islice(read_rows(text, header, _COLUMNS, on_long_row=problems.__setitem__), _MAX_ROWS + 1)]
    except Unreadable as error:
        raise BadBalanceFile(str(error)) from None
    if len(rows) > _MAX_ROWS:
        raise BadBalanceFile(f"has more than {_MAX_ROWS:,} rows: {_IN_WAVES}")
    return [Row(row.line, row.cells | {"currency": row["currency"].upper()}) for row in rows]


def _read_header(text: str) -> Header:
    header = find_header(text, _COLUMNS) or guess_header(text)
    if header is None:
        raise BadBalanceFile(f"has no header with the columns seller_id, amount and currency: {SAVE_AS_CSV}")
    if missing := [name for name in _COLUMNS if name not in header.columns]:
        columns = "columns" if len(missing) > 1 else "column"
        raise BadBalanceFile(
            f"line {header.line}: the header lacks the {columns} {', '.join(missing)},"
            f" and has {', '.join(filter(None, header.columns))[:200]!r}: rename or add columns"
        )
    return header


def _read_amounts(rows: list[Row], currency: str, problems: _Problems) -> tuple[dict[int, int], _Problems]:
    """Return the minor units of each line with a usable amount, and what is wrong with the others."""
    cells = {row.line: row["amount"] for row in rows}
    rows = [Row(line, {"amount": _without_symbol(cell, currency)}) for line, cell in cells.items()]
    try:
        marks = [find_decimal_mark(rows, ["amount"])] * len(rows)
    except Unreadable as error:
        problems[_WHOLE_FILE] = str(error)
        marks = [find_decimal_mark([row], ["amount"]) for row in rows]
    grouped_lines = _find_grouped_lines(rows, currency)
    amounts_minor = {}
    bad_amounts = {}
    for row, file_mark in zip(rows, marks, strict=True):
        try:
            _check_rupees(cells[row.line], file_mark)
            decimal_mark = file_mark
            if row.line in grouped_lines:
                _check_grouping_comma(row["amount"], file_mark)
                decimal_mark = "."
            amounts_minor[row.line] = _read_amount(row["amount"], currency, decimal_mark)
        except WrongAmount as error:
            bad_amounts[row.line] = f"amount {error}"
    return amounts_minor, bad_amounts


def _find_grouped_lines(rows: list[Row], currency: str) -> set[int]:
    """
    Return the lines with an amount such as 12,500 whose comma separates thousands because of its currency.

    There are none beside an amount such as 1.250,000, which shows an export with three decimals.
    """
    if currency not in _GROUPED_BY_COMMAS:
        return set()
    has_three_decimals = any(
        _THREE_DIGITS_AFTER_COMMA.search(row["amount"]) and find_decimal_mark([row], ["amount"]) == ","
        for row in rows
    )
    if has_three_decimals:
        return set()
    return {row.line for row in rows if _ONE_GROUPING_COMMA.fullmatch(row["amount"])}


def _check_grouping_comma(amount: str, file_mark: str | None) -> None:
    if file_mark == ",":
        raise WrongAmount(
            f"{amount} has a thousands comma, but another amount has a decimal comma or thousands points:"
            " save all amounts without thousands separators"
        )


def _check_rupees(cell: str, decimal_mark: str | None) -> None:
    """Refuse ₹1,25, which is more likely the rest of ₹1,25,000 than 1.25, and so ₹45,000 as 45.00."""
    if decimal_mark == "," and "," in cell and any(symbol in cell for symbol in _SYMBOLS["INR"]):
        raise WrongAmount(f"{cell[:40]} would have a decimal comma: write all rupees with a decimal point")


def _without_symbol(amount: str, currency: str) -> str:
    """Remove the list's own currency from an amount; another currency's symbol is left to be refused."""
    sign = ""
    if amount.startswith("(") and amount.endswith(")"):
        sign = "-"
        amount = amount[1:-1]
    elif amount.startswith(("-", "\u2212")):
        sign = "-"
        amount = amount[1:]
    for symbol in (currency, *_SYMBOLS.get(currency, ())):
        is_ambiguous = amount.startswith(symbol) and _FRACTION.match(amount, len(symbol))
        if not is_ambiguous or symbol in {currency} - _CODES_WITH_A_POINT or symbol in _BEFORE_A_FRACTION:
            amount = amount.removeprefix(symbol).removesuffix(symbol).strip()
    return sign + amount


def _read_amount(text: str, currency: str, decimal_mark: str | None) -> int:
    if not text:
        raise WrongAmount("is empty: write 0 for a seller who is owed nothing")
    # Spreadsheets' accounting format writes 0 as a dash.
    amount_minor = 0 if text == "-" else parse_amount(text, currency, decimal_mark)
    if amount_minor < 0:
        raise WrongAmount(
            f"{text} is negative, and a debt cannot be carried over: remove the row, and collect the debt in"
            " the previous system"
        )
    return amount_minor


def _read_seller(cell: str, earlier_lines: dict[SellerId, int]) -> SellerId:
    if formula := _TEXT_FORMULA.fullmatch(cell):
        cell = formula[1]
    if _ROUNDED_ID.fullmatch(cell):
        raise BadBalanceFile(
            f"seller_id {cell[:64]} looks like an id that a spreadsheet has rounded: export the list again,"
            " with that column as text"
        )
    if line := earlier_lines.get(SellerId(cell)):
        raise BadBalanceFile(f"seller {cell} is already in line {line}: name each seller once")
    try:
        return SellerId(check_external_id(cell))
    except ValueError as error:
        raise BadBalanceFile(f"seller_id {error}") from None


def _check_currency(cell: str, currency: str) -> None:
    if cell not in CURRENCY_DIGITS:
        raise BadBalanceFile("currency must be an ISO 4217 code such as EUR")
    if cell != currency:
        raise BadBalanceFile(f"currency is {cell}, but {currency} above: use one file for each currency")
