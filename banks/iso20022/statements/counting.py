"""
Pure rules that count equal entries without a bank id across statements and pages that may overlap.

Two equal entries in two files are two bookings only if the files prove it. The proof is built in two steps:

1. Pages and statements that follow each other by number and balance form a *chain*.
2. Chains that fit together in only one way, end to end or overlapping entry by entry, form a *run*.

Every entry has a position in its run, so a run's count is exact. Runs that are days apart add up; of the
others the largest count is taken. That is never too many. If it may be too few, the entry is in doubt.

If one file goes from 100.00 to 125.00 with a credit of 25.00, the same credit in a second file is:

- another booking if that file goes from 125.00 to 150.00, or has the next number;
- the same booking if it goes from 100.00 to 165.00, in whatever order and with whatever page breaks;
- the same booking, with a warning, if it goes from 165.00 to 190.00: a statement is missing, or the bank has
  shifted its balances.

Files can overlap only if their periods do. A camt statement without `FrToDt` may overlap others from its
earliest entry to the date of its closing balance.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import date
from functools import cached_property
from itertools import accumulate, combinations, pairwise, product

# An entry's content key (empty if it has a bank id) and its signed amount in minor units.
Movement = tuple[str, int]


@dataclass(eq=False, slots=True)
class Extract:
    """A statement or page as the bank sent it; the header fields are those of `Statement`.

    Only `first_day` may differ: it is `Survey.earliest_day`.
    """

    file: str
    position: int
    statement_id: str
    sequence: int | None
    page: int
    is_first_page: bool | None
    is_last_page: bool | None
    first_day: date
    last_day: date
    opening_minor: int | None
    closing_minor: int | None
    entries: Sequence[Movement]
    # The index and line id of each entry that was booked from here.
    lines: list[tuple[int, str]] = field(default_factory=list)
    is_bookable: bool = True

    @property
    def adds_up(self) -> bool:
        opening = self.opening_minor
        return opening is not None and opening + _net(self.entries) == self.closing_minor

    @property
    def balances(self) -> list[int]:
        """The balance before each entry, and after the last."""
        return _balances(self.opening_minor, self.entries)

    @property
    def is_paged(self) -> bool:
        return not (self.is_first_page and self.is_last_page)

    @property
    def name(self) -> tuple[str, date, int]:
        return self.statement_id, self.last_day, self.page


@dataclass(frozen=True, slots=True)
class Count:
    """The entries to book, as indexes by extract; and for each key in doubt, the extracts that show it."""

    to_book: dict[Extract, set[int]]
    doubts: dict[str, list[Extract]]


def count_entries(
    extracts: Sequence[Extract],
    is_wanted: Callable[[str], bool],
    keep_alive: Callable[[], object] = lambda: None,
) -> Count:
    """Decide which entries are proven and not booked yet.

    Args:
        extracts: one account's, in the order of reading; all that show a wanted key, and their neighbours.
        is_wanted: whether to decide about a content key.
        keep_alive: called often; it must be cheap.
    """
    shown: dict[str, list[tuple[Extract, int]]] = defaultdict(list)
    booked: dict[str, set[str]] = defaultdict(set)
    for extract in extracts:
        keep_alive()
        for index, (key, _) in enumerate(extract.entries):
            if key and is_wanted(key):
                shown[key].append((extract, index))
        for index, line in extract.lines:
            booked[extract.entries[index][0]].add(line)
    history = _History(extracts, keep_alive)
    taken = {(extract, index) for extract in extracts for index, _ in extract.lines}
    count = Count(defaultdict(set), {})
    for key, sightings in shown.items():
        keep_alive()
        showing = [*dict.fromkeys(extract for extract, _ in sightings)]
        bookings = [[sighting] for sighting in sightings]
        is_certain = True
        if len(showing) > 1:
            bookings, is_certain = history.bookings(sightings)
        if not is_certain:
            count.doubts[key] = showing
        # Prefer the file that was read last, which is open anyway.
        free = [same[-1] for same in bookings if taken.isdisjoint(same) and same[-1][0].is_bookable]
        unbooked = max(0, len(bookings) - len(booked.get(key, ())))
        for extract, index in free[::-1][:unbooked]:
            count.to_book[extract].add(index)
    return count


def _net(entries: Iterable[Movement]) -> int:
    return sum(amount for _, amount in entries)


def _balances(opening: int | None, entries: Iterable[Movement]) -> list[int]:
    return [] if opening is None else [*accumulate((amount for _, amount in entries), initial=opening)]


# --- chains ---


class _Chain:
    """Extracts that follow each other. Its balances are None if the bank gave none that can be trusted."""

    def __init__(self, extracts: Sequence[Extract]) -> None:
        self.extracts = extracts
        self.first = extracts[0]
        self.last = extracts[-1]
        self.entries = [entry for extract in extracts for entry in extract.entries]
        self.first_day = min(extract.first_day for extract in extracts)
        self.last_day = max(extract.last_day for extract in extracts)
        # Some banks repeat the statement's balances on every page.
        self.opening = self.first.opening_minor if self.first.page == 1 or self.first.adds_up else None
        self.closing = None if self.opening is None else self.opening + _net(self.entries)

    @cached_property
    def content(self) -> Counter[Movement]:
        return Counter(self.entries)

    @cached_property
    def balances(self) -> list[int]:
        return _balances(self.opening, self.entries)

    @cached_property
    def indexes(self) -> dict[int | None, list[int]]:
        """The indexes of the entries that follow each balance."""
        by_balance: dict[int | None, list[int]] = {}
        for index, balance in enumerate(self.balances[:-1]):
            by_balance.setdefault(balance, []).append(index)
        return by_balance

    def starts_within(self, other: _Chain) -> Iterator[int]:
        """Yield each index of `other` from which both have the same balance and entries until one ends."""
        for index in other.indexes.get(self.opening, ()) if self.entries else ():
            if other.entries[index] == self.entries[0]:
                rest = other.entries[index : index + len(self.entries)]
                if rest == self.entries[: len(rest)]:
                    yield index


def _overlaps(chain: _Chain, other: _Chain) -> set[int]:
    """Return the offsets from `chain` at which `other` could repeat some of its entries."""
    if _is_before(chain.last_day, other.first_day) or _is_before(other.last_day, chain.first_day):
        return set()
    return {*other.starts_within(chain), *(-index for index in chain.starts_within(other))}


def _is_before(last_day: date, first_day: date) -> bool:
    # MT940 does not say whether the day of the opening balance is included, so that day proves nothing.
    return (first_day - last_day).days > 1


def _is_next_in_file(before: Extract, after: Extract) -> bool:
    return (before.file, before.position + 1) == (after.file, after.position)


def _page_follows(chain: _Chain, other: _Chain) -> bool:
    before = chain.last
    after = other.first
    if before.is_last_page or after.is_first_page:
        return False
    is_numbered = (before.statement_id, before.page + 1) == (after.statement_id, after.page)
    if not (before.adds_up and after.adds_up):
        return is_numbered and before.last_day == after.last_day
    if before.closing_minor != after.opening_minor or before.last_day > after.last_day:
        return False
    # Pages in two files may belong to two downloads, with different page breaks.
    return _is_next_in_file(before, after) or (is_numbered and not _overlaps(chain, other))


def _statement_follows(chain: _Chain, other: _Chain) -> bool:
    before = chain.last
    after = other.first
    balances = {before.closing_minor, after.opening_minor} - {None}
    if (
        not (before.is_last_page and after.is_first_page)
        or len(balances) > 1
        or chain.last_day > after.last_day
    ):
        return False
    is_numbered = before.sequence is not None and before.sequence + 1 == after.sequence
    is_next = _is_next_in_file(before, after) and chain.closing is not None and before.name != after.name
    if not (is_numbered or is_next):
        return False
    # Some banks number each download, and a later download repeats the earlier one.
    if (
        chain.opening == other.opening
        and chain.entries
        and (chain.content <= other.content or not other.last.is_last_page)
    ):
        return False
    return all(offset + len(other.entries) < len(chain.entries) for offset in _overlaps(chain, other))


def _join(chains: Sequence[_Chain], follows: Callable[[_Chain, _Chain], bool]) -> list[_Chain]:
    """Join each chain to at most one that follows it, preferring the next in its own file."""
    by_place = {(chain.first.file, chain.first.position): chain for chain in chains}
    by_page = defaultdict(list)
    by_sequence = defaultdict(list)
    for chain in chains:
        by_page[chain.first.statement_id, chain.first.page].append(chain)
        by_sequence[chain.first.sequence].append(chain)

    def in_file(last: Extract) -> list[_Chain]:
        return [*filter(None, [by_place.get((last.file, last.position + 1))])]

    def by_number(last: Extract) -> list[_Chain]:
        if not last.is_last_page:
            return by_page[last.statement_id, last.page + 1]
        return [] if last.sequence is None else by_sequence[last.sequence + 1]

    successors: dict[_Chain, _Chain] = {}
    # The first and last chain of each sequence so far, by its other end; a sequence must not become a ring.
    heads = {chain: chain for chain in chains}
    tails = {chain: chain for chain in chains}
    for candidates, chain in product((in_file, by_number), chains):
        for other in candidates(chain.last) if chain in heads else ():
            if other in tails and other is not heads[chain] and follows(chain, other):
                successors[chain] = other
                head = heads.pop(chain)
                tail = tails.pop(other)
                heads[tail] = head
                tails[head] = tail
                break
    joined = []
    for head in tails:
        extracts = [*head.extracts]
        current = head
        while current in successors:
            current = successors[current]
            extracts += current.extracts
        joined.append(head if current is head else _Chain(extracts))
    return joined


# --- runs ---


class _Run:
    """Chains with their offsets from the run's first entry."""

    def __init__(self, offsets: dict[_Chain, int]) -> None:
        start = min(offsets.values())
        self.offsets = {chain: offset - start for chain, offset in offsets.items()}
        self.first = min(offsets, key=offsets.__getitem__)
        self.last = max(offsets, key=lambda chain: offsets[chain] + len(chain.entries))
        self.length = self.offsets[self.last] + len(self.last.entries)

    @cached_property
    def content(self) -> Counter[Movement]:
        by_position: dict[int, Movement] = {}
        for chain, offset in self.offsets.items():
            by_position.update(enumerate(chain.entries, offset))
        return Counter(by_position.values())

    def covers(self, other: _Run) -> bool:
        """Whether all that two runs have in common is an overlap, in whatever order each lists it."""
        ours = (self.first.opening, self.last.closing)
        theirs = (other.first.opening, other.last.closing)
        if None in (*ours, *theirs):
            return other.content <= self.content and other.names <= self.names
        common = self.content & other.content
        if common in (self.content, other.content) and (ours[0] == theirs[0] or ours[1] == theirs[1]):
            return True
        if common == other.content and {*theirs} <= {
            balance for chain in self.offsets for balance in chain.balances
        }:
            return True
        return _net(common.elements()) in (
            (ours[1] or 0) - (theirs[0] or 0),
            (theirs[1] or 0) - (ours[0] or 0),
        )

    @property
    def names(self) -> set[tuple[str, date, int]]:
        return {extract.name for chain in self.offsets for extract in chain.extracts}


def _precedes(chain: _Chain, other: _Chain) -> bool:
    """Whether one chain ends where the other begins."""
    is_joined = chain.closing is not None and chain.closing == other.opening
    return is_joined and chain.last_day <= other.first.last_day


def _may_be_reordered(chain: _Chain, other: _Chain) -> bool:
    """Whether two chains may show the same period in another order, as after a back-valued entry."""
    if _is_before(chain.last_day, other.first_day) or _is_before(other.last_day, chain.first_day):
        return False
    shares_an_end = chain.opening == other.opening or chain.closing == other.closing
    return shares_an_end and any(key for key, _ in chain.content.keys() & other.content.keys())


class _History:
    """An account's extracts, assembled into runs when an entry first appears in two of them."""

    def __init__(self, extracts: Sequence[Extract], keep_alive: Callable[[], object]) -> None:
        self._extracts = extracts
        self._keep_alive = keep_alive
        self._overlaps: dict[tuple[_Chain, _Chain], set[int]] = {}
        self._certain: dict[object, bool] = {}
        self._may_follow: dict[tuple[_Chain, _Chain], bool] = {}
        self._steps_by_days: dict[tuple[date, date], dict[int, set[int]]] = {}

    def bookings(
        self, sightings: Sequence[tuple[Extract, int]]
    ) -> tuple[list[list[tuple[Extract, int]]], bool]:
        """Group the sightings of equal entries by proven booking; also return whether there are no more."""
        by_run: dict[_Run, dict[int, list[tuple[Extract, int]]]] = defaultdict(lambda: defaultdict(list))
        for extract, index in sightings:
            run, _, offset = self._places[extract]
            by_run[run][offset + index].append((extract, index))
        chosen = _most_in_separate_periods(by_run)
        # Most entries of a day are shown by the same chains.
        case = frozenset(self._places[extract][:2] for extract, _ in sightings), frozenset(chosen)
        if case not in self._certain:
            self._certain[case] = self._is_certain({chain: run for run, chain in case[0]}, chosen)
        bookings = [by_run[run][position] for run in chosen for position in sorted(by_run[run])]
        return bookings, self._certain[case]

    def _is_certain(self, runs: dict[_Chain, _Run], chosen: Collection[_Run]) -> bool:
        """Whether these chains can show no more of an entry than the chosen runs do."""
        for run in {*runs.values()}.difference(chosen):
            if not any(counted.covers(run) for counted in chosen):
                return False
        for first, second in combinations(runs, 2):
            if runs[first] is runs[second]:
                is_counted_once = bool(self._overlap(first, second))
            else:
                is_counted_once = not (runs[first] in chosen and runs[second] in chosen)
            if is_counted_once and self._may_be_separate(first, second):
                return False
        return True

    @cached_property
    def _places(self) -> dict[Extract, tuple[_Run, _Chain, int]]:
        statements = _join([_Chain([extract]) for extract in self._extracts], _page_follows)
        runs = [_Run({chain: 0}) for chain in _join(statements, _statement_follows)]
        # Overlaps first: joining the wrong ends could keep two overlapping runs apart.
        for end_to_end in (False, True):
            waiting = runs[::-1]
            runs = []
            while waiting:
                run = waiting.pop()
                for other in runs:
                    if merged := self._merge(other, run, end_to_end=end_to_end):
                        runs.remove(other)
                        waiting.append(merged)
                        break
                else:
                    runs.append(run)
        places: dict[Extract, tuple[_Run, _Chain, int]] = {}
        for run in runs:
            for chain, start in run.offsets.items():
                offsets = accumulate((len(extract.entries) for extract in chain.extracts), initial=start)
                places |= {
                    extract: (run, chain, offset)
                    for extract, offset in zip(chain.extracts, offsets, strict=False)
                }
        return places

    def _overlap(self, chain: _Chain, other: _Chain) -> set[int]:
        if (chain, other) not in self._overlaps:
            self._keep_alive()
            self._overlaps[chain, other] = _overlaps(chain, other)
            self._overlaps[other, chain] = {-offset for offset in self._overlaps[chain, other]}
        return self._overlaps[chain, other]

    def _merge(self, run: _Run, other: _Run, *, end_to_end: bool) -> _Run | None:
        """Merge two runs, unless that would separate entries that may be the same."""
        pairs = [
            (our_chain, their_chain, run.offsets[our_chain] - other.offsets[their_chain])
            for our_chain, their_chain in product(run.offsets, other.offsets)
        ]
        shifts = {
            base + offset
            for our_chain, their_chain, base in pairs
            for offset in self._overlap(our_chain, their_chain)
        }
        if not shifts and end_to_end and _precedes(run.last, other.first):
            shifts = {run.length}
        elif not shifts and end_to_end and _precedes(other.last, run.first):
            shifts = {-other.length}
        if len(shifts) != 1:
            return None
        [shift] = shifts
        for our_chain, their_chain, base in pairs:
            is_overlapping = (
                -len(their_chain.entries) < shift - base < len(our_chain.entries)
                and our_chain.entries
                and their_chain.entries
            )
            if not self._overlap(our_chain, their_chain) and (
                is_overlapping or _may_be_reordered(our_chain, their_chain)
            ):
                return None
        return _Run(run.offsets | {chain: offset + shift for chain, offset in other.offsets.items()})

    def _may_be_separate(self, chain: _Chain, other: _Chain) -> bool:
        """Whether chains that seem to overlap could also follow each other, because a balance recurs."""
        if (chain, other) not in self._may_follow:
            # A statement that ends with its opening balance could always follow its own copy.
            is_copy = any(
                copy.opening == copy.closing and _is_copy(copy, original)
                for copy, original in ((chain, other), (other, chain))
            )
            self._may_follow[chain, other] = not is_copy and (
                self._leads(chain, other) or self._leads(other, chain)
            )
        return self._may_follow[chain, other]

    def _leads(self, chain: _Chain, other: _Chain) -> bool:
        """Whether the entries of the days between two chains lead from one's end to the other's start."""
        first_day = chain.last_day
        last_day = other.first.last_day
        if chain.closing is None or other.opening is None or first_day > last_day:
            return False
        steps = self._steps(first_day, last_day)
        reached = {chain.closing}
        waiting = [chain.closing]
        while waiting and other.opening not in reached:
            following = steps.get(waiting.pop(), set()) - reached
            reached |= following
            waiting += following
        return other.opening in reached

    def _steps(self, first: date, last: date) -> dict[int, set[int]]:
        """Return the balances that follow each balance in the extracts of these days."""
        if (first, last) not in self._steps_by_days:
            steps = self._steps_by_days[first, last] = defaultdict(set)
            for extract in self._extracts:
                if extract.first_day <= last and first <= extract.last_day:
                    for before, after in pairwise(extract.balances):
                        steps[before].add(after)
        return self._steps_by_days[first, last]


def _is_copy(chain: _Chain, original: _Chain) -> bool:
    originals = {(extract.name, extract.opening_minor): extract.entries for extract in original.extracts}
    return all(
        originals.get((extract.name, extract.opening_minor)) == extract.entries for extract in chain.extracts
    )


def _most_in_separate_periods(by_run: dict[_Run, dict[int, list[tuple[Extract, int]]]]) -> Collection[_Run]:
    """Return the runs that show the most of an entry, among those that show it in periods days apart."""
    periods = {}
    for run, positions in by_run.items():
        extracts = [extract for same in positions.values() for extract, _ in same]
        first_day = min(extract.first_day for extract in extracts)
        last_day = max(extract.last_day for extract in extracts)
        periods[run] = first_day, last_day

    def weight(runs: Sequence[_Run]) -> tuple[int, int]:
        return sum(len(by_run[run]) for run in runs), sum(run.length for run in runs)

    best: dict[_Run, list[_Run]] = {}
    for run in sorted(by_run, key=periods.__getitem__):
        earlier = [runs for last, runs in best.items() if _is_before(periods[last][1], periods[run][0])]
        best[run] = [*max([[], *earlier], key=weight), run]
    return max(best.values(), key=weight)
