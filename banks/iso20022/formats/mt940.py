"""
Reads SWIFT MT940 into the same statements and entries as camt.053, one at a time.

The `mt-940` library parses each field. The file is split into fields here, because the library reads whole
files into memory and merges or skips fields that it does not expect.
"""

import codecs
import logging
import re
from collections.abc import Iterator, Mapping, Sequence
from copy import replace
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from functools import cached_property, partial
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

import mt940
from bs4.dammit import UnicodeDammit

from banks.amounts import WrongAmount, minor_units
from banks.ibans import find_ibans
from banks.iso20022.formats.entries import Detail, Entry, EntryFormat, Party, Statement
from banks.iso20022.formats.lenient_text import CHUNK_BYTES, decode, read_text
from banks.iso20022.formats.messages import USUAL_ENCODINGS, Unreadable
from banks.iso20022.formats.references import given
from banks.iso20022.formats.xml_encoding import wide_encoding

# The library logs the content of fields that it cannot parse, which names payers.
logging.getLogger("mt940").setLevel(logging.CRITICAL)

# Among these is the sign of `RC`, the reversal of a credit, which the library otherwise leaves positive.
_OPTIONS = mt940.Options.all()
# This variant accepts customer references of more than 16 characters.
_TAGS: dict[int | str, mt940.tags.Tag] = {61: mt940.tags.StatementGLS()}

_MAX_FIELD_CHARACTERS = 20_000
_FULL_LINE = 65
_ENTRY_START = re.compile(rb"(?:[\r\n]|@@):61:")
_FIELD = re.compile(r":(20|21|25P?|28C?|13D?|34F|6[02][FM]?|61|64|65|86|90[CD]|NS):")
_ENVELOPE = re.compile(r"^(?:-?\}|\{[1-5S]:).*?(?:\{4:|$)|^-(?:XXX)?\s*$")
# The library stops at the first character that is no part of an amount: it reads 1.234,56 as 1.
_BALANCE = re.compile(r"[CD]\d{6}[A-Z]{3}\d+(?:,\d*)?", re.IGNORECASE)
# Only before one or two decimals: 1.250 could be either amount.
_DECIMAL_POINT = re.compile(r"^([\d ]*R?[CD][A-Z\d]* ?\d*)(?<=\d)\.(?=\d{0,2}(?![\d.,]))", re.IGNORECASE)
# The part of :61: up to the transaction type, which has no line break in the standard.
_MOVEMENT = re.compile(r"[\d ]{6,10}R?[CD][A-Z]? ?[\d,.]+(?: +[NFS]|[A-Z])[A-Z0-9 ]{3}", re.IGNORECASE)
_SPACE_BEFORE_TYPE = re.compile(r"^([\d ]{6,10}R?[CD][A-Z]? ?[\d,.]+) +(?=[NFS])", re.IGNORECASE)
# These never follow an entry, but a time that is wrapped before its minutes looks like them.
_LIKE_MINUTES = frozenset({"13", "20", "21", "25", "28"})
_WRAPPED_TIME = re.compile(r"(?<!\d)\d\d?\n:\d\d:[0-5]\d(?!\d)")
_NUMBER = re.compile(r"(\d{1,18})(?:/(\d{1,5}))?")
# Subfields of :86: as Dutch and Belgian banks write them; German ones (`?20`) are the library's.
_SUBFIELD = re.compile(
    r"/(ADDR|BENM|BIC|CDTRREF|CDTRREFTP|CNTP|CSID|EREF|IBAN|ISDT|MARF|NAME|ORDP|PREF|PURP|REMI|RTRN|TRTP"
    r"|ULTB|ULTC|ULTD)/"
)
_ANY_SUBFIELD = re.compile(r"/[A-Z]{2,4}/")
# Numbered subfields with another separator than `?`. Some banks put the code on a line of its own first.
_OTHER_SEPARATOR = re.compile(r"(?:\d{3})?(\d{3})([~<>])(?=\d\d)")
# Romanian banks' separators. Payers can type `+`, as in a phone number, so only known subfields count.
_ROMANIAN_START = re.compile(r"(?:\d{3})?(\d{3})([+^])(00|20)")
_ROMANIAN_NUMBER = r"(2\d|3[0-3]|38(?=[A-Z]{2})|6[0-5])"
# The subfields that the payer fills in, besides /REMI/.
_PAYERS_NUMBERED = re.compile(r"\?(?:2\d|32|33|6\d).*?(?=\?\d\d|$)")
_PURPOSE = re.compile(r"\?(?:2\d|6[0-5])(.*?)(?=\?\d\d|$)")
_PAYERS_SUBFIELDS = frozenset({"ADDR", "CDTRREF", "EREF", "NAME", "PREF", "PURP", "ULTB", "ULTC", "ULTD"})
_REMITTANCE_PREFIX = re.compile(r"^(?:USTD//|STRD/(?:CUR|ISO)/)")

# ISO codes for SWIFT transaction types, and for the business transaction codes (GVC) of German banks.
_CHARGE = "ACMT/MDOP/CHRG"
_INTEREST = "ACMT/MCOP/INTR"
_DIRECT_DEBIT = "PMNT/RDDT/ESDD"
_CODES = {"CHG": _CHARGE, "COM": _CHARGE, "808": _CHARGE, "INT": _INTEREST, "814": _INTEREST}
_DIRECT_DEBITS = frozenset({"DDT", "005", "104", "105"})
_RETURNS = frozenset({"RTI", "108", "109", "159"})
_RECEIVED = "PMNT/RCDT/OTHR"


class _Line(NamedTuple):
    number: int
    text: str
    id_text: str


@dataclass(slots=True)
class _Field:
    tag: str
    line: int
    text: str
    # For an entry: the lines of its :86: fields.
    narrative: list[str] = field(default_factory=list)
    # The same lines as `lenient_text` decodes them. Ids derive from these.
    id_narrative: list[str] = field(default_factory=list)
    # How many of them come before a line that release 0.3 took for another field.
    before_tag: int | None = None
    # The first line that was taken for text, but would begin a statement if an opening balance followed.
    header_line: int | None = None


class _Entry(Entry, frozen=True, dict=True):
    earlier: Entry | None = None
    unstructured: Entry | None = None
    # The parts that the bank writes. Finding IBANs in them is slow, and few entries need it.
    bank_texts: tuple[str, ...] = ()
    purpose: tuple[str, ...] = ()

    def __repr__(self) -> str:
        """Leave out the texts, which have the payer's name and account."""
        return f"Entry(line={self.line}, signed_minor={self.signed_minor}, booked_on={self.booked_on})"

    @property
    def subfields(self) -> tuple[str, ...]:
        return self.purpose

    @property
    def as_release_0_3(self) -> Entry:
        return self.earlier or self

    @property
    def as_release_0_11(self) -> Entry:
        return self.unstructured or self

    @cached_property
    def other_ibans(self) -> tuple[str, ...]:
        found = {iban for text in self.bank_texts for iban in find_ibans(text)}
        # Banks copy the payer's end-to-end id into :61:.
        return tuple(sorted(iban for iban in found if iban not in self.details[0].end_to_end_id))


@dataclass(frozen=True, slots=True)
class _Balance:
    amount_minor: int
    currency: str
    day: date
    is_interim: bool


def count_entries(path: Path) -> int:
    """Return the number of a small file's entries without parsing it."""
    return len(_ENTRY_START.findall(path.read_bytes()))


def read_statements(
    path: Path, encoding: str | None = None, *, as_release_0_12: bool = False
) -> Iterator[tuple[Statement, Entry | None]]:
    """
    Yield each entry with its statement so far, and the complete statement without an entry at its end.

    `encoding` applies unless the file has a byte order mark. Release 0.12 also read UTF-16, and any bytes.

    Raises:
        Unreadable: a field is malformed, out of place or not in the encoding, or a statement is cut off.
    """
    header: dict[str, str] = {}
    statement: Statement | None = None
    ended = 0
    encoding = _encoding_of(path, encoding, allows_wide=as_release_0_12)
    for swift_field in _fields(_lines(path, encoding, as_release_0_12=as_release_0_12)):
        if swift_field.tag in ("20", "25", "25P", "28", "28C", "60", "60F", "60M") and statement is not None:
            raise Unreadable("the previous statement has no closing balance (:62F:)", line=swift_field.line)
        if swift_field.tag in ("20", "25", "25P", "28", "28C"):
            header = ({} if swift_field.tag == "20" else header) | {
                swift_field.tag[:2]: swift_field.text.partition("\n")[0].strip()
            }
        elif swift_field.tag.startswith("60"):
            statement = _opened(header, _balance(swift_field), swift_field.line)
        elif swift_field.tag.startswith(("61", "62")):
            if statement is None:
                raise Unreadable(
                    f":{swift_field.tag}: has no opening balance (:60F:) before it", line=swift_field.line
                )
            if swift_field.tag == "61":
                entry = _entry(swift_field, statement.currency, encoding)
                # A value date in place of the booking date may lie before the statement.
                if entry.written_day is not None and entry.booked_on < statement.first_day:
                    statement = replace(statement, first_day=entry.booked_on)
                yield statement, entry
            else:
                yield _closed(statement, _balance(swift_field), swift_field.line), None
                header = {}
                statement = None
                ended += 1
    if statement is not None or header or not ended:
        raise Unreadable("ends before the closing balance (:62F:); the file is cut off")


def _encoding_of(path: Path, configured: str | None, *, allows_wide: bool) -> str | None:
    with path.open("rb") as file:
        head = file.read(4)
    wide = wide_encoding(head)
    if wide and not allows_wide:
        raise Unreadable(
            f"is MT940 in {wide.upper()}", "use the file as the bank wrote it, or save it as UTF-8"
        )
    return None if wide or head.startswith(codecs.BOM_UTF8) else configured


def _lines(path: Path, encoding: str | None, *, as_release_0_12: bool) -> Iterator[_Line]:
    """Yield the decoded lines without the SWIFT envelope."""
    with path.open("rb") as file:
        if as_release_0_12:
            for number, line in _split(read_text(file, encoding)):
                yield _Line(number, _bare(line), _bare(line))
            return
        # Latin-1 keeps each byte as it is, until its line is decoded.
        chunks = (chunk.decode("latin-1") for chunk in iter(partial(file.read, CHUNK_BYTES), b""))
        for number, line in _split(chunks):
            if line.isascii():
                text = _bare(line)
                yield _Line(number, text, text)
            else:
                yield _decoded(number, line.encode("latin-1"), encoding)


def _decoded(number: int, content: bytes, encoding: str | None) -> _Line:
    if encoding is None:
        decoded = UnicodeDammit(content, known_definite_encodings=USUAL_ENCODINGS).unicode_markup
        return _Line(number, _bare(decoded or ""), _bare(decode(content)))
    try:
        text = _bare(content.decode(encoding))
    except UnicodeError:
        raise Unreadable(
            f"cannot be decoded as {encoding}",
            "correct `statements.mt940_encoding` in the bank profile",
            line=number,
        ) from None
    return _Line(number, text, text)


def _bare(line: str) -> str:
    return _ENVELOPE.sub("", line.strip("\ufeff\x00\x01\x03\x1a"))


def _split(chunks: Iterator[str]) -> Iterator[tuple[int, str]]:
    """Yield numbered lines."""
    number = 0
    rest = ""
    line_end = None
    for chunk in chain(chunks, "\n"):
        # Some German banks separate lines by `@@`. A final CR may be the first half of CRLF.
        line_end = line_end or re.compile(r"\r*\n|\r(?!\Z)" + ("|@@" if "@@:25:" in chunk else ""))
        *lines, rest = line_end.split(rest + chunk)
        for line in lines:
            number += 1
            yield number, line
        if len(rest) > _MAX_FIELD_CHARACTERS:
            raise Unreadable(f"has more than {_MAX_FIELD_CHARACTERS} characters", line=number + 1)


def _fields(lines: Iterator[_Line]) -> Iterator[_Field]:
    """Yield each field with its continuation lines; a :86: belongs to the :61: before it."""
    current: _Field | None = None
    size = 0
    for number, line, id_line in lines:
        start = _FIELD.match(line)
        if start and current is not None and _takes_for_text(current, start[1], number, line):
            start = None
        if start and not (start[1] in ("86", "NS") and current is not None and current.tag == "61"):
            if current is not None:
                yield current
                if current.tag == "61" and current.header_line and start[1].startswith(("2", "60")):
                    yield _Field("20", current.header_line, "")
            current = _Field(start[1], number, line[start.end() :])
            size = len(line)
        elif current is not None and line.strip():
            size += len(line)
            if size > _MAX_FIELD_CHARACTERS:
                raise Unreadable(
                    f":{current.tag}: has more than {_MAX_FIELD_CHARACTERS} characters", line=current.line
                )
            if start or current.narrative:
                current.narrative.append(_narrative_of(line, start))
                current.id_narrative.append(_narrative_of(id_line, start))
            else:
                current.text += f"\n{line}"
    if current is not None:
        yield current


def _narrative_of(line: str, tag: re.Match[str] | None) -> str:
    text = line[tag.end() if tag else 0 :]
    # A space at the end of a full line belongs to the text; any other is padding.
    return text if _FULL_LINE in (len(line), len(text)) else text.rstrip()


def _takes_for_text(current: _Field, tag: str, number: int, line: str) -> bool:
    """Whether a line that begins like a tag is text: of an entry, or of the remarks after a statement."""
    is_time = current.tag == "86" and _WRAPPED_TIME.search(f"{current.text[-3:]}\n{line}")
    if tag not in _LIKE_MINUTES or not (current.narrative or is_time):
        return False
    if tag in ("13", "21") and current.before_tag is None:
        current.before_tag = len(current.narrative)
    current.header_line = current.header_line or number
    return True


def _parse(swift_field: _Field, text: str) -> mt940.models.Transactions:
    parsed = mt940.models.Transactions(tags=_TAGS, options=_OPTIONS)
    try:
        parsed.parse(text)
    except RuntimeError, ValueError, ArithmeticError:
        raise _malformed(swift_field) from None
    return parsed


def _malformed(swift_field: _Field) -> Unreadable:
    form = "2612221222C12,50NTRFNONREF" if swift_field.tag == "61" else "C261222EUR12,50"
    return Unreadable(
        f":{swift_field.tag}: has no valid date, sign or amount; the form is {form}", line=swift_field.line
    )


def _minor(swift_field: _Field, amount: mt940.models.Amount, currency: str) -> int:
    try:
        return minor_units(f"{abs(amount.amount):f}", currency)
    except WrongAmount as error:
        raise Unreadable(f":{swift_field.tag}: {error}", line=swift_field.line) from None


def _day(day: date) -> date:
    return date(day.year, day.month, day.day)


def _balance(swift_field: _Field) -> _Balance:
    text = _DECIMAL_POINT.sub(r"\1,", swift_field.text.partition("\n")[0].strip())
    if not _BALANCE.fullmatch(text):
        raise _malformed(swift_field)
    [balance] = _parse(swift_field, f":{swift_field.tag}:{text}").data.values()
    currency = balance.amount.currency.upper()
    amount = _minor(swift_field, balance.amount, currency)
    signed = -amount if balance.amount.amount < 0 else amount
    return _Balance(signed, currency, _day(balance.date), is_interim=swift_field.tag.endswith("M"))


def _opened(header: Mapping[str, str], opening: _Balance, line: int) -> Statement:
    if not header.get("25"):
        raise Unreadable(":25: the statement names no account", line=line)
    number = _NUMBER.match(header.get("28", ""))
    return Statement(
        statement_id=number[1] if number else header.get("20", ""),
        account=header["25"],
        currency=opening.currency,
        # The opening balance is dated the day on which the statement before closed, or the same day.
        first_day=opening.day + timedelta(days=1),
        last_day=opening.day,
        format=EntryFormat.MT940,
        sequence=int(number[1]) or None if number else None,
        page=int(number[2]) if number and number[2] else 1,
        is_first_page=not opening.is_interim,
        opening_minor=opening.amount_minor,
        id_opening_minor=opening.amount_minor,
        starts_at=datetime.combine(opening.day + timedelta(days=1), time()),
    )


def _closed(statement: Statement, closing: _Balance, line: int) -> Statement:
    if closing.currency != statement.currency:
        raise Unreadable(
            f"the closing balance is in {closing.currency}, the opening balance in {statement.currency}",
            line=line,
        )
    return replace(
        statement,
        first_day=min(statement.first_day, closing.day),
        last_day=closing.day,
        is_last_page=not closing.is_interim,
        closing_minor=closing.amount_minor,
    )


def _entry(swift_field: _Field, currency: str, encoding: str | None) -> Entry:
    # Lines are cut at any character, so they join without a space.
    narrative = "".join(swift_field.narrative)
    entry = _read_entry(swift_field, _from_other_separator(narrative), currency, encoding)
    if romanian := _from_romanian(narrative):
        return replace(_read_entry(swift_field, romanian, currency, encoding), unstructured=entry)
    return entry


def _from_other_separator(narrative: str) -> str:
    """Return numbered subfields with `?` as their separator; empty if the text has none with another."""
    start = _OTHER_SEPARATOR.match(narrative)
    if start is None:
        return ""
    subfields = start[2] + narrative[start.end() :].replace("?", " ")
    return start[1] + re.sub(rf"{start[2]}(?=\d\d)", "?", subfields)


def _from_romanian(narrative: str) -> str:
    """Return subfields that `^` or `+` separates with `?` instead; empty if there are none, or in doubt."""
    start = _ROMANIAN_START.match(narrative)
    if start is None:
        return ""
    code, separator, first_number = start.groups()
    rest = narrative[start.end() :].replace("?", " ")
    parts = [first_number, *re.split(re.escape(separator) + _ROMANIAN_NUMBER, rest)]
    subfields = dict(zip(parts[::2], parts[1::2], strict=True))
    if len(subfields) < len(parts[::2]):
        # The payer wrote one of two subfields with the same number, and it could be either.
        return ""
    if subfields.get("33", "").rstrip().endswith("/"):
        # Then it holds an id of the payer, and not the rest of their name.
        del subfields["33"]
    return code + "".join(f"?{number}{value}" for number, value in subfields.items())


def _read_entry(swift_field: _Field, separated: str, currency: str, encoding: str | None) -> _Entry:
    """Read an entry; `separated` replaces its text if that has subfields with another separator than `?`."""
    narrative = separated or "".join(swift_field.narrative)
    lines = swift_field.narrative
    if separated:
        lines = [narrative]
    elif _ANY_SUBFIELD.match(narrative) and (known := _SUBFIELD.search(narrative)) and known.start():
        lines = [narrative[known.start() :]]
    entry = _parse_entry(swift_field, lines, currency)
    as_before = swift_field.id_narrative[: swift_field.before_tag]
    if encoding is not None:
        as_before = [decode(line.encode(encoding, "replace")) for line in as_before]
    if as_before != lines:
        earlier = _parse_entry(swift_field, as_before, currency)
        [detail] = entry.details
        # Profiles list the bank's codes as they were read then; and no text may get lost.
        information = (
            detail.information if separated else " ".join([detail.information, *earlier.details[0].text])
        )
        details = (replace(detail, information=information.strip()),)
        entry = replace(entry, earlier=earlier, own_code=earlier.own_code, details=details)
    return replace(entry, bank_texts=_bank_texts(swift_field, narrative))


def _bank_texts(swift_field: _Field, narrative: str) -> tuple[str, ...]:
    """Return the parts of an entry that the bank writes, so that no payer can choose their IBANs."""
    movement = _MOVEMENT.match(swift_field.text.strip())
    texts = [swift_field.text.strip()[movement.end() if movement else 0 :]]
    if re.match(r"\d{3}\?\d\d", narrative):
        texts += re.split(r"\?\d\d", _PAYERS_NUMBERED.sub("", narrative))
    elif _ANY_SUBFIELD.match(narrative) or _SUBFIELD.match(narrative):
        before, *parts = _SUBFIELD.split(narrative.partition("/REMI/")[0])
        subfields = zip(parts[::2], parts[1::2], strict=True)
        if parts or "/REMI/" in narrative:
            texts += [before, *(value for name, value in subfields if name not in _PAYERS_SUBFIELDS)]
    return tuple(texts)


def _movement(swift_field: _Field) -> tuple[str, str]:
    """Return the first line of :61: in the standard's form, and its supplementary details."""
    first, _, supplement = swift_field.text.strip().partition("\n")
    if supplement and not _MOVEMENT.match(first):
        rest, _, supplement = supplement.partition("\n")
        first = first.rstrip() + rest.strip()
    return _DECIMAL_POINT.sub(r"\1,", _SPACE_BEFORE_TYPE.sub(r"\1", first)), supplement


def _parse_entry(swift_field: _Field, lines: Sequence[str], currency: str) -> _Entry:
    first, supplement = _movement(swift_field)
    narrative = "".join(lines)
    [transaction] = _parse(swift_field, f":61:{first}\n:86:{narrative}")
    data = transaction.data
    if not data["id"]:
        raise _malformed(swift_field)
    mark = data["status"].upper()
    is_credit = mark in ("C", "RD")
    swift_type = data["id"].upper()
    business_code = data.get("transaction_code") or ""
    if business_code:
        detail = _german_detail(data, narrative)
    elif _SUBFIELD.match(narrative):
        detail = _subfield_detail(narrative)
    else:
        text = "".join(line if len(line) >= _FULL_LINE else f"{line} " for line in lines)
        detail = Detail(text=(text.strip(),) if text.strip() else ())
    codes = (business_code, swift_type[1:])
    is_return = detail.is_return or not _RETURNS.isdisjoint(codes)
    code = next((_CODES[name] for name in codes if name in _CODES), "")
    if not code and not is_return and mark == "C":
        # Otherwise a payer who quotes the id of a payout would pass for its return.
        code = _RECEIVED
    elif not code and mark == "D" and not _DIRECT_DEBITS.isdisjoint(codes):
        code = _DIRECT_DEBIT
    customer_reference = given((data["customer_reference"] or "").strip())
    remarks = (detail.information, customer_reference, supplement, data["extra_details"] or "")
    booked_on = _day(data["entry_date"]) if "entry_date" in data else None
    return _Entry(
        line=swift_field.line,
        is_credit=is_credit,
        amount_minor=_minor(swift_field, data["amount"], currency),
        currency=currency,
        booked_on=booked_on or _day(data["date"]),
        written_day=booked_on,
        value_date=_day(data["date"]),
        is_reversal=mark.startswith("R"),
        # Banks reuse this reference, so like camt's `NtryRef` it is not unique.
        reference=given((data["bank_reference"] or "").strip()),
        code=code,
        own_code="+".join(filter(None, (swift_type, business_code))),
        batch_payment_information_id=customer_reference,
        purpose=tuple(_PURPOSE.findall(narrative)) if business_code else (),
        details=(
            replace(
                detail,
                debtor=detail.debtor if is_credit else Party(),
                creditor=Party() if is_credit else detail.debtor,
                is_return=is_return,
                information=" ".join(" ".join(remarks).split()),
            ),
        ),
    )


def _german_detail(data: Mapping[str, Any], narrative: str) -> Detail:
    """Build a transaction from the German `?nn` subfields of :86:, with the counterparty as debtor."""

    def value(name: str) -> str:
        return str(data.get(name) or "").strip()

    purpose = (value("purpose") + value("additional_purpose")).strip()
    bank = value("applicant_bin")
    return Detail(
        end_to_end_id=given(value("end_to_end_reference")),
        debtor=Party(
            value("applicant_name"),
            value("applicant_iban"),
            bank if bank.isdecimal() else "",
        ),
        text=(purpose,) if purpose else (),
        # The library drops text before the first keyword of the purpose.
        information=" ".join(["".join(re.findall(r"\?[26]\d([^?]*)", narrative)), value("posting_text")]),
    )


def _subfield_detail(narrative: str) -> Detail:
    """Build a transaction from the `/CODE/` subfields of :86:, with the counterparty as debtor."""
    _, *parts = _SUBFIELD.split(narrative)
    found: dict[str, str] = {}
    for name, value in zip(parts[::2], parts[1::2], strict=True):
        # The payer writes the remittance text and could imitate any subfield that follows it.
        if "REMI" not in found or name in ("EREF", "CDTRREF"):
            found.setdefault(name, value.strip().rstrip("/"))
    # The account is its first part and the name its third; it may end before either.
    counterparty = found.get("CNTP", "").split("/")
    account, _, name, *_ = [*counterparty, "", ""]
    text = _REMITTANCE_PREFIX.sub("", found.get("REMI", ""))
    return Detail(
        end_to_end_id=given(found.get("EREF", "")),
        payment_information_id=given(found.get("PREF", "")),
        debtor=Party(name or found.get("NAME", ""), account or found.get("IBAN", "")),
        text=(text,) if text else (),
        structured=(found["CDTRREF"],) if found.get("CDTRREF") else (),
        information=narrative,
        is_return="RTRN" in found,
        return_reason=found.get("RTRN", ""),
    )
