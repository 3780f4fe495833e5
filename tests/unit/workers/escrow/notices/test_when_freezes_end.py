"""
Irregular histories of a cart of A 60.00 and B 40.00, with every notice and any subset of lines booked.

A seller has a loss outstanding if the lines that are still to come will reduce their balance.
"""

import random
from collections import Counter
from itertools import filterfalse, product

import pytest
from msgspec import structs

from accounting.cards.orders import add_lines
from ledger.cards.cases import Case, CaseKind, CaseOutcome
from ledger.cards.division import decide_position, divide_chargeback
from ledger.cards.notices import find_exposed_sellers
from ledger.cards.outlook import Outlook, decide_kept, find_fully_charged_sellers
from ledger.cards.totals import Share, Totals
from workers.escrow.notices.decisions import find_freezing

CART = {"A": 60_00, "B": 40_00}
LOST = ("dispute lost", "chargeback")
OWN_REFUND = ("own refunded", "refund")
# What the shop declares; then each case's last notice, followed by its lines in the provider's order.
INCIDENTS = {
    "lost": (None, [LOST]),
    "partly returned": (None, [(*LOST, "return")]),
    "second chargeback": (None, [(*LOST, "chargeback_reversal", "chargeback")]),
    "won": (None, [("dispute won", "chargeback", "chargeback_reversal")]),
    "dashboard refund": (None, [("refund refunded", "refund")]),
    "failed dashboard refund": (None, [("refund failed", "refund", "refund_reversal")]),
    "requested refund": ("request", [OWN_REFUND]),
    "requested refund without a notice": ("request", [(None, "refund")]),
    "disputed before its refund": ("request", [("own failed", "refund", "refund_reversal"), LOST]),
    "complaint refunded": ("resolution", [OWN_REFUND]),
    "complaint refunded without a notice": ("resolution", [(None, "refund")]),
    "lost in another currency": (None, [("foreign lost", "chargeback")]),
    "complaint charged back": ("resolution", [LOST]),
}


class History:
    """Incidents that each concern a part of one seller's items."""

    def __init__(self):
        self.incidents = []
        self.cases = []
        self.lines_of_cases = []
        self.requested = Counter()
        self.resolved = Counter()
        # What the buyer keeps of each seller's lost disputes that name them.
        self.disputed = Counter()

    def add(self, incident, seller, minor, *, is_named=True, returned=0):
        self.incidents.append(incident)
        declaration, cases = INCIDENTS[incident]
        if declaration:
            {"request": self.requested, "resolution": self.resolved}[declaration][seller] += minor
        lines = {
            "chargeback": ("chargeback", -minor),
            "chargeback_reversal": ("chargeback_reversal", minor),
            "return": ("chargeback_reversal", returned),
            "refund": ("refund", -minor),
            "refund_reversal": ("refund_reversal", minor),
        }
        for state, *names in cases:
            self.lines_of_cases.append([lines[name] for name in names])
            if is_named and state == "dispute lost":
                self.disputed[seller] += minor - (returned if "return" in names else 0)
            if state:
                self._notify(*state.split(), minor, ((seller, minor),) if is_named else ())
        return self

    def _notify(self, kind, outcome, minor, shares):
        is_estimate = kind == "foreign"
        if is_estimate:
            kind = "dispute"
            minor = minor if shares else sum(CART.values())
        elif kind == "own":
            # The guide has a shop report its own refunds without shares.
            kind = "refund"
            shares = ()
        number = len(self.cases)
        case = Case(
            case_id=f"case-{number}",
            kind=CaseKind(kind),
            outcome=CaseOutcome(outcome),
            amount_minor=minor,
            occurred_at_us=number,
            shares=shares,
            is_estimate=is_estimate,
        )
        self.cases.append(case)

    @property
    def declared(self):
        return self.requested + self.resolved

    @property
    def outlook(self):
        rooms = {seller: split - self.declared[seller] for seller, split in CART.items()}
        return Outlook(rooms, self.requested, self.resolved, {})

    def after(self, *counts):
        """Return the totals once so many lines of each case are booked; by default all."""
        totals = Totals(
            amount_minor=100_00,
            paid_minor=100_00,
            declared_minor=self.declared.total(),
            resolved_minor=self.resolved.total(),
            deducted_minor=0,
            shares=tuple(Share(id_, CART[id_], self.requested[id_], self.resolved[id_]) for id_ in CART),
            cases=tuple(self.cases),
        )
        for lines, count in zip(self.lines_of_cases, counts or self._counts, strict=True):
            totals = add_lines(totals, lines[:count])
        return totals

    @property
    def _counts(self):
        return [len(lines) for lines in self.lines_of_cases]

    def states(self):
        return [self.after(*counts) for counts in product(*(range(count + 1) for count in self._counts))]

    def has(self, totals):
        """Return what each seller has left, less all that waits."""
        rooms = self.outlook.rooms_minor
        borne, _, undivided = divide_chargeback(totals, decide_position(totals), rooms)
        return {seller: max(0, room - borne[seller] - undivided) for seller, room in rooms.items()}

    def kept(self, totals):
        return decide_kept(totals, self.outlook)

    def frozen(self, totals):
        return sellers_of(find_freezing(totals, self.outlook))


def sellers_of(cases):
    return {seller for case in cases for seller in find_exposed_sellers(case, CART)}


def is_ambiguous(history):
    """The manual's limit: a declared refund has no notice, and another refund's notice can pass for it."""
    lacks_notice = any(incident.endswith("without a notice") for incident in history.incidents)
    others = {"dashboard refund", "failed dashboard refund", "complaint refunded"}
    return lacks_notice and not others.isdisjoint(history.incidents)


def draw_history(chance):
    history = History()
    untouched = dict(CART)
    for incident in chance.choices(list(INCIDENTS), k=chance.randint(1, 3)):
        seller = chance.choice("AB")
        minor = chance.choice((10_00, 20_00, 30_00, CART[seller]))
        if incident == "complaint refunded without a notice":
            # The manual's other limit: a chargeback of just its amount would pass for it.
            minor -= 7
        if minor <= untouched[seller]:
            untouched[seller] -= minor
            returned = chance.choice((50, minor // 2, minor - 1))
            history.add(incident, seller, minor, is_named=chance.random() < 0.7, returned=returned)
    return history


@pytest.mark.parametrize("count", [200, pytest.param(5_000, marks=pytest.mark.release)])
def test_seller_whom_a_lost_dispute_names_is_frozen_or_has_borne_it(count):
    chance = random.Random(count)  # noqa: S311
    unfrozen = 0
    for history in filterfalse(is_ambiguous, (draw_history(chance) for _ in range(count))):
        lost = [case for case in history.cases if case.outcome is CaseOutcome.LOST]
        for totals in history.states():
            for seller in sellers_of(case for case in lost if case.shares) - history.frozen(totals):
                most = CART[seller] - history.disputed[seller]
                assert history.has(totals)[seller] <= most, (vars(history), totals)
                unfrozen += 1
    assert unfrozen > count / 10


@pytest.mark.parametrize("incident", INCIDENTS)
@pytest.mark.parametrize("is_named", [True, False])
@pytest.mark.parametrize("is_alone", [True, False])
def test_fully_booked_refund_or_dispute_leaves_no_freeze(incident, is_named, is_alone):
    history = History().add(incident, "A", 30_00, is_named=is_named, returned=10_00)
    if not is_alone:
        history.add("complaint refunded", "B", 20_00)
    totals = history.after()
    assert history.frozen(totals) == set()
    assert history.kept(totals) == history.has(totals)


def test_charged_back_complaint_and_another_sellers_refund_are_each_borne_once():
    history = History().add("complaint charged back", "A", 30_00).add("dashboard refund", "B", 20_00)
    assert history.frozen(history.after()) == set()
    assert history.has(history.after()) == {"A": 30_00, "B": 20_00}


def test_lost_dispute_whose_chargeback_was_fully_reversed_keeps_its_seller_frozen():
    history = History().add("second chargeback", "A", 60_00)
    assert history.frozen(history.after(2)) == {"A"}
    assert history.kept(history.after(2)) == {"A": 0, "B": 40_00}


def test_reversed_chargeback_keeps_its_seller_frozen_although_another_dispute_was_won():
    history = History().add("won", "B", 20_00).add("second chargeback", "A", 30_00)
    assert history.frozen(history.after(1, 2)) == {"A"}


def test_nobody_keeps_a_returned_part_that_may_be_another_sellers():
    history = History().add("partly returned", "A", 60_00, returned=20_00).add("lost", "B", 40_00)
    assert history.has(history.after()) == {"A": 0, "B": 0}
    assert history.kept(history.after()) == {"A": 0, "B": 0}


@pytest.mark.parametrize("incident", ["requested refund", "requested refund without a notice"])
@pytest.mark.parametrize("is_named", [True, False])
def test_lost_dispute_is_frozen_until_its_own_chargeback_beside_another_sellers_refund(incident, is_named):
    history = History().add(incident, "A", 40_00).add("lost", "B", 40_00, is_named=is_named)
    assert "B" in history.frozen(history.after(1, 0))
    assert history.has(history.after(0, 1))["B"] == 0


def test_lost_dispute_stays_frozen_while_a_resolutions_or_requested_refund_is_unbooked():
    history = History().add("requested refund without a notice", "A", 60_00)
    history.add("lost", "B", 10_00, is_named=False).add("complaint refunded", "B", 10_00)
    assert "B" in history.frozen(history.after(0, 1, 0))


@pytest.mark.parametrize(("resolved", "disputed", "is_named"), [(20_00, 30_00, True), (30_00, 10_00, False)])
def test_lost_dispute_stays_frozen_if_its_chargeback_could_be_an_unbooked_refund(
    resolved, disputed, is_named
):
    history = History().add("complaint refunded without a notice", "A", resolved)
    history.add("lost", "A", disputed, is_named=is_named)
    assert "A" in history.frozen(history.after(0, 1))


def test_full_chargeback_leaves_no_freeze_even_after_a_dispute_resolution():
    history = History().add("lost", "A", 100_00, is_named=False)
    history.resolved["A"] = 60_00
    assert history.frozen(history.after()) == set()


def test_chargeback_in_another_currency_is_not_mistaken_for_an_awaited_refund():
    history = History().add("lost in another currency", "A", 20_00).add("complaint refunded", "B", 30_00)
    assert history.has(history.after(1, 0)) == {"A": 40_00, "B": 10_00}


def test_resolutions_refund_is_not_mistaken_for_a_second_chargeback():
    history = History().add("complaint refunded without a notice", "A", 30_00)
    history.add("second chargeback", "A", 10_00, is_named=False)
    assert history.frozen(history.after(1, 2)) == {"A", "B"}


def test_kept_amount_includes_a_partial_chargeback_reversal_only_after_the_freeze_ends():
    history = History().add("requested refund", "B", 10_00).add("partly returned", "A", 60_00, returned=20_00)
    assert history.frozen(history.after(0, 2)) == {"A"}
    assert history.kept(history.after(0, 2))["A"] == 0
    assert history.frozen(history.after()) == set()
    assert history.kept(history.after())["A"] == 20_00


def test_partial_chargeback_reversal_leaves_an_open_disputes_freeze_unchanged():
    history = History().add("partly returned", "A", 60_00, returned=20_00)
    history.cases = [
        Case(
            case_id="case-0",
            kind=CaseKind.DISPUTE,
            outcome=CaseOutcome.OPEN,
            amount_minor=60_00,
            occurred_at_us=0,
            shares=(("A", 60_00),),
        )
    ]
    assert history.frozen(history.after()) == {"A"}
    assert history.kept(history.after())["A"] == 0


def test_won_disputes_reversal_is_not_counted_as_a_partial_return():
    history = History().add("won", "A", 10_00).add("partly returned", "A", 50_00, returned=20_00)
    assert history.frozen(history.after()) == set()
    assert history.kept(history.after())["A"] == 30_00


def test_refund_made_by_capturing_less_leaves_no_freeze_without_a_refund_entry():
    history = History().add("partly returned", "A", 60_00, returned=20_00)
    history.requested["B"] = 20_00
    totals = structs.replace(history.after(), paid_minor=80_00)
    assert history.frozen(totals) == set()
    assert history.kept(totals) == {"A": 20_00, "B": 20_00}


def test_no_seller_counts_as_fully_charged_while_a_chargeback_entry_is_missing():
    history = History().add("requested refund", "A", 60_00).add("lost", "B", 40_00)
    assert find_fully_charged_sellers(history.after(1, 0), history.outlook) == set()
    assert find_fully_charged_sellers(history.after(), history.outlook) == {"A", "B"}
