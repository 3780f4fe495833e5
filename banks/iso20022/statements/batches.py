"""Pure rules that split a batch entry into its transactions, from its own details or from a camt.054."""

import hashlib
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import date

from msgspec.structs import replace

from banks.iso20022.formats.entries import Detail, Entry

_MAX_TEXTS = 20


@dataclass(frozen=True, slots=True)
class Parts:
    """The transactions of a batch entry, and the charges that the bank netted against them; minor units."""

    details: Sequence[Detail]
    charges_minor: int = 0


def split(entry: Entry) -> Parts:
    """Split a statement entry into transactions that add up to it, each with its amount and direction.

    Any remainder becomes a separate part without payer or reference. Otherwise a payment of 1.00 with the
    reference of an order of 1,000.00 could fund that order with other payers' money.
    """
    details = entry.details
    size = max(entry.batch_size, len(details))
    if size <= 1:
        return _whole(entry)
    if len(details) == size:
        return next(_splits(entry), None) or _unsplit(entry)
    amounts = [_amount(entry, detail) or 0 for detail in details]
    if len(details) > 1 and all(amounts) and sum(amounts) == entry.amount_minor:
        # The stated number is wrong, or counts rejected transactions.
        return Parts(_parts(entry, amounts))
    if not 0 < sum(amounts) < entry.amount_minor or any(_is_opposite(entry, detail) for detail in details):
        return _unsplit(entry)
    return Parts([*_parts(entry, amounts), _rest(entry, entry.amount_minor - sum(amounts))])


def split_as_release_0_2(entry: Entry) -> Parts:
    """Split an entry as release 0.2 did: only if its transactions' booked amounts add up to it exactly."""
    if len(entry.details) <= 1:
        return _whole(entry)
    amounts = [_booked(entry, detail) or 0 for detail in entry.details]
    if all(amounts) and sum(amounts) == entry.amount_minor:
        return Parts(_parts(entry, amounts))
    return _unsplit(entry)


def _splits(entry: Entry) -> Iterator[Parts]:
    """Yield each interpretation of the transactions' amounts, signs and charges that adds up to the entry."""
    details = entry.details
    stated = [_amount(entry, detail) for detail in details]
    instructed = [detail.instructed_minor or amount for detail, amount in zip(details, stated, strict=True)]
    detail_charges = sum(detail.charges_minor for detail in details)
    possible_charges = (0, entry.charges_minor, detail_charges, entry.charges_minor + detail_charges)
    for charges in dict.fromkeys(possible_charges):
        # Charges reduce a credit and increase a debit.
        gross = entry.amount_minor + (charges if entry.is_credit else -charges)
        for given in (stated, instructed):
            if None in given:
                continue
            amounts = [amount or 0 for amount in given]
            signed = [
                -amount if _is_opposite(entry, detail) else amount
                for detail, amount in zip(details, amounts, strict=True)
            ]
            for candidate in (amounts, signed):
                if sum(candidate) == gross:
                    yield Parts(_parts(entry, candidate), charges)
    unexplained_minor = entry.amount_minor - sum(amount or 0 for amount in stated)
    has_opposite = any(_is_opposite(entry, detail) for detail in details)
    is_plain = not (entry.charges_minor or detail_charges or has_opposite)
    if entry.batch_size == len(details) and stated.count(None) == 1 and unexplained_minor > 0 and is_plain:
        yield Parts(_parts(entry, [unexplained_minor if amount is None else amount for amount in stated]))


def _booked(entry: Entry, detail: Detail) -> int | None:
    return detail.amount_minor if detail.currency == entry.currency else None


def _amount(entry: Entry, detail: Detail) -> int | None:
    amounts = (_booked(entry, detail), detail.counter_value_minor, detail.instructed_minor)
    return next((amount for amount in amounts if amount is not None), None)


def _is_opposite(entry: Entry, detail: Detail) -> bool:
    return detail.is_credit is (not entry.is_credit)


def _parts(entry: Entry, amounts: Sequence[int]) -> list[Detail]:
    """Return the entry's transactions with these amounts; a negative one has the opposite direction."""
    return [
        replace(detail, amount_minor=abs(amount), is_credit=entry.is_credit == (amount > 0))
        for detail, amount in zip(entry.details, amounts, strict=True)
        if amount
    ]


def _whole(entry: Entry) -> Parts:
    detail = entry.details[0] if entry.details else Detail()
    return Parts([replace(detail, amount_minor=entry.amount_minor, is_credit=entry.is_credit)])


def _rest(entry: Entry, amount_minor: int, text: tuple[str, ...] = ()) -> Detail:
    return Detail(amount_minor=amount_minor, is_credit=entry.is_credit, text=text, is_several=True)


def _unsplit(entry: Entry) -> Parts:
    # The text is kept for operators.
    texts = tuple(text for detail in entry.details for text in detail.text)[:_MAX_TEXTS]
    return Parts([_rest(entry, entry.amount_minor, texts)])


# --- camt.054 as the breakdown of a batch ---

# The key that matches a transaction between the statement and the breakdown: signed amount, reference and
# end-to-end id.
Shown = tuple[int, str, str]


@dataclass(frozen=True, slots=True)
class OpenBatch:
    """A camt.053 batch entry whose transactions are not all known yet; amounts are signed minor units.

    `statement_line` is the id of the line that holds the unexplained amount, without a payer or payee.
    """

    statement_line: str
    account: str
    currency: str
    booked_on: date
    entry_minor: int
    servicer_reference: str
    breakdown_id: str
    bank_reference: str
    # The entry's other lines.
    shown: Sequence[Shown] = ()
    other_references: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Breakdown:
    """A camt.054 entry, which itemises a batch; `content` is a hash shared by its copies in other files."""

    id: str
    content: str
    message_id: str
    entry: Entry


def choose_breakdown(batch: OpenBatch, candidates: Sequence[Breakdown]) -> list[Breakdown]:
    """Select the camt.054 entries that itemise a batch, by the bank's reference or else by message id."""
    in_currency = [breakdown for breakdown in candidates if breakdown.entry.currency == batch.currency]
    by_message = [breakdown for breakdown in in_currency if breakdown.message_id == batch.breakdown_id != ""]
    by_reference = {
        breakdown.content: breakdown
        for breakdown in in_currency
        if breakdown.entry.servicer_reference == batch.servicer_reference != ""
        # Some banks restart their references every day.
        and (breakdown.entry.booked_on == batch.booked_on or breakdown.message_id == batch.breakdown_id != "")
    }
    whole = [
        breakdown for breakdown in by_reference.values() if breakdown.entry.signed_minor == batch.entry_minor
    ]
    if whole:
        # Several entries are pages of one notification, each with some of the transactions.
        return whole
    if sum(breakdown.entry.signed_minor for breakdown in by_reference.values()) == batch.entry_minor:
        return [*by_reference.values()]
    if sum(breakdown.entry.signed_minor for breakdown in by_message) == batch.entry_minor:
        return by_message
    return [breakdown for breakdown in by_message if breakdown.entry.signed_minor == batch.entry_minor][:1]


def entries_of(batch: OpenBatch, chosen: Sequence[Breakdown]) -> list[Entry]:
    """Return the chosen camt.054 entries, merged into one if they are pages of the same entry."""
    entries = [breakdown.entry for breakdown in chosen]
    if sum(entry.signed_minor for entry in entries) == batch.entry_minor:
        return entries
    details = tuple(detail for entry in entries for detail in entry.details)
    return [replace(entries[0], details=details)] if entries else []


def disguised(shown: Shown) -> Shown:
    """Return a transaction with a hash of its payer's words, because retention erases no open batch."""
    amount_minor, words, end_to_end_id = shown
    return amount_minor, hashlib.sha256(words.encode("utf-8", "surrogatepass")).hexdigest(), end_to_end_id


def not_shown(batch: OpenBatch, parts: Sequence[Shown]) -> list[int] | None:
    """Return the indexes of the `parts` that the statement had not already itemised for this batch.

    Return None if the statement itemised a transaction that is not among `parts`.
    """
    unmatched = Counter(batch.shown)
    positions = []
    for position, part in enumerate(parts):
        stored = part if unmatched[part] else disguised(part)
        if unmatched[stored]:
            unmatched[stored] -= 1
        else:
            positions.append(position)
    return None if unmatched.total() else positions
