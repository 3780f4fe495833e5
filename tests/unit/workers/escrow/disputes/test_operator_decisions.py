"""Which earlier refunds of a cart may concern seller A."""

import pytest

from ledger.cards.cases import Case, CaseKind, CaseOutcome
from workers.escrow.disputes.operator_decisions import OrderRefunds


@pytest.mark.parametrize(
    ("requested", "provider_minor", "named_for_b_minor", "own"),
    [
        ({"refund r-1": {"b": 20_00}}, 20_00, 0, {}),
        ({"refund r-1": {"a": 5_00, "b": 20_00}}, 0, 0, {"refund r-1": 25_00}),
        ({}, 30_00, 20_00, {"made at the provider": 10_00}),
        ({"refund r-1": {"b": 20_00}}, 40_00, 20_00, {"made at the provider": 20_00}),
    ],
    ids=["only B's", "both sellers'", "partly named", "the notice may be of B's request"],
)
def test_refund_concerns_a_seller_unless_it_is_known_to_be_anothers(
    requested, provider_minor, named_for_b_minor, own
):
    refunds = OrderRefunds("EUR", is_card=True, parts_minor=requested, provider_minor=provider_minor)
    case = Case(
        case_id="re_1",
        kind=CaseKind.REFUND,
        outcome=CaseOutcome.REFUNDED,
        amount_minor=provider_minor,
        occurred_at_us=0,
        shares=(("b", named_for_b_minor),),
    )
    divided = refunds.divide({"a"}, [case])
    assert divided.own_minor == own
    assert sum((divided.own_minor | divided.others_minor).values()) == sum(refunds.listed_minor.values())
