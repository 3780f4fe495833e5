"""Reads camt.052, .053 and .054 of any version into statements and entries, one at a time."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import date, timedelta
from pathlib import Path

from lxml import etree

from banks.iso20022.amounts import WrongAmount, day_of, minor_units
from banks.iso20022.messages import Detail, Entry, MessageKind, Party, Statement, Unreadable
from banks.iso20022.xml_files import Fields, read_elements

_STATEMENTS = ("Stmt", "Rpt", "Ntfctn")
_ENTRY, _DETAIL, _HEADER = "Ntry", "TxDtls", "GrpHdr"
_ROOTS = (
    ("BkToCstmrStmt", MessageKind.STATEMENT),
    ("BkToCstmrAcctRpt", MessageKind.REPORT),
    ("BkToCstmrDbtCdtNtfctn", MessageKind.NOTIFICATION),
    ("CstmrPmtStsRpt", MessageKind.STATUS),
    ("PmtRtr", MessageKind.RETURN),
)
_NOT_GIVEN = frozenset({"NOTPROVIDED", "NOT PROVIDED", "NONREF", "NONE"})


def kind_of(path: Path) -> tuple[MessageKind, str]:
    """
    Return what kind of message a file is, and its id.

    Raises:
        Unreadable: it is none that is read here.
    """
    for _, header in read_elements(path, (_HEADER,)):
        root = header.getparent()
        name = "" if root is None else str(root.tag).rpartition("}")[2]
        for start, kind in _ROOTS:
            # The oldest versions have theirs in the name: BkToCstmrStmtV01.
            if name.startswith(start):
                return kind, Fields(header).first("MsgId")
        raise Unreadable(f"{name or 'it'} is none of the messages that are read", line=header.sourceline)
    raise Unreadable("has no GrpHdr, so it is none of the messages that are read")


def read_statements(path: Path, *, details: bool = True) -> Iterator[tuple[Statement, Entry | None]]:
    """
    Yield each entry with its statement, and each statement without an entry at its end.

    A statement is complete only at its end, because balances may follow the entries. With `details` off,
    entries have no transaction details and reading takes half the time.

    Raises:
        Unreadable: an entry or statement lacks or contradicts something that would be booked.
    """
    found: list[Detail] = []
    statement: Statement | None = None
    ended = 0
    for name, element in read_elements(path, (*_STATEMENTS, _ENTRY, _DETAIL)):
        if name == _DETAIL:
            if details:
                found.append(_detail(Fields(element)))
        elif name == _ENTRY:
            if statement is None:
                parent = element.getparent()
                if parent is None:
                    raise Unreadable("Ntry stands in no statement", line=element.sourceline)
                statement = _statement(parent)
            yield statement, _entry(Fields(element), statement, tuple(found))
            found = []
        else:
            yield _statement(element), None
            statement, found = None, []
            ended += 1
    if not ended:
        raise Unreadable("holds no statement (Stmt, Rpt, Ntfctn)")


def _statement(element: etree._Element) -> Statement:
    """Read a statement's header and balances, as far as they have been parsed."""
    line = element.sourceline
    balances: list[tuple[str, Fields]] = []
    parts: dict[str, Fields] = {}
    for child in element:
        name = child.tag.rpartition("}")[2] if isinstance(child.tag, str) else ""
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
    currency = parts["Acct"].first("Ccy") or next(
        (balance.first("Amt@Ccy") for _, balance in balances if balance.first("Amt@Ccy")), ""
    )
    pages = parts.get("StmtPgntn") or parts.get("RptPgntn") or parts.get("NtfctnPgntn")
    page = int(pages.first("PgNb") or 1) if pages and pages.first("PgNb").isdecimal() else 1
    is_last = pages is None or pages.first("LastPgInd").lower() in ("true", "1", "")
    opening, closing = _ends(balances, first_page=page == 1, last_page=is_last)
    first_day, last_day = _days(parts.get("FrToDt"), closing, text("CreDtTm"), line)
    number = text("ElctrncSeqNb") or text("LglSeqNb")
    return Statement(
        statement_id=text("Id"),
        account=account,
        currency=currency,
        first_day=first_day,
        last_day=last_day,
        sequence=int(number) if number.isdecimal() and len(number) < 19 else None,  # noqa: PLR2004 - int8
        page=page,
        is_last_page=is_last,
        opening_minor=_balance(opening, currency),
        closing_minor=_balance(closing, currency),
    )


def _ends(
    balances: list[tuple[str, Fields]], *, first_page: bool, last_page: bool
) -> tuple[Fields | None, Fields | None]:
    """Choose the opening and the closing balance; a page that is not the last ends with an interim one."""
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
    named = fields.first("Amt@Ccy") or currency
    if named != currency:
        raise Unreadable(f"Bal/Amt: in {named}, and the account is in {currency}", line=fields.line)
    amount = _amount(fields, "Amt", currency)
    return -amount if fields.first("CdtDbtInd") == "DBIT" else amount


def _days(span: Fields | None, closing: Fields | None, created: str, line: int | None) -> tuple[date, date]:
    """Return the first and the last day of a statement."""
    last = first = None
    if span is not None:
        begin = span.first("FrDtTm", "FrDt")
        end = span.first("ToDtTm", "ToDt")
        first, last = day_of(begin), day_of(end)
        if first and last and first < last and end[10:19] == "T00:00:00":
            # Up to midnight: the day that begins then is not in it.
            last -= timedelta(days=1)
    if last is None and closing is not None:
        last = day_of(closing.first("Dt/Dt", "Dt/DtTm", "Dt"))
    last = last or day_of(created)
    if last is None:
        raise Unreadable("the statement names no day (FrToDt, Bal/Dt, CreDtTm)", line=line)
    return min(first or last, last), last


def _entry(fields: Fields, statement: Statement, details: tuple[Detail, ...]) -> Entry:
    currency = fields.first("Amt@Ccy") or statement.currency
    if statement.currency and currency != statement.currency:
        raise Unreadable(
            f"Ntry/Amt: in {currency}, and the account is in {statement.currency}", line=fields.line
        )
    amount = _amount(fields, "Amt", currency)
    direction = fields.first("CdtDbtInd")
    if direction not in ("CRDT", "DBIT"):
        raise Unreadable("Ntry/CdtDbtInd: must be CRDT or DBIT", line=fields.line)
    written = fields.first("BookgDt/DtTm")
    day = day_of(fields.first("BookgDt/Dt") or written)
    if day is None:
        day = statement.last_day
    return Entry(
        line=fields.line or 0,
        is_credit=direction == "CRDT",
        amount_minor=amount,
        currency=currency,
        booked_on=day,
        is_booked=fields.first("Sts/Cd", "Sts/Prtry", "Sts") in ("BOOK", ""),
        booked_at=written,
        value_date=day_of(fields.first("ValDt/Dt", "ValDt/DtTm")),
        is_reversal=fields.first("RvslInd").lower() in ("true", "1"),
        reference=_given(fields.first("NtryRef")),
        servicer_reference=_given(fields.first("AcctSvcrRef")),
        code=_code(fields),
        own_code=fields.first("BkTxCd/Prtry/Cd"),
        information=fields.first("AddtlNtryInf"),
        batch_message_id=fields.first("NtryDtls/Btch/MsgId"),
        batch_payment_information_id=fields.first("NtryDtls/Btch/PmtInfId"),
        details=tuple(
            replace(one, currency=one.currency or currency) if one.amount_minor is not None else one
            for one in details
        ),
    )


def _detail(fields: Fields) -> Detail:
    # Version 02 has the booked amount deeper; what was instructed is another amount where there are charges.
    path = next((p for p in ("Amt", "AmtDtls/TxAmt/Amt") if fields.has(p)), None)
    currency = fields.first(f"{path}@Ccy") if path else ""
    is_return = fields.has("RtrInf")
    return Detail(
        end_to_end_id=_given(fields.first("Refs/EndToEndId")),
        transaction_id=_given(fields.first("Refs/TxId")),
        servicer_reference=_given(fields.first("Refs/AcctSvcrRef")),
        message_id=_given(fields.first("Refs/MsgId")),
        payment_information_id=_given(fields.first("Refs/PmtInfId")),
        # Banks give fractions of minor units for foreign-currency payments; the entry's amount is booked.
        amount_minor=_amount_if_any(fields, path, currency) if path and currency else None,
        currency=currency,
        debtor=_party(fields, "Dbtr"),
        creditor=_party(fields, "Cdtr"),
        text=fields.all("RmtInf/Ustrd"),
        structured=fields.all("RmtInf/Strd/CdtrRefInf/Ref") or fields.all("RmtInf/Strd/CdtrRefInf/CdtrRef"),
        is_return=is_return,
        return_reason=fields.first("RtrInf/Rsn/Cd", "RtrInf/RtrRsn/Cd", "RtrInf/Rsn/Prtry"),
        instructed_minor=_instructed(fields, currency),
        charges_minor=_charges(fields, currency),
    )


def _party(fields: Fields, role: str) -> Party:
    start = f"RltdPties/{role}"
    return Party(
        name=fields.first(f"{start}/Pty/Nm", f"{start}/Nm", f"{start}/Agt/FinInstnId/Nm"),
        account=fields.first(f"{start}Acct/Id/IBAN", f"{start}Acct/Id/Othr/Id"),
        bank_code=fields.first(f"RltdAgts/{role}Agt/FinInstnId/ClrSysMmbId/MmbId"),
    )


def _instructed(fields: Fields, currency: str) -> int | None:
    if not currency or fields.first("AmtDtls/InstdAmt/Amt@Ccy") != currency:
        return None
    return _amount_if_any(fields, "AmtDtls/InstdAmt/Amt", currency)


def _charges(fields: Fields, currency: str) -> int:
    """Sum the charges deducted from or added to the amount; 0 if they are in another currency."""
    total = 0
    for amount, named in zip(
        fields.all("Chrgs/Rcrd/Amt") or fields.all("Chrgs/Amt"),
        fields.all("Chrgs/Rcrd/Amt@Ccy") or fields.all("Chrgs/Amt@Ccy"),
        strict=False,
    ):
        if named != currency:
            return 0
        try:
            total += minor_units(amount.strip(), currency)
        except WrongAmount:
            return 0
    return total


def _code(fields: Fields) -> str:
    parts = ("BkTxCd/Domn/Cd", "BkTxCd/Domn/Fmly/Cd", "BkTxCd/Domn/Fmly/SubFmlyCd")
    return "/".join(filter(None, map(fields.first, parts)))


def _given(text: str) -> str:
    return "" if text.upper() in _NOT_GIVEN else text


def _amount_if_any(fields: Fields, path: str, currency: str) -> int | None:
    try:
        return minor_units(fields.first(path), currency)
    except WrongAmount:
        return None


def _amount(fields: Fields, path: str, currency: str) -> int:
    try:
        return minor_units(fields.first(path), currency)
    except WrongAmount as error:
        raise Unreadable(f"{path}: {error}", line=fields.line) from None
