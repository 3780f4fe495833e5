"""
Pure rules that classify statement entries. Every entry gets exactly one classification.

An entry's credit/debit indicator alone sets its sign; a flag such as 'reversal' never inverts it. An entry
that no rule explains is published as `other` for manual review, never as the reversal of a credit.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from copy import replace
from dataclasses import dataclass, field
from typing import Self

from msgspec import Struct

from banks.ibans import is_iban
from banks.iso20022.formats.answers import NO_REASON
from banks.iso20022.formats.entries import Detail, Entry, Party
from banks.iso20022.formats.own_ids import as_ours, file_ids_in, ids_in_field, searched_text, transfer_ids_in
from banks.iso20022.formats.reason_codes import reason_code
from banks.iso20022.formats.references import (
    ALSO_QUOTED,
    MAX_REFERENCE,
    MAX_TEXT,
    ReferenceFinder,
    payer_text,
    text_of,
    with_also_quoted,
)
from banks.iso20022.payments.batch_debits import paid_by_batch
from banks.iso20022.profile import Profile
from banks.iso20022.statements.batches import OpenBatch, Shown, not_shown, split, split_as_release_0_2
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
_PAID_TO_US = frozenset({"RCDT", "RRCT"})
_COLLECTED_FROM_US = "RDDT"
_MAX_ID = 64
_MAX_REASON = 200
_SHORTEST_ACCOUNT = 6


_NO_PARTY = Party()


@dataclass(frozen=True, slots=True)
class OurTransfer:
    """A transfer that was submitted to the connector; minor units."""

    end_to_end_id: str
    amount_minor: int
    currency: str
    account: str
    # Whether its debit has been reported; that happens only once.
    is_debited: bool = False
    returned_minor: int = 0
    # Whether it is in a payment file; an unsent transfer cannot be returned.
    is_written: bool = True
    # Whether the bank rejected it. Some banks still debit it with its batch and then credit it back.
    is_refused: bool = False
    # Whether the bank holds it; the rest of its file may be debited without it.
    is_held: bool = False
    # Whether it is refused only because operators cancelled it; the bank may pay it all the same.
    is_cancelled: bool = False


@dataclass(frozen=True, slots=True)
class BookedCredit:
    """A previously reported credit; minor units."""

    statement_line: str
    amount_minor: int
    # Its reference, or else its text; only in `Known.unreferenced`.
    wording: str = ""


@dataclass(frozen=True, slots=True)
class Known:
    """The stored transfers, files and credits that the entries being classified refer to."""

    transfers: Mapping[str, OurTransfer] = field(default_factory=dict)
    # The transfers of each payment file, by the file's id.
    files: Mapping[str, Sequence[OurTransfer]] = field(default_factory=dict)
    # By end-to-end id or the bank's id of the transaction.
    credits: Mapping[str, Sequence[BookedCredit]] = field(default_factory=dict)
    returns: Mapping[str, str] = field(default_factory=dict)
    # The ids that were looked up to fill `credits`.
    taken_back: frozenset[str] = frozenset()
    # For each amount that was looked up: the credits that a reversal may name by a payer's words.
    unreferenced: Mapping[int, Sequence[BookedCredit]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Rules:
    """The settings of the bank profile that affect how statement entries are classified."""

    references: ReferenceFinder
    accounts: Collection[str]
    charge_codes: Collection[str] = ()
    interest_codes: Collection[str] = ()
    # For a file that release 0.2 booked first: split it into the same lines, with the same ids.
    as_release_0_2: bool = False
    # Likewise for a file of release 0.3.1 or earlier, which neither counted entries nor searched their text.
    as_release_0_3: bool = False
    # False for a file of release 0.5 or earlier, whose texts had nothing appended.
    adds_quoted: bool = True
    # For a file of release 0.6 or earlier, which found neither other references nor BAI balances.
    as_release_0_6: bool = False
    # For a file of release 0.7 or earlier, which took a statement without a period for one of a single day.
    as_release_0_7: bool = False
    # For a file of release 0.11 or earlier, which is read by that release's rules.
    as_release_0_11: bool = False
    # For a file of release 0.12 or earlier, which compared no days by amount, and read wrongly encoded files.
    as_release_0_12: bool = False
    # For a file of release 0.13 or earlier, which took any text for a reference, booked every entry with a
    # new id, and guessed the encoding of a provider's report.
    as_release_0_13: bool = False

    @classmethod
    def of(cls, profile: Profile) -> Self:
        """Return the rules for a file that is read for the first time."""
        terms = profile.statements
        return cls(
            references=ReferenceFinder(terms.references, respells=terms.ignore_separators),
            accounts=frozenset(comparable(account.id) for account in profile.accounts),
            charge_codes=frozenset(terms.charge_codes),
            interest_codes=frozenset(terms.interest_codes),
        )


class Line(Struct, frozen=True):
    """
    One statement line as published to Holdfast; minor units.

    `settles` and `returns` name the Holdfast transfer that this entry settles or returns.
    """

    is_credit: bool
    amount_minor: int
    currency: str
    kind: CreditKind | DebitKind
    bank_reference: str = ""
    other_references: tuple[str, ...] = ()
    # The payer's words where a reference should be. They are published only as a part of `text`.
    free_text: str = ""
    text: str = ""
    end_to_end_id: str = ""
    transaction_id: str = ""
    entry_reference: str = ""
    reason: str = ""
    collection_account: str = ""
    counter_account: str = ""
    takes_back: str = ""
    payer: Party = _NO_PARTY
    # Of a debit that Holdfast did not order.
    payee_account: str = ""
    # Of a debit with a transfer's id and amount: the account that the bank says it has paid.
    paid_account: str = ""
    # Of a debit that settles nothing: the payment file that it names.
    named_file: str = ""
    settles: str = ""
    returns: str = ""
    # Whether it covers transactions that the entry does not itemize; a camt.054 may list them.
    is_open: bool = False

    @property
    def shown(self) -> Shown:
        return (
            self.amount_minor if self.is_credit else -self.amount_minor,
            self.bank_reference or self.free_text,
            self.end_to_end_id,
        )


def explain(entry: Entry, account: str, known: Known, rules: Rules) -> list[Line]:
    """Classify a bank entry into the statement lines to publish: one, or one per transaction of a batch."""
    if rules.as_release_0_3:
        entry = entry.as_release_0_3
    elif any(
        as_ours(detail.end_to_end_id, known.transfers) != detail.end_to_end_id for detail in entry.details
    ):
        details = [
            replace(detail, end_to_end_id=as_ours(detail.end_to_end_id, known.transfers))
            for detail in entry.details
        ]
        entry = replace(entry, details=tuple(details))
    return _Explanation(entry, account, known, rules).lines()


def named_files(entry: Entry) -> list[str]:
    """Return the content of the fields in which a bank names the payment file of a debit."""
    names = [entry.batch_message_id, entry.batch_payment_information_id, entry.reference]
    return names + [
        name for detail in entry.details for name in (detail.message_id, detail.payment_information_id)
    ]


def reversed_amounts(entry: Entry, account: str, rules: Rules) -> set[int]:
    """Return the amounts of an entry's reversals that have a payer's words in place of a reference."""
    explanation = _Explanation(entry, account, Known(), rules)
    if entry.is_credit:
        may_reverse = any(detail.is_credit is False for detail in entry.details)
    else:
        may_reverse = not all(map(explanation.may_be_our_debit, entry.details or [Detail()]))
    lines = explanation.lines() if may_reverse else []
    return {line.amount_minor for line in lines if line.kind is DebitKind.REVERSAL and line.free_text}


def debited_ids(entry: Entry, account: str, rules: Rules) -> set[str]:
    """Return the ids of our form in the id fields of a debit, unless a third party has chosen them."""
    if entry.is_credit:
        return set()
    explanation = _Explanation(entry, account, Known(), rules)
    debits = [detail for detail in entry.details or [Detail()] if not detail.is_credit]
    ours = tuple(filter(explanation.may_be_our_debit, debits))
    if not ours:
        return set()
    fields = {*named_files(replace(entry, details=ours)), *(detail.end_to_end_id for detail in ours)}
    return {debited_id for field_ in fields for debited_id in ids_in_field(field_)}


def accounts_paid_by_batch(entry: Entry, account: str, known: Known, rules: Rules) -> dict[str, str]:
    """
    Return the accounts that the transactions of a batch debit name, by our transfers' ids.

    Amounts are not compared, because an edited file needs to keep only its sum.
    """
    if entry.is_credit or max(entry.batch_size, len(entry.details)) <= 1:
        return {}
    return _Explanation(entry, account, known, rules).paid_accounts()


def explain_breakdown(
    batch: OpenBatch, entries: Sequence[Entry], account: str, known: Known, rules: Rules
) -> list[Line]:
    """Itemise a batch from its camt.054 entries: return the lines that replace its unexplained amount.

    Return no lines if the entries do not explain it.
    """
    lines: list[Line] = []
    for entry in entries:
        of_entry = explain(entry, account, known, rules)
        of_transfers = {
            str(position): line for position, line in enumerate(of_entry) if line.settles or line.returns
        }
        known = known_after(known, of_transfers)
        lines += of_entry
    if len(entries) == 1 and any(line.is_open for line in lines):
        return []
    if len(lines) == 1 and {comparable(lines[0].bank_reference), *lines[0].other_references}.intersection(
        batch.other_references
    ):
        # The open line may have funded its order already.
        return []
    if len(lines) == 1 and batch.bank_reference:
        # Without patterns any text is a reference, and the open line may have confirmed an order with it.
        may_have_confirmed = not (batch.breakdown_id or rules.references.has_patterns)
        if may_have_confirmed or lines[0].bank_reference == batch.bank_reference:
            return []
    positions = not_shown(batch, [line.shown for line in lines])
    return [lines[position] for position in positions or ()]


def known_after(known: Known, told: Mapping[str, Line]) -> Known:
    """Return `known` updated with newly classified lines (keyed by id), so that later entries see them."""
    transfers: dict[str, OurTransfer] = {}
    credits_: dict[str, Sequence[BookedCredit]] = {}
    unreferenced: dict[int, Sequence[BookedCredit]] = {}
    for name, line in told.items():
        ours = line.settles or line.returns
        if ours in known.transfers:
            transfer = transfers.get(ours, known.transfers[ours])
            transfers[ours] = replace(
                transfer,
                # A return may appear before the debit that it returns.
                is_debited=transfer.is_debited or bool(line.settles),
                returned_minor=transfer.returned_minor + (line.amount_minor if line.returns else 0),
            )
        if line.is_credit and known.taken_back:
            for id_ in {line.end_to_end_id, line.transaction_id} & known.taken_back:
                before = credits_.get(id_, known.credits.get(id_, ()))
                credits_[id_] = [*before, BookedCredit(name, line.amount_minor)]
        if line.is_credit and line.amount_minor in known.unreferenced:
            before = unreferenced.get(line.amount_minor, known.unreferenced[line.amount_minor])
            credit = BookedCredit(name, line.amount_minor, line.bank_reference or line.text)
            unreferenced[line.amount_minor] = [*before, credit]
    settled = {line.settles for line in told.values() if line.settles}
    files = known.files
    if settled and files:
        files = {name: _marked_debited(of_file, settled) for name, of_file in files.items()}
    if not (transfers or credits_ or unreferenced or settled):
        return known
    return replace(
        known,
        transfers={**known.transfers, **transfers},
        files=files,
        credits={**known.credits, **credits_},
        unreferenced={**known.unreferenced, **unreferenced},
    )


def _marked_debited(transfers: Sequence[OurTransfer], settled_ids: Collection[str]) -> list[OurTransfer]:
    return [
        replace(transfer, is_debited=transfer.is_debited or transfer.end_to_end_id in settled_ids)
        for transfer in transfers
    ]


class _Explanation(Struct, frozen=True):
    entry: Entry
    account: str
    known: Known
    rules: Rules

    def lines(self) -> list[Line]:
        entry = self.entry
        parts = (split_as_release_0_2 if self.rules.as_release_0_2 else split)(entry)
        is_whole = len(parts.details) == 1
        if not entry.is_credit and (is_whole or parts.details[-1].is_several):
            of_file = self._settled_file()
            if of_file:
                return of_file
        lines: list[Line] = []
        seen_ids: set[str] = set()
        for shown in parts.details:
            of_part = self
            if shown.is_credit is not entry.is_credit:
                # The entry's code describes the other transactions.
                opposite = replace(entry, is_credit=not entry.is_credit, code=shown.code, own_code="")
                of_part = replace(self, entry=opposite)
            part = of_part.with_quoted_id(shown, is_whole=is_whole)
            # Only the first part with a given end-to-end id can match our transfer.
            lines += of_part.lines_of(part, is_first=part.end_to_end_id not in seen_ids, is_whole=is_whole)
            seen_ids.add(part.end_to_end_id)
        if parts.charges_minor:
            charges = self._described(
                Detail(amount_minor=parts.charges_minor, is_several=True), is_whole=False
            )
            lines.append(replace(charges, is_credit=False, kind=DebitKind.CHARGE))
        return lines if entry.is_credit else self._with_named_file(lines)

    def _settled_file(self) -> list[Line]:
        """Return a settling line for each payment in our payment file, if this entry debits their total."""
        entry = self.entry
        files = self.known.files
        shown = {detail.end_to_end_id for detail in entry.details} - {""}
        if len(entry.details) == 1 and not self.rules.as_release_0_3:
            # The field may hold the file's id, or the bank's own.
            shown &= self.known.transfers.keys()
        is_partial = entry.batch_size > len(entry.details) and not self.rules.as_release_0_2
        if (shown and not is_partial) or self._cost(Detail()):
            return []
        of_file = files.get(self._named_file(), ())
        if self.rules.as_release_0_11:
            # That release did not tell a cancelled payment from a rejected one.
            of_file = [replace(transfer, is_cancelled=False) for transfer in of_file]
        transfers = paid_by_batch([*filter(self._is_about, of_file)], entry.amount_minor)
        if not shown <= {transfer.end_to_end_id for transfer in transfers}:
            return []
        paid_accounts = {detail.end_to_end_id: self._paid_account(detail) for detail in entry.details}
        return [
            Line(
                is_credit=False,
                amount_minor=transfer.amount_minor,
                currency=transfer.currency,
                kind=DebitKind.TRANSFER,
                end_to_end_id=transfer.end_to_end_id,
                entry_reference=entry.reference or entry.servicer_reference,
                reason="settled in a batch",
                paid_account=paid_accounts.get(transfer.end_to_end_id, ""),
                settles=transfer.end_to_end_id,
            )
            for transfer in transfers
        ]

    def _named_file(self) -> str:
        """Return the payment file that this entry names; empty if it names none."""
        entry = self.entry
        files = self.known.files
        names = named_files(entry)
        if not self.rules.as_release_0_3 and files:
            names = [as_ours(name, files) for name in names]
            if all(map(self.may_be_our_debit, entry.details or [Detail()])):
                names += file_ids_in(searched_text(entry, entry.details))
        return next((name for name in names if name in files), "")

    def _with_named_file(self, lines: list[Line]) -> list[Line]:
        """Note on each unexplained debit the file of which it may have paid a part."""
        is_ours = all(map(self.may_be_our_debit, self.entry.details or [Detail()]))
        file = self._named_file() if is_ours else ""
        if not file:
            return lines
        return [
            replace(line, named_file=file)
            if line.kind is DebitKind.OTHER and line.end_to_end_id not in self.known.transfers
            else line
            for line in lines
        ]

    def with_quoted_id(self, detail: Detail, *, is_whole: bool) -> Detail:
        """Return a transaction with the id of the one transfer that its text shows it to settle or return."""
        quoted = self._quoted(detail, is_whole=is_whole)
        if self.entry.is_credit:
            # The payee knows the id too, and can quote it in a payment of their own.
            fitting = quoted if self._is_return(detail) or self.entry.is_reversal else []
        else:
            amounts = (detail.amount_minor, detail.instructed_minor) if self.may_be_our_debit(detail) else ()
            fitting = [transfer for transfer in quoted if transfer.amount_minor in amounts]
        return replace(detail, end_to_end_id=fitting[0].end_to_end_id) if len(fitting) == 1 else detail

    def _quoted(self, detail: Detail, *, is_whole: bool) -> list[OurTransfer]:
        """Return our transfers whose ids are in a transaction's text, unless its own id field names one."""
        transfers = self.known.transfers
        if not transfers or detail.end_to_end_id in transfers or detail.is_several:
            return []
        if self.rules.as_release_0_3 or self._cost(detail):
            return []
        ids = transfer_ids_in(searched_text(self.entry if is_whole else None, [detail]))
        return [
            transfers[end_to_end_id]
            for end_to_end_id in ids
            if end_to_end_id in transfers and self._is_about(transfers[end_to_end_id])
        ]

    def may_be_our_debit(self, detail: Detail) -> bool:
        return not (self.entry.is_reversal or self._is_return(detail) or self._is_of_others(detail))

    def lines_of(self, detail: Detail, *, is_first: bool, is_whole: bool) -> list[Line]:
        line = self._described(detail, is_whole=is_whole)
        # A charge carries the ids and the family code of the payment that it is for.
        ours = self.known.transfers.get(detail.end_to_end_id) if is_first and not self._cost(detail) else None
        if ours is not None and (
            self._is_of_others(detail) or self._reverses_cost(detail) or not self._is_about(ours)
        ):
            ours = None
        charges: list[Line] = []
        if self.entry.is_credit:
            line = self._credit(detail, line, ours)
            if line.kind is CreditKind.PAYMENT and self._quoted(detail, is_whole=is_whole):
                # It may be a return that the bank has not marked, so it must fund no order.
                line = replace(line, kind=CreditKind.OTHER)
        else:
            if not self.rules.as_release_0_2 or detail.currency == self.entry.currency:
                line, charges = _without_charges(line, detail)
            line = self._debit(detail, line, ours)
        if is_whole or detail.is_several:
            line = self._marked_open(detail, line)
        line = self._with_other_references(detail, line, is_whole=is_whole)
        return [self._without_free_text(detail, line), *charges]

    def _without_free_text(self, detail: Detail, line: Line) -> Line:
        """Move a payer's words from the reference, which is kept for ever, to the text, which is erased."""
        words = line.bank_reference
        if self.rules.as_release_0_13 or not self.rules.references.is_free_text(words, detail):
            return line
        text = with_also_quoted(line.text, [words])[:MAX_TEXT] if line.text else words
        line = replace(line, bank_reference="", free_text=words, text=text)
        if line.kind is DebitKind.REVERSAL and not (line.takes_back or line.is_open):
            return replace(line, takes_back=self._taken_back_by_text(line))
        return line

    def _taken_back_by_text(self, reversal: Line) -> str:
        """Return the id of the only credit with a reversal's amount and words, which Holdfast cannot see."""
        words = comparable(reversal.free_text)
        fitting = [
            credit
            for credit in self.known.unreferenced.get(reversal.amount_minor, ())
            if words == comparable(payer_text(credit.wording.rpartition(ALSO_QUOTED)[2]))
        ]
        return fitting[0].statement_line if len(fitting) == 1 else ""

    def _with_other_references(self, detail: Detail, line: Line, *, is_whole: bool) -> Line:
        is_batch = detail.is_several or (line.is_open and self.entry.breakdown_id)
        if line.kind is not CreditKind.PAYMENT or is_batch or self.rules.as_release_0_6:
            return line
        source = self._own_entry(is_whole=is_whole)
        others = self.rules.references.find_others(line.bank_reference, source, detail)
        return replace(line, other_references=others) if others else line

    def _own_entry(self, *, is_whole: bool) -> Entry:
        """Return the entry without a batch's text, which is not the reference of each of its transactions."""
        return self.entry if is_whole or not self.entry.information else replace(self.entry, information="")

    def _marked_open(self, detail: Detail, line: Line) -> Line:
        entry = self.entry
        is_bare = detail.is_several or not (detail.debtor.account or detail.text or detail.structured)
        if not is_bare or self.rules.references.is_reference(line.bank_reference):
            return line
        if line.kind is CreditKind.PAYMENT or line.kind is CreditKind.OTHER:
            return replace(line, is_open=True)
        is_batch = detail.is_several or bool(entry.breakdown_id)
        if is_batch and line.kind in (DebitKind.OTHER, DebitKind.REVERSAL) and not line.takes_back:
            # With a reference, this debit could reverse an unrelated credit.
            by_reference = entry.servicer_reference and not self.rules.as_release_0_2
            may_reverse = line.kind is DebitKind.REVERSAL or entry.breakdown_id or by_reference
            return replace(line, is_open=True, bank_reference="" if may_reverse else line.bank_reference)
        return line

    def _described(self, detail: Detail, *, is_whole: bool) -> Line:
        """Build a statement line with the bank entry's descriptive fields, not yet classified."""
        entry = self.entry
        text = text_of(detail.text) or " ".join(entry.information.split())
        text = text or " ".join(detail.other_remittance)
        source = self._own_entry(is_whole=is_whole)
        reference = self.rules.references.find(source, detail)
        if detail.is_several and (detail.text or self.rules.references.is_reference(reference)):
            reference = ""
        if self.rules.adds_quoted and entry.is_credit and not (reference or detail.is_several):
            text = self.rules.references.with_quoted(text, source, detail)
        reason = reason_code(detail.return_reason) or entry.code or entry.own_code or "debited"
        return Line(
            is_credit=entry.is_credit,
            amount_minor=detail.amount_minor or 0,
            currency=entry.currency,
            kind=CreditKind.OTHER if entry.is_credit else DebitKind.OTHER,
            bank_reference=reference,
            text=text[:MAX_TEXT],
            end_to_end_id=detail.end_to_end_id[:MAX_REFERENCE],
            transaction_id=(detail.transaction_id or detail.servicer_reference)[:MAX_REFERENCE],
            entry_reference=(entry.reference or entry.servicer_reference)[:MAX_REFERENCE],
            reason=reason[:_MAX_REASON],
        )

    def _credit(self, detail: Detail, line: Line, ours: OurTransfer | None) -> Line:
        if ours is not None and ours.returned_minor + line.amount_minor <= ours.amount_minor:
            reason = reason_code(
                detail.return_reason or self.known.returns.get(ours.end_to_end_id) or NO_REASON
            )
            back = replace(line, kind=CreditKind.TRANSFER_RETURN, bank_reference="", reason=reason)
            return replace(back, returns=ours.end_to_end_id)
        cost = self._cost(detail)
        if ours is not None or self.entry.is_reversal or (self._is_return(detail) and not cost):
            # A return that matches no open transfer of ours; it funds no order.
            return line
        other = detail.debtor.account
        if self._is_operating_account(other):
            return replace(line, kind=CreditKind.OWN_TRANSFER, counter_account=other)
        if cost:
            return replace(line, kind=CreditKind.INTEREST) if cost is DebitKind.INTEREST else line
        creditor_account = detail.creditor.account
        is_another = not _is_one_account(creditor_account, self.account)
        collecting = (
            creditor_account
            if is_another and len(creditor_account) <= _MAX_ID and creditor_account.isascii()
            else ""
        )
        return replace(
            line, kind=CreditKind.PAYMENT, payer=self._payer(detail), collection_account=collecting.strip()
        )

    def _payer(self, detail: Detail) -> Party:
        """Return the debtor; if it has no IBAN, with the only one that the entry shows and is not ours."""
        others = [iban for iban in self.entry.other_ibans if not self._is_our_iban(iban)]
        if len(others) != 1 or is_iban(detail.debtor.account):
            return detail.debtor
        return replace(detail.debtor, account=others[0], bank_code="")

    def _is_our_iban(self, iban: str) -> bool:
        return any(_is_one_account(iban, account) for account in (self.account, *self.rules.accounts))

    def _debit(self, detail: Detail, line: Line, ours: OurTransfer | None) -> Line:
        if ours is not None:
            return self._debit_of_transfer(detail, line, ours)
        if self._is_operating_account(detail.creditor.account):
            return replace(line, kind=DebitKind.OWN_TRANSFER, counter_account=detail.creditor.account)
        if cost := self._cost(detail):
            return replace(line, kind=cost)
        if self.entry.is_reversal or self._is_return(detail):
            return replace(line, kind=DebitKind.REVERSAL, takes_back=self._taken_back(line))
        return replace(line, payee_account=detail.creditor.account)

    def _debit_of_transfer(self, detail: Detail, line: Line, ours: OurTransfer) -> Line:
        """Settle a transfer. A different amount or a second debit stays `other`; do not guess."""
        if line.amount_minor != ours.amount_minor:
            return line
        line = replace(line, paid_account=self._paid_account(detail))
        if ours.is_debited:
            return line
        return replace(line, kind=DebitKind.TRANSFER, bank_reference="", settles=ours.end_to_end_id)

    def paid_accounts(self) -> dict[str, str]:
        transfers = self.known.transfers
        ids = [as_ours(detail.end_to_end_id, transfers) for detail in self.entry.details]
        occurrences = Counter(ids)
        accounts = {}
        for end_to_end_id, detail in zip(ids, self.entry.details, strict=True):
            ours = transfers.get(end_to_end_id)
            # Of two transactions with one id, either may be an unmarked charge for the other.
            if ours is None or occurrences[end_to_end_id] > 1 or not self._is_about(ours):
                continue
            is_payment = not detail.is_credit and self.may_be_our_debit(detail) and not self._cost(detail)
            if is_payment and (paid_account := self._paid_account(detail)):
                accounts[end_to_end_id] = paid_account
        return accounts

    def _paid_account(self, detail: Detail) -> str:
        # Some banks put the statement's own account into every party's field.
        account = detail.creditor.account
        return "" if _is_one_account(account, self.account) else account

    def _taken_back(self, line: Line) -> str:
        """Return the line id of the credit that a reversal undoes; empty unless exactly one matches."""
        for name in (line.transaction_id, line.end_to_end_id):
            told = self.known.credits.get(name, ())
            fitting = [credit for credit in told if credit.amount_minor >= line.amount_minor]
            if name and len(fitting) == 1:
                return fitting[0].statement_line
        return ""

    @property
    def _codes(self) -> tuple[str, ...]:
        """The bank transaction code's domain, family and sub-family; each is empty if the bank omits it."""
        return (*self.entry.code.split("/"), "", "", "")[:3]

    def _is_return(self, detail: Detail) -> bool:
        _, family, sub_family = self._codes
        against = _SENT if self.entry.is_credit else _RECEIVED
        return detail.is_return or sub_family in _RETURNS or family in against

    def _cost(self, detail: Detail) -> DebitKind | None:
        """Return CHARGE or INTEREST if the transaction codes say so; None otherwise, or for a reversal.

        A return counts as a reversal.
        """
        return None if detail.is_return or self.entry.is_reversal else self._coded_cost(detail)

    def _reverses_cost(self, detail: Detail) -> bool:
        """Whether the bank takes back a charge or interest. It may quote a payout, but does not return it."""
        is_reversal = self.entry.is_reversal and not (detail.is_return or self.rules.as_release_0_3)
        return is_reversal and self._coded_cost(detail) is not None

    def _coded_cost(self, detail: Detail) -> DebitKind | None:
        sub_families = {code.rpartition("/")[2] for code in (self.entry.code, detail.code)}
        own_codes = {self.entry.own_code}
        if detail.own_code and not self.rules.as_release_0_12:
            own_codes.add(detail.own_code)
        if sub_families & _CHARGES or not own_codes.isdisjoint(self.rules.charge_codes):
            return DebitKind.CHARGE
        if sub_families & _INTEREST or not own_codes.isdisjoint(self.rules.interest_codes):
            return DebitKind.INTEREST
        return None

    def _is_about(self, transfer: OurTransfer) -> bool:
        """Whether the bank entry can concern this transfer, rather than a movement on another account."""
        is_here = comparable(transfer.account) == comparable(self.account)
        return transfer.is_written and is_here and transfer.currency == self.entry.currency

    def _is_of_others(self, detail: Detail) -> bool:
        """Whether a third party initiated the bank entry, so that a Holdfast id in it proves nothing."""
        _, family, sub_family = self._codes
        if not self.entry.is_credit:
            return family in _RECEIVED or family == _COLLECTED_FROM_US
        is_back = detail.is_return or self.entry.is_reversal or sub_family in _RETURNS
        return family in _PAID_TO_US and not is_back and detail.end_to_end_id not in self.known.returns

    def _is_operating_account(self, number: str) -> bool:
        key = comparable(number)
        return bool(key) and key != comparable(self.account) and key in self.rules.accounts


def _is_one_account(number: str, other: str) -> bool:
    """Whether two numbers identify the same account; an IBAN ends with the domestic account number."""
    short, long = sorted((comparable(number), comparable(other)), key=len)
    return short == long or (len(short) >= _SHORTEST_ACCOUNT and long[:2].isalpha() and long.endswith(short))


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
