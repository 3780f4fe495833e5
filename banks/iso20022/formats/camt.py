"""Reads camt.052, .053 and .054 of any version into statements and entries, one at a time."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import date, datetime, time, timedelta, tzinfo
from pathlib import Path

from lxml import etree

from banks.amounts import WrongAmount, day_of, in_zone, local_time, minor_units
from banks.iso20022.formats.detection import EXPORT_INSTEAD
from banks.iso20022.formats.entries import Detail, Entry, EntryFormat, Party, Statement
from banks.iso20022.formats.messages import MessageKind, Unreadable
from banks.iso20022.formats.references import given
from banks.iso20022.formats.xml_files import Fields, read_elements

_STATEMENTS = {"Stmt": EntryFormat.STATEMENT, "Rpt": EntryFormat.REPORT, "Ntfctn": EntryFormat.NOTIFICATION}
_ENTRY = "Ntry"
_DETAIL = "TxDtls"
_HEADER = "GrpHdr"
_ROOTS = (
    ("BkToCstmrStmt", MessageKind.STATEMENT),
    ("BkToCstmrAcctRpt", MessageKind.REPORT),
    ("BkToCstmrDbtCdtNtfctn", MessageKind.NOTIFICATION),
    ("CstmrPmtStsRpt", MessageKind.STATUS),
    ("PmtRtr", MessageKind.RETURN),
)
_ADDRESS_TAGS = {
    "street": "StrtNm",
    "building_number": "BldgNb",
    "postal_code": "PstCd",
    "town": "TwnNm",
    "region": "CtrySubDvsn",
    "country": "Ctry",
}
_OTHER_REMITTANCE = (
    "RmtInf/Strd/RfrdDocInf/Nb",
    "RmtInf/Strd/RfrdDocInf/RfrdDocNb",
    "RmtInf/Strd/AddtlRmtInf",
)
_DIRECTIONS = {"CRDT": True, "DBIT": False}
# BAI's opening and closing ledger balances, which some North American banks give as proprietary types.
_BAI_OPENING = "010"
_BAI_CLOSING = "015"
_MAX_DIGITS = 9


@dataclass(frozen=True, slots=True)
class _Header:
    """The group header of one message; it applies to the statements under `parent` only."""

    parent: etree._Element | None = None
    message_id: str = ""
    page: int = 1
    is_last_page: bool = True
    created: str = ""


def kind_of(path: Path, *, as_release_0_12: bool = False) -> tuple[MessageKind, str]:
    """Return a file's message kind and message id.

    Raises:
        Unreadable: the message kind is not supported.
    """
    for _, header in read_elements(path, (_HEADER,), as_release_0_12=as_release_0_12):
        root = header.getparent()
        name = "" if root is None else str(root.tag).rpartition("}")[2]
        for start, kind in _ROOTS:
            # In the oldest versions the element name has a version suffix: BkToCstmrStmtV01.
            if name.startswith(start):
                return kind, Fields(header).first("MsgId")
        raise Unreadable(
            f"{name or 'it'} is not a supported message type",
            upload_remedy=EXPORT_INSTEAD,
            line=header.sourceline,
        )
    raise Unreadable("has no GrpHdr, so it is not a supported message type", upload_remedy=EXPORT_INSTEAD)


def read_statements(
    path: Path, *, zone: tzinfo | None = None, as_release_0_12: bool = False
) -> Iterator[tuple[Statement, Entry | None]]:
    """
    Yield each entry with its statement, and each statement without an entry at its end.

    A statement is complete only at its end, because balances may follow the entries. Days are in `zone`.

    Raises:
        Unreadable: an entry or statement lacks or contradicts something that would be booked.
    """
    found: list[Detail] = []
    statement: Statement | None = None
    header = _Header()
    ended = 0
    for name, element in read_elements(
        path, (*_STATEMENTS, _ENTRY, _DETAIL, _HEADER), as_release_0_12=as_release_0_12
    ):
        if name == _HEADER:
            fields = Fields(element)
            page, is_last_page = _paging(fields, "MsgPgntn/")
            header = _Header(
                parent=element.getparent(),
                message_id=fields.first("MsgId"),
                page=page,
                is_last_page=is_last_page,
                created=fields.first("CreDtTm"),
            )
        elif name == _DETAIL:
            entry = next(element.iterancestors(f"{{*}}{_ENTRY}"), None)
            if entry is None:
                raise Unreadable("TxDtls is outside any entry (Ntry)", line=element.sourceline)
            amount = next(entry.iterchildren("{*}Amt"), None)
            found.append(_detail(Fields(element), "" if amount is None else amount.get("Ccy", "")))
        elif name == _ENTRY:
            parent = element.getparent()
            if parent is None or _name(parent) not in _STATEMENTS:
                raise Unreadable("Ntry is outside any statement", line=element.sourceline)
            statement = statement or _statement(parent, header, zone)
            yield statement, _entry(Fields(element), statement, found, zone)
            found = []
        else:
            yield _statement(element, header, zone), None
            statement = None
            ended += 1
    if not ended:
        raise Unreadable("contains no statement (Stmt, Rpt, Ntfctn)")


def _name(element: etree._Element) -> str:
    return element.tag.rpartition("}")[2] if isinstance(element.tag, str) else ""


def _count(text: str) -> int:
    return int(text) if text.isdecimal() and len(text) <= _MAX_DIGITS else 0


def _paging(fields: Fields, prefix: str = "") -> tuple[int, bool]:
    """Return the page number, and whether it is the last page."""
    is_last = fields.first(f"{prefix}LastPgInd").lower() in ("true", "1", "yes", "")
    return _count(fields.first(f"{prefix}PgNb")) or 1, is_last


def _statement(element: etree._Element, header: _Header, zone: tzinfo | None) -> Statement:
    """Read a statement's header and balances, as far as they have been parsed."""
    line = element.sourceline
    balances: list[tuple[str, Fields]] = []
    parts: dict[str, Fields] = {}
    for child in element:
        name = _name(child)
        if name == "Bal":
            balance = Fields(child)
            balances.append((balance.first("Tp/CdOrPrtry/Cd"), balance))
        elif name not in ("", _ENTRY):
            parts.setdefault(name, Fields(child))

    def text(name: str) -> str:
        return parts[name].first("") if name in parts else ""

    account = parts["Acct"].first("Id/IBAN", "Id/Othr/Id", "Id/PrtryAcct/Id") if "Acct" in parts else ""
    if not account:
        raise Unreadable("Acct/Id: the statement names no account", line=line)
    # An account with several currencies has XXX, the ISO code for no currency.
    currency = parts["Acct"].first("Ccy").replace("XXX", "") or next(
        (balance.first("Amt@Ccy") for _, balance in balances if balance.first("Amt@Ccy")), ""
    )
    if header.parent is not element.getparent():
        header = _Header()
    pages = parts.get("StmtPgntn") or parts.get("RptPgntn") or parts.get("NtfctnPgntn")
    page, is_last = _paging(pages) if pages else (header.page, header.is_last_page)
    opening, closing = _ends(balances, first_page=page == 1, last_page=is_last)
    days = _days(parts.get("FrToDt"), closing, text("CreDtTm"), lambda written: in_zone(written, zone))
    if days is None:
        raise Unreadable("the statement names no day (FrToDt, Bal/Dt, CreDtTm)", line=line)
    # Ids derive from the statement as written, ignoring the time zone and the message's paging.
    id_opening, id_closing = (opening, closing) if pages else _ends(balances, first_page=True, last_page=True)
    written_days = _days(parts.get("FrToDt"), id_closing, text("CreDtTm"), str) or days
    number = text("ElctrncSeqNb") or text("LglSeqNb")
    statement = Statement(
        statement_id=text("Id"),
        account=account,
        currency=currency,
        first_day=days[0],
        last_day=days[1],
        format=_STATEMENTS[_name(element)],
        message_id=header.message_id,
        written_day=written_days[1],
        sequence=int(number) if number.isdecimal() and len(number) < 19 else None,  # noqa: PLR2004 - int8
        page=page,
        is_first_page=page == 1 or (None if _is_final(opening) else False),
        # The pages of a message may hold several statements, of which some end before the last page.
        is_last_page=is_last or (None if _is_final(closing) and not pages else False),
        opening_minor=_balance(opening, currency),
        closing_minor=_balance(closing, currency),
        id_opening_minor=_balance(id_opening, currency),
        states_period="FrToDt" in parts and day_of(parts["FrToDt"].first("FrDtTm", "FrDt")) is not None,
        starts_at=_start(parts.get("FrToDt"), opening, zone),
        ends_at=_end(parts.get("FrToDt"), closing, days[1], zone),
        created_on=day_of(in_zone(text("CreDtTm") or header.created, zone)),
    )
    return _with_bai_balances(statement, [balance for _, balance in balances], parts.get("FrToDt"), zone)


def _with_bai_balances(
    statement: Statement, balances: list[Fields], span: Fields | None, zone: tzinfo | None
) -> Statement:
    """Give a statement without ISO's booked balances those that have BAI codes. No id changes."""
    by_code = {balance.first("Tp/CdOrPrtry/Prtry"): balance for balance in reversed(balances)}
    opening = by_code.get(_BAI_OPENING)
    closing = by_code.get(_BAI_CLOSING)
    if not (opening or closing) or (statement.opening_minor, statement.closing_minor) != (None, None):
        return statement
    try:
        opening_minor, closing_minor = (
            _balance(balance, statement.currency) for balance in (opening, closing)
        )
    except Unreadable:
        # A proprietary type may mean something else at this bank.
        return statement
    days = _days(span, closing, "", lambda written: in_zone(written, zone))
    first_day, last_day = days or (statement.first_day, statement.last_day)
    dated = replace(statement, first_day=first_day, last_day=last_day)
    return replace(dated, opening_minor=opening_minor, closing_minor=closing_minor, without_bai=statement)


def _is_final(balance: Fields | None) -> bool:
    if balance is None:
        return False
    return balance.first("Tp/CdOrPrtry/Cd") != "ITBD" and balance.first("Tp/SubTp/Cd") != "INTM"


def _ends(
    balances: list[tuple[str, Fields]], *, first_page: bool, last_page: bool
) -> tuple[Fields | None, Fields | None]:
    """Return a page's opening and closing balance; interim balances are used between pages."""
    interim = [balance for code, balance in balances if code == "ITBD"]
    by_code = dict(reversed(balances))
    opening = by_code.get("OPBD") or by_code.get("PRCD")
    closing = by_code.get("CLBD")
    if interim and (opening is None or not first_page):
        opening = interim[0]
    if interim and (closing is None or not last_page):
        closing = interim[-1] if len(interim) > 1 or opening is not interim[0] else closing
    return opening, closing


def _balance(fields: Fields | None, currency: str) -> int | None:
    if fields is None:
        return None
    balance_currency = fields.first("Amt@Ccy") or currency
    if balance_currency != currency:
        raise Unreadable(
            f"Bal/Amt: in {balance_currency}, and the account is in {currency}", line=fields.line
        )
    amount = _amount(fields, "Amt", currency)
    return -amount if fields.first("CdtDbtInd") == "DBIT" else amount


def _days(
    span: Fields | None, closing: Fields | None, created: str, local: Callable[[str], str]
) -> tuple[date, date] | None:
    """Return the first and the last day of a statement."""
    last = first = None
    if span is not None:
        begin = local(span.first("FrDtTm", "FrDt"))
        end = local(span.first("ToDtTm", "ToDt"))
        first = day_of(begin)
        last = day_of(end)
        if first and last and first < last and end[10:19] == "T00:00:00":
            # A period that ends at midnight excludes the day that begins then.
            last -= timedelta(days=1)
    if last is None and closing is not None:
        last = day_of(local(closing.first("Dt/Dt", "Dt/DtTm", "Dt")))
    last = last or day_of(local(created))
    return None if last is None else (min(first or last, last), last)


def _start(span: Fields | None, opening: Fields | None, zone: tzinfo | None) -> datetime | None:
    if span is not None and (start := local_time(span.first("FrDtTm", "FrDt"), zone)):
        return start
    dated = None if opening is None else local_time(opening.first("Dt/Dt", "Dt/DtTm"), zone)
    if dated is None or dated.date() == date.max:
        return None
    # Banks date an opening balance either the day before or the first day.
    return dated + timedelta(days=1) if dated.time() == time() else dated


def _end(span: Fields | None, closing: Fields | None, last_day: date, zone: tzinfo | None) -> datetime | None:
    end = None if span is None else local_time(span.first("ToDtTm", "ToDt"), zone)
    if end is None and closing is not None:
        end = local_time(closing.first("Dt/DtTm"), zone)
    if end is not None and end.time() == time():
        # Midnight names a whole day.
        return datetime.combine(last_day, time.max)
    return end


def _entry(fields: Fields, statement: Statement, details: list[Detail], zone: tzinfo | None) -> Entry:
    currency = fields.first("Amt@Ccy") or statement.currency
    if statement.currency and currency != statement.currency:
        raise Unreadable(
            f"Ntry/Amt: in {currency}, and the account is in {statement.currency}", line=fields.line
        )
    amount = _amount(fields, "Amt", currency)
    is_credit = _DIRECTIONS.get(fields.first("CdtDbtInd"))
    if is_credit is None:
        raise Unreadable("Ntry/CdtDbtInd: must be CRDT or DBIT", line=fields.line)
    written = fields.first("BookgDt/Dt", "BookgDt/DtTm")
    day = day_of(in_zone(written, zone))
    return Entry(
        line=fields.line or 0,
        is_credit=is_credit,
        amount_minor=amount,
        currency=currency,
        booked_on=day or (statement.without_bai or statement).last_day,
        written_day=day_of(written) or statement.id_day,
        unreadable_day="" if day else written,
        is_booked=fields.first("Sts/Cd", "Sts/Prtry", "Sts") in ("BOOK", ""),
        booked_at=fields.first("BookgDt/DtTm"),
        value_date=day_of(in_zone(fields.first("ValDt/Dt", "ValDt/DtTm"), zone)),
        is_reversal=fields.first("RvslInd").lower() in ("true", "1"),
        reference=given(fields.first("NtryRef")),
        servicer_reference=given(fields.first("AcctSvcrRef")),
        code=_code(fields),
        own_code=fields.first("BkTxCd/Prtry/Cd"),
        information=fields.first("AddtlNtryInf"),
        charges_minor=_charges(fields, currency),
        batch_message_id=fields.first("NtryDtls/Btch/MsgId"),
        batch_payment_information_id=fields.first("NtryDtls/Btch/PmtInfId"),
        batch_size=sum(_count(count.strip()) for count in fields.all("NtryDtls/Btch/NbOfTxs")),
        breakdown_id=given(fields.first("AddtlInfInd/MsgId")),
        details=tuple(details),
    )


def _detail(fields: Fields, entry_currency: str) -> Detail:
    # Version 02 has the booked amount deeper; what was instructed is another amount where there are charges.
    path = next((candidate for candidate in ("Amt", "AmtDtls/TxAmt/Amt") if fields.has(candidate)), None)
    currency = fields.first(f"{path}@Ccy") if path else ""
    return Detail(
        end_to_end_id=given(fields.first("Refs/EndToEndId")),
        transaction_id=given(fields.first("Refs/TxId")),
        servicer_reference=given(fields.first("Refs/AcctSvcrRef")),
        message_id=given(fields.first("Refs/MsgId")),
        payment_information_id=given(fields.first("Refs/PmtInfId")),
        other_ids=fields.all("Refs/InstrId", "Refs/Prtry/Ref"),
        # Banks give fractions of minor units for foreign-currency payments; the entry's amount is booked.
        amount_minor=_amount_in(fields, path, currency) if path else None,
        currency=currency,
        is_credit=_DIRECTIONS.get(fields.first("CdtDbtInd")),
        code=_code(fields),
        own_code=fields.first("BkTxCd/Prtry/Cd"),
        debtor=_party(fields, "Dbtr"),
        creditor=_party(fields, "Cdtr"),
        text=fields.all("RmtInf/Ustrd"),
        structured=fields.all("RmtInf/Strd/CdtrRefInf/Ref") or fields.all("RmtInf/Strd/CdtrRefInf/CdtrRef"),
        other_remittance=tuple(map(str.strip, fields.all(*_OTHER_REMITTANCE))),
        information=fields.first("AddtlTxInf"),
        is_return=fields.has("RtrInf"),
        return_reason=fields.first("RtrInf/Rsn/Cd", "RtrInf/RtrRsn/Cd", "RtrInf/Rsn/Prtry"),
        instructed_minor=_amount_in(fields, "AmtDtls/InstdAmt/Amt", entry_currency),
        counter_value_minor=_amount_in(fields, "AmtDtls/CntrValAmt/Amt", entry_currency),
        charges_minor=_charges(fields, entry_currency),
    )


def _party(fields: Fields, role: str) -> Party:
    start = f"RltdPties/{role}"
    return Party(
        name=fields.first(f"{start}/Pty/Nm", f"{start}/Nm", f"{start}/Agt/FinInstnId/Nm"),
        account=fields.first(f"{start}Acct/Id/IBAN", f"{start}Acct/Id/Othr/Id"),
        bank_code=fields.first(f"RltdAgts/{role}Agt/FinInstnId/ClrSysMmbId/MmbId"),
        address=_address(fields, start) if role == "Dbtr" else (),
    )


def _address(fields: Fields, party: str) -> tuple[tuple[str, str], ...]:
    for start in (f"{party}/Pty/PstlAdr", f"{party}/PstlAdr"):
        if fields.has(f"{start}/TwnNm"):
            parts = ((name, fields.first(f"{start}/{tag}")) for name, tag in _ADDRESS_TAGS.items())
            return tuple((name, value) for name, value in parts if value)
    return ()


def _charges(fields: Fields, currency: str) -> int:
    """Sum the charges deducted from or added to the amount; 0 if they are in another currency."""
    if not fields.has("Chrgs"):
        return 0
    paths = ("Chrgs/Rcrd/Amt", "Chrgs/Amt", "Chrgs/TtlChrgsAndTaxAmt")
    path = next((path for path in paths if fields.has(path)), paths[0])
    if set(fields.all(f"{path}@Ccy")) != {currency}:
        return 0
    try:
        return sum(minor_units(amount.strip(), currency) for amount in fields.all(path))
    except WrongAmount:
        return 0


def _code(fields: Fields) -> str:
    if not fields.has("BkTxCd"):
        return ""
    parts = ("BkTxCd/Domn/Cd", "BkTxCd/Domn/Fmly/Cd", "BkTxCd/Domn/Fmly/SubFmlyCd")
    return "/".join(filter(None, map(fields.first, parts)))


def _amount_in(fields: Fields, path: str, currency: str) -> int | None:
    """Return an optional amount, if it is valid and in this currency."""
    if not fields.has(path) or fields.first(f"{path}@Ccy") != currency:
        return None
    try:
        return minor_units(fields.first(path), currency)
    except WrongAmount:
        return None


def _amount(fields: Fields, path: str, currency: str) -> int:
    try:
        return minor_units(fields.first(path), currency)
    except WrongAmount as error:
        raise Unreadable(f"{path}: {error}", line=fields.line) from None
