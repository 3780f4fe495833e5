"""Writes pain.001 payment files, each for one account, service level and execution date.

A file is written once and can be parsed back. The written files are therefore the connector's record of sent
payments, even if the database loses data in a restore.
"""

import re
import unicodedata
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from pathlib import Path
from typing import TypedDict
from xml.sax.saxutils import escape

from anyascii import anyascii

from banks.amounts import WrongAmount, decimal_text, minor_units
from banks.ibans import EEA, iban_country, is_iban
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.xml_files import Fields, read_elements
from banks.iso20022.profile import Account, Payments
from schemas.bank_numbers import CLEARING_SYSTEMS, STRICT_BIC, is_bic
from schemas.postal_address import PostalAddress

SEPA = "SEPA"
MAX_NAME = 70

_NAMESPACE = "urn:iso:std:iso:20022:tech:xsd:"
# ISO 20022's ExternalOrganisationIdentification1Code; any other scheme is proprietary.
_ID_SCHEMES = frozenset({
    "BANK", "BDID", "BOID", "CBID", "CHID", "CINC", "COID", "CUST",
    "DUNS", "EMPL", "GS1G", "SREN", "SRET", "TXID",
})  # fmt: skip
_ACCOUNT_TYPES = {"checking": "CACC", "savings": "SVGS"}
_MAX_TEXT = 140

_SEPA_CHARACTERS = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/-?:().,'+ ")
# Where European banks expect another spelling than anyascii's.
_WRITTEN_OUT = str.maketrans({"&": "+", "_": "-", "@": "(at)", "`": "'"})
_GERMAN = _WRITTEN_OUT | str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue", "Ä": "Ae", "Ö": "Oe", "Ü": "Ue"})
# Unicode's names of the Latin letters that have no case, such as ª.
_LATIN = ("LATIN", "FEMININE ORDINAL", "MASCULINE ORDINAL")
_NOT_IN_XML = re.compile("[\x00-\x1f\ud800-\udfff\ufffe\uffff]")


@dataclass(frozen=True, slots=True)
class Payee:
    """Where money goes: an IBAN with or without a BIC, or the numbers of a bank and of an account."""

    name: str = field(repr=False)
    account: str = field(repr=False)
    bank_code: str = ""
    # The country of the payee's bank.
    country: str = ""
    address: PostalAddress | None = field(default=None, repr=False)
    # `checking` or `savings`, if known.
    account_type: str = ""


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
    service_level: str = SEPA


def sepa_text(text: str, *, german: bool = True) -> str:
    """Transliterate text into the character set that every SEPA bank accepts."""
    if not set(text) <= _SEPA_CHARACTERS:
        spelled = unicodedata.normalize("NFC", text).translate(_GERMAN if german else _WRITTEN_OUT)
        latin = anyascii(spelled).translate(_WRITTEN_OUT)
        text = "".join(character if character in _SEPA_CHARACTERS else " " for character in latin)
    return " ".join(text.split())


def _written(text: str, terms: Payments) -> str:
    if terms.characters == "sepa":
        return sepa_text(text, german=terms.umlauts == "german")
    return " ".join(_NOT_IN_XML.sub(" ", text).split())


def is_writable(name: str, terms: Payments) -> bool:
    """Whether a name keeps a letter or digit in the profile's character set, without a forbidden guess."""
    if terms.characters == "sepa" and not terms.guess_readings and any(map(_needs_reading, name)):
        return False
    return any(character.isalnum() for character in _written(name, terms)[:MAX_NAME])


def _needs_reading(character: str) -> bool:
    """Whether a letter has no one Latin spelling: 乐 is read as Le or Yue, and Arabic omits vowels."""
    return unicodedata.category(character) == "Lo" and not unicodedata.name(character, "").startswith(_LATIN)


class _Writer:
    def __init__(self, file: PaymentFile, terms: Payments) -> None:
        self._file = file
        self._terms = terms
        self._is_version_3 = terms.version == "pain.001.001.03"

    def text(self, value: str, most: int) -> str:
        # The schema allows no empty text.
        return escape(_written(value, self._terms)[:most].strip() or "NOTPROVIDED")

    def _party(self, name: str, address: PostalAddress | None, *, is_payee: bool = False) -> str:
        name_element = f"<Nm>{self.text(name, MAX_NAME)}</Nm>"
        if address is None:
            return name_element
        parts = (
            ("StrtNm", address.street, 70),
            ("BldgNb", address.building_number, 16),
            ("PstCd", address.postal_code, 16),
            ("TwnNm", address.town, 35),
            ("CtrySubDvsn", address.region, 35),
            ("Ctry", address.country, 2),
        )
        # A payee's town was checked when the payment was accepted, perhaps under an earlier profile.
        written = "".join(
            f"<{tag}>{self.text(value, most)}</{tag}>"
            for tag, value, most in parts
            if value and (is_writable(value, self._terms) or (is_payee and tag == "TwnNm"))
        )
        return f"{name_element}<PstlAdr>{written}</PstlAdr>"

    def lines(self) -> Iterator[str]:
        file = self._file
        terms = self._terms
        sum_ = decimal_text(sum(payment.amount_minor for payment in file.payments), file.account.currency)
        totals = f"<NbOfTxs>{len(file.payments)}</NbOfTxs><CtrlSum>{sum_}</CtrlSum>"
        created = file.created_at.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        customer = _customer_id(terms)
        day = file.execution_day.isoformat()
        yield '<?xml version="1.0" encoding="UTF-8"?>\n'
        yield f'<Document xmlns="{_NAMESPACE}{terms.version}"><CstmrCdtTrfInitn>\n'
        yield f"<GrpHdr><MsgId>{file.message_id}</MsgId><CreDtTm>{created}</CreDtTm>{totals}"
        party = self.text(terms.initiating_party, MAX_NAME)
        yield f"<InitgPty><Nm>{party}</Nm>{customer}</InitgPty></GrpHdr>\n"
        yield f"<PmtInf><PmtInfId>{file.message_id}</PmtInfId><PmtMtd>TRF</PmtMtd>"
        yield f"<BtchBookg>{str(self._asks_for_one_debit()).lower()}</BtchBookg>{totals}"
        yield self._service()
        yield f"<ReqdExctnDt>{day if self._is_version_3 else f'<Dt>{day}</Dt>'}</ReqdExctnDt>"
        debtor = self._party(file.account.holder, terms.address if _needs_our_address(file) else None)
        yield f"<Dbtr>{debtor}{customer if terms.customer_id_in_debtor else ''}</Dbtr>"
        yield f"<DbtrAcct>{_account(file.account.id)}<Ccy>{file.account.currency}</Ccy></DbtrAcct>"
        yield f"<DbtrAgt><FinInstnId>{self._our_bank()}</FinInstnId></DbtrAgt>"
        yield "<ChrgBr>SLEV</ChrgBr>\n" if file.service_level == SEPA else "<ChrgBr>SHAR</ChrgBr>\n"
        yield from map(self._payment, file.payments)
        yield "</PmtInf></CstmrCdtTrfInitn></Document>\n"

    def _asks_for_one_debit(self) -> bool:
        """Only single debits show an edited account, but schemes other than SEPA shorten their ids."""
        file = self._file
        if file.instant:
            return False
        if self._terms.batch_booking is not None:
            return self._terms.batch_booking
        # Banks send euros without a service level by SEPA.
        is_sepa = file.service_level == SEPA or (not file.service_level and file.account.currency == "EUR")
        return not is_sepa

    def _service(self) -> str:
        level = self._file.service_level
        of_level = f"<SvcLvl><Cd>{level}</Cd></SvcLvl>" if level else ""
        terms = self._terms
        instrument = ""
        if self._file.instant:
            instrument = "<LclInstrm><Cd>INST</Cd></LclInstrm>"
        elif terms.local_instrument and level == (terms.service_level or ""):
            code = _code(terms.local_instrument, is_proprietary=terms.local_instrument_is_proprietary)
            instrument = f"<LclInstrm>{code}</LclInstrm>"
        return f"<PmtTpInf>{of_level}{instrument}</PmtTpInf>" if of_level or instrument else ""

    def _bic(self, bic: str) -> str:
        return f"<BIC>{bic}</BIC>" if self._is_version_3 else f"<BICFI>{bic}</BICFI>"

    def _our_bank(self) -> str:
        account = self._file.account
        bic = self._bic(account.bic) if account.bic else ""
        member = _clearing_member(account.bank_country, account.bank_code) if account.bank_code else ""
        return bic + member or "<Othr><Id>NOTPROVIDED</Id></Othr>"

    def _payees_bank(self, payee: Payee) -> str:
        has_iban = is_iban(payee.account)
        # Beside an IBAN a BIC is optional, and may be of another country: Jersey has British IBANs.
        if STRICT_BIC.fullmatch(payee.bank_code) if has_iban else is_bic(payee.bank_code, payee.country):
            bank = self._bic(payee.bank_code.upper())
        elif has_iban or not payee.bank_code:
            return ""
        else:
            bank = _clearing_member(payee.country, payee.bank_code)
        return f"<CdtrAgt><FinInstnId>{bank}</FinInstnId></CdtrAgt>"

    def _payment(self, payment: Payment) -> str:
        payee = payment.payee
        agent = self._payees_bank(payee)
        kind = f"<Tp><Cd>{_ACCOUNT_TYPES[payee.account_type]}</Cd></Tp>" if payee.account_type else ""
        text = f"<RmtInf><Ustrd>{self.text(payment.text, _MAX_TEXT)}</Ustrd></RmtInf>" if payment.text else ""
        amount = decimal_text(payment.amount_minor, self._file.account.currency)
        return (
            f"<CdtTrfTxInf><PmtId><EndToEndId>{escape(payment.end_to_end_id)}</EndToEndId></PmtId>"
            f'<Amt><InstdAmt Ccy="{self._file.account.currency}">{amount}</InstdAmt></Amt>{agent}'
            f"<Cdtr>{self._party(payee.name, payee.address, is_payee=True)}</Cdtr>"
            f"<CdtrAcct>{_account(payee.account)}{kind}</CdtrAcct>{text}</CdtTrfTxInf>\n"
        )


def write_payment_file(file: PaymentFile, terms: Payments) -> bytes:
    """Return the bytes of a payment file; the same content gives the same bytes."""
    return "".join(_Writer(file, terms).lines()).encode()


# A payment as `_Writer` writes it: the id and amount, and then the payee's bank, name, account and the text.
_PAYMENT = re.compile(
    rb"(<CdtTrfTxInf><PmtId><EndToEndId>([^<]*)</EndToEndId></PmtId><Amt>.*?</Amt>).*?(</CdtTrfTxInf>)"
)


_EXECUTION_DAY = re.compile(rb"(<ReqdExctnDt>(?:<Dt>)?)[0-9-]{10}")


def with_execution_day(content: bytes, day: date) -> bytes:
    """Return a payment file with another execution day; all that banks find duplicates by stays."""
    return _EXECUTION_DAY.sub(lambda found: found[1] + day.isoformat().encode(), content)


def has_payees(content: bytes) -> bool:
    """Whether a payment file still names a payee."""
    return b"<Cdtr>" in content


def without_payees(content: bytes, *, spared: Collection[str]) -> bytes:
    """Return a payment file whose payments have only their id and amount, but for the `spared` ids."""
    return _PAYMENT.sub(
        lambda payment: (
            payment[0] if payment[2].decode(errors="replace") in spared else payment[1] + payment[3]
        ),
        content,
    )


def _account(number: str) -> str:
    compact = "".join(number.split())
    if is_iban(compact):
        return f"<Id><IBAN>{compact.upper()}</IBAN></Id>"
    return f"<Id><Othr><Id>{escape(compact)}</Id></Othr></Id>"


def _clearing_member(country: str, bank_code: str) -> str:
    system = f"<ClrSysId><Cd>{CLEARING_SYSTEMS[country]}</Cd></ClrSysId>"
    # Sort codes are written with hyphens, but clearing systems expect none.
    return f"<ClrSysMmbId>{system}<MmbId>{escape(bank_code.replace('-', ''))}</MmbId></ClrSysMmbId>"


def _code(value: str, *, is_proprietary: bool) -> str:
    return f"<Prtry>{escape(value)}</Prtry>" if is_proprietary else f"<Cd>{escape(value)}</Cd>"


def _customer_id(terms: Payments) -> str:
    if not terms.customer_id:
        return ""
    parts = f"<Id>{escape(terms.customer_id)}</Id>"
    if scheme := terms.customer_id_scheme:
        parts += f"<SchmeNm>{_code(scheme, is_proprietary=scheme not in _ID_SCHEMES)}</SchmeNm>"
    if terms.customer_id_issuer:
        parts += f"<Issr>{escape(terms.customer_id_issuer)}</Issr>"
    return f"<Id><OrgId><Othr>{parts}</Othr></OrgId></Id>"


def _needs_our_address(file: PaymentFile) -> bool:
    """Whether a file has more than SEPA payments within the EEA, where some banks refuse an address."""
    accounts = (file.account.id, *(payment.payee.account for payment in file.payments))
    is_sepa = file.service_level in (SEPA, "") and file.account.currency == "EUR"
    return not (is_sepa and all(iban_country(account) in EEA for account in accounts))


@dataclass(frozen=True, slots=True)
class KeptPayment:
    """A payment as parsed back from an archived payment file."""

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
    service_level: str | None = None


def read_payment_file(path: Path) -> KeptFile:
    """Parse a payment file.

    Raises:
        Unreadable: it is not a payment file, or is damaged.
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
                execution_day=date.fromisoformat(fields.first("ReqdExctnDt/Dt", "ReqdExctnDt")),
                payments=payments,
                service_level=fields.first("PmtTpInf/SvcLvl/Cd") or None,
            )
        payments.append(_read_payment(fields))
    raise Unreadable("has no PmtInf, so it is not one of our payment files")


class ShownPayment(TypedDict):
    """A payment as the signer of its file compares it with the bank's order."""

    end_to_end_id: str
    amount_minor: int
    currency: str
    name: str
    account: str
    bank_code: str


def read_payees(path: Path) -> list[ShownPayment]:
    """Return each payment of a payment file with its payee's name and account, as JSON."""
    payees: list[ShownPayment] = []
    for _, element in read_elements(path, ("CdtTrfTxInf",)):
        fields = Fields(element)
        payment = _read_payment(fields)
        bank = "CdtrAgt/FinInstnId"
        payees.append(
            {
                "end_to_end_id": payment.end_to_end_id,
                "amount_minor": payment.amount_minor,
                "currency": payment.currency,
                "name": fields.first("Cdtr/Nm"),
                "account": payment.payee_account,
                "bank_code": fields.first(f"{bank}/ClrSysMmbId/MmbId", f"{bank}/BICFI", f"{bank}/BIC"),
            }
        )
    return payees


def _read_payment(fields: Fields) -> KeptPayment:
    currency = fields.first("Amt/InstdAmt@Ccy")
    try:
        amount = minor_units(fields.first("Amt/InstdAmt"), currency)
    except WrongAmount as error:
        raise Unreadable(f"Amt/InstdAmt: {error}", line=fields.line) from None
    return KeptPayment(
        end_to_end_id=fields.first("PmtId/EndToEndId"),
        amount_minor=amount,
        currency=currency,
        payee_account=fields.first("CdtrAcct/Id/IBAN", "CdtrAcct/Id/Othr/Id"),
    )
