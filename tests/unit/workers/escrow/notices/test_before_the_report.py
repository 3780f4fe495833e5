"""
Random cases on a cart of A 60.00 and B 40.00, with every notice but only some of their settlement lines.

Plain arithmetic gives each seller's final amount. The freezes and `kept` must not wait for the report.
"""

import random
from collections import Counter
from itertools import combinations

import pytest
from msgspec import structs

from ledger.cards.cases import Case, CaseKind, CaseOutcome, deduct_assignments
from ledger.cards.division import decide_position, divide_chargeback
from ledger.cards.notices import find_exposed_sellers
from ledger.cards.outlook import Outlook, decide_kept
from ledger.cards.totals import Share, Totals
from workers.escrow.notices.decisions import find_freezing

CART = {"A": 60_00, "B": 40_00}
KINDS = ("own", "resolved", "assigned", "assigned case", *2 * ("refunded", "lost"))


class Story:
    """Each event takes 10.00 or 20.00 of one seller, and has one line."""

    def __init__(self, chance):
        self.cases = []
        self.lines = []
        self.ends_with = dict(CART)
        self.replaced = {}
        self.requested = Counter()
        self.resolved = Counter()
        self.assigned = Counter()
        for id_, kind in zip("wxyz", chance.sample(KINDS, chance.randint(2, 4)), strict=False):
            seller = chance.choice("AB")
            minor = chance.choice((10_00, 20_00))
            if minor <= self.ends_with[seller]:
                self.ends_with[seller] -= minor
                self._add(id_, kind, seller, minor, chance)

    def _add(self, id_, kind, seller, minor, chance):
        is_refund = kind in {"own", "refunded"} or (kind != "lost" and chance.random() < 0.5)
        self.lines.append((is_refund, minor))
        of_shop = {"own": self.requested, "resolved": self.resolved}.get(kind, self.assigned)
        if kind not in {"refunded", "lost"}:
            of_shop[seller] += minor
        if kind == "assigned case":
            self.replaced[id_] = {seller: minor}
        if kind not in {"resolved", "assigned"}:
            state = ("refund", "refunded") if is_refund else ("dispute", "lost")
            shares = ((seller, minor),) if kind in {"refunded", "lost"} else ()
            at = chance.randrange(4)
            self.cases.append(
                Case(
                    case_id=id_,
                    kind=CaseKind(state[0]),
                    outcome=CaseOutcome(state[1]),
                    amount_minor=minor,
                    occurred_at_us=at,
                    shares=shares,
                )
            )

    @property
    def assigned_to_cases(self):
        return {id_: sum(shares.values()) for id_, shares in self.replaced.items()}

    @property
    def declared(self):
        return self.requested + self.resolved

    @property
    def rooms(self):
        return {id_: minor - self.declared[id_] for id_, minor in CART.items()}

    @property
    def outlook(self):
        return Outlook(self.rooms, self.requested, self.resolved, self.assigned_to_cases)

    @property
    def named(self):
        return sum((Counter(dict(case.shares)) for case in self.cases), Counter())

    def totals(self, lines):
        return Totals(
            amount_minor=100_00,
            paid_minor=100_00,
            declared_minor=self.declared.total(),
            resolved_minor=self.resolved.total(),
            deducted_minor=sum(minor for _, minor in lines),
            charged_back_minor=sum(minor for is_refund, minor in lines if not is_refund),
            shares=tuple(
                Share(id_, split, self.requested[id_], self.resolved[id_], self.assigned[id_])
                for id_, split in CART.items()
            ),
            cases=tuple(self.cases),
        )

    def has(self, totals):
        totals = structs.replace(totals, cases=deduct_assignments(totals.cases, self.assigned_to_cases))
        borne = divide_chargeback(totals, decide_position(totals), self.rooms).borne_minor
        return {id_: room - borne[id_] for id_, room in self.rooms.items()}

    def frozen(self, totals):
        freezing = find_freezing(totals, self.outlook)
        return {
            id_
            for case in freezing
            for id_ in find_exposed_sellers(case, CART, self.replaced.get(case.case_id))
        }

    def kept(self, totals):
        return decide_kept(totals, self.outlook)


@pytest.fixture(scope="module")
def stories():
    chance = random.Random(1)  # noqa: S311
    return [Story(chance) for _ in range(1_000)]


def test_fully_booked_report_charges_sellers_their_own_losses_and_leaves_none_frozen(stories):
    for story in stories:
        totals = story.totals(story.lines)
        if story.named & story.declared:
            # A case may report that seller's declared refund. If it does not, a line waits.
            assert all(story.has(totals)[id_] >= story.ends_with[id_] for id_ in CART), vars(story)
            continue
        found = story.has(totals), story.kept(totals), story.frozen(totals)
        assert found == (story.ends_with, story.ends_with, set()), vars(story)


def test_named_seller_stays_frozen_until_charged_while_report_entries_are_missing(stories):
    """
    The amount that each seller will keep (`kept`) is final even before all entries are booked,
    so the shop knows what not to ship.
    """
    for story in (story for story in stories if story.named and not story.named & story.declared):
        for lines in (
            subset for size in range(len(story.lines)) for subset in combinations(story.lines, size)
        ):
            totals = story.totals(lines)
            assert story.kept(totals) == story.ends_with, (vars(story), lines)
            for id_ in CART.keys() - story.frozen(totals):
                assert story.has(totals)[id_] <= story.rooms[id_] - story.named[id_], (vars(story), lines)
