"""Refuses a statement whose new entries may repeat booked ones, by the rules of `repeats.py`."""

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import date
from functools import partial

from sqlalchemy import Connection

from banks.amounts import booked_at, decimal_text
from banks.iso20022.formats.entries import EntryFormat
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.references import ALSO_QUOTED
from banks.iso20022.payments.store import Row
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.duplicates import BookedAmount, EntryContent
from banks.iso20022.statements.repeats import READ_ANYWAY, Appearance, Doubt, Header, Lookalikes, Neighbours
from banks.iso20022.statements.surveys import Survey
from banks.iso20022.statements.whole_days import may_share_entries
from ledger.references import comparable
from schemas.fields import format_rfc3339

_NAMED_AT_MOST = 3

_DayAndAmount = tuple[date, int]


class MayRepeat(Unreadable):
    """A statement has entries that may be booked already, under other ids."""

    def __init__(self, cause: str, remedy: str, *, upload_remedy: str, doubt: Doubt) -> None:
        super().__init__(cause, remedy, upload_remedy=upload_remedy)
        self.doubt = doubt


@dataclass(frozen=True, slots=True)
class RepeatCheck:
    """The check of one statement or notification, after it is booked in the caller's transaction."""

    connection: Connection
    surveyed: Survey
    file: str
    # The account's statements as they were before, and the ids under which notifications' entries are stored.
    nearby: Sequence[Row]
    notified_ids: Collection[str]
    payer_of: Callable[[EntryContent], str]

    def run(self, new: Sequence[BookedAmount], accounted_for: Collection[str]) -> None:
        """
        Compare its new entries with the booked ones, except those whose ids are `accounted_for`.

        Raises:
            MayRepeat: nothing shows that one of them is a further booking.
        """
        if not new:
            return
        header = self._header()
        stored = {row["statement_id"]: _header_of(row) for row in self.nearby if row["entries"]}
        neighbours = Neighbours(header, stored.values())
        unclear = {name for name, other in stored.items() if not neighbours.is_apart_from(other)}
        by_statement = defaultdict(list)
        notified = self._find_like(new, {*self.notified_ids} - stored.keys(), except_file=self.file)
        for entry in (*self._find_like(new, unclear), *notified):
            if entry.name not in accounted_for:
                by_statement[entry.statement_id].append(entry)
        by_doubt: dict[Doubt, list[EntryContent]] = defaultdict(list)
        for statement_id, entries in by_statement.items():
            doubt = Doubt.LOOKALIKES
            if other := stored.get(statement_id):
                doubt = neighbours.doubt_about(other, partial(self._shares_a_step, other))
            by_doubt[doubt] += entries
        if by_doubt[Doubt.ALL]:
            raise self._refusal(by_doubt[Doubt.ALL], Doubt.ALL)
        # A bank does not repeat itself within one file.
        of_other_files = [entry for entry in by_doubt[Doubt.LOOKALIKES] if entry.file != self.file]
        if of_other_files and (repeats := self._find_lookalikes(new, of_other_files)):
            raise self._refusal(repeats, Doubt.LOOKALIKES)

    def _header(self) -> Header:
        statement = self.surveyed.statement
        return Header(
            statement_id="",
            first_day=statement.first_day,
            last_day=statement.last_day,
            starts_at=statement.starts_at,
            ends_at=statement.ends_at,
            sequence=statement.sequence,
            page_of=statement.statement_id if statement.is_paged else None,
            page=statement.page,
            opening_minor=statement.opening_minor,
            closing_minor=statement.closing_minor,
            net_minor=self.surveyed.net_minor,
        )

    def _find_like(
        self, entries: Sequence[BookedAmount], statement_ids: Collection[str], *, except_file: str = ""
    ) -> list[EntryContent]:
        """Return the entries of these statements that have the day and amount of one of `entries`."""
        return reading_store.find_entries_like(
            self.connection,
            self.surveyed.statement.account,
            statement_ids,
            {(entry.booked_on, entry.signed_minor) for entry in entries},
            except_file=except_file,
        )

    def _shares_a_step(self, other: Header) -> bool:
        statement = self.surveyed.statement
        booked = reading_store.find_booked_amounts(self.connection, statement.account, other.statement_id)
        return may_share_entries(
            statement.opening_minor or 0,
            [amount_minor for _, amount_minor in self.surveyed.movements],
            other.opening_minor or 0,
            [entry.signed_minor for entry in booked],
        )

    def _find_lookalikes(
        self, new: Sequence[BookedAmount], booked: Sequence[EntryContent]
    ) -> list[EntryContent]:
        """Return the new entries that differ from one of `booked` only in the bank's ids."""
        appearances: dict[_DayAndAmount, list[Appearance]] = defaultdict(list)
        for entry in booked:
            appearances[entry.booked_on, entry.signed_minor].append(self._appearance_of(entry))
        lookalikes: Mapping[_DayAndAmount, Lookalikes] = {
            day_and_amount: Lookalikes(of_amount) for day_and_amount, of_amount in appearances.items()
        }
        suspects = [entry for entry in new if (entry.booked_on, entry.signed_minor) in lookalikes]
        names = {entry.name for entry in suspects}
        return [
            entry
            for entry in self._find_like(suspects, {entry.statement_id for entry in suspects})
            if entry.name in names
            and self._appearance_of(entry) in lookalikes[entry.booked_on, entry.signed_minor]
        ]

    def _appearance_of(self, entry: EntryContent) -> Appearance:
        reading_store.keep_alive(self.connection)
        has_time = entry.booked_at != format_rfc3339(booked_at(entry.booked_on, ""))
        return Appearance(
            payer=comparable(self.payer_of(entry)),
            reference=comparable(entry.bank_reference),
            text=comparable(entry.text.partition(ALSO_QUOTED)[0]),
            end_to_end_id=entry.end_to_end_id.lower(),
            booked_at=entry.booked_at if has_time else "",
            value_date=entry.value_date,
        )

    def _refusal(self, entries: Sequence[EntryContent], doubt: Doubt) -> MayRepeat:
        statement = self.surveyed.statement
        currency = statement.currency
        repeated = sorted({(entry.booked_on, entry.signed_minor) for entry in entries})
        named = ", ".join(
            f"{decimal_text(amount_minor, currency)} {currency} on {day}"
            for day, amount_minor in repeated[:_NAMED_AT_MOST]
        )
        cause = f"statement {statement.statement_id} may repeat booked entries under new ids, such as {named}"
        first_day = repeated[0][0]
        last_day = max(repeated[-1][0], statement.last_day)
        days = (
            f"the whole day {last_day}"
            if first_day == last_day
            else f"the whole days {first_day} to {last_day}"
        )
        wanted = (
            f"{days} as one {self.surveyed.book_by} with both balances and without pages (if that is refused"
            " too, with the days before and after)"
        )
        remedy = f"get {wanted}, and dismiss this file; if an earlier part is only late, retry it afterwards"
        if self.surveyed.book_by is EntryFormat.NOTIFICATION:
            remedy = "dismiss this file, and ask the bank to send any new entries alone"
        if doubt is Doubt.LOOKALIKES:
            remedy += f"; {READ_ANYWAY}"
        return MayRepeat(cause, remedy, upload_remedy=f"export {wanted}", doubt=doubt)


def _header_of(row: Row) -> Header:
    return Header(
        statement_id=row["statement_id"],
        first_day=row["first_day"],
        last_day=row["last_day"],
        starts_at=row["starts_at"],
        ends_at=row["ends_at"],
        sequence=row["sequence"],
        page_of=row["page_of"] if row["awaits_pages"] else None,
        page=row["page"],
        opening_minor=row["opening_minor"],
        closing_minor=row["closing_minor"],
        net_minor=int(row["net_minor"]),
    )
