"""The order of a bank account's statements. Numbers are optional, so within a day the balances decide."""

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Sequence
from datetime import date
from itertools import groupby, pairwise
from typing import Protocol


class Extent(Protocol):
    """A statement's days, number and balances."""

    @property
    def first_day(self) -> date: ...
    @property
    def last_day(self) -> date: ...
    @property
    def sequence(self) -> int | None: ...
    @property
    def opening_minor(self) -> int | None: ...
    @property
    def closing_minor(self) -> int | None: ...


def in_order[S: Extent](
    statements: Iterable[S], *, opening_minor: int | None = None, opening_day: date | None = None
) -> list[S]:
    """
    Order one account's statements by day, and each day's so that each opens with the last closing balance.

    Where the balances allow several orders, the given one is kept. `opening_minor` is the account's
    registered balance at the end of `opening_day`.
    """
    ordered: list[S] = []
    by_day = sorted(statements, key=lambda statement: statement.last_day)
    days = [[*of_day] for _, of_day in groupby(by_day, key=lambda statement: statement.last_day)]
    for of_day, of_next_day in pairwise([*days, []]):
        day = of_day[0].last_day
        starts = [ordered[-1].closing_minor] if ordered else []
        previous_day = ordered[-1].last_day if ordered else date.min
        if opening_day is not None and previous_day <= opening_day < day:
            starts.append(opening_minor)
        if of_next_day and _is_ring(of_day):
            starts += [statement.opening_minor for statement in of_next_day]
        ordered += _order_day(of_day, starts)
    return ordered


def _is_ring(statements: Sequence[Extent]) -> bool:
    """Whether a day ends with its opening balance, so that any of its statements could be the first."""
    return len(statements) > 1 and Counter(statement.opening_minor for statement in statements) == Counter(
        statement.closing_minor for statement in statements
    )


def _order_day[S: Extent](statements: list[S], starts: Sequence[int | None]) -> list[S]:
    """Order a day's statements; `starts` are the balances with which the day should open."""
    if len(statements) == 1:
        return statements
    openings = Counter(statement.opening_minor for statement in statements)
    closings = Counter(statement.closing_minor for statement in statements)
    fitting = [balance for balance in starts if balance in openings]
    start = fitting[0] if fitting else statements[0].opening_minor
    # If the day begins as expected and then skips a number, a chain from elsewhere would be a coincidence.
    has_gap = statements[0].opening_minor in starts and _skips_a_number(statements)
    # A chain must begin at a balance that opens more statements than it closes, if there is one.
    forced = [] if has_gap else [*(openings - closings)][:1]
    for balance in (*fitting, *forced, start):
        if chain := _find_chain(statements, balance):
            return chain
    return _follow_balances(statements, start)


def _skips_a_number(statements: Sequence[Extent]) -> bool:
    numbers = [statement.sequence for statement in statements if statement.sequence is not None]
    return len(numbers) == len(statements) and max(numbers) - min(numbers) >= len(numbers)


def _find_chain[S: Extent](statements: Sequence[S], start_minor: int | None) -> list[S]:
    """Return a chain through all statements from this balance, or nothing (Hierholzer's algorithm)."""
    unused: dict[int | None, deque[S]] = defaultdict(deque)
    for statement in statements:
        unused[statement.opening_minor].append(statement)
    path: list[S] = []
    chain: list[S] = []
    while path or unused[start_minor]:
        following = unused[path[-1].closing_minor if path else start_minor]
        if following:
            path.append(following.popleft())
        else:
            chain.append(path.pop())
    chain.reverse()
    is_unbroken = all(before.closing_minor == after.opening_minor for before, after in pairwise(chain))
    return chain if is_unbroken and len(chain) == len(statements) else []


def _follow_balances[S: Extent](statements: Sequence[S], start_minor: int | None) -> list[S]:
    """Order a day that has a gap: take the first statement that continues the balance, or else the first."""
    remaining = [*statements]
    ordered = []
    balance = start_minor
    while remaining:
        continuing = (at for at, statement in enumerate(remaining) if statement.opening_minor == balance)
        ordered.append(remaining.pop(next(continuing, 0)))
        balance = ordered[-1].closing_minor
    return ordered
