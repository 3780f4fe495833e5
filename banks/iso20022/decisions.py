"""
Pure rules that classify statement entries. Every entry gets exactly one classification.

An entry's credit/debit indicator alone sets its sign; a flag such as 'reversal' never inverts it. An entry
that no rule explains is published as `other` for manual review, never as the reversal of a credit.
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date

from banks.iso20022.answers import NO_REASON
from banks.iso20022.messages import Detail, Entry, Party
from banks.iso20022.references import MAX_REFERENCE, MAX_TEXT, ReferenceFinder, text_of
from ledger.references import comparable
from schemas.bank_line import CreditKind, DebitKind

# ISO sub-family codes for bank charges and for interest.
_CHARGES = frozenset({"CHRG", "COMM", "FEES", "COMI", "COME", "TAXE"})
_INTEREST = frozenset({"INTR", "COIN", "ODFT"})
_RETURNS = frozenset({"RRTN", "RPCR", "ARET", "UPDD", "UPCT"})
# ISO family codes for issued and received payments; an entry in the opposite direction is a return.
_SENT = frozenset({"ICDT", "IRCT"})
_RECEIVED = frozenset({"RCDT", "RRCT", "IDDT"})
# Payments and direct debits initiated by third parties, who can quote any of our transfer ids.
_PAID_TO_US, _COLLECTED_FROM_US = frozenset({"RCDT", "RRCT"}), "RDDT"
_MAX_ID = 64
_MAX_REASON = 200
_MAX_TEXTS = 20
# A shorter reference is a sequence number that restarts with each statement, so it identifies nothing.
_MIN_TELLING_REFERENCE = 8
_SHORTEST_ACCOUNT = 6


_NOBODY = Party()


@dataclass(frozen=True, slots=True)
class OurTransfer:
    """A transfer that was submitted to the connector; minor units."""

    end_to_end_id: str
    amount_minor: int
    currency: str
    account: str
    # Whether its debit has been reported; that happens only once.
    is_told: bool = False
    returned_minor: int = 0
    # Whether it is in a payment file; an unsent transfer cannot be returned.
    is_written: bool = True
    # Whether the bank rejected it. Some banks still debit it with its batch and then credit it back.
    is_refused: bool = False


@dataclass(frozen=True, slots=True)
class ToldCredit:
    """A previously reported credit; minor units."""

    statement_line: str
    amount_minor: int


@dataclass(frozen=True, slots=True)
class Known:
    """The journal's records for the ids that a batch of entries refers to."""

    transfers: Mapping[str, OurTransfer] = field(default_factory=dict)
    # Those of a payment file, by the file's id.
    files: Mapping[str, Sequence[OurTransfer]] = field(default_factory=dict)
    # By end-to-end id or the bank's id of the transaction.
    credits: Mapping[str, Sequence[ToldCredit]] = field(default_factory=dict)
    returns: Mapping[str, str] = field(default_factory=dict)
    # The ids that were looked up to fill `credits`.
    taken_back: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Rules:
    """The profile settings that affect classification."""

    references: ReferenceFinder
    accounts: Collection[str]
    charge_codes: Collection[str] = ()
    interest_codes: Collection[str] = ()


@dataclass(frozen=True, slots=True)
class Line:
    """
    One statement line as published to Holdfast; minor units.

    `settles` and `returns` name the transfer of ours that this line proves settled or returned.
    """

    is_credit: bool
    amount_minor: int
    currency: str
    kind: CreditKind | DebitKind
    bank_reference: str = ""
    text: str = ""
    end_to_end_id: str = ""
    transaction_id: str = ""
    entry_reference: str = ""
    reason: str = ""
    collection_account: str = ""
    counter_account: str = ""
    takes_back: str = ""
    payer: Party = _NOBODY
    settles: str = ""
    returns: str = ""


def identity_of(entry: Entry, account: str, scope: str) -> bytes:
    """
    Return a fingerprint that identifies an entry within its account, whichever file contains it.

    Use the bank's references if there are any. Otherwise use the whole content plus `scope`, the day's
    opening balance, which differs when a second statement of the same day reports new entries.
    """
    details = entry.details
    given = [entry.servicer_reference, *(d.transaction_id or d.servicer_reference for d in details[:1])]
    if len(entry.reference.lstrip("0")) >= _MIN_TELLING_REFERENCE:
        given.append(entry.reference)
    if not any(given):
        parties = [f"{d.debtor.account}/{d.creditor.account}" for d in details]
        texts = [text for d in details for text in (*d.text, *d.structured, d.end_to_end_id)]
        given = [scope, entry.information, *parties, *texts]
    money = f"{'+' if entry.is_credit else '-'}{entry.amount_minor} {entry.currency}"
    content = "\x1f".join([comparable(account), entry.booked_on.isoformat(), money, *given])
    return hashlib.sha256(content.encode("utf-8", "surrogatepass")).digest()[:16]


def statement_line(identity: bytes, day: date, ordinal: int, part: int = 0) -> str:
    """Build a line's id: stable for the same entry, with an ordinal that separates identical entries."""
    name = f"{day:%Y%m%d}-{identity.hex()}"
    return name + (f"-{ordinal}" if ordinal > 1 else "") + (f".{part}" if part else "")


def explain(entry: Entry, account: str, known: Known, rules: Rules) -> list[Line]:
    """Classify an entry into one line, or one line per part of a batch that adds up."""
    return _Explanation(entry, account, known, rules).lines()


def known_after(known: Known, told: Mapping[str, Line]) -> Known:
    """Return `known` updated with these lines (keyed by line id), for classifying the entries that follow."""
    transfers: dict[str, OurTransfer] = {}
    credits_: dict[str, Sequence[ToldCredit]] = {}
    for name, line in told.items():
        ours = line.settles or line.returns
        if ours in known.transfers:
            transfer = transfers.get(ours, known.transfers[ours])
            transfers[ours] = replace(
                transfer,
                # A return may stand before the debit that it returns.
                is_told=transfer.is_told or bool(line.settles),
                returned_minor=transfer.returned_minor + (line.amount_minor if line.returns else 0),
            )
        if line.is_credit and known.taken_back:
            for id_ in {line.end_to_end_id, line.transaction_id} & known.taken_back:
                before = credits_.get(id_, known.credits.get(id_, ()))
                credits_[id_] = [*before, ToldCredit(name, line.amount_minor)]
    settled = {line.settles for line in told.values() if line.settles}
    files = known.files
    if settled and files:
        files = {
            name: [replace(one, is_told=one.is_told or one.end_to_end_id in settled) for one in of_file]
            for name, of_file in files.items()
        }
    if not (transfers or credits_ or settled):
        return known
    return replace(
        known,
        transfers={**known.transfers, **transfers},
        files=files,
        credits={**known.credits, **credits_},
    )


@dataclass(frozen=True, slots=True)
class _Explanation:
    entry: Entry
    account: str
    known: Known
    rules: Rules

    def lines(self) -> list[Line]:
        parts = self._parts()
        if len(parts) == 1 and not self.entry.is_credit:
            of_file = self._settled_file()
            if of_file:
                return of_file
        lines: list[Line] = []
        named: set[str] = set()
        for part in parts:
            # Only the first part with a given end-to-end id can match our transfer.
            lines += self._lines_of(part, is_first=part.end_to_end_id not in named)
            named.add(part.end_to_end_id)
        return lines

    def _parts(self) -> Sequence[Detail]:
        """Return the transactions of a batch where they add up to the entry; else the entry is one."""
        entry, details = self.entry, self.entry.details
        if len(details) > 1:
            amounts = [detail.amount_minor for detail in details if detail.currency == entry.currency]
            complete = [amount for amount in amounts if amount]
            if len(complete) == len(details) and sum(complete) == entry.amount_minor:
                return details
            # A batch that cannot be split gets no reference; its text is kept for operators.
            texts = tuple(text for detail in details for text in detail.text)[:_MAX_TEXTS]
            amount = entry.amount_minor
            return [Detail(amount_minor=amount, currency=entry.currency, text=texts, is_several=True)]
        one = details[0] if details else Detail()
        return [replace(one, amount_minor=entry.amount_minor, currency=entry.currency)]

    def _settled_file(self) -> list[Line]:
        """Settle all payments of our file if the entry names the file, no single payment, and their total."""
        entry, files = self.entry, self.known.files
        if any(detail.end_to_end_id for detail in entry.details):
            return []
        names = [entry.batch_message_id, entry.batch_payment_information_id, entry.reference]
        names += [name for d in entry.details for name in (d.message_id, d.payment_information_id)]
        of_file = next((files[name] for name in names if name in files), ())
        left = [transfer for transfer in of_file if not transfer.is_told and self._is_about(transfer)]
        accepted = [transfer for transfer in left if not transfer.is_refused]
        transfers = next((some for some in (accepted, left) if _sum(some) == entry.amount_minor), ())
        return [
            Line(
                is_credit=False,
                amount_minor=transfer.amount_minor,
                currency=transfer.currency,
                kind=DebitKind.TRANSFER,
                end_to_end_id=transfer.end_to_end_id,
                entry_reference=entry.reference or entry.servicer_reference,
                reason="settled in a batch",
                settles=transfer.end_to_end_id,
            )
            for transfer in transfers
        ]

    def _lines_of(self, detail: Detail, *, is_first: bool) -> list[Line]:
        line = self._described(detail)
        ours = self.known.transfers.get(detail.end_to_end_id) if is_first else None
        if ours is not None and (self._is_of_others(detail) or not self._is_about(ours)):
            ours = None
        if self.entry.is_credit:
            return [self._credit(detail, line, ours)]
        line, charges = _without_charges(line, detail)
        return [self._debit(detail, line, ours), *charges]

    def _described(self, detail: Detail) -> Line:
        """Build a line with the entry's descriptive fields, not yet classified."""
        entry = self.entry
        text = text_of(detail.text) or " ".join(entry.information.split())
        return Line(
            is_credit=entry.is_credit,
            amount_minor=detail.amount_minor or 0,
            currency=entry.currency,
            kind=CreditKind.OTHER if entry.is_credit else DebitKind.OTHER,
            bank_reference="" if detail.is_several else self.rules.references.find(entry, detail),
            text=text[:MAX_TEXT],
            end_to_end_id=detail.end_to_end_id[:MAX_REFERENCE],
            transaction_id=(detail.transaction_id or detail.servicer_reference)[:MAX_REFERENCE],
            entry_reference=(entry.reference or entry.servicer_reference)[:MAX_REFERENCE],
            reason=(detail.return_reason or entry.code or entry.own_code or "debited")[:_MAX_REASON],
        )

    def _credit(self, detail: Detail, line: Line, ours: OurTransfer | None) -> Line:
        if ours is not None and ours.returned_minor + line.amount_minor <= ours.amount_minor:
            reason = detail.return_reason or self.known.returns.get(ours.end_to_end_id) or NO_REASON
            back = replace(line, kind=CreditKind.TRANSFER_RETURN, bank_reference="", reason=reason)
            return replace(back, returns=ours.end_to_end_id)
        if ours is not None or self.entry.is_reversal or self._is_return(detail):
            # A return that matches no open transfer of ours; it funds no order.
            return line
        other = detail.debtor.account
        if self._is_of_the_house(other):
            return replace(line, kind=CreditKind.OWN_TRANSFER, counter_account=other)
        if self._is(_INTEREST, self.rules.interest_codes):
            return replace(line, kind=CreditKind.INTEREST)
        if self._is(_CHARGES, self.rules.charge_codes):
            return line
        named = detail.creditor.account
        is_another = not _is_one_account(named, self.account)
        collecting = named if is_another and len(named) <= _MAX_ID and named.isascii() else ""
        return replace(
            line, kind=CreditKind.PAYMENT, payer=detail.debtor, collection_account=collecting.strip()
        )

    def _debit(self, detail: Detail, line: Line, ours: OurTransfer | None) -> Line:
        if ours is not None:
            sent = replace(line, kind=DebitKind.TRANSFER, bank_reference="", settles=ours.end_to_end_id)
            # A second debit or a different amount stays `other`; do not guess.
            return sent if line.amount_minor == ours.amount_minor and not ours.is_told else line
        if self._is_of_the_house(detail.creditor.account):
            return replace(line, kind=DebitKind.OWN_TRANSFER, counter_account=detail.creditor.account)
        if self.entry.is_reversal or self._is_return(detail):
            return replace(line, kind=DebitKind.REVERSAL, takes_back=self._taken_back(line))
        if self._is(_CHARGES, self.rules.charge_codes):
            return replace(line, kind=DebitKind.CHARGE)
        is_interest = self._is(_INTEREST, self.rules.interest_codes)
        return replace(line, kind=DebitKind.INTEREST) if is_interest else line

    def _taken_back(self, line: Line) -> str:
        """Name the credit that a reversal takes back, where exactly one can be meant."""
        for name in (line.transaction_id, line.end_to_end_id):
            told = self.known.credits.get(name, ())
            fitting = [credit for credit in told if credit.amount_minor >= line.amount_minor]
            if name and len(fitting) == 1:
                return fitting[0].statement_line
        return ""

    @property
    def _codes(self) -> tuple[str, ...]:
        """Domain, family and sub-family, each empty where the bank gives none."""
        return (*self.entry.code.split("/"), "", "", "")[:3]

    def _is_return(self, detail: Detail) -> bool:
        _, family, sub_family = self._codes
        against = _SENT if self.entry.is_credit else _RECEIVED
        return detail.is_return or sub_family in _RETURNS or family in against

    def _is(self, sub_families: Collection[str], own_codes: Collection[str]) -> bool:
        return self.entry.own_code in own_codes or self.entry.code.rpartition("/")[2] in sub_families

    def _is_about(self, transfer: OurTransfer) -> bool:
        """Whether the entry is about a transfer's money, and not about some that moves on another account."""
        is_here = comparable(transfer.account) == comparable(self.account)
        return transfer.is_written and is_here and transfer.currency == self.entry.currency

    def _is_of_others(self, detail: Detail) -> bool:
        """Tell whether a third party initiated the entry, so that an id of ours in it proves nothing."""
        _, family, sub_family = self._codes
        if not self.entry.is_credit:
            return family in _RECEIVED or family == _COLLECTED_FROM_US
        is_back = detail.is_return or self.entry.is_reversal or sub_family in _RETURNS
        return family in _PAID_TO_US and not is_back and detail.end_to_end_id not in self.known.returns

    def _is_of_the_house(self, number: str) -> bool:
        key = comparable(number)
        return bool(key) and key != comparable(self.account) and key in self.rules.accounts


def _is_one_account(one: str, other: str) -> bool:
    """Whether two numbers are one account's; an IBAN ends with the number that a bank knows it by."""
    short, long = sorted((comparable(one), comparable(other)), key=len)
    return short == long or (len(short) >= _SHORTEST_ACCOUNT and long[:2].isalpha() and long.endswith(short))


def _sum(transfers: Sequence[OurTransfer]) -> int:
    return sum(transfer.amount_minor for transfer in transfers)


def _without_charges(line: Line, detail: Detail) -> tuple[Line, list[Line]]:
    """Split the bank's charges out of a debit, if the instructed amount confirms them."""
    charges = detail.charges_minor
    if not 0 < charges < line.amount_minor or detail.instructed_minor != line.amount_minor - charges:
        return line, []
    charge = replace(
        line,
        amount_minor=charges,
        kind=DebitKind.CHARGE,
        bank_reference="",
        end_to_end_id="",
        transaction_id="",
    )
    return replace(line, amount_minor=line.amount_minor - charges), [charge]
