"""Reads a provider's report into settlements, and cuts each into `provider.settled` events."""

import hashlib
import json
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path
from typing import Final

from banks.amounts import WrongAmount, decimal_text
from banks.iso20022.formats import lenient_text
from banks.iso20022.formats.detection import ASK_FOR, read_head
from banks.iso20022.formats.messages import Unreadable
from banks.settlements.csv_files import (
    SAVE_AS_CSV,
    Header,
    Row,
    decode_csv,
    find_decimal_mark,
    find_header,
    normalize,
    parse_amount,
    read_rows,
)
from banks.settlements.layouts import LAYOUTS, BadRow, Layout, ReportRow, read_id
from schemas.currencies import CURRENCY_DIGITS
from schemas.fields import EXTERNAL_ID_PATTERN, MAX_AMOUNT_MINOR, OWNER_ID_PATTERN
from schemas.provider_settled import MAX_LINES_PER_PART, MAX_SETTLEMENT_LINES, ReportFormat

MAX_REPORT_BYTES: Final = 512 << 20
# For a CSV file whose header is no report's.
CSV_ADVICE: Final = (
    f"if it is from a payment provider, export {' or '.join(layout.export for layout in LAYOUTS)};"
    f" otherwise {ASK_FOR}"
)

# Bank statements in CSV have these columns too, so they identify no report.
_COMMON_COLUMNS: Final = frozenset({"currency", "type", "reference", "kind", "gross", "fee", "net"})
_SIGNATURES: Final = {
    layout: frozenset(map(normalize, (*layout.required, *layout.optional, *layout.foreign))) - _COMMON_COLUMNS
    for layout in LAYOUTS
}
_DEFAULT_NAMES: Final = tuple(name for layout in LAYOUTS for name in layout.default_names)
_MAX_ID_LENGTH: Final = 128
# Spreadsheets keep 15 digits. So many longer numbers that all end in 0 are no coincidence.
_LONG_NUMBER: Final = re.compile(r"[0-9]{16,}")
_ROUNDED_REFERENCES: Final = 6


@dataclass(frozen=True, slots=True)
class Report:
    """A file whose header is that of a provider's report."""

    path: Path
    layout: Layout


@dataclass(frozen=True, slots=True)
class Settlement:
    """One payout of a provider; its lines are in the order of their ids."""

    provider: str
    format: ReportFormat
    settlement_id: str
    currency: str
    lines: tuple[ReportRow, ...]

    @property
    def net_minor(self) -> int:
        return sum(line.net for line in self.lines)


@dataclass(slots=True)
class _Collected:
    """The report rows read so far for one settlement; `payout_minor` is None without a payout row."""

    currency: str
    lines: dict[str, ReportRow] = field(default_factory=dict)
    without_id: Counter[ReportRow] = field(default_factory=Counter)
    payout_minor: int | None = None


def recognise(path: Path) -> Report | None:
    """Return the file as a provider's report if its header row matches a known format, else None."""
    head = read_head(path)
    for layout, signature in _SIGNATURES.items():
        if find_header(head, signature):
            return Report(path, layout)
    return None


def provider_in_name(report: Report, name: str) -> str:
    """Return the provider named at the start of a report's file name; empty if its rows name it."""
    return "" if report.layout.provider else re.split(r"[_.]", name)[0]


def read_settlements(report: Report, name: str, *, as_release_0_13: bool = False) -> list[Settlement]:
    """
    Return the settlements of the report with this file name.

    Raises:
        Unreadable: any row is invalid; the message names its line, the column and the cause.
    """
    layout = report.layout
    text = _read_text(report.path, as_release_0_13=as_release_0_13)
    header = find_header(text, _SIGNATURES[layout])
    if header is None:
        raise Unreadable(f"looks like a report in the {layout.format} format, but has no header", SAVE_AS_CSV)
    waived = layout.optional_in_release_0_13 if as_release_0_13 else ()
    required = [column for column in layout.required if column not in waived]
    if missing := [column for column in required if normalize(column) not in header.columns]:
        raise Unreadable(
            f"looks like a report in the {layout.format} format, but lacks the columns {', '.join(missing)}:"
            f" export {layout.export} with these columns"
        )
    file_provider = provider_in_name(report, name)
    if layout.provider is None and (
        name.lower().startswith(_DEFAULT_NAMES) or not re.fullmatch(OWNER_ID_PATTERN, file_provider)
    ):
        raise Unreadable(
            f"is a report in the {layout.format} format, but its name does not begin with a provider's:"
            " put it into the incoming folder as NAME_anything.csv, with the provider's name in Holdfast"
        )
    rows = _load_rows(text, header, layout)
    mark = find_decimal_mark(rows, layout.amounts)
    collected: dict[tuple[str, str], _Collected] = {}
    for row in rows:
        try:
            provider = _read_provider(row, layout.provider) if layout.provider else file_provider
            settlement_id = _read_settlement_id(row, layout)
            currency = row[layout.currency].upper()
            entry = _read_entry(layout, header, row, currency, mark)
            settlement_rows = collected.setdefault((provider, settlement_id), _Collected(currency))
            _add(settlement_rows, settlement_id, currency, entry)
        except BadRow as error:
            raise Unreadable(f"line {row.line}: {error}") from None
    settlements = [
        _complete(provider, settlement_id, layout, settlement_rows)
        for (provider, settlement_id), settlement_rows in sorted(collected.items())
    ]
    _refuse_rounded_references(settlements)
    return [settlement for settlement in settlements if settlement.lines]


def _read_text(path: Path, *, as_release_0_13: bool) -> str:
    if path.stat().st_size > MAX_REPORT_BYTES:
        raise Unreadable(f"is larger than {MAX_REPORT_BYTES >> 20} MiB, the limit for a provider's report")
    if as_release_0_13:
        with path.open("rb") as file:
            return "".join(lenient_text.read_text(file))
    return decode_csv(path.read_bytes())


def _load_rows(text: str, header: Header, layout: Layout) -> list[Row]:
    every = read_rows(text, header, (*layout.required, *layout.optional))
    rows = list(islice(every, MAX_SETTLEMENT_LINES + 1))
    if len(rows) > MAX_SETTLEMENT_LINES:
        raise Unreadable(f"has more than {MAX_SETTLEMENT_LINES} rows, the limit for a provider's report")
    if layout.account and len({row[layout.account] for row in rows} - {""}) > 1:
        raise Unreadable("covers several merchant accounts: export one report for each")
    return rows


def _read_provider(row: Row, column: str) -> str:
    if not re.fullmatch(OWNER_ID_PATTERN, row[column]):
        raise BadRow(f"{column}: {row[column][:70]!r} is not a name of lower-case letters, digits and -")
    return row[column]


def _read_settlement_id(row: Row, layout: Layout) -> str:
    settlement_id = read_id(row, layout.settlement)
    if layout.is_settlement_number:
        # A spreadsheet may give the number decimals.
        settlement_id = re.sub(r"[.,]0+$", "", settlement_id)
    if not settlement_id:
        raise BadRow(f"{layout.settlement}: it is empty, and every row must belong to a payout")
    if not re.fullmatch(EXTERNAL_ID_PATTERN, settlement_id):
        raise BadRow(f"{layout.settlement}: {settlement_id!r} is not a valid id")
    return settlement_id


def _read_entry(layout: Layout, header: Header, row: Row, currency: str, mark: str | None) -> ReportRow:
    if currency not in CURRENCY_DIGITS:
        raise BadRow(f"{layout.currency}: {currency[:10]!r} is not an ISO 4217 code")
    if mark is None and header.delimiter == "," and CURRENCY_DIGITS[currency] == len("000"):
        # As the provider writes it: 1.250 KWD.
        mark = "."

    def amount_of(column: str) -> int:
        try:
            return parse_amount(row[column], currency, mark)
        except WrongAmount as error:
            raise BadRow(f"{column}: {error}") from None

    entry = layout.read(row, amount_of)
    if max(abs(entry.gross), abs(entry.fee), abs(entry.net)) > MAX_AMOUNT_MINOR:
        raise BadRow("its amounts exceed the largest amount that can be booked")
    return entry


def _add(collected: _Collected, settlement_id: str, currency: str, entry: ReportRow) -> None:
    if currency != collected.currency:
        raise BadRow(f"settlement {settlement_id} mixes {collected.currency} and {currency}")
    if entry.kind is None:
        collected.payout_minor = (collected.payout_minor or 0) - entry.net
        return
    if not entry.gross and not entry.fee:
        return
    if not entry.line_id:
        # Equal rows without an id are separate charges.
        collected.without_id[entry] += 1
        entry = replace(entry, line_id=_hash([settlement_id, _as_data(entry), collected.without_id[entry]]))
    elif len(entry.line_id) > _MAX_ID_LENGTH:
        entry = replace(entry, line_id=_hash(entry.line_id))
    if collected.lines.setdefault(entry.line_id, entry) != entry:
        raise BadRow(f"an earlier row has the same id, {entry.line_id}, and other content")


def _complete(provider: str, settlement_id: str, layout: Layout, collected: _Collected) -> Settlement:
    lines = tuple(collected.lines[line_id] for line_id in sorted(collected.lines))
    settlement = Settlement(
        provider=provider,
        format=layout.format,
        settlement_id=settlement_id,
        currency=collected.currency,
        lines=lines,
    )
    net_minor = settlement.net_minor
    currency = settlement.currency
    if collected.payout_minor is not None and collected.payout_minor != net_minor:
        raise Unreadable(
            f"the rows of settlement {settlement_id} add up to {decimal_text(net_minor, currency)}"
            f" {currency}, but its payout is {decimal_text(collected.payout_minor, currency)}:"
            f" export the whole report{f', with {layout.own_payout}' if layout.own_payout else ''}"
        )
    if abs(net_minor) > MAX_AMOUNT_MINOR:
        raise Unreadable(f"settlement {settlement_id} exceeds the largest amount that can be booked")
    return settlement


def _refuse_rounded_references(settlements: Sequence[Settlement]) -> None:
    references = {line.reference for settlement in settlements for line in settlement.lines}
    long = [reference for reference in references if _LONG_NUMBER.fullmatch(reference)]
    if len(long) >= _ROUNDED_REFERENCES and not any(reference[15:].strip("0") for reference in long):
        raise Unreadable(
            f"a spreadsheet has rounded its references to 15 digits, such as {min(long)}:"
            " use the provider's original file"
        )


def as_events(settlement: Settlement) -> Iterator[tuple[str, dict[str, object]]]:
    """Yield the id and data of each `provider.settled` event that a settlement is split into.

    Both depend only on the content, not on how the file was saved.
    """
    lines = [_as_data(line) for line in settlement.lines]
    totals: dict[str, object] = {
        "provider": settlement.provider,
        "format": settlement.format.value,
        "settlement_id": settlement.settlement_id,
        "currency": settlement.currency,
        "net": settlement.net_minor,
        "line_count": len(lines),
        "digest": _hash([settlement.currency, lines]),
    }
    name = _hash(totals)[:32]
    for number, start in enumerate(range(0, len(lines), MAX_LINES_PER_PART), start=1):
        yield f"settled-{name}-{number}", {**totals, "lines": lines[start : start + MAX_LINES_PER_PART]}


def _as_data(line: ReportRow) -> dict[str, object]:
    reference = {"reference": line.reference} if line.reference else {}
    amounts = {"gross": line.gross, "fee": line.fee, "net": line.net}
    return {"line_id": line.line_id, "kind": str(line.kind), **reference, **amounts}


def _hash(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()
