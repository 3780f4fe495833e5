"""
Writes payment files: pain.001.001.09, one account, one service level and one day a file.

A file is written once and can be parsed back. The written files are therefore the connector's record of sent
payments, even if the database loses data in a restore.
"""

import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from pathlib import Path
from xml.sax.saxutils import escape

from banks.iso20022.amounts import WrongAmount, decimal_text, minor_units
from banks.iso20022.messages import Unreadable
from banks.iso20022.profile import Account, Payments
from banks.iso20022.xml_files import Fields, read_elements

_NAMESPACE = "urn:iso:std:iso:20022:tech:xsd:pain.001.001.09"
_MAX_NAME = 70
_MAX_TEXT = 140

_SEPA = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/-?:().,'+ ")
# Transliterations as the European Payments Council recommends; normalisation strips other accents.
_WRITTEN_OUT = {
    "ä": "ae", "ö": "oe", "ü": "ue", "Ä": "Ae", "Ö": "Oe", "Ü": "Ue", "ß": "ss", "æ": "ae", "Æ": "Ae",
    "ø": "o", "Ø": "O", "œ": "oe", "Œ": "Oe", "ł": "l", "Ł": "L", "đ": "d", "Đ": "D", "ð": "d", "þ": "th",
    "Þ": "Th", "\u0131": "i", "&": "+", "_": "-", "@": "(at)",
    "\u2019": "'", "\u2018": "'", "`": "'", "\u2013": "-", "\u2014": "-",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Payee:
    """Where money goes: an IBAN, or the numbers of a bank and of an account."""

    name: str = field(repr=False)
    account: str = field(repr=False)
    bank_code: str = ""


@dataclass(frozen=True, slots=True)
class Payment:
    """One transfer of a file; minor units."""

    end_to_end_id: str
    amount_minor: int
    payee: Payee
    text: str = ""


@dataclass(frozen=True, slots=True)
class PaymentFile:
    """The content of a payment file, fixed before its first byte is written."""

    message_id: str
    created_at: datetime
    execution_day: date
    account: Account
    instant: bool
    payments: Sequence[Payment] = ()


def sepa_text(text: str) -> str:
    """Write a name or text in the characters that every bank of SEPA takes."""
    if not set(text) <= _SEPA:
        written = "".join(_WRITTEN_OUT.get(character, character) for character in text)
        plain = (c for c in unicodedata.normalize("NFKD", written) if not unicodedata.combining(c))
        text = "".join(character if character in _SEPA else " " for character in plain)
    return " ".join(text.split())


class _Writer:
    def __init__(self, file: PaymentFile, terms: Payments) -> None:
        self._file = file
        self._terms = terms

    def text(self, value: str, most: int) -> str:
        written = sepa_text(value) if self._terms.characters == "sepa" else " ".join(value.split())
        # A non-Latin name may end up empty, and banks reject empty names.
        return escape(written[:most].strip() or "NOTPROVIDED")

    def lines(self) -> Iterator[str]:
        file, terms = self._file, self._terms
        sum_ = decimal_text(sum(payment.amount_minor for payment in file.payments), file.account.currency)
        totals = f"<NbOfTxs>{len(file.payments)}</NbOfTxs><CtrlSum>{sum_}</CtrlSum>"
        created = file.created_at.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        customer = (
            f"<Id><OrgId><Othr><Id>{escape(terms.customer_id)}</Id></Othr></OrgId></Id>"
            if terms.customer_id
            else ""
        )
        yield '<?xml version="1.0" encoding="UTF-8"?>\n'
        yield f'<Document xmlns="{_NAMESPACE}"><CstmrCdtTrfInitn>\n'
        yield f"<GrpHdr><MsgId>{file.message_id}</MsgId><CreDtTm>{created}</CreDtTm>{totals}"
        party = self.text(terms.initiating_party, _MAX_NAME)
        yield f"<InitgPty><Nm>{party}</Nm>{customer}</InitgPty></GrpHdr>\n"
        yield f"<PmtInf><PmtInfId>{file.message_id}</PmtInfId><PmtMtd>TRF</PmtMtd>"
        yield f"<BtchBookg>{str(terms.batch_booking and not file.instant).lower()}</BtchBookg>{totals}"
        yield self._service()
        yield f"<ReqdExctnDt><Dt>{file.execution_day.isoformat()}</Dt></ReqdExctnDt>"
        yield f"<Dbtr><Nm>{self.text(file.account.holder, _MAX_NAME)}</Nm></Dbtr>"
        yield f"<DbtrAcct>{_account(file.account.id)}<Ccy>{file.account.currency}</Ccy></DbtrAcct>"
        yield f"<DbtrAgt><FinInstnId>{_agent(file.account.bic)}</FinInstnId></DbtrAgt>"
        yield "<ChrgBr>SLEV</ChrgBr>\n" if terms.service_level else "<ChrgBr>SHAR</ChrgBr>\n"
        yield from map(self._payment, file.payments)
        yield "</PmtInf></CstmrCdtTrfInitn></Document>\n"

    def _service(self) -> str:
        level = self._terms.service_level
        of_level = f"<SvcLvl><Cd>{level}</Cd></SvcLvl>" if level else ""
        instant = "<LclInstrm><Cd>INST</Cd></LclInstrm>" if self._file.instant else ""
        return f"<PmtTpInf>{of_level}{instant}</PmtTpInf>" if of_level or instant else ""

    def _payment(self, payment: Payment) -> str:
        payee = payment.payee
        agent = (
            "<CdtrAgt><FinInstnId><ClrSysMmbId><MmbId>"
            f"{escape(payee.bank_code)}</MmbId></ClrSysMmbId></FinInstnId></CdtrAgt>"
            if payee.bank_code
            else ""
        )
        text = f"<RmtInf><Ustrd>{self.text(payment.text, _MAX_TEXT)}</Ustrd></RmtInf>" if payment.text else ""
        amount = decimal_text(payment.amount_minor, self._file.account.currency)
        return (
            f"<CdtTrfTxInf><PmtId><EndToEndId>{escape(payment.end_to_end_id)}</EndToEndId></PmtId>"
            f'<Amt><InstdAmt Ccy="{self._file.account.currency}">{amount}</InstdAmt></Amt>{agent}'
            f"<Cdtr><Nm>{self.text(payee.name, _MAX_NAME)}</Nm></Cdtr>"
            f"<CdtrAcct>{_account(payee.account)}</CdtrAcct>{text}</CdtTrfTxInf>\n"
        )


def write_payment_file(file: PaymentFile, terms: Payments) -> bytes:
    """Return the bytes of a payment file; the same content gives the same bytes."""
    return "".join(_Writer(file, terms).lines()).encode()


def _account(number: str) -> str:
    compact = "".join(number.split())
    if is_iban(compact):
        return f"<Id><IBAN>{compact.upper()}</IBAN></Id>"
    return f"<Id><Othr><Id>{escape(compact)}</Id></Othr></Id>"


def _agent(bic: str | None) -> str:
    return f"<BICFI>{bic}</BICFI>" if bic else "<Othr><Id>NOTPROVIDED</Id></Othr>"


def is_iban(number: str) -> bool:
    """Whether a number has an IBAN's form and check digits (ISO 13616)."""
    compact = "".join(number.split()).upper()
    if not (15 <= len(compact) <= 34 and compact.isascii() and compact.isalnum()):  # noqa: PLR2004 - its lengths
        return False
    if not (compact[:2].isalpha() and compact[2:4].isdecimal()):
        return False
    return int("".join(str(int(character, 36)) for character in compact[4:] + compact[:4])) % 97 == 1


@dataclass(frozen=True, slots=True)
class KeptPayment:
    """A payment as it stands in a file that was written."""

    end_to_end_id: str
    amount_minor: int
    currency: str
    payee_account: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class KeptFile:
    message_id: str
    account: str
    currency: str
    instant: bool
    execution_day: date
    payments: Sequence[KeptPayment]


def read_payment_file(path: Path) -> KeptFile:
    """
    Read back what a payment file says.

    Raises:
        Unreadable: it is none, or is damaged.
    """
    payments: list[KeptPayment] = []
    for name, element in read_elements(path, ("CdtTrfTxInf", "PmtInf")):
        fields = Fields(element)
        if name == "PmtInf":
            return KeptFile(
                message_id=fields.first("PmtInfId"),
                account=fields.first("DbtrAcct/Id/IBAN", "DbtrAcct/Id/Othr/Id"),
                currency=fields.first("DbtrAcct/Ccy"),
                instant=fields.first("PmtTpInf/LclInstrm/Cd") == "INST",
                execution_day=date.fromisoformat(fields.first("ReqdExctnDt/Dt")),
                payments=payments,
            )
        currency = fields.first("Amt/InstdAmt@Ccy")
        try:
            amount = minor_units(fields.first("Amt/InstdAmt"), currency)
        except WrongAmount as error:
            raise Unreadable(f"Amt/InstdAmt: {error}", line=fields.line) from None
        payments.append(
            KeptPayment(
                end_to_end_id=fields.first("PmtId/EndToEndId"),
                amount_minor=amount,
                currency=currency,
                payee_account=fields.first("CdtrAcct/Id/IBAN", "CdtrAcct/Id/Othr/Id"),
            )
        )
    raise Unreadable("has no PmtInf, so it is no payment file of ours")
