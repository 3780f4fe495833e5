"""Sellers bear their own cases, by plain arithmetic, whatever else happens to the order."""

import random
from collections import Counter

import pytest

from ledger.card_cases import Case, CaseKind, CaseOutcome
from ledger.card_totals import Share, Totals, decide_position, divide_chargeback

SPLITS = {"A": 60_00, "B": 40_00, "C": 25_00}
_STANDING = ("refund refunded", "dispute lost", "dispute open")


def a_case(number, state, amount, **shares):
    kind, outcome = state.split()
    return Case(
        case_id=str(number),
        kind=CaseKind(kind),
        outcome=CaseOutcome(outcome),
        amount_minor=amount,
        occurred_at_us=number,
        shares=tuple(sorted(shares.items())),
    )


def kept(cases, *, refunds=0, chargebacks=0, declared=None, surplus=0):
    """Return what each seller keeps, and the shop's cost."""
    rooms = {id_: minor - (declared or {}).get(id_, 0) for id_, minor in SPLITS.items()}
    amount = sum(SPLITS.values())
    totals = Totals(
        amount,
        amount + surplus,
        amount - sum(rooms.values()),
        refunds + chargebacks,
        shares=tuple(Share(id_, room, 0, 0) for id_, room in rooms.items()),
        charged_back_minor=chargebacks,
        cases=tuple(cases),
    )
    position = decide_position(totals)
    borne = divide_chargeback(totals, position, rooms)
    return {id_: room - borne[id_] for id_, room in rooms.items()}, position.excess_minor


def test_each_seller_bears_their_standing_cases_once_all_lines_are_booked():
    for seed in range(2_000):
        chance = random.Random(seed)  # noqa: S311
        cases = []
        lines = Counter()
        lost = Counter()
        declared = {id_: chance.choice((0, 0, 5_00)) for id_ in SPLITS}
        surplus = chance.choice((0, 3_50))
        for minor in filter(None, (*declared.values(), surplus)):
            lines["refund"] += minor
            if chance.random() < 0.7:
                cases.append(a_case(chance.randrange(10**9), "refund refunded", minor))
        for _ in range(chance.randint(1, 5)):
            state = chance.choice(
                (*_STANDING, "refund failed", "dispute won", "dispute ended", "inquiry open")
            )
            shares = {
                id_: chance.randint(1, SPLITS[id_]) for id_ in chance.sample([*SPLITS], chance.randint(1, 2))
            }
            cases.append(a_case(chance.randrange(10**9), state, sum(shares.values()), **shares))
            if state in _STANDING:
                lines[state.split()[0]] += sum(shares.values())
                lost.update(shares)
        left = {id_: minor - declared[id_] - lost[id_] for id_, minor in SPLITS.items()}
        expected = (
            {id_: max(0, minor) for id_, minor in left.items()},
            -sum(min(0, one) for one in left.values()),
        )
        found = kept(
            cases, refunds=lines["refund"], chargebacks=lines["dispute"], declared=declared, surplus=surplus
        )
        assert found == expected, seed


OPEN_A = a_case(1, "dispute open", 60_00, A=60_00)
WON_A = a_case(1, "dispute won", 60_00, A=60_00)
REFUND_B = a_case(2, "refund refunded", 40_00, B=40_00)


@pytest.mark.parametrize(
    ("cases", "lines", "a", "b"),
    [
        ([OPEN_A, REFUND_B], {"refunds": 40_00}, 60_00, 0),
        ([OPEN_A, REFUND_B], {"chargebacks": 60_00}, 0, 40_00),
        ([WON_A, REFUND_B], {"chargebacks": 60_00}, 0, 40_00),
        ([a_case(1, "dispute lost", 20_00, A=20_00)], {"chargebacks": 60_00}, 0, 40_00),
        ([a_case(1, "refund failed", 40_00, B=40_00)], {"refunds": 40_00}, 60_00, 0),
        ([WON_A, a_case(2, "dispute won", 10_00, B=10_00)], {"chargebacks": 10_00}, 60_00, 30_00),
        ([a_case(1, "dispute lost", 63_50, A=60_00)], {"chargebacks": 63_50, "surplus": 3_50}, 0, 40_00),
    ],
)
def test_a_seller_bears_no_other_sellers_line_meanwhile(cases, lines, a, b):
    assert kept(cases, **lines) == ({"A": a, "B": b, "C": 25_00}, 0)
