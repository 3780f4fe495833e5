"""How much the buyer will finally pay each seller, for a cart of A 60.00 and B 40.00."""

import pytest

from ledger.cards.cases import Case, CaseKind, CaseOutcome
from ledger.cards.outlook import Outlook, decide_kept
from ledger.cards.totals import Share, Totals


def case(state, minor, *, is_estimate=False, **shares):
    kind, outcome = state.split()
    return Case(
        case_id=state,
        kind=CaseKind(kind),
        outcome=CaseOutcome(outcome),
        amount_minor=minor,
        occurred_at_us=0,
        shares=tuple(shares.items()),
        is_estimate=is_estimate,
    )


def kept(cases, *, paid=100, refunds=0, chargebacks=0, won=0, failed=0, **of_shop):
    requested, resolved = (of_shop.pop(name, (0, 0)) for name in ("requested", "resolved"))
    assigned_to_a, reimbursed = (of_shop.pop(name, 0) for name in ("assigned_to_a", "reimbursed"))
    assert not of_shop
    rooms = {"A": 60 - requested[0] - resolved[0], "B": 40 - requested[1] - resolved[1]}
    totals = Totals(
        amount_minor=100,
        paid_minor=paid,
        declared_minor=sum(requested) + sum(resolved) - reimbursed,
        reimbursed_minor=reimbursed,
        deducted_minor=refunds + chargebacks - won - failed,
        resolved_minor=sum(resolved),
        shares=(Share("A", 60, requested[0], resolved[0], assigned_to_a),) if assigned_to_a else (),
        reversed_minor=won,
        charged_back_minor=chargebacks - won,
        refund_reversed_minor=failed,
        cases=tuple(cases),
    )
    outlook = Outlook(
        rooms, *(dict(zip("AB", amounts, strict=True)) for amounts in (requested, resolved)), {}
    )
    return tuple(decide_kept(totals, outlook).values())


WON = case("dispute won", 60, A=60)
LOST_B = case("dispute lost", 40, B=40)
REFUND_A = case("refund refunded", 60, A=60)
REFUND_B = case("refund refunded", 40, B=40)
OWN = case("refund refunded", 20)
FOREIGN = case("refund refunded", 100, is_estimate=True)
# The cases, each state of the books in which the answer must be the same, and the answer.
STORIES = {
    "a part is refunded": ([case("refund refunded", 20, A=20)], [{"paid": 0}, {}, {"refunds": 20}], (40, 40)),
    "all is refunded": ([case("refund refunded", 100)], [{"paid": 0}, {}, {"refunds": 100}], (0, 0)),
    "open": ([case("dispute open", 60, A=60)], [{"paid": 0}, {}, {"chargebacks": 60}], (0, 40)),
    "ended": ([case("dispute ended", 60, A=60)], [{}, {"chargebacks": 60}], (0, 40)),
    "nobody is named": ([case("dispute lost", 50)], [{}, {"chargebacks": 50}], (10, 0)),
    "an inquiry": ([case("inquiry open", 60, A=60)], [{"paid": 0}, {}], (60, 40)),
    "won": ([WON], [{}, {"chargebacks": 60}, {"chargebacks": 60, "won": 60}], (60, 40)),
    "failed": (
        [case("refund failed", 60, A=60)],
        [{}, {"refunds": 60}, {"refunds": 60, "failed": 60}],
        (60, 40),
    ),
    "failed, and another line": ([case("refund failed", 10)], [{"refunds": 20, "failed": 10}], (50, 30)),
    "won and lost": (
        [LOST_B, WON],
        [{}, *({"chargebacks": minor} for minor in (40, 60, 100)), {"chargebacks": 100, "won": 60}],
        (60, 0),
    ),
    "its own refund": (
        [OWN],
        [{"requested": (20, 0)} | more for more in ({"paid": 0}, {}, {"refunds": 20}, {"paid": 80})],
        (40, 40),
    ),
    "its own refund names the seller": ([REFUND_B], [{"requested": (0, 40)}], (60, 0)),
    "its own refund has no notice yet": ([REFUND_B], [{"requested": (20, 0)}], (40, 0)),
    "its own refund beside a dispute": (
        [LOST_B],
        [{"requested": (20, 0)}, {"requested": (20, 0), "chargebacks": 40}],
        (40, 0),
    ),
    "a resolution is its dispute": (
        [case("dispute lost", 40)],
        [{"resolved": (0, 40)}, {"resolved": (0, 40), "chargebacks": 40}],
        (60, 0),
    ),
    "another seller's resolution": (
        [REFUND_B],
        [{"resolved": (10, 0)} | more for more in ({}, {"refunds": 40}, {"refunds": 40, "chargebacks": 10})],
        (50, 0),
    ),
    "another seller's assigned loss": (
        [REFUND_B],
        [{"assigned_to_a": 60} | more for more in ({}, {"refunds": 60}, {"refunds": 40, "chargebacks": 60})],
        (0, 0),
    ),
    "an assignment is the case without shares": (
        [case("dispute lost", 20), REFUND_B],
        [{"assigned_to_a": 20} | more for more in ({}, {"chargebacks": 20})],
        (40, 0),
    ),
    "its own refund has failed, and is paid another way": (
        [case("refund failed", 60)],
        [{"requested": (60, 0), "reimbursed": 60, "refunds": 60, "failed": 60}],
        (0, 40),
    ),
    "a surplus's refund": ([OWN], [{"paid": 120}, {"paid": 120, "refunds": 20}], (60, 40)),
    "refunded, and charged back too": (
        [case("dispute lost", 60, A=60), REFUND_A],
        [{}, {"refunds": 60}, {"chargebacks": 60}, {"refunds": 60, "chargebacks": 60}],
        (0, 40),
    ),
    "listed under the other kind": ([case("refund refunded", 20, B=20)], [{"chargebacks": 20}], (60, 20)),
    "another currency": ([FOREIGN], [{}], (0, 0)),
    "another currency, with its line": ([FOREIGN], [{"refunds": 10}], (50, 30)),
}


@pytest.mark.parametrize(("cases", "books", "expected"), STORIES.values(), ids=STORIES)
def test_sellers_projected_amounts_are_the_same_before_and_after_the_providers_report(cases, books, expected):
    assert [kept(cases, **booked) for booked in books] == [expected] * len(books)
