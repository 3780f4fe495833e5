"""
A day's signed safeguarding evidence: its records as JSON and CSV, and a signed manifest.

The manifest begins with `holdfast-evidence-1` and lists the SHA-256 of both files in `sha256sum` format. Its
last line is Holdfast's signature over all earlier lines. Verification needs only the public keys.
"""

import base64
import binascii
import hashlib
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Any, Final

from sqlalchemy import Connection

from accounting.day_close.checks import DayOutcome
from accounting.day_close.store import (
    DayRecord,
    DayRecordKind,
    find_day_records,
    find_newest_records,
    find_recorded_days,
)
from accounting.errors import CommandFailed
from accounting.journal.chain import find_newest_signed_head
from accounting.reconciliation.store import Item
from accounting.safeguarding.store import find_operator_funds_booked
from infra.crypto.chain_heads import sign, verifies, write_line
from infra.crypto.encryption import Vault
from infra.crypto.own_keys import KeyUse
from infra.documents import as_csv_text, as_json_text
from infra.files import read_text, write_whole
from infra.keys.own import find_own_keys
from infra.postgres.engine import read_now

_BEGINS: Final = "holdfast-evidence-1"
_FILE: Final = re.compile(r"([0-9a-f]{64})  ([\w.-]+)")
EVIDENCE_COLUMNS: Final = ("day", "kind", "bank", "account", "currency", "what", "amount", "id", "since")


class NoEvidence(CommandFailed):
    """There is nothing to sign, or a file is not an evidence manifest; the message says which."""


@dataclass(frozen=True, slots=True)
class Evidence:
    """A day's signed evidence; `files` has the text of each file by its extension."""

    name: str
    kid: str
    files: Mapping[str, str]

    def write(self, folder: Path) -> Path:
        """Write the files, the manifest last, and return the manifest's path."""
        for extension in ("json", "csv", "txt"):
            write_whole(folder / f"{self.name}.{extension}", self.files[extension])
        return folder / f"{self.name}.txt"


def sign_evidence(connection: Connection, vault: Vault, day: date | None) -> Evidence:
    """
    Compile and sign a day's evidence; the default is the last recorded day.

    Raises:
        NoEvidence: the day has no records, or there is no signing key.
    """
    key = next(iter(find_own_keys(connection, vault, KeyUse.SIGN)), None)
    if key is None:
        raise NoEvidence("there is no signing key: run `holdfast keys rotate`")
    if day is None:
        newest = find_newest_records(connection)
        day = max(
            (record.day for record in newest if record.kind is DayRecordKind.SAFEGUARDING), default=None
        )
    clients = find_day_records(connection, DayRecordKind.SAFEGUARDING, day, day) if day else []
    accounts = find_day_records(connection, DayRecordKind.RECONCILIATION, day, day) if day else []
    if day is None or not (clients or accounts):
        raise NoEvidence(f"there are no records for {day or 'any day'}: no statement has been closed for it")
    month = _sum_up_month(connection, day)
    head = find_newest_signed_head(connection)
    pack = {
        "day": day,
        "made_at": read_now(connection),
        "safeguarding": [record.as_json() for record in clients],
        "reconciliations": [record.as_json() for record in accounts],
        "month": month,
        # The newest signed head of the hash chain, which covers everything recorded up to a minute earlier.
        "chain_head": json.loads(write_line(head)) if head else None,
    }
    rows = [*_rows(_newest(clients)), *_rows(_newest(accounts)), *_rows_of_month(day, month)]
    name = f"evidence-{day}"
    files = {"json": as_json_text(pack), "csv": as_csv_text(EVIDENCE_COLUMNS, rows)}
    lines = [_BEGINS, f"day {day}", f"key {key.kid}"]
    lines += [f"{hashlib.sha256(text.encode()).hexdigest()}  {name}.{end}" for end, text in files.items()]
    signed = "".join(f"{line}\n" for line in lines)
    signature = base64.b64encode(sign(key, signed.encode())).decode("ascii")
    return Evidence(name, key.kid, files | {"txt": f"{signed}signature {signature}\n"})


def read_evidence_rows(
    connection: Connection, first: date | None, last: date | None
) -> Iterator[Sequence[object]]:
    """Yield the CSV rows of each recorded day from `first` to `last`; reads one day at a time."""
    for day in find_recorded_days(connection, first, last):
        for kind in (DayRecordKind.SAFEGUARDING, DayRecordKind.RECONCILIATION):
            yield from _rows(_newest(find_day_records(connection, kind, day, day)))


def find_faults(path: Path, public_jwks: Mapping[str, Mapping[str, str]]) -> list[str]:
    """
    Verify a manifest's signature and file hashes; return the problems found.

    Raises:
        NoEvidence: the file is not a manifest.
        OSError: it cannot be read.
    """
    signed, _, last = read_text(path).rstrip("\n").rpartition("\n")
    lines = signed.split("\n")
    kid = next((line.removeprefix("key ") for line in lines if line.startswith("key ")), "")
    try:
        signature = base64.b64decode(last.removeprefix("signature "), validate=True)
    except binascii.Error:
        signature = b""
    if lines[0] != _BEGINS or not last.startswith("signature "):
        raise NoEvidence(
            f"{path} is not an evidence manifest: it must begin with {_BEGINS} and end with a signature"
        )
    if not verifies(f"{signed}\n".encode(), signature, kid, public_jwks):
        return [f"{path.name} is not signed by key {kid}, or that key is not among the given keys"]
    faults = []
    for digest, file in _FILE.findall(signed):
        beside = path.with_name(file)
        if not beside.is_file():
            faults.append(f"{file} is missing")
        elif hashlib.sha256(beside.read_bytes()).hexdigest() != digest:
            faults.append(f"{file} was changed")
    return faults


def _sum_up_month(connection: Connection, day: date) -> list[dict[str, Any]]:
    """Return the figures for a monthly regulatory return, by currency, from each day's last record so far."""
    first = day.replace(day=1)
    by_currency: dict[str, list[DayRecord]] = {}
    for record in _newest(find_day_records(connection, DayRecordKind.SAFEGUARDING, first, day)):
        by_currency.setdefault(record.currency, []).append(record)
    operator_funds = {
        currency: find_operator_funds_booked(connection, currency, day, since=first)
        for currency in by_currency
    }
    return [
        _sum_up_currency(currency, days, operator_funds[currency])
        for currency, days in sorted(by_currency.items())
    ]


def _sum_up_currency(
    currency: str, days: Sequence[DayRecord], operator_funds: Sequence[Item]
) -> dict[str, Any]:
    requirements_minor = [record.content["requirement"] for record in days]
    resources_minor = [record.content["resource"] for record in days]
    funds_minor = [booked.amount_minor for booked in operator_funds]
    return {
        "currency": currency,
        "days_on_record": len(days),
        "highest_requirement": max(requirements_minor),
        "lowest_requirement": min(requirements_minor),
        "highest_resource": max(resources_minor),
        "lowest_resource": min(resources_minor),
        "days_with_shortfall": sum(record.verdict is DayOutcome.SHORTFALL for record in days),
        "largest_shortfall": max(0, *(-record.difference_minor for record in days)),
        "largest_excess": max(0, *(record.difference_minor for record in days)),
        "own_money_paid_in": sum(amount for amount in funds_minor if amount > 0),
        "own_money_taken_out": sum(-amount for amount in funds_minor if amount < 0),
    }


def _newest(records: Sequence[DayRecord]) -> list[DayRecord]:
    """Keep only the last record of each day, account and currency."""
    found: dict[tuple[date, str, str], DayRecord] = {}
    for record in records:
        found.setdefault((record.day, record.subject, record.currency), record)
    return list(found.values())


def _rows(records: Sequence[DayRecord]) -> Iterator[Sequence[object]]:
    """Return one row per figure and per in-transit or open item; amounts are in minor units."""
    for record in records:
        content = record.content
        row_start = (record.day, record.kind, content.get("bank"), content.get("account"), record.currency)
        figures = content.get("by", {}) | {
            name: content[name]
            for name in ("opening", "closing", "ledger", "requirement", "resource", "difference")
            if name in content
        }
        for what, amount in figures.items():
            yield (*row_start, what, amount, None, None)
        for part in ("in_transit", "open", "booked"):
            for item in content.get(part, ()):
                yield (*row_start, f"{part}: {item['what']}", item["amount"], item["id"], item.get("since"))


def _rows_of_month(day: date, month: Sequence[Mapping[str, Any]]) -> Iterator[Sequence[object]]:
    for figures in month:
        for what, amount in figures.items():
            if what != "currency":
                yield (day, "month", None, None, figures["currency"], what, amount, None, None)
