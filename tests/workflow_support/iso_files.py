"""Files as banks write them, for tests: statements, notifications, status reports and returns."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import date
from xml.sax.saxutils import escape

OURS = "DE02120300000000202051"
BUYERS = "DE02500105170137075030"
DAY = date(2026, 12, 18)


@dataclass(frozen=True, slots=True)
class Entry:
    """One entry; amounts are written as banks do, in decimals."""

    amount: str
    direction: str = "CRDT"
    end_to_end_id: str = "NOTPROVIDED"
    text: Sequence[str] = ()
    structured: str = ""
    servicer_reference: str = ""
    code: str = "PMNT/RCDT/ESCT"
    status: str = "BOOK"
    reversal: bool = False
    return_reason: str = ""
    payer: str = BUYERS
    payee: str = ""
    instructed: str = ""
    charges: str = ""
    currency: str = "EUR"
    batch: str = ""
    day: date = DAY
    # Parts of a batch: end-to-end id and amount.
    parts: Sequence[tuple[str, str]] = ()


def _entry(entry: Entry, version: int) -> str:
    domain, family, sub_family = entry.code.split("/")
    # Since version 8 a status has a code, and since version 4 a transaction has its amount at the top.
    status = f"<Cd>{entry.status}</Cd>" if version >= 8 else entry.status
    reference = f"<AcctSvcrRef>{entry.servicer_reference}</AcctSvcrRef>" if entry.servicer_reference else ""
    batch = f"<Btch><MsgId>{entry.batch}</MsgId></Btch>" if entry.batch else ""
    parts = entry.parts or [(entry.end_to_end_id, entry.amount)]
    details = "" if entry.batch and not entry.parts else "".join(_detail(entry, *p, version) for p in parts)
    return (
        f'<Ntry><Amt Ccy="{entry.currency}">{entry.amount}</Amt><CdtDbtInd>{entry.direction}</CdtDbtInd>'
        f"<RvslInd>{str(entry.reversal).lower()}</RvslInd><Sts>{status}</Sts>"
        f"<BookgDt><Dt>{entry.day}</Dt></BookgDt><ValDt><Dt>{entry.day}</Dt></ValDt>{reference}"
        f"<BkTxCd><Domn><Cd>{domain}</Cd><Fmly><Cd>{family}</Cd><SubFmlyCd>{sub_family}</SubFmlyCd></Fmly></Domn>"
        f"</BkTxCd><NtryDtls>{batch}{details}</NtryDtls></Ntry>\n"
    )


def _detail(entry: Entry, end_to_end_id: str, amount: str, version: int) -> str:
    def party(role: str, name: str, account: str) -> str:
        named = f"<Pty><Nm>{name}</Nm></Pty>" if version >= 8 else f"<Nm>{name}</Nm>"
        there = f"<{role}Acct><Id><IBAN>{account}</IBAN></Id></{role}Acct>"
        return f"<{role}>{named}</{role}>{there}" if account else ""

    money = f'<Amt Ccy="{entry.currency}">{amount}</Amt>'
    instructed = (
        f'<InstdAmt><Amt Ccy="{entry.currency}">{entry.instructed}</Amt></InstdAmt>'
        if entry.instructed
        else ""
    )
    amounts = f"{money}<CdtDbtInd>{entry.direction}</CdtDbtInd>" if version >= 4 else ""
    amounts += f"<AmtDtls>{instructed}<TxAmt>{money}</TxAmt></AmtDtls>"
    charges = (
        f'<Chrgs><Rcrd><Amt Ccy="{entry.currency}">{entry.charges}</Amt></Rcrd></Chrgs>'
        if entry.charges
        else ""
    )
    lines = "".join(f"<Ustrd>{escape(line)}</Ustrd>" for line in entry.text)
    structured = (
        f"<Strd><CdtrRefInf><Ref>{entry.structured}</Ref></CdtrRefInf></Strd>" if entry.structured else ""
    )
    returned = f"<RtrInf><Rsn><Cd>{entry.return_reason}</Cd></Rsn></RtrInf>" if entry.return_reason else ""
    return (
        f"<TxDtls><Refs><EndToEndId>{end_to_end_id}</EndToEndId></Refs>{amounts}{charges}"
        f"<RltdPties>{party('Dbtr', 'A Buyer', entry.payer)}"
        f"{party('Cdtr', 'The House', entry.payee)}</RltdPties>"
        f"<RmtInf>{lines}{structured}</RmtInf>{returned}</TxDtls>"
    )


def _balance(code: str, amount: str, day: date, currency: str) -> str:
    direction = "DBIT" if amount.startswith("-") else "CRDT"
    return (
        f"<Bal><Tp><CdOrPrtry><Cd>{code}</Cd></CdOrPrtry></Tp>"
        f'<Amt Ccy="{currency}">{amount.lstrip("-")}</Amt>'
        f"<CdtDbtInd>{direction}</CdtDbtInd><Dt><Dt>{day}</Dt></Dt></Bal>"
    )


def statement(
    entries: Iterable[Entry],
    opening: str = "0.00",
    closing: str = "0.00",
    *,
    account: str = OURS,
    day: date = DAY,
    version: int = 8,
    sequence: int = 1,
    statement_id: str = "",
    message_id: str = "M-1",
    pages: str = "",
    codes: tuple[str, str] = ("OPBD", "CLBD"),
    currency: str = "EUR",
) -> bytes:
    """Write a camt.053 with one statement."""
    return (
        f'<?xml version="1.0" encoding="UTF-8"?>\n'
        f'<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.{version:02d}"><BkToCstmrStmt>'
        f"<GrpHdr><MsgId>{message_id}</MsgId><CreDtTm>{day}T21:00:00+01:00</CreDtTm></GrpHdr>\n"
        f"<Stmt><Id>{statement_id or f'S-{sequence}'}</Id>{pages}<ElctrncSeqNb>{sequence}</ElctrncSeqNb>"
        f"<CreDtTm>{day}T21:00:00+01:00</CreDtTm><Acct><Id><IBAN>{account}</IBAN></Id><Ccy>{currency}</Ccy></Acct>"
        f"{_balance(codes[0], opening, day, currency)}{_balance(codes[1], closing, day, currency)}\n"
        f"{''.join(_entry(entry, version) for entry in entries)}</Stmt></BkToCstmrStmt></Document>"
    ).encode()


def notification(entries: Iterable[Entry], *, account: str = OURS, notification_id: str = "N-1") -> bytes:
    """Write a camt.054."""
    return (
        '<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.054.001.08"><BkToCstmrDbtCdtNtfctn>'
        f"<GrpHdr><MsgId>{notification_id}</MsgId></GrpHdr><Ntfctn><Id>{notification_id}</Id>"
        f"<CreDtTm>{DAY}T10:00:00</CreDtTm><Acct><Id><IBAN>{account}</IBAN></Id><Ccy>EUR</Ccy></Acct>"
        f"{''.join(_entry(entry, 8) for entry in entries)}</Ntfctn></BkToCstmrDbtCdtNtfctn></Document>"
    ).encode()


def status_report(
    message_id: str,
    group: str = "",
    part: str = "",
    payments: Sequence[tuple[str, str]] = (),
    reason: str = "AC04",
) -> bytes:
    """Write a pain.002: a status for the file, for its part, and for each payment."""

    def status_element(name: str, code: str) -> str:
        why = f"<StsRsnInf><Rsn><Cd>{reason}</Cd></Rsn></StsRsnInf>" if code in ("RJCT", "CANC") else ""
        return f"<{name}>{code}</{name}>{why}" if code else ""

    of_payments = "".join(
        f"<TxInfAndSts><OrgnlEndToEndId>{id_}</OrgnlEndToEndId>{status_element('TxSts', code)}</TxInfAndSts>"
        for id_, code in payments
    )
    return (
        '<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pain.002.001.10"><CstmrPmtStsRpt>'
        f"<GrpHdr><MsgId>P-1</MsgId></GrpHdr><OrgnlGrpInfAndSts><OrgnlMsgId>{message_id}</OrgnlMsgId>"
        f"{status_element('GrpSts', group)}</OrgnlGrpInfAndSts><OrgnlPmtInfAndSts><OrgnlPmtInfId>{message_id}"
        f"</OrgnlPmtInfId>{status_element('PmtInfSts', part)}{of_payments}</OrgnlPmtInfAndSts>"
        "</CstmrPmtStsRpt></Document>"
    ).encode()
